//! `opsgenie_configs`: creates, updates and closes alerts with the Alert API.

use serde_json::{Value, json};

use super::config::SettingType::{Credential, Flag, NamedTemplate, Template, TemplateMap, TemplateRecords};
use super::markup::Markup;
use super::message::{LengthLimit, MessageBuilder};
use super::{Service, ServiceRequest, UrlSetting};
use crate::endpoint::RequestMethod;
use crate::template::Escaping;
use crate::text::{largest_fitting, map_strings, truncate, truncate_chars, without_empty_fields};

const MAX_MESSAGE_CHARS: usize = 130;
const MAX_SOURCE_CHARS: usize = 100;
const MAX_ENTITY_CHARS: usize = 512;
const MAX_NOTE_CHARS: usize = 25_000;
const MAX_DETAILS_BYTES: usize = 8_000;
/// The maximum length of a tag or an action.
const MAX_ITEM_CHARS: usize = 50;
const DESCRIPTION_LIMIT: LengthLimit = LengthLimit::Chars(15_000);
const PRIORITIES: [&str; 5] = ["P1", "P2", "P3", "P4", "P5"];
const RESPONDER_TYPES: [&str; 5] = ["team", "teams", "user", "escalation", "schedule"];
const RESPONDER_IDENTIFIERS: [&str; 3] = ["id", "name", "username"];

pub(super) const OPSGENIE: Service = Service {
    name: "opsgenie",
    url: UrlSetting {
        name: "api_url",
        global: Some("opsgenie_api_url"),
        default: Some("https://api.opsgenie.com/"),
    },
    settings: &[
        ("api_key", Credential(Some("opsgenie_api_key"))),
        ("message", NamedTemplate("opsgenie.default.message")),
        ("description", NamedTemplate("opsgenie.default.description")),
        ("source", NamedTemplate("opsgenie.default.source")),
        ("details", TemplateMap),
        ("responders", TemplateRecords),
        ("tags", Template("")),
        ("note", Template("")),
        ("priority", Template("")),
        ("entity", Template("")),
        ("actions", Template("")),
        ("update_alerts", Flag),
    ],
    validate,
    build_requests,
    ..Service::DEFAULT
};

fn validate(values: &Value) -> Result<(), String> {
    for responder in values["responders"].as_array().into_iter().flatten() {
        if !is_identified(responder) {
            return Err("responders: a responder requires id, name or username".to_owned());
        }
        let kind = responder["type"].as_str().unwrap_or_default().to_lowercase();
        if !kind.contains("{{") && !RESPONDER_TYPES.contains(&kind.as_str()) {
            return Err(format!("responders: type must be one of {}", RESPONDER_TYPES.join(", ")));
        }
    }
    Ok(())
}

fn build_requests(message: &mut MessageBuilder<'_>) -> Vec<ServiceRequest> {
    let alias = message.notification.incident_key();
    let source = message.plain("source", MAX_SOURCE_CHARS);
    let change = |method: RequestMethod, action: &str, body: Value| {
        let mut request = ServiceRequest::post(&["v2", "alerts", alias.as_str(), action], body);
        request.target.method = method;
        request.target.query.push(("identifierType", "alias".to_owned()));
        request
    };

    let mut requests = Vec::new();
    if message.notification.is_firing() {
        let alert = alert_body(message, &alias, &source);
        if message.is_enabled("update_alerts") {
            for field in ["message", "description"] {
                requests.push(change(RequestMethod::Put, field, json!({ field: alert[field] })));
            }
        }
        requests.insert(0, ServiceRequest::post(&["v2", "alerts"], alert));
    } else {
        requests.push(change(RequestMethod::Post, "close", json!({"source": source})));
    }

    let authorization = format!("GenieKey {}", message.credential("api_key"));
    for request in &mut requests {
        request.target.headers.push(("authorization", authorization.clone()));
    }
    requests
}

/// Returns a new alert. Opsgenie rejects one with an empty message or an unknown priority.
fn alert_body(message: &mut MessageBuilder<'_>, alias: &str, source: &str) -> Value {
    let title = message.title("message", Escaping::None, MAX_MESSAGE_CHARS);
    let priority = message.short("priority");

    without_empty_fields(json!({
        "alias": alias,
        "source": source,
        "message": message.non_empty(title, Escaping::None, MAX_MESSAGE_CHARS),
        "priority": PRIORITIES.into_iter().find(|known| known.eq_ignore_ascii_case(&priority)),
        "responders": responders(message),
        "details": details(message),
        "tags": split_list(&message.short("tags")),
        "actions": split_list(&message.short("actions")),
        "entity": message.plain("entity", MAX_ENTITY_CHARS),
        "note": message.plain("note", MAX_NOTE_CHARS),
        "description": message.body("description", Markup::Plain, DESCRIPTION_LIMIT),
    }))
}

/// Returns the responders whose templates identify someone. The type `teams` has a list in its `name`.
fn responders(message: &mut MessageBuilder<'_>) -> Vec<Value> {
    let rendered = message.nested("responders", Escaping::None);

    let mut responders = Vec::new();
    for responder in rendered.as_array().into_iter().flatten().filter(|responder| is_identified(responder)) {
        let kind = responder["type"].as_str().unwrap_or_default().to_lowercase();
        if kind == "teams" {
            let names = responder["name"].as_str().unwrap_or_default().split(',').map(str::trim);
            responders.extend(
                names.filter(|name| !name.is_empty()).map(|name| json!({"name": name, "type": "team"})),
            );
        } else {
            let mut responder = without_empty_fields(responder.clone());
            responder["type"] = kind.into();
            responders.push(responder);
        }
    }
    responders
}

fn is_identified(responder: &Value) -> bool {
    RESPONDER_IDENTIFIERS.into_iter().any(|key| responder[key].as_str().is_some_and(|text| !text.is_empty()))
}

/// Returns the common labels and the configured details, cut to a common length.
fn details(message: &mut MessageBuilder<'_>) -> Value {
    let mut details = json!(message.notification.common_labels());
    if let Value::Object(configured) = without_empty_fields(message.nested("details", Escaping::None)) {
        for (name, value) in configured {
            details[name] = value;
        }
    }

    let shorten = |max_bytes: usize| map_strings(&details, &mut |text| truncate(text, max_bytes));
    shorten(largest_fitting(MAX_DETAILS_BYTES, |max_bytes| {
        shorten(max_bytes).to_string().len() <= MAX_DETAILS_BYTES
    }))
}

fn split_list(text: &str) -> Vec<String> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| truncate_chars(item, MAX_ITEM_CHARS)).collect()
}
