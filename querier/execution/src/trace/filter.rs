//! Matches spans and traces against search conditions, and extracts the fields that the conditions refer to.

use tricord_fragment::trace::{SpanCondition, SpanField, TraceSummary};
use tricord_model::row_list::{gather, intersect, retain_by, union};
use tricord_model::{SpanRecord, with_regex_budget};
use tricord_storage as storage;
use tricord_storage::traces::{AttributeScope, CellValue, ColumnId, SpanBlock};
use tricord_traceql::value::format_duration;

use super::super::{Error, invalid, to_int};
use super::compare::CompiledCondition;
use super::records::time_since_start;
use super::view::{
    self, EVENT_ATTRIBUTES, LINK_ATTRIBUTES, RESOURCE_ATTRIBUTES, RawAttribute, SCOPE_ATTRIBUTES,
    ScalarValue, ScalarValues, span,
};

/// A conjunction of compiled search conditions.
pub(super) struct ConditionFilter {
    span_conditions: Vec<CompiledCondition>,
    trace_conditions: Vec<CompiledCondition>,
    /// The fields to return with each matching span.
    selected_fields: Vec<SpanField>,
}

/// Returns whether a field describes the entire trace instead of one span.
pub(super) fn is_trace_level(field: &SpanField) -> bool {
    matches!(field, SpanField::RootName | SpanField::RootServiceName | SpanField::TraceDuration)
}

impl ConditionFilter {
    /// Compiles `conditions`. `select` lists fields to return in addition to the fields in the conditions.
    ///
    /// # Errors
    /// Returns `Invalid` if a regular expression is malformed, is not a string, or exceeds the regex budget.
    pub(super) fn new(conditions: &[SpanCondition], select: &[SpanField]) -> Result<Self, Error> {
        let compiled = with_regex_budget(|| {
            conditions.iter().map(CompiledCondition::new).collect::<Result<Vec<_>, Error>>()
        });
        let compiled = compiled.map_err(|error| invalid(error.to_string()))??;
        let (trace_conditions, span_conditions) =
            compiled.into_iter().partition(|compiled| is_trace_level(&compiled.condition.field));
        let mut selected_fields = Vec::new();
        for field in conditions.iter().map(|condition| &condition.field).chain(select) {
            if !selected_fields.contains(field) {
                selected_fields.push(field.clone());
            }
        }
        Ok(Self { span_conditions, trace_conditions, selected_fields })
    }

    /// Returns whether a span attribute is needed to match a span or to return it.
    pub(super) fn reads_attribute(&self, key: &str) -> bool {
        self.selected_fields.iter().any(|field| {
            matches!(field, SpanField::Span(other) | SpanField::Any(other) | SpanField::Anywhere(other) if other == key)
        })
    }

    /// Removes the rows whose columns show that they do not satisfy a condition on a Jaeger tag.
    pub(super) fn narrow_rows(
        &self,
        block: &SpanBlock<'_>,
        mut rows: Vec<u32>,
    ) -> Result<Vec<u32>, storage::Error> {
        for compiled in self.span_conditions.iter().filter(|compiled| !compiled.matches(&[])) {
            let SpanField::Anywhere(key) = &compiled.condition.field else { continue };
            let wants_failures = key == "error" && !compiled.matches(&[ScalarValue::Bool(false)]);
            if rows.is_empty() || !(is_plain_tag(key) || wants_failures) {
                continue;
            }

            let mut selected = Vec::new();
            if wants_failures {
                selected = rows_where(block, ColumnId::StatusCode, &rows, &|code| code.number() == 2)?;
            }
            for scope in AttributeScope::ALL {
                let matches = |cell: CellValue<'_>| wants_failures || compiled.matches(&tag_values(cell));
                selected =
                    union(selected, &rows_where(block, ColumnId::Attribute(scope, key), &rows, &matches)?);
            }
            rows = selected;
        }
        Ok(rows)
    }

    /// Returns whether the span satisfies all span-level conditions.
    pub(super) fn span_matches(&self, record: &SpanRecord) -> bool {
        self.span_conditions
            .iter()
            .all(|compiled| compiled.matches(&field_values(&compiled.condition.field, record)))
    }

