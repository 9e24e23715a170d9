//! Field tables for the OTLP messages, which drive validation, JSON conversion and the canonical encoding.

/// The tag bytes of the scalar fields of `AnyValue`.
pub mod tag {
    /// `string_value`
    pub const STRING: u8 = 1 << 3 | 2;
    /// `bool_value`
    pub const BOOL: u8 = 2 << 3;
    /// `int_value`
    pub const INT: u8 = 3 << 3;
    /// `double_value`
    pub const DOUBLE: u8 = 4 << 3 | 1;
}

/// Describes a protobuf message type.
pub struct MessageSchema {
    /// Name for error messages.
    pub name: &'static str,
    /// The known fields.
    pub fields: &'static [FieldSchema],
    /// Estimated memory use of one decoded message, in bytes.
    pub decoded_bytes: usize,
}

/// Describes a field of a message.
pub struct FieldSchema {
    /// The field number.
    pub number: u32,
    /// The lowerCamelCase name used in JSON.
    pub json_name: &'static str,
    /// The type of the field, or of its elements.
    pub kind: FieldKind,
    /// Whether the field is a list.
    pub repeated: bool,
}

/// The type of a field.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the other variants are named after protobuf's types")]
pub enum FieldKind {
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
    Message(&'static MessageSchema),
}

impl MessageSchema {
    /// Looks up a field by its number.
    #[must_use]
    #[inline]
    pub fn field_by_number(&self, number: u32) -> Option<&'static FieldSchema> {
        // Most tables are numbered from 1 without gaps.
        let by_position = self.fields.get((number as usize).wrapping_sub(1));
        let has_number = |field: &&FieldSchema| field.number == number;
        by_position.filter(has_number).or_else(|| self.fields.iter().find(has_number))
    }

    /// Looks up a field by its JSON name. As in the protobuf JSON mapping, the original field name is also
    /// accepted, such as `resource_spans` for `resourceSpans`.
    #[must_use]
    #[inline]
    pub fn field_by_json_name(&self, name: &str) -> Option<&'static FieldSchema> {
        let found = self.fields.iter().find(|field| field.json_name == name);
        found.or_else(|| {
            if name.contains('_') {
                self.fields.iter().find(|field| is_snake_case_of(name, field.json_name))
            } else {
                None
            }
        })
    }
}

/// Returns whether `snake` is the `snake_case` spelling of `camel`.
fn is_snake_case_of(snake: &str, camel: &str) -> bool {
    let mut expected = camel.chars().flat_map(|letter| {
        let underscore = letter.is_ascii_uppercase().then_some('_');
        underscore.into_iter().chain([letter.to_ascii_lowercase()])
    });
    snake.chars().all(|letter| expected.next() == Some(letter)) && expected.next().is_none()
}

const fn single(number: u32, json_name: &'static str, kind: FieldKind) -> FieldSchema {
    FieldSchema { number, json_name, kind, repeated: false }
}

const fn repeated(number: u32, json_name: &'static str, kind: FieldKind) -> FieldSchema {
    FieldSchema { number, json_name, kind, repeated: true }
}

macro_rules! message {
    ($name:ident, $decoded_bytes:literal, [$($field:expr),* $(,)?]) => {
        #[doc = concat!("The schema of the message `", stringify!($name), "`.")]
        pub static $name: MessageSchema = MessageSchema { name: stringify!($name), fields: &[$($field),*], decoded_bytes: $decoded_bytes };
    };
}

use FieldKind::{Bool, Bytes, Double, Enum, Fixed32, Fixed64, Id, Str, Varint, Zigzag};

const fn msg(message: &'static MessageSchema) -> FieldKind {
    FieldKind::Message(message)
}

