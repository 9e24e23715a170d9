//! An HTTP server that records notifications. It stands in for webhooks, chat services and remediation hooks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tricord_testkit::eventually;

use crate::mock_server::serve;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A request with a JSON body.
#[derive(Debug)]
pub(crate) struct ReceivedRequest {
    /// The path without its leading slash.
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Value,
    pub(crate) received_at: Timestamp,
    /// Whether the test chose the response. All other requests succeed immediately.
    pub(crate) is_scripted: bool,
}

impl ReceivedRequest {
    /// Returns the string at a JSON pointer into the body, or an empty string.
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.body.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the value of a header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the alerts of a body in Alertmanager's webhook format.
    pub(crate) fn alerts(&self) -> &[Value] {
        self.body["alerts"].as_array().map(Vec::as_slice).unwrap_or_default()
    }
}

#[derive(Default)]
struct ReceiverState {
    requests: Vec<Arc<ReceivedRequest>>,
    /// The responses to the next requests, by path.
    scripts: BTreeMap<String, VecDeque<oneshot::Receiver<Response>>>,
}

/// Accepts requests on all paths of a loopback port.
pub(crate) struct WebhookReceiver {
    /// `http://host:port`
    pub(crate) url: String,
    state: Arc<Mutex<ReceiverState>>,
}

impl WebhookReceiver {
    pub(crate) async fn start() -> Result<Self> {
        let state = Arc::new(Mutex::new(ReceiverState::default()));
        let router: Router =
            Router::new().fallback(record).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&state));
        let url = format!("http://{}", serve(router).await?);
        Ok(Self { url, state })
    }

    /// Returns all requests in the order of their arrival.
    pub(crate) fn requests(&self) -> Vec<Arc<ReceivedRequest>> {
        self.filter(|_| true)
    }

    /// Returns the requests that satisfy `predicate`, in the order of their arrival.
    pub(crate) fn filter(&self, predicate: impl Fn(&ReceivedRequest) -> bool) -> Vec<Arc<ReceivedRequest>> {
        self.state.lock().requests.iter().filter(|request| predicate(request)).cloned().collect()
    }

    /// Waits until more than `index` requests satisfy `predicate`, and returns the request at that index.
    pub(crate) async fn wait_for_nth(
        &self,
        index: usize,
        predicate: impl Fn(&ReceivedRequest) -> bool,
    ) -> Result<Arc<ReceivedRequest>> {
        let find = || std::future::ready(self.filter(&predicate).get(index).cloned().context("no request"));
        eventually(TIMEOUT, find).await.with_context(|| {
            let requests = self.requests();
            let latest = requests.iter().rev().take(10);
            let lines = latest.map(|request| format!("/{} {}", request.path, request.body));
            let lines = lines.collect::<Vec<_>>().join("\n");
            format!("expected {} matching requests; the latest requests are\n{lines}", index + 1)
        })
    }

    /// Waits for the first request that satisfies `predicate`.
    pub(crate) async fn wait_for(
        &self,
        predicate: impl Fn(&ReceivedRequest) -> bool,
    ) -> Result<Arc<ReceivedRequest>> {
        self.wait_for_nth(0, predicate).await
    }

    /// Leaves the next request to `path` open until the caller sends its response. If the caller drops the
    /// sender, the response is a 503.
    pub(crate) fn hold_next(&self, path: &str) -> oneshot::Sender<Response> {
        let (sender, response) = oneshot::channel();
        self.state.lock().scripts.entry(path.to_owned()).or_default().push_back(response);
        sender
    }

    /// Sets the response to the next request to `path` that has none yet.
    pub(crate) fn respond_next(&self, path: &str, response: impl IntoResponse) {
        // Sending fails only if a request took the script and its client disconnected.
        drop(self.hold_next(path).send(response.into_response()));
    }
}

/// Returns a response that Slack, PagerDuty, DingTalk, WeCom and Feishu clients all treat as a success.
pub(crate) fn success_response() -> Response {
    Json(json!({"ok": true, "errcode": 0, "code": 0})).into_response()
}

async fn record(
    State(state): State<Arc<Mutex<ReceiverState>>>,
    uri: Uri,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Response {
    let path = uri.path().trim_start_matches('/').to_owned();
    let query = uri.query().unwrap_or_default().to_owned();
    let script = {
        let mut state = state.lock();
        let script = state.scripts.get_mut(&path).and_then(VecDeque::pop_front);
        let (received_at, is_scripted) = (Timestamp::now(), script.is_some());
        state.requests.push(Arc::new(ReceivedRequest {
            path,
            query,
            headers,
            body,
            received_at,
            is_scripted,
        }));
        script
    };
    match script {
        Some(response) => response.await.unwrap_or_else(|_| StatusCode::SERVICE_UNAVAILABLE.into_response()),
        None => success_response(),
    }
}
