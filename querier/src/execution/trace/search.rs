//! Trace search, newest first. It runs on any [`SpanReader`], so that it can be tested without storage.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_fragment::QueryLimits;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, MatchedSpan, SearchQuery, SpanCondition, SpanField, TraceSummary,
};
use tricord_model::{SpanRecord, TraceId};
use tricord_storage as storage;
pub(super) use tricord_storage::traces::TRACE_REACH_NS;
use tricord_traceql::SpanFilter as Prefilter;
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use tricord_traceql::spans::{SpanHeader, SpanSource, find_root, service_name};
use tricord_traceql::value::{Status, Value};
use tricord_wire::ErrorKind;

use super::super::Error;
use super::filter::ConditionFilter;
use super::large_traces::assemble_trace;
use super::projected_columns::ProjectedColumns;
use super::records::RecordSpans;
use super::span_reader::{self, LookupRange, ScanBatch, SpanReader};
use super::view::span;

/// Maximum number of traces that one search returns.
const MAX_TRACES: usize = 10_000;
/// Maximum number of matching spans returned per trace.
pub(super) const MAX_SPANS_PER_TRACE: u32 = 1000;

/// The result of a scan.
#[derive(Debug, Default)]
pub(super) struct ScanResult<T> {
    pub(super) items: Vec<T>,
    /// Number of spans scanned.
    pub(super) spans: u64,
    /// Whether a limit stopped the scan or truncated the list.
    pub(super) truncated: bool,
}

/// Maps an end time of 0, which means unlimited, to `u64::MAX`.
pub(super) fn end_or_unbounded(end_ns: u64) -> u64 {
    if end_ns == 0 { u64::MAX } else { end_ns }
}

/// Returns the range of span start times to read when assembling a trace that was found by scanning `range`.
/// `extent` is the time range of the trace's long spans (those longer than `TRACE_REACH_NS`), if it has any.
pub(super) fn assembly_range(range: (u64, u64), extent: Option<(u64, u64)>) -> (u64, u64) {
    let (start_ns, end_ns) = extent.unwrap_or(range);
    (start_ns.min(range.0).saturating_sub(TRACE_REACH_NS), end_ns.max(range.1).saturating_add(TRACE_REACH_NS))
}

/// The criteria of a trace search.
pub(super) trait TraceMatcher {
    /// Returns a filter that at least one span of every matching trace passes, or `None` if there is no such
    /// filter.
    fn prefilter(&self) -> Option<&Prefilter>;

    /// Returns the attributes that [`TraceMatcher::evaluate`] reads.
    fn attributes(&self) -> &BTreeSet<Attribute>;

    /// Called for the spans of a trace before the trace is evaluated. Spans that start outside the scanned
    /// range or do not pass the prefilter may be omitted.
    fn observe_span(&self, span: &SpanRecord, matches: &mut SpanMatches);

    /// Returns whether [`TraceMatcher::observe_span`] must be called, which requires decoding complete
    /// spans.
    fn needs_full_spans(&self) -> bool {
        true
    }

    /// Returns whether a trace can match through a span that starts outside the scanned range.
    fn can_match_outside_range(&self) -> bool {
        false
    }

    /// Returns the summary of a trace, or `None` if the trace does not match.
    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Option<TraceSummary>;
}

/// The spans of a trace that satisfy the span-level conditions.
#[derive(Default)]
pub(super) struct SpanMatches {
    total: u32,
    /// The earliest matching spans, ordered by start time and ID.
    earliest: Vec<MatchedSpan>,
}

impl SpanMatches {
    /// Counts a matching span. If it is among the `max_spans` earliest, stores the result of `build`.
    fn add(&mut self, span: &SpanRecord, max_spans: usize, build: impl FnOnce() -> MatchedSpan) {
        self.total = self.total.saturating_add(1);
        let key = (span.start_ns, span.span_id);
        let index = self.earliest.partition_point(|other| (other.start_ns, other.span_id) <= key);
        if index < max_spans {
            self.earliest.insert(index, build());
            self.earliest.truncate(max_spans);
        }
    }
}

