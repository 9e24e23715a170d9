//! Trace search, newest first. It runs on any [`SpanReader`], so that it can be tested without storage.
//!
//! All batches of shards add to one list of the newest matches. After the list is full, the start of its oldest
//! trace is the *minimum start*, below which every batch skips windows, blocks and traces.
//!
//! A long range is scanned in several *passes* over all shards, each of which covers older windows. Otherwise the
//! first batch would read far into the past for matches that newer traces of other shards then replace. For the
//! same reason, a trace that must be assembled from several blocks is deferred to the end of its pass.

mod conditions;
mod matcher;
mod newest;

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_fragment::QueryLimits;
use tricord_fragment::trace::TraceSummary;
use tricord_model::{ShardId, SpanRecord};
use tricord_storage as storage;
pub(super) use tricord_storage::traces::TRACE_REACH_NS;
use tricord_storage::traces::{LongTraces, TraceRun};
use tricord_wire::ErrorKind;

use super::super::Error;
use super::batch::{ScanBatch, TraceOutline};
use super::large_traces::assemble_trace;
use super::span_reader::{IsTraceCompleteFn, LookupRange, SpanReader};
pub(super) use conditions::ConditionMatcher;
pub(super) use matcher::{SpanMatches, TraceMatcher, summarize_trace};
use newest::{DeferredTrace, NewestTraces};

/// How far each pass except the last reaches back from the end of the range.
const PASS_DEPTHS_HOURS: [u64; 5] = [2, 8, 32, 128, 512];
const HOUR_NS: u64 = 3_600_000_000_000;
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

/// The state of a search, which all of its batches share.
pub(crate) struct TraceSearch {
    matcher: Box<dyn TraceMatcher>,
    limits: QueryLimits,
    cancelled: Arc<AtomicBool>,
    /// The time range of each pass, newest first. A window belongs to the pass that has its last nanosecond.
    passes: Vec<Range<u64>>,
    newest: Mutex<NewestTraces>,
    /// A copy of [`NewestTraces::min_start_ns`] that needs no lock.
    min_start_ns: Arc<AtomicU64>,
    scanned_spans: AtomicU64,
}

/// A trace that has a span which may match in the current block.
struct Candidate {
    /// Its part of the rows that pass the prefilter.
    trace: TraceRun,
    outline: TraceOutline,
    /// Whether it can match without spans from other batches.
    may_match: bool,
}

impl TraceSearch {
    /// Creates a search. `now_ms` only affects the order in which data is read.
    pub(super) fn new(
        matcher: Box<dyn TraceMatcher>,
        now_ms: i64,
        limits: QueryLimits,
        cancelled: Arc<AtomicBool>,
    ) -> Self {
        let newest = NewestTraces::new(MAX_TRACES.min(matcher.limit() as usize));
        Self {
            passes: plan_passes(matcher.range(), now_ms),
            matcher,
            limits,
            cancelled,
            min_start_ns: Arc::new(newest.min_start_ns().into()),
            newest: Mutex::new(newest),
            scanned_spans: AtomicU64::new(0),
        }
    }

    /// Returns how often each shard must be passed to [`TraceSearch::scan`].
    pub(crate) fn pass_count(&self) -> usize {
        self.passes.len()
    }

