//! Evaluates trace sampling rules to decide which traces of a time range to keep.
//!
//! Ranges are sampled in order, and a decision covers only the spans of its range. The first range that has spans
//! of a trace decides on all spans within [`SAMPLING_REACH_NS`]. Later ranges repeat that decision, which they read
//! from the store, so it also holds after a failover or a change of the rules.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_model::{HeadSampling, SamplingThreshold, SpanRecord, TraceId};
use tricord_storage::traces::{
    BlockPredicate, RandomnessSource, SAMPLING_REACH_NS, SamplingDecision, TraceRun, sampling_weight,
};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::sampling::SamplingRules;
use tricord_traceql::spans::{SpanSource, TraceTree, service_name};
use tricord_traceql::value::Value;

use super::large_traces::assemble_trace;
use super::projection::Projection;
use super::records::RecordSpans;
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
        let own_weight = self.sample_weight(id, threshold, spans, head_sampling);
        let inherited_weight = self.inherited_weight(id, spans, own_weight)?;
        let weight = inherited_weight.unwrap_or(own_weight);
        self.has_dropped_traces |= weight == 0;

        for (source, weights) in &mut self.explicit_weights {
            if weight != SamplingDecision::default_weight(self.default_threshold, *source, id)
                && weights.len() <= MAX_EXPLICIT_TRACES
            {
                weights.push((*id, weight));
            }
        }
        if inherited_weight.is_some() {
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
        let head_threshold = head_sampling.threshold;
        let head_rate = if head_sampling.keeps_all() && self.rules.are_sampled_by_senders() {
            let is_root = |span: &usize| spans.header(*span).parent_id == [0; 8];
            let root = (0..spans.span_count()).find(is_root).unwrap_or_default();
            let service = spans.values(root, &service_name(), 0);
            let service = if let Some(Value::Text(name)) = service.items.first() { name } else { "" };
            self.rules.head_sampling_rate(service)
        } else {
            head_threshold.probability()
        };
        let keep = threshold.probability();
        let ratio = if keep < head_rate { keep / head_rate } else { 1.0 };

        // Only a recorded threshold that explains why the trace was sent shows which IDs the SDK selects. Other
        // samplers also decide by trace ID, each with its own algorithm, and a hash is independent of them all.
        let randomness = head_sampling.randomness(id);
        let is_kept = if !head_sampling.keeps_all() && head_threshold.keeps(randomness) {
            threshold.keeps(randomness)
        } else {
            SamplingThreshold::from_probability(ratio).keeps(RandomnessSource::IdHash.randomness(id))
        };
        if is_kept { sampling_weight(id, ratio) } else { 0 }
    }

    /// Returns the weight of a trace on which an earlier range has decided, and whose statistics that range has
    /// counted. `own_weight` is the result of the rules for the spans that are still stored.
    fn inherited_weight(
        &self,
        id: &TraceId,
        spans: &dyn SpanSource,
        own_weight: u32,
    ) -> Result<Option<u32>, storage::Error> {
        let headers = || (0..spans.span_count()).map(|span| spans.header(span));
        if headers().any(|header| header.start_ns < self.start_ns) {
            return Ok(Some(own_weight.max(1)));
        }

        // Most traces have their root and are dropped anyway, which saves the lookup.
        let needs_lookup = own_weight > 0 || headers().all(|header| header.parent_id != [0; 8]);
        let was_within_reach = headers().all(|header| header.start_ns - self.start_ns < SAMPLING_REACH_NS);
        let from_ns = self.start_ns.saturating_sub(SAMPLING_REACH_NS);
        let was_dropped = needs_lookup
            && was_within_reach
            && self.reader.is_sampled_out(id, from_ns, self.start_ns.saturating_sub(1))?;

        // The earlier decision cannot have known of a pin or a span that guarantees that the trace is kept.
        Ok(was_dropped.then(|| u32::from(self.rules.protects(spans, &TraceTree::new(spans)))))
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

/// Evaluates `rules` on every trace that has spans in `range` (inclusive, in nanoseconds). The decisions of
/// earlier ranges must have been applied.
///
/// # Errors
/// Returns [`storage::Error`] if stored data is corrupt, or [`storage::Error::Cancelled`] if `cancelled` is
/// set.
pub fn evaluate_rules(
    reader: &StoreReader,
    rules: &SamplingRules,
    range: (u64, u64),
    cancelled: &AtomicBool,
) -> Result<SamplingResult, storage::Error> {
    let source: &dyn SpanReader = reader;
    let assembly_range =
        (range.0.saturating_sub(SAMPLING_REACH_NS), range.1.saturating_add(SAMPLING_REACH_NS));
    let projection = Projection::new(rules.referenced_attributes());
    let default_threshold = rules.default_threshold();
    let mut sampler = TraceSampler {
        reader,
        rules,
        default_threshold,
        start_ns: range.0,
        explicit_weights: [RandomnessSource::IdSuffix, RandomnessSource::IdHash]
            .map(|source| (source, Vec::new()))
            .into(),
        has_dropped_traces: false,
        rule_stats: BTreeMap::new(),
    };

    let mut assembled: HashSet<TraceId, RandomState> = HashSet::default();
    source.visit_batches(
        range,
        SAMPLING_REACH_NS,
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
    let decision = if has_dropped_traces {
        shortest
            .filter(|(_, weights)| weights.len() <= MAX_EXPLICIT_TRACES)
            .map(|(source, weights)| SamplingDecision::new(default_threshold, weights).with_source(source))
    } else {
        Some(SamplingDecision::default())
    };
    Ok(SamplingResult { decision, rule_stats })
}
