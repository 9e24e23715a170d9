//! Browser tokens: public tokens with which the pages of listed origins send OTLP over HTTP.
//!
//! CORS for these origins is handled here instead of in a router layer, because a preflight request has no
//! credentials and because a page must be able to read the authenticator's rejections.

use std::collections::BTreeSet;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::route::{Route, RouteOption};

/// How long a browser may cache a preflight response. This is Chromium's maximum.
const PREFLIGHT_MAX_AGE_S: u32 = 7200;

/// A set of allowed origins. `*` as the first label of a host matches one label.
#[derive(Clone, Debug, Default)]
pub(crate) struct OriginSet(pub(crate) BTreeSet<String>);

impl OriginSet {
    pub(crate) fn allows(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        let wildcard = || {
            let (scheme, host) = origin.split_once("://")?;
            Some(format!("{scheme}://*.{}", host.split_once('.')?.1))
        };
        self.0.contains(origin) || wildcard().is_some_and(|pattern| self.0.contains(&pattern))
    }

    /// Checks the route and the origin of a request with a browser token.
    pub(crate) fn authorize(&self, request: &Request) -> Result<(), String> {
        if request.method() != Method::POST || !accepts_browser_token(request) {
            return Err("a browser token can only POST to /v1/traces, /v1/logs and /v1/metrics".to_owned());
        }
        match request.headers().get(header::ORIGIN) {
            Some(origin) if self.allows(origin) => Ok(()),
            Some(origin) => Err(format!("origin {origin:?} is not in the origins of this browser token")),
            None => Err("a browser token requires the Origin header".to_owned()),
        }
    }
}

pub(crate) fn accepts_browser_token(request: &Request) -> bool {
    Route::from_request(request).is_some_and(|route| route.options.contains(&RouteOption::BrowserToken))
}

/// Returns the response to a preflight request from an allowed origin. It does not allow credentials, so the
/// page cannot use a password that the browser has cached.
pub(crate) fn preflight_response(request: &Request) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from(PREFLIGHT_MAX_AGE_S));
    if let Some(requested) = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    response
}

/// Lets the pages of `origin` read a response, including the delay before a retry.
pub(crate) fn add_cors_headers(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
    headers.append(header::VARY, HeaderValue::from_static("origin"));
}
