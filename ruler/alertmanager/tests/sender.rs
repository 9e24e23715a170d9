//! Tests the sender against mock Alertmanagers on loopback: delivery order, queue overflow, shutdown and
//! redirects.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test")]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, LOCATION};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{any, post};
use axum::{Json, Router};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tricord_alertmanager::{AlertSender, Config, Notification, QueueOptions};
use tricord_model::Tenant;
use tricord_runtime::{Metrics, Shutdown};

/// Generous timeout for steps that should complete immediately, even on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const ALERTS_PATH: &str = "/api/v2/alerts";

#[derive(Debug, PartialEq)]
struct ReceivedRequest {
    alerts: Vec<String>,
    authorization: Option<String>,
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    format!("http://{address}")
}

fn parse_request(headers: &HeaderMap, alerts: &[Value]) -> ReceivedRequest {
    let name = |alert: &Value| alert["labels"]["alertname"].as_str().unwrap().to_owned();
    let authorization = headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap().to_owned());
    ReceivedRequest { alerts: alerts.iter().map(name).collect(), authorization }
}

/// A mock Alertmanager that reports each request to `request_tx` and consumes one permit before it responds.
fn recording_router(request_tx: UnboundedSender<ReceivedRequest>, permits: Arc<Semaphore>) -> Router {
    let handler = move |headers: HeaderMap, Json(alerts): Json<Vec<Value>>| async move {
        request_tx.send(parse_request(&headers, &alerts)).unwrap();
        permits.acquire().await.unwrap().forget();
        StatusCode::OK
    };
    Router::new().route(ALERTS_PATH, post(handler))
}

async fn start_alertmanager(permits: usize) -> (String, UnboundedReceiver<ReceivedRequest>, Arc<Semaphore>) {
    let (request_tx, requests) = unbounded_channel();
    let permits = Arc::new(Semaphore::new(permits));
    (serve(recording_router(request_tx, permits.clone())).await, requests, permits)
}

async fn next_batch(requests: &mut UnboundedReceiver<ReceivedRequest>) -> String {
    timeout(TEST_TIMEOUT, requests.recv())
        .await
        .expect("a request should arrive before the timeout")
        .expect("the mock Alertmanager should be running")
        .alerts
        .join(" ")
}

fn config(urls: &[&str]) -> Config {
    let mut config = Config::default();
    urls.iter().for_each(|url| config.add_url(url).unwrap());
    config
}

fn alerts(names: impl IntoIterator<Item = u32>) -> Vec<Notification> {
    let notification = |name: u32| Notification {
        labels: [("alertname".to_owned(), name.to_string())].into(),
        ..Notification::default()
    };
    names.into_iter().map(notification).collect()
}

fn spawn_sender(sender: &AlertSender, shutdown: &Shutdown) -> JoinHandle<()> {
    let (sender, shutdown) = (sender.clone(), shutdown.clone());
    tokio::spawn(async move { sender.run(shutdown).await })
}

async fn stop_sender(running: JoinHandle<()>, shutdown: &Shutdown) {
    shutdown.trigger();
    timeout(TEST_TIMEOUT, running).await.expect("the sender should stop before the timeout").unwrap();
}

#[track_caller]
fn assert_metrics(metrics: &Metrics, url: &str, expected: &[(&str, u64)]) {
    let text = metrics.encode();
    for (name, value) in expected {
        let line =
            format!("prometheus_notifications_{name}{{alertmanager=\"{url}{ALERTS_PATH}\"}} {value}\n");
        assert!(text.contains(&line), "missing metric line {line}in:\n{text}");
    }
}

