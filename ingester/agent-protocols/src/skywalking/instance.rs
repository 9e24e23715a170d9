//! Decodes the identity, properties and heartbeats of a service instance.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::Metric;
use tricord_ingest_types::Error;

use super::tags::TagList;
use crate::agent_message::{Message, gauge, number_point};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// Names and property values are truncated to this length. They become labels, and a stream copies the names
/// to each of its messages.
const MAX_VALUE_BYTES: usize = 1024;

const PROPERTY_RENAMES: &[(&str, &str)] = &[
    ("language", "telemetry.sdk.language"),
    ("hostname", "host.name"),
    ("ipv4", "host.ip"),
    ("OS Name", "os.name"),
    ("Process No.", "process.pid"),
    ("Start Time", "process.creation.time"),
    // The catalog would mistake these two for the service's version and its Kubernetes namespace.
    ("version", "telemetry.sdk.version"),
    ("namespace", "skywalking.namespace"),
];

/// Java's lists are too long for labels, and its arguments can contain secrets. The `service` keys would give
/// `target_info` a different `job` or `instance` than the metrics of the instance.
const DROPPED_PROPERTIES: [&str; 5] =
    ["JVM Arguments", "Jar Dependencies", "service.namespace", "service.name", "service.instance.id"];

/// The sender of a message.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceInstance {
    service: String,
    instance: String,
}

impl ServiceInstance {
    /// Reads the service name from `service_field`, and the instance name from the field after it.
    pub(super) fn read(message: &Message<'_>, service_field: u32) -> Self {
        let name = |field| truncate(&message.text(field)).to_owned();
        Self { service: name(service_field), instance: name(service_field + 1) }
    }

    /// Applies the names in the next message of a stream, which can omit the names that are unchanged.
    pub(super) fn update(&mut self, next: Self) {
        if !next.service.is_empty() && next.service != self.service {
            *self = next;
        } else if !next.instance.is_empty() {
            self.instance = next.instance;
        }
    }

    /// Returns the resource attributes. Any further attribute would make metrics write a second `target_info`.
    pub(super) fn resource(&self) -> Result<Vec<KeyValue>, Error> {
        let service = string_attribute("service.name", &self.service)
            .ok_or_else(|| Error::Invalid("SkyWalking message has no service name".to_owned()))?;
        Ok([service].into_iter().chain(string_attribute("service.instance.id", &self.instance)).collect())
    }
}

/// Decodes `InstanceProperties` as a heartbeat whose resource has the properties, which produces `target_info`.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_properties(encoded: &[u8], now_ms: i64, out: &mut OtlpBuilder) -> Result<(), Error> {
    let message = Message::parse(encoded)?;
    let mut properties = TagList::read(&message, 3, PROPERTY_RENAMES, &mut out.budget)?;
    properties.0.retain(|(key, _)| !DROPPED_PROPERTIES.contains(&key.as_str()));
    for (_, value) in &mut properties.0 {
        *value = truncate(value).to_owned();
    }
    properties.insert_missing("telemetry.sdk.name", "skywalking");
    let mut resource = ServiceInstance::read(&message, 1).resource()?;
    resource.extend(properties.into_attributes());
    out.add_metrics(resource, vec![heartbeat(now_ms)])
}

/// Decodes an `InstancePingPkg`.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_keep_alive(encoded: &[u8], now_ms: i64, out: &mut OtlpBuilder) -> Result<(), Error> {
    out.add_metrics(ServiceInstance::read(&Message::parse(encoded)?, 1).resource()?, vec![heartbeat(now_ms)])
}

fn heartbeat(now_ms: i64) -> Metric {
    Metric {
        name: "skywalking.agent.up".to_owned(),
        description: "1 at each heartbeat of a SkyWalking agent".to_owned(),
        data: Some(gauge(number_point(Vec::new(), now_ms, 1.0))),
        ..Metric::default()
    }
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_VALUE_BYTES)]
}
