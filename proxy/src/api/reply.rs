//! Responses in the Prometheus JSON envelope, and the error responses and partial-result headers that all
//! APIs share.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tricord_promql::value::Annotations;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::resources::QueryResources;
use tricord_proxy_engine::scatter::{MissingShard, missing_text, shard_ranges};

use crate::http_status::HttpStatus;
use crate::outgoing::{self, Parts, chain, whole};
use crate::render::{Envelope, error_envelope};

/// Lists the shards that are missing from a response.
const MISSING_HEADER: &str = "x-tricord-missing-shards";
/// Lists the shards whose newest writes may be missing from a response.
const BEHIND_HEADER: &str = "x-tricord-behind-shards";
/// Contains the number of spans omitted from truncated traces.
const LEFT_OUT_HEADER: &str = "x-tricord-missing-spans";
/// Prometheus' warning for a list that was truncated by `limit`.
const TRUNCATED: &str = "results truncated due to limit";

/// A successful response in the Prometheus JSON envelope.
pub(crate) struct Reply {
    /// Writes the JSON of the envelope's `data` field.
    pub(crate) data: Parts,
    /// Whether `data` is an object that is sent without the envelope. It then has no closing brace, so that
    /// warnings and infos can be appended to it.
    pub(crate) is_bare: bool,
    /// The permit and memory that are held until the response has been sent.
    pub(crate) held: QueryResources,
    /// Warnings and infos.
    pub(crate) annotations: Annotations,
    /// Shards that have no live replica, are corrupt, or may be stale.
    pub(crate) missing: Vec<MissingShard>,
}

impl Default for Reply {
    fn default() -> Self {
        Self::parts(whole(Vec::new()), QueryResources::default())
    }
}

impl Reply {
    /// Creates a reply from rendered JSON.
    pub(crate) fn new(data: Vec<u8>) -> Self {
        Self::parts(whole(data), QueryResources::default())
    }

    /// Creates a reply whose data is rendered while it is sent.
    pub(crate) fn parts(data: Parts, held: QueryResources) -> Self {
        Self { data, is_bare: false, held, annotations: Annotations::default(), missing: vec![] }
    }

    /// Creates a reply from a JSON value.
    pub(crate) fn json(value: &serde_json::Value) -> Self {
        Self::new(value.to_string().into_bytes())
    }

    /// Creates a reply with the fields of `value` at the top level, as in Mimir's own APIs. `value` must be
    /// an object.
    pub(crate) fn fields(value: &serde_json::Value) -> Self {
        let mut text = value.to_string().into_bytes();
        text.pop();
        Self { is_bare: true, ..Self::new(text) }
    }

    /// Adds the truncation warning if `is_truncated` is set.
    pub(crate) fn truncated(mut self, truncated: bool) -> Self {
        if truncated {
            self.annotations.warnings.insert(TRUNCATED.to_owned());
        }
        self
    }

    /// Adds `warning`, if there is one.
    pub(crate) fn warned(mut self, warning: Option<String>) -> Self {
        self.annotations.warnings.extend(warning);
        self
    }

    /// Reports missing shards in a warning and in headers. Fails instead if a shard is missing and
    /// `deny_partial` is set.
    pub(crate) fn missing(mut self, mut missing: Vec<MissingShard>, deny: bool) -> Result<Self, Error> {
        // A reply may combine several lookups, each of which reports the same shards.
        missing.sort_unstable();
        missing.dedup();
        if !missing.is_empty() {
            if deny {
                return Err(Error::Unavailable(missing_text(&missing)));
            }
            self.annotations.warnings.insert(missing_text(&missing));
            self.missing = missing;
        }
        Ok(self)
    }
}

/// Sets the headers that list missing and possibly stale shards.
pub(super) fn name_missing(headers: &mut HeaderMap, missing: &[MissingShard]) {
    let named =
        [(MISSING_HEADER, MissingShard::numbers(missing)), (BEHIND_HEADER, MissingShard::behind(missing))];
    for (name, shards) in named.into_iter().filter(|(_, shards)| !shards.is_empty()) {
        if let Ok(value) = HeaderValue::from_str(&shard_ranges(&shards, ",")) {
            headers.insert(name, value);
        }
    }
}

/// Sets the header with the number of omitted spans, unless it is zero.
pub(super) fn name_left_out(headers: &mut HeaderMap, spans: u64) {
    if spans > 0 {
        headers.insert(LEFT_OUT_HEADER, HeaderValue::from(spans));
    }
}

fn json(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        let envelope = Envelope { warnings: self.annotations.warnings, infos: self.annotations.infos };
        let begin = if self.is_bare { &b""[..] } else { Envelope::BEGIN };
        let text = chain(whole(begin.to_vec()), chain(self.data, whole(envelope.end())));
        let body = match outgoing::body(text, self.held) {
            Ok(body) => body,
            Err(error) => return respond(&error),
        };
        let mut response = json(StatusCode::OK, body);
        name_missing(response.headers_mut(), &self.missing);
        response
    }
}

/// Renders an error in the Prometheus envelope.
pub(crate) fn respond(error: &Error) -> Response {
    let status = StatusCode::from_u16(error.kind().status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    with_retry_after(error, json(status, Body::from(error_envelope(error))))
}

/// Renders an error for a tracing API. `body` creates the body in that API's format.
pub(super) fn respond_trace<B: IntoResponse>(error: &Error, body: impl FnOnce(StatusCode) -> B) -> Response {
    let status = match error.kind().status() {
        // Tempo and Jaeger do not use 422. They report a query that cannot be executed as a bad request.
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
        respond(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::ShardId;
    use tricord_proxy_engine::scatter::MissingReason;

    use super::*;

    #[test]
    fn missing_shards_are_named_or_denied() {
        let missing = [17, 3, 17].map(|shard| MissingShard::from(ShardId(shard))).to_vec();
        let text = "partial answer: shards 3, 17 have no live replica";
        let reply = Reply::new(b"[]".to_vec()).missing(missing.clone(), false).unwrap();
        assert!(reply.annotations.warnings.contains(text));
        assert_eq!(reply.into_response().headers()[MISSING_HEADER], "3,17");
        let error = Reply::default().missing(missing, true).err().unwrap();
        assert_eq!((error.kind().status(), error.to_string()), (503, text.to_owned()));
        let missing = |shard| MissingShard::from(ShardId(shard));
        assert_eq!(missing_text(&[missing(1)]), "partial answer: shard 1 has no live replica");
        let damaged = MissingShard { why: MissingReason::Damaged, ..missing(0) };
        let text = "partial answer: shard 1 has no live replica, shard 0 is damaged on its live replicas";
        assert_eq!(missing_text(&[missing(1), damaged]), text);
        let behind = MissingShard { why: MissingReason::PossiblyStale, ..missing(7) };
        let mut headers = HeaderMap::new();
        name_missing(&mut headers, &[missing(1), damaged, behind]);
        assert_eq!([MISSING_HEADER, BEHIND_HEADER].map(|name| headers[name].to_str().unwrap()), ["0-1", "7"]);
        let text = "partial answer: shard 7 may lack the newest writes, as too few replicas are left";
        assert_eq!(missing_text(&[behind]), text);
        let many = (0..64).chain([66]).map(missing).collect::<Vec<_>>();
        assert_eq!(missing_text(&many), "partial answer: shards 0-63, 66 have no live replica");
    }
}
