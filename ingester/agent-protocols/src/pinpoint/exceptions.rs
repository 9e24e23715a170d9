//! Converts the stack traces that the Java agent reports separately from its spans to log records.

use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::logs::v1::{LogRecord, SeverityNumber};
use tricord_ingest_types::Error;

use super::metadata::Agent;
use super::transaction::RequestIds;
use crate::agent_message::{Message, to_nanos};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// Estimated memory of a record and of a stack frame, without their texts.
const RECORD_BYTES: usize = 512;
const FRAME_BYTES: usize = 32;

/// Decodes a `PExceptionMetaData` to one log record per exception, linked to the request's server span.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_exceptions(encoded: &[u8], agent: &Agent, out: &mut OtlpBuilder) -> Result<(), Error> {
    let report = Message::parse(encoded)?;
    let ids = RequestIds::from_message(&report, agent)?;
    out.budget.charge(2 * encoded.len())?;

    let mut records = Vec::new();
    for exception in report.repeated(1) {
        let exception = exception?;
        out.budget.charge(RECORD_BYTES + exception.count(6) * FRAME_BYTES)?;
        records.push(LogRecord {
            time_unix_nano: to_nanos(exception.int64(3)),
            severity_number: SeverityNumber::Error.into(),
            severity_text: "ERROR".to_owned(),
            body: Some(AnyValue { value: Some(Value::StringValue(format_stack_trace(&exception)?)) }),
            attributes: string_attribute("exception.type", &exception.text(1)).into_iter().collect(),
            trace_id: ids.trace.0.to_vec(),
            span_id: ids.server_span.to_vec(),
            ..LogRecord::default()
        });
    }

    out.add_logs(agent.resource.clone(), records)
}

/// Formats a `PException` as Java prints it.
fn format_stack_trace(exception: &Message<'_>) -> Result<String, Error> {
    let mut text = format!("{}: {}", exception.text(1), exception.text(2));
    for frame in exception.repeated(6) {
        let frame = frame?;
        let class = frame.text(1);
        let file = frame.text(2);
        let line = frame.int32(3);
        let method = frame.text(4);
        text.push_str(&format!("\n\tat {class}.{method}({file}:{line})"));
    }
    Ok(text)
}
