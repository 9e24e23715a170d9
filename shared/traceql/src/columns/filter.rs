//! Evaluates span filters on columns.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use tricord_model::AnchoredPattern;
use tricord_model::row_list::{retain_by, subtract, union};

use super::{DictionaryColumn, SpanColumns};
use crate::ast::{Attribute, Intrinsic, Op, Scope};
use crate::filter::{EvalContext, FilterNode, SpanFilter};
use crate::spans::{AttributeValues, SpanHeader, SpanSource};
use crate::value::Value;

/// A placeholder span that has the same value for every attribute. Used to evaluate a condition on one
/// dictionary entry.
struct SingleValueSpan<'a, 'v>(&'a AttributeValues<'v>);

impl SpanSource for SingleValueSpan<'_, '_> {
    fn span_count(&self) -> usize {
        1
    }

    fn header(&self, _: usize) -> SpanHeader {
        SpanHeader::default()
    }

    fn member_count(&self, _: usize, _: Scope) -> usize {
        1
    }

    fn values(&self, _: usize, _: &Attribute, _: usize) -> AttributeValues<'_> {
        self.0.borrowed()
    }

    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

impl SpanFilter {
    /// Returns those of `rows` that match. If the filter is not span-local, the result may have other rows too, and is
    /// valid only for the traces that are complete in the batch. It may also have other rows if the filter has an
    /// [`Attribute::Tag`], because a column has only the first value of a repeated key.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn select_rows<C: SpanColumns>(&self, columns: &C, rows: Vec<u32>) -> Result<Vec<u32>, C::Error> {
        select_rows(&self.node, columns, rows)
    }
}

fn select_rows<C: SpanColumns>(
    node: &FilterNode,
    columns: &C,
    mut rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    if rows.is_empty() {
        return Ok(rows);
    }

    let mut attributes = BTreeSet::new();
    let needs_only_values = node.collect_attributes(&mut attributes);
    let attributes = Vec::from_iter(attributes);

    match (attributes.as_slice(), node) {
        ([], _) if needs_only_values => {
            rows.truncate(rows.len() * usize::from(ValueTest::new(node).matches(&Value::Nil.into())))
        }
        ([Attribute::Intrinsic(Intrinsic::Duration)], _) if needs_only_values => {
            let durations = columns.durations(&rows)?;
            retain_by_number(node, &mut rows, &durations, Value::Duration);
        }
        ([Attribute::Intrinsic(Intrinsic::StartTime)], _) if needs_only_values => {
            let start_times = columns.start_times(&rows)?;
            retain_by_number(node, &mut rows, &start_times, Value::Int);
        }
        ([Attribute::Intrinsic(field @ (Intrinsic::SpanId | Intrinsic::ParentId))], _)
            if let Some(wanted) = compared_id(node) =>
        {
            let ids =
                if *field == Intrinsic::SpanId { columns.span_ids(&rows) } else { columns.parent_ids(&rows) };
            retain_by(&mut rows, &ids, |id| id == wanted);
        }
        ([attribute], _) if needs_only_values && let Some(column) = columns.column(attribute, &rows)? => {
            retain_by_dictionary(node, &mut rows, &column);
        }
        (_, FilterNode::IsRoot) => return columns.root_rows(&rows),
        (_, FilterNode::And(operands)) => {
            return operands.iter().try_fold(rows, |rows, operand| select_rows(operand, columns, rows));
        }
        (_, FilterNode::Or(operands)) => return select_any(operands, columns, rows),
        (_, FilterNode::SameMember(scope, operands)) => {
            return select_by_members(node, (*scope, operands), columns, rows);
        }
        (_, FilterNode::Binary(op, left, right)) if op.comparison().is_some() => {
            for operand in [left, right] {
                retain_with_value(operand, &mut rows, columns)?;
            }
            retain_by_span(node, &mut rows, columns)?;
        }
        _ => retain_by_span(node, &mut rows, columns)?,
    }
    Ok(rows)
}

