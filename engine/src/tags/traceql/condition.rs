//! Builds TraceQL conditions that select the spans of some resources during some time ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{TagInterval, TagMapping, escape_regexp};
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use tricord_traceql::value::Value;

/// The part that several resources have in common, so that one regular expression can list them: all but the
/// values of the first key attribute, which has the most values.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Alternative<'a> {
    from_ms: i64,
    to_ms: i64,
    other_values: Vec<&'a str>,
    lacks_first_value: bool,
}

/// Returns the condition for the spans that start in one of the millisecond ranges that `select_ranges`
/// returns for the timeline of their resource.
pub(super) fn build_condition(
    tags: &TagMapping,
    select_ranges: impl Fn(&[TagInterval]) -> Vec<Range<i64>>,
) -> Expr {
    let Some((first_name, other_names)) = tags.key_labels.split_first() else { return constant(false) };

    let mut alternatives: BTreeMap<Alternative<'_>, BTreeSet<&str>> = BTreeMap::new();
    for (key, timeline) in &tags.timelines {
        let first_value = key.get(first_name).unwrap_or_default();
        for Range { start: from_ms, end: to_ms } in select_ranges(timeline) {
            let other_values = other_names.iter().map(|name| key.get(name).unwrap_or_default()).collect();
            let alternative =
                Alternative { from_ms, to_ms, other_values, lacks_first_value: first_value.is_empty() };
            alternatives.entry(alternative).or_default().insert(first_value);
        }
    }

    let conditions = alternatives.into_iter().map(|(alternative, first_values)| {
        let mut condition = has_any_value(first_name, &first_values);
        for (name, value) in other_names.iter().zip(alternative.other_values) {
            condition = and(condition, has_any_value(name, &BTreeSet::from([value])));
        }
        if alternative.from_ms > i64::MIN {
            condition = and(condition, compare_start(Op::GreaterOrEqual, alternative.from_ms));
        }
        if alternative.to_ms < i64::MAX {
            condition = and(condition, compare_start(Op::Less, alternative.to_ms));
        }
        condition
    });
    any_of(conditions.collect())
}

/// Returns the disjunction of `conditions`. It is written without `||`, because that operator anywhere in a
/// filter lets the filter's conditions on events match different events. The tree is balanced, so that
/// recursing over it needs little stack.
fn any_of(mut conditions: Vec<Expr>) -> Expr {
    if conditions.len() <= 1 {
        return conditions.pop().unwrap_or_else(|| constant(false));
    }
    let second_half = conditions.split_off(conditions.len() / 2);
    negate(and(negate(any_of(conditions)), negate(any_of(second_half))))
}

pub(super) fn resource_attribute(name: &str) -> Attribute {
    Attribute::Named(Scope::Resource, name.to_owned())
}

pub(super) fn and(left: Expr, right: Expr) -> Expr {
    Expr::Binary(Op::And, Box::new(left), Box::new(right))
}

pub(super) fn negate(condition: Expr) -> Expr {
    match condition {
        Expr::Not(operand) => *operand,
        Expr::Value(Value::Bool(value)) => constant(!value),
        other => Expr::Not(Box::new(other)),
    }
}

fn constant(value: bool) -> Expr {
    Expr::Value(Value::Bool(value))
}

fn compare(attribute: Attribute, op: Op, value: Value<'static>) -> Expr {
    Expr::Binary(op, Box::new(Expr::Attribute(attribute)), Box::new(Expr::Value(value)))
}

fn compare_start(op: Op, time_ms: i64) -> Expr {
    compare(Attribute::Intrinsic(Intrinsic::StartTime), op, Value::Int(time_ms.saturating_mul(NANOS_PER_MS)))
}

/// Returns the condition that the resource attribute `name` has one of `values`. The empty value, which must
/// be the only one, represents a missing attribute.
fn has_any_value(name: &str, values: &BTreeSet<&str>) -> Expr {
    let compare_text = |op, text: String| compare(resource_attribute(name), op, Value::Text(text.into()));
    match values.first().copied() {
        None | Some("") => negate(compare_text(Op::Regex, ".+".to_owned())),
        Some(value) if values.len() == 1 => compare_text(Op::Equal, value.to_owned()),
        Some(_) => {
            compare_text(Op::Regex, values.iter().copied().map(escape_regexp).collect::<Vec<_>>().join("|"))
        }
    }
}
