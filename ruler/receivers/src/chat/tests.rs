//! Tests of DingTalk, WeCom and Feishu against mock servers.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::*;
use crate::Integration;
use crate::testing::{
    FAILING_TEMPLATE, MARKUP, MockServer, RecordedRequest, assert_has_context, integration, notification,
    numbered_pages, page,
};

const SUCCESS: &str = r#"{"errcode": 0, "code": 0}"#;
const SECRET: &str = "SECabc";
/// The kind, the settings, the JSON pointer of the part with a size limit, and that limit.
const FORMATS: [(&str, &str, &str, usize); 4] = [
    ("dingtalk", "secret: a", "", 20_000),
    ("wecom", "message_type: markdown", "/markdown/content", 4_096),
    ("wecom", "message_type: text", "/text/content", 2_048),
    ("feishu", "secret: a", "", 20_000),
];

fn bot(kind: &str, server: &MockServer, settings: &str) -> Arc<Integration> {
    integration(kind, &format!("url: '{}/send?access_token=hunter2', {settings}", server.url))
}

fn limited_text<'a>(request: &'a RecordedRequest, pointer: &str) -> &'a str {
    request.json.pointer(pointer).unwrap().as_str().unwrap_or(&request.text)
}

/// HMAC-SHA256 from its definition in RFC 2104, for keys of up to 64 bytes.
fn reference_hmac(key: &str, message: &str) -> String {
    let padded =
        |pad: u8| (0..64).map(|index| key.as_bytes().get(index).unwrap_or(&0) ^ pad).collect::<Vec<_>>();
    let inner = Sha256::new_with_prefix(padded(0x36)).chain_update(message).finalize();
    STANDARD.encode(Sha256::new_with_prefix(padded(0x5c)).chain_update(inner).finalize())
}

fn is_recent(time_ms: i64) -> bool {
    (now_ms() - time_ms).abs() < 3_600_000
}

