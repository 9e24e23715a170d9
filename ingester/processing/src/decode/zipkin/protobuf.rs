//! Decodes Zipkin protobuf (`zipkin.proto3.ListOfSpans`). The field numbers are those of `zipkin.proto`.

use std::net::IpAddr;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tricord_model::protobuf::{ProtoFields, WireError, WireValue, for_each_message};

use super::super::{DecodeBudget, DecodedRequest};
use super::{SpanCollector, ZipkinEndpoint, ZipkinSpan};
use crate::error::Error;

/// Decodes a list of spans. Invalid spans are counted in `rejected`; the others are kept. `arrival_ns` is the
/// fallback for spans without a timestamp.
///
/// # Errors
/// [`Error::Invalid`] if the list is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(bytes: &[u8], arrival_ns: u64, budget: &mut DecodeBudget) -> Result<DecodedRequest, Error> {
    let mut spans = SpanCollector::new(budget);
    for_each_message(bytes, 1, |encoded| {
        let mut fields = ProtoFields(encoded);
        let count_fields = || std::iter::from_fn(|| fields.try_next().ok().flatten()).count();
        spans.budget.charge_items(encoded.len(), count_fields)?;
        spans.push(decode_span(encoded).map_err(|error| format!("malformed span: {error}")))
    })?;
    spans.finish(arrival_ns)
}

/// Reads a string field, replacing invalid UTF-8 so that one bad byte does not reject the span.
fn lossy_string(field: WireValue<'_>, number: u32) -> Result<String, WireError> {
    Ok(String::from_utf8_lossy(field.try_bytes(number)?).into_owned())
}

/// Left-pads an ID with zeros to `N` bytes. A longer ID becomes all zeros, which means absent.
fn pad_id<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut id = [0; N];
    if let Some(end) = N.checked_sub(bytes.len()).and_then(|start| id.get_mut(start..)) {
        end.copy_from_slice(bytes);
    }
    id
}

fn decode_span(bytes: &[u8]) -> Result<ZipkinSpan, WireError> {
    let mut span = ZipkinSpan { kind: SpanKind::Internal, ..ZipkinSpan::default() };
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => span.trace_id = pad_id(field.try_bytes(number)?),
            2 => span.parent = pad_id(field.try_bytes(number)?),
            3 => span.id = pad_id(field.try_bytes(number)?),
            4 => {
                span.kind = match field.try_varint(number)? {
                    1 => SpanKind::Client,
                    2 => SpanKind::Server,
                    3 => SpanKind::Producer,
                    4 => SpanKind::Consumer,
                    _ => SpanKind::Internal,
                }
            }
            5 => span.name = lossy_string(field, number)?,
            6 => span.start_us = field.try_fixed64(number)?,
            7 => span.duration_us = field.try_varint(number)?,
            8 => span.local = decode_endpoint(field.try_bytes(number)?)?,
            9 => span.remote = decode_endpoint(field.try_bytes(number)?)?,
            10 => span.annotations.push(decode_annotation(field.try_bytes(number)?)?),
            11 => {
                let (key, value) = decode_tag(field.try_bytes(number)?)?;
                span.tags.push((key, Any::StringValue(value)));
            }
            _ => {}
        }
    }

    // Tags are a map, which Go encodes in random order. Sorting them makes a retry identical to the original.
    span.tags.sort_by(|(left, _), (right, _)| left.cmp(right));
    Ok(span)
}

fn decode_endpoint(bytes: &[u8]) -> Result<ZipkinEndpoint, WireError> {
    let mut endpoint = ZipkinEndpoint::default();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => endpoint.service = lossy_string(field, number)?,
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

fn decode_annotation(bytes: &[u8]) -> Result<(u64, String), WireError> {
    let mut time_us = 0;
    let mut value = String::new();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => time_us = field.try_fixed64(number)?,
            2 => value = lossy_string(field, number)?,
            _ => {}
        }
    }
    Ok((time_us, value))
}

fn decode_tag(bytes: &[u8]) -> Result<(String, String), WireError> {
    let mut key = String::new();
    let mut value = String::new();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => key = lossy_string(field, number)?,
            2 => value = lossy_string(field, number)?,
            _ => {}
        }
    }
    Ok((key, value))
}
