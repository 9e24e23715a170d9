//! Evaluation of one search condition against the values of a field.

use tricord_fragment::trace::{ComparisonOp, ConditionValue, SpanCondition, SpanField};
use tricord_model::{MatchOp, Matcher};

use super::super::{Error, invalid};
use super::view::{ScalarValue, equals_json};

/// A search condition with its regular expression or JSON operand already parsed.
pub(super) struct CompiledCondition {
    pub(super) condition: SpanCondition,
    regex: Option<Matcher>,
    /// The operand parsed as JSON, if the condition is a Jaeger tag search for an array or object.
    json: Option<serde_json::Value>,
}

impl CompiledCondition {
    /// Compiles a condition.
    ///
    /// # Errors
    /// Returns `Invalid` if a regular expression is malformed or is not a string.
    pub(super) fn new(condition: &SpanCondition) -> Result<Self, Error> {
        let regex = match (condition.op, &condition.value) {
            (ComparisonOp::Regex | ComparisonOp::NotRegex, ConditionValue::Text(pattern)) => {
                Some(compile_regex(pattern)?)
            }
            (ComparisonOp::Regex | ComparisonOp::NotRegex, _) => {
                return Err(invalid("a regular expression must be a string"));
            }
            (_, ConditionValue::Text(substring)) if condition.is_substring => {
                Some(compile_regex(&substring_pattern(substring))?)
            }
            _ => None,
        };

        let json = match (&condition.field, &condition.value) {
            (SpanField::Anywhere(_), ConditionValue::Text(text)) if text.starts_with(['[', '{']) => {
                serde_json::from_str(text).ok()
            }
            _ => None,
        };

        Ok(Self { condition: condition.clone(), regex, json })
    }

    /// Returns whether any of `values` satisfies the condition. `Exists` and `NotExists` only check whether
    /// there is a value.
    pub(super) fn matches(&self, values: &[ScalarValue<'_>]) -> bool {
        match self.condition.op {
            ComparisonOp::Exists => !values.is_empty(),
            ComparisonOp::NotExists => values.is_empty(),
            _ => values.iter().any(|value| self.matches_value(value)),
        }
    }

    fn matches_value(&self, value: &ScalarValue<'_>) -> bool {
        let op = self.condition.op;
        let is_jaeger_tag = matches!(self.condition.field, SpanField::Anywhere(_));

        if let Some(regex) = &self.regex {
            let is_match = match value {
                ScalarValue::Text(text) => regex.matches(text),
                _ if self.condition.is_substring => return self.equals_tag(value),
                ScalarValue::Id(_) => regex.matches(&value.to_string()),
                _ if is_jaeger_tag => regex.matches(&value.to_string()),
                _ => return false,
            };
            return is_match != (op == ComparisonOp::NotRegex);
        }

        if is_jaeger_tag && op == ComparisonOp::Equal {
            return self.equals_tag(value);
        }

        let order = match (value, &self.condition.value) {
            (ScalarValue::Other(_), _) | (_, ConditionValue::Nil) => return false,
            (ScalarValue::Text(a), ConditionValue::Text(b)) => (*a).cmp(b.as_str()),
            // Clients send IDs both with and without leading zeros.
            (ScalarValue::Id(_), ConditionValue::Text(b)) => {
                let a = value.to_string();
                let b = b.to_ascii_lowercase();
                a.trim_start_matches('0').cmp(b.trim_start_matches('0'))
            }
            (ScalarValue::Bool(a), ConditionValue::Bool(b)) => a.cmp(b),
            (ScalarValue::Int(a), ConditionValue::Int(b)) => a.cmp(b),
            (ScalarValue::Int(a), ConditionValue::Float(b)) => return compare_floats(*a as f64, *b, op),
            (ScalarValue::Float(a), ConditionValue::Int(b)) => return compare_floats(*a, *b as f64, op),
            (ScalarValue::Float(a), ConditionValue::Float(b)) => return compare_floats(*a, *b, op),
            (_, ConditionValue::Text(b)) if is_jaeger_tag => value.to_string().as_str().cmp(b.as_str()),
            _ => return false,
        };
        satisfies(Some(order), op)
    }

    /// Returns whether `value` equals the operand of a Jaeger tag search. The operand is always a string, so
    /// it is parsed as the type of `value`, as in Jaeger's storage backends.
    fn equals_tag(&self, value: &ScalarValue<'_>) -> bool {
        let ConditionValue::Text(text) = &self.condition.value else { return false };
        match value {
            ScalarValue::Text(value) => value == text,
            ScalarValue::Int(value) => text.parse() == Ok(*value),
            ScalarValue::Float(value) => text
                .parse::<f64>()
                .is_ok_and(|expected| expected == *value || (expected.is_nan() && value.is_nan())),
            ScalarValue::Bool(value) => text.eq_ignore_ascii_case(if *value { "true" } else { "false" }),
            ScalarValue::Id(_) => value.to_string() == text.to_ascii_lowercase(),
            ScalarValue::Other(any_value) => {
                self.json.as_ref().is_some_and(|json| equals_json(any_value, json))
            }
        }
    }
}

fn compile_regex(pattern: &str) -> Result<Matcher, Error> {
    Matcher::new("", MatchOp::Regex, pattern).map_err(|error| invalid(error.to_string()))
}

/// Returns a regular expression that matches strings containing `substring`, ignoring case.
fn substring_pattern(substring: &str) -> String {
    let literal = substring.chars().map(|c| match c.is_ascii() && !c.is_ascii_alphanumeric() {
        true => format!("\\x{{{:x}}}", u32::from(c)),
        false => c.to_string(),
    });
    format!("(?i).*{}.*", literal.collect::<String>())
}

fn compare_floats(a: f64, b: f64, op: ComparisonOp) -> bool {
    satisfies(a.partial_cmp(&b), op)
}

fn satisfies(order: Option<std::cmp::Ordering>, op: ComparisonOp) -> bool {
    match op {
        ComparisonOp::Equal => order.is_some_and(|order| order.is_eq()),
        ComparisonOp::NotEqual => !order.is_some_and(|order| order.is_eq()),
        ComparisonOp::Less => order.is_some_and(|order| order.is_lt()),
        ComparisonOp::LessOrEqual => order.is_some_and(|order| order.is_le()),
        ComparisonOp::Greater => order.is_some_and(|order| order.is_gt()),
        ComparisonOp::GreaterOrEqual => order.is_some_and(|order| order.is_ge()),
        ComparisonOp::Regex | ComparisonOp::NotRegex | ComparisonOp::Exists | ComparisonOp::NotExists => {
            false
        }
    }
}
