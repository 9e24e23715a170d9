//! Comparison of values. Only values of the same basic type are comparable.

use std::cmp::Ordering;
use std::rc::Rc;

use crate::budget::TextBuilder;
use crate::dialect::Dialect;
use crate::print;
use crate::text::to_str_lossy;
use crate::value::Value;

/// Go's basic kinds. All integer types are comparable with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BasicKind {
    Bool,
    Int,
    Float,
    Text,
}

#[inline]
fn basic_kind(value: &Value<'_>) -> Option<BasicKind> {
    match value {
        Value::Bool(_) => Some(BasicKind::Bool),
        Value::Int(..) => Some(BasicKind::Int),
        Value::Float(_) => Some(BasicKind::Float),
        Value::Text(_) | Value::Html(_) => Some(BasicKind::Text),
        _ => None,
    }
}

fn incompatible_types_error(left: &Value<'_>, right: &Value<'_>) -> String {
    format!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name())
}

/// Returns whether `first` equals any of `others`.
pub(super) fn equals_any<D: Dialect>(first: &Value<'_>, others: &[Value<'_>]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".into());
    }
    for other in others {
        let is_equal = if first.is_nil() || other.is_nil() {
            first.is_nil() && other.is_nil()
        } else if basic_kind(first) != basic_kind(other) {
            return Err(incompatible_types_error(first, other));
        } else {
            match (first, other) {
                (Value::Bool(first), Value::Bool(other)) => first == other,
                _ if basic_kind(first).is_some() => compare(first, other) == Some(Ordering::Equal),
                _ => composites_equal::<D>(first, other)?,
            }
        };
        if is_equal {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares values of non-basic types. Pointers are compared by identity; maps and lists are not comparable.
fn composites_equal<D: Dialect>(first: &Value<'_>, other: &Value<'_>) -> Result<bool, String> {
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
            let formatted = print::to_bytes(TextBuilder::new(D::LIMITS), other)?;
            return Err(format!("non-comparable type {}: {}", to_str_lossy(&formatted), other.type_name()));
        }
        _ if first.is_pointer() && other.is_pointer() => false,
        _ => return Err(incompatible_types_error(first, other)),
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
pub(super) fn checked_compare(left: &Value<'_>, right: &Value<'_>) -> Result<Option<Ordering>, String> {
    match (basic_kind(left), basic_kind(right)) {
        (None, _) | (_, None) | (Some(BasicKind::Bool), Some(BasicKind::Bool)) => {
            Err("invalid type for comparison".into())
        }
        (left_kind, right_kind) if left_kind != right_kind => Err(incompatible_types_error(left, right)),
        _ => Ok(compare(left, right)),
    }
}
