//! Compiles the conditions of a [`SearchQuery`] to TraceQL, for a data node or for a Tempo member.

use tricord_model::{AnchoredPattern, escape_regexp};
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope, TagAttribute};
use tricord_traceql::value::{Kind, Status, Value};

use super::{ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField};
use crate::error::Error;

/// Limits the depth of the syntax tree. The APIs accept fewer conditions.
const MAX_CONDITIONS: usize = 128;

/// The evaluator for which a search is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// A data node. The result may contain [`Attribute::Tag`].
    Tricord,
    /// Tempo, which finds a tag only in span and resource attributes. The result can be printed as a query.
    Tempo,
}

impl SearchQuery {
    /// Returns the conditions that a single span must all satisfy. The time range is not among them.
    ///
    /// # Errors
    /// [`Error::Search`] if there are too many conditions, an operator does not apply to its field, or a regular
    /// expression is invalid.
    pub fn to_traceql(&self, dialect: Dialect) -> Result<Vec<Expr>, Error> {
        if self.conditions.len() > MAX_CONDITIONS {
            return Err(Error::Search(format!("number of conditions exceeds the limit of {MAX_CONDITIONS}")));
        }

        // A tag reads the most columns, so the other conditions narrow the rows first.
        let mut conditions = Vec::from_iter(&self.conditions);
        conditions.sort_by_key(|condition| matches!(condition.field, SpanField::Anywhere(_)));

        let mut exprs = Vec::new();
        for condition in conditions {
            exprs.push(compile_condition(condition, dialect)?);
        }

        for (op, nanos) in [(Op::GreaterOrEqual, self.min_trace_ns), (Op::LessOrEqual, self.max_trace_ns)] {
            if nanos > 0 {
                let bound = Value::Duration(i64::try_from(nanos).unwrap_or(i64::MAX));
                exprs.push(compare(Attribute::Intrinsic(Intrinsic::TraceDuration), op, bound));
            }
        }
        Ok(exprs)
    }
}

impl SpanCondition {
    /// Returns the key and value of a tag that matches only attributes with exactly that key, and neither numbers
    /// nor booleans. Bloom filters can rule out such a tag.
    #[must_use]
    pub fn required_string_tag(&self) -> Option<(&str, &str)> {
        let (SpanField::Anywhere(key), ConditionValue::Text(text)) = (&self.field, &self.value) else {
            return None;
        };

        let has_reserved_prefix =
            ["span.", "otel.", "scope.", "resource."].iter().any(|prefix| key.starts_with(prefix));
        let is_plain_key = !has_reserved_prefix && key != "error" && key != "event";
        let is_string = text.parse::<f64>().is_err() && text.to_ascii_lowercase().parse::<bool>().is_err();
        let is_equality = self.op == ComparisonOp::Equal && !self.is_substring;
        (is_plain_key && is_string && is_equality).then_some((key.as_str(), text.as_str()))
    }
}

/// Iterates over the scope and key of each attribute in which a data node looks for the tag `key`.
pub fn tag_locations(key: &str) -> impl Iterator<Item = (Scope, &str)> {
    let without_prefix = key.strip_prefix("resource.").map(|key| (Scope::Resource, key));
    let other_scopes = [Scope::Instrumentation, Scope::Event, Scope::Link].map(|scope| (scope, key));
    [(Scope::Span, key), (Scope::Resource, key)].into_iter().chain(without_prefix).chain(other_scopes)
}

