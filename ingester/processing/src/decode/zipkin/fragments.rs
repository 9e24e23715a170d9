//! Span fragments: parts of a Zipkin span, such as late tags, that are reported separately and have no
//! timestamp.
//!
//! A fragment is merged into its span if both are in the same request. Otherwise it is stored as another span
//! with the same ID, because stored spans are immutable.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use prost::{DecodeError, Message};
use tricord_model::{SpanRecord, TraceId};

/// Adds `fragments` to `spans`. A fragment starts at time 0, so its end time is its duration.
pub(super) fn merge(
    fragments: Vec<SpanRecord>,
    spans: &mut Vec<SpanRecord>,
    arrival_ns: u64,
) -> Result<(), DecodeError> {
    let mut positions = HashMap::new();
    let mut trace_ends: HashMap<TraceId, u64> = HashMap::new();
    for (position, span) in spans.iter().enumerate() {
        // A client and a server can share a span ID, so the service is part of the key. A fragment without a
        // service has an empty resource and matches any service.
        for resource in [span.resource.clone(), Bytes::new()] {
            positions.entry((span.trace_id, span.span_id, resource)).or_insert(position);
        }
        let end_ns = trace_ends.entry(span.trace_id).or_default();
        *end_ns = span.end_ns.max(*end_ns);
    }

    // Grouping avoids decoding a span again for each of its fragments.
    let mut groups: BTreeMap<usize, Vec<SpanRecord>> = BTreeMap::new();
    let mut unmatched = Vec::new();
    for fragment in fragments {
        match positions.get(&(fragment.trace_id, fragment.span_id, fragment.resource.clone())) {
            Some(position) => groups.entry(*position).or_default().push(fragment),
            None => unmatched.push(fragment),
        }
    }
    for (position, group) in groups {
        let mut span = Span::decode(spans[position].span.clone())?;
        for record in group {
            let fragment = Span::decode(record.span.clone())?;
            if fragment.kind == span.kind || [fragment.kind(), span.kind()].contains(&SpanKind::Internal) {
                append_fragment(&mut span, fragment);
            } else {
                unmatched.push(record);
            }
        }
        // The last value of a repeated tag wins.
        let mut keys = HashSet::new();
        span.attributes.reverse();
        span.attributes.retain(|attribute| keys.insert(attribute.key.clone()));
        span.attributes.reverse();
        update_record(&mut spans[position], &span);
    }

    for mut record in unmatched {
        let mut span = Span::decode(record.span.clone())?;
        // Use the arrival time only if the request supplies no usable time, so that a retry gets the same
        // start time and the trace's duration does not grow.
        let first_event_ns = span.events.iter().map(|event| event.time_unix_nano).filter(|ns| *ns > 0).min();
        let start_ns = first_event_ns.or(trace_ends.get(&record.trace_id).copied()).unwrap_or(arrival_ns);
        span.start_time_unix_nano = start_ns;
        span.end_time_unix_nano = start_ns.saturating_add(record.end_ns);
        update_record(&mut record, &span);
        spans.push(record);
    }
    Ok(())
}

/// Adds a fragment's tags, annotations and status to its span, and fills in the span's missing fields.
fn append_fragment(span: &mut Span, fragment: Span) {
    if span.name.is_empty() {
        span.name = fragment.name;
    }
    if span.parent_span_id.is_empty() {
        span.parent_span_id = fragment.parent_span_id;
    }
    if span.kind() == SpanKind::Internal {
        span.kind = fragment.kind;
    }
    if span.end_time_unix_nano == span.start_time_unix_nano {
        span.end_time_unix_nano = span.start_time_unix_nano.saturating_add(fragment.end_time_unix_nano);
    }
    span.status = fragment.status.or(span.status.take());
    span.attributes.extend(fragment.attributes);
    span.events.extend(fragment.events);
}

fn update_record(record: &mut SpanRecord, span: &Span) {
    record.start_ns = span.start_time_unix_nano;
    record.end_ns = span.end_time_unix_nano;
    record.span = span.encode_to_vec().into();
}
