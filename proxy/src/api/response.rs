//! Successful responses of the Loki, Tempo, Jaeger and Pyroscope APIs.

use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::{MissingReason, MissingShard, describe_missing};

use super::reply::{
    error_response, set_missing_shard_headers, set_omitted_spans_header, set_warning_headers,
};
use crate::response_body::{self, BodyWriter, bytes_writer};

/// A successful response without the Prometheus envelope.
pub(super) struct ApiResponse {
    pub(super) content_type: &'static str,
    pub(super) body: BodyWriter,
    /// Shards that are missing from the response, or possibly stale in it.
    pub(super) missing: Vec<MissingShard>,
    /// The number of spans omitted from truncated traces.
    pub(super) omitted_spans: u64,
    warning: Option<String>,
    /// The permit and memory that are held until the response has been sent.
    resources: QueryResources,
}

impl Default for ApiResponse {
    fn default() -> Self {
        Self::streamed("", bytes_writer(Vec::new()))
    }
}

/// Joins warnings for a format that has only one message.
pub(super) fn join_warnings(warnings: impl IntoIterator<Item = String>) -> Option<String> {
    warnings.into_iter().reduce(|all, next| format!("{all}; {next}"))
}

impl ApiResponse {
    pub(super) fn json(value: &serde_json::Value) -> Self {
        Self::streamed("application/json", bytes_writer(value.to_string().into_bytes()))
    }

    /// Creates a response whose body is rendered while it is sent.
    pub(super) fn streamed(content_type: &'static str, body: BodyWriter) -> Self {
        Self {
            content_type,
            body,
            missing: vec![],
            omitted_spans: 0,
            warning: None,
            resources: QueryResources::default(),
        }
    }

    /// Holds `resources` until the response has been sent.
    pub(super) fn with_resources(mut self, resources: impl Into<QueryResources>) -> Self {
        self.resources = resources.into();
        self
    }

    /// Sets the number of spans omitted from truncated traces.
    pub(super) fn with_omitted_spans(mut self, spans: u64) -> Self {
        self.omitted_spans = spans;
        self
    }

    /// Reports a warning in a header, because not every trace format has a field for it.
    pub(super) fn with_warning_header(mut self, warning: Option<String>) -> Self {
        self.warning = warning;
        self
    }

    pub(super) fn with_missing_shards(mut self, missing: Vec<MissingShard>) -> Self {
        self.missing = missing;
        self
    }
}

impl IntoResponse for ApiResponse {
    fn into_response(self) -> Response {
        let body = match response_body::build_body(self.body, self.resources) {
            Ok(body) => body,
            Err(error) => return error_response(&error),
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        set_missing_shard_headers(headers, &self.missing);
        set_omitted_spans_header(headers, self.omitted_spans);
        // The shard header alone would suggest that data nodes are down.
        let is_cold =
            |missing: &MissingShard| matches!(missing.reason, MissingReason::ColdUnavailable { .. });
        let cold_warning = self.missing.iter().any(is_cold).then(|| describe_missing(&self.missing));
        set_warning_headers(headers, cold_warning.iter().chain(&self.warning));
        response
    }
}
