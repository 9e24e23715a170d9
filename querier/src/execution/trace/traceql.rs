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
use tricord_traceql::Filter;
use tricord_traceql::asked::{of_metric, of_stages};
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Metric, Series, Stage};
use tricord_traceql::metric::{Fold, Folded, labels, trace_hash};
use tricord_traceql::rows::Rows;
use tricord_traceql::search::{Pipeline, Set};
use tricord_traceql::shown::Shown;
use tricord_traceql::spans::{Spans as Known, Tree};
use tricord_traceql::value::Value;

use super::super::{Error, invalid, too_many_bytes};
use super::large_traces::join;
use super::records::{Records, key_value};
use super::rollup;
use super::search::{
    MAX_SPANS_PER_TRACE, Matches, ScanResult, SearchLimits, TRACE_REACH_NS, TraceMatcher, check, end_or_open,
    find, join_range, overview,
};
use super::span_source::{Columnar, LookupRange, SpanSource, Spans, wanted};

fn parse(text: &str) -> Result<Body, Error> {
    tricord_traceql::parse(text).map(|query| query.body).map_err(|error| invalid(error.to_string()))
}

pub(super) fn stages(text: &str) -> Result<Vec<Stage>, Error> {
    match parse(text)? {
        Body::Spans(stages) => Ok(stages),
        Body::Series(_) => Err(invalid("the query makes series")),
    }
}

/// A TraceQL search that is ready for evaluation.
struct CompiledQuery<'a> {
    query: &'a TraceqlSearch,
    pipeline: Pipeline,
    shown: Shown,
    asked: BTreeSet<Attribute>,
}

impl TraceMatcher for CompiledQuery<'_> {
    fn required(&self) -> Option<&Filter> {
        self.pipeline.required()
    }

    fn asked(&self) -> &BTreeSet<Attribute> {
        &self.asked
    }

    /// TraceQL matches spans in the context of their trace, in `evaluate`.
    fn see(&self, _: &SpanRecord, _: &mut Matches) {}

    fn sees_spans(&self) -> bool {
        false
    }

    fn can_match_outside_range(&self) -> bool {
        true
    }

    fn judge(&self, id: &TraceId, spans: &dyn Known, _: Matches) -> Option<TraceSummary> {
        let trace = overview(id, spans)?;
        let overlaps = trace.start_ns <= end_or_open(self.query.end_ns)
            && trace.start_ns.saturating_add(trace.duration_ns) >= self.query.start_ns;
        if !overlaps {
            return None;
        }
        let tree = Tree::new(spans);
        let sets = self.pipeline.run(spans, &tree);
        let sets: Vec<SpanSet> = sets.into_iter().map(|set| self.set(set, spans, &tree)).collect();
        (!sets.is_empty()).then_some(TraceSummary { sets, ..trace })
    }
}

impl CompiledQuery<'_> {
    fn set(&self, set: Set, all: &dyn Known, tree: &Tree) -> SpanSet {
        let wanted = self.query.spans_per_set.min(MAX_SPANS_PER_TRACE) as usize;
        let total = u32::try_from(set.spans.len()).unwrap_or(u32::MAX);
        let spans = set.spans.into_iter().take(wanted).map(|at| self.span(at as usize, all, tree));
        let attributes = set.attributes.iter().map(|(name, values)| key_value(name, values)).collect();
        SpanSet { spans: spans.collect(), total, attributes }
    }

    fn span(&self, at: usize, all: &dyn Known, tree: &Tree) -> MatchedSpan {
        let head = all.head(at);
        let mut span = MatchedSpan {
            span_id: head.id,
            start_ns: head.start_ns,
            duration_ns: head.end_ns.saturating_sub(head.start_ns),
            ..MatchedSpan::default()
        };
        for (attribute, values) in self.shown.of(all, tree, at) {
            match (attribute, values.items.first()) {
                (Attribute::Intrinsic(Intrinsic::Name), Some(Value::Text(name))) => {
                    span.name = name.clone().into_owned();
                }
                (Attribute::Intrinsic(field), _) => span.attributes.push(key_value(field.name(), &values)),
                (Attribute::Named(_, name), _) => span.attributes.push(key_value(name, &values)),
                (Attribute::OfParent(_), _) => span.attributes.push(key_value(&attribute.label(), &values)),
            }
        }
        span
    }
}

