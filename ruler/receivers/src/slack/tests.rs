//! Tests of Slack messages against a mock server.

use serde_json::json;

use super::*;
use crate::testing::{
    FAILING_TEMPLATE, MARKUP, MockServer, assert_has_context, integration, labels, load_receiver,
    notification, numbered_pages, page,
};

async fn post(settings: &str, notification: &Notification) -> Value {
    let server = MockServer::fixed(200, "ok").await;
    integration("slack", &format!("api_url: '{}', {settings}", server.url)).send(notification).await.unwrap();
    server.last().json
}

#[tokio::test]
async fn settings_are_rendered_into_one_attachment() {
    let settings = "channel: '#{{ .Receiver }}', title: '{{ .Status }}', text: body, fallback: short, \
        footer: null, title_link: 'ftp://example.com', short_fields: true, \
        fields: [{title: a, value: '{{ len .Alerts }}'}], \
        actions: [{type: button, text: Open, url: 'https://example.com/'}, \
                  {type: button, text: Dropped, url: '{{ .CommonAnnotations.summary }}'}, \
                  {type: button, text: Run, name: run, confirm: {text: Sure}}]";
    let attachment = json!({
        "title": "firing", "text": "body", "fallback": "short", "color": "danger",
        "mrkdwn_in": ["fallback", "pretext", "text"],
        "fields": [{"title": "a", "value": "1", "short": true}],
        "actions": [
            {"type": "button", "text": "Open", "url": "https://example.com/"},
            {"type": "button", "text": "Run", "name": "run", "confirm": {"text": "Sure"}},
        ],
    });
    let expected = json!({
        "channel": "#team", "username": "Tricord", "unfurl_links": false, "attachments": [attachment],
    });
    assert_eq!(post(settings, &notification("javascript:alert(1)")).await, expected);
}

#[tokio::test]
async fn context_is_a_second_attachment_after_long_or_failing_text() {
    let message = post("text: '{{ .CommonAnnotations.summary }}'", &page(&"磁盘".repeat(10_000))).await;
    assert!(message["attachments"][0]["text"].as_str().unwrap().len() <= 8_000);
    assert_has_context(&message["attachments"][1].to_string());

    let message = post(&format!("text: '{FAILING_TEMPLATE}'"), &page("disk is full")).await;
    assert!(message["attachments"][0]["text"].as_str().unwrap().contains("disk is full"), "{message}");
    assert!(message["attachments"][1].to_string().contains("Template error"), "{message}");
}

#[tokio::test]
async fn alert_text_adds_no_mentions_or_links() {
    let mut page = page(MARKUP);
    page.group_labels = labels(&[("alertname", MARKUP)]);
    page.context.owner = MARKUP.to_owned();
    page.context.runbook_url = "https://example.com/|a><!channel>".to_owned();
    let message = post("", &page).await.to_string();
    assert!(
        message.contains("&lt;!channel&gt;") && !message.contains("<!") && !message.contains("<@"),
        "{message}"
    );
}

#[tokio::test]
async fn app_token_is_sent_and_errors_are_read_from_the_body() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("token"), "xoxb-1\n").unwrap();
    for (body, is_retryable) in [
        (r#"{"ok": true}"#, None),
        (r#"{"ok": false, "error": "channel_not_found"}"#, Some(false)),
        (r#"{"ok": false, "error": "ratelimited"}"#, Some(true)),
    ] {
        let server = MockServer::fixed(200, body).await;
        let global = format!("{{slack_app_token_file: token, slack_app_url: '{}'}}", server.url);
        let receiver =
            load_receiver(&global, "{name: a, slack_configs: [{channel: a}]}", dir.path()).unwrap();
        let result = receiver.integrations[0].send(&notification("")).await;
        assert_eq!(result.err().map(|error| error.is_retryable), is_retryable);
        assert_eq!(server.last().headers["authorization"], "Bearer xoxb-1");
    }
}

#[tokio::test]
async fn digest_has_every_link_and_only_one_channel() {
    let server = MockServer::fixed(200, "ok").await;
    let slack = integration("slack", &format!("api_url: '{}', channel: '{{{{ .Receiver }}}}'", server.url));
    let mut pages = numbered_pages(30);
    let count = slack.digest_capacity(&pages);
    slack.send_digest(&pages[..count]).await.unwrap();
    let message = server.last().json;
    let text = message["text"].as_str().unwrap();
    assert!(count > 3 && text.len() <= 4_000 && message["channel"] == "team", "{message}");
    assert!((0..count).all(|index| text.contains(&format!("-{index}.|Acknowledge>"))), "{text}");
    pages[3].receiver = "other".to_owned();
    assert_eq!(slack.digest_capacity(&pages), 3);
}

#[tokio::test]
async fn mentions_survive_digests_and_truncation() {
    let server = MockServer::fixed(200, "ok").await;
    let settings = "message_text: '<!here>', text: '{{ .CommonAnnotations.summary }} <@{{ .Receiver }}>'";
    let slack = integration("slack", &format!("api_url: '{}', {settings}", server.url));
    let mut pages = numbered_pages(6);
    for (index, page) in pages.iter_mut().enumerate() {
        page.receiver = format!("U{index}");
    }
    pages[5].alerts[0].annotations = labels(&[("summary", &"long ".repeat(5_000))]);

    slack.send_digest(&pages).await.unwrap();

    let message = server.last().json;
    assert_eq!(message["text"].as_str().unwrap().matches("<!here>").count(), 1, "{message}");
    for index in 0..6 {
        let text = message["attachments"][index]["text"].as_str().unwrap();
        assert!(text.ends_with(&format!("<@U{index}>")) && text.len() <= 8_000, "{text}");
    }
}
