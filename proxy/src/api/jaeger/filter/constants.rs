//! The fields that Jaeger filters can refer to, and the parsing of constants in comparisons.

use tricord_proxy_engine::Error;
use tricord_traceql::ast::Intrinsic;
use tricord_traceql::value::{Kind, Status, Value, read_duration};

use super::error::wrong;
use crate::api::params::rfc3339;

/// The type of a field, which determines how a constant that is compared with it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    Duration,
    /// A timestamp.
    Time,
    Kind,
    Status,
}

/// The level, name, TraceQL intrinsic and type of each field.
pub(super) const FIELDS: [(&str, &str, Intrinsic, Type); 21] = [
    ("span", "traceID", Intrinsic::TraceId, Type::Text),
    ("span", "spanID", Intrinsic::SpanId, Type::Text),
    ("span", "parentSpanID", Intrinsic::ParentId, Type::Text),
    ("span", "name", Intrinsic::Name, Type::Text),
    ("span", "kind", Intrinsic::Kind, Type::Kind),
    ("span", "status", Intrinsic::Status, Type::Status),
    ("span", "statusMessage", Intrinsic::StatusMessage, Type::Text),
    ("span", "duration", Intrinsic::Duration, Type::Duration),
    ("span", "startTime", Intrinsic::StartTime, Type::Time),
    ("span", "endTime", Intrinsic::EndTime, Type::Time),
    ("span", "traceState", Intrinsic::TraceState, Type::Text),
    ("resource", "schemaURL", Intrinsic::ResourceSchema, Type::Text),
    ("scope", "name", Intrinsic::ScopeName, Type::Text),
    ("scope", "version", Intrinsic::ScopeVersion, Type::Text),
    ("scope", "schemaURL", Intrinsic::ScopeSchema, Type::Text),
    ("event", "name", Intrinsic::EventName, Type::Text),
    ("event", "timeSinceStart", Intrinsic::EventTimeSinceStart, Type::Duration),
    ("event", "time", Intrinsic::EventTime, Type::Time),
    ("link", "traceID", Intrinsic::LinkTraceId, Type::Text),
    ("link", "spanID", Intrinsic::LinkSpanId, Type::Text),
    ("link", "traceState", Intrinsic::LinkState, Type::Text),
];

pub(super) const KINDS: [Kind; 6] =
    [Kind::Unspecified, Kind::Internal, Kind::Server, Kind::Client, Kind::Producer, Kind::Consumer];
pub(super) const STATUSES: [Status; 3] = [Status::Unset, Status::Ok, Status::Error];

/// Returns every value that the constant `text` may represent. `field_type` is the type of the other operand,
/// or `None` if that is an attribute. `is_ordered` is set for the operators `gt`, `gte`, `lt` and `lte`.
pub(super) fn readings(
    holds: Option<Type>,
    text: &str,
    says: &str,
    is_ordered: bool,
) -> Result<Vec<Value<'static>>, Error> {
    let own = || Value::Text(text.to_owned().into());
    let none = |what: &str| wrong(format!("{text:?} is no {what}"));
    let (int, float) =
        (text.parse().ok().map(Value::Int), text.parse().ok().filter(|number: &f64| number.is_finite()));
    let truth = text.parse().ok().map(Value::Bool).filter(|_| !is_ordered);
    Ok(match (holds, says) {
        (Some(Type::Text), "" | "string") | (None, "string") => vec![own()],
        (Some(Type::Duration), "") => {
            vec![
                read_duration(text)
                    .map(Value::Duration)
                    .ok_or_else(|| none("duration such as 2s or 50us"))?,
            ]
        }
        (Some(Type::Time), "") => {
            let nanos = rfc3339(text).and_then(|time| i64::try_from(time.as_nanosecond()).ok());
            vec![nanos.map(Value::Int).ok_or_else(|| none("time such as 2026-01-31T12:00:00Z"))?]
        }
        (Some(Type::Kind | Type::Status), _) if is_ordered => {
            return Err(wrong("kinds and statuses have no order"));
        }
        (Some(Type::Kind), "" | "string") => {
            let kind = KINDS.into_iter().find(|kind| kind.name() == text);
            vec![
                kind.map(Value::Kind)
                    .ok_or_else(|| none("kind: use server, client, producer, consumer or internal"))?,
            ]
        }
        (Some(Type::Status), "" | "string") => {
            let status = STATUSES.into_iter().find(|status| status.name() == text);
            vec![status.map(Value::Status).ok_or_else(|| none("status: use ok, error or unset"))?]
        }
        (None, "int") => vec![int.ok_or_else(|| none("whole number"))?],
        (None, "double") => vec![float.map(Value::Float).ok_or_else(|| none("number"))?],
        (None, "bool") => vec![truth.ok_or_else(|| none("truth value that can be compared so"))?],
        // The attribute's type is unknown, so match every type that the constant can be parsed as.
        (None, "") => {
            let number = int.or(float.map(Value::Float));
            std::iter::once(own()).chain(number).chain(truth).collect()
        }
        (_, says) => return Err(wrong(format!("{text:?} cannot be of type {says:?} here"))),
    })
}
