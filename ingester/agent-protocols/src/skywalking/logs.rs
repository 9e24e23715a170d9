//! Converts `LogData` messages to log records.

use opentelemetry_proto::tonic::logs::v1::LogRecord;
use tricord_ingest_types::Error;
use tricord_model::agent_ids::{self, NATIVE_TRACE_ID_ATTRIBUTE};

use super::instance::ServiceInstance;
use super::tags::{TagList, string_value};
use crate::agent_message::{Message, to_nanos};
use crate::otlp_builder::OtlpBuilder;

/// The trace IDs that agents report outside a trace, or in a trace that is not sampled.
const PLACEHOLDER_TRACE_IDS: [&str; 3] = ["", "N/A", "Ignored_Trace"];
/// The fields of a body for text, JSON and YAML.
const CONTENT_FIELDS: [u32; 3] = [2, 3, 4];
const TAG_RENAMES: &[(&str, &str)] = &[("exception", "exception.stacktrace")];

/// Decodes one stream of log records. A record without a service or instance has those of the previous record.
#[derive(Clone, Debug, Default)]
pub struct LogDecoder {
    sender: ServiceInstance,
}

impl LogDecoder {
    /// Decodes the next `LogData` of the stream.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
    pub fn decode(&mut self, encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
        let message = Message::parse(encoded)?;
        self.sender.update(ServiceInstance::read(&message, 2));

        let mut tags = TagList::read(&message.nested(7)?, 1, TAG_RENAMES, &mut out.budget)?;
        // The endpoint is not inherited, because agents omit it for the lines outside a request.
        tags.insert_missing("endpoint", &message.text(4));
        let mut record = LogRecord {
            time_unix_nano: to_nanos(message.int64(1)),
            severity_text: tags.take("level").unwrap_or_default(),
            ..LogRecord::default()
        };

        let body = message.nested(5)?;
        if let Some(field) = CONTENT_FIELDS.into_iter().find(|field| body.has(*field)) {
            record.body = string_value(body.wrapped_text(field)?.into_owned());
        }

        let context = message.nested(6)?;
        let native_id = context.text(1);
        let segment_id = context.text(2);
        let span_number = context.int32(3);
        if !PLACEHOLDER_TRACE_IDS.contains(&&*native_id) {
            record.trace_id = agent_ids::trace_id(&native_id).0.to_vec();
            if native_id != hex::encode(&record.trace_id) {
                tags.insert_missing(NATIVE_TRACE_ID_ATTRIBUTE, &native_id);
            }
            if !segment_id.is_empty() && span_number >= 0 {
                record.span_id = agent_ids::skywalking_span_id(&segment_id, span_number).to_vec();
            }
        }

        record.attributes = tags.into_attributes();
        out.add_logs(self.sender.resource()?, vec![record])
    }
}
