//! Tests of the routes, with the in-memory store and backend.

mod acknowledgement_page;
mod alertmanager;
mod on_call;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::request::Builder;
use serde_json::{Value, json};
use tower::ServiceExt as _;
use tricord_model::format_timestamp;
use tricord_model::time_units::HOUR_MS;
use tricord_runtime::{MemoryBudget, Metrics};

use crate::testing::{SharedData, TestProcess, parse_config};

const LINK_SECRET: &str = "a secret of sufficient length";

const ALERTMANAGER_FILE: &str = "
route:
  receiver: team
  group_by: [alertname]
  group_wait: 1h
  routes:
    - {receiver: team, matchers: [job=db], continue: true}
    - {receiver: database, matchers: [job=db], mute_time_intervals: [always]}
    - {receiver: pager, matchers: [job=pager], group_wait: 0s}
inhibit_rules:
  - {source_matchers: [alertname=Outage], target_matchers: [alertname=Slow]}
time_intervals:
  - {name: always, time_intervals: [{times: [{start_time: '00:00', end_time: '24:00'}]}]}
receivers:
  - name: team
  - name: database
  - name: pager
  - {name: phone, webhook_configs: [{url: 'WEBHOOK_URL/secret-path'}]}
";

const ON_CALL_FILE: &str = "
link_secret: LINK_SECRET
people:
  first-responder: {receivers: [phone]}
  substitute: {receivers: [phone]}
schedules:
  primary: {start: 2026-01-05 09:00, rotation: 1w, people: [first-responder]}
hooks:
  restart: {url: 'WEBHOOK_URL/hook', dry_run: true}
escalation_chains:
  default:
    receivers: [pager]
    steps: [{hook: restart, wait: 90s}, {schedules: [primary], wait: 1h}]
    fallback_receiver: phone
";

struct TestResponse {
    status: u16,
    headers: HeaderMap,
    text: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|_| panic!("not JSON: {}", self.text))
    }

    #[track_caller]
    fn check(&self, status: u16, fragment: &str) -> &Self {
        assert!(self.status == status && self.text.contains(fragment), "{} {}", self.status, self.text);
        self
    }
}

/// The routes of a notifier whose only integration is a local webhook that rejects every request.
struct TestApi {
    router: Router,
    data: Arc<SharedData>,
    memory: MemoryBudget,
}

impl TestApi {
    /// Without the lease, no timer runs, and history events stay in the state.
    async fn start(has_lease: bool) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new()).into_future());
        let fill = |text: &str| text.replace("WEBHOOK_URL", &url).replace("LINK_SECRET", LINK_SECRET);
        let (config, data) = (parse_config(&fill(ALERTMANAGER_FILE), &fill(ON_CALL_FILE)), Arc::default());
        let memory = MemoryBudget::new(1 << 30);
        let router = super::routes(TestProcess::start(&data, has_lease, config).0, &memory, &Metrics::new());
        Self { router, data, memory }
    }

    async fn send(&self, request: Builder, body: impl Into<Body>) -> TestResponse {
        let response = self.router.clone().oneshot(request.body(body.into()).unwrap()).await.unwrap();
        let (parts, body) = response.into_parts();
        assert_eq!(parts.headers["cache-control"], "no-store");
        let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
        TestResponse { status: parts.status.as_u16(), headers: parts.headers, text }
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send(Request::get(path), "").await
    }

    async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.send(Request::post(path), body.to_string()).await
    }

    /// Returns the `data` of a successful GET request to the on-call API.
    async fn get_data(&self, route: &str) -> Value {
        self.get(&on_call_path(route)).await.check(200, "success").json()["data"].take()
    }

    /// Polls a route of the on-call API until its `data` has a value at the JSON pointer.
    async fn wait_for(&self, route: &str, pointer: &str) -> Value {
        let poll = async {
            loop {
                if let Some(value) = self.get_data(route).await.pointer(pointer) {
                    return value.clone();
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), poll)
            .await
            .unwrap_or_else(|_| panic!("no {pointer} in {route}"))
    }

    /// Posts a notification of an external Alertmanager, and returns the ID of its page.
    async fn post_webhook(&self, alertname: &str, status: &str) -> String {
        let response = self.post(&on_call_path("webhook/default"), &webhook_body(alertname, status)).await;
        response.check(200, "page").json()["data"]["page"].as_str().unwrap().to_owned()
    }
}

