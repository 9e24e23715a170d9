//! Tests of loading and validating receivers.

use super::*;
use crate::testing::load_receiver;

const GLOBAL: &str = "
smtp_smarthost: mail.example.com:587
smtp_from: Tricord <tricord@example.com>
smtp_auth_username: tricord
smtp_auth_identity: tricord
smtp_auth_password: hunter2
slack_api_url: https://example.com/hunter2
http_config: {follow_redirects: true, enable_http2: true}
opsgenie_api_url: https://example.com/
wechat_api_secret: hunter2
telegram_api_url: https://example.com/
";

fn load(global: &str, entries: &str) -> Result<Receiver, String> {
    load_receiver(global, &format!("{{name: team, {entries}}}"), Path::new("/nowhere"))
}

#[test]
fn every_kind_loads_with_its_defaults() {
    let receiver = load(
        GLOBAL,
        "webhook_configs: [{url: 'https://example.com/hunter2', url_file: '', timeout: 0s}, \
                           {url_file: a, send_resolved: false, max_alerts: null}], \
         email_configs: [{to: 'a@example.com, Team <b@example.com>'}], \
         pagerduty_configs: [{routing_key: hunter2}], \
         slack_configs: [{update_message: false}], dingtalk_configs: [{url_file: a, secret_file: b}], \
         wecom_configs: [{url_file: a}], feishu_configs: [{url_file: a, secret: hunter2}]",
    )
    .unwrap();
    let properties = receiver.integrations.iter().map(|integration| {
        (
            integration.name(),
            integration.send_resolved(),
            integration.is_rate_limited(),
            integration.supports_digest(),
        )
    });
    let expected = [
        ("webhook[0]", true, false, false),
        ("webhook[1]", false, false, false),
        ("email[0]", false, false, false),
        ("pagerduty[0]", true, true, false),
        ("slack[0]", false, true, true),
        ("dingtalk[0]", true, true, true),
        ("wecom[0]", true, true, true),
        ("feishu[0]", true, true, true),
    ];
    assert_eq!(properties.collect::<Vec<_>>(), expected);
    assert!(!format!("{receiver:?}").contains("hunter2"));
    assert!(load("", "sns_configs: [], discord_configs: null").unwrap().integrations.is_empty());
}

