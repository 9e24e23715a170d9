//! `rocketchat_configs`: posts an attachment with the REST API.

use serde_json::{Value, json};

use super::config::SettingType::{Credential, Flag, Json, NamedTemplate, Template};
use super::markup::Markup;
use super::message::{LengthLimit, MAX_FIELD_CHARS, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::error::DeliveryError;
use crate::template::Escaping;
use crate::text::without_empty_fields;

/// The default of the server's setting for the size of a message.
const TEXT_LIMIT: LengthLimit = LengthLimit::Chars(5_000);

pub(super) const ROCKETCHAT: Service = Service {
    name: "rocketchat",
    send_resolved: false,
    url: UrlSetting {
        name: "api_url",
        global: Some("rocketchat_api_url"),
        default: Some("https://open.rocket.chat/"),
    },
    settings: &[
        ("token", Credential(Some("rocketchat_token"))),
        ("token_id", Credential(Some("rocketchat_token_id"))),
        ("channel", Template("")),
        ("color", Template("{{ if .Alerts.Firing }}red{{ else }}green{{ end }}")),
        ("emoji", NamedTemplate("rocketchat.default.emoji")),
        ("icon_url", NamedTemplate("rocketchat.default.iconurl")),
        ("title", NamedTemplate("rocketchat.default.title")),
        ("title_link", NamedTemplate("rocketchat.default.titlelink")),
        ("text", NamedTemplate("rocketchat.default.text")),
        ("fields", Json),
        ("short_fields", Flag),
        ("image_url", Template("")),
        ("thumb_url", Template("")),
        ("actions", Json),
        // It has no effect in Alertmanager either.
        ("link_names", Flag),
    ],
    build_requests,
    check_body: Some(check_body),
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let mut fields = message.nested("fields", Escaping::Markdown);
    for field in fields.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        field.entry("short").or_insert(Value::Bool(message.is_enabled("short_fields")));
    }

    let mut actions = message.nested("actions", Escaping::None);
    for action in actions.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        action.insert("type".to_owned(), "button".into());
    }

    let mut body = without_empty_fields(json!({
        "channel": message.short("channel"),
        "emoji": message.short("emoji"),
        "avatar": message.url("icon_url"),
    }));
    let attachment = without_empty_fields(json!({
        "title": message.title("title", Escaping::Markdown, MAX_FIELD_CHARS),
        "title_link": message.url("title_link"),
        "color": message.short("color"),
        "image_url": message.url("image_url"),
        "thumb_url": message.url("thumb_url"),
        "fields": fields,
        "actions": actions,
        "text": message.body("text", Markup::Markdown, TEXT_LIMIT),
    }));
    body["attachments"] = json!([attachment]);

    let mut request = ServiceRequest::post(&["api", "v1", "chat.postMessage"], body);
    request.target.headers =
        vec![("x-auth-token", message.credential("token")), ("x-user-id", message.credential("token_id"))];
    vec![request]
}

fn check_body(body: &str) -> Result<(), DeliveryError> {
    let reply: Value = serde_json::from_str(body).unwrap_or_default();
    if reply["success"] != false {
        return Ok(());
    }
    Err(DeliveryError::permanent(reply["error"].as_str().unwrap_or("unknown error")))
}
