//! Exposes stored span records to the TraceQL evaluator.

use std::mem::discriminant;

use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value as Any};
use prost::Message;
use smallvec::SmallVec;
use tricord_model::duration::format_go_duration;
use tricord_model::{SpanRecord, TraceId, span_weight};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::spans::{AttributeValues, SERVICE_NAME, SpanHeader, SpanSource};
use tricord_traceql::value::{Kind, Status, Value};

use super::super::to_int;
use super::batch_columns::stored_scope;
use super::tag_values::TagConverter;
use super::view::{self, RawAttribute, ScalarValue, ScalarValues, span};

/// The span records of one trace, or a single span.
pub(super) struct RecordSpans<'a>(pub(super) &'a [SpanRecord]);

pub(super) fn span_id_value(bytes: &[u8]) -> Value<'static> {
    Value::Text(hex::encode(bytes).into())
}

/// Formats a trace ID as hex without leading zeros.
pub(super) fn trace_id_value(bytes: &[u8]) -> Value<'static> {
    Value::Text(hex::encode(bytes).trim_start_matches('0').to_owned().into())
}

/// Returns the value of an intrinsic if the trace ID and the span header determine it.
pub(super) fn intrinsic_from_header(
    trace_id: &TraceId,
    header: &SpanHeader,
    field: Intrinsic,
) -> Option<Value<'static>> {
    Some(match field {
        Intrinsic::Duration => Value::Duration(to_int(header.end_ns.saturating_sub(header.start_ns))),
        Intrinsic::SpanId => span_id_value(&header.id),
        Intrinsic::ParentId => span_id_value(&header.parent_id),
        Intrinsic::TraceId => trace_id_value(&trace_id.0),
        Intrinsic::StartTime => Value::Int(to_int(header.start_ns)),
        Intrinsic::EndTime => Value::Int(to_int(header.end_ns)),
        _ => return None,
    })
}

/// Returns the parent ID of a span, which is all zeros if it is missing or invalid.
pub(super) fn parent_id(record: &SpanRecord) -> [u8; 8] {
    span::parent(&record.span).and_then(|id| id.try_into().ok()).unwrap_or_default()
}

/// Returns the time from the start of a span to an event, in nanoseconds.
pub(super) fn time_since_start(event_ns: u64, start_ns: u64) -> i64 {
    (i128::from(event_ns) - i128::from(start_ns)).clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Decodes an `AnyValue`. Maps and byte strings yield no values because TraceQL cannot compare them.
pub(super) fn decode_any_value(any_value: &[u8]) -> AttributeValues<'_> {
    let mut scalars = ScalarValues::new();
    view::push_scalars(any_value, &mut scalars);
    let value = |scalar| match scalar {
        ScalarValue::Text(text) => Some(Value::text(text)),
        ScalarValue::Int(number) => Some(Value::Int(number)),
        ScalarValue::Float(number) => Some(Value::Float(number)),
        ScalarValue::Bool(flag) => Some(Value::Bool(flag)),
        ScalarValue::Other(_) => None,
    };
    let items: SmallVec<[Value<'_>; 1]> = scalars.into_iter().filter_map(value).collect();
    // OTLP arrays must be homogeneous. A mixed array matches nothing.
    if items.windows(2).any(|pair| discriminant(&pair[0]) != discriminant(&pair[1])) {
        return AttributeValues::default();
    }
    // An array with one element is treated as a scalar.
    AttributeValues { is_list: items.len() > 1, items }
}

/// Returns the values of the attribute `key` in a protobuf message, if it is present.
fn find_attribute<'a>(message: &'a [u8], field_number: u32, key: &str) -> Option<AttributeValues<'a>> {
    view::attributes(message, field_number)
        .find(|attribute| attribute.key == key)
        .map(|found| decode_any_value(found.value))
}

