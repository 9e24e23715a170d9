//! Tests of the services against mock servers.

use std::path::Path;

use axum::http::StatusCode;
use serde_json::json;

use super::*;
use crate::Integration;
use crate::testing::{
    FAILING_TEMPLATE, MARKUP, MockServer, assert_has_context, integration, load_receiver, notification, page,
};

/// A response that every service treats as a success.
const SUCCESS: &str = r#"{"errcode": 0, "access_token": "hunter2-token"}"#;

/// The test data of one service. Every secret contains `hunter2`.
struct ServiceCase {
    kind: &'static str,
    /// The required settings, apart from the URL.
    settings: &'static str,
    path: &'static str,
    /// The setting with the main text, the JSON pointer of that text, and its limit in characters.
    text_setting: &'static str,
    text_pointer: &'static str,
    max_chars: usize,
}

const fn case(
    kind: &'static str,
    settings: &'static str,
    path: &'static str,
    text_setting: &'static str,
    text_pointer: &'static str,
    max_chars: usize,
) -> ServiceCase {
    ServiceCase { kind, settings, path, text_setting, text_pointer, max_chars }
}

const CASES: [ServiceCase; SERVICES.len()] = [
    case("discord", "", "", "message", "/embeds/0/description", 4_096),
    case("mattermost", "", "", "text", "/attachments/0/text", 16_383),
    case("msteams", "", "", "text", "/text", 16_100),
    case("msteamsv2", "", "", "text", "/attachments/0/content/body/1/text", 16_100),
    case("opsgenie", "api_key: hunter2a,", "/v2/alerts", "description", "/description", 15_000),
    case(
        "pushover",
        "token: hunter2a, user_key: hunter2b,",
        "/1/messages.json",
        "message",
        "/message",
        1_024,
    ),
    case(
        "rocketchat",
        "token: hunter2a, token_id: hunter2b,",
        "/api/v1/chat.postMessage",
        "text",
        "/attachments/0/text",
        5_000,
    ),
    case(
        "telegram",
        "bot_token: '1:hunter2', chat_id: -1007,",
        "/bot1:hunter2/sendMessage",
        "message",
        "/text",
        4_096,
    ),
    case(
        "victorops",
        "api_key: hunter2a, routing_key: a/b,",
        "/hunter2a/a%2Fb",
        "state_message",
        "/state_message",
        20_480,
    ),
    case("webex", "room_id: room,", "", "message", "/markdown", 7_439),
    case(
        "wechat",
        "api_secret: hunter2a, corp_id: hunter2b,",
        "/message/send",
        "message",
        "/text/content",
        2_048,
    ),
];

/// Builds an integration whose URL is that of `server`.
fn connect(kind: &str, server: &MockServer, settings: &str) -> Arc<Integration> {
    let url_setting = SERVICES.into_iter().find(|service| service.name == kind).unwrap().url.name;
    let required = CASES.iter().find(|case| case.kind == kind).unwrap().settings;
    integration(kind, &format!("{url_setting}: '{}/hunter2', {required} {settings}", server.url))
}

fn resolved() -> Notification {
    let mut notification = notification("down");
    notification.alerts[0].ends_at_ms = Some(1);
    notification
}

#[tokio::test]
async fn context_survives_long_failing_and_default_templates() {
    let server = MockServer::fixed(200, SUCCESS).await;
    for case in &CASES {
        let with_text = |text: &str| connect(case.kind, &server, &format!("{}: '{text}'", case.text_setting));
        let last_text =
            || server.last().json.pointer(case.text_pointer).unwrap().as_str().unwrap().to_owned();

        with_text("{{ .CommonAnnotations.summary }}").send(&page(&"full ".repeat(10_000))).await.unwrap();
        let length = last_text().chars().count();
        assert!((case.max_chars * 9 / 10..=case.max_chars).contains(&length), "{}: {length}", case.kind);
        assert_has_context(&last_text());
        assert_eq!(server.last().uri.path(), format!("/hunter2{}", case.path));

        for (sender, has_error) in
            [(with_text(FAILING_TEMPLATE), true), (connect(case.kind, &server, ""), false)]
        {
            sender.send(&page("disk is full")).await.unwrap();
            let text = last_text();
            assert!(text.contains("disk is full") && text.contains("Template error") == has_error, "{text}");
            assert_has_context(&text);
        }
    }
}

