//! Extracts the error message and exception from a failed span.

use opentelemetry_proto::tonic::trace::v1::Span;
use tricord_api::types::trace_analysis::{RecordedException, SpanErrorMessage};
use tricord_engine::Error;
use tricord_engine::traceql::decode;
use tricord_model::SpanRecord;

use super::spans::{string_attribute, truncate_string};

/// Decodes the error details of a stored span.
///
/// # Errors
/// [`Error::Internal`] if the span is not valid OTLP.
pub(super) fn decode_error_message(record: &SpanRecord) -> Result<SpanErrorMessage, Error> {
    let span = decode::<Span>(&record.span)?;
    let to_truncated = |text: &str| truncate_string(text).to_owned();
    let exception =
        span.events.iter().rfind(|event| event.name == "exception").map(|event| RecordedException {
            kind: to_truncated(string_attribute(&event.attributes, "exception.type")),
            message: to_truncated(string_attribute(&event.attributes, "exception.message")),
        });
    Ok(SpanErrorMessage {
        message: to_truncated(span.status.as_ref().map_or("", |status| &status.message)),
        error_type: to_truncated(string_attribute(&span.attributes, "error.type")),
        exception,
    })
}
