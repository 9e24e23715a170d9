//! Comparison of values. Only values of the same basic type are comparable.

use std::cmp::Ordering;
use std::rc::Rc;

use crate::budget::TextBuilder;
use crate::dialect::Dialect;
use crate::print;
use crate::text::characters;
use crate::value::Value;

/// Go's basic kinds. All integer types are comparable with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basic {
    Bool,
    Int,
    Float,
    Text,
}

#[inline]
fn basic(value: &Value<'_>) -> Option<Basic> {
    match value {
        Value::Bool(_) => Some(Basic::Bool),
        Value::Int(..) => Some(Basic::Int),
        Value::Float(_) => Some(Basic::Float),
        Value::Text(_) | Value::Html(_) => Some(Basic::Text),
        _ => None,
    }
}

fn incompatible(left: &Value<'_>, right: &Value<'_>) -> String {
    format!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name())
}

/// Returns whether `first` equals any of `others`.
pub(super) fn equal<D: Dialect>(first: &Value<'_>, others: &[Value<'_>]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".into());
    }
    for other in others {
        let equal = if first.is_nil() || other.is_nil() {
            first.is_nil() && other.is_nil()
        } else if basic(first) != basic(other) {
            return Err(incompatible(first, other));
        } else {
            match (first, other) {
                (Value::Bool(first), Value::Bool(other)) => first == other,
                _ if basic(first).is_some() => compare(first, other) == Some(Ordering::Equal),
                _ => same::<D>(first, other)?,
            }
        };
        if equal {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares values of non-basic types. Pointers are compared by identity; maps and lists are not comparable.
fn same<D: Dialect>(first: &Value<'_>, other: &Value<'_>) -> Result<bool, String> {
    Ok(match (first, other) {
        (Value::Time(first), Value::Time(other)) => first == other,
        (Value::TimePointer(first), Value::TimePointer(other)) => Rc::ptr_eq(first, other),
        (Value::DurationPointer(first), Value::DurationPointer(other)) => Rc::ptr_eq(first, other),
        (Value::Object(object), Value::Object(other)) if first.is_pointer() => Rc::ptr_eq(object, other),
        (Value::List(_) | Value::Map(_), Value::List(_) | Value::Map(_)) if D::ERROR_STYLE.is_loki() => {
            return Err(format!("non-comparable type {}", first.type_name()));
        }
        (Value::List(_) | Value::Map(_) | Value::Object(_), _)
            if !first.is_pointer() && !D::ERROR_STYLE.is_loki() =>
        {
            let shown = print::shown(TextBuilder::new(D::LIMITS), other)?;
            return Err(format!("non-comparable type {}: {}", characters(&shown), other.type_name()));
        }
        _ if first.is_pointer() && other.is_pointer() => false,
        _ => return Err(incompatible(first, other)),
    })
}

/// Orders two values of the same basic kind. Returns `None` for NaN.
#[inline]
fn compare(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    match (left, right) {
        (Value::Int(left, _), Value::Int(right, _)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        (Value::Text(left) | Value::Html(left), Value::Text(right) | Value::Html(right)) => {
            Some(left[..].cmp(&right[..]))
        }
        _ => None,
    }
}

/// Orders two values for `lt`, `le`, `gt` and `ge`. Fails unless both are integers, floats or strings.
pub(super) fn order(left: &Value<'_>, right: &Value<'_>) -> Result<Option<Ordering>, String> {
    match (basic(left), basic(right)) {
        (None, _) | (_, None) | (Some(Basic::Bool), Some(Basic::Bool)) => {
            Err("invalid type for comparison".into())
        }
        (one, other) if one != other => Err(incompatible(left, right)),
        _ => Ok(compare(left, right)),
    }
}
