//! Finalizes query results: delayed name removal, duplicate label set checks and sorting.

use std::collections::HashMap;

use tricord_model::Labels;

use super::metric_schema::drop_metric_schema;
use super::{EvalError, EvalOptions, EvalStats, Result};
use crate::ast::{AggregateOp, Expr, ExprKind};
use crate::functions::Function;
use crate::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};

/// Prometheus' error message for two series with the same label set.
pub const DUPLICATE_LABELSET: &str = "vector cannot contain metrics with the same labelset";

fn duplicate_labelset_error() -> EvalError {
    EvalError::Execution(DUPLICATE_LABELSET.to_owned())
}

/// Fails if two series have the same label set, even if their steps do not overlap.
fn require_unique_labels(columns: &[SeriesColumn]) -> Result<()> {
    // Fast path: series from storage or from another node are already sorted.
    if columns.is_sorted_by(|a, b| a.labels < b.labels) {
        return Ok(());
    }
    let hasher = foldhash::fast::RandomState::default();
    let mut seen = std::collections::HashSet::with_capacity_and_hasher(columns.len(), hasher);
    if columns.iter().all(|column| seen.insert(&column.labels)) {
        Ok(())
    } else {
        Err(duplicate_labelset_error())
    }
}

/// Merges series that have the same label set.
///
/// # Errors
/// [`EvalError::Execution`] with [`DUPLICATE_LABELSET`] if two of them have a value at the same step.
pub fn merge_same_labels(columns: Vec<SeriesColumn>) -> std::result::Result<Vec<SeriesColumn>, EvalError> {
    if require_unique_labels(&columns).is_ok() {
        return Ok(columns);
    }
    let mut index_by_labels: HashMap<Labels, usize> = HashMap::with_capacity(columns.len());
    let mut merged: Vec<SeriesColumn> = Vec::with_capacity(columns.len());
    for column in columns {
        match index_by_labels.get(&column.labels) {
            Some(index) => merge_into(&mut merged[*index], column)?,
            None => {
                index_by_labels.insert(column.labels.clone(), merged.len());
                merged.push(column);
            }
        }
    }
    Ok(merged)
}

fn merge_into(target: &mut SeriesColumn, other: SeriesColumn) -> Result<()> {
    for (step, value) in other.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value)) {
        if !is_absent(target.floats[step]) {
            return Err(duplicate_labelset_error());
        }
        target.floats[step] = *value;
    }
    if !other.histograms.is_empty() {
        target.histograms.extend(other.histograms);
        target.histograms.sort_by_key(|(step, _)| *step);
        if target.histograms.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(duplicate_labelset_error());
        }
    }
    if target.histograms.iter().any(|(step, _)| !is_absent(target.floats[*step as usize])) {
        Err(duplicate_labelset_error())
    } else {
        Ok(())
    }
}

/// Completes delayed name removal at the end of a query: drops the marked metric names and merges series
/// whose label sets become identical. The columns may come from several nodes.
///
/// # Errors
/// [`EvalError::Execution`] with [`DUPLICATE_LABELSET`] if two such series have a value at the same step.
pub fn remove_delayed_names(
    mut columns: Vec<SeriesColumn>,
) -> std::result::Result<Vec<SeriesColumn>, EvalError> {
    for column in columns.iter_mut().filter(|column| column.drop_name) {
        column.labels = drop_metric_schema(&column.labels);
        column.drop_name = false;
    }
    merge_same_labels(columns)
}

/// Finalizes the result of a subexpression: drops empty series and sorts by labels. Duplicates are rejected
/// unless name removal is delayed.
pub(super) fn finish_part(
    columns: Vec<SeriesColumn>,
    delayed_name_removal: bool,
) -> Result<Vec<SeriesColumn>> {
    let mut columns: Vec<SeriesColumn> = columns.into_iter().filter(|column| !column.is_empty()).collect();
    columns.sort_by(|a, b| a.labels.cmp(&b.labels));
    if !delayed_name_removal {
        require_unique_labels(&columns)?;
    }
    Ok(columns)
}

/// Finalizes a query that was evaluated entirely on data nodes. Equivalent to calling [`super::evaluate`] on
/// a single `Remote` leaf, but does not copy the columns.
///
/// # Errors
/// [`EvalError`] if two series have the same label set or the result exceeds the sample limit.
pub fn finish_columns(
    columns: Vec<SeriesColumn>,
    expr: &Expr,
    grid: EvalGrid,
    options: &EvalOptions,
) -> std::result::Result<(QueryValue, EvalStats), EvalError> {
    let peak_samples = columns.iter().map(super::limits::column_sample_count).sum();
    if peak_samples > options.max_samples {
        return Err(EvalError::TooManySamples("query execution"));
    }
    let value = finish(QueryValue::Vector(columns), expr, grid, options.delayed_name_removal)?;
    Ok((value, EvalStats { peak_samples, ..EvalStats::default() }))
}

pub(super) fn finish(
    value: QueryValue,
    expr: &Expr,
    grid: EvalGrid,
    delayed_name_removal: bool,
) -> Result<QueryValue> {
    match value {
        QueryValue::Vector(columns) => {
            let columns = if delayed_name_removal { remove_delayed_names(columns)? } else { columns };
            let mut columns: Vec<SeriesColumn> =
                columns.into_iter().filter(|column| !column.is_empty()).collect();
            require_unique_labels(&columns)?;
            if grid.steps() > 1 || !has_explicit_order(expr) {
                columns.sort_by(|a, b| a.labels.cmp(&b.labels));
            }
            Ok(QueryValue::Vector(columns))
        }
        QueryValue::Matrix(mut series) => {
            series.sort_by(|a, b| a.0.cmp(&b.0));
            Ok(QueryValue::Matrix(series))
        }
        other => Ok(other),
    }
}

/// Returns whether the expression defines a series order that an instant query must preserve.
#[must_use]
pub fn has_explicit_order(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => has_explicit_order(inner),
        ExprKind::Binary(binary) => has_explicit_order(&binary.lhs) || has_explicit_order(&binary.rhs),
        ExprKind::Aggregate(aggregate) => matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk),
        ExprKind::Call(call) => match call.func {
            Function::Sort | Function::SortDesc | Function::SortByLabel | Function::SortByLabelDesc => true,
            Function::Absent
            | Function::Scalar
            | Function::HistogramQuantile
            | Function::HistogramFraction => false,
            _ => call.args.iter().any(has_explicit_order),
        },
        // The planner has already put these columns in the correct order.
        ExprKind::Remote(_) => true,
        _ => false,
    }
}