const TEMPORALITY: FieldKind = Enum(&[
    ("AGGREGATION_TEMPORALITY_UNSPECIFIED", 0),
    ("AGGREGATION_TEMPORALITY_DELTA", 1),
    ("AGGREGATION_TEMPORALITY_CUMULATIVE", 2),
]);
const SPAN_KIND: FieldKind = Enum(&[
    ("SPAN_KIND_UNSPECIFIED", 0),
    ("SPAN_KIND_INTERNAL", 1),
    ("SPAN_KIND_SERVER", 2),
    ("SPAN_KIND_CLIENT", 3),
    ("SPAN_KIND_PRODUCER", 4),
    ("SPAN_KIND_CONSUMER", 5),
]);
const SEVERITY: FieldKind = Enum(&[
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
const STATUS_CODE: FieldKind =
    Enum(&[("STATUS_CODE_UNSET", 0), ("STATUS_CODE_OK", 1), ("STATUS_CODE_ERROR", 2)]);

message!(
    ANY_VALUE,
    40,
    [
        single(1, "stringValue", Str),
        single(2, "boolValue", Bool),
        single(3, "intValue", Varint),
        single(4, "doubleValue", Double),
        single(5, "arrayValue", msg(&ARRAY_VALUE)),
        single(6, "kvlistValue", msg(&KEY_VALUE_LIST)),
        single(7, "bytesValue", Bytes),
    ]
);
message!(ARRAY_VALUE, 24, [repeated(1, "values", msg(&ANY_VALUE))]);
message!(KEY_VALUE_LIST, 24, [repeated(1, "values", msg(&KEY_VALUE))]);
message!(
    KEY_VALUE,
    64,
    [single(1, "key", Str), single(2, "value", msg(&ANY_VALUE)), single(3, "keyStrindex", Varint)]
);
message!(
    SCOPE,
    96,
    [
        single(1, "name", Str),
        single(2, "version", Str),
        repeated(3, "attributes", msg(&KEY_VALUE)),
        single(4, "droppedAttributesCount", Varint),
    ]
);
message!(
    ENTITY_REF,
    96,
    [
        single(1, "schemaUrl", Str),
        single(2, "type", Str),
        repeated(3, "idKeys", Str),
        repeated(4, "descriptionKeys", Str),
    ]
);
message!(
    RESOURCE,
    64,
    [
        repeated(1, "attributes", msg(&KEY_VALUE)),
        single(2, "droppedAttributesCount", Varint),
        repeated(3, "entityRefs", msg(&ENTITY_REF)),
    ]
);

message!(METRICS_REQUEST, 24, [repeated(1, "resourceMetrics", msg(&RESOURCE_METRICS))]);
message!(
    RESOURCE_METRICS,
    128,
    [
        single(1, "resource", msg(&RESOURCE)),
        repeated(2, "scopeMetrics", msg(&SCOPE_METRICS)),
        single(3, "schemaUrl", Str),
    ]
);
message!(
    SCOPE_METRICS,
    160,
    [single(1, "scope", msg(&SCOPE)), repeated(2, "metrics", msg(&METRIC)), single(3, "schemaUrl", Str),]
);
message!(
    METRIC,
    160,
    [
        single(1, "name", Str),
        single(2, "description", Str),
        single(3, "unit", Str),
        single(5, "gauge", msg(&GAUGE)),
        single(7, "sum", msg(&SUM)),
        single(9, "histogram", msg(&HISTOGRAM)),
        single(10, "exponentialHistogram", msg(&EXPONENTIAL_HISTOGRAM)),
        single(11, "summary", msg(&SUMMARY)),
        repeated(12, "metadata", msg(&KEY_VALUE)),
    ]
);
message!(GAUGE, 24, [repeated(1, "dataPoints", msg(&NUMBER_POINT))]);
message!(
    SUM,
    32,
    [
        repeated(1, "dataPoints", msg(&NUMBER_POINT)),
        single(2, "aggregationTemporality", TEMPORALITY),
        single(3, "isMonotonic", Bool),
    ]
);
message!(
    HISTOGRAM,
    32,
    [repeated(1, "dataPoints", msg(&HISTOGRAM_POINT)), single(2, "aggregationTemporality", TEMPORALITY),]
);
message!(
    EXPONENTIAL_HISTOGRAM,
    32,
    [repeated(1, "dataPoints", msg(&EXPONENTIAL_POINT)), single(2, "aggregationTemporality", TEMPORALITY),]
);
message!(SUMMARY, 24, [repeated(1, "dataPoints", msg(&SUMMARY_POINT))]);
// The size of a data point includes the series and the sample that it becomes.
message!(
    NUMBER_POINT,
    300,
    [
        repeated(7, "attributes", msg(&KEY_VALUE)),
        single(2, "startTimeUnixNano", Fixed64),
        single(3, "timeUnixNano", Fixed64),
        single(4, "asDouble", Double),
        single(6, "asInt", Fixed64),
        repeated(5, "exemplars", msg(&EXEMPLAR)),
        single(8, "flags", Varint),
    ]
);
message!(
    HISTOGRAM_POINT,
    600,
    [
        repeated(9, "attributes", msg(&KEY_VALUE)),
        single(2, "startTimeUnixNano", Fixed64),
        single(3, "timeUnixNano", Fixed64),
        single(4, "count", Fixed64),
        single(5, "sum", Double),
        repeated(6, "bucketCounts", Fixed64),
        repeated(7, "explicitBounds", Double),
        repeated(8, "exemplars", msg(&EXEMPLAR)),
        single(10, "flags", Varint),
        single(11, "min", Double),
        single(12, "max", Double),
    ]
);
message!(
    EXPONENTIAL_POINT,
    600,
    [
        repeated(1, "attributes", msg(&KEY_VALUE)),
        single(2, "startTimeUnixNano", Fixed64),
        single(3, "timeUnixNano", Fixed64),
        single(4, "count", Fixed64),
        single(5, "sum", Double),
        single(6, "scale", Zigzag),
        single(7, "zeroCount", Fixed64),
        single(8, "positive", msg(&BUCKETS)),
        single(9, "negative", msg(&BUCKETS)),
        single(10, "flags", Varint),
        repeated(11, "exemplars", msg(&EXEMPLAR)),
        single(12, "min", Double),
        single(13, "max", Double),
        single(14, "zeroThreshold", Double),
    ]
);
message!(BUCKETS, 32, [single(1, "offset", Zigzag), repeated(2, "bucketCounts", Varint)]);
message!(
    SUMMARY_POINT,
    600,
    [
        repeated(7, "attributes", msg(&KEY_VALUE)),
        single(2, "startTimeUnixNano", Fixed64),
        single(3, "timeUnixNano", Fixed64),
        single(4, "count", Fixed64),
        single(5, "sum", Double),
        repeated(6, "quantileValues", msg(&QUANTILE)),
        single(8, "flags", Varint),
    ]
);
message!(QUANTILE, 300, [single(1, "quantile", Double), single(2, "value", Double)]);
message!(
    EXEMPLAR,
    200,
    [
        repeated(7, "filteredAttributes", msg(&KEY_VALUE)),
        single(2, "timeUnixNano", Fixed64),
        single(3, "asDouble", Double),
        single(6, "asInt", Fixed64),
        single(4, "spanId", Id),
        single(5, "traceId", Id),
    ]
);

message!(TRACES_REQUEST, 24, [repeated(1, "resourceSpans", msg(&RESOURCE_SPANS))]);
message!(
    RESOURCE_SPANS,
    64,
    [
        single(1, "resource", msg(&RESOURCE)),
        repeated(2, "scopeSpans", msg(&SCOPE_SPANS)),
        single(3, "schemaUrl", Str),
    ]
);
message!(
    SCOPE_SPANS,
    64,
    [single(1, "scope", msg(&SCOPE)), repeated(2, "spans", msg(&SPAN)), single(3, "schemaUrl", Str),]
);
message!(
    SPAN,
    320,
    [
        single(1, "traceId", Id),
        single(2, "spanId", Id),
        single(3, "traceState", Str),
        single(4, "parentSpanId", Id),
        single(5, "name", Str),
        single(6, "kind", SPAN_KIND),
        single(7, "startTimeUnixNano", Fixed64),
        single(8, "endTimeUnixNano", Fixed64),
        repeated(9, "attributes", msg(&KEY_VALUE)),
        single(10, "droppedAttributesCount", Varint),
        repeated(11, "events", msg(&EVENT)),
        single(12, "droppedEventsCount", Varint),
        repeated(13, "links", msg(&LINK)),
        single(14, "droppedLinksCount", Varint),
        single(15, "status", msg(&STATUS)),
        single(16, "flags", Fixed32),
    ]
);
message!(
    EVENT,
    80,
    [
        single(1, "timeUnixNano", Fixed64),
        single(2, "name", Str),
        repeated(3, "attributes", msg(&KEY_VALUE)),
        single(4, "droppedAttributesCount", Varint),
    ]
);
message!(
    LINK,
    112,
    [
        single(1, "traceId", Id),
        single(2, "spanId", Id),
        single(3, "traceState", Str),
        repeated(4, "attributes", msg(&KEY_VALUE)),
        single(5, "droppedAttributesCount", Varint),
        single(6, "flags", Fixed32),
    ]
);
message!(STATUS, 32, [single(2, "message", Str), single(3, "code", STATUS_CODE)]);

message!(LOGS_REQUEST, 24, [repeated(1, "resourceLogs", msg(&RESOURCE_LOGS))]);
message!(
    RESOURCE_LOGS,
    64,
    [
        single(1, "resource", msg(&RESOURCE)),
        repeated(2, "scopeLogs", msg(&SCOPE_LOGS)),
        single(3, "schemaUrl", Str),
    ]
);
message!(
    SCOPE_LOGS,
    64,
    [
        single(1, "scope", msg(&SCOPE)),
        repeated(2, "logRecords", msg(&LOG_RECORD)),
        single(3, "schemaUrl", Str),
    ]
);
message!(
    LOG_RECORD,
    320,
    [
        single(1, "timeUnixNano", Fixed64),
        single(11, "observedTimeUnixNano", Fixed64),
        single(2, "severityNumber", SEVERITY),
        single(3, "severityText", Str),
        single(5, "body", msg(&ANY_VALUE)),
        repeated(6, "attributes", msg(&KEY_VALUE)),
        single(7, "droppedAttributesCount", Varint),
        single(8, "flags", Fixed32),
        single(9, "traceId", Id),
        single(10, "spanId", Id),
        single(12, "eventName", Str),
    ]
);
