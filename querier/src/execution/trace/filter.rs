//! Matches spans and traces against search conditions, and extracts the fields that the conditions refer to.

use tricord_fragment::trace::{Condition, Field, TraceSummary};
use tricord_model::{SpanRecord, with_regex_budget};
use tricord_traceql::value::duration_text;

use super::super::{Error, invalid};
use super::compare::CompiledCondition;
use super::view::{
    self, Attribute, EVENT_ATTRIBUTES, LINK_ATTRIBUTES, RESOURCE_ATTRIBUTES, SCOPE_ATTRIBUTES, Scalar,
    Scalars, span,
};

/// A conjunction of compiled search conditions.
pub(super) struct Filter {
    of_span: Vec<CompiledCondition>,
    of_trace: Vec<CompiledCondition>,
    /// The fields to return with each matching span.
    shown: Vec<Field>,
}

/// Returns whether a field describes the entire trace instead of one span.
fn is_of_trace(field: &Field) -> bool {
    matches!(field, Field::RootName | Field::RootServiceName | Field::TraceDuration)
}

impl Filter {
    /// Compiles `conditions`. `select` lists fields to return in addition to the fields in the conditions.
    ///
    /// # Errors
    /// Returns `Invalid` if a regular expression is malformed, is not a string, or exceeds the regex budget.
    pub(super) fn new(conditions: &[Condition], select: &[Field]) -> Result<Self, Error> {
        let tests = with_regex_budget(|| {
            conditions.iter().map(CompiledCondition::new).collect::<Result<Vec<_>, Error>>()
        });
        let tests = tests.map_err(|error| invalid(error.to_string()))??;
        let (of_trace, of_span) = tests.into_iter().partition(|test| is_of_trace(&test.condition.field));
        let mut shown = Vec::new();
        for field in conditions.iter().map(|condition| &condition.field).chain(select) {
            if !shown.contains(field) {
                shown.push(field.clone());
            }
        }
        Ok(Self { of_span, of_trace, shown })
    }

    /// Returns whether the span satisfies all span-level conditions.
    pub(super) fn span_matches(&self, record: &SpanRecord) -> bool {
        self.of_span.iter().all(|test| test.holds(&values(&test.condition.field, record)))
    }

    /// Returns whether the trace satisfies all trace-level conditions.
    pub(super) fn trace_matches(&self, trace: &TraceSummary) -> bool {
        self.of_trace.iter().all(|test| {
            let mut values = Scalars::new();
            match test.condition.field {
                Field::RootName if !trace.root_name.is_empty() => values.push(Scalar::Text(&trace.root_name)),
                Field::RootServiceName if !trace.root_service.is_empty() => {
                    values.push(Scalar::Text(&trace.root_service));
                }
                Field::TraceDuration => values.push(Scalar::Int(to_int(trace.duration_ns))),
                _ => {}
            }
            test.holds(&values)
        })
    }

