//! Trace IDs, lookups, limits and names that the Tempo and Jaeger APIs share.

mod lookup;

use tricord_correlation::correlate::TraceReference;
use tricord_engine::Error;
use tricord_fragment::trace::SpanField;
use tricord_model::TraceId;
use tricord_traceql::spans::SERVICE_NAME;

pub(super) use lookup::{TraceLookup, load_trace, load_trace_with_memory};

/// Maximum number of traces that one Tempo search may request.
pub(super) const MAX_TRACES: u64 = 10_000;
/// Jaeger's placeholder name for spans without `service.name`.
pub(super) const MISSING_SERVICE_NAME: &str = "OTLPResourceNoServiceName";

/// Parses a trace ID of up to 32 hex digits, or an agent's native ID. Shorter IDs are padded with leading zeros.
///
/// # Errors
/// [`Error::BadData`] if `text` has another format, or is the invalid all-zero ID.
pub(super) fn parse_trace_id(text: &str) -> Result<TraceId, Error> {
    Ok(parse_trace_reference(text)?.trace_id)
}

/// Like [`parse_trace_id`], but also returns the text of a native ID.
pub(super) fn parse_trace_reference(text: &str) -> Result<TraceReference, Error> {
    TraceReference::parse(text).ok_or_else(|| {
        Error::BadData(format!("invalid trace ID {text:?}: expected up to 32 hex digits, not all zero"))
    })
}

/// Returns the field that holds the service name.
pub(super) fn service_field() -> SpanField {
    SpanField::Resource(SERVICE_NAME.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pads_short_ids_and_rejects_invalid_ids() {
        let normalize = |text: &str| parse_trace_id(text).map(|id| id.to_string()).ok();
        let full = "4bf92f3577b34da6a3ce929d0e0e4736";
        assert_eq!(normalize(full).as_deref(), Some(full));
        assert_eq!(normalize("A3CE929D0E0E4736").as_deref(), Some("0000000000000000a3ce929d0e0e4736"));
        assert_eq!(normalize("f").as_deref(), Some("0000000000000000000000000000000f"));
        for invalid in ["", "0", "xyz", "4bf92f3577b34da6a3ce929d0e0e47361", "ä"] {
            assert_eq!(normalize(invalid), None, "{invalid}");
        }
    }
}
