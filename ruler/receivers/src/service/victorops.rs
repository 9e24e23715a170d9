//! `victorops_configs`: opens and resolves incidents in Splunk On-Call, formerly VictorOps.

use serde_json::json;

use super::config::SettingType::{Credential, NamedTemplate, RequiredTemplate, Template, TemplateMap};
use super::markup::Markup;
use super::message::{LengthLimit, MAX_FIELD_CHARS, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::template::Escaping;

const MESSAGE_LIMIT: LengthLimit = LengthLimit::Chars(20_480);

pub(super) const VICTOROPS: Service = Service {
    name: "victorops",
    url: UrlSetting {
        name: "api_url",
        global: Some("victorops_api_url"),
        default: Some("https://alert.victorops.com/integrations/generic/20131114/alert/"),
    },
    settings: &[
        ("api_key", Credential(Some("victorops_api_key"))),
        ("routing_key", RequiredTemplate),
        ("message_type", Template("CRITICAL")),
        ("entity_display_name", NamedTemplate("victorops.default.entity_display_name")),
        ("state_message", NamedTemplate("victorops.default.state_message")),
        ("monitoring_tool", NamedTemplate("victorops.default.monitoring_tool")),
        ("custom_fields", TemplateMap),
    ],
    build_requests,
    ..Service::DEFAULT
};

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let api_key = message.credential("api_key");
    let routing_key = message.short("routing_key");
    let configured_type = message.short("message_type");
    let message_type = match configured_type.as_str() {
        _ if !message.notification.is_firing() => "RECOVERY",
        known @ ("INFO" | "WARNING") => known,
        _ => "CRITICAL",
    };

    // Without custom fields this is null, which the first assignment turns into an object.
    let mut body = message.nested("custom_fields", Escaping::None);
    body["message_type"] = json!(message_type);
    body["entity_id"] = json!(message.notification.incident_key());
    body["entity_display_name"] =
        json!(message.title("entity_display_name", Escaping::None, MAX_FIELD_CHARS));
    body["monitoring_tool"] = json!(message.short("monitoring_tool"));
    body["state_message"] = json!(message.body("state_message", Markup::Plain, MESSAGE_LIMIT));
    vec![ServiceRequest::post(&[api_key.as_str(), routing_key.as_str()], body)]
}