fn compile_condition(condition: &SpanCondition, dialect: Dialect) -> Result<Expr, Error> {
    let duration = |op, nanos| compare(Attribute::Intrinsic(Intrinsic::Duration), op, Value::Duration(nanos));
    let unsupported = || Error::Search(format!("unsupported condition on {:?}", condition.field));

    let test = match (&condition.field, condition.op, &condition.value) {
        (SpanField::Duration, ComparisonOp::GreaterOrEqual, ConditionValue::Int(nanos)) => {
            return Ok(duration(Op::GreaterOrEqual, *nanos));
        }
        (SpanField::Duration, ComparisonOp::LessOrEqual, ConditionValue::Int(nanos)) => {
            return Ok(duration(Op::LessOrEqual, *nanos));
        }
        (SpanField::Resource(key), ComparisonOp::NotExists, _) => {
            return Ok(compile_missing_service(key, dialect));
        }
        (_, ComparisonOp::Equal, ConditionValue::Text(text)) if condition.is_substring => {
            TextTest::from_pattern(format!("(?i).*{}.*", escape_regexp(text)), Some(text.as_str()))?
        }
        (_, ComparisonOp::Equal, ConditionValue::Text(text)) => {
            TextTest { literal: text.clone(), regex: None, operand: Some(text.as_str()) }
        }
        (_, ComparisonOp::Regex, ConditionValue::Text(text)) => TextTest::from_pattern(text.clone(), None)?,
        _ => return Err(unsupported()),
    };

    Ok(match &condition.field {
        SpanField::Name => test.on_field(Intrinsic::Name),
        SpanField::Status => test.on_status(),
        SpanField::RootName => test.on_root(Intrinsic::RootName),
        SpanField::RootServiceName => test.on_root(Intrinsic::RootService),
        SpanField::Resource(key) => test.on_attribute(Attribute::Named(Scope::Resource, key.clone())),
        SpanField::Anywhere(key) if dialect == Dialect::Tempo => compile_tempo_tag(key, &test),
        SpanField::Anywhere(key) => compile_tag(key, &test),
        SpanField::Duration => return Err(unsupported()),
    })
}

/// In TraceQL, `resource.service.name` is never nil: a missing name is an empty string.
fn compile_missing_service(key: &str, dialect: Dialect) -> Expr {
    match dialect {
        Dialect::Tricord => {
            Expr::Exists(Box::new(Expr::Attribute(tag_attribute(Scope::Resource, key, None))), false)
        }
        Dialect::Tempo => {
            compare(Attribute::Named(Scope::Resource, key.to_owned()), Op::Equal, Value::text(""))
        }
    }
}

fn compile_tag(key: &str, test: &TextTest<'_>) -> Expr {
    let mut alternatives = Vec::from_iter(compile_derived_tag(key, test));
    for (scope, key) in tag_locations(key) {
        alternatives.push(test.on_attribute(tag_attribute(scope, key, test.operand)));
    }
    any_of(alternatives)
}

/// Compiles a tag that Jaeger derives from OTLP fields. [`SpanCondition::required_string_tag`] must exclude all of
/// these tags.
fn compile_derived_tag(key: &str, test: &TextTest<'_>) -> Option<Expr> {
    Some(match key {
        "error" => compile_error_tag(test),
        "span.status" => test.on_status(),
        "span.kind" => {
            let kinds = [Kind::Internal, Kind::Server, Kind::Client, Kind::Producer, Kind::Consumer];
            test.on_keywords(Intrinsic::Kind, &kinds.map(|kind| (kind.as_str(), Value::Kind(kind))))
        }
        "otel.status_code" => {
            let codes = [("OK", Value::Status(Status::Ok)), ("ERROR", Value::Status(Status::Error))];
            test.on_keywords(Intrinsic::Status, &codes)
        }
        "otel.status_description" => test.on_field(Intrinsic::StatusMessage),
        "otel.scope.name" | "otel.library.name" | "scope.name" => test.on_field(Intrinsic::ScopeName),
        "otel.scope.version" | "otel.library.version" | "scope.version" => {
            test.on_field(Intrinsic::ScopeVersion)
        }
        "event" => test.on_field(Intrinsic::EventName),
        _ => return None,
    })
}

/// A span failed according to its status or to OpenTracing's `error` attribute. `error=false` matches every other
/// span, even if it does not have that attribute.
fn compile_error_tag(test: &TextTest<'_>) -> Expr {
    let has_flag = || compare(tag_attribute(Scope::Span, "error", None), Op::Equal, Value::text("true"));
    let is_wanted = |flag: &str| match test.operand {
        Some(operand) => operand.eq_ignore_ascii_case(flag),
        None => test.matches(flag),
    };

    let mut alternatives = Vec::new();
    if is_wanted("true") {
        alternatives.extend([compare_with_error_status(Op::Equal), has_flag()]);
    }
    if is_wanted("false") {
        let lacks_flag = Expr::Not(Box::new(has_flag()));
        alternatives.push(Expr::all([compare_with_error_status(Op::NotEqual), lacks_flag]));
    }
    any_of(alternatives)
}

