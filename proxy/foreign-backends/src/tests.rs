//! Tests with a fake transport, whose responses follow the documented formats of the backends.

mod loki;
mod prometheus;
mod tempo;

use std::sync::Mutex;

use async_trait::async_trait;
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};
use tricord_fragment::log::{LogStreamsQuery, StreamDetail};
use tricord_fragment::trace::TraceqlSearch;
use tricord_fragment::{LabelQuery, PartialBody, QueryLimits};

use super::*;

const NOW_MS: i64 = 1_800_000_000_000;

/// A request with its URL or form parameters decoded.
#[derive(Clone)]
struct SeenRequest {
    path: String,
    params: Vec<(String, String)>,
    headers: HeaderMap,
}

impl SeenRequest {
    fn new(request: &BackendRequest) -> Self {
        let form = std::str::from_utf8(&request.body).unwrap_or_default();
        let (path, encoded) = request.path.split_once('?').unwrap_or((request.path.as_str(), form));
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = encoded.split('&').filter_map(|pair| pair.split_once('='));
        let params = pairs.map(|(name, value)| (decode(name), decode(value))).collect();
        Self { path: path.to_owned(), params, headers: request.headers.clone() }
    }

    /// Returns a parameter, or an empty string if it is not set.
    fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str())
    }

    /// Returns an integer parameter without the unit `ms`, or 0 if it is not set.
    fn number(&self, name: &str) -> i64 {
        self.param(name).trim_end_matches("ms").parse().unwrap_or(0)
    }
}

/// A status and a body.
type FakeResponse = (u16, Vec<u8>);
type Responder = Box<dyn Fn(&SeenRequest) -> FakeResponse + Send + Sync>;

struct FakeBackend {
    options: BackendOptions,
    limits: QueryLimits,
    respond: Responder,
    requests: Mutex<Vec<SeenRequest>>,
}

impl FakeBackend {
    fn new(
        kind: BackendKind,
        respond: impl Fn(&SeenRequest) -> FakeResponse + Send + Sync + 'static,
    ) -> Self {
        let options = BackendOptions { kind, pushdown: true, query_end_cutoff: Some(HumanDuration::ZERO) };
        Self {
            options,
            limits: QueryLimits::default(),
            respond: Box::new(respond),
            requests: Mutex::default(),
        }
    }

    /// Makes the backend reject the requests whose `end` is more than `limit` after their `start`.
    fn with_range_limit(self, limit: i64, message: &'static str) -> Self {
        let respond = self.respond;
        let limited = move |request: &SeenRequest| -> FakeResponse {
            if request.number("end") - request.number("start") > limit {
                (400, message.into())
            } else {
                respond(request)
            }
        };
        Self { respond: Box::new(limited), ..self }
    }

    /// Creates a backend that has the same response to every request.
    fn with_json(kind: BackendKind, body: Json) -> Self {
        Self::new(kind, move |_| ok(&body))
    }

    async fn run(&self, body: FragmentBody) -> Result<BackendResult, Error> {
        let fragment = Fragment {
            now_ms: NOW_MS,
            horizon_ms: i64::MIN,
            expired_logs: vec![],
            limits: self.limits,
            body,
        };
        execute(self, self.options, &fragment).await
    }

    /// Returns the only partial of a complete result.
    async fn body(&self, body: FragmentBody) -> PartialBody {
        let mut result = self.run(body).await.unwrap();
        assert!(!result.is_incomplete && result.partials.len() == 1, "{result:?}");
        result.partials.remove(0).body
    }

    fn requests(&self) -> Vec<SeenRequest> {
        self.requests.lock().unwrap().clone()
    }
}

#[async_trait]
impl BackendTransport for FakeBackend {
    async fn send(&self, request: BackendRequest) -> Result<BackendResponse, Error> {
        let request = SeenRequest::new(&request);
        let (status, body) = (self.respond)(&request);
        self.requests.lock().unwrap().push(request);
        let status = StatusCode::from_u16(status).unwrap();
        Ok(BackendResponse { status, headers: HeaderMap::new(), body: body.into() })
    }
}

fn ok(body: &Json) -> FakeResponse {
    (200, body.to_string().into_bytes())
}

/// Returns a Prometheus or Loki query response.
fn query_result(result_type: &str, result: Json) -> Json {
    json!({ "status": "success", "data": { "resultType": result_type, "result": result } })
}

fn all_series() -> LabelQuery {
    LabelQuery { matchers: vec![], start_ms: i64::MIN, end_ms: i64::MAX, limit: 0 }
}

/// Returns a fragment for each kind of backend.
fn fragments() -> [(BackendKind, FragmentBody); 3] {
    let streams = LogStreamsQuery { matchers: vec![], start_ns: 0, end_ns: 1, detail: StreamDetail::Names };
    let search = TraceqlSearch { query: "{}".to_owned(), start_ns: 0, end_ns: 0, limit: 1, spans_per_set: 1 };
    [
        (BackendKind::Prometheus, FragmentBody::LabelNames(all_series())),
        (BackendKind::Loki, FragmentBody::LogStreams(streams)),
        (BackendKind::Tempo, FragmentBody::Traceql(search)),
    ]
}

#[tokio::test]
async fn fragments_of_other_signals_send_no_request() {
    for (kind, _) in fragments() {
        let backend = FakeBackend::with_json(kind, json!({}));
        for (_, body) in fragments().into_iter().filter(|(other, _)| *other != kind) {
            assert!(backend.run(body).await.unwrap().partials.is_empty());
        }
        assert!(backend.requests().is_empty());
    }
}

#[tokio::test]
async fn failures_and_malformed_responses_make_the_member_unavailable() {
    let responses = [
        (503, "down"),
        (404, ""),
        (200, ""),
        (200, "<html>"),
        (200, "{}"),
        (200, r#"{"status":"success","data":["a""#),
        (200, r#"{"status":"error","data":[],"traces":7}"#),
        (200, r#"{"status":"success","data":[1],"traces":[{"traceID":"xyz"}]}"#),
    ];
    for (kind, body) in fragments() {
        for (status, text) in responses {
            let result = FakeBackend::new(kind, move |_| (status, text.into())).run(body.clone()).await;
            assert!(matches!(result, Err(Error::Unavailable(_))), "{kind:?} {status} {text}: {result:?}");
        }
    }
}

#[tokio::test]
async fn query_errors_keep_the_message_of_the_backend() {
    for (kind, body) in fragments() {
        for (status, text) in [(422, r#"{"status":"error","error":"too much"}"#), (400, "too much\n")] {
            let result = FakeBackend::new(kind, move |_| (status, text.into())).run(body.clone()).await;
            assert_eq!(result.unwrap_err(), Error::Rejected("too much".to_owned()));
        }
    }
}

#[tokio::test]
async fn limits_that_splitting_cannot_meet_make_the_result_incomplete() {
    for (kind, body) in fragments() {
        for text in ["maximum number of series (500) reached", "the query time range exceeds the limit"] {
            let result = FakeBackend::new(kind, move |_| (400, text.into())).run(body.clone()).await.unwrap();
            assert!(result.is_incomplete && result.partials.is_empty(), "{kind:?}: {result:?}");

            let no_range = "without a time range, Tempo searches only recent spans";
            let expected = if kind == BackendKind::Tempo { vec![text, no_range] } else { vec![text] };
            assert_eq!(result.warnings, expected);
        }
    }
}
