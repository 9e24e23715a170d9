//! Responses in the Prometheus JSON envelope, and the error responses and partial-result headers that all
//! APIs share.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tricord_api::ApiError;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::{MissingShard, describe_missing, format_shard_ranges};
use tricord_promql::value::Annotations;

use crate::http_status::HttpStatus;
use crate::render::SuccessEnvelope;
use crate::response_body::{self, BodyWriter, bytes_writer, chain};

/// Lists the shards that are missing from a response.
const MISSING_SHARDS_HEADER: &str = "x-tricord-missing-shards";
/// Lists the shards whose newest writes may be missing from a response.
const STALE_SHARDS_HEADER: &str = "x-tricord-behind-shards";
/// Lists the remote federation members whose data is missing from a response, entirely or in part.
const MISSING_CLUSTERS_HEADER: &str = "x-tricord-missing-clusters";
/// Contains the number of spans omitted from truncated traces.
const MISSING_SPANS_HEADER: &str = "x-tricord-missing-spans";
/// Contains one warning, in the formats that have no place for warnings.
const WARNING_HEADER: &str = "x-tricord-warning";
const MAX_WARNING_HEADERS: usize = 5;
const MAX_WARNING_HEADER_CHARS: usize = 400;
/// Prometheus' warning for a list that was truncated by `limit`.
const TRUNCATION_WARNING: &str = "results truncated due to limit";

/// A successful response in the Prometheus JSON envelope.
pub(crate) struct JsonReply {
    /// Writes the JSON of the envelope's `data` field.
    pub(crate) data: BodyWriter,
    /// Whether `data` is an object that is sent without the envelope. It then has no closing brace, so that
    /// warnings and infos can be appended to it.
    pub(crate) is_bare: bool,
    /// The permit and memory that are held until the response has been sent.
    pub(crate) resources: QueryResources,
    /// Warnings and infos.
    pub(crate) annotations: Annotations,
    /// Shards that have no live replica, are corrupt, or may be stale.
    pub(crate) missing: Vec<MissingShard>,
}

impl Default for JsonReply {
    fn default() -> Self {
        Self::streamed(bytes_writer(Vec::new()), QueryResources::default())
    }
}

/// Renders the `data` field of a reply.
pub(super) fn to_json(report: &impl serde::Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(report).map_err(|error| Error::Internal(error.to_string()))
}

impl JsonReply {
    /// Creates a reply from rendered JSON.
    pub(crate) fn new(data: Vec<u8>) -> Self {
        Self::streamed(bytes_writer(data), QueryResources::default())
    }

    /// Creates a reply whose data is rendered while it is sent.
    pub(crate) fn streamed(data: BodyWriter, resources: QueryResources) -> Self {
        Self { data, is_bare: false, resources, annotations: Annotations::default(), missing: vec![] }
    }

    /// Creates a reply from a JSON value.
    pub(crate) fn json(value: &serde_json::Value) -> Self {
        Self::new(value.to_string().into_bytes())
    }

    /// Creates a reply with the fields of `value` at the top level, as in Mimir's own APIs. `value` must be
    /// an object.
    pub(crate) fn without_envelope(value: &serde_json::Value) -> Self {
        let mut text = value.to_string().into_bytes();
        text.pop();
        Self { is_bare: true, ..Self::new(text) }
    }

    /// Adds the truncation warning if `is_truncated` is set.
    pub(crate) fn with_truncation(mut self, is_truncated: bool) -> Self {
        if is_truncated {
            self.annotations.warnings.insert(TRUNCATION_WARNING.to_owned());
        }
        self
    }

    /// Adds `warning`, if there is one.
    pub(crate) fn with_warning(mut self, warning: Option<String>) -> Self {
        self.annotations.warnings.extend(warning);
        self
    }

    /// Reports missing shards in a warning and in headers. Fails instead unless `allows_partial` is set,
    /// because the engine does not check the missing shards of cached summaries or of a lookup's tags.
    pub(crate) fn with_missing_shards(
        mut self,
        mut missing: Vec<MissingShard>,
        allows_partial: bool,
    ) -> Result<Self, Error> {
        // A reply may combine several lookups, each of which reports the same shards.
        missing.sort_unstable();
        missing.dedup();
        if !missing.is_empty() {
            if !allows_partial {
                return Err(Error::Unavailable(describe_missing(&missing)));
            }
            self.annotations.warnings.insert(describe_missing(&missing));
            self.missing = missing;
        }
        Ok(self)
    }
}

/// Sets the headers that list missing and possibly stale shards, and missing federation members.
pub(super) fn set_missing_shard_headers(headers: &mut HeaderMap, missing: &[MissingShard]) {
    let shards_by_header = [
        (MISSING_SHARDS_HEADER, MissingShard::unavailable_ids(missing)),
        (STALE_SHARDS_HEADER, MissingShard::stale_ids(missing)),
    ];
    for (name, shards) in shards_by_header.into_iter().filter(|(_, shards)| !shards.is_empty()) {
        if let Ok(value) = HeaderValue::from_str(&format_shard_ranges(&shards, ",")) {
            headers.insert(name, value);
        }
    }
    let clusters = Vec::from_iter(MissingShard::cluster_names(missing)).join(",");
    if !clusters.is_empty()
        && let Ok(value) = HeaderValue::from_str(&clusters)
    {
        headers.insert(MISSING_CLUSTERS_HEADER, value);
    }
}

