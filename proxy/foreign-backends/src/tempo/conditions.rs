//! Translates the conditions of Jaeger and tag searches into TraceQL.

use tricord_fragment::trace::{ComparisonOp, ConditionValue, SpanCondition, SpanField};
use tricord_model::escape_regexp;
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope, Spans, Stage};
use tricord_traceql::value::{Kind, Status, Value};

/// Returns a span filter that requires all conditions.
pub(super) fn to_filter(conditions: &[SpanCondition]) -> Stage {
    let all = conditions.iter().map(to_expr).reduce(|left, right| combine(Op::And, left, right));
    Stage::Spans(Spans::Filter(all.unwrap_or(Expr::Value(Value::Bool(true)))))
}

pub(super) fn to_attribute(field: &SpanField) -> Attribute {
    let intrinsic = match field {
        SpanField::Any(name) => return Attribute::Named(Scope::Any, name.clone()),
        SpanField::Span(name) => return Attribute::Named(Scope::Span, name.clone()),
        SpanField::Resource(name) => return Attribute::Named(Scope::Resource, name.clone()),
        SpanField::Scope(name) => return Attribute::Named(Scope::Instrumentation, name.clone()),
        SpanField::Event(name) => return Attribute::Named(Scope::Event, name.clone()),
        SpanField::Link(name) => return Attribute::Named(Scope::Link, name.clone()),
        SpanField::Anywhere(name) => match name.as_str() {
            "span.kind" => Intrinsic::Kind,
            "span.status" | "otel.status_code" => Intrinsic::Status,
            "otel.status_description" => Intrinsic::StatusMessage,
            "otel.scope.name" | "otel.library.name" => Intrinsic::ScopeName,
            "otel.scope.version" | "otel.library.version" => Intrinsic::ScopeVersion,
            _ => return Attribute::Named(Scope::Any, name.clone()),
        },
        SpanField::Name => Intrinsic::Name,
        SpanField::Duration => Intrinsic::Duration,
        SpanField::Status => Intrinsic::Status,
        SpanField::Kind => Intrinsic::Kind,
        SpanField::RootName => Intrinsic::RootName,
        SpanField::RootServiceName => Intrinsic::RootService,
        SpanField::TraceDuration => Intrinsic::TraceDuration,
        SpanField::StatusMessage => Intrinsic::StatusMessage,
        SpanField::ScopeName => Intrinsic::ScopeName,
        SpanField::ScopeVersion => Intrinsic::ScopeVersion,
        SpanField::EventName => Intrinsic::EventName,
        SpanField::TraceId => Intrinsic::TraceId,
        SpanField::SpanId => Intrinsic::SpanId,
        SpanField::ParentId => Intrinsic::ParentId,
        SpanField::LinkTraceId => Intrinsic::LinkTraceId,
        SpanField::LinkSpanId => Intrinsic::LinkSpanId,
        SpanField::EventTimeSinceStart => Intrinsic::EventTimeSinceStart,
    };
    Attribute::Intrinsic(intrinsic)
}

/// Returns whether the values of `attribute` are durations.
pub(super) fn is_duration(attribute: &Attribute) -> bool {
    use Intrinsic::{Duration, EventTimeSinceStart, TraceDuration};
    matches!(attribute, Attribute::Intrinsic(Duration | TraceDuration | EventTimeSinceStart))
}

/// Converts the name of a status or a span kind to its value. Returns `None` for other attributes and for
/// unknown names.
pub(super) fn to_keyword(attribute: &Attribute, name: &str) -> Option<Value<'static>> {
    match attribute {
        Attribute::Intrinsic(Intrinsic::Status) => {
            Status::named(&name.to_ascii_lowercase()).map(Value::Status)
        }
        Attribute::Intrinsic(Intrinsic::Kind) => Kind::named(&name.to_ascii_lowercase()).map(Value::Kind),
        _ => None,
    }
}

fn combine(op: Op, left: Expr, right: Expr) -> Expr {
    Expr::Binary(op, Box::new(left), Box::new(right))
}

fn compare(attribute: &Attribute, op: Op, value: Value<'static>) -> Expr {
    combine(op, Expr::Attribute(attribute.clone()), Expr::Value(value))
}

fn to_expr(condition: &SpanCondition) -> Expr {
    let attribute = to_attribute(&condition.field);
    let op = match condition.op {
        ComparisonOp::Equal => Op::Equal,
        ComparisonOp::NotEqual => Op::NotEqual,
        ComparisonOp::Less => Op::Less,
        ComparisonOp::LessOrEqual => Op::LessOrEqual,
        ComparisonOp::Greater => Op::Greater,
        ComparisonOp::GreaterOrEqual => Op::GreaterOrEqual,
        ComparisonOp::Regex => Op::Regex,
        ComparisonOp::NotRegex => Op::NotRegex,
        ComparisonOp::Exists | ComparisonOp::NotExists => {
            return Expr::Exists(Box::new(Expr::Attribute(attribute)), condition.op == ComparisonOp::Exists);
        }
    };
    let value = match &condition.value {
        ConditionValue::Text(text) => return compare_text(condition, &attribute, op, text),
        ConditionValue::Int(nanos) if is_duration(&attribute) => Value::Duration(*nanos),
        ConditionValue::Int(number) => Value::Int(*number),
        ConditionValue::Float(number) => Value::Float(*number),
        ConditionValue::Bool(value) => Value::Bool(*value),
        ConditionValue::Nil => return Expr::Value(Value::Bool(false)),
    };
    compare(&attribute, op, value)
}

fn compare_text(condition: &SpanCondition, attribute: &Attribute, op: Op, text: &str) -> Expr {
    if matches!(attribute, Attribute::Intrinsic(Intrinsic::Status | Intrinsic::Kind)) {
        return match to_keyword(attribute, text) {
            Some(keyword) => compare(attribute, op, keyword),
            None => Expr::Value(Value::Bool(op == Op::NotEqual)),
        };
    }
    let as_text = if condition.is_substring && op == Op::Equal {
        compare(attribute, Op::Regex, Value::Text(format!("(?i).*{}.*", escape_regexp(text)).into()))
    } else {
        compare(attribute, op, Value::Text(text.to_owned().into()))
    };
    let (SpanField::Anywhere(name), Attribute::Named(..), Op::Equal) = (&condition.field, attribute, op)
    else {
        return as_text;
    };
    // The value of a tag is always a string, which also matches attributes of the type that it spells.
    let status = Attribute::Intrinsic(Intrinsic::Status);
    let typed = match (name.as_str(), text.parse::<bool>(), text.parse::<i64>(), text.parse::<f64>()) {
        ("error", Ok(false), ..) => return compare(&status, Op::NotEqual, Value::Status(Status::Error)),
        ("error", Ok(true), ..) => {
            let has_attribute = combine(Op::Or, as_text, compare(attribute, op, Value::Bool(true)));
            return combine(Op::Or, has_attribute, compare(&status, op, Value::Status(Status::Error)));
        }
        (_, Ok(value), ..) => Value::Bool(value),
        (_, _, Ok(number), _) => Value::Int(number),
        (_, _, _, Ok(number)) if number.is_finite() => Value::Float(number),
        _ => return as_text,
    };
    combine(Op::Or, as_text, compare(attribute, op, typed))
}
