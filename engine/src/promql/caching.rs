//! Decides which PromQL queries the result cache may serve, and joins cached and new columns.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Labels, Signal, allocation};
use tricord_promql::ast::{AggregateOp, Duration, Expr, ExprKind, ValueType, VectorSelector};
use tricord_promql::functions::Function;
use tricord_promql::value::{ABSENT, Annotations, QueryValue, SeriesColumn};
use tricord_series::StepGrid;

use super::history::sum_history_ms;
use super::{QueryRequest, QueryResult};
use crate::engine::Engine;
use crate::plan::target::ScrapeTarget;
use crate::resources::estimate_columns_bytes;
use crate::scatter::ShardSelection;
use crate::step_reuse::{CacheLookup, StepLocalQuery};
use crate::tags::mentions::TagMentions;

/// Functions that depend on the range of the query.
const UNCACHED_FUNCTIONS: [Function; 3] = [Function::Start, Function::End, Function::Range];

/// A PromQL result in the cache.
struct CachedColumns {
    columns: Vec<SeriesColumn>,
    annotations: Annotations,
}

/// Looks up a query in the result cache. Returns `None` if the query cannot use it.
pub(super) async fn look_up<'a>(engine: &'a Engine, request: &QueryRequest) -> Option<CacheLookup<'a>> {
    let QueryRequest { context, expr, grid, .. } = request;
    let is_cacheable = context.cached_tenant().is_some()
        && request.limit == 0
        && !request.count_steps
        && expr.value_type() == ValueType::Vector
        && TagMentions::from_promql(expr).is_empty();
    if !is_cacheable {
        return None;
    }

    let lookback_ms = request.lookback_ms.unwrap_or(engine.settings().lookback_ms);
    let to_ns = |ms: i64| ms.checked_mul(NANOS_PER_MS);
    let query = StepLocalQuery {
        signal: Signal::Metrics,
        text: format!("{lookback_ms} {}", request.text),
        grid: StepGrid::from_range(to_ns(grid.start_ms)?, to_ns(grid.end_ms)?, to_ns(grid.step_ms)?),
        reads_from_ms: grid.start_ms.checked_sub(history_ms(expr, lookback_ms)?)?,
        shards: ScrapeTarget::from_expr(expr).map_or(ShardSelection::All, ShardSelection::Target),
    };
    CacheLookup::start(engine, context, query).await
}

/// Returns the request for the steps that are not cached.
pub(super) fn remaining_request(lookup: &CacheLookup<'_>, request: &QueryRequest) -> QueryRequest {
    let mut remaining = request.clone();
    remaining.grid.start_ms = lookup.remaining_grid().start_ns / NANOS_PER_MS;
    // Only columns can be appended to the cached steps.
    remaining.context.allows_sparse_result &= lookup.reused::<CachedColumns>().is_none();
    remaining
}

/// Returns whether the remaining request has produced all annotations of the cached result. If not, the reused
/// steps may or may not have the missing annotation, and only evaluating them can determine that.
pub(super) fn has_cached_annotations(lookup: &CacheLookup<'_>, annotations: &Annotations) -> bool {
    lookup.reused::<CachedColumns>().is_none_or(|(cached, _)| {
        cached.annotations.warnings.is_subset(&annotations.warnings)
            && cached.annotations.infos.is_subset(&annotations.infos)
    })
}

/// Prepends the cached steps to the result of the remaining request, and caches the whole result.
pub(super) fn complete(lookup: CacheLookup<'_>, output: &mut QueryResult) {
    let QueryValue::Vector(columns) = &mut output.value else { return };
    if let Some((cached, steps)) = lookup.reused::<CachedColumns>() {
        *columns =
            join_columns(&cached.columns, steps, std::mem::take(columns), lookup.remaining_grid().points);
    }

    // Other annotations can summarize all steps, or report downsampled data, which is not step-local.
    let annotations = &output.annotations;
    if output.missing.is_empty() && annotations.has_only_query_hints() {
        let bytes = estimate_entry_bytes(columns);
        lookup.store(bytes, || CachedColumns { columns: columns.clone(), annotations: annotations.clone() });
    }
}

