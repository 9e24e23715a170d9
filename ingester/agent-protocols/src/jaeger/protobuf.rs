//! Reads Jaeger's protobuf messages.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use tricord_ingest_types::{DecodeBudget, Error};

use super::convert::{JaegerProcess, STRUCT_COST_FACTOR, add_batch, micros_to_nanos, reference_link};
use crate::agent_message::Message;
use crate::otlp_builder::{OtlpBuilder, attribute};

/// Decodes the request of `CollectorService/PostSpans`.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, or [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_post_spans(request: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let batch = Message::parse(request)?.nested(1)?;
    out.budget.charge(batch.count(1).saturating_mul(size_of::<Span>() * STRUCT_COST_FACTOR))?;
    // A span's own process overrides the process of the batch.
    let mut by_process: BTreeMap<&[u8], Vec<Span>> = BTreeMap::new();
    for span in batch.repeated(1) {
        let span = span?;
        by_process.entry(span.bytes(10)).or_default().push(read_span(&span, &mut out.budget)?);
    }
    for (process, spans) in by_process {
        let process = if process.is_empty() { batch.nested(2)? } else { Message::parse(process)? };
        let tags = read_tags(&process, 2, &mut out.budget)?;
        add_batch(JaegerProcess { service: process.text(1).into_owned(), tags }, spans, out)?;
    }
    Ok(())
}

fn read_list<T>(
    message: &Message<'_>,
    number: u32,
    budget: &mut DecodeBudget,
    read: impl Fn(&Message<'_>, &mut DecodeBudget) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    budget.charge(message.count(number).saturating_mul(size_of::<T>() * STRUCT_COST_FACTOR))?;
    message.repeated(number).map(|element| read(&element?, budget)).collect()
}

fn read_span(span: &Message<'_>, budget: &mut DecodeBudget) -> Result<Span, Error> {
    let start_ns = read_time(span, 6)?;
    Ok(Span {
        trace_id: span.bytes(1).to_vec(),
        span_id: span.bytes(2).to_vec(),
        name: span.text(3).into_owned(),
        links: read_list(span, 4, budget, |link, _| {
            Ok(reference_link(link.int32(3), link.bytes(1), link.bytes(2)))
        })?,
        flags: span.int32(5) as u32,
        start_time_unix_nano: start_ns,
        end_time_unix_nano: start_ns.saturating_add(read_time(span, 7)?),
        attributes: read_tags(span, 8, budget)?,
        events: read_list(span, 9, budget, read_log)?,
        ..Span::default()
    })
}

fn read_log(log: &Message<'_>, budget: &mut DecodeBudget) -> Result<Event, Error> {
    Ok(Event {
        time_unix_nano: read_time(log, 1)?,
        attributes: read_tags(log, 2, budget)?,
        ..Event::default()
    })
}

fn read_tags(message: &Message<'_>, number: u32, budget: &mut DecodeBudget) -> Result<Vec<KeyValue>, Error> {
    read_list(message, number, budget, |tag, _| {
        // Thrift numbers these types differently.
        let value = match tag.int32(2) {
            1 => Value::BoolValue(tag.int64(4) != 0),
            2 => Value::IntValue(tag.int64(5)),
            3 => Value::DoubleValue(tag.double(6)),
            4 => Value::BytesValue(tag.bytes(7).to_vec()),
            _ => Value::StringValue(tag.text(3).into_owned()),
        };
        Ok(attribute(&tag.text(1), value))
    })
}

/// Returns a `Timestamp` or `Duration` in nanoseconds, rounded to Thrift's microseconds. The Python exporter's
/// further digits are floating-point error.
fn read_time(message: &Message<'_>, number: u32) -> Result<u64, Error> {
    let time = message.nested(number)?;
    let micros = (i64::from(time.int32(2)) + 500).div_euclid(1000);
    Ok(micros_to_nanos(time.int64(1).saturating_mul(1_000_000).saturating_add(micros)))
}
