//! Evaluates metric fragments: PromQL expressions and raw samples. Label queries are in `labels`.

mod budgeted_reads;
mod join_operand;
pub(super) mod labels;
mod series_limit;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_fragment::{
    AggregateSpec, FragmentStats, LabelQuery, Partial, PartialBody, PromqlFragment, QueryLimits,
};
use tricord_model::time_units::DAY_MS;
use tricord_model::{Labels, TagMapping};
use tricord_promql::aggregate::{MergedGroups, retain_selected_series};
use tricord_promql::ast::{Expr, ExprKind, RangeMode, VectorSelector};
use tricord_promql::eval::{
    self, AggregateParam, AnnotationCollector, EvalError, EvalOptions, EvalStats, NoRemoteParts, PartialSpec,
    RemotePartResults,
};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::Storage;
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_wire::ErrorKind;

use super::Error;
use super::limit::{LimitCutoff, truncate_to_live_series};
use budgeted_reads::{StorageAdapter, count_samples, too_many_samples};
use join_operand::EncodedOperand;
use series_limit::run_with_series_limit;
use tricord_storage::{SeriesPartition, StoreReader};

pub(crate) use budgeted_reads::FragmentBudget;

/// Without an aggregation, one read of samples may take this many times the limit for the values of a time slice.
const READ_BYTES_PER_SLICE_BYTE: u64 = 4;
/// Each partition scans the index entries of all series. A slice that needs more partitions than this is therefore stopped,
/// unless it is at most [`LONG_SLICE_MS`] long. Shorter slices would read the same days repeatedly.
const MAX_LONG_SLICE_PARTITIONS: usize = 8;
const LONG_SLICE_MS: i64 = 2 * DAY_MS;

/// A fragment's expression, parsed once for all batches.
pub(crate) struct PreparedFragment {
    expr: Expr,
    options: EvalOptions,
    grid: EvalGrid,
    /// The length of the longest column, which a subquery can make longer than `grid`.
    column_steps: usize,
    aggregate: Option<PartialSpec>,
    /// The maximum number of result series. 0 is unlimited.
    series_limit: u64,
    /// The memory for the samples that each worker of an aggregation holds at a time.
    max_partition_bytes: u64,
    /// See [`PromqlFragment::max_slice_bytes`].
    pub(crate) max_slice_bytes: u64,
    operand: EncodedOperand,
}

impl PreparedFragment {
    /// Parses the fragment's expression and builds its evaluation options.
    pub(crate) fn new(
        fragment: &PromqlFragment,
        tags: Option<Arc<TagMapping>>,
        limits: QueryLimits,
        max_partition_bytes: u64,
        cancelled: &Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        let mut expr = parse(&fragment.expr, &ParserOptions::default())
            .map_err(|error| super::invalid(error.to_string()))?;
        let node_count = expr.number_nodes();

        let options = EvalOptions {
            lookback_ms: fragment.lookback_ms,
            delayed_name_removal: fragment.delayed_name_removal,
            start_timestamps: fragment.start_timestamps,
            histogram_stats: fragment.histogram_stats,
            count_steps: fragment.count_steps,
            max_samples: limits.max_samples,
            default_subquery_step_ms: fragment.default_subquery_step_ms,
            cancelled: Some(cancelled.clone()),
            tags,
            ..EvalOptions::new(fragment.query_grid)
        };
        let aggregate = fragment.aggregate.as_ref().map(|spec| partial_spec(spec, node_count));
        Ok(Self {
            column_steps: max_steps(&expr, fragment.grid, &options),
            expr,
            options,
            grid: fragment.grid,
            aggregate,
            series_limit: fragment.series_limit,
            max_partition_bytes,
            max_slice_bytes: fragment.max_slice_bytes,
            operand: EncodedOperand::new(fragment.operand.clone()),
        })
    }

    /// Returns whether values of this size make the time slice too large.
    pub(crate) fn exceeds_slice(&self, value_bytes: usize) -> bool {
        self.max_slice_bytes > 0 && value_bytes as u64 > self.max_slice_bytes
    }

    /// Returns the result of a fragment that has stopped, so that the proxy must change it.
    pub(crate) fn stopped_partial(&self, stats: FragmentStats) -> Partial {
        let body =
            if self.aggregate.is_some() { PartialBody::Groups(vec![]) } else { PartialBody::Columns(vec![]) };
        Partial { stats, truncated: true, ..Partial::new(body) }
    }

