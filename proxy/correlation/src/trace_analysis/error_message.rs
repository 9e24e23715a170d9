//! Extracts the error message and exception from a failed span.

use opentelemetry_proto::tonic::trace::v1::Span;
use serde::Serialize;
use tricord_model::SpanRecord;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::traceql::decode;

use super::spans::{string_attribute, truncate_string};

/// The error details that a span recorded. Absent details are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SpanErrorMessage {
    /// The span's status message.
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    /// The `error.type` attribute, such as `timeout` or `500`.
    #[serde(skip_serializing_if = "String::is_empty")]
    error_type: String,
    /// The last exception event of the span.
    #[serde(skip_serializing_if = "Option::is_none")]
    exception: Option<RecordedException>,
}

/// An exception event. The stack trace is omitted; users can find it in the span.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct RecordedException {
    /// `exception.type`
    #[serde(rename = "type")]
    kind: String,
    /// `exception.message`
    message: String,
}

impl SpanErrorMessage {
    /// Decodes the error details of a stored span.
    ///
    /// # Errors
    /// [`Error::Internal`] if the span is not valid OTLP.
    pub(super) fn from_record(record: &SpanRecord) -> Result<Self, Error> {
        let span = decode::<Span>(&record.span)?;
        let to_truncated = |text: &str| truncate_string(text).to_owned();
        let exception =
            span.events.iter().rfind(|event| event.name == "exception").map(|event| RecordedException {
                kind: to_truncated(string_attribute(&event.attributes, "exception.type")),
                message: to_truncated(string_attribute(&event.attributes, "exception.message")),
            });
        Ok(Self {
            message: to_truncated(span.status.as_ref().map_or("", |status| &status.message)),
            error_type: to_truncated(string_attribute(&span.attributes, "error.type")),
            exception,
        })
    }
}
