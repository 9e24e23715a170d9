//! `mattermost_configs`: posts attachments to an incoming webhook.

use serde_json::{Value, json};

use super::config::SettingType::{Json, NamedTemplate, Template};
use super::markup::Markup;
use super::message::{LengthLimit, MAX_FIELD_CHARS, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::template::Escaping;
use crate::text::without_empty_fields;

const MAX_PRETEXT_BYTES: usize = 4_000;
const TEXT_LIMIT: LengthLimit = LengthLimit::Chars(16_383);

pub(super) const MATTERMOST: Service = Service {
    name: "mattermost",
    url: UrlSetting { name: "webhook_url", global: Some("mattermost_webhook_url"), default: None },
    settings: &[
        ("channel", Template("")),
        ("username", NamedTemplate("mattermost.default.username")),
        ("icon_url", Template("")),
        ("icon_emoji", Template("")),
        ("type", Template("")),
        ("props", Json),
        ("priority", Json),
        ("attachments", Json),
        ("text", NamedTemplate("mattermost.default.text")),
        ("fallback", NamedTemplate("mattermost.default.fallback")),
        ("color", NamedTemplate("mattermost.default.color")),
        ("title", NamedTemplate("mattermost.default.title")),
        ("title_link", NamedTemplate("mattermost.default.titlelink")),
        ("pretext", Template("")),
        ("author_name", Template("")),
        ("author_link", Template("")),
        ("author_icon", Template("")),
        ("fields", Json),
        ("thumb_url", Template("")),
        ("image_url", Template("")),
        ("footer", Template("")),
        ("footer_icon", Template("")),
    ],
    build_requests,
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let mut body = json!({
        "channel": message.short("channel"),
        "username": message.short("username"),
        "icon_url": message.url("icon_url"),
        "icon_emoji": message.short("icon_emoji"),
        "type": message.short("type"),
        "props": message.nested("props", Escaping::Markdown),
        "priority": message.nested("priority", Escaping::None),
        "attachments": message.nested("attachments", Escaping::Markdown),
    });

    if body["attachments"].as_array().is_none_or(Vec::is_empty) {
        body["attachments"] = json!([default_attachment(message)]);
    } else {
        body["text"] = message.body("text", Markup::Markdown, TEXT_LIMIT).into();
    }
    vec![ServiceRequest::post(&[], without_empty_fields(body))]
}

/// Returns the attachment for an integration without `attachments`.
fn default_attachment(message: &mut MessageBuilder<'_>) -> Value {
    let mut attachment = json!({
        "title": message.title("title", Escaping::Markdown, MAX_FIELD_CHARS),
        "fallback": message.title("fallback", Escaping::Markdown, MAX_FIELD_CHARS),
        "pretext": message.markdown("pretext", MAX_PRETEXT_BYTES),
        "fields": message.nested("fields", Escaping::Markdown),
    });
    for name in ["color", "author_name", "footer"] {
        attachment[name] = message.short(name).into();
    }
    for name in ["title_link", "author_link", "author_icon", "thumb_url", "image_url", "footer_icon"] {
        attachment[name] = message.url(name).into();
    }
    attachment["text"] = message.body("text", Markup::Markdown, TEXT_LIMIT).into();
    without_empty_fields(attachment)
}