    /// Evaluates the expression and aggregates it if requested. If only the first series are needed, series
    /// that sort after `cutoff` are skipped.
    pub(crate) fn run(
        &self,
        reader: &StoreReader,
        budget: &FragmentBudget,
        cutoff: &LimitCutoff,
    ) -> Result<Partial, Error> {
        if let Some(spec) = &self.aggregate {
            return self.run_aggregation(spec, reader, budget);
        }

        if self.column_steps > self.grid.steps() {
            return self.run_subquery(reader, budget);
        }

        // Any downsampled series adds an annotation, so none may be skipped.
        let limitable = self.limitable_selector().filter(|(_, range)| !reader.has_downsampling_from(range.0));
        let Some((selector, range)) = limitable else {
            return self.run_up_to(reader, budget, None);
        };
        run_with_series_limit(reader, (&selector.matchers, range), self.series_limit, cutoff, |last_series| {
            let partial = self.run_up_to(reader, budget, last_series)?;
            let result_count =
                if let PartialBody::Columns(columns) = &partial.body { columns.len() } else { 0 };
            Ok((partial, result_count as u64))
        })
    }

    /// Returns the selector and its time range if the series limit can be applied before samples are read.
    /// That requires a bare selector, because any other expression may produce an annotation or an error for
    /// any series.
    fn limitable_selector(&self) -> Option<(&VectorSelector, (i64, i64))> {
        let ExprKind::VectorSelector(selector) = &self.expr.without_parens().kind else { return None };
        let is_plain = selector.mode == RangeMode::Default;
        let can_limit = self.series_limit > 0 && is_plain && !self.options.count_steps;
        can_limit.then(|| Some((selector, eval::instant_range(selector, self.grid, &self.options)?)))?
    }

    /// Evaluates the expression without an aggregation, and skips the series after `last_series`.
    fn run_up_to(
        &self,
        reader: &StoreReader,
        budget: &FragmentBudget,
        last_series: Option<&Labels>,
    ) -> Result<Partial, Error> {
        let max_read_bytes = self.max_slice_bytes.saturating_mul(READ_BYTES_PER_SLICE_BYTE);
        let all_series = SeriesPartition::new(max_read_bytes, self.grid.steps(), None);
        let partition = (max_read_bytes > 0).then_some(&all_series);

        let storage = StorageAdapter { last_series, partition, ..StorageAdapter::new(reader, budget) };
        let result = eval::evaluate_part(&self.expr, self.grid, &storage, &NoRemoteParts, &self.options);
        if storage.oversized_read.take().is_some() {
            return Ok(self.stopped_partial(FragmentStats::default()));
        }

        let (columns, annotations, stats) = result.map_err(|error| storage.map_error(&error))?;
        Ok(build_partial(PartialBody::Columns(columns), annotations, stats, reader))
    }

    /// Evaluates an expression without an aggregation one partition at a time, because its subqueries are larger than its result.
    fn run_subquery(&self, reader: &StoreReader, budget: &FragmentBudget) -> Result<Partial, Error> {
        let mut all_columns: Vec<SeriesColumn> = Vec::new();
        let totals = self.run_partitions(
            reader,
            budget,
            |storage| eval::evaluate_part(&self.expr, self.grid, storage, &NoRemoteParts, &self.options),
            |columns, _| {
                all_columns.extend(columns);
                Ok(all_columns.len() * self.grid.steps() * size_of::<f64>())
            },
        )?;
        let Some((annotations, stats)) = totals else {
            return Ok(self.stopped_partial(FragmentStats::default()));
        };

        all_columns.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(build_partial(PartialBody::Columns(all_columns), annotations, stats, reader))
    }

    /// Aggregates the series one partition at a time.
    fn run_aggregation(
        &self,
        spec: &PartialSpec,
        reader: &StoreReader,
        budget: &FragmentBudget,
    ) -> Result<Partial, Error> {
        let operand = self.operand.get(&self.expr)?;
        let remote_parts = operand.map_or(&NoRemoteParts as &dyn RemotePartResults, |operand| operand);

        let mut whole = None;
        let mut merged = MergedGroups::from_distinct(spec.op, Vec::new());
        let totals = self.run_partitions(
            reader,
            budget,
            |storage| {
                eval::evaluate_partial(spec, &self.expr, self.grid, storage, remote_parts, &self.options)
            },
            |groups, is_whole| {
                if is_whole {
                    whole = Some(groups);
                } else {
                    merged.add(groups).map_err(|error| super::invalid(error.to_string()))?;
                }
                Ok(merged.value_bytes())
            },
        )?;
        let Some((annotations, stats)) = totals else {
            return Ok(self.stopped_partial(FragmentStats::default()));
        };

        let groups = whole.unwrap_or_else(|| {
            let mut groups = merged.finish();
            retain_selected_series(spec, &mut groups, self.grid.steps());
            groups
        });
        Ok(build_partial(PartialBody::Groups(groups), annotations, stats, reader))
    }

