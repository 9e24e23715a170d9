//! What a failed span says of its failure.

use opentelemetry_proto::tonic::trace::v1::Span;
use serde::Serialize;
use tricord_model::SpanRecord;
use tricord_proxy_engine::Error;

use super::spans::{shortened, text};
use crate::stored_spans::decode;

/// Why a span has failed, in its own words; what it does not say is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Message {
    /// The message of its status.
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    /// `error.type`, as `timeout` or `500`.
    #[serde(skip_serializing_if = "String::is_empty")]
    error_type: String,
    /// The exception that it has recorded; of several the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    exception: Option<Exception>,
}

/// An exception, without its stack trace: the span has that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Exception {
    /// `exception.type`
    #[serde(rename = "type")]
    kind: String,
    /// `exception.message`
    message: String,
}

impl Message {
    /// Reads it.
    ///
    /// # Errors
    /// [`Error::Internal`] where stored bytes are no OTLP.
    pub(super) fn of(record: &SpanRecord) -> Result<Self, Error> {
        let span = decode::<Span>(&record.span)?;
        let own = |text: &str| shortened(text).to_owned();
        let exception = span.events.iter().rfind(|event| event.name == "exception").map(|event| Exception {
            kind: own(text(&event.attributes, "exception.type")),
            message: own(text(&event.attributes, "exception.message")),
        });
        Ok(Self {
            message: own(span.status.as_ref().map_or("", |status| &status.message)),
            error_type: own(text(&span.attributes, "error.type")),
            exception,
        })
    }
}