/// The time range and limits of a search.
#[derive(Clone, Copy)]
pub(super) struct SearchLimits<'a> {
    /// Inclusive range of span start times to scan.
    pub(super) range: (u64, u64),
    /// Maximum number of traces to return.
    pub(super) max_traces: usize,
    pub(super) limits: &'a QueryLimits,
    pub(super) cancelled: &'a AtomicBool,
}

/// Matches traces that have a span satisfying all conditions.
struct ConditionMatcher<'a> {
    query: &'a SearchQuery,
    filter: ConditionFilter,
    prefilter: Option<Prefilter>,
    /// Always empty, because spans are matched before they are projected.
    attributes: BTreeSet<Attribute>,
}

impl TraceMatcher for ConditionMatcher<'_> {
    fn prefilter(&self) -> Option<&Prefilter> {
        self.prefilter.as_ref()
    }

    fn attributes(&self) -> &BTreeSet<Attribute> {
        &self.attributes
    }

    fn observe_span(&self, span: &SpanRecord, matches: &mut SpanMatches) {
        let range = self.query.start_ns..=end_or_unbounded(self.query.end_ns);
        if range.contains(&span.start_ns) && self.filter.span_matches(span) {
            let max_spans = self.query.spans_per_trace.min(MAX_SPANS_PER_TRACE) as usize;
            matches.add(span, max_spans, || matched_span(span, &self.filter));
        }
    }

    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Option<TraceSummary> {
        let Self { query, filter, .. } = self;
        let SpanMatches { total: matched_total, earliest: matched } = matches;
        // The trace may have been deleted since the scan found it.
        let trace = if matched_total > 0 { summarize_trace(id, spans)? } else { return None };
        let trace = TraceSummary { matched, matched_total, ..trace };
        let within_max = query.max_trace_ns == 0 || trace.duration_ns <= query.max_trace_ns;
        (trace.duration_ns >= query.min_trace_ns && within_max && filter.trace_matches(&trace))
            .then_some(trace)
    }
}

/// Builds a filter from the conditions that can be evaluated on columns. Narrowing the search to one service
/// avoids most of the work.
fn build_prefilter(conditions: &[SpanCondition]) -> Option<Prefilter> {
    let to_expr = |condition: &SpanCondition| {
        let attribute = match &condition.field {
            SpanField::Resource(key) => Attribute::Named(Scope::Resource, key.clone()),
            SpanField::Name => Attribute::Intrinsic(Intrinsic::Name),
            SpanField::Duration => Attribute::Intrinsic(Intrinsic::Duration),
            _ => return None,
        };
        let op = match condition.op {
            ComparisonOp::Equal => Op::Equal,
            ComparisonOp::GreaterOrEqual => Op::GreaterOrEqual,
            ComparisonOp::LessOrEqual => Op::LessOrEqual,
            _ => return None,
        };
        let value = match &condition.value {
            ConditionValue::Text(text) if !condition.is_substring => Value::Text(text.clone().into()),
            ConditionValue::Int(number) => Value::Int(*number),
            _ => return None,
        };
        Some(Expr::Binary(op, Box::new(Expr::Attribute(attribute)), Box::new(Expr::Value(value))))
    };

    let combined = conditions.iter().filter_map(to_expr);
    let combined = combined.reduce(|left, right| Expr::Binary(Op::And, Box::new(left), Box::new(right)));
    combined.as_ref().map(Prefilter::new)
}