/// Returns the span ID in a condition that compares an attribute with one for equality.
fn compared_id(node: &FilterNode) -> Option<[u8; 8]> {
    let FilterNode::Binary(Op::Equal, left, right) = node else { return None };
    let (FilterNode::Attribute(_), FilterNode::Value(Value::Text(digits))) = (&**left, &**right) else {
        return None;
    };

    let id = u64::from_str_radix(digits, 16).ok()?;
    (format!("{id:016x}") == **digits).then(|| id.to_be_bytes())
}

/// Returns the rows that match any of `operands`.
fn select_any<C: SpanColumns>(
    operands: &[FilterNode],
    columns: &C,
    mut rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    let mut possible = Vec::new();
    for operand in operands {
        if !is_ruled_out(operand, columns)? {
            possible.push(operand);
        }
    }
    if let [only] = possible.as_slice() {
        return select_rows(only, columns, rows);
    }

    let mut selected = Vec::new();
    for operand in possible {
        let matching = select_rows(operand, columns, rows.clone())?;
        subtract(&mut rows, &matching);
        selected = union(selected, &matching);
    }
    Ok(selected)
}

/// Returns `true` only if a condition compares attributes that no span in the batch has.
fn is_ruled_out<C: SpanColumns>(node: &FilterNode, columns: &C) -> Result<bool, C::Error> {
    let compared = match node {
        FilterNode::Binary(op, left, _) if op.is_comparison() => left,
        FilterNode::Regex(operand, ..) => operand,
        FilterNode::SameMember(_, operands) => {
            return operands.first().map_or(Ok(false), |first| is_ruled_out(first, columns));
        }
        FilterNode::Or(operands) => {
            for operand in operands {
                if !is_ruled_out(operand, columns)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        _ => return Ok(false),
    };

    match &**compared {
        FilterNode::Attribute(attribute) => columns.is_absent(attribute),
        _ => Ok(false),
    }
}

/// Returns the rows that have an event or link which matches all `operands` of `node`.
fn select_by_members<C: SpanColumns>(
    node: &FilterNode,
    (scope, operands): (Scope, &[FilterNode]),
    columns: &C,
    rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    let mut members = columns.members(scope, &rows)?;
    let mut is_decided = true;

    for operand in operands {
        let mut attributes = BTreeSet::new();
        operand.collect_attributes(&mut attributes);

        let column = match Vec::from_iter(attributes).as_slice() {
            _ if members.rows.is_empty() => break,
            [attribute] if attribute.of_many() == Some(scope) && operand.is_plain_test() => {
                columns.column(attribute, &members.rows)?
            }
            _ => None,
        };
        let Some(column) = column else {
            is_decided = false;
            continue;
        };

        let passes = test_dictionary(operand, &column);
        retain_by(&mut members.rows, &column.codes, |code| passes[code as usize]);
        retain_by(&mut members.owners, &column.codes, |code| passes[code as usize]);
    }

    members.owners.dedup();
    let mut rows = Vec::from_iter(members.owners.iter().map(|owner| rows[*owner as usize]));
    if !is_decided {
        retain_by_span(node, &mut rows, columns)?;
    }
    Ok(rows)
}

/// If an operand of a comparison is a named attribute, removes the rows that lack it. No comparison holds for them.
fn retain_with_value<C: SpanColumns>(
    operand: &FilterNode,
    rows: &mut Vec<u32>,
    columns: &C,
) -> Result<(), C::Error> {
    if let FilterNode::Attribute(attribute @ Attribute::Named(..)) = operand
        && attribute.of_many().is_none()
        && let Some(column) = columns.column(attribute, rows)?
    {
        retain_by(rows, &column.codes, |code| !column.dictionary.value(code).items.is_empty());
    }
    Ok(())
}

/// Evaluates a condition row by row, on the columns that it names. Keeps all rows if it depends on other spans.
fn retain_by_span<C: SpanColumns>(
    node: &FilterNode,
    rows: &mut Vec<u32>,
    columns: &C,
) -> Result<(), C::Error> {
    let mut attributes = BTreeSet::new();
    node.collect_attributes(&mut attributes);
    if rows.is_empty() || attributes.iter().any(|attribute| attribute.is_of_trace()) {
        return Ok(());
    }

    let mut passes = Vec::with_capacity(rows.len());
    columns.visit_spans(&Vec::from_iter(attributes), rows, &mut |spans, span| {
        passes.push(EvalContext::without_trace(spans, span).matches(node));
    })?;
    retain_by(rows, &passes, |passes| passes);
    Ok(())
}

/// Evaluates a condition on a duration or time, of which nearly all values are distinct.
fn retain_by_number(
    node: &FilterNode,
    rows: &mut Vec<u32>,
    numbers: &[i64],
    to_value: fn(i64) -> Value<'static>,
) {
    let test = ValueTest::new(node);
    match test.shortcut {
        Shortcut::Integer(literal, passes) => {
            retain_by(rows, numbers, |number| passes[(number.cmp(&literal) as i8 + 1) as usize]);
        }
        _ => retain_by(rows, numbers, |number| test.matches(&to_value(number).into())),
    }
}

fn retain_by_dictionary(node: &FilterNode, rows: &mut Vec<u32>, column: &DictionaryColumn) {
    let passes = test_dictionary(node, column);
    if passes.contains(&true) {
        retain_by(rows, &column.codes, |code| passes[code as usize]);
    } else {
        rows.clear();
    }
}

/// Returns whether each code of a column satisfies a condition. A code that no row has may be reported as failing.
fn test_dictionary(node: &FilterNode, column: &DictionaryColumn) -> Vec<bool> {
    /// Finding the codes that are used costs this many times less per row than testing a value.
    const TEST_COST: usize = 16;

    let value_count = column.dictionary.value_count();
    let tests_all = value_count * TEST_COST < column.codes.len();
    let mut passes = vec![tests_all; value_count];
    if !tests_all {
        column.codes.iter().for_each(|code| passes[*code as usize] = true);
    }

    column.dictionary.retain_matching(ValueTest::new(node), &mut passes);
    passes
}

/// A condition on one attribute.
#[derive(Clone, Copy)]
pub struct ValueTest<'a> {
    node: &'a FilterNode,
    shortcut: Shortcut<'a>,
}

/// The most common forms of a condition, which need no interpreter.
#[derive(Clone, Copy)]
enum Shortcut<'a> {
    None,
    /// The literal, and the result for a value that is less, equal or greater.
    Integer(i64, [bool; 3]),
    Comparison(Op, &'a Value<'static>),
    /// The pattern, and whether the condition is negated.
    Regex(&'a AnchoredPattern, bool),
}

impl<'a> ValueTest<'a> {
    fn new(node: &'a FilterNode) -> Self {
        let shortcut = match node {
            FilterNode::Binary(op, left, right) => match (&**left, &**right, op.comparison()) {
                (
                    FilterNode::Attribute(_),
                    FilterNode::Value(Value::Duration(literal) | Value::Int(literal)),
                    Some(comparison),
                ) => {
                    let orders = [Ordering::Less, Ordering::Equal, Ordering::Greater];
                    Shortcut::Integer(
                        *literal,
                        orders.map(|order| comparison.holds(&order, &Ordering::Equal)),
                    )
                }
                (FilterNode::Attribute(_), FilterNode::Value(literal), Some(_)) => {
                    Shortcut::Comparison(*op, literal)
                }
                _ => Shortcut::None,
            },
            FilterNode::Regex(operand, regex, is_negated)
                if matches!(**operand, FilterNode::Attribute(_)) =>
            {
                Shortcut::Regex(regex, *is_negated)
            }
            _ => Shortcut::None,
        };
        Self { node, shortcut }
    }

    /// Evaluates the condition for a span whose attribute has `values`.
    #[inline]
    pub(super) fn matches(&self, values: &AttributeValues<'_>) -> bool {
        match (self.shortcut, values.items.as_slice()) {
            (Shortcut::Integer(literal, passes), [Value::Int(number) | Value::Duration(number)]) => {
                passes[(number.cmp(&literal) as i8 + 1) as usize]
            }
            (Shortcut::Comparison(op, literal), [value]) => value.holds(op, literal),
            (Shortcut::Regex(regex, is_negated), [Value::Text(text)]) => regex.is_match(text) != is_negated,
            _ => self.interpret(values),
        }
    }

    #[inline(never)]
    fn interpret(&self, values: &AttributeValues<'_>) -> bool {
        EvalContext::with_all_attributes(&SingleValueSpan(values)).matches(self.node)
    }
}
