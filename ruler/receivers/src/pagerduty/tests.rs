//! Tests of PagerDuty events against a mock server.

use super::*;
use crate::testing::{FAILING_TEMPLATE, MockServer, assert_has_context, integration, notification, page};

/// The SHA-256 of `{}:{alertname="Down"}`.
const DEDUP_KEY: &str = "af94c9e8f6a3043625e36c6f472fe6be85ac23a9117184ee4cb7b4ad7401a47e";

async fn post(settings: &str, notification: &Notification) -> Value {
    let server = MockServer::fixed(202, "").await;
    let settings = format!("url: '{}', routing_key: 'key-{{{{ .Receiver }}}}', {settings}", server.url);
    integration("pagerduty", &settings).send(notification).await.unwrap();
    server.last().json
}

#[tokio::test]
async fn trigger_and_resolve_have_the_same_dedup_key() {
    let mut notification = notification("down");
    let settings = "severity: Critical, details: {firing: own, nested: {list: ['{{ .Status }}', 1]}}, \
        links: [{href: 'https://example.com/', text: a}, {href: 'javascript:a', text: b}]";
    let event = post(settings, &notification).await;
    assert_eq!(
        [&event["routing_key"], &event["dedup_key"], &event["event_action"]],
        ["key-team", DEDUP_KEY, "trigger"]
    );
    let details = json!({
        "firing": "own", "resolved": "", "num_firing": "1", "num_resolved": "0",
        "nested": {"list": ["firing", 1]},
    });
    let summary = "[FIRING:1] Down (db-1)";
    let payload =
        json!({"summary": summary, "source": "Tricord", "severity": "critical", "custom_details": details});
    assert_eq!(event["payload"], payload);
    assert_eq!(event["links"], json!([{"href": "https://example.com/", "text": "a"}]));

    notification.alerts[0].ends_at_ms = Some(1);
    let event = post("", &notification).await;
    assert_eq!([&event["dedup_key"], &event["event_action"]], [DEDUP_KEY, "resolve"]);
}

#[tokio::test]
async fn large_event_is_shortened_and_keeps_the_context() {
    let event = post("description: '{{ .CommonAnnotations.summary }}'", &page(&"磁盘".repeat(90_000))).await;
    assert!(event["payload"]["summary"].as_str().unwrap().len() <= 1_024);
    assert!((500_000..=512_000).contains(&event.to_string().len()));
    assert_eq!(event["payload"]["custom_details"]["num_firing"], "1");
    assert_has_context(&event.to_string());
}

#[tokio::test]
async fn required_fields_are_valid_whatever_the_templates_return() {
    for description in ["", FAILING_TEMPLATE] {
        let settings =
            format!("description: '{description}', severity: page, source: '{{{{ .CommonLabels.none }}}}'");
        let event = post(&settings, &notification("down")).await;
        let payload = &event["payload"];
        let fields = [&payload["summary"], &payload["severity"], &payload["source"]];
        assert_eq!(fields, [r#"FIRING: {alertname="Down"}"#, "error", "Tricord"]);
        assert_eq!(payload["custom_details"]["Template error"].is_string(), !description.is_empty());
    }
}

#[tokio::test]
async fn rejection_does_not_quote_the_routing_key() {
    let server = MockServer::fixed(400, "invalid routing key hunter2").await;
    let pagerduty = integration("pagerduty", &format!("url: '{}', routing_key: hunter2", server.url));
    let error = pagerduty.send(&notification("")).await.unwrap_err();
    assert_eq!(error.message, "server responded with 400 Bad Request: invalid routing key <secret>");
}

#[tokio::test]
async fn service_key_selects_the_events_api_v1() {
    let server = MockServer::fixed(200, "").await;
    let pagerduty = integration("pagerduty", &format!("url: '{}/v2/enqueue', service_key: abc", server.url));
    pagerduty.send(&page("down")).await.unwrap();
    let request = server.last();
    assert_eq!(request.uri, "/generic/2010-04-15/create_event.json");
    let fields = ["service_key", "incident_key", "event_type", "description"].map(|name| &request.json[name]);
    assert_eq!(fields, ["abc", DEDUP_KEY, "trigger", "[FIRING:1] Down (db-1)"]);
    assert_eq!(request.json["contexts"][0]["type"], "link");
    assert_has_context(&request.text);
}

#[tokio::test]
async fn status_403_is_a_rate_limit_only_in_the_events_api_v1() {
    let server = MockServer::fixed(403, "").await;
    for (key, is_retryable) in [("service_key", true), ("routing_key", false)] {
        let pagerduty = integration("pagerduty", &format!("url: '{}', {key}: abc", server.url));
        let error = pagerduty.send(&notification("down")).await.unwrap_err();
        assert_eq!(error.is_retryable, is_retryable, "{key}");
    }
}
