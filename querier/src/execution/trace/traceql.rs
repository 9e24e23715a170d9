//! Evaluates TraceQL searches and metrics queries on stored spans.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use tricord_fragment::QueryLimits;
use tricord_fragment::trace::{MatchedSpan, SpanSet, TraceSummary, TraceqlSearch, TraceqlSeries};
use tricord_model::{SpanRecord, TraceId};
use tricord_series::StepGrid;
use tricord_storage::{self as storage, traces::LongTraces};
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Metric, Series, Stage};
use tricord_traceql::metric::{PartialSeries, SpanAggregator, span_labels, trace_hash};
use tricord_traceql::referenced_attributes::{metric_attributes, stage_attributes};
use tricord_traceql::rows::RowSet;
use tricord_traceql::search::{Spanset, SpansetPipeline};
use tricord_traceql::selected_attributes::SelectedAttributes;
use tricord_traceql::spans::{SpanSource, TraceTree};
use tricord_traceql::value::Value;

use super::super::{Error, invalid, too_many_bytes};
use super::large_traces::assemble_trace;
use super::records::{RecordSpans, encode_key_value};
use super::rollup;
use super::search::{
    MAX_SPANS_PER_TRACE, ScanResult, SearchLimits, SpanMatches, TRACE_REACH_NS, TraceMatcher, assembly_range,
    check_cancelled, end_or_unbounded, find_traces, summarize_trace,
};
use super::span_reader::{BlockColumns, LookupRange, ScanBatch, SpanReader, block_predicate};

fn parse(text: &str) -> Result<Body, Error> {
    tricord_traceql::parse(text).map(|query| query.body).map_err(|error| invalid(error.to_string()))
}

pub(super) fn parse_stages(text: &str) -> Result<Vec<Stage>, Error> {
    match parse(text)? {
        Body::Spans(stages) => Ok(stages),
        Body::Series(_) => Err(invalid("expected a search query, got a metrics query")),
    }
}

/// A TraceQL search that is ready for evaluation.
struct CompiledQuery<'a> {
    query: &'a TraceqlSearch,
    pipeline: SpansetPipeline,
    selection: SelectedAttributes,
    attributes: BTreeSet<Attribute>,
}

impl TraceMatcher for CompiledQuery<'_> {
    fn prefilter(&self) -> Option<&SpanFilter> {
        self.pipeline.required_filter()
    }

    fn attributes(&self) -> &BTreeSet<Attribute> {
        &self.attributes
    }

    /// TraceQL matches spans in the context of their trace, in `evaluate`.
    fn observe_span(&self, _: &SpanRecord, _: &mut SpanMatches) {}

    fn needs_full_spans(&self) -> bool {
        false
    }

    fn can_match_outside_range(&self) -> bool {
        true
    }

    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, _: SpanMatches) -> Option<TraceSummary> {
        let trace = summarize_trace(id, spans)?;
        let overlaps = trace.start_ns <= end_or_unbounded(self.query.end_ns)
            && trace.start_ns.saturating_add(trace.duration_ns) >= self.query.start_ns;
        if !overlaps {
            return None;
        }
        let tree = TraceTree::new(spans);
        let sets = self.pipeline.run(spans, &tree);
        let sets: Vec<SpanSet> = sets.into_iter().map(|set| self.build_span_set(set, spans, &tree)).collect();
        (!sets.is_empty()).then_some(TraceSummary { sets, ..trace })
    }
}

impl CompiledQuery<'_> {
    fn build_span_set(&self, set: Spanset, source: &dyn SpanSource, tree: &TraceTree) -> SpanSet {
        let max_spans = self.query.spans_per_set.min(MAX_SPANS_PER_TRACE) as usize;
        let total = u32::try_from(set.spans.len()).unwrap_or(u32::MAX);
        let spans = set
            .spans
            .into_iter()
            .take(max_spans)
            .map(|index| self.build_matched_span(index as usize, source, tree));
        let attributes = set.attributes.iter().map(|(name, values)| encode_key_value(name, values)).collect();
        SpanSet { spans: spans.collect(), total, attributes }
    }

    fn build_matched_span(&self, index: usize, source: &dyn SpanSource, tree: &TraceTree) -> MatchedSpan {
        let header = source.header(index);
        let mut span = MatchedSpan {
            span_id: header.id,
            start_ns: header.start_ns,
            duration_ns: header.end_ns.saturating_sub(header.start_ns),
            ..MatchedSpan::default()
        };

        for (attribute, values) in self.selection.values_for_span(source, tree, index) {
            match (attribute, values.items.first()) {
                (Attribute::Intrinsic(Intrinsic::Name), Some(Value::Text(name))) => {
                    span.name = name.clone().into_owned();
                }
                (Attribute::Intrinsic(field), _) => {
                    span.attributes.push(encode_key_value(field.name(), &values))
                }
                (Attribute::Named(_, name), _) => span.attributes.push(encode_key_value(name, &values)),
                (Attribute::OfParent(_), _) => {
                    span.attributes.push(encode_key_value(&attribute.label(), &values))
                }
            }
        }
        span
    }
}