/// Returns the traces that have a span satisfying all conditions, newest first. Ties are ordered by trace ID.
pub(super) fn search(
    source: &dyn SpanReader,
    query: &SearchQuery,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<ScanResult<TraceSummary>, Error> {
    let filter = ConditionFilter::new(&query.conditions, &query.select)?;
    let prefilter = build_prefilter(&query.conditions);
    let attributes = BTreeSet::new();
    let matcher = ConditionMatcher { query, filter, prefilter, attributes };
    let range = (query.start_ns, end_or_unbounded(query.end_ns));
    find_traces(source, &matcher, SearchLimits { range, max_traces: query.limit as usize, limits, cancelled })
}

/// The newest traces, up to the limit. Traces with equal start times are ordered by ID.
struct NewestTraces {
    max_traces: usize,
    traces: Vec<TraceSummary>,
    bytes: u64,
}

impl NewestTraces {
    /// Returns whether a trace that starts at or before `start_ns` could still enter the result.
    fn could_include(&self, start_ns: u64) -> bool {
        self.traces.len() < self.max_traces
            || self.traces.last().is_some_and(|last| last.start_ns <= start_ns)
    }

    /// Returns the start time below which no trace can enter the result.
    fn min_start_ns(&self) -> u64 {
        let last = self.traces.last().filter(|_| self.traces.len() >= self.max_traces);
        last.map_or(0, |last| last.start_ns)
    }

    fn add(&mut self, trace: TraceSummary) {
        let order = |other: &TraceSummary| {
            other.start_ns.cmp(&trace.start_ns).reverse().then(other.trace_id.cmp(&trace.trace_id))
        };
        let index = self.traces.partition_point(|other| order(other).is_lt());
        self.bytes += estimate_size(&trace);
        self.traces.insert(index, trace);
        let len = self.max_traces.min(self.traces.len());
        self.bytes -= self.traces.drain(len..).map(|trace| estimate_size(&trace)).sum::<u64>();
    }
}

/// Returns the newest traces that `matcher` accepts. Ties are ordered by trace ID.
pub(super) fn find_traces(
    source: &dyn SpanReader,
    matcher: &dyn TraceMatcher,
    SearchLimits { range, max_traces, limits, cancelled }: SearchLimits<'_>,
) -> Result<ScanResult<TraceSummary>, Error> {
    let mut newest = NewestTraces { max_traces: max_traces.min(MAX_TRACES), traces: Vec::new(), bytes: 0 };
    let mut result = ScanResult::default();
    // A trace that spans several batches is assembled only once.
    let mut assembled: HashSet<TraceId> = HashSet::new();
    let predicate = span_reader::block_predicate(matcher.prefilter());
    let long_traces = source.long_traces(range)?;
    let evaluate =
        |id: &TraceId, span_range: (u64, u64)| assemble_and_evaluate(source, matcher, id, span_range, limits);
    source.visit_batches(range, TRACE_REACH_NS, &predicate, &mut |mut batch, window, is_complete| {
        // All remaining spans start before the end of this window.
        if !newest.could_include(window.end) || newest.max_traces == 0 {
            return Ok(ControlFlow::Break(()));
        }
        result.spans += batch.count() as u64;
        result.truncated = result.spans >= limits.max_samples;
        let matching_rows = batch.matching_rows(matcher.prefilter(), range)?;
        let mut rows = matching_rows.iter().peekable();
        let mut candidates = Vec::new();
        for (id, trace_rows) in batch.traces() {
            if rows.next_if(|row| *row < trace_rows.end).is_some() {
                while rows.next_if(|row| *row < trace_rows.end).is_some() {}
                let start_ns = trace_rows.clone().map(|row| batch.start_ns(row)).min().unwrap_or(0);
                candidates.push((start_ns, id, trace_rows));
            }
        }
        let mut projection = None;
        candidates.sort_unstable_by(|(a, a_id, _), (b, b_id, _)| b.cmp(a).then(a_id.cmp(b_id)));
        for (start_ns, id, trace_rows) in candidates {
            if !newest.could_include(start_ns) {
                break;
            }
            if cancelled.load(Ordering::Relaxed) || newest.bytes > limits.max_bytes {
                return Ok(ControlFlow::Break(()));
            }
            let extent = long_traces.get(&id).copied();
            let span_range = assembly_range(range, extent);
            let mut evaluation = match extent.is_none() && is_complete(&id, LookupRange::Nearby)? {
                true => {
                    let mut matches = SpanMatches::default();
                    if projection.is_none() {
                        projection = Some(ProjectedColumns::read(&mut batch, matcher.attributes())?);
                    }
                    match projection.as_ref().and_then(Option::as_ref) {
                        Some(projection) => {
                            let rows = trace_rows.clone().filter(|row| matching_rows.contains(*row));
                            observe_rows(matcher, &mut batch, rows, &mut matches)?;
                            TraceEvaluation::new(matcher, &id, &projection.trace(id, trace_rows), matches)
                        }
                        None => {
                            let spans = batch.spans(trace_rows)?;
                            spans.iter().for_each(|span| matcher.observe_span(span, &mut matches));
                            TraceEvaluation::new(matcher, &id, &RecordSpans(&spans), matches)
                        }
                    }
                }
                false if assembled.insert(id) => evaluate(&id, span_range)?,
                false => continue,
            };
            // If the root span is missing, search older data. A short root span can precede the rest of its
            // trace by hours, for example across a message queue.
            if !evaluation.has_root && !is_complete(&id, LookupRange::Older)? {
                evaluation = evaluate(&id, (0, span_range.1))?;
            }
            evaluation.summary.into_iter().for_each(|trace| newest.add(trace));
        }
        predicate.raise_min_start(newest.min_start_ns());
        Ok(if result.truncated { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if matcher.can_match_outside_range() && !result.truncated {
        let mut remaining: Vec<_> =
            long_traces.into_iter().filter(|(id, _)| !assembled.contains(id)).collect();
        remaining.sort_by_key(|(_, (start_ns, _))| Reverse(*start_ns));
        for (id, extent) in remaining {
            if !newest.could_include(extent.0) || newest.bytes > limits.max_bytes {
                break;
            }
            check_cancelled(cancelled)?;
            evaluate(&id, assembly_range(range, Some(extent)))?
                .summary
                .into_iter()
                .for_each(|trace| newest.add(trace));
        }
    }
    check_cancelled(cancelled)?;
    if newest.bytes > limits.max_bytes {
        let message = format!(
            "matching spans of the found traces exceed the limit of {} bytes; request fewer traces or \
             fewer spans per trace, or raise the proxy's max_partial_bytes",
            limits.max_bytes
        );
        return Err(Error::new(ErrorKind::Limit, message));
    }
    result.items = newest.traces;
    Ok(result)
}

/// Decodes the spans in `rows`, which must be ascending, and passes them to `matcher` if it needs them.
fn observe_rows(
    matcher: &dyn TraceMatcher,
    batch: &mut ScanBatch<'_>,
    rows: impl Iterator<Item = usize>,
    matches: &mut SpanMatches,
) -> Result<(), storage::Error> {
    if matcher.needs_full_spans() {
        let rows: Vec<usize> = rows.collect();
        for run in rows.chunk_by(|row, next| *row + 1 == *next) {
            for span in batch.spans(run[0]..run[0] + run.len())?.iter() {
                matcher.observe_span(span, matches);
            }
        }
    }
    Ok(())
}

/// Assembles a trace from its spans that start in `range`, and evaluates the query on it.
fn assemble_and_evaluate(
    source: &dyn SpanReader,
    matcher: &dyn TraceMatcher,
    id: &TraceId,
    range: (u64, u64),
    limits: &QueryLimits,
) -> Result<TraceEvaluation, storage::Error> {
    let mut matches = SpanMatches::default();
    let mut on_span = |span: &SpanRecord| matcher.observe_span(span, &mut matches);
    let trace =
        assemble_trace(source, id, range, Some(matcher.attributes()), limits.max_bytes, &mut on_span)?;
    Ok(trace.with_spans(|spans| TraceEvaluation::new(matcher, id, spans, matches)))
}

/// The result of a query for the spans of one trace that were read.
struct TraceEvaluation {
    /// Set if the trace matches.
    summary: Option<TraceSummary>,
    has_root: bool,
}

impl TraceEvaluation {
    fn new(matcher: &dyn TraceMatcher, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Self {
        let has_root = (0..spans.span_count()).any(|index| spans.header(index).parent_id == [0; 8]);
        Self { summary: matcher.evaluate(id, spans, matches), has_root }
    }
}

/// Estimates the size of a trace summary in a response, in bytes.
fn estimate_size(trace: &TraceSummary) -> u64 {
    let span_bytes =
        |span: &MatchedSpan| 100 + span.name.len() + span.attributes.iter().map(Vec::len).sum::<usize>();
    let sets = trace.sets.iter().flat_map(|set| &set.spans);
    (200 + trace.matched.iter().chain(sets).map(span_bytes).sum::<usize>()) as u64
}

/// Builds the query-independent fields of a trace summary. Returns `None` if the trace has no spans because
/// they were deleted since the scan.
pub(super) fn summarize_trace(id: &TraceId, spans: &dyn SpanSource) -> Option<TraceSummary> {
    let headers: Vec<SpanHeader> = (0..spans.span_count()).map(|index| spans.header(index)).collect();
    let start_ns = headers.iter().map(|header| header.start_ns).min()?;
    let end_ns = headers.iter().map(|header| header.end_ns).max()?;

    let service = service_name();
    let status = Attribute::Intrinsic(Intrinsic::Status);
    let text = |index: usize, attribute: &Attribute| match spans
        .values(index, attribute, 0)
        .items
        .into_iter()
        .next()
    {
        Some(Value::Text(text)) => text,
        _ => Cow::Borrowed(""),
    };

    let mut services: BTreeMap<Cow<'_, str>, (u32, u32)> = BTreeMap::new();
    let mut errors = 0;
    for index in 0..headers.len() {
        let error_status = Value::Status(Status::Error);
        let failed = u32::from(spans.values(index, &status, 0).items.first() == Some(&error_status));
        let counts = services.entry(text(index, &service)).or_default();
        *counts = (counts.0 + 1, counts.1 + failed);
        errors += failed;
    }

    let ids: HashSet<[u8; 8], RandomState> = headers.iter().map(|header| header.id).collect();
    let is_root = |header: &SpanHeader| header.parent_id == [0; 8];
    let orphans =
        headers.iter().filter(|header| !is_root(header) && !ids.contains(&header.parent_id)).count();

    let root = find_root(&headers);
    let name = Attribute::Intrinsic(Intrinsic::Name);
    let root_text = |attribute| root.map_or_else(String::new, |root| text(root, attribute).into_owned());

    Some(TraceSummary {
        trace_id: id.0,
        root_service: root_text(&service),
        root_name: root_text(&name),
        start_ns,
        duration_ns: end_ns.saturating_sub(start_ns),
        spans: u32::try_from(headers.len()).unwrap_or(u32::MAX),
        errors,
        orphans: u32::try_from(orphans).unwrap_or(u32::MAX),
        services: services
            .into_iter()
            .map(|(name, (spans, errors))| (name.into_owned(), spans, errors))
            .collect(),
        ..TraceSummary::default()
    })
}

fn matched_span(record: &SpanRecord, filter: &ConditionFilter) -> MatchedSpan {
    MatchedSpan {
        span_id: record.span_id,
        name: span::name(&record.span).to_owned(),
        start_ns: record.start_ns,
        duration_ns: record.end_ns.saturating_sub(record.start_ns),
        attributes: filter.selected_attributes(record),
    }
}

/// Returns an error if the query was canceled.
pub(super) fn check_cancelled(cancelled: &AtomicBool) -> Result<(), Error> {
    match cancelled.load(Ordering::Relaxed) {
        true => Err(Error::new(ErrorKind::Cancelled, "the query was cancelled")),
        false => Ok(()),
    }
}