    /// Returns the selected fields of a span as encoded `KeyValue`s. The name and duration are omitted
    /// because `MatchedSpan` has dedicated fields for them.
    pub(super) fn shown(&self, record: &SpanRecord) -> Vec<Vec<u8>> {
        let mut out: Vec<Vec<u8>> = Vec::new();
        for field in &self.shown {
            let intrinsic = match field {
                Field::Status => Some(("status", span::status(&record.span))),
                Field::Kind => Some(("kind", kind_name(&record.span))),
                Field::StatusMessage => Some(("statusMessage", span::status_message(&record.span))),
                Field::ScopeName => Some(("instrumentation:name", view::text(&record.scope, 1))),
                Field::ScopeVersion => Some(("instrumentation:version", view::text(&record.scope, 2))),
                _ => None,
            };
            let of_many = match field {
                Field::LinkTraceId => Some("link:traceID"),
                Field::LinkSpanId => Some("link:spanID"),
                Field::EventTimeSinceStart => Some("event:timeSinceStart"),
                _ => None,
            };
            let key_value = match (intrinsic, of_many) {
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
    fn first_match(&self, field: &Field, record: &SpanRecord) -> Option<String> {
        let values = values(field, record);
        let tests: Vec<&CompiledCondition> =
            self.of_span.iter().filter(|test| test.condition.field == *field).collect();
        let holds = |value: &&Scalar<'_>| tests.iter().all(|test| test.holds(&[**value]));
        let found = values.iter().find(holds).or(values.first())?;
        Some(match found {
            Scalar::Int(nanos) => duration_text(*nanos),
            other => other.to_string(),
        })
    }
}

fn to_int(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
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
fn first_attribute<'a>(field: &'a Field, record: &'a SpanRecord) -> Option<Attribute<'a>> {
    let mut found = None;
    each_attribute(field, record, &mut |attribute| {
        found.get_or_insert(attribute);
    });
    found
}

/// Visits the attributes that `field` refers to. For an unscoped field, span attributes shadow resource
/// attributes.
fn each_attribute<'a>(field: &'a Field, record: &'a SpanRecord, visit: &mut dyn FnMut(Attribute<'a>)) {
    let span = &record.span;
    let nested = |lists: u32, number: u32, key: &'a str, visit: &mut dyn FnMut(Attribute<'a>)| {
        let attributes = view::messages(span, lists).flat_map(|list| view::attributes_of(list, number, key));
        attributes.for_each(visit);
    };
    match field {
        Field::Span(key) => view::attributes_of(span, span::ATTRIBUTES, key).for_each(visit),
        Field::Resource(key) => {
            view::attributes_of(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(visit)
        }
        Field::Scope(key) => view::attributes_of(&record.scope, SCOPE_ATTRIBUTES, key).for_each(visit),
        Field::Event(key) => nested(span::EVENTS, EVENT_ATTRIBUTES, key, visit),
        Field::Link(key) => nested(span::LINKS, LINK_ATTRIBUTES, key, visit),
        Field::Any(key) => {
            let mut own = view::attributes_of(span, span::ATTRIBUTES, key).peekable();
            if own.peek().is_some() {
                own.for_each(visit);
            } else {
                view::attributes_of(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(visit);
            }
        }
        Field::Anywhere(key) => {
            view::attributes_of(span, span::ATTRIBUTES, key).for_each(&mut *visit);
            view::attributes_of(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(&mut *visit);
            if let Some(key) = key.strip_prefix("resource.") {
                view::attributes_of(&record.resource, RESOURCE_ATTRIBUTES, key).for_each(&mut *visit);
            }
            view::attributes_of(&record.scope, SCOPE_ATTRIBUTES, key).for_each(&mut *visit);
            nested(span::EVENTS, EVENT_ATTRIBUTES, key, visit);
            nested(span::LINKS, LINK_ATTRIBUTES, key, visit);
        }
        _ => {}
    }
}

/// Returns the values of a field in one span. Trace-level fields have no values here.
pub(super) fn values<'a>(field: &'a Field, record: &'a SpanRecord) -> Scalars<'a> {
    let mut out = Scalars::new();
    let bytes: &'a [u8] = &record.span;
    let text = |text: &'a str, out: &mut Scalars<'a>| {
        if !text.is_empty() {
            out.push(Scalar::Text(text));
        }
    };
    match field {
        Field::Name => out.push(Scalar::Text(span::name(bytes))),
        Field::Duration => out.push(Scalar::Int(to_int(record.end_ns.saturating_sub(record.start_ns)))),
        Field::Status => out.push(Scalar::Text(span::status(bytes))),
        Field::Kind => out.push(Scalar::Text(kind_name(bytes))),
        Field::StatusMessage => text(span::status_message(bytes), &mut out),
        Field::ScopeName => text(view::text(&record.scope, 1), &mut out),
        Field::ScopeVersion => text(view::text(&record.scope, 2), &mut out),
        Field::EventName => {
            view::messages(bytes, span::EVENTS).for_each(|event| text(view::text(event, 2), &mut out))
        }
        Field::EventTimeSinceStart => out.extend(view::messages(bytes, span::EVENTS).map(|event| {
            let after_ns = i128::from(view::number(event, 1)) - i128::from(record.start_ns);
            Scalar::Int(after_ns.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
        })),
        Field::LinkTraceId => {
            out.extend(view::messages(bytes, span::LINKS).map(|link| Scalar::Id(view::bytes(link, 1))))
        }
        Field::LinkSpanId => {
            out.extend(view::messages(bytes, span::LINKS).map(|link| Scalar::Id(view::bytes(link, 2))))
        }
        Field::TraceId => out.push(Scalar::Id(&record.trace_id.0)),
        Field::SpanId => out.push(Scalar::Id(&record.span_id)),
        Field::ParentId => out.extend(span::parent(bytes).map(Scalar::Id)),
        Field::RootName | Field::RootServiceName | Field::TraceDuration => {}
        Field::Anywhere(key) => {
            derived(key, record, &mut out);
            each_attribute(field, record, &mut |attribute| {
                view::scalars(attribute.value, &mut out);
                // Jaeger displays an array as one string, and users search for that string.
                out.extend(view::is_list(attribute.value).then_some(Scalar::Other(attribute.value)));
            });
        }
        _ => each_attribute(field, record, &mut |attribute| view::scalars(attribute.value, &mut out)),
    }
    out
}

/// Appends the values of a tag that Jaeger derives from OTLP fields, such as `span.kind`.
fn derived<'a>(key: &str, record: &'a SpanRecord, out: &mut Scalars<'a>) {
    let span = &record.span;
    match key {
        "error" => out.push(Scalar::Bool(is_failed(record))),
        "span.status" => out.push(Scalar::Text(span::status(span))),
        "span.kind" if !span::kind(span).is_empty() => out.push(Scalar::Text(span::kind(span))),
        "otel.status_code" => match span::status(span) {
            "ok" => out.push(Scalar::Text("OK")),
            "error" => out.push(Scalar::Text("ERROR")),
            _ => {}
        },
        "otel.status_description" => out.push(Scalar::Text(span::status_message(span))),
        "otel.scope.name" | "otel.library.name" | "scope.name" => {
            out.push(Scalar::Text(view::text(&record.scope, 1)))
        }
        "otel.scope.version" | "otel.library.version" | "scope.version" => {
            out.push(Scalar::Text(view::text(&record.scope, 2)));
        }
        "event" => {
            let names = view::messages(span, span::EVENTS).map(|event| Scalar::Text(view::text(event, 2)));
            out.extend(names);
        }
        _ => {}
    }
}

/// Returns whether a span failed, according to its status or OpenTracing's `error` attribute. `error=false`
/// matches every other span, even if it does not have that attribute.
fn is_failed(record: &SpanRecord) -> bool {
    let mut values = Scalars::new();
    view::attributes_of(&record.span, span::ATTRIBUTES, "error")
        .for_each(|attribute| view::scalars(attribute.value, &mut values));
    let is_true = |value: &Scalar<'_>| matches!(value, Scalar::Bool(true) | Scalar::Text("true"));
    span::status(&record.span) == "error" || values.iter().any(is_true)
}
