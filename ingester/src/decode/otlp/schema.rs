//! Field tables for the OTLP messages, which drive validation and JSON conversion.

use super::super::Allowance;

/// Describes a protobuf message type.
pub(super) struct Message {
    /// Name for error messages.
    pub(super) name: &'static str,
    /// The known fields.
    pub(super) fields: &'static [Field],
    /// Estimated memory use of one decoded message, in bytes.
    pub(super) cost: usize,
}

/// Describes a field of a message.
pub(super) struct Field {
    pub(super) number: u32,
    /// The lowerCamelCase name used in JSON.
    pub(super) json: &'static str,
    pub(super) kind: Kind,
    pub(super) repeated: bool,
}

/// The type of a field.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Str,
    /// Base64 in JSON.
    Bytes,
    /// A trace or span ID: bytes that OTLP JSON encodes as hex.
    Id,
    Bool,
    /// Any of int32, uint32, int64, uint64.
    Varint,
    /// sint32.
    Zigzag,
    /// fixed64 or sfixed64.
    Fixed64,
    Fixed32,
    Double,
    /// A number. Some clients send the value's name instead.
    Enum(&'static [(&'static str, u64)]),
    Message(&'static Message),
}

impl Message {
    pub(super) fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.number == number)
    }

    /// Looks up a field by its JSON name. As in the protobuf JSON mapping, the original field name is also
    /// accepted, such as `resource_spans` for `resourceSpans`.
    pub(super) fn named(&self, name: &str) -> Option<&'static Field> {
        let found = self.fields.iter().find(|field| field.json == name);
        found.or_else(|| match name.contains('_') {
            true => self.fields.iter().find(|field| is_snake_of(name, field.json)),
            false => None,
        })
    }

    pub(super) fn pay(&self, allowance: &mut Allowance) -> Result<(), crate::error::Error> {
        allowance.charge(self.cost)
    }
}

/// Returns whether `snake` is the `snake_case` spelling of `camel`.
fn is_snake_of(snake: &str, camel: &str) -> bool {
    let mut expected = camel.chars().flat_map(|letter| {
        let underscore = letter.is_ascii_uppercase().then_some('_');
        underscore.into_iter().chain([letter.to_ascii_lowercase()])
    });
    snake.chars().all(|letter| expected.next() == Some(letter)) && expected.next().is_none()
}

const fn one(number: u32, json: &'static str, kind: Kind) -> Field {
    Field { number, json, kind, repeated: false }
}

const fn many(number: u32, json: &'static str, kind: Kind) -> Field {
    Field { number, json, kind, repeated: true }
}

macro_rules! message {
    ($name:ident, $cost:literal, [$($field:expr),* $(,)?]) => {
        pub(super) static $name: Message = Message { name: stringify!($name), fields: &[$($field),*], cost: $cost };
    };
}

use Kind::{Bool, Bytes, Double, Enum, Fixed32, Fixed64, Id, Str, Varint, Zigzag};

const fn msg(message: &'static Message) -> Kind {
    Kind::Message(message)
}

const TEMPORALITY: Kind = Enum(&[
    ("AGGREGATION_TEMPORALITY_UNSPECIFIED", 0),
    ("AGGREGATION_TEMPORALITY_DELTA", 1),
    ("AGGREGATION_TEMPORALITY_CUMULATIVE", 2),
]);
const SPAN_KIND: Kind = Enum(&[
    ("SPAN_KIND_UNSPECIFIED", 0),
    ("SPAN_KIND_INTERNAL", 1),
    ("SPAN_KIND_SERVER", 2),
    ("SPAN_KIND_CLIENT", 3),
    ("SPAN_KIND_PRODUCER", 4),
    ("SPAN_KIND_CONSUMER", 5),
]);
const SEVERITY: Kind = Enum(&[
    ("SEVERITY_NUMBER_UNSPECIFIED", 0),
    ("SEVERITY_NUMBER_TRACE", 1),
    ("SEVERITY_NUMBER_TRACE2", 2),
    ("SEVERITY_NUMBER_TRACE3", 3),
    ("SEVERITY_NUMBER_TRACE4", 4),
    ("SEVERITY_NUMBER_DEBUG", 5),
    ("SEVERITY_NUMBER_DEBUG2", 6),
    ("SEVERITY_NUMBER_DEBUG3", 7),
    ("SEVERITY_NUMBER_DEBUG4", 8),
    ("SEVERITY_NUMBER_INFO", 9),
    ("SEVERITY_NUMBER_INFO2", 10),
    ("SEVERITY_NUMBER_INFO3", 11),
    ("SEVERITY_NUMBER_INFO4", 12),
    ("SEVERITY_NUMBER_WARN", 13),
    ("SEVERITY_NUMBER_WARN2", 14),
    ("SEVERITY_NUMBER_WARN3", 15),
    ("SEVERITY_NUMBER_WARN4", 16),
    ("SEVERITY_NUMBER_ERROR", 17),
    ("SEVERITY_NUMBER_ERROR2", 18),
    ("SEVERITY_NUMBER_ERROR3", 19),
    ("SEVERITY_NUMBER_ERROR4", 20),
    ("SEVERITY_NUMBER_FATAL", 21),
    ("SEVERITY_NUMBER_FATAL2", 22),
    ("SEVERITY_NUMBER_FATAL3", 23),
    ("SEVERITY_NUMBER_FATAL4", 24),
]);
const STATUS_CODE: Kind = Enum(&[("STATUS_CODE_UNSET", 0), ("STATUS_CODE_OK", 1), ("STATUS_CODE_ERROR", 2)]);