impl RecordSpans<'_> {
    fn event_or_link(&self, span: usize, scope: Scope, member: usize) -> &[u8] {
        let list_field = if scope == Scope::Event { span::EVENTS } else { span::LINKS };
        view::messages(&self.0[span].span, list_field).nth(member).unwrap_or_default()
    }

    /// Iterates over the attributes that a span has in a scope, or that one of its events or links has.
    fn attributes(&self, span: usize, scope: Scope, member: usize) -> impl Iterator<Item = RawAttribute<'_>> {
        let record = &self.0[span];
        let message = match scope {
            Scope::Any | Scope::Span => &record.span[..],
            Scope::Resource => &record.resource[..],
            Scope::Instrumentation => &record.scope[..],
            Scope::Event | Scope::Link => self.event_or_link(span, scope, member),
        };
        view::attributes(message, stored_scope(scope).field_number())
    }

    /// Returns the first encoded `KeyValue` that a span has for a key.
    pub(super) fn first_key_value(&self, span: usize, scope: Scope, key: &str) -> Option<Vec<u8>> {
        let count =
            if matches!(scope, Scope::Event | Scope::Link) { self.member_count(span, scope) } else { 1 };
        let mut attributes = (0..count).flat_map(|member| self.attributes(span, scope, member));
        attributes.find(|attribute| attribute.key == key).map(|found| found.key_value.to_vec())
    }

    fn intrinsic(&self, index: usize, field: Intrinsic, member: usize) -> Value<'_> {
        let record = &self.0[index];
        let bytes: &[u8] = &record.span;
        match field {
            Intrinsic::Duration => Value::Duration(to_int(record.end_ns.saturating_sub(record.start_ns))),
            Intrinsic::Name => Value::text(span::name(bytes)),
            Intrinsic::Status => Value::Status(Status::of_number(span::status_number(bytes))),
            Intrinsic::StatusMessage => Value::text(span::status_message(bytes)),
            Intrinsic::Kind => Value::Kind(Kind::of_number(span::kind_number(bytes))),
            Intrinsic::SpanId => span_id_value(&record.span_id),
            Intrinsic::ParentId => span_id_value(&self.header(index).parent_id),
            Intrinsic::TraceId => trace_id_value(&record.trace_id.0),
            Intrinsic::EventName => {
                Value::text(view::text(self.event_or_link(index, Scope::Event, member), 2))
            }
            Intrinsic::EventTimeSinceStart => {
                let event_ns = view::number(self.event_or_link(index, Scope::Event, member), 1);
                Value::Duration(time_since_start(event_ns, record.start_ns))
            }
            Intrinsic::LinkTraceId => {
                trace_id_value(view::bytes(self.event_or_link(index, Scope::Link, member), 1))
            }
            Intrinsic::LinkSpanId => {
                span_id_value(view::bytes(self.event_or_link(index, Scope::Link, member), 2))
            }
            Intrinsic::LinkState => {
                Value::text(view::text(self.event_or_link(index, Scope::Link, member), 3))
            }
            Intrinsic::EventTime => {
                Value::Int(to_int(view::number(self.event_or_link(index, Scope::Event, member), 1)))
            }
            Intrinsic::StartTime => Value::Int(to_int(record.start_ns)),
            Intrinsic::EndTime => Value::Int(to_int(record.end_ns)),
            Intrinsic::TraceState => Value::text(span::trace_state(bytes)),
            Intrinsic::ResourceSchema => Value::text(&record.resource_schema_url),
            Intrinsic::ScopeSchema => Value::text(&record.scope_schema_url),
            Intrinsic::ScopeName | Intrinsic::ScopeVersion => scope_field(field, &record.scope),
            // These intrinsics are computed from the trace tree.
            Intrinsic::ChildCount
            | Intrinsic::TraceDuration
            | Intrinsic::RootName
            | Intrinsic::RootService
            | Intrinsic::NestedSetLeft
            | Intrinsic::NestedSetRight
            | Intrinsic::NestedSetParent => Value::Nil,
        }
    }
}

