//! Decodes Zipkin protobuf (`zipkin.proto3.ListOfSpans`). The field numbers are those of `zipkin.proto`.

use std::net::IpAddr;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tricord_model::protobuf::{Fields, Wire, WireError};

use super::super::{Allowance, Decoded};
use super::{Endpoint, Sent, Spans};
use crate::error::Error;

/// Decodes a list of spans. Invalid spans are counted in `rejected`; the others are kept. `arrival_ns` is the
/// fallback for spans without a timestamp.
///
/// # Errors
/// [`Error::Invalid`] if the list is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(bytes: &[u8], arrival_ns: u64, allowance: &mut Allowance) -> Result<Decoded, Error> {
    let (mut spans, mut list) = (Spans::new(allowance), Fields(bytes));
    while let Some((number, field)) = list.try_next()? {
        if number == 1 {
            let encoded = field.try_bytes(number)?;
            let mut fields = Fields(encoded);
            let count_fields = || std::iter::from_fn(|| fields.try_next().ok().flatten()).count();
            spans.allowance.charge_items(encoded.len(), count_fields)?;
            let span = span(encoded);
            spans.take(span.map_err(|error| format!("a span is malformed: {error}")))?;
        }
    }
    spans.finish(arrival_ns)
}

/// Reads a string field, replacing invalid UTF-8 so that one bad byte does not reject the span.
fn text(field: Wire<'_>, number: u32) -> Result<String, WireError> {
    Ok(String::from_utf8_lossy(field.try_bytes(number)?).into_owned())
}

/// Left-pads an ID with zeros to `N` bytes. A longer ID becomes all zeros, which means absent.
fn id<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut id = [0; N];
    if let Some(end) = N.checked_sub(bytes.len()).and_then(|start| id.get_mut(start..)) {
        end.copy_from_slice(bytes);
    }
    id
}

fn span(bytes: &[u8]) -> Result<Sent, WireError> {
    let mut span = Sent { kind: SpanKind::Internal, ..Sent::default() };
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => span.trace_id = id(field.try_bytes(number)?),
            2 => span.parent = id(field.try_bytes(number)?),
            3 => span.id = id(field.try_bytes(number)?),
            4 => {
                span.kind = match field.try_varint(number)? {
                    1 => SpanKind::Client,
                    2 => SpanKind::Server,
                    3 => SpanKind::Producer,
                    4 => SpanKind::Consumer,
                    _ => SpanKind::Internal,
                }
            }
            5 => span.name = text(field, number)?,
            6 => span.start_us = field.try_fixed64(number)?,
            7 => span.duration_us = field.try_varint(number)?,
            8 => span.local = endpoint(field.try_bytes(number)?)?,
            9 => span.remote = endpoint(field.try_bytes(number)?)?,
            10 => span.annotations.push(annotation(field.try_bytes(number)?)?),
            11 => {
                let (key, value) = tag(field.try_bytes(number)?)?;
                span.tags.push((key, Any::StringValue(value)));
            }
            _ => {}
        }
    }
    Ok(span)
}

fn endpoint(bytes: &[u8]) -> Result<Endpoint, WireError> {
    let mut endpoint = Endpoint::default();
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => endpoint.service = text(field, number)?,
            2 => {
                let address = <[u8; 4]>::try_from(field.try_bytes(number)?).ok().map(IpAddr::from);
                endpoint.address = address.or(endpoint.address);
            }
            3 => {
                let address = <[u8; 16]>::try_from(field.try_bytes(number)?).ok().map(IpAddr::from);
                endpoint.address = endpoint.address.or(address);
            }
            4 => endpoint.port = u16::try_from(field.try_varint(number)?).unwrap_or(0),
            _ => {}
        }
    }
    Ok(endpoint)
}

fn annotation(bytes: &[u8]) -> Result<(u64, String), WireError> {
    let (mut time_us, mut value) = (0, String::new());
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => time_us = field.try_fixed64(number)?,
            2 => value = text(field, number)?,
            _ => {}
        }
    }
    Ok((time_us, value))
}

fn tag(bytes: &[u8]) -> Result<(String, String), WireError> {
    let (mut key, mut value) = (String::new(), String::new());
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => key = text(field, number)?,
            2 => value = text(field, number)?,
            _ => {}
        }
    }
    Ok((key, value))
}
