//! Evaluation of one search condition against the values of a field.

use tricord_fragment::trace::{Comparison, Condition, Field, Operand};
use tricord_model::{MatchOp, Matcher};

use super::super::{Error, invalid};
use super::view::{Scalar, is_json};

/// A search condition with its regular expression or JSON operand already parsed.
pub(super) struct CompiledCondition {
    pub(super) condition: Condition,
    regex: Option<Matcher>,
    /// The operand parsed as JSON, if it is a tag value that contains an array or object.
    json: Option<serde_json::Value>,
}

impl CompiledCondition {
    /// Compiles a condition.
    ///
    /// # Errors
    /// Returns `Invalid` if a regular expression is malformed or is not a string.
    pub(super) fn new(condition: &Condition) -> Result<Self, Error> {
        let regex = match (condition.op, &condition.value) {
            (Comparison::Regex | Comparison::NotRegex, Operand::Text(pattern)) => Some(compile(pattern)?),
            (Comparison::Regex | Comparison::NotRegex, _) => {
                return Err(invalid("a regular expression must be a text"));
            }
            (_, Operand::Text(part)) if condition.is_part => Some(compile(&holding(part))?),
            _ => None,
        };
        let json = match (&condition.field, &condition.value) {
            (Field::Anywhere(_), Operand::Text(text)) if text.starts_with(['[', '{']) => {
                serde_json::from_str(text).ok()
            }
            _ => None,
        };
        Ok(Self { condition: condition.clone(), regex, json })
    }

    /// Returns whether any of `values` satisfies the condition. `Exists` and `NotExists` only check whether
    /// there is a value.
    pub(super) fn holds(&self, values: &[Scalar<'_>]) -> bool {
        match self.condition.op {
            Comparison::Exists => !values.is_empty(),
            Comparison::NotExists => values.is_empty(),
            _ => values.iter().any(|value| self.compares(value)),
        }
    }

    fn compares(&self, value: &Scalar<'_>) -> bool {
        let (op, is_tag) = (self.condition.op, matches!(self.condition.field, Field::Anywhere(_)));
        if let Some(regex) = &self.regex {
            let found = match value {
                Scalar::Text(text) => regex.matches(text),
                _ if self.condition.is_part => return self.is_tag(value),
                Scalar::Id(_) => regex.matches(&value.to_string()),
                _ if is_tag => regex.matches(&value.to_string()),
                _ => return false,
            };
            return found != (op == Comparison::NotRegex);
        }
        if is_tag && op == Comparison::Equal {
            return self.is_tag(value);
        }
        let order = match (value, &self.condition.value) {
            (Scalar::Other(_), _) | (_, Operand::Nil) => return false,
            (Scalar::Text(a), Operand::Text(b)) => (*a).cmp(b.as_str()),
            // Clients send IDs both with and without leading zeros.
            (Scalar::Id(_), Operand::Text(b)) => {
                let (a, b) = (value.to_string(), b.to_ascii_lowercase());
                a.trim_start_matches('0').cmp(b.trim_start_matches('0'))
            }
            (Scalar::Bool(a), Operand::Bool(b)) => a.cmp(b),
            (Scalar::Int(a), Operand::Int(b)) => a.cmp(b),
            (Scalar::Int(a), Operand::Float(b)) => return float_order(*a as f64, *b, op),
            (Scalar::Float(a), Operand::Int(b)) => return float_order(*a, *b as f64, op),
            (Scalar::Float(a), Operand::Float(b)) => return float_order(*a, *b, op),
            (_, Operand::Text(b)) if is_tag => value.to_string().as_str().cmp(b.as_str()),
            _ => return false,
        };
        satisfies(Some(order), op)
    }

    /// Returns whether `value` equals the tag in the condition. Tags are strings, so the tag is parsed as the
    /// type of `value`, as in Jaeger's storage backends.
    fn is_tag(&self, value: &Scalar<'_>) -> bool {
        let Operand::Text(text) = &self.condition.value else { return false };
        match value {
            Scalar::Text(value) => value == text,
            Scalar::Int(value) => text.parse() == Ok(*value),
            Scalar::Float(value) => {
                text.parse::<f64>().is_ok_and(|asked| asked == *value || (asked.is_nan() && value.is_nan()))
            }
            Scalar::Bool(value) => text.eq_ignore_ascii_case(if *value { "true" } else { "false" }),
            Scalar::Id(_) => value.to_string() == text.to_ascii_lowercase(),
            Scalar::Other(any_value) => self.json.as_ref().is_some_and(|json| is_json(any_value, json)),
        }
    }
}

fn compile(pattern: &str) -> Result<Matcher, Error> {
    Matcher::new("", MatchOp::Regex, pattern).map_err(|error| invalid(error.to_string()))
}

/// Returns a regular expression that matches strings containing `substring`, ignoring case.
fn holding(part: &str) -> String {
    let literal = part.chars().map(|c| match c.is_ascii() && !c.is_ascii_alphanumeric() {
        true => format!("\\x{{{:x}}}", u32::from(c)),
        false => c.to_string(),
    });
    format!("(?i).*{}.*", literal.collect::<String>())
}

fn float_order(a: f64, b: f64, op: Comparison) -> bool {
    satisfies(a.partial_cmp(&b), op)
}

fn satisfies(order: Option<std::cmp::Ordering>, op: Comparison) -> bool {
    match op {
        Comparison::Equal => order.is_some_and(|order| order.is_eq()),
        Comparison::NotEqual => !order.is_some_and(|order| order.is_eq()),
        Comparison::Less => order.is_some_and(|order| order.is_lt()),
        Comparison::LessOrEqual => order.is_some_and(|order| order.is_le()),
        Comparison::Greater => order.is_some_and(|order| order.is_gt()),
        Comparison::GreaterOrEqual => order.is_some_and(|order| order.is_ge()),
        Comparison::Regex | Comparison::NotRegex | Comparison::Exists | Comparison::NotExists => false,
    }
}
