//! Evaluates trace sampling rules to decide which traces of a time range to keep.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_model::{HeadSampling, SamplingThreshold, SpanRecord, TraceId};
use tricord_storage::traces::{
    BlockPredicate, RandomnessSource, SamplingDecision, TraceRun, is_selected_by_hash, sampling_weight,
};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::sampling::SamplingRules;
use tricord_traceql::spans::{SpanSource, TraceTree, service_name};
use tricord_traceql::value::Value;

use super::large_traces::assemble_trace;
use super::projection::Projection;
use super::records::RecordSpans;
use super::search::TRACE_REACH_NS;
use super::span_reader::{LookupRange, SpanReader};
use super::view::span;

/// Maximum number of trace IDs that one sampling entry lists explicitly. The entry's default threshold
/// decides all other traces.
const MAX_EXPLICIT_TRACES: usize = 1 << 20;
/// Byte limit passed to [`assemble_trace`]. It has no effect here: the limit applies only to complete spans,
/// and sampling reduces a large trace to the attributes that the rules reference.
const MAX_TRACE_BYTES: u64 = 64 << 20;

/// The traces and bytes that a sampling rule matched and kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleStats {
    /// Number of matched traces.
    pub traces: u64,
    /// Number of matched traces that are kept.
    pub kept_traces: u64,
    /// Size of the traces' spans in OTLP's protobuf encoding.
    pub bytes: u64,
    /// The part of `bytes` that is kept.
    pub kept_bytes: u64,
}

/// The sampling decisions for the traces of a time range.
pub struct SamplingResult {
    /// `None` if the decision would list more than [`MAX_EXPLICIT_TRACES`] traces.
    pub decision: Option<SamplingDecision>,
    /// Statistics by rule name. The empty name counts the traces that match no rule.
    pub rule_stats: BTreeMap<String, RuleStats>,
}

struct TraceSampler<'r> {
    reader: &'r StoreReader,
    rules: &'r SamplingRules,
    default_threshold: SamplingThreshold,
    /// Start of the sampled time range, inclusive.
    start_ns: u64,
    /// For each source, the traces whose weight differs from the default. The shortest list is stored.
    explicit_weights: Vec<(RandomnessSource, Vec<(TraceId, u32)>)>,
    has_dropped_traces: bool,
    rule_stats: BTreeMap<String, RuleStats>,
}

impl TraceSampler<'_> {
    fn add(
        &mut self,
        id: &TraceId,
        spans: &dyn SpanSource,
        bytes: u64,
        head_sampling: HeadSampling,
    ) -> Result<(), storage::Error> {
        let rule = self.rules.find(spans, &TraceTree::new(spans));
        let threshold = rule.map_or(SamplingThreshold::ALL, |rule| rule.keep);
        let already_dropped = self.was_dropped_earlier(id, spans)?;
        let weight =
            if already_dropped { 0 } else { self.sample_weight(id, threshold, spans, head_sampling) };
        self.has_dropped_traces |= weight == 0;

        for (source, weights) in &mut self.explicit_weights {
            if weight != SamplingDecision::default_weight(self.default_threshold, *source, id)
                && weights.len() <= MAX_EXPLICIT_TRACES
            {
                weights.push((*id, weight));
            }
        }
        if already_dropped {
            return Ok(());
        }

        let stats =
            self.rule_stats.entry(rule.map(|rule| rule.name.clone()).unwrap_or_default()).or_default();
        let kept = u64::from(weight > 0);
        stats.traces += 1;
        stats.kept_traces += kept;
        stats.bytes += bytes;
        stats.kept_bytes += bytes * kept;
        Ok(())
    }

    /// Returns the trace's sampling weight: the number of traces that it represents, including itself, or 0
    /// if it is dropped. The weight does not count the traces that head sampling has already dropped.
    fn sample_weight(
        &self,
        id: &TraceId,
        threshold: SamplingThreshold,
        spans: &dyn SpanSource,
        head_sampling: HeadSampling,
    ) -> u32 {
        if !head_sampling.keeps_all() || !self.rules.are_sampled_by_senders() {
            let ratio =
                threshold.max(head_sampling.threshold).probability() / head_sampling.threshold.probability();
            let randomness = match head_sampling.randomness(id) {
                // The ID was padded with zeros, as in DeepFlow's spans that were stored without a trace state.
                0 => RandomnessSource::IdHash.randomness(id),
                randomness => randomness,
            };
            return if threshold.keeps(randomness) { sampling_weight(id, ratio) } else { 0 };
        }

        // The clients sampled without recording it in the trace state. They also decide by trace ID, but each
        // with its own algorithm, so the rule's threshold cannot be combined with theirs.
        let is_root = |span: &usize| spans.header(*span).parent_id == [0; 8];
        let root = (0..spans.span_count()).find(is_root).unwrap_or_default();
        let service = spans.values(root, &service_name(), 0);
        let service = if let Some(Value::Text(name)) = service.items.first() { name } else { "" };
        let ratio = (threshold.probability() / self.rules.head_sampling_rate(service)).min(1.0);
        if is_selected_by_hash(id, ratio) { sampling_weight(id, ratio) } else { 0 }
    }

    /// Returns whether the trace starts before this time range and was dropped when that earlier range was
    /// sampled.
    fn was_dropped_earlier(&self, id: &TraceId, spans: &dyn SpanSource) -> Result<bool, storage::Error> {
        let headers = || (0..spans.span_count()).map(|span| spans.header(span));
        let first_ns = headers().map(|header| header.start_ns).min().unwrap_or_default();
        if first_ns.saturating_sub(self.start_ns) > TRACE_REACH_NS
            || headers().any(|header| header.parent_id == [0; 8])
        {
            return Ok(false);
        }
        self.reader.is_sampled_out(
            id,
            self.start_ns.saturating_sub(TRACE_REACH_NS),
            self.start_ns.saturating_sub(1),
        )
    }
}

