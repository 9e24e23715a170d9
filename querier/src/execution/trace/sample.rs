//! Evaluates trace sampling rules to decide which traces of a time range to keep.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_model::{HeadSampling, SpanRecord, Threshold, TraceId};
use tricord_storage::traces::{Sampled, Wanted, is_chosen, stands_for};
use tricord_storage::{self as storage, Reader};
use tricord_traceql::sampling::Rules;
use tricord_traceql::spans::{Spans as Known, Tree, service_name};
use tricord_traceql::value::Value;

use super::large_traces::join;
use super::records::Records;
use super::search::TRACE_REACH_NS;
use super::span_source::{LookupRange, Spans};
use super::view::span;

/// Maximum number of trace IDs that one sampling entry lists explicitly. The entry's default threshold
/// decides all other traces.
const MAX_NAMED: usize = 1 << 20;
/// Byte limit passed to trace assembly. Sampling always projects large traces, so they do not reach it.
const MAX_BYTES: u64 = 64 << 20;

/// The traces and bytes that a sampling rule matched and kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleStats {
    pub(crate) traces: u64,
    pub(crate) kept_traces: u64,
    /// Size of the traces' spans, as they were received.
    pub(crate) bytes: u64,
    pub(crate) kept_bytes: u64,
}

/// The sampling decisions for the traces of a time range.
pub(crate) struct SamplingResult {
    /// `None` if the decision would list more than [`MAX_EXPLICIT_TRACES`] traces.
    pub(crate) sampled: Option<Sampled>,
    /// Statistics by rule name. The empty name counts the traces that match no rule.
    pub(crate) tallies: BTreeMap<String, RuleStats>,
}

struct TraceSampler<'r> {
    reader: &'r Reader,
    rules: &'r Rules,
    rest: Threshold,
    /// Start of the sampled time range, inclusive.
    begin_ns: u64,
    named: Vec<(TraceId, u32)>,
    leaves_out_any: bool,
    tallies: BTreeMap<String, RuleStats>,
}

impl TraceSampler<'_> {
    fn add(
        &mut self,
        id: &TraceId,
        spans: &dyn Known,
        bytes: u64,
        state: &str,
    ) -> Result<(), storage::Error> {
        let rule = self.rules.find(spans, &Tree::new(spans));
        let keep = rule.map_or(Threshold::ALL, |rule| rule.keep);
        let goes = self.went_before(id, spans)?;
        let count = if goes { 0 } else { self.count(id, keep, spans, state) };
        self.leaves_out_any |= count == 0;
        if count != Sampled::of_rest(self.rest, id) && self.named.len() <= MAX_NAMED {
            self.named.push((*id, count));
        }
        if goes {
            return Ok(());
        }
        let tally = self.tallies.entry(rule.map(|rule| rule.name.clone()).unwrap_or_default()).or_default();
        let kept = u64::from(count > 0);
        tally.traces += 1;
        tally.kept_traces += kept;
        tally.bytes += bytes;
        tally.kept_bytes += bytes * kept;
        Ok(())
    }

    /// Returns the number of traces that this trace represents, including itself, or 0 if it is dropped. The
    /// weight excludes the traces that head sampling has already dropped.
    fn count(&self, id: &TraceId, keep: Threshold, spans: &dyn Known, state: &str) -> u32 {
        let head = HeadSampling::read(state);
        if !head.is_of_all() || !self.rules.are_sampled_by_senders() {
            let share = keep.max(head.threshold).share() / head.threshold.share();
            return if keep.keeps(head.randomness(id)) { stands_for(id, share) } else { 0 };
        }
        // The clients also sampled by trace ID, but each with its own algorithm.
        let is_root = |span: &usize| spans.head(*span).parent == [0; 8];
        let root = (0..spans.count()).find(is_root).unwrap_or_default();
        let service = spans.values(root, &service_name(), 0);
        let service = if let Some(Value::Text(name)) = service.items.first() { name } else { "" };
        let share = (keep.share() / self.rules.at_head(service)).min(1.0);
        if is_chosen(id, share) { stands_for(id, share) } else { 0 }
    }

    /// Returns whether the trace starts before this time range and was dropped when that earlier range was
    /// sampled.
    fn went_before(&self, id: &TraceId, spans: &dyn Known) -> Result<bool, storage::Error> {
        let heads = || (0..spans.count()).map(|span| spans.head(span));
        let first_ns = heads().map(|head| head.start_ns).min().unwrap_or_default();
        if first_ns.saturating_sub(self.begin_ns) > TRACE_REACH_NS
            || heads().any(|head| head.parent == [0; 8])
        {
            return Ok(false);
        }
        self.reader.is_left_out(
            id,
            self.begin_ns.saturating_sub(TRACE_REACH_NS),
            self.begin_ns.saturating_sub(1),
        )
    }
}

fn state(span: &SpanRecord) -> &str {
    span::trace_state(&span.span)
}

/// Evaluates `rules` on every trace that has spans in `range` (inclusive, in nanoseconds). Each trace is kept
/// or dropped entirely.
///
/// # Errors
/// Returns [`storage::Error`] if stored data is corrupt, or [`storage::Error::Cancelled`] if `cancelled` is
/// set.
pub(crate) fn judge(
    reader: &Reader,
    rules: &Rules,
    range: (u64, u64),
    cancelled: &AtomicBool,
) -> Result<SamplingResult, storage::Error> {
    let source: &dyn Spans = reader;
    let around = (range.0.saturating_sub(TRACE_REACH_NS), range.1.saturating_add(TRACE_REACH_NS));
    let (asked, rest) = (rules.asked(), rules.rest());
    let mut judge = TraceSampler {
        reader,
        rules,
        rest,
        begin_ns: range.0,
        named: Vec::new(),
        leaves_out_any: false,
        tallies: BTreeMap::new(),
    };
    let mut done: HashSet<TraceId, RandomState> = HashSet::default();
    source.parts(range, TRACE_REACH_NS, &Wanted::default(), &mut |mut part, _, is_alone| {
        if cancelled.load(Ordering::Relaxed) {
            return Err(storage::Error::Cancelled);
        }
        for (id, of) in part.traces() {
            if is_alone(&id, LookupRange::Nearby)? {
                let spans = part.spans(of)?;
                let bytes = spans.iter().map(|span| span.span.len() as u64).sum();
                judge.add(&id, &Records(&spans), bytes, spans.first().map_or("", state))?;
            } else if done.insert(id) {
                let (mut bytes, mut first) = (0, None);
                let trace = join(source, &id, around, Some(&asked), MAX_BYTES, &mut |span| {
                    bytes += span.span.len() as u64;
                    first.get_or_insert_with(|| state(span).to_owned());
                })?;
                trace.read(|spans| judge.add(&id, spans, bytes, &first.unwrap_or_default()))?;
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let TraceSampler { named, tallies, leaves_out_any, .. } = judge;
    let sampled = match leaves_out_any {
        true => (named.len() <= MAX_NAMED).then(|| Sampled::new(rest, named)),
        false => Some(Sampled::default()),
    };
    Ok(SamplingResult { sampled, tallies })
}
