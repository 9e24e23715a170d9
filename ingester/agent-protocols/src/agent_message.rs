//! Zero-copy access to the fields of an agent's protobuf message, and conversions of common field types.

use std::borrow::Cow;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, NumberDataPoint, Sum, number_data_point,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use tricord_ingest_types::{Error, Rejections};
use tricord_model::protobuf::{ProtoFields, WireValue, messages, unzigzag};

use super::otlp_builder::{attribute, string_attribute};

/// The highest number of a singular field that the decoders read.
const MAX_FIELD: usize = 14;

/// A well-formed protobuf message. A missing field has its default value.
pub(super) struct Message<'a> {
    encoded: &'a [u8],
    fields: [Option<WireValue<'a>>; MAX_FIELD + 1],
}

impl<'a> Message<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Result<Self, Error> {
        let mut cursor = ProtoFields(encoded);
        let mut fields = [None; MAX_FIELD + 1];
        while let Some((number, value)) = cursor.try_next()? {
            if let Some(field) = fields.get_mut(number as usize) {
                *field = Some(value);
            }
        }
        Ok(Self { encoded, fields })
    }

    fn field(&self, number: u32) -> Option<WireValue<'a>> {
        self.fields.get(number as usize).copied().flatten()
    }

    pub(super) fn has(&self, number: u32) -> bool {
        self.field(number).is_some()
    }

    /// Reads an `int64` or `sfixed64`.
    pub(super) fn int64(&self, number: u32) -> i64 {
        self.field(number).map_or(0, |value| value.number() as i64)
    }

    pub(super) fn int32(&self, number: u32) -> i32 {
        self.int64(number) as i32
    }

    pub(super) fn sint32(&self, number: u32) -> i32 {
        unzigzag(self.int64(number) as u64) as i32
    }

    pub(super) fn double(&self, number: u32) -> f64 {
        f64::from_bits(self.int64(number) as u64)
    }

    pub(super) fn bytes(&self, number: u32) -> &'a [u8] {
        self.field(number).map(WireValue::bytes).unwrap_or_default()
    }

    /// Reads a string, and replaces invalid UTF-8.
    pub(super) fn text(&self, number: u32) -> Cow<'a, str> {
        String::from_utf8_lossy(self.bytes(number))
    }

    /// Reads a `google.protobuf.StringValue`.
    pub(super) fn wrapped_text(&self, number: u32) -> Result<Cow<'a, str>, Error> {
        Ok(self.nested(number)?.text(1))
    }

    pub(super) fn nested(&self, number: u32) -> Result<Self, Error> {
        Self::parse(self.bytes(number))
    }

    pub(super) fn repeated(&self, number: u32) -> impl Iterator<Item = Result<Message<'a>, Error>> + use<'a> {
        messages(self.encoded, number).map(Message::parse)
    }

    pub(super) fn count(&self, number: u32) -> usize {
        messages(self.encoded, number).count()
    }
}

/// Converts milliseconds to an OTLP timestamp.
pub(super) fn to_nanos(time_ms: i64) -> u64 {
    time_ms.max(0).saturating_mul(1_000_000) as u64
}

/// Adds `server.address` and `server.port` from `HOST` or `HOST:PORT`.
pub(super) fn add_server_address(span: &mut Span, address: &str) {
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let parts = parts.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let host = parts.map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    span.attributes.extend(string_attribute("server.address", host));
    span.attributes.extend(parts.map(|(_, port)| attribute("server.port", Value::IntValue(port.into()))));
}

/// Returns `None` for an invalid item and records the reason, so that the caller can continue with the next item.
pub(super) fn skip_invalid<T>(
    result: Result<T, Error>,
    rejected: &mut Rejections,
) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Invalid(reason)) => {
            rejected.add_reason(reason);
            Ok(None)
        }
        result => result.map(Some),
    }
}

pub(super) fn number_point(attributes: Vec<KeyValue>, time_ms: i64, value: f64) -> NumberDataPoint {
    NumberDataPoint {
        attributes,
        time_unix_nano: to_nanos(time_ms),
        value: Some(number_data_point::Value::AsDouble(value)),
        ..NumberDataPoint::default()
    }
}

pub(super) fn gauge(point: NumberDataPoint) -> Data {
    Data::Gauge(Gauge { data_points: vec![point] })
}

pub(super) fn counter(point: NumberDataPoint, temporality: AggregationTemporality) -> Data {
    Data::Sum(Sum {
        data_points: vec![point],
        aggregation_temporality: temporality.into(),
        is_monotonic: true,
    })
}
