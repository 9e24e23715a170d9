//! `telegram_configs`: sends messages with the Bot API.

use std::time::Duration;

use serde_json::{Value, json};

use super::config::SettingType::{Choice, Credential, Flag, Integer, NamedTemplate};
use super::markup::Markup;
use super::message::{LengthLimit, MAX_FIELD_CHARS, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::error::DeliveryError;
use crate::rate_limit::RateWindow;
use crate::text::without_empty_fields;

const MESSAGE_LIMIT: LengthLimit = LengthLimit::Chars(4_096);
/// The limit for a group.
const RATE_WINDOWS: &[RateWindow] = &[RateWindow::new(20, 60)];

pub(super) const TELEGRAM: Service = Service {
    name: "telegram",
    url: UrlSetting {
        name: "api_url",
        global: Some("telegram_api_url"),
        default: Some("https://api.telegram.org"),
    },
    settings: &[
        ("bot_token", Credential(Some("telegram_bot_token"))),
        ("chat_id", Credential(None)),
        ("message_thread_id", Integer),
        ("message", NamedTemplate("telegram.default.message")),
        ("disable_notifications", Flag),
        ("parse_mode", Choice(&["HTML", "Markdown", "MarkdownV2"])),
    ],
    rate_windows: RATE_WINDOWS,
    build_requests,
    check_body: Some(check_body),
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let parse_mode = message.raw("parse_mode");
    let markup = match parse_mode {
        "HTML" => Markup::Html,
        "Markdown" => Markup::StrictMarkdown("_*`["),
        "MarkdownV2" => Markup::StrictMarkdown("\\_*[]()~`>#+-=|{}.!"),
        _ => Markup::Plain,
    };
    let body = message_body(message, markup, parse_mode);

    // Telegram rejects a whole message for one error in its markup.
    let fallback_body = (!parse_mode.is_empty()).then(|| message_body(message, Markup::Plain, ""));

    let bot = format!("bot{}", message.credential("bot_token"));
    vec![ServiceRequest { fallback_body, ..ServiceRequest::post(&[bot.as_str(), "sendMessage"], body) }]
}

fn message_body(message: &mut MessageBuilder<'_>, markup: Markup, parse_mode: &str) -> Value {
    let text = message.body("message", markup, MESSAGE_LIMIT);

    without_empty_fields(json!({
        "chat_id": message.credential("chat_id"),
        "message_thread_id": message.value("message_thread_id").as_i64().filter(|id| *id != 0),
        "text": message.non_empty(text, markup.escaping(), MAX_FIELD_CHARS),
        "parse_mode": parse_mode,
        "disable_notification": message.is_enabled("disable_notifications"),
        // Telegram would otherwise fetch the acknowledgement link for a preview.
        "disable_web_page_preview": true,
    }))
}

fn check_body(body: &str) -> Result<(), DeliveryError> {
    let reply: Value = serde_json::from_str(body).unwrap_or_default();
    if reply["ok"] != false {
        return Ok(());
    }

    let retry_after = reply["parameters"]["retry_after"].as_u64().map(Duration::from_secs);
    let message = reply["description"].as_str().unwrap_or("unknown error").to_owned();
    Err(DeliveryError { message, is_retryable: retry_after.is_some(), retry_after })
}
