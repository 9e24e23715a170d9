//! `pushover_configs`: sends push notifications with the Message API.

use serde_json::{Value, json};

use super::config::SettingType::{Credential, Flag, NamedTemplate, Seconds, Template};
use super::markup::Markup;
use super::message::{LengthLimit, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::template::Escaping;
use crate::text::without_empty_fields;

const MAX_TITLE_CHARS: usize = 250;
const MAX_URL_CHARS: usize = 512;
const MAX_URL_TITLE_CHARS: usize = 100;
const MESSAGE_LIMIT: LengthLimit = LengthLimit::Chars(1_024);

pub(super) const PUSHOVER: Service = Service {
    name: "pushover",
    url: UrlSetting { name: "api_url", global: None, default: Some("https://api.pushover.net/") },
    settings: &[
        ("user_key", Credential(None)),
        ("token", Credential(None)),
        ("title", NamedTemplate("pushover.default.title")),
        ("message", NamedTemplate("pushover.default.message")),
        ("url", NamedTemplate("pushover.default.url")),
        ("url_title", Template("")),
        ("device", Template("")),
        ("sound", Template("")),
        // Priority 2 repeats the alarm every `retry` until it is confirmed, or until `expire`.
        ("priority", Template("{{ if .Alerts.Firing }}2{{ else }}0{{ end }}")),
        ("retry", Seconds(60)),
        ("expire", Seconds(3_600)),
        ("ttl", Seconds(0)),
        ("html", Flag),
        ("monospace", Flag),
    ],
    validate,
    build_requests,
    ..Service::DEFAULT
};

fn validate(values: &Value) -> Result<(), String> {
    if values["html"] == true && values["monospace"] == true {
        return Err("html and monospace are mutually exclusive".to_owned());
    }
    Ok(())
}

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let mut body = without_empty_fields(json!({
        "token": message.credential("token"),
        "user": message.credential("user_key"),
        "title": message.title("title", Escaping::None, MAX_TITLE_CHARS),
        "url": message.plain("url", MAX_URL_CHARS),
        "url_title": message.plain("url_title", MAX_URL_TITLE_CHARS),
        "device": message.short("device"),
        "sound": message.short("sound"),
        "priority": message.short("priority").parse::<i8>().ok(),
        "retry": message.value("retry"),
        "expire": message.value("expire"),
        "ttl": message.value("ttl").as_u64().filter(|seconds| *seconds > 0),
        "html": message.is_enabled("html").then_some(1),
        "monospace": message.is_enabled("monospace").then_some(1),
    }));

    let markup = if message.is_enabled("html") { Markup::Html } else { Markup::Plain };
    let text = message.body("message", markup, MESSAGE_LIMIT);
    body["message"] = message.non_empty(text, markup.escaping(), MAX_TITLE_CHARS).into();
    vec![ServiceRequest::post(&["1", "messages.json"], body)]
}
