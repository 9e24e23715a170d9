//! The fields that Jaeger filters can refer to, and the parsing of constants in comparisons.

use tricord_api::time::parse_rfc3339;
use tricord_engine::Error;
use tricord_traceql::ast::Intrinsic;
use tricord_traceql::value::{Kind, Status, Value, parse_duration_literal};

use super::error::invalid_filter;

/// The type of a field, which determines how a constant that is compared with it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldType {
    Text,
    Duration,
    /// A timestamp.
    Time,
    Kind,
    Status,
}

/// The level, name, TraceQL intrinsic and type of each field.
pub(super) const FIELDS: [(&str, &str, Intrinsic, FieldType); 21] = [
    ("span", "traceID", Intrinsic::TraceId, FieldType::Text),
    ("span", "spanID", Intrinsic::SpanId, FieldType::Text),
    ("span", "parentSpanID", Intrinsic::ParentId, FieldType::Text),
    ("span", "name", Intrinsic::Name, FieldType::Text),
    ("span", "kind", Intrinsic::Kind, FieldType::Kind),
    ("span", "status", Intrinsic::Status, FieldType::Status),
    ("span", "statusMessage", Intrinsic::StatusMessage, FieldType::Text),
    ("span", "duration", Intrinsic::Duration, FieldType::Duration),
    ("span", "startTime", Intrinsic::StartTime, FieldType::Time),
    ("span", "endTime", Intrinsic::EndTime, FieldType::Time),
    ("span", "traceState", Intrinsic::TraceState, FieldType::Text),
    ("resource", "schemaURL", Intrinsic::ResourceSchema, FieldType::Text),
    ("scope", "name", Intrinsic::ScopeName, FieldType::Text),
    ("scope", "version", Intrinsic::ScopeVersion, FieldType::Text),
    ("scope", "schemaURL", Intrinsic::ScopeSchema, FieldType::Text),
    ("event", "name", Intrinsic::EventName, FieldType::Text),
    ("event", "timeSinceStart", Intrinsic::EventTimeSinceStart, FieldType::Duration),
    ("event", "time", Intrinsic::EventTime, FieldType::Time),
    ("link", "traceID", Intrinsic::LinkTraceId, FieldType::Text),
    ("link", "spanID", Intrinsic::LinkSpanId, FieldType::Text),
    ("link", "traceState", Intrinsic::LinkState, FieldType::Text),
];

pub(super) const KINDS: [Kind; 6] =
    [Kind::Unspecified, Kind::Internal, Kind::Server, Kind::Client, Kind::Producer, Kind::Consumer];
pub(super) const STATUSES: [Status; 3] = [Status::Unset, Status::Ok, Status::Error];

/// Returns every value that the constant `text` may represent. `field_type` is the type of the other operand,
/// or `None` if that is an attribute. `is_ordered` is set for the operators `gt`, `gte`, `lt` and `lte`.
pub(super) fn parse_constant(
    field_type: Option<FieldType>,
    text: &str,
    declared_type: &str,
    is_ordered: bool,
) -> Result<Vec<Value<'static>>, Error> {
    let as_string = || Value::Text(text.to_owned().into());
    let invalid = |expected: &str| invalid_filter(format!("{text:?} is not a valid {expected}"));
    let (int, float) =
        (text.parse().ok().map(Value::Int), text.parse().ok().filter(|number: &f64| number.is_finite()));
    let boolean = text.parse().ok().map(Value::Bool).filter(|_| !is_ordered);
    Ok(match (field_type, declared_type) {
        (Some(FieldType::Text), "" | "string") | (None, "string") => vec![as_string()],
        (Some(FieldType::Duration), "") => {
            vec![
                parse_duration_literal(text)
                    .map(Value::Duration)
                    .ok_or_else(|| invalid("duration such as 2s or 50us"))?,
            ]
        }
        (Some(FieldType::Time), "") => {
            let nanos = parse_rfc3339(text).and_then(|time| i64::try_from(time.as_nanosecond()).ok());
            vec![nanos.map(Value::Int).ok_or_else(|| invalid("time such as 2026-01-31T12:00:00Z"))?]
        }
        (Some(FieldType::Kind | FieldType::Status), _) if is_ordered => {
            return Err(invalid_filter("span kinds and statuses cannot be compared with gt, gte, lt or lte"));
        }
        (Some(FieldType::Kind), "" | "string") => {
            let kind = KINDS.into_iter().find(|kind| kind.as_str() == text);
            vec![
                kind.map(Value::Kind)
                    .ok_or_else(|| invalid("kind: use server, client, producer, consumer or internal"))?,
            ]
        }
        (Some(FieldType::Status), "" | "string") => {
            let status = STATUSES.into_iter().find(|status| status.as_str() == text);
            vec![status.map(Value::Status).ok_or_else(|| invalid("status: use ok, error or unset"))?]
        }
        (None, "int") => vec![int.ok_or_else(|| invalid("integer"))?],
        (None, "double") => vec![float.map(Value::Float).ok_or_else(|| invalid("number"))?],
        (None, "bool") => {
            vec![boolean.ok_or_else(|| invalid("boolean, or the operator does not support booleans"))?]
        }
        // The attribute's type is unknown, so match every type that the constant can be parsed as.
        (None, "") => {
            let number = int.or(float.map(Value::Float));
            std::iter::once(as_string()).chain(number).chain(boolean).collect()
        }
        (_, declared_type) => {
            return Err(invalid_filter(format!(
                "{text:?} cannot have type {declared_type:?} in this comparison"
            )));
        }
    })
}
