//! Evaluates TraceQL metrics queries on stored spans.

use std::collections::{BTreeMap, HashSet};
use std::ops::{ControlFlow, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_fragment::trace::TraceqlSeries;
use tricord_fragment::{FragmentStats, QueryLimits};
use tricord_model::TraceId;
use tricord_series::StepGrid;
use tricord_storage as storage;
use tricord_storage::traces::{LongTraces, SpanBlock, TraceRun};
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Metric, Scope, Series};
use tricord_traceql::metric::{PartialSeries, SpanAggregator};
use tricord_traceql::referenced_attributes::metric_attributes;

use super::super::{Error, invalid, too_many_bytes};
use super::batch::ScanBatch;
use super::batch_columns::stored_scope;
use super::large_traces::assemble_trace;
use super::projection::Projection;
use super::rollup;
use super::search::{TRACE_REACH_NS, assembly_range, check_cancelled};
use super::span_reader::{IsTraceCompleteFn, LookupRange, SpanReader, block_predicate};

/// The state of a metrics query, which all of its batches share.
pub(crate) struct MetricQuery {
    metric: Box<Metric>,
    /// The attributes that the query reads, or `None` if it reads all attributes.
    projection: Option<Projection>,
    grid: StepGrid,
    exemplars: usize,
    is_weighted: bool,
    has_zero_bucket: bool,
    is_precise: bool,
    is_by_end: bool,
    window_ns: u64,
    limits: QueryLimits,
    /// The aggregators that no batch is using. Each batch continues with one of them, so series are created and
    /// merged once per thread instead of once per batch.
    idle_aggregators: Mutex<Vec<SpanAggregator>>,
    scanned_spans: AtomicU64,
}

impl MetricQuery {
    /// Parses a query. `window_ms` is the window length of the store.
    ///
    /// # Errors
    /// Returns `Invalid` unless the query has exactly one metrics function.
    pub(crate) fn new(query: &TraceqlSeries, window_ms: i64, limits: QueryLimits) -> Result<Self, Error> {
        let parsed = tricord_traceql::parse(&query.query).map_err(|error| invalid(error.to_string()))?;
        let is_weighted = parsed.is_weighed();
        let has_zero_bucket = parsed.has_zero_bucket();
        let is_precise = parsed.is_precise();
        let is_by_end = parsed.is_by_end();
        let Body::Series(Series::Of(metric)) = parsed.body else {
            return Err(invalid("expected a single metrics query"));
        };

        let mut attributes = metric_attributes(&metric);
        if let Some(attributes) = &mut attributes {
            // The trace state holds the sampling weight.
            attributes.insert(Attribute::Intrinsic(Intrinsic::TraceState));
        }

        Ok(Self {
            metric,
            projection: attributes.map(Projection::new),
            grid: StepGrid::with_points(query.first_ns, query.step_ns, query.points as usize),
            exemplars: query.exemplars as usize,
            is_weighted,
            has_zero_bucket,
            is_precise,
            is_by_end,
            window_ns: window_ms.unsigned_abs().saturating_mul(1_000_000),
            limits,
            idle_aggregators: Mutex::default(),
            scanned_spans: AtomicU64::new(0),
        })
    }

    /// Aggregates the spans of one batch of shards, and returns the number of spans that it read.
    pub(super) fn scan(
        &self,
        source: &dyn SpanReader,
        cancelled: &AtomicBool,
    ) -> Result<FragmentStats, Error> {
        let idle = self.idle_aggregators.lock().pop();
        let aggregator = idle.unwrap_or_else(|| {
            SpanAggregator::new(&self.metric, self.grid, self.exemplars)
                .with_sampling_weights(self.is_weighted)
                .with_zero_bucket(self.has_zero_bucket)
                .with_precise_buckets(self.is_precise)
                .with_end_times(self.is_by_end)
        });

        // If the query depends on entire traces, the spans that make a trace match may be outside the range.
        let is_local = aggregator.is_span_local();
        let reach_ns = if is_local { 0 } else { TRACE_REACH_NS };
        let (start_ns, end_ns) = self.range();
        let mut range = (start_ns.saturating_sub(reach_ns), end_ns.saturating_add(reach_ns));
        if let Some(filter) = aggregator.local_filter().filter(|_| aggregator.is_by_end()) {
            range.0 = rollup::earliest_start_ns(source, range, filter.required_service())?;
        }
        let needs_long_traces = !is_local || aggregator.is_by_end();

        let mut scan = MetricScan {
            query: self,
            source,
            aggregator,
            range,
            long_traces: if needs_long_traces { source.long_traces(range)? } else { LongTraces::new() },
            assembled: HashSet::new(),
            stats: FragmentStats::default(),
        };
        scan.run(reach_ns, cancelled)?;

        check_cancelled(cancelled)?;
        self.check_limits(scan.aggregator.memory_bytes())?;
        self.idle_aggregators.lock().push(scan.aggregator);
        Ok(scan.stats)
    }

