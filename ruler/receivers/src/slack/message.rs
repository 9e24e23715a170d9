//! Builds the JSON of Slack messages.

use serde_json::{Value, json};

use super::config::{ActionConfig, SlackConfig};
use crate::context::{ContextBlock, MessageLine, MessageLink};
use crate::digest::digest_title;
use crate::render::NotificationRenderer;
use crate::template::Escaping;
use crate::text::{largest_fitting, link_target, truncate, truncate_message, without_empty_fields};

/// Slack splits a message whose top-level text is longer.
const MAX_MESSAGE_TEXT_BYTES: usize = 4_000;
/// Slack recommends no more attachments than this.
pub(super) const MAX_DIGEST_ATTACHMENTS: usize = 20;
const MAX_DIGEST_BYTES: usize = 40_000;
const MAX_ATTACHMENT_TEXT_BYTES: usize = 8_000;
const MAX_TITLE_BYTES: usize = 1_024;
const MAX_FIELD_BYTES: usize = 2_000;
const MAX_URL_BYTES: usize = 3_000;
const DEFAULT_MARKUP_FIELDS: [&str; 3] = ["fallback", "pretext", "text"];

/// Renders the settings of a [`SlackConfig`] for one notification.
pub(super) struct SlackMessageBuilder<'a> {
    pub(super) config: &'a SlackConfig,
    pub(super) renderer: NotificationRenderer<'a>,
}

/// The output of the templates for one notification of a digest.
pub(super) struct DigestEntry {
    message_text: String,
    attachment: Value,
}