impl SpanSource for RecordSpans<'_> {
    fn span_count(&self) -> usize {
        self.0.len()
    }

    fn header(&self, span: usize) -> SpanHeader {
        let record = &self.0[span];
        let kind = span::kind_number(&record.span);
        SpanHeader {
            id: record.span_id,
            parent_id: parent_id(record),
            is_server: kind == 2,
            is_client: kind == 3,
            start_ns: record.start_ns,
            end_ns: record.end_ns,
        }
    }

    fn member_count(&self, span: usize, scope: Scope) -> usize {
        let list_field = if scope == Scope::Event { span::EVENTS } else { span::LINKS };
        view::messages(&self.0[span].span, list_field).count()
    }

    fn values(&self, index: usize, requested: &Attribute, member: usize) -> AttributeValues<'_> {
        let record = &self.0[index];
        let (scope, key) = match requested {
            Attribute::Intrinsic(field) => return self.intrinsic(index, *field, member).into(),
            Attribute::Named(scope, key) => (*scope, key.as_str()),
            Attribute::Tag(tag) => {
                let found = self.attributes(index, tag.scope, member).filter(|found| found.key == tag.key);
                return TagConverter::new(tag).convert_encoded(found.map(|found| found.value));
            }
            // Parent attributes are resolved through the trace tree.
            Attribute::OfParent(_) => return AttributeValues::default(),
        };

        let found = match scope {
            Scope::Any => find_attribute(&record.span, span::ATTRIBUTES, key)
                .or_else(|| find_attribute(&record.resource, view::RESOURCE_ATTRIBUTES, key)),
            Scope::Span => find_attribute(&record.span, span::ATTRIBUTES, key),
            Scope::Resource => return context_values(scope, key, &record.resource),
            Scope::Instrumentation => return context_values(scope, key, &record.scope),
            Scope::Event => {
                find_attribute(self.event_or_link(index, scope, member), view::EVENT_ATTRIBUTES, key)
            }
            Scope::Link => {
                find_attribute(self.event_or_link(index, scope, member), view::LINK_ATTRIBUTES, key)
            }
        };
        found.unwrap_or_default()
    }

    fn attribute_names(&self, index: usize, scope: Scope) -> Vec<&str> {
        match scope {
            Scope::Event | Scope::Link => Vec::new(),
            _ => self.attributes(index, scope, 0).map(|attribute| attribute.key).collect(),
        }
    }

    fn weight(&self, span: usize) -> u64 {
        let record = &self.0[span];
        span_weight(&record.trace_id, span::trace_state(&record.span))
    }
}

/// Returns an attribute of a resource or instrumentation scope.
pub(super) fn context_values<'a>(scope: Scope, key: &str, message: &'a [u8]) -> AttributeValues<'a> {
    match scope {
        // Every resource has a service name, which may be empty.
        Scope::Resource if key == SERVICE_NAME => Value::text(view::service(message)).into(),
        Scope::Resource | Scope::Any => {
            find_attribute(message, view::RESOURCE_ATTRIBUTES, key).unwrap_or_default()
        }
        _ => find_attribute(message, view::SCOPE_ATTRIBUTES, key).unwrap_or_default(),
    }
}

/// Returns the name or version of an instrumentation scope.
pub(super) fn scope_field(field: Intrinsic, scope: &[u8]) -> Value<'_> {
    Value::text(view::text(scope, if field == Intrinsic::ScopeName { 1 } else { 2 }))
}

fn to_any_value(value: &Value<'_>) -> AnyValue {
    let value = match value {
        Value::Nil => Any::StringValue("nil".to_owned()),
        Value::Bool(flag) => Any::BoolValue(*flag),
        Value::Int(number) => Any::IntValue(*number),
        Value::Float(number) => Any::DoubleValue(*number),
        Value::Duration(nanos) => Any::StringValue(format_go_duration(*nanos)),
        Value::Text(text) => Any::StringValue(text.clone().into_owned()),
        Value::Status(status) => Any::StringValue(status.as_str().to_owned()),
        Value::Kind(kind) => Any::StringValue(kind.as_str().to_owned()),
    };
    AnyValue { value: Some(value) }
}

/// Encodes an attribute as an OTLP `KeyValue` for a query result.
pub(super) fn encode_key_value(key: &str, values: &AttributeValues<'_>) -> Vec<u8> {
    let value = match values.items.as_slice() {
        [value] => to_any_value(value),
        items => {
            let values = items.iter().map(to_any_value).collect();
            AnyValue { value: Some(Any::ArrayValue(ArrayValue { values })) }
        }
    };
    KeyValue { key: key.to_owned(), value: Some(value), ..KeyValue::default() }.encode_to_vec()
}
