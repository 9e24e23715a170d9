//! `wechat_configs`: sends messages as a WeCom application. Group bots are in [`crate::chat`].

use serde_json::{Value, json};

use super::config::SettingType::{Choice, Credential, NamedTemplate};
use super::markup::Markup;
use super::message::{LengthLimit, MessageBuilder};
use super::{Credentials, Service, ServiceRequest, UrlSetting};
use crate::chat::ChatService;
use crate::endpoint::{RequestMethod, RequestTarget};
use crate::error::DeliveryError;
use crate::text::without_empty_fields;

const CONTENT_LIMIT: LengthLimit = LengthLimit::Bytes(2_048);
/// Enough for the 1,000 recipients that a message can have.
const MAX_RECIPIENTS_CHARS: usize = 65_000;

pub(super) const WECHAT: Service = Service {
    name: "wechat",
    send_resolved: false,
    url: UrlSetting {
        name: "api_url",
        global: Some("wechat_api_url"),
        default: Some("https://qyapi.weixin.qq.com/cgi-bin/"),
    },
    settings: &[
        ("api_secret", Credential(Some("wechat_api_secret"))),
        ("corp_id", Credential(Some("wechat_api_corp_id"))),
        ("message", NamedTemplate("wechat.default.message")),
        ("message_type", Choice(&["text", "markdown"])),
        ("agent_id", NamedTemplate("wechat.default.agent_id")),
        ("to_user", NamedTemplate("wechat.default.to_user")),
        ("to_party", NamedTemplate("wechat.default.to_party")),
        ("to_tag", NamedTemplate("wechat.default.to_tag")),
    ],
    build_requests,
    token_request: Some(token_request),
    check_body: Some(check_body),
    ..Service::DEFAULT
};

fn token_request(credentials: &Credentials) -> RequestTarget {
    let credential = |name: &str| credentials.get(name).cloned().unwrap_or_default();
    RequestTarget {
        method: RequestMethod::Get,
        path: vec!["gettoken".to_owned()],
        query: vec![("corpid", credential("corp_id")), ("corpsecret", credential("api_secret"))],
        headers: Vec::new(),
    }
}

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let is_markdown = message.raw("message_type") == "markdown";
    let message_type = if is_markdown { "markdown" } else { "text" };
    let mut body = without_empty_fields(json!({
        "msgtype": message_type,
        "agentid": message.short("agent_id"),
        "touser": message.plain("to_user", MAX_RECIPIENTS_CHARS),
        "toparty": message.plain("to_party", MAX_RECIPIENTS_CHARS),
        "totag": message.plain("to_tag", MAX_RECIPIENTS_CHARS),
    }));

    let markup = if is_markdown { Markup::Markdown } else { Markup::PlainWithTags };
    body[message_type] = json!({"content": message.body("message", markup, CONTENT_LIMIT)});
    vec![ServiceRequest::post(&["message", "send"], body)]
}

fn check_body(body: &str) -> Result<(), DeliveryError> {
    let reply: Value = serde_json::from_str(body).unwrap_or_default();
    if reply["access_token"].as_str().is_some_and(|token| !token.is_empty()) {
        return Ok(());
    }
    ChatService::WeCom.check_body(body)
}
