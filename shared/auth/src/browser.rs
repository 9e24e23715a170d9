//! Rules for browsers on a listener that serves the web UI: redirects and the origin check.
//!
//! A browser sends a request on behalf of any page, with its cached password and from inside the user's
//! network. The origin check keeps the pages of other sites from using that access to change or delete data.

use std::fmt::Debug;

use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use axum::response::Response;

use crate::rejection::AuthRejection;
use crate::route::Route;

/// The header that marks the requests of the web UI.
pub(crate) const UI_HEADER: &str = "x-tricord-ui";
const FETCH_SITE_HEADER: &str = "sec-fetch-site";
const FORWARDED_HOST_HEADER: &str = "x-forwarded-host";

/// The decisions about browser requests that depend on the server's routes and settings.
pub trait BrowserPolicy: Debug + Send + Sync {
    /// Returns whether pages from a foreign `origin` may send administrative and MCP requests.
    fn is_trusted_origin(&self, origin: &str) -> bool;

    /// Returns a redirect that replaces the response of the route. It is sent without authentication, so it
    /// must depend only on the request.
    fn redirect(&self, request: &Request) -> Option<Response>;
}

/// Rejects an administrative, MCP or on-call request that a page from an untrusted origin sent.
pub(crate) fn check_origin(request: &Request, policy: &dyn BrowserPolicy) -> Result<(), AuthRejection> {
    if !is_cross_origin(request) {
        return Ok(());
    }
    let origin = header_text(request.headers(), header::ORIGIN.as_str());
    if origin.is_some_and(|origin| policy.is_trusted_origin(origin)) {
        return Ok(());
    }
    let subject = match *request.method() {
        // A page that could set this header could make its own origin look like the server's.
        Method::OPTIONS if requests_forwarded_host(request.headers()) => "requests with X-Forwarded-Host",
        // Other preflight requests pass, because they also precede cross-origin reads of the same paths.
        Method::OPTIONS => return Ok(()),
        _ if Route::from_request(request).is_some_and(Route::is_same_origin_only) => {
            "administrative, on-call and MCP requests"
        }
        _ => return Ok(()),
    };
    Err(AuthRejection::Forbidden(format!(
        "cross-origin {subject} are not allowed from origin {:?}; list the origin in proxy.cors_origins, or, \
         if it is this server's public address, make the reverse proxy send X-Forwarded-Host",
        origin.unwrap_or("unknown")
    )))
}

/// Returns whether a browser sent the request for a page from another origin.
pub(crate) fn is_cross_origin(request: &Request) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get(FETCH_SITE_HEADER) {
        // `none` means that the user started the request, for example from a bookmark.
        return site != "same-origin" && site != "none";
    }
    // Browsers send `Sec-Fetch-Site` only to HTTPS and loopback addresses.
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let Some((scheme, origin_host)) = origin.to_str().ok().and_then(|origin| origin.split_once("://")) else {
        return true;
    };
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let hosts = [
        header_text(headers, header::HOST.as_str()),
        // HTTP/2 has no `Host` header.
        request.uri().authority().map(|authority| authority.as_str()),
        // Each proxy appends a host, so the first is the one that the browser used.
        header_text(headers, FORWARDED_HOST_HEADER).and_then(|hosts| hosts.split(',').next()),
    ];
    !hosts
        .into_iter()
        .flatten()
        .map(str::trim)
        .any(|host| host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(origin_host))
}

/// Returns whether a preflight request announces `X-Forwarded-Host`.
fn requests_forwarded_host(headers: &HeaderMap) -> bool {
    let names = header_text(headers, header::ACCESS_CONTROL_REQUEST_HEADERS.as_str()).unwrap_or_default();
    names.split(',').any(|name| name.trim().eq_ignore_ascii_case(FORWARDED_HOST_HEADER))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[track_caller]
    fn check(uri: &str, headers: &[(&str, &str)], expected: bool) {
        let request =
            headers.iter().fold(Request::post(uri), |request, (name, value)| request.header(*name, *value));
        assert_eq!(is_cross_origin(&request.body(Body::empty()).unwrap()), expected, "{uri} {headers:?}");
    }

    #[test]
    fn fetch_metadata_takes_precedence_over_the_host() {
        let origin = ("origin", "https://a.example");
        check("/", &[("sec-fetch-site", "same-origin"), origin, ("host", "backend:7300")], false);
        check("/", &[("sec-fetch-site", "none")], false);
        check("/", &[("sec-fetch-site", "same-site"), origin, ("host", "a.example")], true);
        check("/", &[("sec-fetch-site", "cross-site")], true);
    }

    #[test]
    fn origin_must_equal_the_host_or_the_forwarded_host() {
        let (origin, backend) = (("origin", "https://a.example"), ("host", "backend:7300"));
        check("/", &[backend], false);
        check("/", &[origin, ("host", "A.example")], false);
        check("/", &[origin, ("host", "a.example:443")], false);
        check("https://a.example/", &[origin], false);
        check("/", &[origin, backend, ("x-forwarded-host", "a.example, gateway")], false);
        check("/", &[origin, backend], true);
        check("/", &[origin, ("host", "a.example:7300")], true);
        check("/", &[origin, backend, ("x-forwarded-host", "b.example, a.example")], true);
        check("/", &[("origin", "null"), backend], true);
    }
}