    /// Returns whether the trace satisfies all trace-level conditions.
    pub(super) fn trace_matches(&self, trace: &TraceSummary) -> bool {
        self.trace_conditions.iter().all(|compiled| {
            let mut values = ScalarValues::new();
            match compiled.condition.field {
                SpanField::RootName if !trace.root_name.is_empty() => {
                    values.push(ScalarValue::Text(&trace.root_name))
                }
                SpanField::RootServiceName if !trace.root_service.is_empty() => {
                    values.push(ScalarValue::Text(&trace.root_service));
                }
                SpanField::TraceDuration => values.push(ScalarValue::Int(to_int(trace.duration_ns))),
                _ => {}
            }
            compiled.matches(&values)
        })
    }

    /// Returns the selected fields of a span as encoded `KeyValue`s. The name and duration are omitted
    /// because `MatchedSpan` has dedicated fields for them.
    pub(super) fn selected_attributes(&self, record: &SpanRecord) -> Vec<Vec<u8>> {
        let mut out: Vec<Vec<u8>> = Vec::new();
        for field in &self.selected_fields {
            let intrinsic = match field {
                SpanField::Status => Some(("status", span::status(&record.span))),
                SpanField::Kind => Some(("kind", kind_name(&record.span))),
                SpanField::StatusMessage => Some(("statusMessage", span::status_message(&record.span))),
                SpanField::ScopeName => Some(("instrumentation:name", view::text(&record.scope, 1))),
                SpanField::ScopeVersion => Some(("instrumentation:version", view::text(&record.scope, 2))),
                _ => None,
            };
            let event_or_link_key = match field {
                SpanField::LinkTraceId => Some("link:traceID"),
                SpanField::LinkSpanId => Some("link:spanID"),
                SpanField::EventTimeSinceStart => Some("event:timeSinceStart"),
                _ => None,
            };

            let key_value = match (intrinsic, event_or_link_key) {
                (Some((key, value)), _) => Some(text_attribute(key, value)),
                (None, Some(key)) => self.first_match(field, record).map(|value| text_attribute(key, &value)),
                (None, None) => first_attribute(field, record).map(|found| found.key_value.to_vec()),
            };
            out.extend(key_value.filter(|key_value| !out.contains(key_value)));
        }
        out
    }

    /// Returns the first value of an event or link field that satisfies all conditions on that field. Falls
    /// back to the first value.
    fn first_match(&self, field: &SpanField, record: &SpanRecord) -> Option<String> {
        let values = field_values(field, record);
        let conditions: Vec<&CompiledCondition> =
            self.span_conditions.iter().filter(|compiled| compiled.condition.field == *field).collect();
        let is_match =
            |value: &&ScalarValue<'_>| conditions.iter().all(|compiled| compiled.matches(&[**value]));
        let found = values.iter().find(is_match).or(values.first())?;
        Some(match found {
            ScalarValue::Int(nanos) => format_duration(*nanos),
            other => other.to_string(),
        })
    }
}

/// Returns a superset of those of `rows` that have a value which `matches` accepts. Each distinct value is tested once.
fn rows_where(
    block: &SpanBlock<'_>,
    id: ColumnId<'_>,
    rows: &[u32],
    matches: &dyn Fn(CellValue<'_>) -> bool,
) -> Result<Vec<u32>, storage::Error> {
    let column = block.column(id)?;
    if column.value_count() == 1 {
        return Ok(Vec::new());
    }

    let is_match = |cell| cell != CellValue::Absent && (column.may_omit_values() || matches(cell));
    let ColumnId::Attribute(scope @ (AttributeScope::Event | AttributeScope::Link), _) = id else {
        let mut selected = rows.to_vec();
        retain_by(&mut selected, &column.map_rows(rows, is_match), |is_match| is_match);
        return Ok(selected);
    };

    let span_rows = block.member_rows(scope)?;
    let mut members = Vec::from_iter(0..span_rows.len() as u32);
    let passes = column.map_rows(&members, is_match);
    retain_by(&mut members, &passes, |is_match| is_match);

    let mut selected = gather(&span_rows, &members);
    selected.dedup();
    Ok(intersect(&selected, rows))
}

/// Returns the values that a Jaeger tag search finds in an attribute.
fn tag_values(cell: CellValue<'_>) -> ScalarValues<'_> {
    let mut values = ScalarValues::new();
    match cell {
        CellValue::Absent => {}
        CellValue::Text(text) => values.push(ScalarValue::Text(text)),
        CellValue::Int(number) => values.push(ScalarValue::Int(number)),
        CellValue::Float(number) => values.push(ScalarValue::Float(number)),
        CellValue::Bool(flag) => values.push(ScalarValue::Bool(flag)),
        CellValue::Bytes(any_value) => push_tag_values(any_value, &mut values),
    }
    values
}

fn push_tag_values<'a>(any_value: &'a [u8], out: &mut ScalarValues<'a>) {
    view::push_scalars(any_value, out);
    // Jaeger displays an array as one string, and users search for that string.
    out.extend(view::is_list(any_value).then_some(ScalarValue::Other(any_value)));
}

/// Returns the TraceQL name of the span's kind.
fn kind_name(bytes: &[u8]) -> &'static str {
    match span::kind(bytes) {
        "" => "unspecified",
        kind => kind,
    }
}