    /// Runs one pass over `shards`, which `source` reads.
    pub(super) fn scan(&self, source: &dyn SpanReader, shards: &[ShardId], pass: usize) -> Result<(), Error> {
        let range = self.matcher.range();
        let windows = &self.passes[pass];
        let needs_scan = self.could_include(windows.end - 1);
        let adds_long_traces = pass + 1 == self.passes.len() && self.matcher.can_match_outside_range();
        if self.should_stop() || !(needs_scan || adds_long_traces) {
            return Ok(());
        }

        let long_traces = source.long_traces(range)?;
        if needs_scan {
            let predicate = self.matcher.block_predicate();
            let predicate =
                predicate.with_min_start(Arc::clone(&self.min_start_ns)).with_windows(windows.clone());
            source.visit_batches(
                range,
                TRACE_REACH_NS,
                &predicate,
                &mut |mut batch, window, is_complete| {
                    // All remaining spans start before the end of this window.
                    let last_ns = window.end.saturating_sub(1);
                    if !self.could_include(last_ns) || self.should_stop() {
                        return Ok(ControlFlow::Break(()));
                    }

                    if windows.contains(&last_ns) {
                        self.scan_batch(source, shards, &mut batch, &long_traces, is_complete)?;
                        self.scanned_spans.fetch_add(batch.count() as u64, Ordering::Relaxed);
                    }
                    Ok(ControlFlow::Continue(()))
                },
            )?;
        }

        if adds_long_traces && !self.should_stop() {
            for (id, extent) in long_traces {
                let trace = DeferredTrace {
                    shards: shards.to_vec(),
                    id,
                    start_ns: extent.0,
                    span_range: assembly_range(range, Some(extent)),
                    may_have_older_root: false,
                };
                self.defer(source, trace)?;
            }
        }
        Ok(())
    }