/// Returns the newest traces that match a TraceQL query.
pub(super) fn search(
    source: &dyn Spans,
    query: &TraceqlSearch,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<ScanResult<TraceSummary>, Error> {
    let stages = stages(&query.query)?;
    let (pipeline, shown) = (Pipeline::new(&stages), Shown::new(&stages));
    let question = CompiledQuery { query, pipeline, shown, asked: of_stages(&stages) };
    // A trace that overlaps the range may have started before it.
    let range = (query.start_ns.saturating_sub(TRACE_REACH_NS), end_or_open(query.end_ns));
    find(source, &question, SearchLimits { range, wanted: query.limit as usize, limits, cancelled })
}

/// The aggregation states of a metrics query's series, with scan statistics.
pub(super) struct MetricAccumulator {
    pub(super) folded: Folded,
    /// Number of spans scanned.
    pub(super) spans: u64,
    /// Number of scanned spans that also represent spans that sampling dropped.
    pub(super) standing: u64,
}

/// Evaluates a TraceQL metrics query and returns the aggregation states of its series.
pub(super) fn series(
    source: &dyn Spans,
    query: &TraceqlSeries,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<MetricAccumulator, Error> {
    let parsed = tricord_traceql::parse(&query.query).map_err(|error| invalid(error.to_string()))?;
    let is_weighed = parsed.is_weighed();
    let Body::Series(Series::Of(metric)) = parsed.body else {
        return Err(invalid("the query is no single metric"));
    };
    let grid = StepGrid::with_points(query.first_ns, query.step_ns, query.points as usize);
    let mut fold = Fold::new(&metric, grid, query.exemplars as usize).weighed(is_weighed);
    let time = |ns: i64| u64::try_from(ns).unwrap_or(0);
    let range = (time(grid.after_ns().saturating_add(1)), time(grid.until_ns()));
    // If the query depends on entire traces, the spans that make a trace match may be outside the range.
    let reach = if fold.is_local() { 0 } else { TRACE_REACH_NS };
    let around = (range.0.saturating_sub(reach), range.1.saturating_add(reach));
    let (mut done, mut spans, mut standing) = (HashSet::new(), 0, 0);
    let wanted = wanted(fold.local().or(fold.required()))
        .only_failed(fold.local().is_some_and(Filter::wants_failed))
        .or_rollups(rollup::detail(&fold));
    let asked = of_metric(&metric);
    let long_traces = if fold.is_local() { LongTraces::new() } else { source.long_traces(around)? };
    source.parts(around, reach, &wanted, &mut |mut part, window, is_alone| {
        spans += part.count() as u64;
        if spans > limits.max_samples
            || fold.bytes() as u64 > limits.max_bytes
            || cancelled.load(Ordering::Relaxed)
        {
            return Ok(ControlFlow::Break(()));
        }
        if let SpanSource::Rollup(rollup) = part {
            rollup::add(&mut fold, rollup);
            return Ok(ControlFlow::Continue(()));
        }
        let (is_local, filter) = match fold.local() {
            Some(local) => (true, Some(local)),
            None => (false, fold.required()),
        };
        let mut rows = part.matching(filter, around)?;
        let counts = part.counts().map(<[u32]>::to_vec);
        let mut of_count: BTreeMap<u32, Rows> = BTreeMap::new();
        for (at, (id, of)) in part.traces().into_iter().enumerate() {
            let count = counts.as_ref().and_then(|counts| counts.get(at)).copied().unwrap_or(1);
            fold.stand_for(count);
            let mut found = of.clone().filter(|row| rows.has(*row)).peekable();
            if found.peek().is_none() {
                continue;
            }
            if count > 1 {
                standing += of.len() as u64;
            }
            let extent = long_traces.get(&id).copied();
            let lookup = if is_local { LookupRange::SameWindow } else { LookupRange::Nearby };
            if extent.is_none() && is_alone(&id, lookup)? {
                if is_local && count > 1 {
                    let others = of_count.entry(count).or_insert_with(|| Rows::none(rows.count()));
                    found.for_each(|row| others.set(row, true));
                }
                if !is_local {
                    let spans = part.spans(of)?;
                    let records = Records(&spans);
                    fold.add_trace(&records, &Tree::new(&records));
                }
                continue;
            }
            // Assemble the trace, so that no span is counted twice.
            drop(found);
            of.for_each(|row| rows.set(row, false));
            // If spans match independently, each span is counted in its own window.
            let (of_window, within) = match is_local {
                true => (window.start, (around.0.max(window.start), around.1.min(window.end - 1))),
                false => (0, join_range(around, extent)),
            };
            if done.insert((of_window, id)) {
                let trace = join(source, &id, within, asked.as_ref(), limits.max_bytes, &mut |_| {})?;
                trace.read(|spans| match is_local {
                    true => (0..spans.count()).for_each(|span| fold.add_alone(spans, span)),
                    false => fold.add_trace(spans, &Tree::new(spans)),
                });
            }
        }
        if is_local {
            for (count, others) in of_count {
                others.iter().for_each(|row| rows.set(row, false));
                fold.stand_for(count);
                add_rows(&mut fold, &mut part, others)?;
            }
            fold.stand_for(1);
            add_rows(&mut fold, &mut part, rows)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    // The span that satisfies the filter of a long trace may start outside the scanned range.
    fold.stand_for(1);
    for (id, extent) in long_traces.into_iter().filter(|(id, _)| !done.contains(&(0, *id))) {
        check(cancelled)?;
        let within = join_range(around, Some(extent));
        let trace = join(source, &id, within, asked.as_ref(), limits.max_bytes, &mut |_| {})?;
        trace.read(|spans| fold.add_trace(spans, &Tree::new(spans)));
    }
    check(cancelled)?;
    check_bounds(&metric, spans, fold.bytes(), limits)?;
    Ok(MetricAccumulator { folded: fold.finish(), spans, standing })
}

fn check_bounds(metric: &Metric, spans: u64, bytes: usize, limits: &QueryLimits) -> Result<(), Error> {
    if spans > limits.max_samples {
        return Err(too_many_spans(metric, limits.max_samples));
    }
    if bytes as u64 > limits.max_bytes {
        return Err(too_many_bytes(limits.max_bytes));
    }
    Ok(())
}

/// Returns an error if a merged result read too many spans or uses too much memory.
pub(super) fn bound(query: &str, folded: &Folded, spans: u64, limits: &QueryLimits) -> Result<(), Error> {
    match parse(query)? {
        Body::Series(Series::Of(metric)) => check_bounds(&metric, spans, folded.bytes(), limits),
        _ => Ok(()),
    }
}

/// Aggregates rows for a query in which spans match independently of their trace.
fn add_rows(fold: &mut Fold, part: &mut SpanSource<'_>, mut rows: Rows) -> Result<(), storage::Error> {
    if rows.iter().next().is_none() {
        return Ok(());
    }
    if let SpanSource::Block(block) = part {
        let whole: Vec<usize> = block.whole()?.into_iter().filter(|row| rows.has(*row)).collect();
        whole.iter().for_each(|row| rows.set(*row, false));
        // Rows are visited in ascending order, so each trace is hashed once. Holds the trace's end row and
        // its hash.
        let current_trace = Cell::new((0, 0));
        let trace = |columns: &Columnar<'_, '_>, row: usize| {
            let (end, hash) = current_trace.get();
            if row < end {
                return hash;
            }
            let traces = columns.0.traces();
            let at = traces.partition_point(|(_, of)| of.end <= row);
            let (id, end) = traces.get(at).map(|(id, of)| (id.to_string(), of.end)).unwrap_or_default();
            let hash = trace_hash(&Value::text(id.trim_start_matches('0')).into());
            current_trace.set((end, hash));
            hash
        };
        let label = |columns: &mut Columnar<'_, '_>, row: usize| {
            let mut span = Vec::new();
            columns.0.spans(row..row + 1, &mut span)?;
            Ok(labels(&Records(&span), 0))
        };
        if fold.add_rows(&mut Columnar(block), &rows, &trace, &label)? {
            rows = Rows::none(rows.count());
        }
        whole.into_iter().for_each(|row| rows.set(row, true));
    }
    for row in rows.iter() {
        fold.add_alone(&Records(&part.spans(row..row + 1)?), 0);
    }
    Ok(())
}

fn too_many_spans(metric: &Metric, limit: u64) -> Error {
    let text = format!(
        "{} reads more than {limit} spans on one data node: ask for a shorter range, or raise the proxy's \
         max_samples_per_query",
        metric.function
    );
    Error::new(tricord_wire::ErrorKind::Limit, text)
}