    /// Returns the aggregation states of all batches.
    pub(crate) fn finish(&self) -> Result<PartialSeries, Error> {
        let series = SpanAggregator::finish_all(std::mem::take(&mut *self.idle_aggregators.lock()));
        self.check_limits(series.memory_bytes())?;
        Ok(series)
    }

    /// Returns the inclusive range of the times that the steps cover.
    fn range(&self) -> (u64, u64) {
        let to_unsigned = |ns: i64| u64::try_from(ns).unwrap_or(0);
        (to_unsigned(self.grid.after_ns().saturating_add(1)), to_unsigned(self.grid.until_ns()))
    }

    fn check_limits(&self, series_bytes: usize) -> Result<(), Error> {
        if self.scanned_spans.load(Ordering::Relaxed) > self.limits.max_samples {
            return Err(too_many_spans(&self.metric, self.limits.max_samples));
        }
        if series_bytes as u64 > self.limits.max_bytes {
            return Err(too_many_bytes(self.limits.max_bytes));
        }
        Ok(())
    }
}

/// The scan of one batch of shards.
struct MetricScan<'a> {
    query: &'a MetricQuery,
    source: &'a dyn SpanReader,
    aggregator: SpanAggregator,
    /// The inclusive range of span start times to scan.
    range: (u64, u64),
    long_traces: LongTraces,
    /// The traces that were assembled, each with the start of the range that was read.
    assembled: HashSet<(TraceId, u64)>,
    stats: FragmentStats,
}

