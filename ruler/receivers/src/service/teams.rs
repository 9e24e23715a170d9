//! Microsoft Teams: `msteams_configs` posts to a connector, and `msteamsv2_configs` to a workflow.

use serde_json::json;

use super::config::SettingType::NamedTemplate;
use super::markup::Markup;
use super::message::{LengthLimit, MAX_FIELD_CHARS, MessageBuilder};
use super::{Service, ServiceRequest};
use crate::error::DeliveryError;
use crate::rate_limit::RateWindow;
use crate::template::Escaping;

/// Teams accepts 28 KB per request, including the titles and the escapes of JSON.
const TEXT_LIMIT: LengthLimit = LengthLimit::Bytes(16_000);
const RATE_WINDOWS: &[RateWindow] = &[RateWindow::new(4, 1), RateWindow::new(60, 30)];

pub(super) const CONNECTOR: Service = Service {
    name: "msteams",
    settings: &[
        ("title", NamedTemplate("msteams.default.title")),
        ("summary", NamedTemplate("msteams.default.summary")),
        ("text", NamedTemplate("msteams.default.text")),
    ],
    rate_windows: RATE_WINDOWS,
    build_requests: build_message_card,
    check_body: Some(check_connector_body),
    ..Service::DEFAULT
};

pub(super) const WORKFLOW: Service = Service {
    name: "msteamsv2",
    settings: &[
        ("title", NamedTemplate("msteamsv2.default.title")),
        ("text", NamedTemplate("msteamsv2.default.text")),
    ],
    rate_windows: RATE_WINDOWS,
    build_requests: build_adaptive_card,
    ..Service::DEFAULT
};

fn build_message_card(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let color = if message.notification.is_firing() { "8C1A1A" } else { "2DC72D" };
    let card = json!({
        "@context": "http://schema.org/extensions",
        "type": "MessageCard",
        "title": message.title("title", Escaping::Markdown, MAX_FIELD_CHARS),
        "summary": message.title("summary", Escaping::Markdown, MAX_FIELD_CHARS),
        "text": render_text(message),
        "themeColor": color,
    });
    vec![ServiceRequest::post(&[], card)]
}

fn build_adaptive_card(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let color = if message.notification.is_firing() { "Attention" } else { "Good" };
    let title = json!({
        "type": "TextBlock",
        "text": message.title("title", Escaping::Markdown, MAX_FIELD_CHARS),
        "style": "heading",
        "size": "Medium",
        "weight": "Bolder",
        "color": color,
        "wrap": true,
    });
    let text = json!({"type": "TextBlock", "text": render_text(message), "wrap": true});

    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": [title, text],
        "msteams": {"width": "full"},
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    vec![ServiceRequest::post(&[], json!({"type": "message", "attachments": [attachment]}))]
}

/// Renders `text`. A line break needs two trailing spaces.
fn render_text(message: &mut MessageBuilder<'_>) -> String {
    message.body("text", Markup::Markdown, TEXT_LIMIT).replace('\n', "  \n")
}

/// Returns the error that a connector reports with status 200.
fn check_connector_body(body: &str) -> Result<(), DeliveryError> {
    let Some((_, status)) = body.split_once("HTTP error ") else { return Ok(()) };
    let is_retryable = status.starts_with("429") || status.starts_with('5');
    Err(DeliveryError { is_retryable, ..DeliveryError::permanent(body) })
}