fn alertmanager_path(route: &str) -> String {
    format!("/alertmanager/api/v2/{route}")
}

fn on_call_path(route: &str) -> String {
    format!("/api/v1/on-call/{route}")
}

fn hours_from_now(hours: i64) -> String {
    format_timestamp(tricord_runtime::now_ms() + hours * HOUR_MS)
}

fn webhook_body(alertname: &str, status: &str) -> Value {
    let labels = json!({ "alertname": alertname });
    json!({
        "version": "4", "groupKey": alertname, "status": status, "receiver": "external",
        "groupLabels": labels, "truncatedAlerts": if status == "firing" { 2 } else { 0 },
        "alerts": [{
            "status": status, "labels": labels, "annotations": null,
            "generatorURL": "http://example.com/graph",
            "startsAt": "2026-01-05T09:00:00Z", "endsAt": "0001-01-01T00:00:00Z",
        }],
    })
}

/// Returns the value at a JSON pointer in each element of an array.
fn pluck(items: &Value, pointer: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

#[tokio::test]
async fn external_url_redirects_to_the_screen_with_a_relative_location() {
    let api = TestApi::start(false).await;
    for (path, expected) in [
        ("/alertmanager", "ui/on-call"),
        ("/alertmanager/?tenant=shop", "../ui/on-call?tenant=shop"),
        ("/alertmanager?tenant=shop/", "ui/on-call?tenant=shop"),
    ] {
        assert_eq!(api.get(path).await.check(307, "").headers["location"], expected);
    }
}

#[tokio::test]
async fn requests_need_one_tenant_with_a_configuration() {
    let api = TestApi::start(false).await;
    for (path, tenant, status, fragment) in [
        (on_call_path("status"), "shop", 200, r#""enabled":false"#),
        (on_call_path("pages"), "shop", 404, "--alertmanager-config shop@FILE"),
        (alertmanager_path("alerts"), "shop", 404, "--alertmanager-config shop@FILE"),
        (alertmanager_path("silences"), "default|shop", 400, "single name"),
        (on_call_path("status"), "default/archive", 400, "is not valid"),
    ] {
        api.send(Request::get(path).header("x-scope-orgid", tenant), "").await.check(status, fragment);
    }
}

#[tokio::test]
async fn bodies_are_limited_in_size_and_in_flight() {
    let api = TestApi::start(false).await;
    let post = async |path, bytes| api.send(Request::post(path), format!("[]{}", " ".repeat(bytes))).await;
    post(on_call_path("feedback"), 128 << 10).await.check(413, "exceeds the limit");
    post(alertmanager_path("alerts"), 16 << 20).await.check(413, "exceeds the limit");

    let mut uploads = Vec::new();
    for _ in 0..3 {
        let chunk = futures::stream::iter([Ok::<_, std::io::Error>(vec![b' '; 16 << 20])]);
        let body = Body::from_stream(futures::StreamExt::chain(chunk, futures::stream::pending()));
        let mut upload = Box::pin(api.send(Request::post(alertmanager_path("alerts")), body));
        assert!(futures::poll!(&mut upload).is_pending());
        uploads.push(upload);
    }
    assert_eq!(api.memory.usage(), 48 << 20);
    post(alertmanager_path("alerts"), 1 << 20).await.check(503, "too many large requests");
    post(alertmanager_path("alerts"), 1 << 10).await.check(200, "");
    uploads.pop();
    post(alertmanager_path("alerts"), 1 << 20).await.check(200, "");
}
