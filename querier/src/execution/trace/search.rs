//! Trace search, newest first. It runs on any [`SpanReader`], so that it can be tested without storage.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_fragment::QueryLimits;
use tricord_fragment::trace::{
    Comparison, Condition, Field, MatchedSpan, Operand, SearchQuery, TraceSummary,
};
use tricord_model::{SpanRecord, TraceId};
use tricord_storage as storage;
pub(super) use tricord_storage::traces::TRACE_REACH_NS;
use tricord_traceql::Filter as Required;
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use tricord_traceql::spans::{Head, Spans as Known, service_name};
use tricord_traceql::value::{Status, Value};
use tricord_wire::ErrorKind;

use super::super::Error;
use super::filter::Filter;
use super::large_traces::join;
use super::projected_columns::ProjectedColumns;
use super::records::Records;
use super::span_source::{self, LookupRange, Spans};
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
pub(super) fn end_or_open(end_ns: u64) -> u64 {
    if end_ns == 0 { u64::MAX } else { end_ns }
}

/// Returns the start times to read when assembling a trace that a scan of `range` found. `extent` is the time
/// range of the trace's long spans, if it has any.
pub(super) fn join_range(range: (u64, u64), extent: Option<(u64, u64)>) -> (u64, u64) {
    let (start_ns, end_ns) = extent.unwrap_or(range);
    (start_ns.min(range.0).saturating_sub(TRACE_REACH_NS), end_ns.max(range.1).saturating_add(TRACE_REACH_NS))
}

/// The criteria of a trace search.
pub(super) trait TraceMatcher {
    /// Returns a filter that at least one span of every matching trace passes, or `None` if there is no such
    /// filter.
    fn required(&self) -> Option<&Required>;

    /// Returns the attributes that [`TraceMatcher::evaluate`] reads.
    fn asked(&self) -> &BTreeSet<Attribute>;

    /// Called for each span of a trace before the trace is evaluated.
    fn see(&self, span: &SpanRecord, matches: &mut Matches);

    /// Returns whether [`TraceMatcher::observe_span`] must be called, which requires complete spans instead
    /// of projected columns.
    fn sees_spans(&self) -> bool {
        true
    }

    /// Returns whether a trace can match through a span that starts outside the scanned range.
    fn can_match_outside_range(&self) -> bool {
        false
    }

    /// Returns the summary of a trace, or `None` if the trace does not match.
    fn judge(&self, id: &TraceId, spans: &dyn Known, matches: Matches) -> Option<TraceSummary>;
}

/// The spans of a trace that satisfy the span-level conditions.
#[derive(Default)]
pub(super) struct Matches {
    total: u32,
    /// The earliest matching spans, ordered by start time and ID.
    first: Vec<MatchedSpan>,
}

impl Matches {
    /// Counts a matching span. If it is among the `max_spans` earliest, stores the result of `build`.
    fn add(&mut self, span: &SpanRecord, wanted: usize, shown: impl FnOnce() -> MatchedSpan) {
        self.total = self.total.saturating_add(1);
        let key = (span.start_ns, span.span_id);
        let at = self.first.partition_point(|other| (other.start_ns, other.span_id) <= key);
        if at < wanted {
            self.first.insert(at, shown());
            self.first.truncate(wanted);
        }
    }
}

/// The time range and limits of a search.
#[derive(Clone, Copy)]
pub(super) struct SearchLimits<'a> {
    /// Inclusive range of span start times to scan.
    pub(super) range: (u64, u64),
    /// Maximum number of traces to return.
    pub(super) wanted: usize,
    pub(super) limits: &'a QueryLimits,
    pub(super) cancelled: &'a AtomicBool,
}

/// Matches traces that have a span satisfying all conditions.
struct Conditions<'a> {
    query: &'a SearchQuery,
    filter: Filter,
    required: Option<Required>,
    /// Always empty, because spans are matched before they are projected.
    asked: BTreeSet<Attribute>,
}

