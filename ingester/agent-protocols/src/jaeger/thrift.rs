//! Reads Jaeger's Thrift structs.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use tricord_ingest_types::Error;

use super::convert::{JaegerProcess, add_batch, micros_to_nanos, reference_link};
use super::thrift_reader::ThriftReader;
use super::thrift_reader::ThriftType::{Binary, Bool, Double, I32, I64, List, Struct};
use crate::otlp_builder::{OtlpBuilder, attribute};

/// Decodes the body of `POST /api/traces`, which is one `Batch` in the binary protocol.
///
/// # Errors
/// [`Error::Invalid`] if the body is malformed, or [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_http_body(body: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let (process, spans) = read_batch(&mut ThriftReader::new(body, &mut out.budget))?;
    add_batch(process, spans, out)
}

/// Decodes a UDP datagram, which is a call of `emitBatch` in the compact or binary protocol.
///
/// # Errors
/// Like [`decode_http_body`], and [`Error::Unsupported`] for another method.
pub fn decode_datagram(datagram: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let mut reader = ThriftReader::new(datagram, &mut out.budget);
    let method = reader.read_call_header()?;
    if method != b"emitBatch" {
        let method = String::from_utf8_lossy(&method[..method.len().min(64)]);
        return Err(Error::Unsupported(format!("unsupported Thrift method {method:?}; expected emitBatch")));
    }
    let mut batch = None;
    reader.read_struct(|reader, field| {
        match field {
            (1, Struct) => batch = Some(read_batch(reader)?),
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;
    let (process, spans) = batch.ok_or_else(|| Error::Invalid("emitBatch call has no batch".to_owned()))?;
    add_batch(process, spans, out)
}

fn read_batch(reader: &mut ThriftReader<'_>) -> Result<(JaegerProcess, Vec<Span>), Error> {
    let mut process = None;
    let mut spans = None;
    reader.read_struct(|reader, field| {
        match field {
            (1, Struct) => process = Some(read_process(reader)?),
            (2, List) => spans = Some(reader.read_list(read_span)?),
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;
    process.zip(spans).ok_or_else(|| Error::Invalid("Jaeger batch has no process or no span list".to_owned()))
}

fn read_process(reader: &mut ThriftReader<'_>) -> Result<JaegerProcess, Error> {
    let mut process = JaegerProcess::default();
    reader.read_struct(|reader, field| {
        match field {
            (1, Binary) => process.service = reader.read_string()?,
            (2, List) => process.tags = reader.read_list(read_tag)?,
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;
    Ok(process)
}

fn read_id(reader: &mut ThriftReader<'_>) -> Result<[u8; 8], Error> {
    reader.read_i64().map(i64::to_be_bytes)
}

fn read_span(reader: &mut ThriftReader<'_>) -> Result<Span, Error> {
    let mut span = Span::default();
    let mut trace_id = [[0u8; 8]; 2];
    let mut duration_ns = 0;
    reader.read_struct(|reader, field| {
        match field {
            (1, I64) => trace_id[1] = read_id(reader)?,
            (2, I64) => trace_id[0] = read_id(reader)?,
            (3, I64) => span.span_id = read_id(reader)?.to_vec(),
            (4, I64) => span.parent_span_id = read_id(reader)?.to_vec(),
            (5, Binary) => span.name = reader.read_string()?,
            (6, List) => span.links = reader.read_list(read_reference)?,
            (7, I32) => span.flags = reader.read_i32()? as u32,
            (8, I64) => span.start_time_unix_nano = micros_to_nanos(reader.read_i64()?),
            (9, I64) => duration_ns = micros_to_nanos(reader.read_i64()?),
            (10, List) => span.attributes = reader.read_list(read_tag)?,
            (11, List) => span.events = reader.read_list(read_log)?,
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;

    span.trace_id = trace_id.concat();
    span.end_time_unix_nano = span.start_time_unix_nano.saturating_add(duration_ns);
    Ok(span)
}

fn read_reference(reader: &mut ThriftReader<'_>) -> Result<Link, Error> {
    let mut reference_type = 0;
    let mut trace_id = [[0u8; 8]; 2];
    let mut span_id = [0u8; 8];
    reader.read_struct(|reader, field| {
        match field {
            (1, I32) => reference_type = reader.read_i32()?,
            (2, I64) => trace_id[1] = read_id(reader)?,
            (3, I64) => trace_id[0] = read_id(reader)?,
            (4, I64) => span_id = read_id(reader)?,
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;
    Ok(reference_link(reference_type, trace_id.as_flattened(), &span_id))
}

fn read_log(reader: &mut ThriftReader<'_>) -> Result<Event, Error> {
    let mut event = Event::default();
    reader.read_struct(|reader, field| {
        match field {
            (1, I64) => event.time_unix_nano = micros_to_nanos(reader.read_i64()?),
            (2, List) => event.attributes = reader.read_list(read_tag)?,
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;
    Ok(event)
}

/// Reads a tag. Its type selects the value, because the Node.js client sends all five value fields.
fn read_tag(reader: &mut ThriftReader<'_>) -> Result<KeyValue, Error> {
    let mut key = String::new();
    let mut tag_type = 0;
    let mut text = String::new();
    let mut double = 0.0;
    let mut flag = false;
    let mut integer = 0;
    let mut bytes = Vec::new();

    reader.read_struct(|reader, field| {
        match field {
            (1, Binary) => key = reader.read_string()?,
            (2, I32) => tag_type = reader.read_i32()?,
            (3, Binary) => text = reader.read_string()?,
            (4, Double) => double = reader.read_double()?,
            (5, Bool) => flag = reader.read_bool()?,
            (6, I64) => integer = reader.read_i64()?,
            (7, Binary) => bytes = reader.read_binary()?.to_vec(),
            (_, other) => reader.skip(other)?,
        }
        Ok(())
    })?;

    let value = match tag_type {
        1 => Value::DoubleValue(double),
        2 => Value::BoolValue(flag),
        3 => Value::IntValue(integer),
        4 => Value::BytesValue(bytes),
        _ => Value::StringValue(text),
    };
    Ok(attribute(&key, value))
}
