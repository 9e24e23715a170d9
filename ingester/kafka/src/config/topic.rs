//! The configuration of one topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use tricord_ingest_types::{OtlpSignal, is_valid_label_name, writable_tenant};
use tricord_model::Tenant;

/// The topics to which the Collector's Kafka exporter writes by default.
const COLLECTOR_TOPICS: [(&str, OtlpSignal); 3] = [
    ("otlp_metrics", OtlpSignal::Metrics),
    ("otlp_logs", OtlpSignal::Logs),
    ("otlp_spans", OtlpSignal::Traces),
];
const MAX_TOPIC_NAME_BYTES: usize = 249;

/// A topic, and how to write its messages.
#[derive(Debug, PartialEq)]
pub struct TopicConfig {
    /// The topic's name.
    pub name: String,
    /// The tenant that owns all of the topic's data.
    pub tenant: Tenant,
    /// The format of the messages.
    pub format: MessageFormat,
    /// Stream labels for JSON and text messages. A document's own labels take precedence.
    pub labels: BTreeMap<String, String>,
}

/// The content of a topic's messages.
#[derive(Debug, PartialEq)]
pub enum MessageFormat {
    /// An OTLP request in protobuf.
    OtlpProtobuf(OtlpSignal),
    /// An OTLP request in JSON.
    OtlpJson(OtlpSignal),
    /// One or more JSON log documents.
    JsonLogs(FieldNames),
    /// The text of one log record.
    TextLogs,
    /// The body of one log record from the Collector, which encodes a string as JSON.
    RawLogs,
}

/// The roles of the fields in JSON log documents. An empty list selects the default.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FieldNames {
    /// Candidates for the log line.
    pub message: Vec<String>,
    /// Candidates for the timestamp.
    pub time: Vec<String>,
    /// Fields that become stream labels.
    pub stream: Vec<String>,
    /// Fields to drop.
    pub ignore: Vec<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SignalName {
    Metrics,
    Logs,
    Traces,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EncodingName {
    #[default]
    OtlpProto,
    OtlpJson,
    Json,
    Text,
    Raw,
}

/// A topic as written in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicSection {
    name: String,
    signal: Option<SignalName>,
    #[serde(default)]
    encoding: EncodingName,
    tenant: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    fields: Option<FieldNames>,
}

pub(super) fn collector_topics() -> Vec<Arc<TopicConfig>> {
    let topic = |(name, signal): (&str, OtlpSignal)| TopicConfig {
        name: name.to_owned(),
        tenant: Tenant::default(),
        format: MessageFormat::OtlpProtobuf(signal),
        labels: BTreeMap::new(),
    };
    COLLECTOR_TOPICS.map(topic).map(Arc::new).into()
}

impl TopicSection {
    /// Validates the section and applies the defaults.
    pub(super) fn resolve(mut self) -> Result<Arc<TopicConfig>, String> {
        let name = self.name.clone();
        let with_name = |error: String| format!("topic {name:?}: {error}");

        self.check_names().map_err(with_name)?;
        let tenant = self.tenant().map_err(with_name)?;
        let format = self.take_format().map_err(with_name)?;
        Ok(Arc::new(TopicConfig { name: self.name, tenant, format, labels: self.labels }))
    }

    fn check_names(&self) -> Result<(), String> {
        let is_topic_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=MAX_TOPIC_NAME_BYTES).contains(&self.name.len()) || !self.name.bytes().all(is_topic_byte) {
            return Err(format!(
                "a name must have 1 to {MAX_TOPIC_NAME_BYTES} letters, digits, \".\", \"_\" or \"-\"; patterns are not \
                 supported"
            ));
        }

        match self.labels.keys().find(|name| !is_valid_label_name(name)) {
            Some(name) => Err(format!(
                "invalid label name {name:?}; use only letters, digits and \"_\", and do not start with a digit"
            )),
            None => Ok(()),
        }
    }

    fn tenant(&self) -> Result<Tenant, String> {
        let Some(name) = &self.tenant else { return Ok(Tenant::default()) };
        writable_tenant(name, "tenant").map_err(|error| error.to_string())
    }

    fn take_format(&mut self) -> Result<MessageFormat, String> {
        if self.fields.is_some() && self.encoding != EncodingName::Json {
            return Err("fields requires the encoding json".to_owned());
        }

        match (self.encoding, self.signal) {
            (EncodingName::OtlpProto, _) => self.otlp_signal().map(MessageFormat::OtlpProtobuf),
            (EncodingName::OtlpJson, _) => self.otlp_signal().map(MessageFormat::OtlpJson),
            (_, Some(SignalName::Metrics | SignalName::Traces)) => {
                Err("the encodings json and text are only for logs; use otlp_proto or otlp_json".to_owned())
            }
            (EncodingName::Json, _) => Ok(MessageFormat::JsonLogs(self.fields.take().unwrap_or_default())),
            (EncodingName::Text, _) => Ok(MessageFormat::TextLogs),
            (EncodingName::Raw, _) => Ok(MessageFormat::RawLogs),
        }
    }

    fn otlp_signal(&self) -> Result<OtlpSignal, String> {
        if !self.labels.is_empty() {
            return Err(
                "labels requires the encoding json or text; set resource attributes in the sender".to_owned()
            );
        }

        match self.signal {
            Some(SignalName::Metrics) => Ok(OtlpSignal::Metrics),
            Some(SignalName::Logs) => Ok(OtlpSignal::Logs),
            Some(SignalName::Traces) => Ok(OtlpSignal::Traces),
            None => {
                let default = COLLECTOR_TOPICS.iter().find(|(name, _)| *name == self.name);
                default
                    .map(|(_, signal)| *signal)
                    .ok_or_else(|| "set signal to metrics, logs or traces".to_owned())
            }
        }
    }
}