#[tokio::test]
async fn mock_servers_accept_only_the_right_signature() {
    let dingtalk = MockServer::start(|request| {
        let time = &request.query["timestamp"];
        let is_valid = request.query["sign"] == reference_hmac(SECRET, &format!("{time}\n{SECRET}"))
            && request.query["access_token"] == "hunter2"
            && is_recent(time.parse().unwrap());
        if is_valid { SUCCESS } else { r#"{"errcode": 310000, "errmsg": "sign not match"}"# }
    });
    let feishu = MockServer::start(|request| {
        let time = request.json["timestamp"].as_str().unwrap();
        let is_valid = request.json["sign"] == reference_hmac(&format!("{time}\n{SECRET}"), "")
            && is_recent(time.parse::<i64>().unwrap() * 1_000);
        if is_valid { SUCCESS } else { r#"{"code": 19021, "msg": "sign match fail"}"# }
    });
    for (kind, server) in [("dingtalk", dingtalk.await), ("feishu", feishu.await)] {
        bot(kind, &server, &format!("secret: {SECRET}")).send(&notification("down")).await.unwrap();
        let error = bot(kind, &server, "secret: other").send(&notification("down")).await.unwrap_err();
        assert!(error.message.contains(": sign ") && !error.is_retryable, "{kind}: {error}");
    }
}

#[tokio::test]
async fn status_and_error_code_determine_whether_to_retry() {
    for (kind, status, body, is_retryable, wait_seconds) in [
        ("dingtalk", 200, r#"{"errcode": 410100, "errmsg": "too fast"}"#, true, Some(600)),
        ("dingtalk", 200, r#"{"errcode": -1}"#, true, None),
        ("dingtalk", 200, r#"{"errcode": 300001, "errmsg": "token hunter2 is unknown"}"#, false, None),
        ("dingtalk", 200, "<html>Sign in</html>", false, None),
        ("dingtalk", 500, "", true, None),
        ("wecom", 200, r#"{"errcode": 45009}"#, true, Some(60)),
        ("wecom", 200, r#"{"errcode": 93000}"#, false, None),
        ("wecom", 429, SUCCESS, true, None),
        ("feishu", 200, r#"{"code": 11232}"#, true, None),
        ("feishu", 400, r#"{"code": 9499, "msg": "too many request"}"#, true, None),
        ("feishu", 400, r#"{"code": 9499, "msg": "Bad Request"}"#, false, None),
        ("feishu", 200, r#"{"StatusCode": 19001}"#, false, None),
    ] {
        let server = MockServer::fixed(status, body).await;
        let error = bot(kind, &server, "").send(&notification("down")).await.unwrap_err();
        let expected = (is_retryable, wait_seconds.map(Duration::from_secs));
        assert_eq!((error.is_retryable, error.retry_after), expected, "{kind}: {body}");
        assert!(!error.message.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn rate_limit_and_block_are_shared_by_the_integrations_of_a_bot() {
    let server = MockServer::fixed(200, r#"{"errcode": 130101}"#).await;
    let new_bot = |token: &str| integration("dingtalk", &format!("url: '{}/{token}'", server.url));
    for remaining in (0..20).rev() {
        assert_eq!(new_bot("busy").try_acquire(), Ok(remaining));
    }
    assert!(new_bot("busy").try_acquire().is_err());
    assert_eq!(new_bot("blocked").try_acquire(), Ok(19));
    new_bot("blocked").send(&notification("down")).await.unwrap_err();
    assert!(new_bot("blocked").try_acquire().unwrap_err() > Duration::from_secs(120));
}

#[tokio::test]
async fn context_survives_long_failing_and_default_templates() {
    let server = MockServer::fixed(200, SUCCESS).await;
    let mut long = page(&"磁盘\"满\n".repeat(5_000));
    long.context.recent_changes += &"\n变更".repeat(5_000);
    for (kind, settings, pointer, max_bytes) in FORMATS {
        let custom = |text: &str| bot(kind, &server, &format!("{settings}, text: '{text}'"));
        custom("{{ .CommonAnnotations.summary }}").send(&long).await.unwrap();
        let request = server.last();
        let text = limited_text(&request, pointer);
        assert!((max_bytes * 9 / 10..=max_bytes).contains(&text.len()), "{kind}: {}", text.len());
        assert!(text.contains("磁盘") && text.contains('…'), "{text}");
        assert_has_context(text);

        for (bot, has_error) in [(custom(FAILING_TEMPLATE), true), (bot(kind, &server, settings), false)] {
            bot.send(&page("disk is full")).await.unwrap();
            let text = server.last().text;
            assert!(text.contains("disk is full") && text.contains("FIRING:1"), "{text}");
            assert_eq!(text.contains("Template error: "), has_error, "{text}");
            assert_has_context(&text);
        }
    }
}

#[tokio::test]
async fn alert_text_adds_no_mentions_or_links() {
    let server = MockServer::fixed(200, SUCCESS).await;
    let mut page = page(MARKUP);
    page.group_labels.insert("alertname".to_owned(), MARKUP.to_owned());
    page.context.cause = MARKUP.to_owned();
    page.context.runbook_url = "javascript:alert(1)".to_owned();
    for (kind, settings, pointer, _) in FORMATS {
        let bot = bot(kind, &server, settings);
        for count in [1, 2] {
            bot.send_digest(&vec![page.clone(); count]).await.unwrap();
            let request = server.last();
            let text = request.json["markdown"]["text"].as_str().unwrap_or(limited_text(&request, pointer));
            assert!(text.contains("example.net"), "{text}");
            for markup in ["<@", "@all", "<at ", "<a ", "](javascript", "\"href\":\"javascript"] {
                assert!(!text.contains(markup), "{kind}: {markup} in {text}");
            }
            assert!(request.json["msgtype"] != "markdown" || !text.contains("[a]("), "{text}");
        }
    }
}

#[tokio::test]
async fn configured_mentions_apply_while_alerts_are_firing() {
    let server = MockServer::fixed(200, SUCCESS).await;
    let everyone = "mentions: {all: true, user_ids: [team-lead], mobiles: [10000000000]}";
    let text_type = format!("message_type: text, {everyone}");
    let at = json!({"isAtAll": true, "atUserIds": ["team-lead"], "atMobiles": ["10000000000"]});
    for (kind, settings, pointer, expected) in [
        ("dingtalk", everyone, "/at", at),
        ("dingtalk", everyone, "/markdown/text", json!("### t  \n  \nb  \n  \n@team-lead @10000000000")),
        (
            "wecom",
            "mentions: {user_ids: [team-lead]}",
            "/markdown/content",
            json!("### t\n\nb\n\n<@team-lead>"),
        ),
        ("wecom", &text_type, "/text/mentioned_list", json!(["team-lead", "@all"])),
        (
            "feishu",
            "mentions: {all: true}",
            "/content/post/zh_cn/content/1",
            json!([{"tag": "at", "user_id": "all"}]),
        ),
    ] {
        let (bot, mut notification) =
            (bot(kind, &server, &format!("title: t, text: b, {settings}")), notification(""));
        bot.send(&notification).await.unwrap();
        assert_eq!(server.last().json.pointer(pointer), Some(&expected));
        notification.alerts[0].ends_at_ms = Some(1);
        bot.send(&notification).await.unwrap();
        assert_ne!(server.last().json.pointer(pointer), Some(&expected));
    }
}

#[tokio::test]
async fn digests_include_every_notification_within_the_size_limit() {
    let (server, pages) = (MockServer::fixed(200, SUCCESS).await, numbered_pages(60));
    for (kind, settings, pointer, max_bytes) in FORMATS {
        let bot = bot(kind, &server, settings);
        let count = bot.digest_capacity(&pages);
        assert!(count > 1, "{kind}");
        assert!(bot.send_digest(&pages[..=count]).await.is_err());
        bot.send_digest(&pages[..count]).await.unwrap();
        let request = server.last();
        let text = limited_text(&request, pointer);
        assert!(text.len() <= max_bytes && text.matches("(1 firing)").count() == count, "{text}");
        for (index, page) in pages[..count].iter().enumerate() {
            assert!(text.contains(&format!("磁盘{index} ")), "{text}");
            assert!(text.contains(&page.page.as_ref().unwrap().acknowledge_url), "{text}");
        }
    }
}

#[tokio::test]
async fn keywords_and_mentions_survive_digests_and_truncation() {
    let server = MockServer::fixed(200, SUCCESS).await;
    let mut notifications = [notification(&"long ".repeat(10_000)), notification("short")];
    notifications[1].receiver = "other".to_owned();
    let text = "text: 'first-keyword {{ .CommonAnnotations.summary }} <@{{ .Receiver }}> last-keyword'";

    for (kind, settings, pointer, _) in FORMATS {
        for count in [1, 2] {
            let bot = bot(kind, &server, &format!("{settings}, {text}"));
            bot.send_digest(&notifications[..count]).await.unwrap();

            let body = server.last().text;
            assert!(body.contains("first-keyword") && body.contains("last-keyword"), "{kind}: {body}");
            if pointer == "/markdown/content" {
                assert!(body.contains("<@team>") && body.contains("<@other>") == (count == 2), "{body}");
            }
        }
    }
}