message!(
    ANY_VALUE,
    40,
    [
        one(1, "stringValue", Str),
        one(2, "boolValue", Bool),
        one(3, "intValue", Varint),
        one(4, "doubleValue", Double),
        one(5, "arrayValue", msg(&ARRAY_VALUE)),
        one(6, "kvlistValue", msg(&KEY_VALUE_LIST)),
        one(7, "bytesValue", Bytes),
    ]
);
message!(ARRAY_VALUE, 24, [many(1, "values", msg(&ANY_VALUE))]);
message!(KEY_VALUE_LIST, 24, [many(1, "values", msg(&KEY_VALUE))]);
message!(
    KEY_VALUE,
    64,
    [one(1, "key", Str), one(2, "value", msg(&ANY_VALUE)), one(3, "keyStrindex", Varint)]
);
message!(
    SCOPE,
    96,
    [
        one(1, "name", Str),
        one(2, "version", Str),
        many(3, "attributes", msg(&KEY_VALUE)),
        one(4, "droppedAttributesCount", Varint),
    ]
);
message!(
    ENTITY_REF,
    96,
    [one(1, "schemaUrl", Str), one(2, "type", Str), many(3, "idKeys", Str), many(4, "descriptionKeys", Str),]
);
message!(
    RESOURCE,
    64,
    [
        many(1, "attributes", msg(&KEY_VALUE)),
        one(2, "droppedAttributesCount", Varint),
        many(3, "entityRefs", msg(&ENTITY_REF)),
    ]
);

message!(METRICS_REQUEST, 24, [many(1, "resourceMetrics", msg(&RESOURCE_METRICS))]);
message!(
    RESOURCE_METRICS,
    128,
    [
        one(1, "resource", msg(&RESOURCE)),
        many(2, "scopeMetrics", msg(&SCOPE_METRICS)),
        one(3, "schemaUrl", Str),
    ]
);
message!(
    SCOPE_METRICS,
    160,
    [one(1, "scope", msg(&SCOPE)), many(2, "metrics", msg(&METRIC)), one(3, "schemaUrl", Str),]
);
message!(
    METRIC,
    160,
    [
        one(1, "name", Str),
        one(2, "description", Str),
        one(3, "unit", Str),
        one(5, "gauge", msg(&GAUGE)),
        one(7, "sum", msg(&SUM)),
        one(9, "histogram", msg(&HISTOGRAM)),
        one(10, "exponentialHistogram", msg(&EXPONENTIAL_HISTOGRAM)),
        one(11, "summary", msg(&SUMMARY)),
        many(12, "metadata", msg(&KEY_VALUE)),
    ]
);
message!(GAUGE, 24, [many(1, "dataPoints", msg(&NUMBER_POINT))]);
message!(
    SUM,
    32,
    [
        many(1, "dataPoints", msg(&NUMBER_POINT)),
        one(2, "aggregationTemporality", TEMPORALITY),
        one(3, "isMonotonic", Bool),
    ]
);
message!(
    HISTOGRAM,
    32,
    [many(1, "dataPoints", msg(&HISTOGRAM_POINT)), one(2, "aggregationTemporality", TEMPORALITY),]
);
message!(
    EXPONENTIAL_HISTOGRAM,
    32,
    [many(1, "dataPoints", msg(&EXPONENTIAL_POINT)), one(2, "aggregationTemporality", TEMPORALITY),]
);
message!(SUMMARY, 24, [many(1, "dataPoints", msg(&SUMMARY_POINT))]);
// The cost of a data point includes the series and the sample that it becomes.
message!(
    NUMBER_POINT,
    300,
    [
        many(7, "attributes", msg(&KEY_VALUE)),
        one(2, "startTimeUnixNano", Fixed64),
        one(3, "timeUnixNano", Fixed64),
        one(4, "asDouble", Double),
        one(6, "asInt", Fixed64),
        many(5, "exemplars", msg(&EXEMPLAR)),
        one(8, "flags", Varint),
    ]
);
message!(
    HISTOGRAM_POINT,
    600,
    [
        many(9, "attributes", msg(&KEY_VALUE)),
        one(2, "startTimeUnixNano", Fixed64),
        one(3, "timeUnixNano", Fixed64),
        one(4, "count", Fixed64),
        one(5, "sum", Double),
        many(6, "bucketCounts", Fixed64),
        many(7, "explicitBounds", Double),
        many(8, "exemplars", msg(&EXEMPLAR)),
        one(10, "flags", Varint),
        one(11, "min", Double),
        one(12, "max", Double),
    ]
);
message!(
    EXPONENTIAL_POINT,
    600,
    [
        many(1, "attributes", msg(&KEY_VALUE)),
        one(2, "startTimeUnixNano", Fixed64),
        one(3, "timeUnixNano", Fixed64),
        one(4, "count", Fixed64),
        one(5, "sum", Double),
        one(6, "scale", Zigzag),
        one(7, "zeroCount", Fixed64),
        one(8, "positive", msg(&BUCKETS)),
        one(9, "negative", msg(&BUCKETS)),
        one(10, "flags", Varint),
        many(11, "exemplars", msg(&EXEMPLAR)),
        one(12, "min", Double),
        one(13, "max", Double),
        one(14, "zeroThreshold", Double),
    ]
);
message!(BUCKETS, 32, [one(1, "offset", Zigzag), many(2, "bucketCounts", Varint)]);
message!(
    SUMMARY_POINT,
    600,
    [
        many(7, "attributes", msg(&KEY_VALUE)),
        one(2, "startTimeUnixNano", Fixed64),
        one(3, "timeUnixNano", Fixed64),
        one(4, "count", Fixed64),
        one(5, "sum", Double),
        many(6, "quantileValues", msg(&QUANTILE)),
        one(8, "flags", Varint),
    ]
);
message!(QUANTILE, 300, [one(1, "quantile", Double), one(2, "value", Double)]);
message!(
    EXEMPLAR,
    200,
    [
        many(7, "filteredAttributes", msg(&KEY_VALUE)),
        one(2, "timeUnixNano", Fixed64),
        one(3, "asDouble", Double),
        one(6, "asInt", Fixed64),
        one(4, "spanId", Id),
        one(5, "traceId", Id),
    ]
);