#[test]
fn errors_name_the_setting_and_hide_secrets() {
    for (entries, expected) in [
        ("sns_configs: [{sigv4: hunter2}]", "sns_configs is not supported; use webhook"),
        ("hipchat_configs: [{}]", "use one of dingtalk_configs, email_configs"),
        ("wechat_configs: [{}]", "corp_id, corp_id_file or global.wechat_api_corp_id is required"),
        ("wechat_configs: [{message_type: card}]", "expected one of \"text\", \"markdown\""),
        ("telegram_configs: [{bot_token: hunter2}]", "chat_id or chat_id_file is required"),
        ("telegram_configs: [{bot_token: hunter2, bot_token_file: a, chat_id: 1}]", "mutually exclusive"),
        ("discord_configs: [{webhook_url: 'ftp://hunter2'}]", "webhook_url must be an http or https URL"),
        ("discord_configs: [{webhook_url_file: a, titel: a}]", "unknown field `titel`, expected one of"),
        ("msteams_configs: [{webhook_url_file: a, text: '{{'}]", "msteams_configs.0: text: "),
        ("opsgenie_configs: [{api_key: '{{ hunter2 }}'}]", "api_key is not a valid template"),
        ("opsgenie_configs: [{api_key: a, responders: [{type: team}]}]", "requires id, name or username"),
        ("opsgenie_configs: [{api_key: a, responders: [{name: a, type: b}]}]", "type must be one of"),
        ("pushover_configs: [{token: a, user_key: a, html: true, monospace: true}]", "mutually exclusive"),
        ("victorops_configs: [{api_key: a}]", "routing_key is required"),
        ("webhook_config: []", "unknown field `webhook_config`"),
        ("webhook_configs: [{}]", "webhook_configs.0: url or url_file is required"),
        ("webhook_configs: [{url: 'ftp://hunter2'}]", "url must be an http or https URL"),
        ("webhook_configs: [{url: 'http://a/hunter2/{{ .Status }}'}]", "url cannot be a template"),
        ("webhook_configs: [{url: 'http://a/hunter2', url_file: a}]", "mutually exclusive"),
        ("webhook_configs: [{url_file: a, payload: {}}]", "unknown field `payload`"),
        ("webhook_configs: [{url_file: a, timeout: 2h}]", "timeout is 2h, but the maximum is 1h"),
        ("webhook_configs: [{url_file: a, http_config: {no_proxy: a}}]", "http_config: no_proxy"),
        ("email_configs: [{}]", "to is required"),
        ("email_configs: [{to: team}]", "to: \"team\" is not a list of email addresses"),
        ("email_configs: [{to: a@b.c, smarthost: mail}]", "host:port"),
        (
            "email_configs: [{to: a@b.c, auth_secret: hunter2, require_tls: false}]",
            "auth_secret requires TLS",
        ),
        ("email_configs: [{to: a@b.c, auth_identity: other}]", "auth_identity"),
        ("email_configs: [{to: a@b.c, threading: {enabled: true}}]", "unknown field `threading`"),
        ("email_configs: [{to: a@b.c, tls_config: {max_version: TLS12}}]", "max_version"),
        ("email_configs: [{to: a@b.c, headers: {Subject: a, subject: b}}]", "set twice"),
        ("email_configs: [{to: a@b.c, headers: {content-type: a}}]", "content-type is not supported"),
        ("email_configs: [{to: a@b.c, html: '{{ template \"none\" . }}'}]", "html: template \"none\""),
        ("pagerduty_configs: [{}]", "routing_key or service_key is required"),
        ("pagerduty_configs: [{routing_key: '{{ hunter2 }}'}]", "is not a valid template"),
        ("pagerduty_configs: [{routing_key: a, details: {a: ['{{']}}]", "details: "),
        ("slack_configs: [{update_message: true}]", "update_message is not supported"),
        ("slack_configs: [{api_url: 'http://a', app_token: hunter2}]", "cannot be combined"),
        ("slack_configs: [{actions: [{type: button, text: a}]}]", "either url or name"),
        ("wecom_configs: [{url_file: a, secret: hunter2}]", "secret and secret_file are not supported"),
        ("wecom_configs: [{url_file: a, mentions: {all: true}}]", "message_type: text"),
        ("feishu_configs: [{url_file: a, mentions: {mobiles: [1]}}]", "mentions.mobiles"),
        ("dingtalk_configs: [{url_file: a, message_type: text}]", "message_type"),
        ("dingtalk_configs: [{url_file: a, mentions: {user_ids: ['a b']}}]", "not a valid user ID"),
    ] {
        let error = load(GLOBAL, entries).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{entries}: {error}");
    }
}

#[test]
fn auth_secret_serves_as_the_password_with_tls() {
    let global = "{smtp_smarthost: 'mail.example.com:587', smtp_from: a@b.c, smtp_auth_secret_file: a}";
    let entries =
        "email_configs: [{to: a@b.c, auth_username: a}, {to: a@b.c, auth_username: b, auth_secret: c}]";

    assert_eq!(load(global, entries).unwrap().integrations.len(), 2);
}

#[test]
fn global_settings_are_validated() {
    assert!(load("smtp_host: a", "").unwrap_err().contains("unknown field `smtp_host`"));
    assert!(load("opsgenie_url: a", "").unwrap_err().contains("unknown field `opsgenie_url`"));
    assert!(load("", "slack_configs: [{}]").unwrap_err().contains("global.slack_api_url"));
    assert!(
        load("", "email_configs: [{to: a@b.c, from: a@b.c}]").unwrap_err().contains("global.smtp_smarthost")
    );
    for (text, expected_ms) in [("", 300_000), ("resolve_timeout: 1h", 3_600_000)] {
        assert_eq!(tricord_yaml::from_str::<GlobalConfig>(text).unwrap().resolve_timeout_ms(), expected_ms);
    }
}