impl SlackMessageBuilder<'_> {
    /// Returns the message: the configured attachment, and a second one with the context.
    pub(super) fn notification(mut self) -> Value {
        let text = self.message_text();
        let mut message = self.envelope(text);
        let attachment = self.attachment();
        let context = context_attachment(&self.renderer.finish(), &attachment["color"]);
        message["attachments"] = [attachment].into_iter().chain(context).collect();
        message
    }

    /// Returns the part of a digest that has the output of the templates.
    pub(super) fn digest_entry(mut self) -> DigestEntry {
        DigestEntry { message_text: self.message_text(), attachment: self.attachment() }
    }

    /// Returns a digest with a line and an attachment for each notification, so that no mention is lost.
    pub(super) fn digest(&mut self, lines: &[MessageLine], entries: &[DigestEntry]) -> Value {
        let format = |line: &MessageLine| line.format(|text| Escaping::Slack.escape(text), format_link);
        let mut texts = vec![format!("*{}*", digest_title(lines))];
        texts.extend(lines.iter().map(format));
        for DigestEntry { message_text, .. } in entries {
            if !message_text.is_empty() && !texts.contains(message_text) {
                texts.push(message_text.clone());
            }
        }

        let mut message = self.envelope(texts.join("\n"));
        message["attachments"] = entries.iter().map(|entry| entry.attachment.clone()).collect();
        message
    }

    fn message_text(&mut self) -> String {
        let text = self.renderer.render(&self.config.message_text, Escaping::Slack);
        truncate_message(&text.unwrap_or_default(), MAX_MESSAGE_TEXT_BYTES)
    }

    /// Returns a message with `text` and without attachments.
    fn envelope(&mut self, text: String) -> Value {
        let config = self.config;
        without_empty_fields(json!({
            "channel": self.channel(),
            "username": self.plain(&config.username),
            "icon_emoji": self.plain(&config.icon_emoji),
            "icon_url": self.url(&config.icon_url),
            "link_names": config.link_names.then_some(true),
            "text": text,
            // Slack would otherwise fetch the acknowledgement links for previews.
            "unfurl_links": false,
        }))
    }

    pub(super) fn channel(&mut self) -> String {
        self.renderer.field(&self.config.channel, Escaping::None, MAX_FIELD_BYTES)
    }

    fn attachment(&mut self) -> Value {
        let config = self.config;
        let mut fields = Vec::new();
        for field in &config.fields {
            let short = field.short.unwrap_or(config.short_fields);
            let (title, value) = (self.markup(&field.title), self.markup(&field.value));
            fields.push(json!({"title": title, "value": value, "short": short}));
        }
        let actions: Vec<Value> = config.actions.iter().filter_map(|action| self.action(action)).collect();
        let markup_fields =
            if config.mrkdwn_in.is_empty() { json!(DEFAULT_MARKUP_FIELDS) } else { json!(config.mrkdwn_in) };
        without_empty_fields(json!({
            "title": self.renderer.title(&config.title, Escaping::Slack, MAX_TITLE_BYTES),
            "title_link": self.url(&config.title_link),
            "pretext": self.markup(&config.pretext),
            "text": truncate_message(&self.renderer.body(&config.text, Escaping::Slack), MAX_ATTACHMENT_TEXT_BYTES),
            "fallback": self.renderer.title(&config.fallback, Escaping::Slack, MAX_FIELD_BYTES),
            "callback_id": self.plain(&config.callback_id),
            "fields": fields,
            "actions": actions,
            "image_url": self.url(&config.image_url),
            "thumb_url": self.url(&config.thumb_url),
            "footer": self.markup(&config.footer),
            "color": self.plain(&config.color),
            "mrkdwn_in": markup_fields,
        }))
    }

    /// Returns a button, unless its URL turns out not to be an HTTP URL.
    fn action(&mut self, config: &ActionConfig) -> Option<Value> {
        let mut action = json!({
            "type": self.plain(&config.kind),
            "text": self.markup(&config.text),
            "style": self.plain(&config.style),
        });
        if !config.url.is_empty() {
            action["url"] = self.url(&config.url)?.into();
            return Some(without_empty_fields(action));
        }
        action["name"] = self.plain(&config.name).into();
        action["value"] = self.plain(&config.value).into();
        if let Some(confirm) = &config.confirm {
            action["confirm"] = without_empty_fields(json!({
                "text": self.markup(&confirm.text),
                "title": self.markup(&confirm.title),
                "ok_text": self.markup(&confirm.ok_text),
                "dismiss_text": self.markup(&confirm.dismiss_text),
            }));
        }
        Some(without_empty_fields(action))
    }

    fn plain(&mut self, template: &str) -> String {
        self.renderer.field(template, Escaping::None, MAX_FIELD_BYTES)
    }

    fn markup(&mut self, template: &str) -> String {
        self.renderer.field(template, Escaping::Slack, MAX_FIELD_BYTES)
    }

    fn url(&mut self, template: &str) -> Option<String> {
        link_target(&self.renderer.render(template, Escaping::None)?).filter(|url| url.len() <= MAX_URL_BYTES)
    }
}

fn context_attachment(context: &ContextBlock, color: &Value) -> Option<Value> {
    if context.fields.is_empty() && context.links.is_empty() {
        return None;
    }
    let field = |(label, value): &(&str, String)| {
        let escaped = |max_bytes| Escaping::Slack.escape(&truncate(value, max_bytes));
        let value =
            escaped(largest_fitting(MAX_FIELD_BYTES, |bytes| escaped(bytes).len() <= MAX_FIELD_BYTES));
        json!({"title": label, "value": value, "short": false})
    };
    let links: Vec<String> = context.shortened(MAX_URL_BYTES).links.iter().map(format_link).collect();
    Some(without_empty_fields(json!({
        "fields": context.fields.iter().map(field).collect::<Value>(),
        "text": links.join(" · "),
        "fallback": "Incident context",
        "color": color,
        "mrkdwn_in": ["text"],
    })))
}

/// Returns whether a digest is within the size limits.
pub(super) fn digest_fits(digest: &Value) -> bool {
    digest["text"].as_str().map_or(0, str::len) <= MAX_MESSAGE_TEXT_BYTES
        && digest.to_string().len() <= MAX_DIGEST_BYTES
}

fn format_link(link: &MessageLink) -> String {
    format!("<{}|{}>", link.url.replace('&', "&amp;"), link.label)
}