/// Estimates the memory size of `columns`, including label text and histogram buckets.
fn estimate_entry_bytes(columns: &[SeriesColumn]) -> u64 {
    let labels = columns.iter().flat_map(|column| column.labels.iter());
    let label_bytes: usize = labels.map(|(name, value)| name.len() + value.len()).sum();

    let histograms = columns.iter().flat_map(|column| &column.histograms);
    let bucket_counts = histograms.map(|(_, histogram)| {
        histogram.positive_buckets.len() + histogram.negative_buckets.len() + histogram.custom_values.len()
    });
    let bucket_bytes = bucket_counts.sum::<usize>() * size_of::<f64>();

    estimate_columns_bytes(columns) + (label_bytes + bucket_bytes) as u64
}

/// Returns how far before a step `expr` reads samples, or `None` if the value at a step can also depend on
/// later samples or on the range of the query.
pub(super) fn history_ms(expr: &Expr, lookback_ms: i64) -> Option<i64> {
    sum_history_ms(expr, &|kind| match kind {
        ExprKind::VectorSelector(selector) => offset_ms(selector)?.checked_add(lookback_ms),
        ExprKind::MatrixSelector(matrix) => {
            offset_ms(&matrix.selector)?.checked_add(constant_ms(&matrix.range)?)
        }
        ExprKind::Subquery(subquery) => {
            if subquery.at.is_some() || matches!(subquery.step, Some(Duration::Expr(_))) {
                return None;
            }
            constant_ms(&subquery.offset)?.checked_add(constant_ms(&subquery.range)?)
        }
        ExprKind::Call(call) if UNCACHED_FUNCTIONS.contains(&call.func) => None,
        // The result of `count_values` does not always consist of columns.
        ExprKind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues => None,
        _ => Some(0),
    })
}

/// Returns the offset of a cacheable selector.
fn offset_ms(selector: &VectorSelector) -> Option<i64> {
    constant_ms(&selector.offset).filter(|_| selector.at.is_none())
}

/// Returns a duration if it is constant and not negative.
fn constant_ms(duration: &Duration) -> Option<i64> {
    match duration {
        Duration::Constant(ms) if *ms >= 0 => Some(*ms),
        _ => None,
    }
}

/// Returns the `steps` of `cached` followed by the `new_steps` steps of `new`, sorted by labels.
fn join_columns(
    cached: &[SeriesColumn],
    steps: Range<usize>,
    new: Vec<SeriesColumn>,
    new_steps: usize,
) -> Vec<SeriesColumn> {
    let reused_steps = steps.len();
    let empty_column = |column: &SeriesColumn| SeriesColumn {
        labels: column.labels.clone(),
        drop_name: column.drop_name,
        floats: allocation::charged_vec(ABSENT, reused_steps + new_steps),
        histograms: Vec::new(),
    };

    let mut joined: BTreeMap<Labels, SeriesColumn> = BTreeMap::new();
    for column in cached {
        let mut target = empty_column(column);
        copy_steps(column, steps.clone(), &mut target, 0);
        joined.insert(column.labels.clone(), target);
    }

    for column in new {
        let target = joined.entry(column.labels.clone()).or_insert_with(|| empty_column(&column));
        copy_steps(&column, 0..new_steps, target, reused_steps);
    }
    joined.into_values().filter(|column| !column.is_empty()).collect()
}

/// Copies the `steps` of `source` to the steps of `target` that start at `first`.
fn copy_steps(source: &SeriesColumn, steps: Range<usize>, target: &mut SeriesColumn, first: usize) {
    target.floats[first..first + steps.len()].copy_from_slice(&source.floats[steps.clone()]);

    for (step, histogram) in &source.histograms {
        let step = *step as usize;
        if steps.contains(&step) {
            target.histograms.push(((step - steps.start + first) as u32, histogram.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::{ParserOptions, parse};

    use super::*;

    #[track_caller]
    fn check(query: &str, expected_ms: Option<i64>) {
        let options = ParserOptions { experimental_functions: true, ..ParserOptions::default() };
        assert_eq!(history_ms(&parse(query, &options).unwrap(), 5_000), expected_ms, "{query}");
    }

    #[test]
    fn only_step_local_expressions_are_cacheable() {
        check("topk(3, a)", Some(5_000));
        check("a / rate(b[1m] offset 10s)", Some(70_000));
        check("max_over_time(a[1m:10s] offset 1s)", Some(66_000));
        check("a + b offset -1s", None);
        check("a @ end()", None);
        check("max_over_time(a[1m:10s] @ 100)", None);
        check("info(a)", None);
        check("rate({job=\"a\"}[1m])", Some(60_000));
    }
}
