//! The identity of an agent, and the metadata that it sends once after it starts.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use serde_json::{Map, Value as Json};
use tricord_ingest_types::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::agent_message::Message;
use crate::otlp_builder::{attribute, string_attribute};

/// Maximum length of an agent's ID, application name and properties, which every span repeats.
pub(super) const MAX_NAME_BYTES: usize = 256;

/// A type of metadata message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetadataKind {
    /// The host and process of the agent.
    AgentInfo,
    /// A method signature.
    Api,
    /// A SQL statement with a sequential ID.
    Sql,
    /// A SQL statement that is identified by its hash.
    SqlUid,
    /// An exception class or a method argument.
    String,
}

/// Identifies a metadata entry within one run of an agent. Its text form is stored, and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataKey {
    kind: MetadataKind,
    id: i64,
}

impl MetadataKey {
    /// The key of the agent's host and process.
    pub const AGENT_INFO: Self = Self { kind: MetadataKind::AgentInfo, id: 0 };

    /// Returns the key of a numbered entry, or `None` for 0, which refers to no entry.
    pub(super) fn numbered(kind: MetadataKind, id: i32) -> Option<Self> {
        (id != 0).then_some(Self { kind, id: id.into() })
    }

    pub(super) fn sql_uid(uid: &[u8]) -> Self {
        Self { kind: MetadataKind::SqlUid, id: (xxh3_64(uid) >> 1) as i64 }
    }

    fn kind_name(self) -> &'static str {
        match self.kind {
            MetadataKind::AgentInfo => "info",
            MetadataKind::Api => "api",
            MetadataKind::Sql => "sql",
            MetadataKind::SqlUid => "sqluid",
            MetadataKind::String => "string",
        }
    }

    /// Returns the attribute that records that this entry was not found.
    pub(super) fn unresolved_attribute(self) -> KeyValue {
        attribute(&format!("pinpoint.unresolved.{}", self.kind_name()), Value::IntValue(self.id))
    }
}

impl fmt::Display for MetadataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.kind_name(), self.id)
    }
}

/// Decodes a metadata message to its key and text. The text of agent information is a JSON object of
/// resource attributes.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed.
pub fn decode_metadata(kind: MetadataKind, encoded: &[u8]) -> Result<(MetadataKey, String), Error> {
    let message = Message::parse(encoded)?;
    let key = match kind {
        MetadataKind::AgentInfo => return Ok((MetadataKey::AGENT_INFO, format_agent_info(&message))),
        MetadataKind::SqlUid => MetadataKey::sql_uid(message.bytes(1)),
        _ => MetadataKey { kind, id: message.int32(1).into() },
    };
    Ok((key, message.text(2).into_owned()))
}

/// JVM arguments are omitted, because they often contain passwords.
fn format_agent_info(info: &Message<'_>) -> String {
    let mut attributes = Map::new();
    for (field, name) in
        [(1, "host.name"), (2, "host.ip"), (6, "telemetry.sdk.version"), (7, "process.runtime.version")]
    {
        let text = info.text(field);
        attributes.insert(name.to_owned(), Json::from(&text[..text.floor_char_boundary(MAX_NAME_BYTES)]));
    }
    if info.int32(5) > 0 {
        attributes.insert("process.pid".to_owned(), Json::from(info.int32(5)));
    }
    Json::Object(attributes).to_string()
}

/// The sender of a call, with the metadata that the call's messages refer to.
#[derive(Clone, Debug)]
pub struct Agent {
    /// The `agentid` header.
    pub id: String,
    /// The start time of the agent, which distinguishes its runs.
    pub start_ms: i64,
    pub(super) resource: Vec<KeyValue>,
    metadata: BTreeMap<MetadataKey, Arc<str>>,
}

impl Agent {
    /// Identifies an agent by the headers of a call. `header` returns an empty string for a missing header.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a required header is missing or invalid.
    pub fn from_headers<'a>(header: impl Fn(&'static str) -> &'a str) -> Result<Self, Error> {
        let require = |name: &'static str| match header(name) {
            value if (1..=MAX_NAME_BYTES).contains(&value.len()) => Ok(value),
            _ => Err(Error::Invalid(format!("gRPC header {name} must have 1 to {MAX_NAME_BYTES} bytes"))),
        };
        let id = require("agentid")?;
        let application = require("applicationname")?;
        let start_ms = require("starttime")?.parse::<i64>();
        let start_ms =
            start_ms.map_err(|_| Error::Invalid("gRPC header starttime must be an integer".to_owned()))?;
        let resource = [
            ("service.name", application),
            ("service.instance.id", id),
            ("pinpoint.agent.name", require("agentname").unwrap_or_default()),
            ("telemetry.sdk.name", "pinpoint"),
        ];
        let resource = resource.into_iter().filter_map(|(key, value)| string_attribute(key, value)).collect();
        Ok(Self { id: id.to_owned(), start_ms, resource, metadata: BTreeMap::new() })
    }

    /// Returns the agent with results of [`decode_metadata`].
    #[must_use]
    pub fn with_metadata(mut self, metadata: BTreeMap<MetadataKey, Arc<str>>) -> Self {
        let info = metadata.get(&MetadataKey::AGENT_INFO);
        let info = info.and_then(|text| serde_json::from_str::<Map<String, Json>>(text).ok());
        for (key, value) in info.unwrap_or_default() {
            self.resource.extend(match value.as_i64() {
                Some(number) => Some(attribute(&key, Value::IntValue(number))),
                None => string_attribute(&key, value.as_str().unwrap_or_default()),
            });
        }
        Self { metadata, ..self }
    }

    pub(super) fn resolve(&self, key: MetadataKey) -> Option<&str> {
        self.metadata.get(&key).map(|text| &**text)
    }
}
