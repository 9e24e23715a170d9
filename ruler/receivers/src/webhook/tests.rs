//! Tests of the webhook body, and of the HTTP behavior that all integrations share.

use std::time::Duration;

use axum::http::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;

use super::*;
use crate::testing::{ACKNOWLEDGE_URL, MockServer, integration, labels, load_receiver, notification, page};

/// The expected values were recorded from Alertmanager 0.25.0.
#[tokio::test]
async fn body_equals_that_of_alertmanager() {
    let start_ms = 1_767_225_600_000;
    let resolved = NotifiedAlert {
        labels: labels(&[("alertname", "Down"), ("instance", "a"), ("job", "db")]),
        annotations: labels(&[("summary", "a <is> down"), ("team", "db"), ("empty", "")]),
        starts_at_ms: start_ms + 120,
        ends_at_ms: Some(start_ms + 300_000),
        generator_url: "http://example.com/graph?a=1&b=2".to_owned(),
    };
    let firing = NotifiedAlert {
        labels: labels(&[("alertname", "Down"), ("instance", "b"), ("job", "db")]),
        annotations: labels(&[("summary", "b 磁盘"), ("team", "db")]),
        starts_at_ms: start_ms,
        ..NotifiedAlert::default()
    };
    let mut expected = json!({
        "receiver": r"team-a/db \(eu\.1\)", "status": "firing", "version": "4", "truncatedAlerts": 0,
        "alerts": [
            {"status": "resolved", "labels": resolved.labels, "annotations": resolved.annotations,
             "startsAt": "2026-01-01T00:00:00.12Z", "endsAt": "2026-01-01T00:05:00Z",
             "generatorURL": "http://example.com/graph?a=1&b=2", "fingerprint": "3eaeb587450469a7"},
            {"status": "firing", "labels": firing.labels, "annotations": firing.annotations,
             "startsAt": "2026-01-01T00:00:00Z", "endsAt": "0001-01-01T00:00:00Z",
             "generatorURL": "", "fingerprint": "546cd198decd45fa"},
        ],
        "groupLabels": {"alertname": "Down"}, "groupKey": "{}:{alertname=\"Down\"}",
        "commonLabels": {"alertname": "Down", "job": "db"}, "commonAnnotations": {"empty": "", "team": "db"},
        "externalURL": "https://tricord.example.com/alertmanager",
    });
    let alerts = vec![resolved, firing.clone()];
    let notification =
        Notification { receiver: "team-a/db (eu.1)".to_owned(), alerts, page: None, ..page("") };
    let server = MockServer::fixed(200, "").await;
    let webhook =
        |max_alerts| integration("webhook", &format!("url: '{}', max_alerts: {max_alerts}", server.url));
    for max_alerts in [0, 2] {
        webhook(max_alerts).send(&notification).await.unwrap();
        assert_eq!(server.last().json, expected);
    }
    assert_eq!(server.last().headers["idempotency-key"], "0123abcd");
    assert_eq!(server.last().headers["content-type"], "application/json");

    // Alertmanager would keep the resolved alert, and report the group as resolved.
    webhook(1).send(&notification).await.unwrap();
    expected["alerts"].as_array_mut().unwrap().remove(0);
    expected["truncatedAlerts"] = json!(1);
    expected["commonLabels"] = json!(firing.labels);
    expected["commonAnnotations"] = json!(firing.annotations);
    assert_eq!(server.last().json, expected);
}

#[test]
fn page_adds_its_details_and_the_known_context() {
    let mut page = page("down");
    page.context = crate::IncidentContext { cause: "payments".to_owned(), ..Default::default() };
    let body = webhook_body(&page);
    assert_eq!(body["context"], json!({"cause": "payments"}));
    let url = "https://tricord.example.com/ui/on-call?page=p1";
    let expected =
        json!({"id": "p1", "chain": "default", "step": 1, "url": url, "acknowledgeURL": ACKNOWLEDGE_URL});
    assert_eq!(body["page"], expected);
}

