//! Removes the copies of spans that were sent to several members of a federation, as during a migration.

use std::collections::HashMap;

use tricord_fragment::{Partial, PartialBody};
use tricord_model::SpanRecord;
use tricord_model::protobuf::{self, key_and_value};

use crate::plan::virtual_label::CLUSTER_LABEL;

/// The field number of the attributes in an OTLP resource.
pub(super) const RESOURCE_ATTRIBUTES_FIELD: u32 = 1;
/// The field numbers of an OTLP span.
pub(super) const PARENT_FIELD: u32 = 4;
pub(super) const NAME_FIELD: u32 = 5;
pub(super) const KIND_FIELD: u32 = 6;
const ATTRIBUTES_FIELD: u32 = 9;
const EVENTS_FIELD: u32 = 11;
const LINKS_FIELD: u32 = 13;
const STATUS_FIELD: u32 = 15;
/// The field number of the code in an OTLP status.
const CODE_FIELD: u32 = 3;

/// Removes each span that an earlier partial also has.
pub fn remove_span_copies(partials: &mut [Partial]) {
    let mut lists: Vec<&mut Vec<SpanRecord>> = Vec::new();
    for partial in partials {
        if let PartialBody::Spans(spans) = &mut partial.body
            && !spans.is_empty()
        {
            lists.push(spans);
        }
    }

    // The client and server spans of a Zipkin call share their ID.
    let key = |span: &SpanRecord| (span.span_id, span.start_ns, protobuf::number(&span.span, KIND_FIELD));
    let mut earlier: HashMap<([u8; 8], u64, u64), SpanRecord> = HashMap::new();
    let count = lists.len();
    for (index, spans) in lists.into_iter().enumerate() {
        if index > 0 {
            spans.retain(|span| !earlier.get(&key(span)).is_some_and(|original| is_copy(span, original)));
        }
        if index + 1 < count {
            earlier.extend(spans.iter().map(|span| (key(span), span.clone())));
        }
    }
}

/// Compares fields instead of bytes, because Tempo rebuilds a span from columns, which reorders its attributes.
fn is_copy(a: &SpanRecord, b: &SpanRecord) -> bool {
    let has_same_bytes = |field: u32| protobuf::bytes(&a.span, field) == protobuf::bytes(&b.span, field);
    let has_same_count =
        |field: u32| protobuf::messages(&a.span, field).count() == protobuf::messages(&b.span, field).count();

    a.end_ns == b.end_ns
        && status_code(a) == status_code(b)
        && [PARENT_FIELD, NAME_FIELD].into_iter().all(has_same_bytes)
        && [EVENTS_FIELD, LINKS_FIELD].into_iter().all(has_same_count)
        && sorted_attributes(&a.span, ATTRIBUTES_FIELD) == sorted_attributes(&b.span, ATTRIBUTES_FIELD)
        && sorted_attributes(&a.resource, RESOURCE_ATTRIBUTES_FIELD)
            == sorted_attributes(&b.resource, RESOURCE_ATTRIBUTES_FIELD)
}

pub(super) fn status_code(span: &SpanRecord) -> u64 {
    protobuf::number(protobuf::bytes(&span.span, STATUS_FIELD), CODE_FIELD)
}

/// Returns the keys and encoded values of the attributes in `field`, without the cluster label.
fn sorted_attributes(message: &[u8], field: u32) -> Vec<(&[u8], &[u8])> {
    let mut pairs: Vec<(&[u8], &[u8])> = protobuf::messages(message, field).map(key_and_value).collect();
    pairs.retain(|(key, _)| *key != CLUSTER_LABEL.name.as_bytes());
    pairs.sort_unstable();
    pairs
}
