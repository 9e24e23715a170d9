//! Rules out the traces of a batch that a spanset pipeline cannot match, without building their trees.
//!
//! Each step returns a superset of the spans that it would select. The caller runs the pipeline itself only on the
//! traces that still have rows.

use foldhash::HashSet;
use tricord_model::row_list::{retain_by, union};

use super::{PipelineStep, SpansetNode};
use crate::ast::{Aggregate, Attribute, Expr, Function, Intrinsic, Op, Relation, SpansOp, StructuralResult};
use crate::columns::SpanColumns;
use crate::filter::SpanFilter;
use crate::value::Value;

/// Returns a superset of those of `rows` that `steps` select. It is valid for the traces that are complete in `rows`.
pub(super) fn narrow_by_steps<C: SpanColumns>(
    steps: &[PipelineStep],
    columns: &C,
    rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    steps.iter().try_fold(rows, |rows, step| match step {
        PipelineStep::Spans(node) => narrow_by_spans(node, columns, rows),
        PipelineStep::Aggregate(aggregate, _) => narrow_by_aggregate(aggregate, columns, rows),
        PipelineStep::Group(..) | PipelineStep::Coalesce => Ok(rows),
    })
}

fn narrow_by_spans<C: SpanColumns>(
    node: &SpansetNode,
    columns: &C,
    rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    let (op, left, right) = match node {
        SpansetNode::Filter(filter) => return filter.select_rows(columns, rows),
        SpansetNode::Pipeline(steps) => return narrow_by_steps(steps, columns, rows),
        SpansetNode::Binary(op, left, right) => (*op, left, right),
    };

    let right = narrow_by_spans(right, columns, rows.clone())?;
    let left_candidates = match op {
        SpansOp::Structure(_, StructuralResult::Not) => return Ok(right),
        SpansOp::Or => return Ok(union(narrow_by_spans(left, columns, rows)?, &right)),
        _ => rows_of_traces(columns, &rows, &right),
    };

    let left = narrow_by_spans(left, columns, left_candidates)?;
    let mut right = rows_of_traces(columns, &right, &left);
    if let SpansOp::Structure(relation, _) = op {
        retain_related(columns, &mut right, relation, &left);
    }

    Ok(match op {
        SpansOp::Structure(_, StructuralResult::Right) => right,
        _ => union(rows_of_traces(columns, &left, &right), &right),
    })
}

/// Removes the rows whose IDs show that they do not have a direct relation to any of `targets`.
fn retain_related<C: SpanColumns>(columns: &C, rows: &mut Vec<u32>, relation: Relation, targets: &[u32]) {
    if matches!(relation, Relation::Descendant | Relation::Ancestor) {
        return;
    }

    let own_ids = columns.span_ids(rows);
    let ids = if relation == Relation::Parent { own_ids.clone() } else { columns.parent_ids(rows) };
    let ids = Vec::from_iter(ids.into_iter().zip(own_ids));

    let target_ids = HashSet::from_iter(columns.span_ids(targets));
    let target_parent_ids =
        (relation != Relation::Child).then(|| HashSet::from_iter(columns.parent_ids(targets)));
    let related_ids = target_parent_ids.as_ref().unwrap_or(&target_ids);

    // A server span is also the child of the client span whose ID it shares.
    retain_by(rows, &ids, |(id, own_id)| related_ids.contains(&id) || target_ids.contains(&own_id));
}

fn narrow_by_aggregate<C: SpanColumns>(
    aggregate: &Aggregate,
    columns: &C,
    rows: Vec<u32>,
) -> Result<Vec<u32>, C::Error> {
    let needs_high = matches!(aggregate.op, Op::Greater | Op::GreaterOrEqual);
    let needs_low = matches!(aggregate.op, Op::Less | Op::LessOrEqual);

    let Some(operand) = &aggregate.of else {
        let may_match =
            |count: usize| !needs_high || Value::Int(count as i64).holds(aggregate.op, &aggregate.with);
        let traces = columns.traces(&rows).into_iter().filter(|(_, indexes)| may_match(indexes.len()));
        return Ok(traces.flat_map(|(_, indexes)| &rows[indexes]).copied().collect());
    };

    // Unlike a float, a duration is not rounded beyond the bounds of its inputs.
    let is_duration = *operand == Expr::Attribute(Attribute::Intrinsic(Intrinsic::Duration));
    let needs_matching_span = match aggregate.function {
        Function::Max | Function::Avg | Function::Min => is_duration && (needs_high || needs_low),
        Function::Count | Function::Sum => false,
    };
    if !needs_matching_span {
        return Ok(rows);
    }

    let condition =
        Expr::Binary(aggregate.op, operand.clone().into(), Expr::Value(aggregate.with.clone()).into());
    let matching = SpanFilter::new(&condition).select_rows(columns, rows.clone())?;
    Ok(rows_of_traces(columns, &rows, &matching))
}

/// Returns those of `rows` whose trace has any of `others`.
fn rows_of_traces<C: SpanColumns>(columns: &C, rows: &[u32], others: &[u32]) -> Vec<u32> {
    let wanted = HashSet::from_iter(columns.traces(others).into_iter().map(|(id, _)| id));
    let mut selected = Vec::new();
    if !wanted.is_empty() {
        for (_, indexes) in columns.traces(rows).into_iter().filter(|(id, _)| wanted.contains(id)) {
            selected.extend_from_slice(&rows[indexes]);
        }
    }
    selected
}