/// Sets the header with the number of omitted spans, unless it is zero.
pub(super) fn set_omitted_spans_header(headers: &mut HeaderMap, spans: u64) {
    if spans > 0 {
        headers.insert(MISSING_SPANS_HEADER, HeaderValue::from(spans));
    }
}

/// Adds the first warnings as headers, truncated and in printable ASCII. Skips duplicates.
pub(crate) fn set_warning_headers<'a>(
    headers: &mut HeaderMap,
    warnings: impl IntoIterator<Item = &'a String>,
) {
    for warning in warnings.into_iter().take(MAX_WARNING_HEADERS) {
        let printable = warning.chars().map(|c| if c == ' ' || c.is_ascii_graphic() { c } else { '?' });
        let text: String = printable.take(MAX_WARNING_HEADER_CHARS).collect();
        if let Ok(value) = HeaderValue::from_str(&text)
            && !headers.get_all(WARNING_HEADER).iter().any(|existing| *existing == value)
        {
            headers.append(WARNING_HEADER, value);
        }
    }
}

impl IntoResponse for JsonReply {
    fn into_response(self) -> Response {
        let envelope = SuccessEnvelope { warnings: self.annotations.warnings, infos: self.annotations.infos };
        let prefix = if self.is_bare { &b""[..] } else { SuccessEnvelope::PREFIX };
        let writer = chain(bytes_writer(prefix.to_vec()), chain(self.data, bytes_writer(envelope.suffix())));
        let body = match response_body::build_body(writer, self.resources) {
            Ok(body) => body,
            Err(error) => return error_response(&error),
        };
        let mut response = Response::new(body);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        set_missing_shard_headers(response.headers_mut(), &self.missing);
        response
    }
}

/// Renders an error in the Prometheus envelope.
pub(crate) fn error_response(error: &Error) -> Response {
    let status = match error {
        Error::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        _ => StatusCode::from_u16(error.kind().status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    };
    let envelope = ApiError { status, kind: error.kind().as_str(), message: error.to_string() };
    with_retry_after(error, envelope.into_response())
}

/// Renders an error for the Loki, Tempo, Jaeger or Pyroscope API. `body` creates the body in that API's
/// format.
pub(super) fn error_response_with_body<B: IntoResponse>(
    error: &Error,
    body: impl FnOnce(StatusCode) -> B,
) -> Response {
    let status = match error.kind().status() {
        // These APIs do not use 422. They report a query that cannot be executed as a bad request.
        422 => StatusCode::BAD_REQUEST,
        status => StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    };
    with_retry_after(error, (status, body(status)).into_response())
}

fn with_retry_after(error: &Error, mut response: Response) -> Response {
    if let Error::Overloaded { retry_after, .. } = error {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry_after.as_secs().max(1)));
    }
    response
}

/// An error in the Prometheus envelope.
pub(super) struct ErrorReply(Error);

impl From<Error> for ErrorReply {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for ErrorReply {
    fn into_response(self) -> Response {
        error_response(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use tricord_engine::scatter::MissingReason;
    use tricord_model::ShardId;

    use super::*;

    #[tokio::test]
    async fn writes_error_envelope() {
        let response = error_response(&Error::BadData("no".into()));
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(body, r#"{"status":"error","errorType":"bad_data","error":"no"}"#);
    }

    #[test]
    fn reports_missing_shards_or_fails_if_partial_results_are_denied() {
        let missing = [17, 3, 17].map(|shard| MissingShard::from(ShardId(shard))).to_vec();
        let text = "partial result: shards 3, 17 have no live replica";
        let reply = JsonReply::new(b"[]".to_vec()).with_missing_shards(missing.clone(), true).unwrap();
        assert!(reply.annotations.warnings.contains(text));
        assert_eq!(reply.into_response().headers()[MISSING_SHARDS_HEADER], "3,17");
        let error = JsonReply::default().with_missing_shards(missing, false).err().unwrap();
        assert_eq!((error.kind().status(), error.to_string()), (503, text.to_owned()));
        let missing = |shard| MissingShard::from(ShardId(shard));
        assert_eq!(describe_missing(&[missing(1)]), "partial result: shard 1 has no live replica");
        let corrupt = MissingShard { reason: MissingReason::Corrupt, ..missing(0) };
        let text = "partial result: shard 1 has no live replica, shard 0 is corrupt on all live replicas";
        assert_eq!(describe_missing(&[missing(1), corrupt]), text);
        let stale = MissingShard { reason: MissingReason::PossiblyStale, ..missing(7) };
        let mut headers = HeaderMap::new();
        set_missing_shard_headers(&mut headers, &[missing(1), corrupt, stale]);
        assert_eq!(
            [MISSING_SHARDS_HEADER, STALE_SHARDS_HEADER].map(|name| headers[name].to_str().unwrap()),
            ["0-1", "7"]
        );
        let text =
            "partial result: shard 7 may be missing the newest writes because too few replicas are live";
        assert_eq!(describe_missing(&[stale]), text);
        let many = (0..64).chain([66]).map(missing).collect::<Vec<_>>();
        assert_eq!(describe_missing(&many), "partial result: shards 0-63, 66 have no live replica");
    }
}