/// Returns the newest traces that match a TraceQL query.
pub(super) fn search(
    source: &dyn SpanReader,
    query: &TraceqlSearch,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<ScanResult<TraceSummary>, Error> {
    let stages = parse_stages(&query.query)?;
    let pipeline = SpansetPipeline::new(&stages);
    let selection = SelectedAttributes::new(&stages);
    let matcher = CompiledQuery { query, pipeline, selection, attributes: stage_attributes(&stages) };
    // A trace that overlaps the range may have started before it.
    let range = (query.start_ns.saturating_sub(TRACE_REACH_NS), end_or_unbounded(query.end_ns));
    find_traces(source, &matcher, SearchLimits { range, max_traces: query.limit as usize, limits, cancelled })
}

/// The aggregation states of a metrics query's series, with scan statistics.
pub(super) struct MetricScanResult {
    pub(super) series: PartialSeries,
    /// Number of spans scanned.
    pub(super) spans: u64,
    /// Number of scanned spans whose sampling weight is greater than 1.
    pub(super) weighted_spans: u64,
}

/// Evaluates a TraceQL metrics query and returns the aggregation states of its series.
pub(super) fn evaluate_metric(
    source: &dyn SpanReader,
    query: &TraceqlSeries,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<MetricScanResult, Error> {
    let parsed = tricord_traceql::parse(&query.query).map_err(|error| invalid(error.to_string()))?;
    let is_weighted = parsed.is_weighed();
    let has_zero_bucket = parsed.has_zero_bucket();
    let Body::Series(Series::Of(metric)) = parsed.body else {
        return Err(invalid("expected a single metrics query"));
    };

    let grid = StepGrid::with_points(query.first_ns, query.step_ns, query.points as usize);
    let mut aggregator = SpanAggregator::new(&metric, grid, query.exemplars as usize)
        .with_sampling_weights(is_weighted)
        .with_zero_bucket(has_zero_bucket);

    let to_unsigned = |ns: i64| u64::try_from(ns).unwrap_or(0);
    let range = (to_unsigned(grid.after_ns().saturating_add(1)), to_unsigned(grid.until_ns()));
    // If the query depends on entire traces, the spans that make a trace match may be outside the range.
    let reach_ns = if aggregator.is_span_local() { 0 } else { TRACE_REACH_NS };
    let scan_range = (range.0.saturating_sub(reach_ns), range.1.saturating_add(reach_ns));

    let mut assembled = HashSet::new();
    let mut spans = 0;
    let mut weighted_spans = 0;
    let predicate = block_predicate(aggregator.local_filter().or(aggregator.required_filter()))
        .errors_only(aggregator.local_filter().is_some_and(SpanFilter::requires_error_status))
        .with_rollups(rollup::required_resolution(&aggregator));
    let attributes = metric_attributes(&metric);
    let long_traces =
        if aggregator.is_span_local() { LongTraces::new() } else { source.long_traces(scan_range)? };

    source.visit_batches(scan_range, reach_ns, &predicate, &mut |mut batch, window, is_complete| {
        spans += batch.count() as u64;
        if spans > limits.max_samples
            || aggregator.memory_bytes() as u64 > limits.max_bytes
            || cancelled.load(Ordering::Relaxed)
        {
            return Ok(ControlFlow::Break(()));
        }

        if let ScanBatch::Rollup(rollup) = batch {
            rollup::add_rollup(&mut aggregator, rollup);
            return Ok(ControlFlow::Continue(()));
        }

        let (is_local, filter) = match aggregator.local_filter() {
            Some(local) => (true, Some(local)),
            None => (false, aggregator.required_filter()),
        };
        let mut rows = batch.matching_rows(filter, scan_range)?;

        let weights = batch.trace_weights().map(<[u32]>::to_vec);
        let mut rows_by_weight: BTreeMap<u32, RowSet> = BTreeMap::new();
        for (index, (id, trace_rows)) in batch.traces().into_iter().enumerate() {
            let weight = weights.as_ref().and_then(|weights| weights.get(index)).copied().unwrap_or(1);
            aggregator.set_multiplier(weight);
            let mut matching = trace_rows.clone().filter(|row| rows.contains(*row)).peekable();
            if matching.peek().is_none() {
                continue;
            }
            if weight > 1 {
                weighted_spans += trace_rows.len() as u64;
            }

            let extent = long_traces.get(&id).copied();
            let lookup = if is_local { LookupRange::SameWindow } else { LookupRange::Nearby };
            if extent.is_none() && is_complete(&id, lookup)? {
                if is_local && weight > 1 {
                    let weighted_rows =
                        rows_by_weight.entry(weight).or_insert_with(|| RowSet::none(rows.row_count()));
                    matching.for_each(|row| weighted_rows.set(row, true));
                }
                if !is_local {
                    let spans = batch.spans(trace_rows)?;
                    let records = RecordSpans(&spans);
                    aggregator.add_trace(&records, &TraceTree::new(&records));
                }
                continue;
            }

            // Assemble the trace, so that no span is counted twice.
            drop(matching);
            trace_rows.for_each(|row| rows.set(row, false));

            // If spans match independently, each span is counted in its own window.
            let (window_key, span_range) = match is_local {
                true => (window.start, (scan_range.0.max(window.start), scan_range.1.min(window.end - 1))),
                false => (0, assembly_range(scan_range, extent)),
            };
            if assembled.insert((window_key, id)) {
                let trace = assemble_trace(
                    source,
                    &id,
                    span_range,
                    attributes.as_ref(),
                    limits.max_bytes,
                    &mut |_| {},
                )?;
                trace.with_spans(|spans| match is_local {
                    true => (0..spans.span_count()).for_each(|span| aggregator.add_span(spans, span)),
                    false => aggregator.add_trace(spans, &TraceTree::new(spans)),
                });
            }
        }

        if is_local {
            for (weight, weighted_rows) in rows_by_weight {
                weighted_rows.iter().for_each(|row| rows.set(row, false));
                aggregator.set_multiplier(weight);
                add_rows(&mut aggregator, &mut batch, weighted_rows)?;
            }
            aggregator.set_multiplier(1);
            add_rows(&mut aggregator, &mut batch, rows)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;

    // Evaluate the traces with long spans that the scan did not assemble. In such a trace, the span that
    // satisfies the filter may start outside the scanned range.
    aggregator.set_multiplier(1);
    for (id, extent) in long_traces.into_iter().filter(|(id, _)| !assembled.contains(&(0, *id))) {
        check_cancelled(cancelled)?;
        let span_range = assembly_range(scan_range, Some(extent));
        let trace =
            assemble_trace(source, &id, span_range, attributes.as_ref(), limits.max_bytes, &mut |_| {})?;
        trace.with_spans(|spans| aggregator.add_trace(spans, &TraceTree::new(spans)));
    }

    check_cancelled(cancelled)?;
    check_limits(&metric, spans, aggregator.memory_bytes(), limits)?;
    Ok(MetricScanResult { series: aggregator.finish(), spans, weighted_spans })
}

fn check_limits(metric: &Metric, spans: u64, bytes: usize, limits: &QueryLimits) -> Result<(), Error> {
    if spans > limits.max_samples {
        return Err(too_many_spans(metric, limits.max_samples));
    }
    if bytes as u64 > limits.max_bytes {
        return Err(too_many_bytes(limits.max_bytes));
    }
    Ok(())
}

/// Returns an error if a merged result read too many spans or uses too much memory.
pub(super) fn check_merged_limits(
    query: &str,
    series: &PartialSeries,
    spans: u64,
    limits: &QueryLimits,
) -> Result<(), Error> {
    match parse(query)? {
        Body::Series(Series::Of(metric)) => check_limits(&metric, spans, series.memory_bytes(), limits),
        _ => Ok(()),
    }
}

/// Aggregates rows for a query in which spans match independently of their trace.
fn add_rows(
    aggregator: &mut SpanAggregator,
    batch: &mut ScanBatch<'_>,
    mut rows: RowSet,
) -> Result<(), storage::Error> {
    if rows.iter().next().is_none() {
        return Ok(());
    }

    if let ScanBatch::Block(block) = batch {
        let verbatim_rows: Vec<usize> =
            block.verbatim_rows()?.into_iter().filter(|row| rows.contains(*row)).collect();
        verbatim_rows.iter().for_each(|row| rows.set(*row, false));

        // Caches the current trace's end row and hash. Rows are visited in ascending order, so each trace is
        // hashed once.
        let current_trace = Cell::new((0, 0));
        let trace_hash_at = |columns: &BlockColumns<'_, '_>, row: usize| {
            let (end, hash) = current_trace.get();
            if row < end {
                return hash;
            }

            let traces = columns.0.traces();
            let index = traces.partition_point(|(_, trace_rows)| trace_rows.end <= row);
            let (id, end) = traces
                .get(index)
                .map(|(id, trace_rows)| (id.to_string(), trace_rows.end))
                .unwrap_or_default();
            let hash = trace_hash(&Value::text(id.trim_start_matches('0')).into());
            current_trace.set((end, hash));
            hash
        };

        let span_labels_at = |columns: &mut BlockColumns<'_, '_>, row: usize| {
            let mut span = Vec::new();
            columns.0.decode_spans(row..row + 1, &mut span)?;
            Ok(span_labels(&RecordSpans(&span), 0))
        };

        if aggregator.add_rows(&mut BlockColumns(block), &rows, &trace_hash_at, &span_labels_at)? {
            rows = RowSet::none(rows.row_count());
        }
        verbatim_rows.into_iter().for_each(|row| rows.set(row, true));
    }

    for row in rows.iter() {
        aggregator.add_span(&RecordSpans(&batch.spans(row..row + 1)?), 0);
    }
    Ok(())
}

fn too_many_spans(metric: &Metric, limit: u64) -> Error {
    let message = format!(
        "{} reads more than {limit} spans on one data node; query a shorter time range or raise the \
         proxy's max_samples",
        metric.function
    );
    Error::new(tricord_wire::ErrorKind::Limit, message)
}