    /// Calls `evaluate` for one partition at a time. The first partition has all series, and a partition whose
    /// samples do not fit in memory is replaced by smaller partitions.
    ///
    /// `merge` receives each result and whether it covers all series, and returns the size of the merged values in
    /// bytes. Returns `None` if the time slice is too large.
    fn run_partitions<T>(
        &self,
        reader: &StoreReader,
        budget: &FragmentBudget,
        evaluate: impl Fn(&dyn Storage) -> Result<(T, AnnotationCollector, EvalStats), EvalError>,
        mut merge: impl FnMut(T, bool) -> Result<usize, Error>,
    ) -> Result<Option<(AnnotationCollector, EvalStats)>, Error> {
        let tags = self.options.tags.as_deref();
        let mut pending = vec![SeriesPartition::new(self.max_partition_bytes, self.column_steps, tags)];
        let mut is_whole = true;
        let mut all_annotations = AnnotationCollector::default();
        let mut total_stats = EvalStats::default();

        let is_long_slice =
            self.max_slice_bytes > 0 && self.grid.end_ms.saturating_sub(self.grid.start_ms) > LONG_SLICE_MS;
        let limits_partitions = is_long_slice && self.aggregate.is_some();

        while let Some(partition) = pending.pop() {
            let storage =
                StorageAdapter { partition: Some(&partition), ..StorageAdapter::new(reader, budget) };
            let result = evaluate(&storage);
            if let Some(read) = storage.oversized_read.take() {
                storage.refund();
                pending.extend(partition.split(reader, &read.matchers, read.range)?);
                if limits_partitions && pending.len() > MAX_LONG_SLICE_PARTITIONS {
                    return Ok(None);
                }
                is_whole = false;
                continue;
            }

            let (values, annotations, stats) = result.map_err(|error| storage.map_error(&error))?;
            all_annotations.merge(annotations);
            total_stats.merge(stats);
            if self.exceeds_slice(merge(values, is_whole)?) {
                return Ok(None);
            }
        }
        Ok(Some((all_annotations, total_stats)))
    }
}

/// Returns the largest number of steps at which any node of `expr` is evaluated.
fn max_steps(expr: &Expr, grid: EvalGrid, options: &EvalOptions) -> usize {
    let child_grid = match &expr.kind {
        ExprKind::Subquery(subquery) => eval::subquery_grid(subquery, grid, options).unwrap_or(grid),
        _ => grid,
    };
    expr.children()
        .into_iter()
        .map(|child| max_steps(child, child_grid, options))
        .fold(grid.steps(), usize::max)
}

fn build_partial(
    body: PartialBody,
    annotations: AnnotationCollector,
    stats: EvalStats,
    reader: &StoreReader,
) -> Partial {
    let stats = FragmentStats {
        series: stats.series,
        samples: stats.samples_read,
        bytes: reader.bytes_read(),
        peak_samples: stats.peak_samples,
        steps: stats.steps,
        ..FragmentStats::default()
    };
    Partial { annotations, stats, truncated: false, body }
}

/// Returns the raw samples of the series that match the query's single matcher set. With a limit, returns
/// only the first series that have a value.
pub(crate) fn evaluate_raw(
    reader: &StoreReader,
    query: &LabelQuery,
    budget: &FragmentBudget,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let matchers = match query.matchers.as_slice() {
        [matchers] => matchers,
        _ => return Err(super::invalid("raw samples need exactly one set of matchers")),
    };

    let limit_error = |message: String| Error::new(ErrorKind::Limit, message);
    let select = |last_series: Option<&Labels>| {
        // The query's start is inclusive, but the reader's start is exclusive.
        let range = (query.start_ms.saturating_sub(1), query.end_ms);
        let series = match query.limit {
            0 => reader.select_with_margin(matchers, range, budget.remaining_samples(), last_series, None),
            _ => reader.select_up_to(matchers, range, budget.remaining_samples(), last_series),
        };
        let mut series = series.map_err(|error| match error.kind() {
            ErrorKind::Limit => limit_error(too_many_samples(budget.limits.max_samples)),
            _ => error.into(),
        })?;

        budget.charge_read(series.len() as u64, count_samples(&series)).map_err(limit_error)?;
        series.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let result_count =
            if query.limit == 0 { 0 } else { truncate_to_live_series(&mut series, query.limit) };
        Ok((series, result_count))
    };

    let range = (query.start_ms, query.end_ms);
    let series = match query.limit {
        0 => select(None)?.0,
        limit => run_with_series_limit(reader, (matchers, range), limit, cutoff, select)?,
    };

    let samples = count_samples(&series);
    let stats = FragmentStats {
        series: series.len() as u64,
        samples,
        bytes: reader.bytes_read(),
        peak_samples: samples,
        ..FragmentStats::default()
    };
    Ok(Partial { stats, ..Partial::new(PartialBody::Raw(series)) })
}

/// Converts an aggregation to the evaluator's representation. `node_count` is the number of nodes in the
/// aggregated expression.
fn partial_spec(spec: &AggregateSpec, node_count: u32) -> PartialSpec {
    let param = AggregateParam::from_values(&spec.param);
    PartialSpec::with_node_numbers(spec.op, spec.grouping.clone(), param, node_count)
}
