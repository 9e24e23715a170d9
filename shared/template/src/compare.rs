//! Comparison of values: only those of like types can be compared.

use std::cmp::Ordering;
use std::rc::Rc;
use std::sync::Arc;

use crate::print;
use crate::value::Datum;

/// The types that have values to compare; whole numbers of all types are alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basic {
    Bool,
    Whole,
    Float,
    Text,
}

fn basic(value: &Datum) -> Option<Basic> {
    match value {
        Datum::Bool(_) => Some(Basic::Bool),
        Datum::Whole(..) => Some(Basic::Whole),
        Datum::Float(_) => Some(Basic::Float),
        Datum::Text(_) | Datum::Html(_) => Some(Basic::Text),
        _ => None,
    }
}

fn incompatible(left: &Datum, right: &Datum) -> String {
    format!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name())
}

/// Whether a value equals any of the others.
pub(crate) fn equal(first: &Datum, others: &[Datum]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".into());
    }
    for other in others {
        let equal = if first.is_nothing() || other.is_nothing() {
            first.is_nothing() && other.is_nothing()
        } else if basic(first) != basic(other) {
            return Err(incompatible(first, other));
        } else {
            match (first, other) {
                (Datum::Bool(first), Datum::Bool(other)) => first == other,
                _ if basic(first).is_some() => compare(first, other) == Some(Ordering::Equal),
                _ => same(first, other)?,
            }
        };
        if equal {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Pointers are equal if they are one; maps and lists cannot be compared.
fn same(first: &Datum, other: &Datum) -> Result<bool, String> {
    Ok(match (first, other) {
        (Datum::Time(first), Datum::Time(other)) => first == other,
        (Datum::TimePointer(first), Datum::TimePointer(other)) => Rc::ptr_eq(first, other),
        (Datum::SpanPointer(first), Datum::SpanPointer(other)) => Rc::ptr_eq(first, other),
        (Datum::Row(first), Datum::Row(other)) => Rc::ptr_eq(first, other),
        (Datum::Histogram(first), Datum::Histogram(other)) => Arc::ptr_eq(first, other),
        (
            Datum::Labels(_) | Datum::Arguments(_) | Datum::Samples(_) | Datum::Floats(_) | Datum::Root(_),
            other,
        ) => {
            let shown = print::shown(other)?;
            let shown = crate::value::characters(&shown);
            return Err(format!("non-comparable type {shown}: {}", other.type_name()));
        }
        _ if first.type_name().starts_with('*') && other.type_name().starts_with('*') => false,
        _ => return Err(incompatible(first, other)),
    })
}

/// The order of two values of like types, none with NaN.
fn compare(left: &Datum, right: &Datum) -> Option<Ordering> {
    match (left, right) {
        (Datum::Whole(left, _), Datum::Whole(right, _)) => Some(left.cmp(right)),
        (Datum::Float(left), Datum::Float(right)) => left.partial_cmp(right),
        (Datum::Text(left) | Datum::Html(left), Datum::Text(right) | Datum::Html(right)) => {
            Some(left.cmp(right))
        }
        _ => None,
    }
}

pub(crate) fn order(left: &Datum, right: &Datum) -> Result<Option<Ordering>, String> {
    match (basic(left), basic(right)) {
        (None, _) | (_, None) | (Some(Basic::Bool), Some(Basic::Bool)) => {
            Err("invalid type for comparison".into())
        }
        (one, other) if one != other => Err(incompatible(left, right)),
        _ => Ok(compare(left, right)),
    }
}
