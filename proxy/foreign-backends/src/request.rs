//! Builds API requests and escapes their parameters.

use std::fmt::Display;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::Error;
use crate::transport::BackendRequest;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Builder for a [`BackendRequest`].
#[derive(Clone)]
pub(crate) struct ApiRequest {
    method: Method,
    path: String,
    headers: HeaderMap,
    /// The URL-encoded parameters.
    params: String,
    body: Option<Vec<u8>>,
}

impl ApiRequest {
    /// Starts a request with its parameters in the URL.
    pub(crate) fn get(path: impl Into<String>) -> Self {
        let (headers, params) = (HeaderMap::new(), String::new());
        Self { method: Method::GET, path: path.into(), headers, params, body: None }
    }

    /// Starts a request with its parameters in the body, where long queries fit.
    pub(crate) fn post_form(path: &str) -> Self {
        Self { method: Method::POST, ..Self::get(path) }
            .header("content-type", "application/x-www-form-urlencoded")
    }

    pub(crate) fn post_bytes(path: &str, body: Vec<u8>) -> Self {
        Self { method: Method::POST, body: Some(body), ..Self::get(path) }
    }

    /// Sets a header. `name` must be lowercase.
    pub(crate) fn header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    pub(crate) fn param(mut self, name: &str, value: impl Display) -> Self {
        if !self.params.is_empty() {
            self.params.push('&');
        }
        self.params.extend(utf8_percent_encode(name, ESCAPED));
        self.params.push('=');
        self.params.extend(utf8_percent_encode(&value.to_string(), ESCAPED));
        self
    }

    /// Adds the parameter once for each value.
    pub(crate) fn params<T: Display>(self, name: &str, values: impl IntoIterator<Item = T>) -> Self {
        values.into_iter().fold(self, |request, value| request.param(name, value))
    }

    pub(crate) fn build(self, max_response_bytes: u64) -> BackendRequest {
        let Self { method, path, headers, params, body } = self;
        let (path, body) = match body {
            Some(body) => (path, Bytes::from(body)),
            None if method == Method::POST => (path, Bytes::from(params)),
            None if params.is_empty() => (path, Bytes::new()),
            None => (format!("{path}?{params}"), Bytes::new()),
        };
        BackendRequest { method, path, headers, body, max_response_bytes }
    }
}

/// Escapes a label or attribute name as one segment of a path.
pub(crate) fn path_segment(name: &str) -> Result<String, Error> {
    // URL parsers resolve these segments even if they are percent-encoded.
    if matches!(name, "" | "." | "..") {
        return Err(Error::Unsupported(format!("the name {name:?} cannot be part of a URL")));
    }
    Ok(utf8_percent_encode(name, ESCAPED).to_string())
}