fn compile_tempo_tag(key: &str, test: &TextTest<'_>) -> Expr {
    let is_reserved = key.starts_with("span.") || key.starts_with("otel.");
    if is_reserved && let Some(derived) = compile_derived_tag(key, test) {
        return derived;
    }

    // The value of a tag is always a string, which also matches attributes of the type that it spells.
    let text = test.operand.unwrap_or_default();
    let typed = match (text.parse::<bool>(), text.parse::<i64>(), text.parse::<f64>()) {
        (Ok(flag), ..) => Some(Value::Bool(flag)),
        (_, Ok(number), _) => Some(Value::Int(number)),
        (.., Ok(number)) if number.is_finite() => Some(Value::Float(number)),
        _ => None,
    };

    let attribute = Attribute::Named(Scope::Any, key.to_owned());
    let mut alternatives = vec![test.on_attribute(attribute.clone())];
    alternatives.extend(typed.map(|value| compare(attribute, Op::Equal, value)));
    match (key, text) {
        ("error", "false") => return compare_with_error_status(Op::NotEqual),
        ("error", "true") => alternatives.push(compare_with_error_status(Op::Equal)),
        _ => {}
    }
    any_of(alternatives)
}

/// The test of a condition whose value is a string.
struct TextTest<'a> {
    /// The pattern of `regex`, or else the string that a value must equal.
    literal: String,
    regex: Option<AnchoredPattern>,
    /// See [`TagAttribute::operand`].
    operand: Option<&'a str>,
}

impl<'a> TextTest<'a> {
    fn from_pattern(pattern: String, operand: Option<&'a str>) -> Result<Self, Error> {
        let regex = AnchoredPattern::new(&pattern).map_err(|error| Error::Search(error.to_string()))?;
        Ok(Self { literal: pattern, regex: Some(regex), operand })
    }

    fn matches(&self, text: &str) -> bool {
        self.regex.as_ref().map_or(self.literal == text, |regex| regex.is_match(text))
    }

    fn on_attribute(&self, attribute: Attribute) -> Expr {
        let op = if self.regex.is_some() { Op::Regex } else { Op::Equal };
        compare(attribute, op, Value::Text(self.literal.clone().into()))
    }

    fn on_field(&self, field: Intrinsic) -> Expr {
        self.on_attribute(Attribute::Intrinsic(field))
    }

    /// A trace without a root span has an empty root name and root service, which match nothing.
    fn on_root(&self, field: Intrinsic) -> Expr {
        let has_value =
            self.matches("").then(|| compare(Attribute::Intrinsic(field), Op::NotEqual, Value::text("")));
        Expr::all(has_value.into_iter().chain([self.on_field(field)]))
    }

    fn on_status(&self) -> Expr {
        let statuses = [Status::Unset, Status::Ok, Status::Error];
        self.on_keywords(Intrinsic::Status, &statuses.map(|status| (status.as_str(), Value::Status(status))))
    }

    /// Returns a condition that `field` has one of the values whose names pass the test.
    fn on_keywords(&self, field: Intrinsic, keywords: &[(&str, Value<'static>)]) -> Expr {
        let matching = keywords.iter().filter(|(name, _)| self.matches(name));
        any_of(
            matching
                .map(|(_, value)| compare(Attribute::Intrinsic(field), Op::Equal, value.clone()))
                .collect(),
        )
    }
}

fn tag_attribute(scope: Scope, key: &str, operand: Option<&str>) -> Attribute {
    Attribute::Tag(Box::new(TagAttribute { scope, key: key.to_owned(), operand: operand.map(str::to_owned) }))
}

fn compare(attribute: Attribute, op: Op, value: Value<'static>) -> Expr {
    Expr::Binary(op, Box::new(Expr::Attribute(attribute)), Box::new(Expr::Value(value)))
}

fn compare_with_error_status(op: Op) -> Expr {
    compare(Attribute::Intrinsic(Intrinsic::Status), op, Value::Status(Status::Error))
}

/// Joins conditions with `||`. The first is the most likely to match, so it is nested the least deeply.
fn any_of(alternatives: Vec<Expr>) -> Expr {
    let join = |right: Expr, left: Expr| Expr::Binary(Op::Or, Box::new(left), Box::new(right));
    alternatives.into_iter().rev().reduce(join).unwrap_or(Expr::Value(Value::Bool(false)))
}
