//! Builds requests from the endpoints of the route table.

use std::fmt::Display;
use std::marker::PhantomData;

use axum::http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use tricord_auth::Route;

use super::ClientError;
use crate::endpoint::{Endpoint, Opaque};
use crate::parameters::{ParameterPair, Parameters};

/// Everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The path and query of a URL. The path is a constant with encoded segments, so an argument cannot select
/// another route.
#[derive(Clone, Debug)]
pub struct RequestTarget {
    encoded: String,
}

impl RequestTarget {
    /// Creates a target without parameters.
    #[must_use]
    pub fn new(path: &'static str) -> Self {
        Self { encoded: path.to_owned() }
    }

    /// Adds a parameter, unless its value is empty.
    #[must_use]
    pub fn param(mut self, name: &'static str, value: impl Display) -> Self {
        let value = value.to_string();
        if !value.is_empty() {
            self.append(name, &value);
        }
        self
    }

    /// Returns the percent-encoded path and query.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.encoded
    }

    /// Returns the percent-encoded path.
    #[must_use]
    pub fn path(&self) -> &str {
        self.encoded.split('?').next().unwrap_or_default()
    }

    fn append(&mut self, name: &str, value: &str) {
        self.encoded.push(if self.encoded.contains('?') { '&' } else { '?' });
        self.encoded.extend(utf8_percent_encode(name, RESERVED));
        self.encoded.push('=');
        self.encoded.extend(utf8_percent_encode(value, RESERVED));
    }

    fn fill_segment(&mut self, name: &str) -> Result<(), ClientError> {
        // URL parsers resolve dot segments even if they are percent-encoded.
        if matches!(name, "" | "." | "..") {
            return Err(ClientError::InvalidSegment(name.to_owned()));
        }

        if let Some((start, end)) = self.encoded.find('{').zip(self.encoded.find('}')) {
            self.encoded.replace_range(start..=end, &utf8_percent_encode(name, RESERVED).to_string());
        }
        Ok(())
    }

    fn take_query(&mut self) -> Vec<u8> {
        let path_len = self.path().len();
        self.encoded.split_off(path_len).trim_start_matches('?').into()
    }
}

/// A request whose response has data of the type `R`.
#[derive(Clone)]
pub struct ApiRequest<R = Opaque> {
    /// The entry of the route table.
    pub route: &'static Route,
    /// The method, which defaults to the first method of the route.
    pub method: Method,
    /// The canonical path of the route, and the parameters.
    pub target: RequestTarget,
    /// The headers, except for the tenant and the credentials.
    pub headers: Vec<(&'static str, &'static str)>,
    /// The body, which may be empty.
    pub body: Vec<u8>,
    data_type: PhantomData<fn() -> R>,
}

impl<P: Parameters, R, B> Endpoint<P, R, B> {
    /// Returns a request with `parameters` in its query string.
    #[must_use]
    pub fn request(&'static self, parameters: &P) -> ApiRequest<R> {
        ApiRequest::new(&self.route, &parameters.to_pairs()).returning()
    }
}

impl<P: Parameters + Default, R, B: Serialize> Endpoint<P, R, B> {
    /// Returns a request with a JSON body and without parameters.
    pub fn json_request(&'static self, body: &B) -> serde_json::Result<ApiRequest<R>> {
        Ok(self.request(&P::default()).with_body("application/json", serde_json::to_vec(body)?))
    }
}

impl ApiRequest {
    fn new(route: &'static Route, pairs: &[ParameterPair]) -> Self {
        let request = Self {
            route,
            method: route.methods.first().cloned().unwrap_or_default(),
            target: RequestTarget { encoded: route.full_paths().into_iter().next().unwrap_or_default() },
            headers: Vec::new(),
            body: Vec::new(),
            data_type: PhantomData,
        };
        request.params(pairs)
    }
}

impl<R> ApiRequest<R> {
    /// Replaces the next placeholder of the path with `name`.
    pub fn with_segment(mut self, name: &str) -> Result<Self, ClientError> {
        self.target.fill_segment(name)?;
        Ok(self)
    }

    /// Adds a parameter that the route table does not describe, unless its value is empty.
    #[must_use]
    pub fn param(mut self, name: &'static str, value: impl Display) -> Self {
        self.target = self.target.param(name, value);
        self
    }

    /// Adds parameters that the route table does not describe, even if their values are empty.
    #[must_use]
    pub fn params(mut self, pairs: &[(impl AsRef<str>, impl AsRef<str>)]) -> Self {
        for (name, value) in pairs {
            self.target.append(name.as_ref(), value.as_ref());
        }
        self
    }

    /// Adds headers.
    #[must_use]
    pub fn with_headers(mut self, headers: &[(&'static str, &'static str)]) -> Self {
        self.headers.extend_from_slice(headers);
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, content_type: &'static str, body: Vec<u8>) -> Self {
        self.body = body;
        self.with_headers(&[("Content-Type", content_type)])
    }

    /// Moves the parameters to the body of a POST request, where the length limit of URLs does not apply.
    #[must_use]
    pub fn into_form(mut self) -> Self {
        let form = self.target.take_query();
        self.method = Method::POST;
        self.with_body("application/x-www-form-urlencoded", form)
    }

    /// Sets the type of the response, for a compatibility API or to pass JSON through.
    #[must_use]
    pub fn returning<T>(self) -> ApiRequest<T> {
        let Self { route, method, target, headers, body, .. } = self;
        ApiRequest { route, method, target, headers, body, data_type: PhantomData }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::prometheus::{LABEL_VALUES, QUERY};

    #[test]
    fn arguments_cannot_change_the_route_or_add_parameters() {
        let request = LABEL_VALUES.request(&()).with_segment("../../status/cluster?a=#").unwrap();
        assert_eq!(
            request.param("match[]", "a&snapshot=b").param("empty", "").param("limit", 5).target.as_str(),
            "/api/v1/label/..%2F..%2Fstatus%2Fcluster%3Fa%3D%23/values?match%5B%5D=a%26snapshot%3Db&limit=5"
        );
        for name in ["", ".", ".."] {
            assert!(LABEL_VALUES.request(&()).with_segment(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn a_form_has_all_parameters_in_its_body() {
        let request = QUERY.request(&()).params(&[("query", "a + b"), ("time", "")]).into_form();

        assert_eq!(request.method, Method::POST);
        assert_eq!(request.target.as_str(), "/api/v1/query");
        assert_eq!(request.body, b"query=a%20%2B%20b&time=");
    }
}