#[tokio::test]
async fn status_determines_whether_to_retry_and_echoed_secrets_are_hidden() {
    for (status, is_retryable) in [(StatusCode::BAD_REQUEST, false), (StatusCode::TOO_MANY_REQUESTS, true)] {
        let server = MockServer::start(move |request| {
            let headers = ["authorization", "x-auth-token"].map(|name| request.headers.get(name));
            (status, format!("{} {} {headers:?}", request.uri, request.json["token"]))
        })
        .await;
        for case in &CASES {
            let error = connect(case.kind, &server, "").send(&notification("down")).await.unwrap_err();
            assert!(error.is_retryable == is_retryable && !error.message.contains("hunter2"), "{error}");
        }
    }
}

#[tokio::test]
async fn errors_in_the_body_are_recognized() {
    for (kind, body, is_retryable, wait_seconds) in [
        ("telegram", r#"{"ok": false, "description": "chat not found"}"#, false, None),
        ("telegram", r#"{"ok": false, "parameters": {"retry_after": 7}}"#, true, Some(7)),
        (
            "telegram",
            r#"{"ok": false, "parameters": {"retry_after": 18446744073709551615}}"#,
            true,
            Some(900),
        ),
        ("msteams", "Microsoft Teams endpoint returned HTTP error 429", true, None),
        ("msteams", "Microsoft Teams endpoint returned HTTP error 413", false, None),
        ("rocketchat", r#"{"success": false}"#, false, None),
        ("wechat", r#"{"errcode": 40013}"#, false, None),
    ] {
        let server = MockServer::fixed(200, body).await;
        let error = connect(kind, &server, "").send(&notification("down")).await.unwrap_err();
        let expected = (is_retryable, wait_seconds.map(Duration::from_secs));
        assert_eq!((error.is_retryable, error.retry_after), expected, "{kind}: {body}");
    }
}

#[tokio::test]
async fn alert_text_adds_no_mentions_or_links() {
    let server = MockServer::fixed(200, SUCCESS).await;
    let mut page = page(&format!("{MARKUP} @everyone"));
    page.context.owner = MARKUP.to_owned();

    for (kind, settings, forbidden) in [
        ("telegram", "", "<@"),
        ("pushover", "html: true", "<@"),
        ("wechat", "", "<a "),
        ("discord", "content: '{{ .CommonAnnotations.summary }}'", "@everyone"),
        ("mattermost", "fallback: '{{ .CommonAnnotations.summary }}'", "@all"),
        ("msteams", "", "[a]("),
        ("msteamsv2", "", "[a]("),
    ] {
        connect(kind, &server, settings).send(&page).await.unwrap();
        let text = server.last().text;
        assert!(
            text.contains("example.net") && !text.contains(forbidden) && !text.contains("<at "),
            "{text}"
        );
    }
}

#[tokio::test]
async fn telegram_gets_plain_text_if_it_rejects_the_markup() {
    let server = MockServer::start(|request| {
        if request.json["parse_mode"].is_null() {
            (StatusCode::OK, r#"{"ok": true}"#)
        } else {
            (StatusCode::BAD_REQUEST, r#"{"ok": false, "description": "can't parse entities"}"#)
        }
    })
    .await;
    let settings = "message: '<b>{{ .CommonAnnotations.summary }}', message_thread_id: 3";

    connect("telegram", &server, settings).send(&notification("a < b")).await.unwrap();

    let requests = server.requests();
    let expected = json!({
        "chat_id": "-1007", "message_thread_id": 3, "text": "<b>a &lt; b", "parse_mode": "HTML",
        "disable_notification": false, "disable_web_page_preview": true,
    });
    assert_eq!(requests[0].json, expected);
    assert_eq!(requests[1].json["text"], "<b>a < b");
}

#[tokio::test]
async fn opsgenie_alert_is_created_updated_and_closed_by_its_alias() {
    let server = MockServer::fixed(202, "{}").await;
    let settings = "update_alerts: true, message: m, description: d, source: s, priority: high, tags: 'a, ,b', \
        details: {version: 1.10}, responders: [{name: 'x,y', type: teams}, {username: u, type: User}, \
        {name: '{{ .CommonLabels.team }}', type: team}]";
    let opsgenie = connect("opsgenie", &server, settings);

    opsgenie.send(&notification("down")).await.unwrap();
    opsgenie.send(&resolved()).await.unwrap();

    let alias = resolved().incident_key();
    let requests = server.requests();
    let targets: Vec<String> =
        requests.iter().map(|request| format!("{} {}", request.method, request.uri)).collect();
    let change = |method: &str, action: &str| {
        format!("{method} /hunter2/v2/alerts/{alias}/{action}?identifierType=alias")
    };
    let create = "POST /hunter2/v2/alerts".to_owned();
    assert_eq!(
        targets,
        [create, change("PUT", "message"), change("PUT", "description"), change("POST", "close")]
    );
    let expected = json!({
        "alias": alias, "message": "m", "description": "d", "source": "s", "tags": ["a", "b"],
        "details": {"alertname": "Down", "instance": "db-1", "version": "1.10"},
        "responders": [{"name": "x", "type": "team"}, {"name": "y", "type": "team"}, {"username": "u", "type": "user"}],
    });
    assert_eq!(requests[0].json, expected);
    assert_eq!(requests[2].json, json!({"description": "d"}));
    assert!(requests.iter().all(|request| request.headers["authorization"] == "GenieKey hunter2a"));
}

#[tokio::test]
async fn status_of_the_alerts_selects_the_urgency() {
    let server = MockServer::fixed(200, SUCCESS).await;
    for (kind, pointer, expected) in [
        ("pushover", "/priority", json!([2, 0])),
        ("victorops", "/message_type", json!(["CRITICAL", "RECOVERY"])),
        ("msteamsv2", "/attachments/0/content/body/0/color", json!(["Attention", "Good"])),
    ] {
        for (index, notification) in [notification("down"), resolved()].iter().enumerate() {
            connect(kind, &server, "").send(notification).await.unwrap();
            assert_eq!(server.last().json.pointer(pointer), Some(&expected[index]));
        }
    }
}

#[tokio::test]
async fn wechat_token_is_cached_until_it_is_rejected_or_the_secret_changes() {
    let server = MockServer::start(|request| match request.query.get("corpsecret") {
        Some(secret) => json!({"access_token": format!("token-{secret}")}).to_string(),
        None if request.text.contains("expired") => json!({"errcode": 42_001}).to_string(),
        None => json!({"errcode": 0}).to_string(),
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let global = format!(
        "{{wechat_api_url: '{}/', wechat_api_secret_file: secret, wechat_api_corp_id: c}}",
        server.url
    );
    let receiver = load_receiver(&global, "{name: team, wechat_configs: [{}]}", dir.path()).unwrap();

    for (secret, summary) in [("one", "a"), ("one", "expired"), ("one", "a"), ("two", "a")] {
        std::fs::write(dir.path().join("secret"), secret).unwrap();
        let result = receiver.integrations[0].send(&notification(summary)).await;
        assert_eq!(result.err().map(|error| error.is_retryable), (summary == "expired").then_some(true));
    }

    let uris: Vec<String> = server.requests().iter().map(|request| request.uri.to_string()).collect();
    let login = |secret: &str| format!("/gettoken?corpid=c&corpsecret={secret}");
    let send = |secret: &str| format!("/message/send?access_token=token-{secret}");
    assert_eq!(
        uris,
        [login("one"), send("one"), send("one"), login("one"), send("one"), login("two"), send("two")]
    );
}

#[test]
fn global_settings_supply_the_credentials_and_stay_out_of_debug_output() {
    let global = "{opsgenie_api_key_file: a, telegram_bot_token: hunter2, victorops_api_key: hunter2, \
        rocketchat_token: hunter2, rocketchat_token_id_file: a, mattermost_webhook_url_file: a, jira_api_url: a}";
    let receiver = "{name: team, opsgenie_configs: [{}], telegram_configs: [{chat_id: 1}, {chat_id_file: a}], \
        victorops_configs: [{routing_key: a}], rocketchat_configs: [{}], mattermost_configs: [{text: null}]}";

    let loaded = load_receiver(global, receiver, Path::new("/nowhere")).unwrap();

    let names: Vec<&str> = loaded.integrations.iter().map(|integration| integration.name()).collect();
    assert_eq!(
        names,
        ["opsgenie[0]", "telegram[0]", "telegram[1]", "victorops[0]", "rocketchat[0]", "mattermost[0]"]
    );
    let global: crate::GlobalConfig = tricord_yaml::from_str(global).unwrap();
    assert!(!format!("{global:?}").contains("hunter2"));
}

#[test]
fn global_section_accepts_every_key_that_a_service_refers_to() {
    for service in SERVICES {
        let credentials = service.settings.iter().filter_map(|(_, setting_type)| match setting_type {
            SettingType::Credential(global) => *global,
            _ => None,
        });
        for key in credentials.chain(service.url.global) {
            assert!(tricord_yaml::from_str::<crate::GlobalConfig>(&format!("{key}: a")).is_ok(), "{key}");
        }
    }
}