impl TraceMatcher for Conditions<'_> {
    fn required(&self) -> Option<&Required> {
        self.required.as_ref()
    }

    fn asked(&self) -> &BTreeSet<Attribute> {
        &self.asked
    }

    fn see(&self, span: &SpanRecord, matches: &mut Matches) {
        let range = self.query.start_ns..=end_or_open(self.query.end_ns);
        if range.contains(&span.start_ns) && self.filter.span_matches(span) {
            let wanted = self.query.spans_per_trace.min(MAX_SPANS_PER_TRACE) as usize;
            matches.add(span, wanted, || matched_span(span, &self.filter));
        }
    }

    fn judge(&self, id: &TraceId, spans: &dyn Known, matches: Matches) -> Option<TraceSummary> {
        let Self { query, filter, .. } = self;
        let Matches { total: matched_total, first: matched } = matches;
        // The trace may have been deleted since the scan found it.
        let trace = if matched_total > 0 { overview(id, spans)? } else { return None };
        let trace = TraceSummary { matched, matched_total, ..trace };
        let fits = query.max_trace_ns == 0 || trace.duration_ns <= query.max_trace_ns;
        (trace.duration_ns >= query.min_trace_ns && fits && filter.trace_matches(&trace)).then_some(trace)
    }
}

/// Builds a filter from the conditions that can be evaluated on columns. Narrowing the search to one service
/// avoids most of the work.
fn required(conditions: &[Condition]) -> Option<Required> {
    let expr = |condition: &Condition| {
        let attribute = match &condition.field {
            Field::Resource(key) => Attribute::Named(Scope::Resource, key.clone()),
            Field::Name => Attribute::Intrinsic(Intrinsic::Name),
            Field::Duration => Attribute::Intrinsic(Intrinsic::Duration),
            _ => return None,
        };
        let op = match condition.op {
            Comparison::Equal => Op::Equal,
            Comparison::GreaterOrEqual => Op::GreaterOrEqual,
            Comparison::LessOrEqual => Op::LessOrEqual,
            _ => return None,
        };
        let value = match &condition.value {
            Operand::Text(text) if !condition.is_part => Value::Text(text.clone().into()),
            Operand::Int(number) => Value::Int(*number),
            _ => return None,
        };
        Some(Expr::Binary(op, Box::new(Expr::Attribute(attribute)), Box::new(Expr::Value(value))))
    };
    let all = conditions.iter().filter_map(expr);
    let all = all.reduce(|left, right| Expr::Binary(Op::And, Box::new(left), Box::new(right)));
    all.as_ref().map(Required::new)
}