/// Adds the next span to the sampling parameters of a trace. The first span determines them, but if it has none,
/// a later span can provide explicit randomness: a trace may combine spans from OTLP and from an agent.
fn merge_head_sampling(known: Option<HeadSampling>, record: &SpanRecord) -> HeadSampling {
    let parse = || HeadSampling::from_trace_state(span::trace_state(&record.span));
    match known {
        None => parse(),
        Some(known) if known != HeadSampling::default() => known,
        Some(known) => Some(parse()).filter(|next| next.keeps_all()).unwrap_or(known),
    }
}

/// Evaluates `rules` on every trace that has spans in `range` (inclusive, in nanoseconds). Each trace is kept
/// or dropped entirely. The choice among `sources` affects only the size of the decision.
///
/// # Errors
/// Returns [`storage::Error`] if stored data is corrupt, or [`storage::Error::Cancelled`] if `cancelled` is
/// set.
pub fn evaluate_rules(
    reader: &StoreReader,
    rules: &SamplingRules,
    range: (u64, u64),
    sources: &[RandomnessSource],
    cancelled: &AtomicBool,
) -> Result<SamplingResult, storage::Error> {
    let source: &dyn SpanReader = reader;
    let assembly_range = (range.0.saturating_sub(TRACE_REACH_NS), range.1.saturating_add(TRACE_REACH_NS));
    let projection = Projection::new(rules.referenced_attributes());
    let default_threshold = rules.default_threshold();
    let mut sampler = TraceSampler {
        reader,
        rules,
        default_threshold,
        start_ns: range.0,
        explicit_weights: sources.iter().map(|source| (*source, Vec::new())).collect(),
        has_dropped_traces: false,
        rule_stats: BTreeMap::new(),
    };

    let mut assembled: HashSet<TraceId, RandomState> = HashSet::default();
    source.visit_batches(
        range,
        TRACE_REACH_NS,
        &BlockPredicate::default(),
        &mut |mut batch, _, is_complete| {
            if cancelled.load(Ordering::Relaxed) {
                return Err(storage::Error::Cancelled);
            }

            let rows = batch.matching_rows(None, (0, u64::MAX))?;
            for TraceRun { id, indexes, .. } in batch.trace_runs(&rows) {
                if is_complete(&id, LookupRange::Nearby)? {
                    let spans = batch.spans(&rows[indexes], &|_| true)?;
                    let bytes = spans.iter().map(|span| span.span.len() as u64).sum();
                    let head = spans.iter().fold(None, |known, span| Some(merge_head_sampling(known, span)));
                    sampler.add(&id, &RecordSpans(&spans), bytes, head.unwrap_or_default())?;
                } else if assembled.insert(id) {
                    let mut bytes = 0;
                    let mut head = None;
                    let trace = assemble_trace(
                        source,
                        &id,
                        assembly_range,
                        Some(&projection),
                        MAX_TRACE_BYTES,
                        &mut |span| {
                            bytes += span.span.len() as u64;
                            head = Some(merge_head_sampling(head, span));
                        },
                    )?;
                    trace.with_spans(|spans| sampler.add(&id, spans, bytes, head.unwrap_or_default()))?;
                }
            }
            Ok(ControlFlow::Continue(()))
        },
    )?;

    let TraceSampler { explicit_weights, rule_stats, has_dropped_traces, .. } = sampler;
    let shortest = explicit_weights.into_iter().min_by_key(|(_, weights)| weights.len());
    let decision = match has_dropped_traces {
        true => shortest
            .filter(|(_, weights)| weights.len() <= MAX_EXPLICIT_TRACES)
            .map(|(source, weights)| SamplingDecision::new(default_threshold, weights).with_source(source)),
        false => Some(SamplingDecision::default()),
    };
    Ok(SamplingResult { decision, rule_stats })
}