#[tokio::test]
async fn status_determines_whether_to_retry() {
    for (status, is_retryable) in
        [(400, false), (404, false), (408, true), (429, true), (500, true), (503, true)]
    {
        let status = StatusCode::from_u16(status).unwrap();
        let server = MockServer::start(move |_| (status, [("retry-after", "7")], "no thanks")).await;
        let error = integration("webhook", &format!("url: '{}'", server.url)).send(&notification("")).await;
        let message = format!("server responded with {status}: no thanks");
        let retry_after = is_retryable.then_some(Duration::from_secs(7));
        assert_eq!(error, Err(DeliveryError { message, is_retryable, retry_after }));
    }
}

#[tokio::test]
async fn redirect_is_not_followed() {
    let server = MockServer::start(|_| (StatusCode::TEMPORARY_REDIRECT, [("location", "/elsewhere")])).await;
    let settings = format!("url: '{}', http_config: {{follow_redirects: true}}", server.url);
    let error = integration("webhook", &settings).send(&notification("")).await.unwrap_err();
    assert!(error.message.contains("redirects are not followed") && !error.is_retryable, "{error}");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn silent_server_causes_a_retryable_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = format!("url: 'http://{}', timeout: 50ms", listener.local_addr().unwrap());
    let result = integration("webhook", &settings).send(&notification("")).await;
    assert_eq!(result, Err(DeliveryError::transient("timeout after 50ms")));
}

#[tokio::test]
async fn echoed_secrets_and_large_bodies_stay_out_of_errors() {
    let server = MockServer::start(|request| {
        let echo = match request.query["echo"].as_str() {
            "url" => request.uri.to_string(),
            "link" => request.json["page"]["acknowledgeURL"].to_string(),
            "header" => format!("{:?}", request.headers["authorization"]),
            _ => "large ".repeat(100_000),
        };
        (StatusCode::BAD_REQUEST, echo)
    })
    .await;
    for (echo, hidden) in
        [("url", "hunter2"), ("link", "signed"), ("header", "swordfish"), ("large", "large")]
    {
        let settings =
            format!("url: '{}/hunter2?echo={echo}', http_config: {{bearer_token: swordfish}}", server.url);
        let error = integration("webhook", &settings).send(&page("")).await.unwrap_err();
        assert!(error.message.contains("400") && !error.message.contains(hidden), "{error}");
    }
}

#[tokio::test]
async fn url_file_is_read_for_each_request_and_global_http_config_applies() {
    let (server, dir) = (MockServer::fixed(204, "").await, tempfile::tempdir().unwrap());
    let config = "{name: team, webhook_configs: [{url_file: url}]}";
    let receiver = load_receiver("http_config: {bearer_token: abc}", config, dir.path()).unwrap();
    let (webhook, notification) = (&receiver.integrations[0], notification(""));
    assert!(webhook.send(&notification).await.unwrap_err().is_retryable);
    for path in ["/first", "/second"] {
        std::fs::write(dir.path().join("url"), format!("{}{path}\n", server.url)).unwrap();
        webhook.send(&notification).await.unwrap();
        assert_eq!(server.last().uri, path);
    }
    assert_eq!(server.last().headers["authorization"], "Bearer abc");
}

#[test]
fn default_timeout_is_alertmanagers_group_interval() {
    let global = crate::GlobalConfig::default();
    let templates = std::sync::Arc::new(crate::Templates::new(&[]).unwrap());
    let scope = ConfigScope::new(&global, &templates, std::path::Path::new(""));
    let config = tricord_yaml::from_str("url_file: url").unwrap();

    let sender = WebhookSender::new(config, &scope).unwrap();

    assert!(format!("{:?}", sender.endpoint).ends_with("timeout: 300s }"), "{:?}", sender.endpoint);
}
