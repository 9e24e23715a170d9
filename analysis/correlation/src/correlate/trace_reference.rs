//! Finds the trace that a log record or an exemplar refers to, by its hexadecimal ID or an agent's native ID.

use tricord_model::TraceId;
use tricord_model::agent_ids::{NATIVE_TRACE_ID_ATTRIBUTE, parse_native_trace_id};

use crate::log_fields::LogFields;

/// Identifies a trace, and optionally one of its spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceReference {
    /// The trace.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: Option<[u8; 8]>,
    /// The trace ID in an agent's format, if it is known.
    pub native_id: Option<String>,
}

impl TraceReference {
    /// Parses a hexadecimal trace ID or an agent's native ID.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match parse_hex_id(text) {
            Some(id) => Some(Self { trace_id: TraceId(id), span_id: None, native_id: None }),
            None => Self::parse_native(text),
        }
    }

    fn parse_native(text: &str) -> Option<Self> {
        let trace_id = parse_native_trace_id(text).filter(|id| *id != TraceId::default())?;
        let native_id = text.strip_prefix("TID:").map_or(text, str::trim_start).to_owned();
        Some(Self { trace_id, span_id: None, native_id: Some(native_id) })
    }
}

/// Returns the trace and span that a log record or the labels of an exemplar refer to.
pub(super) fn find_trace_reference(fields: &LogFields, line: &str) -> Option<TraceReference> {
    if let Some(reference) =
        TraceReference::parse(fields.first(&["trace_id", "traceID", "traceId", "traceid"]))
    {
        let span_id = parse_hex_id(fields.first(&["span_id", "spanID", "spanId", "spanid"]));
        return Some(TraceReference { span_id, ..reference });
    }
    TraceReference::parse_native(fields.first(&[NATIVE_TRACE_ID_ATTRIBUTE, "TID"]))
        .or_else(|| find_native_id(line))
        .or_else(|| fields.values().find_map(find_native_id))
}

fn find_native_id(text: &str) -> Option<TraceReference> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-' | '_' | '^'));
    let mut previous = "";
    words.map(|word| word.trim_matches('.')).filter(|word| !word.is_empty()).find_map(|word| {
        let has_prefix = std::mem::replace(&mut previous, word) == "TID";
        // Request IDs and checksums look like the trace IDs that are UUIDs.
        let is_uuid =
            |reference: &TraceReference| parse_hex_id(&word.replace('-', "")) == Some(reference.trace_id.0);
        TraceReference::parse_native(word).filter(|reference| has_prefix || !is_uuid(reference))
    })
}

/// Parses a trace ID or span ID, whose leading zeros may be missing. An ID of only zeros is invalid.
#[must_use]
pub fn parse_hex_id<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let mut id = [0; BYTES];
    hex::decode_to_slice(format!("{text:0>width$}", width = 2 * BYTES), &mut id).ok()?;
    (id != [0; BYTES]).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_native_ids_but_not_other_uuids() {
        let (uuid, pinpoint) = ("0f1e2d3c-4b5a-4978-8796-a5b4c3d2e1f0", "web-1^1798000000000^4");
        for (line, expected) in [
            (format!("order {uuid} failed in {pinpoint}."), Some(pinpoint)),
            (format!("[TID: {uuid}] paid"), Some(uuid)),
            (format!(r#"{{"traceId":"TID:{uuid}"}}"#), Some(uuid)),
            (format!("[TID:N/A] TID=4711 order={uuid}"), None),
        ] {
            let found = find_trace_reference(&LogFields::new(std::iter::empty(), &line), &line);
            assert_eq!(found, expected.map(|id| TraceReference::parse(id).unwrap()), "{line}");
        }
    }
}
