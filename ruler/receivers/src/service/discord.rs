//! `discord_configs`: posts an embed to a webhook.

use serde_json::json;

use super::config::SettingType::{NamedTemplate, Template};
use super::markup::Markup;
use super::message::{LengthLimit, MessageBuilder};
use super::{Service, ServiceRequest};
use crate::rate_limit::RateWindow;
use crate::template::Escaping;
use crate::text::without_empty_fields;

const MAX_TITLE_CHARS: usize = 256;
const MAX_USERNAME_CHARS: usize = 80;
const MAX_CONTENT_BYTES: usize = 2_000;
const DESCRIPTION_LIMIT: LengthLimit = LengthLimit::Chars(4_096);
const FIRING_COLOR: u32 = 0x0099_2d22;
const RESOLVED_COLOR: u32 = 0x002e_cc71;
const RATE_WINDOWS: &[RateWindow] = &[RateWindow::new(30, 60), RateWindow::new(5, 2)];

pub(super) const DISCORD: Service = Service {
    name: "discord",
    settings: &[
        ("title", NamedTemplate("discord.default.title")),
        ("message", NamedTemplate("discord.default.message")),
        ("content", NamedTemplate("discord.default.content")),
        ("username", Template("")),
        ("avatar_url", Template("")),
    ],
    rate_windows: RATE_WINDOWS,
    build_requests,
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let mut body = without_empty_fields(json!({
        "content": message.markdown("content", MAX_CONTENT_BYTES),
        "username": message.plain("username", MAX_USERNAME_CHARS),
        "avatar_url": message.url("avatar_url"),
    }));

    let color = if message.notification.is_firing() { FIRING_COLOR } else { RESOLVED_COLOR };
    let embed = without_empty_fields(json!({
        "title": message.title("title", Escaping::Markdown, MAX_TITLE_CHARS),
        "description": message.body("message", Markup::Markdown, DESCRIPTION_LIMIT),
        "color": color,
    }));
    body["embeds"] = json!([embed]);
    vec![ServiceRequest::post(&[], body)]
}