fn text_attribute(key: &str, value: &str) -> Vec<u8> {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
    use prost::Message;
    let value = AnyValue { value: Some(Value::StringValue(value.to_owned())) };
    KeyValue { key: key.to_owned(), value: Some(value), ..KeyValue::default() }.encode_to_vec()
}

/// Returns the first attribute that `field` refers to.
fn first_attribute<'a>(field: &'a SpanField, record: &'a SpanRecord) -> Option<RawAttribute<'a>> {
    let mut found = None;
    for_each_attribute(field, record, &mut |attribute| {
        found.get_or_insert(attribute);
    });
    found
}

/// Visits the attributes that `field` refers to. For an unscoped field, span attributes shadow resource
/// attributes.
fn for_each_attribute<'a>(
    field: &'a SpanField,
    record: &'a SpanRecord,
    visit: &mut dyn FnMut(RawAttribute<'a>),
) {
    let span = &record.span;
    let visit_nested =
        |list_field: u32, attributes_field: u32, key: &'a str, visit: &mut dyn FnMut(RawAttribute<'a>)| {
            let attributes = view::messages(span, list_field)
                .flat_map(|list| view::attributes_with_key(list, attributes_field, key));
            attributes.for_each(visit);
        };

    match field {
        SpanField::Span(key) => view::attributes_with_key(span, span::ATTRIBUTES, key).for_each(visit),
        SpanField::Resource(key) => {
            view::attributes_with_key(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(visit)
        }
        SpanField::Scope(key) => {
            view::attributes_with_key(&record.scope, SCOPE_ATTRIBUTES, key).for_each(visit)
        }
        SpanField::Event(key) => visit_nested(span::EVENTS, EVENT_ATTRIBUTES, key, visit),
        SpanField::Link(key) => visit_nested(span::LINKS, LINK_ATTRIBUTES, key, visit),
        SpanField::Any(key) => {
            let mut span_attributes = view::attributes_with_key(span, span::ATTRIBUTES, key).peekable();
            if span_attributes.peek().is_some() {
                span_attributes.for_each(visit);
            } else {
                view::attributes_with_key(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(visit);
            }
        }
        SpanField::Anywhere(key) => {
            view::attributes_with_key(span, span::ATTRIBUTES, key).for_each(&mut *visit);
            view::attributes_with_key(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(&mut *visit);
            if let Some(key) = key.strip_prefix("resource.") {
                view::attributes_with_key(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(&mut *visit);
            }
            view::attributes_with_key(&record.scope, SCOPE_ATTRIBUTES, key).for_each(&mut *visit);
            visit_nested(span::EVENTS, EVENT_ATTRIBUTES, key, visit);
            visit_nested(span::LINKS, LINK_ATTRIBUTES, key, visit);
        }
        _ => {}
    }
}

/// Returns the values of a field in one span. Trace-level fields have no values here.
fn field_values<'a>(field: &'a SpanField, record: &'a SpanRecord) -> ScalarValues<'a> {
    let mut out = ScalarValues::new();
    let bytes: &'a [u8] = &record.span;
    let push_non_empty = |value: &'a str, out: &mut ScalarValues<'a>| {
        if !value.is_empty() {
            out.push(ScalarValue::Text(value));
        }
    };

    match field {
        SpanField::Name => out.push(ScalarValue::Text(span::name(bytes))),
        SpanField::Duration => {
            out.push(ScalarValue::Int(to_int(record.end_ns.saturating_sub(record.start_ns))))
        }
        SpanField::Status => out.push(ScalarValue::Text(span::status(bytes))),
        SpanField::Kind => out.push(ScalarValue::Text(kind_name(bytes))),
        SpanField::StatusMessage => push_non_empty(span::status_message(bytes), &mut out),
        SpanField::ScopeName => push_non_empty(view::text(&record.scope, 1), &mut out),
        SpanField::ScopeVersion => push_non_empty(view::text(&record.scope, 2), &mut out),
        SpanField::EventName => view::messages(bytes, span::EVENTS)
            .for_each(|event| push_non_empty(view::text(event, 2), &mut out)),
        SpanField::EventTimeSinceStart => out.extend(
            view::messages(bytes, span::EVENTS)
                .map(|event| ScalarValue::Int(time_since_start(view::number(event, 1), record.start_ns))),
        ),
        SpanField::LinkTraceId => {
            out.extend(view::messages(bytes, span::LINKS).map(|link| ScalarValue::Id(view::bytes(link, 1))))
        }
        SpanField::LinkSpanId => {
            out.extend(view::messages(bytes, span::LINKS).map(|link| ScalarValue::Id(view::bytes(link, 2))))
        }
        SpanField::TraceId => out.push(ScalarValue::Id(&record.trace_id.0)),
        SpanField::SpanId => out.push(ScalarValue::Id(&record.span_id)),
        SpanField::ParentId => out.extend(span::parent(bytes).map(ScalarValue::Id)),
        SpanField::RootName | SpanField::RootServiceName | SpanField::TraceDuration => {}
        SpanField::Anywhere(key) => {
            push_synthetic_tags(key, record, &mut out);
            for_each_attribute(field, record, &mut |attribute| push_tag_values(attribute.value, &mut out));
        }
        _ => {
            for_each_attribute(field, record, &mut |attribute| view::push_scalars(attribute.value, &mut out))
        }
    }
    out
}

/// Returns `true` only if a Jaeger tag matches nothing but the attributes that have its exact key.
pub(super) fn is_plain_tag(key: &str) -> bool {
    let has_reserved_prefix =
        ["span.", "otel.", "scope.", "resource."].iter().any(|prefix| key.starts_with(prefix));
    !has_reserved_prefix && key != "error" && key != "event"
}

/// Appends the values of a tag that Jaeger derives from OTLP fields, such as `span.kind`. [`is_plain_tag`] must
/// exclude all of these tags.
fn push_synthetic_tags<'a>(key: &str, record: &'a SpanRecord, out: &mut ScalarValues<'a>) {
    let span = &record.span;
    match key {
        "error" => out.push(ScalarValue::Bool(is_failed(record))),
        "span.status" => out.push(ScalarValue::Text(span::status(span))),
        "span.kind" if !span::kind(span).is_empty() => out.push(ScalarValue::Text(span::kind(span))),
        "otel.status_code" => match span::status(span) {
            "ok" => out.push(ScalarValue::Text("OK")),
            "error" => out.push(ScalarValue::Text("ERROR")),
            _ => {}
        },
        "otel.status_description" => out.push(ScalarValue::Text(span::status_message(span))),
        "otel.scope.name" | "otel.library.name" | "scope.name" => {
            out.push(ScalarValue::Text(view::text(&record.scope, 1)))
        }
        "otel.scope.version" | "otel.library.version" | "scope.version" => {
            out.push(ScalarValue::Text(view::text(&record.scope, 2)));
        }
        "event" => {
            let names =
                view::messages(span, span::EVENTS).map(|event| ScalarValue::Text(view::text(event, 2)));
            out.extend(names);
        }
        _ => {}
    }
}

/// Returns whether a span failed, according to its status or OpenTracing's `error` attribute. `error=false`
/// matches every other span, even if it does not have that attribute.
fn is_failed(record: &SpanRecord) -> bool {
    let mut values = ScalarValues::new();
    view::attributes_with_key(&record.span, span::ATTRIBUTES, "error")
        .for_each(|attribute| view::push_scalars(attribute.value, &mut values));
    let is_true =
        |value: &ScalarValue<'_>| matches!(value, ScalarValue::Bool(true) | ScalarValue::Text("true"));
    span::status(&record.span) == "error" || values.iter().any(is_true)
}
