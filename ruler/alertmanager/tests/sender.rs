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
use tricord_alertmanager::{Config, Notification, Options, Sender};
use tricord_runtime::{Metrics, Shutdown};

/// Generous timeout for steps that should complete immediately, even on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const API: &str = "/api/v2/alerts";

#[derive(Debug, PartialEq)]
struct Got {
    alerts: Vec<String>,
    authorization: Option<String>,
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    format!("http://{address}")
}

fn got(headers: &HeaderMap, alerts: &[Value]) -> Got {
    let name = |alert: &Value| alert["labels"]["alertname"].as_str().unwrap().to_owned();
    let authorization = headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap().to_owned());
    Got { alerts: alerts.iter().map(name).collect(), authorization }
}

/// A mock Alertmanager that reports each request to `request_tx` and consumes one permit before it responds.
fn taking(tell: UnboundedSender<Got>, permits: Arc<Semaphore>) -> Router {
    let take = move |headers: HeaderMap, Json(alerts): Json<Vec<Value>>| async move {
        tell.send(got(&headers, &alerts)).unwrap();
        permits.acquire().await.unwrap().forget();
        StatusCode::OK
    };
    Router::new().route(API, post(take))
}

async fn alertmanager(permits: usize) -> (String, UnboundedReceiver<Got>, Arc<Semaphore>) {
    let (tell, told) = unbounded_channel();
    let permits = Arc::new(Semaphore::new(permits));
    (serve(taking(tell, permits.clone())).await, told, permits)
}

async fn next(told: &mut UnboundedReceiver<Got>) -> String {
    timeout(LIMIT, told.recv()).await.expect("a request").expect("a server").alerts.join(" ")
}

fn config(urls: &[&str]) -> Config {
    // Fails harmlessly if another test has already installed the provider.
    let _ = tricord_auth::crypto().install_default();
    let mut config = Config::default();
    urls.iter().for_each(|url| config.add_url(url).unwrap());
    config
}

fn alerts(names: impl IntoIterator<Item = u32>) -> Vec<Notification> {
    let notice = |name: u32| Notification {
        labels: [("alertname".to_owned(), name.to_string())].into(),
        ..Notification::default()
    };
    names.into_iter().map(notice).collect()
}

fn run(sender: &Sender, shutdown: &Shutdown) -> JoinHandle<()> {
    let (sender, shutdown) = (sender.clone(), shutdown.clone());
    tokio::spawn(async move { sender.run(shutdown).await })
}

async fn end(running: JoinHandle<()>, shutdown: &Shutdown) {
    shutdown.trigger();
    timeout(LIMIT, running).await.expect("an end").unwrap();
}

#[track_caller]
fn assert_counted(metrics: &Metrics, url: &str, expected: &[(&str, u64)]) {
    let text = metrics.encode();
    for (name, value) in expected {
        let line = format!("prometheus_notifications_{name}{{alertmanager=\"{url}{API}\"}} {value}\n");
        assert!(text.contains(&line), "no {line}{text}");
    }
}

#[tokio::test]
async fn a_slow_one_gets_all_in_order_and_holds_up_nobody() {
    let (quick, mut quick_told, _) = alertmanager(100).await;
    let (slow, mut slow_told, permits) = alertmanager(0).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = Sender::new(Options { batch_size: 3, drain: LIMIT, ..Options::default() }, &metrics);
    sender.apply(config(&[&slow, &quick]));
    let known = serde_json::to_value(sender.alertmanagers()).unwrap();
    assert_eq!(known["activeAlertmanagers"][1]["url"], format!("{quick}{API}"));
    assert_eq!(known["droppedAlertmanagers"], serde_json::json!([]));

    sender.send(alerts(0..5));
    sender.send(alerts(5..8));
    let running = run(&sender, &shutdown);
    for batch in ["0 1 2", "3 4 5", "6 7"] {
        assert_eq!(next(&mut quick_told).await, batch);
    }
    assert_eq!(next(&mut slow_told).await, "0 1 2");
    assert_counted(&metrics, &slow, &[("queue_length", 5), ("sent_total", 0)]);

    // Alerts that are queued at shutdown are still sent.
    shutdown.trigger();
    permits.add_permits(100);
    end(running, &shutdown).await;
    assert_eq!([next(&mut slow_told).await, next(&mut slow_told).await], ["3 4 5", "6 7"]);
    for url in [&quick, &slow] {
        assert_counted(&metrics, url, &[("queue_length", 0), ("sent_total", 8), ("dropped_total", 0)]);
    }
}

