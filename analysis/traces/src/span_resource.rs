//! The identity of the process that produced a span.

use tricord_api::types::correlation::ServiceId;
use tricord_engine::catalog::{ResourceIdentity, resolve_attributes};
use tricord_model::{Labels, Signal, SpanRecord, identity_names, protobuf};

/// The field number of `attributes` in an OTLP resource.
const RESOURCE_ATTRIBUTES: u32 = 1;

/// A process of a service. Fields that its resource does not have are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceId {
    /// The service that the process belongs to.
    pub service: ServiceId,
    /// `service.instance.id`, or else the pod or the host.
    pub instance: String,
    /// The node or host that runs the process.
    pub node: String,
    /// `service.version`, or else the image tag.
    pub version: String,
}

impl From<ResourceIdentity> for ResourceId {
    fn from(identity: ResourceIdentity) -> Self {
        let ResourceIdentity { environment, namespace, service, instance, node, version, .. } = identity;
        Self { service: ServiceId { environment, namespace, name: service }, instance, node, version }
    }
}

impl ResourceId {
    /// Reads the identity from an encoded OTLP resource.
    pub fn from_otlp(resource: &[u8]) -> Self {
        resolve_attributes(|key| protobuf::attribute_text(resource, RESOURCE_ATTRIBUTES, key)).into()
    }
}

/// Returns the attributes of a span's resource that the catalog keeps.
pub fn resource_labels(span: &SpanRecord) -> Labels {
    let attributes: Vec<_> = identity_names(Signal::Traces)
        .iter()
        .filter_map(|name| {
            Some((*name, protobuf::attribute_text(&span.resource, RESOURCE_ATTRIBUTES, name)?))
        })
        .collect();
    Labels::from_pairs(attributes.iter().map(|(name, value)| (*name, &**value)))
}