impl MetricScan<'_> {
    fn run(&mut self, reach_ns: u64, cancelled: &AtomicBool) -> Result<(), Error> {
        let query = self.query;
        let source = self.source;
        let predicate = block_predicate(self.filter())
            .span_local(self.aggregator.is_span_local())
            .errors_only(self.aggregator.local_filter().is_some_and(SpanFilter::requires_error_status));

        for (range, resolution) in
            rollup::plan_scans(&self.aggregator, self.range, query.grid, query.window_ns)
        {
            let predicate = predicate.clone().with_rollups(resolution);
            source.visit_batches(range, reach_ns, &predicate, &mut |mut batch, window, is_complete| {
                let ending_rows = self.ending_rows(&batch)?;
                let spans = ending_rows.as_ref().map_or(batch.count(), Vec::len) as u64;
                self.stats.spans += spans;
                query.scanned_spans.fetch_add(spans, Ordering::Relaxed);
                if query.check_limits(self.aggregator.memory_bytes()).is_err()
                    || cancelled.load(Ordering::Relaxed)
                {
                    return Ok(ControlFlow::Break(()));
                }

                match batch {
                    ScanBatch::Rollup(rollup) => rollup::add_rollup(&mut self.aggregator, rollup),
                    _ => self.add_batch(&mut batch, ending_rows, window, is_complete)?,
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }

        // In a trace with a long span, the span that satisfies the filter may start outside the scanned range.
        for (id, extent) in std::mem::take(&mut self.long_traces) {
            check_cancelled(cancelled)?;
            self.add_assembled(id, assembly_range(self.range, Some(extent)), 1)?;
        }
        Ok(())
    }

    fn filter(&self) -> Option<&SpanFilter> {
        self.aggregator.local_filter().or(self.aggregator.required_filter())
    }

    /// Returns the rows that end in the query's range, if the query counts by end times and needs no other rows.
    fn ending_rows(&self, batch: &ScanBatch<'_>) -> Result<Option<Vec<u32>>, storage::Error> {
        let counts_matching_rows =
            self.aggregator.is_span_local() || self.aggregator.needs_only_trace_columns();
        if !self.aggregator.is_by_end() || !counts_matching_rows {
            return Ok(None);
        }

        let mut rows = batch.matching_rows(None, self.range)?;
        batch.retain_ending_in(&mut rows, self.query.range())?;
        Ok(Some(rows))
    }

    fn add_batch(
        &mut self,
        batch: &mut ScanBatch<'_>,
        ending_rows: Option<Vec<u32>>,
        window: Range<u64>,
        is_complete: IsTraceCompleteFn<'_>,
    ) -> Result<(), storage::Error> {
        let is_local = self.aggregator.is_span_local();
        let lookup = if is_local { LookupRange::SameWindow } else { LookupRange::Nearby };
        let reads_columns = self.aggregator.needs_only_trace_columns();
        let match_range = if reads_columns { self.query.range() } else { self.range };
        let rows = match (ending_rows, self.filter()) {
            (Some(rows), Some(filter)) => filter.select_rows(&*batch, rows)?,
            (Some(rows), None) => rows,
            (None, filter) => batch.matching_rows(filter, match_range)?,
        };

        let mut rows_by_weight: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for TraceRun { id, weight, indexes, .. } in batch.trace_runs(&rows) {
            if weight > 1 {
                self.stats.weighted_spans += indexes.len() as u64;
            }

            let extent = self.long_traces.get(&id).copied();
            if extent.is_some() || !is_complete(&id, lookup)? {
                // Assemble the trace, so that no span is counted twice. If spans match independently, each span
                // is counted in its own window.
                let span_range = if is_local && extent.is_none() {
                    (self.range.0.max(window.start), self.range.1.min(window.end - 1))
                } else {
                    assembly_range(self.range, extent)
                };
                self.add_assembled(id, span_range, weight)?;
            } else {
                let weighted_rows =
                    rows_by_weight.entry(weight).or_insert_with(|| Vec::with_capacity(rows.len()));
                weighted_rows.extend_from_slice(&rows[indexes]);
            }
        }

        for (weight, rows) in rows_by_weight {
            self.aggregator.set_multiplier(weight);
            match batch.block() {
                Some(block) if reads_columns && self.aggregator.is_comparison() => {
                    self.aggregator.add_comparison_rows(batch, &rows, compared_attributes(block, &rows)?)?;
                }
                block if is_local || (reads_columns && block.is_some()) => {
                    self.aggregator.add_rows(batch, &rows)?
                }
                _ => self.add_traces(batch, &rows)?,
            }
        }
        Ok(())
    }

    /// Adds the traces that have any of `rows`. They must be complete in the batch.
    fn add_traces(&mut self, batch: &mut ScanBatch<'_>, rows: &[u32]) -> Result<(), storage::Error> {
        let mut rows = self.aggregator.narrow_rows(batch, batch.trace_rows(&batch.trace_runs(rows)))?;
        if self.aggregator.is_by_end() {
            batch.retain_ending_in(&mut rows, self.query.range())?
        } else {
            batch.retain_in_range(&mut rows, self.query.range())?
        }

        let rows = batch.trace_rows(&batch.trace_runs(&rows));
        for trace in batch.trace_runs(&rows) {
            let projection = self.query.projection.as_ref();
            batch.with_trace(projection, &rows[trace.indexes], |spans| self.aggregator.add_trace(spans))?;
        }
        Ok(())
    }

    /// Adds the spans of a trace that start in `range`, unless they were already added.
    fn add_assembled(&mut self, id: TraceId, range: (u64, u64), weight: u32) -> Result<(), storage::Error> {
        if !self.assembled.insert((id, range.0)) {
            return Ok(());
        }

        let projection = self.query.projection.as_ref();
        let trace =
            assemble_trace(self.source, &id, range, projection, self.query.limits.max_bytes, &mut |_| {})?;

        let aggregator = &mut self.aggregator;
        aggregator.set_multiplier(weight);
        trace.with_spans(|spans| {
            if aggregator.is_span_local() {
                (0..spans.span_count()).for_each(|span| aggregator.add_span(spans, span))
            } else {
                aggregator.add_trace(spans)
            }
        });
        Ok(())
    }
}

/// Returns the span, resource and scope attributes that any of `rows` has.
fn compared_attributes(block: &SpanBlock<'_>, rows: &[u32]) -> Result<Vec<Attribute>, storage::Error> {
    let mut attributes = Vec::new();
    for scope in [Scope::Span, Scope::Resource, Scope::Instrumentation] {
        let keys = block.attribute_keys(stored_scope(scope), rows)?;
        attributes.extend(keys.into_iter().map(|key| Attribute::Named(scope, key.to_owned())));
    }
    Ok(attributes)
}

fn too_many_spans(metric: &Metric, limit: u64) -> Error {
    let message = format!(
        "{} reads more than {limit} spans on one data node; query a shorter time range or raise the \
         proxy's max_samples",
        metric.function
    );
    Error::new(tricord_wire::ErrorKind::Limit, message)
}