#[tokio::test]
async fn who_does_not_answer_delays_the_end_only_so_long() {
    let (url, mut told, _permits) = alertmanager(0).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let drain = Duration::from_millis(50);
    let sender = Sender::new(Options { batch_size: 2, drain, ..Options::default() }, &metrics);
    // Without the drain timeout, each request would block shutdown for an hour.
    let text = format!(
        "alerting: {{alertmanagers: [{{timeout: 1h, static_configs: [{{targets: ['{}']}}]}}]}}",
        url.trim_start_matches("http://")
    );
    config(&[]);
    sender.apply(Config::parse(&text, Path::new("")).unwrap());
    sender.send(alerts(0..5));
    let running = run(&sender, &shutdown);
    assert_eq!(next(&mut told).await, "0 1");
    end(running, &shutdown).await;
    assert_counted(&metrics, &url, &[("sent_total", 0), ("dropped_total", 5), ("queue_length", 0)]);
}

#[tokio::test]
async fn the_newest_alerts_stay_where_there_are_too_many() {
    let (url, mut told, _) = alertmanager(100).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = Sender::new(Options { queue_capacity: 3, ..Options::default() }, &metrics);
    sender.apply(config(&[&url]));
    sender.send(alerts(0..2));
    sender.send(alerts(2..4));
    // Applying a configuration with the same Alertmanager keeps the queued alerts.
    sender.apply(config(&[&url]));
    let running = run(&sender, &shutdown);
    assert_eq!(next(&mut told).await, "1 2 3");
    sender.send(alerts(10..15));
    assert_eq!(next(&mut told).await, "12 13 14");
    end(running, &shutdown).await;
    assert_counted(&metrics, &url, &[("sent_total", 6), ("dropped_total", 3)]);
}

#[tokio::test]
async fn who_is_no_longer_named_still_gets_what_waits() {
    let (url, mut told, _) = alertmanager(100).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = Sender::new(Options::default(), &metrics);
    sender.apply(config(&[&url]));
    sender.send(alerts(0..2));
    sender.apply(Config::default());
    sender.send(alerts(2..4));
    assert!(sender.alertmanagers().active_alertmanagers.is_empty());
    let running = run(&sender, &shutdown);
    assert_eq!(next(&mut told).await, "0 1");
    end(running, &shutdown).await;
    assert!(told.try_recv().is_err());
}

/// A server that redirects every request and reports its `Authorization` header to `request_tx`.
fn leading(status: StatusCode, to: String, tell: UnboundedSender<Option<String>>) -> Router {
    Router::new().fallback(any(move |request: Request| async move {
        let authorization = request.headers().get(AUTHORIZATION);
        tell.send(authorization.map(|value| value.to_str().unwrap().to_owned())).unwrap();
        (status, [(LOCATION, to)])
    }))
}

#[tokio::test]
async fn credentials_do_not_follow_redirects() {
    let (tell, mut told) = unbounded_channel();
    let (tell_hops, mut hops) = unbounded_channel();
    // The target server redirects again, to itself. The credentials must not reappear on that second hop.
    let there = taking(tell, Arc::new(Semaphore::new(1)));
    let there = there.route("/moved", any(|| async { (StatusCode::PERMANENT_REDIRECT, [(LOCATION, API)]) }));
    let there = serve(there).await;
    let here = serve(leading(StatusCode::TEMPORARY_REDIRECT, format!("{there}/moved"), tell_hops)).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = Sender::new(Options::default(), &metrics);
    sender.apply(config(&[&here.replace("http://", "http://ann:secret@")]));
    sender.send(alerts(0..2));
    let running = run(&sender, &shutdown);
    let came = timeout(LIMIT, told.recv()).await.unwrap().unwrap();
    assert_eq!(came, Got { alerts: vec!["0".to_owned(), "1".to_owned()], authorization: None });
    assert_eq!(hops.recv().await.unwrap().as_deref(), Some("Basic YW5uOnNlY3JldA=="));
    end(running, &shutdown).await;
    assert_counted(&metrics, &here, &[("sent_total", 2)]);
    assert!(!metrics.encode().contains("secret"));
}

#[tokio::test]
async fn a_redirect_that_would_send_nothing_is_an_error() {
    let there = serve(Router::new().fallback(any(|| async { StatusCode::OK }))).await;
    let (tell_hops, mut hops) = unbounded_channel();
    let here = serve(leading(StatusCode::FOUND, there, tell_hops)).await;
    let (metrics, shutdown) = (Metrics::new(), Shutdown::new());
    let sender = Sender::new(Options::default(), &metrics);
    sender.apply(config(&[&here]));
    sender.send(alerts(0..2));
    let running = run(&sender, &shutdown);
    assert_eq!(timeout(LIMIT, hops.recv()).await.unwrap(), Some(None));
    end(running, &shutdown).await;
    assert_counted(&metrics, &here, &[("sent_total", 0), ("errors_total", 2), ("dropped_total", 2)]);
}