message!(TRACES_REQUEST, 24, [many(1, "resourceSpans", msg(&RESOURCE_SPANS))]);
message!(
    RESOURCE_SPANS,
    64,
    [one(1, "resource", msg(&RESOURCE)), many(2, "scopeSpans", msg(&SCOPE_SPANS)), one(3, "schemaUrl", Str),]
);
message!(
    SCOPE_SPANS,
    64,
    [one(1, "scope", msg(&SCOPE)), many(2, "spans", msg(&SPAN)), one(3, "schemaUrl", Str),]
);
message!(
    SPAN,
    320,
    [
        one(1, "traceId", Id),
        one(2, "spanId", Id),
        one(3, "traceState", Str),
        one(4, "parentSpanId", Id),
        one(16, "flags", Fixed32),
        one(5, "name", Str),
        one(6, "kind", SPAN_KIND),
        one(7, "startTimeUnixNano", Fixed64),
        one(8, "endTimeUnixNano", Fixed64),
        many(9, "attributes", msg(&KEY_VALUE)),
        one(10, "droppedAttributesCount", Varint),
        many(11, "events", msg(&EVENT)),
        one(12, "droppedEventsCount", Varint),
        many(13, "links", msg(&LINK)),
        one(14, "droppedLinksCount", Varint),
        one(15, "status", msg(&STATUS)),
    ]
);
message!(
    EVENT,
    80,
    [
        one(1, "timeUnixNano", Fixed64),
        one(2, "name", Str),
        many(3, "attributes", msg(&KEY_VALUE)),
        one(4, "droppedAttributesCount", Varint),
    ]
);
message!(
    LINK,
    112,
    [
        one(1, "traceId", Id),
        one(2, "spanId", Id),
        one(3, "traceState", Str),
        many(4, "attributes", msg(&KEY_VALUE)),
        one(5, "droppedAttributesCount", Varint),
        one(6, "flags", Fixed32),
    ]
);
message!(STATUS, 32, [one(2, "message", Str), one(3, "code", STATUS_CODE)]);

message!(LOGS_REQUEST, 24, [many(1, "resourceLogs", msg(&RESOURCE_LOGS))]);
message!(
    RESOURCE_LOGS,
    64,
    [one(1, "resource", msg(&RESOURCE)), many(2, "scopeLogs", msg(&SCOPE_LOGS)), one(3, "schemaUrl", Str),]
);
message!(
    SCOPE_LOGS,
    64,
    [one(1, "scope", msg(&SCOPE)), many(2, "logRecords", msg(&LOG_RECORD)), one(3, "schemaUrl", Str),]
);
message!(
    LOG_RECORD,
    320,
    [
        one(1, "timeUnixNano", Fixed64),
        one(11, "observedTimeUnixNano", Fixed64),
        one(2, "severityNumber", SEVERITY),
        one(3, "severityText", Str),
        one(5, "body", msg(&ANY_VALUE)),
        many(6, "attributes", msg(&KEY_VALUE)),
        one(7, "droppedAttributesCount", Varint),
        one(8, "flags", Fixed32),
        one(9, "traceId", Id),
        one(10, "spanId", Id),
        one(12, "eventName", Str),
    ]
);
