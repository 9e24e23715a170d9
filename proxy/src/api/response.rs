//! Successful responses of the Loki, Tempo and Jaeger APIs.

use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use tricord_proxy_engine::resources::QueryResources;
use tricord_proxy_engine::scatter::MissingShard;

use super::reply::{name_left_out, name_missing, respond};
use crate::outgoing::{self, Parts, whole};

/// A successful response without the Prometheus envelope.
pub(super) struct ApiResponse {
    pub(super) content_type: &'static str,
    pub(super) body: Parts,
    /// Shards that are missing from the response, or possibly stale in it.
    pub(super) missing: Vec<MissingShard>,
    /// The number of spans omitted from truncated traces.
    pub(super) left_out: u64,
    /// The permit and memory that are held until the response has been sent.
    held: QueryResources,
}

impl Default for ApiResponse {
    fn default() -> Self {
        Self::parts("", whole(Vec::new()))
    }
}

impl ApiResponse {
    pub(super) fn json(value: &serde_json::Value) -> Self {
        Self::parts("application/json", whole(value.to_string().into_bytes()))
    }

    /// Creates a response whose body is rendered while it is sent.
    pub(super) fn parts(content_type: &'static str, body: Parts) -> Self {
        Self { content_type, body, missing: vec![], left_out: 0, held: QueryResources::default() }
    }

    /// Keeps the resources of `queries` until the response has been sent.
    pub(super) fn holding(mut self, queries: impl Into<QueryResources>) -> Self {
        self.held = queries.into();
        self
    }

    /// Sets the number of spans omitted from truncated traces.
    pub(super) fn leaving_out(mut self, spans: u64) -> Self {
        self.left_out = spans;
        self
    }

    pub(super) fn with_missing_shards(mut self, missing: Vec<MissingShard>) -> Self {
        self.missing = missing;
        self
    }
}

impl IntoResponse for ApiResponse {
    fn into_response(self) -> Response {
        let body = match outgoing::body(self.body, self.held) {
            Ok(body) => body,
            Err(error) => return respond(&error),
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        name_missing(headers, &self.missing);
        name_left_out(headers, self.left_out);
        response
    }
}