/// Returns the traces that have a span satisfying all conditions, newest first. Ties are ordered by trace ID.
pub(super) fn search(
    source: &dyn Spans,
    query: &SearchQuery,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<ScanResult<TraceSummary>, Error> {
    let filter = Filter::new(&query.conditions, &query.select)?;
    let (required, asked) = (required(&query.conditions), BTreeSet::new());
    let question = Conditions { query, filter, required, asked };
    let range = (query.start_ns, end_or_open(query.end_ns));
    find(source, &question, SearchLimits { range, wanted: query.limit as usize, limits, cancelled })
}

/// The newest traces, up to the limit. Traces with equal start times are ordered by ID.
struct NewestTraces {
    wanted: usize,
    traces: Vec<TraceSummary>,
    bytes: u64,
}

impl NewestTraces {
    /// Returns whether a trace that starts at or before `start_ns` could still enter the result.
    fn takes(&self, start_ns: u64) -> bool {
        self.traces.len() < self.wanted || self.traces.last().is_some_and(|last| last.start_ns <= start_ns)
    }

    /// Returns the start time below which no trace can enter the result.
    fn since_ns(&self) -> u64 {
        let last = self.traces.last().filter(|_| self.traces.len() >= self.wanted);
        last.map_or(0, |last| last.start_ns)
    }

    fn add(&mut self, trace: TraceSummary) {
        let order = |other: &TraceSummary| {
            other.start_ns.cmp(&trace.start_ns).reverse().then(other.trace_id.cmp(&trace.trace_id))
        };
        let at = self.traces.partition_point(|other| order(other).is_lt());
        self.bytes += size(&trace);
        self.traces.insert(at, trace);
        let kept = self.wanted.min(self.traces.len());
        self.bytes -= self.traces.drain(kept..).map(|trace| size(&trace)).sum::<u64>();
    }
}

/// Returns the newest traces that `matcher` accepts. Ties are ordered by trace ID.
pub(super) fn find(
    source: &dyn Spans,
    question: &dyn TraceMatcher,
    SearchLimits { range, wanted, limits, cancelled }: SearchLimits<'_>,
) -> Result<ScanResult<TraceSummary>, Error> {
    let mut newest = NewestTraces { wanted: wanted.min(MAX_TRACES), traces: Vec::new(), bytes: 0 };
    let mut found = ScanResult::default();
    // A trace that spans several batches is assembled only once.
    let mut done: HashSet<TraceId> = HashSet::new();
    let asked_for = span_source::wanted(question.required());
    let long_traces = source.long_traces(range)?;
    let evaluate = |id: &TraceId, within: (u64, u64)| join_and_judge(source, question, id, within, limits);
    source.parts(range, TRACE_REACH_NS, &asked_for, &mut |mut part, window, is_alone| {
        // All remaining spans start before the end of this window.
        if !newest.takes(window.end) || newest.wanted == 0 {
            return Ok(ControlFlow::Break(()));
        }
        found.spans += part.count() as u64;
        found.truncated = found.spans >= limits.max_samples;
        let rows = part.matching(question.required(), range)?;
        let mut rows = rows.iter().peekable();
        let mut candidates = Vec::new();
        for (id, of) in part.traces() {
            if rows.next_if(|row| *row < of.end).is_some() {
                while rows.next_if(|row| *row < of.end).is_some() {}
                let start_ns = of.clone().map(|row| part.start_ns(row)).min().unwrap_or(0);
                candidates.push((start_ns, id, of));
            }
        }
        let mut told = None;
        candidates.sort_unstable_by(|(a, a_id, _), (b, b_id, _)| b.cmp(a).then(a_id.cmp(b_id)));
        for (start_ns, id, of) in candidates {
            if !newest.takes(start_ns) {
                break;
            }
            if cancelled.load(Ordering::Relaxed) || newest.bytes > limits.max_bytes {
                return Ok(ControlFlow::Break(()));
            }
            let extent = long_traces.get(&id).copied();
            let within = join_range(range, extent);
            let mut judged = match extent.is_none() && is_alone(&id, LookupRange::Nearby)? {
                true => {
                    let mut matches = Matches::default();
                    if told.is_none() && !question.sees_spans() {
                        told = Some(ProjectedColumns::read(&mut part, question.asked())?);
                    }
                    match told.as_ref().and_then(Option::as_ref) {
                        Some(told) => Evaluation::new(question, &id, &told.trace(id, of), matches),
                        None => {
                            let spans = part.spans(of)?;
                            spans.iter().for_each(|span| question.see(span, &mut matches));
                            Evaluation::new(question, &id, &Records(&spans), matches)
                        }
                    }
                }
                false if done.insert(id) => evaluate(&id, within)?,
                false => continue,
            };
            // A short root can precede the rest of its trace by hours, for example across a message queue.
            if !judged.has_root && !is_alone(&id, LookupRange::Older)? {
                judged = evaluate(&id, (0, within.1))?;
            }
            judged.summary.into_iter().for_each(|trace| newest.add(trace));
        }
        asked_for.only_since(newest.since_ns());
        Ok(if found.truncated { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if question.can_match_outside_range() && !found.truncated {
        let mut remaining: Vec<_> = long_traces.into_iter().filter(|(id, _)| !done.contains(id)).collect();
        remaining.sort_by_key(|(_, (start_ns, _))| Reverse(*start_ns));
        for (id, extent) in remaining {
            if !newest.takes(extent.0) || newest.bytes > limits.max_bytes {
                break;
            }
            check(cancelled)?;
            evaluate(&id, join_range(range, Some(extent)))?
                .summary
                .into_iter()
                .for_each(|trace| newest.add(trace));
        }
    }
    check(cancelled)?;
    if newest.bytes > limits.max_bytes {
        let text = format!(
            "the traces found have more than {} bytes of spans that match: ask for fewer traces or fewer spans of each, or \
             raise the proxy's max_partial_bytes",
            limits.max_bytes
        );
        return Err(Error::new(ErrorKind::Limit, text));
    }
    found.items = newest.traces;
    Ok(found)
}

/// Assembles a trace from its spans that start in `range`, and evaluates the query on it.
fn join_and_judge(
    source: &dyn Spans,
    question: &dyn TraceMatcher,
    id: &TraceId,
    range: (u64, u64),
    limits: &QueryLimits,
) -> Result<Evaluation, storage::Error> {
    let mut matches = Matches::default();
    let mut see = |span: &SpanRecord| question.see(span, &mut matches);
    let trace = join(source, id, range, Some(question.asked()), limits.max_bytes, &mut see)?;
    Ok(trace.read(|spans| Evaluation::new(question, id, spans, matches)))
}

/// The result of a query for the spans of one trace that were read.
struct Evaluation {
    /// Set if the trace matches.
    summary: Option<TraceSummary>,
    has_root: bool,
}

impl Evaluation {
    fn new(question: &dyn TraceMatcher, id: &TraceId, spans: &dyn Known, matches: Matches) -> Self {
        let has_root = (0..spans.count()).any(|at| spans.head(at).parent == [0; 8]);
        Self { summary: question.judge(id, spans, matches), has_root }
    }
}

/// Estimates the size of a trace summary in a response, in bytes.
fn size(trace: &TraceSummary) -> u64 {
    let span =
        |span: &MatchedSpan| 100 + span.name.len() + span.attributes.iter().map(Vec::len).sum::<usize>();
    let sets = trace.sets.iter().flat_map(|set| &set.spans);
    (200 + trace.matched.iter().chain(sets).map(span).sum::<usize>()) as u64
}

/// Builds the query-independent fields of a trace summary. Returns `None` if the trace has no spans because
/// they were deleted since the scan.
pub(super) fn overview(id: &TraceId, spans: &dyn Known) -> Option<TraceSummary> {
    let heads: Vec<Head> = (0..spans.count()).map(|at| spans.head(at)).collect();
    let start_ns = heads.iter().map(|head| head.start_ns).min()?;
    let end_ns = heads.iter().map(|head| head.end_ns).max()?;
    let (service, status) = (service_name(), Attribute::Intrinsic(Intrinsic::Status));
    let text =
        |at: usize, attribute: &Attribute| match spans.values(at, attribute, 0).items.into_iter().next() {
            Some(Value::Text(text)) => text,
            _ => Cow::Borrowed(""),
        };
    let mut services: BTreeMap<Cow<'_, str>, (u32, u32)> = BTreeMap::new();
    let mut errors = 0;
    for at in 0..heads.len() {
        let failed = Value::Status(Status::Error);
        let failed = u32::from(spans.values(at, &status, 0).items.first() == Some(&failed));
        let counts = services.entry(text(at, &service)).or_default();
        *counts = (counts.0 + 1, counts.1 + failed);
        errors += failed;
    }
    let ids: HashSet<[u8; 8], RandomState> = heads.iter().map(|head| head.id).collect();
    let is_root = |head: &Head| head.parent == [0; 8];
    let orphans = heads.iter().filter(|head| !is_root(head) && !ids.contains(&head.parent)).count();
    // Select the same root as TraceQL does.
    let roots = heads.iter().enumerate().filter(|(_, head)| is_root(head));
    let root = roots.max_by_key(|(_, head)| head.as_root()).map(|(at, _)| at);
    let name = Attribute::Intrinsic(Intrinsic::Name);
    let of_root = |attribute| root.map_or_else(String::new, |root| text(root, attribute).into_owned());
    Some(TraceSummary {
        trace_id: id.0,
        root_service: of_root(&service),
        root_name: of_root(&name),
        start_ns,
        duration_ns: end_ns.saturating_sub(start_ns),
        spans: u32::try_from(heads.len()).unwrap_or(u32::MAX),
        errors,
        orphans: u32::try_from(orphans).unwrap_or(u32::MAX),
        services: services
            .into_iter()
            .map(|(name, (spans, errors))| (name.into_owned(), spans, errors))
            .collect(),
        ..TraceSummary::default()
    })
}

fn matched_span(record: &SpanRecord, filter: &Filter) -> MatchedSpan {
    MatchedSpan {
        span_id: record.span_id,
        name: span::name(&record.span).to_owned(),
        start_ns: record.start_ns,
        duration_ns: record.end_ns.saturating_sub(record.start_ns),
        attributes: filter.shown(record),
    }
}

/// Returns an error if the query was canceled.
pub(super) fn check(cancelled: &AtomicBool) -> Result<(), Error> {
    match cancelled.load(Ordering::Relaxed) {
        true => Err(Error::new(ErrorKind::Cancelled, "the query was cancelled")),
        false => Ok(()),
    }
}