#[tokio::test]
async fn slow_alertmanager_gets_all_alerts_in_order_without_delaying_others() {
    let (fast, mut fast_requests, _) = start_alertmanager(100).await;
    let (slow, mut slow_requests, permits) = start_alertmanager(0).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(
        QueueOptions { batch_size: 3, drain_timeout: TEST_TIMEOUT, ..QueueOptions::default() },
        &metrics,
    );
    sender.apply(config(&[&slow, &fast]));
    let listing = serde_json::to_value(sender.alertmanagers(&[Tenant::default()])).unwrap();
    assert_eq!(listing["activeAlertmanagers"][1]["url"], format!("{fast}{ALERTS_PATH}"));
    assert_eq!(listing["droppedAlertmanagers"], serde_json::json!([]));

    sender.send(alerts(0..5));
    sender.send(alerts(5..8));
    let running = spawn_sender(&sender, &shutdown);
    for batch in ["0 1 2", "3 4 5", "6 7"] {
        assert_eq!(next_batch(&mut fast_requests).await, batch);
    }
    assert_eq!(next_batch(&mut slow_requests).await, "0 1 2");
    assert_metrics(&metrics, &slow, &[("queue_length", 5), ("sent_total", 0)]);

    // Alerts that are queued at shutdown are still sent.
    shutdown.trigger();
    permits.add_permits(100);
    stop_sender(running, &shutdown).await;
    assert_eq!(
        [next_batch(&mut slow_requests).await, next_batch(&mut slow_requests).await],
        ["3 4 5", "6 7"]
    );
    for url in [&fast, &slow] {
        assert_metrics(&metrics, url, &[("queue_length", 0), ("sent_total", 8), ("dropped_total", 0)]);
    }
}

#[tokio::test]
async fn drain_timeout_limits_shutdown_with_unresponsive_alertmanager() {
    let (url, mut requests, _permits) = start_alertmanager(0).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let drain = Duration::from_millis(50);
    let sender = AlertSender::new(
        QueueOptions { batch_size: 2, drain_timeout: drain, ..QueueOptions::default() },
        &metrics,
    );
    // Without the drain timeout, each request would block shutdown for an hour.
    let text = format!(
        "alerting: {{alertmanagers: [{{timeout: 1h, static_configs: [{{targets: ['{}']}}]}}]}}",
        url.trim_start_matches("http://")
    );
    sender.apply(Config::parse(&text, Path::new("")).unwrap());
    sender.send(alerts(0..5));
    let running = spawn_sender(&sender, &shutdown);
    assert_eq!(next_batch(&mut requests).await, "0 1");
    stop_sender(running, &shutdown).await;
    assert_metrics(&metrics, &url, &[("sent_total", 0), ("dropped_total", 5), ("queue_length", 0)]);
}

#[tokio::test]
async fn full_queue_drops_oldest_alerts() {
    let (url, mut requests, _) = start_alertmanager(100).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(QueueOptions { queue_capacity: 3, ..QueueOptions::default() }, &metrics);
    sender.apply(config(&[&url]));
    sender.send(alerts(0..2));
    sender.send(alerts(2..4));
    // Applying a configuration with the same Alertmanager keeps the queued alerts.
    sender.apply(config(&[&url]));
    let running = spawn_sender(&sender, &shutdown);
    assert_eq!(next_batch(&mut requests).await, "1 2 3");
    sender.send(alerts(10..15));
    assert_eq!(next_batch(&mut requests).await, "12 13 14");
    stop_sender(running, &shutdown).await;
    assert_metrics(&metrics, &url, &[("sent_total", 6), ("dropped_total", 3)]);
}

#[tokio::test]
async fn alert_storm_does_not_displace_the_alerts_of_other_tenants() {
    let (url, mut requests, _) = start_alertmanager(100).await;
    let sender =
        AlertSender::new(QueueOptions { queue_capacity: 3, ..QueueOptions::default() }, &Metrics::new());
    sender.apply(config(&[&url]));

    let mut quiet = alerts([99]);
    quiet[0].tenant = Tenant::new("quiet").unwrap();
    sender.send(quiet);
    sender.send(alerts(0..10));

    let shutdown = Shutdown::new();
    let running = spawn_sender(&sender, &shutdown);
    assert_eq!(next_batch(&mut requests).await, "99 8 9");
    stop_sender(running, &shutdown).await;
}

#[tokio::test]
async fn removed_alertmanager_still_gets_queued_alerts() {
    let (url, mut requests, _) = start_alertmanager(100).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(QueueOptions::default(), &metrics);
    sender.apply(config(&[&url]));
    sender.send(alerts(0..2));
    sender.apply(Config::default());
    sender.send(alerts(2..4));
    assert!(sender.alertmanagers(&[Tenant::default()]).active_alertmanagers.is_empty());
    let running = spawn_sender(&sender, &shutdown);
    assert_eq!(next_batch(&mut requests).await, "0 1");
    stop_sender(running, &shutdown).await;
    assert!(requests.try_recv().is_err());
}

