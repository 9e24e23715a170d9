//! `webex_configs`: posts messages to a room. The bot's token is in `http_config.authorization`.

use serde_json::json;

use super::config::SettingType::{NamedTemplate, RequiredTemplate};
use super::markup::Markup;
use super::message::{LengthLimit, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};

const MESSAGE_LIMIT: LengthLimit = LengthLimit::Bytes(7_439);

pub(super) const WEBEX: Service = Service {
    name: "webex",
    url: UrlSetting {
        name: "api_url",
        global: Some("webex_api_url"),
        default: Some("https://webexapis.com/v1/messages"),
    },
    settings: &[("room_id", RequiredTemplate), ("message", NamedTemplate("webex.default.message"))],
    build_requests,
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let body = json!({
        "roomId": message.short("room_id"),
        "markdown": message.body("message", Markup::Markdown, MESSAGE_LIMIT),
    });
    vec![ServiceRequest::post(&[], body)]
}