    /// Evaluates the candidates that are complete in `batch`, and defers the other candidates.
    fn scan_batch(
        &self,
        source: &dyn SpanReader,
        shards: &[ShardId],
        batch: &mut ScanBatch<'_>,
        long_traces: &LongTraces,
        is_complete: IsTraceCompleteFn<'_>,
    ) -> Result<(), storage::Error> {
        let rows = batch.matching_rows(self.matcher.prefilter(), self.matcher.range())?;

        for Candidate { trace, outline, may_match } in self.find_candidates(batch, &rows)? {
            let (id, TraceOutline { start_ns, has_root, .. }) = (trace.id, outline);
            if !self.could_include(start_ns) || self.cancelled.load(Ordering::Relaxed) {
                break;
            }
            let Some(matches) = self.matcher.match_rows(batch, &rows[trace.indexes.clone()])? else {
                continue;
            };

            // A short root span can precede the rest of its trace by hours, for example across a message queue.
            let may_have_older_root = !has_root && !is_complete(&id, LookupRange::Older)?;
            let extent = long_traces.get(&id).copied();

            if may_have_older_root || extent.is_some() || !is_complete(&id, LookupRange::Nearby)? {
                let span_range = assembly_range(self.matcher.range(), extent);
                let trace =
                    DeferredTrace { shards: shards.to_vec(), id, start_ns, span_range, may_have_older_root };
                self.defer(source, trace)?;
            } else if !may_match {
                continue;
            } else if self.matcher.needs_evaluation() {
                let trace_rows = batch.trace_rows(&[trace]);
                let summary = batch.with_trace(Some(self.matcher.projection()), &trace_rows, |spans| {
                    self.matcher.evaluate(&id, spans, matches)
                })?;
                summary.into_iter().for_each(|trace| self.add(trace));
            } else {
                self.add(TraceSummary { trace_id: id.0, start_ns, ..TraceSummary::default() });
            }

            if self.has_failed() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the candidates of a batch that could still enter the result, newest first.
    fn find_candidates(&self, batch: &ScanBatch<'_>, rows: &[u32]) -> Result<Vec<Candidate>, storage::Error> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }

        let traces = batch.trace_runs(rows);
        let outlines = batch.outlines(&traces)?;
        let mut narrowed =
            self.matcher.narrow_traces(batch, &traces)?.map(|traces| traces.into_iter().peekable());

        let mut candidates = Vec::with_capacity(traces.len());
        for (trace, outline) in traces.into_iter().zip(outlines) {
            let may_match = narrowed
                .as_mut()
                .is_none_or(|narrowed| narrowed.next_if(|other| other.id == trace.id).is_some());
            if self.could_include(outline.start_ns) {
                candidates.push(Candidate { trace, outline, may_match });
            }
        }

        candidates
            .sort_unstable_by_key(|candidate| (Reverse(candidate.outline.start_ns), candidate.trace.id));
        Ok(candidates)
    }

    fn defer(&self, source: &dyn SpanReader, trace: DeferredTrace) -> Result<(), storage::Error> {
        let rejected = self.newest.lock().defer(trace);
        rejected.map_or(Ok(()), |trace| self.assemble(source, &trace))
    }

    /// Returns the newest deferred trace, which the caller must pass to [`TraceSearch::assemble`].
    pub(super) fn pop_deferred(&self) -> Option<DeferredTrace> {
        self.newest.lock().pop_deferred()
    }

    /// Assembles and evaluates a trace.
    pub(super) fn assemble(
        &self,
        source: &dyn SpanReader,
        trace: &DeferredTrace,
    ) -> Result<(), storage::Error> {
        if self.has_failed() {
            return Ok(());
        }

        let read = |range: (u64, u64)| {
            let mut matches = SpanMatches::default();
            let mut on_span = |span: &SpanRecord| self.matcher.observe_span(span, &mut matches);
            let projection = Some(self.matcher.projection());
            let assembled =
                assemble_trace(source, &trace.id, range, projection, self.limits.max_bytes, &mut on_span);
            assembled.map(|assembled| (assembled, matches))
        };
        let (mut assembled, mut matches) = read(trace.span_range)?;
        if trace.may_have_older_root && !assembled.has_root() {
            drop(assembled);
            (assembled, matches) = read((0, trace.span_range.1))?;
        }

        let summary = assembled.with_spans(|spans| self.matcher.evaluate(&trace.id, spans, matches));
        summary.into_iter().for_each(|trace| self.add(trace));
        Ok(())
    }

    fn add(&self, trace: TraceSummary) {
        let mut newest = self.newest.lock();
        // An oversized result must stay oversized, because other batches may have stopped.
        if newest.bytes <= self.limits.max_bytes {
            newest.add(trace);
            self.min_start_ns.fetch_max(newest.min_start_ns(), Ordering::Relaxed);
        }
    }

    /// Returns whether a trace that starts at or before `start_ns` could still enter the result.
    fn could_include(&self, start_ns: u64) -> bool {
        start_ns >= self.min_start_ns.load(Ordering::Relaxed)
    }

    fn is_truncated(&self) -> bool {
        self.scanned_spans.load(Ordering::Relaxed) >= self.limits.max_samples
    }

    /// Returns whether [`TraceSearch::finish`] will return an error.
    fn has_failed(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed) || self.newest.lock().bytes > self.limits.max_bytes
    }

    fn should_stop(&self) -> bool {
        self.is_truncated() || self.has_failed()
    }

    /// Returns the newest matching traces. Ties are ordered by trace ID. Call this after all passes, when no
    /// deferred trace remains.
    pub(super) fn finish(&self) -> Result<ScanResult<TraceSummary>, Error> {
        check_cancelled(&self.cancelled)?;

        let newest = std::mem::take(&mut *self.newest.lock());
        if newest.bytes > self.limits.max_bytes {
            let message = format!(
                "matching spans of the found traces exceed the limit of {} bytes; request fewer traces or \
                 fewer spans per trace, or raise the proxy's max_partial_bytes",
                self.limits.max_bytes
            );
            return Err(Error::new(ErrorKind::Limit, message));
        }

        let spans = self.scanned_spans.load(Ordering::Relaxed);
        Ok(ScanResult { items: newest.traces, spans, truncated: self.is_truncated() })
    }
}

/// Divides all time into the ranges of the passes, newest first.
fn plan_passes((start_ns, end_ns): (u64, u64), now_ms: i64) -> Vec<Range<u64>> {
    let now_ns = u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000_000);
    let cuts = PASS_DEPTHS_HOURS.map(|hours| end_ns.min(now_ns).saturating_sub(hours * HOUR_NS));
    let starts = cuts.into_iter().filter(|cut_ns| *cut_ns > start_ns).chain([0]);

    let mut until_ns = u64::MAX;
    starts.map(|from_ns| from_ns..std::mem::replace(&mut until_ns, from_ns)).collect()
}

/// Returns an error if the query was canceled.
pub(super) fn check_cancelled(cancelled: &AtomicBool) -> Result<(), Error> {
    if cancelled.load(Ordering::Relaxed) {
        Err(Error::new(ErrorKind::Cancelled, "the query was cancelled"))
    } else {
        Ok(())
    }
}