#[tokio::test]
async fn sends_to_alertmanagers_from_http_discovery() {
    let (url, mut requests, _) = start_alertmanager(100).await;
    let groups = serde_json::json!([{"targets": [url.trim_start_matches("http://")]}]);
    let endpoint = serve(Router::new().fallback(any(move || async move { Json(groups) }))).await;
    let text = format!("alerting: {{alertmanagers: [{{http_sd_configs: [{{url: '{endpoint}'}}]}}]}}");
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(QueueOptions::default(), &metrics);
    sender.apply(Config::parse(&text, Path::new("")).unwrap());
    let running = spawn_sender(&sender, &shutdown);
    let discovered = async {
        while sender.alertmanagers(&[Tenant::default()]).active_alertmanagers.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, discovered).await.expect("the Alertmanager should be discovered");
    // A reload keeps the discovered Alertmanager.
    sender.apply(Config::parse(&text, Path::new("")).unwrap());
    sender.send(alerts(0..2));
    assert_eq!(next_batch(&mut requests).await, "0 1");
    stop_sender(running, &shutdown).await;
}

/// A server that redirects every request and reports its `Authorization` header to `request_tx`.
fn redirecting_router(
    status: StatusCode,
    location: String,
    request_tx: UnboundedSender<Option<String>>,
) -> Router {
    Router::new().fallback(any(move |request: Request| async move {
        let authorization = request.headers().get(AUTHORIZATION);
        request_tx.send(authorization.map(|value| value.to_str().unwrap().to_owned())).unwrap();
        (status, [(LOCATION, location)])
    }))
}

#[tokio::test]
async fn credentials_are_not_redirected_to_another_origin() {
    let (request_tx, mut requests) = unbounded_channel();
    let (hop_tx, mut hops) = unbounded_channel();
    // The target server redirects again, to itself. The credentials must not reappear on that second hop.
    let target = recording_router(request_tx, Arc::new(Semaphore::new(1)));
    let target =
        target.route("/moved", any(|| async { (StatusCode::PERMANENT_REDIRECT, [(LOCATION, ALERTS_PATH)]) }));
    let target = serve(target).await;
    let redirector =
        serve(redirecting_router(StatusCode::TEMPORARY_REDIRECT, format!("{target}/moved"), hop_tx)).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(QueueOptions::default(), &metrics);
    sender.apply(config(&[&redirector.replace("http://", "http://ann:secret@")]));
    sender.send(alerts(0..2));
    let running = spawn_sender(&sender, &shutdown);
    let received = timeout(TEST_TIMEOUT, requests.recv()).await.unwrap().unwrap();
    assert_eq!(
        received,
        ReceivedRequest { alerts: vec!["0".to_owned(), "1".to_owned()], authorization: None }
    );
    assert_eq!(hops.recv().await.unwrap().as_deref(), Some("Basic YW5uOnNlY3JldA=="));
    stop_sender(running, &shutdown).await;
    assert_metrics(&metrics, &redirector, &[("sent_total", 2)]);
    assert!(!metrics.encode().contains("secret"));
}

#[tokio::test]
async fn redirect_that_changes_the_method_is_an_error() {
    let target = serve(Router::new().fallback(any(|| async { StatusCode::OK }))).await;
    let (hop_tx, mut hops) = unbounded_channel();
    let redirector = serve(redirecting_router(StatusCode::FOUND, target, hop_tx)).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = AlertSender::new(QueueOptions::default(), &metrics);
    sender.apply(config(&[&redirector]));
    sender.send(alerts(0..2));
    let running = spawn_sender(&sender, &shutdown);
    assert_eq!(timeout(TEST_TIMEOUT, hops.recv()).await.unwrap(), Some(None));
    stop_sender(running, &shutdown).await;
    assert_metrics(&metrics, &redirector, &[("sent_total", 0), ("errors_total", 2), ("dropped_total", 2)]);
}
