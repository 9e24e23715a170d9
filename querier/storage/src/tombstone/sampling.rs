//! Sampling decisions as recorded in the WAL: which traces are kept, and the weight of each.
//!
//! A trace's weight is the number of traces that it represents, including itself. Weight 0 means that the
//! trace is dropped. A decision consists of a threshold and *exceptions*, which are the traces whose weight
//! is listed explicitly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::time_units::{DAY_MS, NANOS_PER_MS};
use tricord_model::{SamplingThreshold, Seq, ShardId, SpanRecord, Tenant, TraceId};
use xxhash_rust::xxh3::xxh3_64;

use super::Tombstone;

/// A trace whose spans start within this time of each other is kept or dropped whole.
pub const SAMPLING_REACH_MS: i64 = DAY_MS;
/// [`SAMPLING_REACH_MS`] in nanoseconds.
pub const SAMPLING_REACH_NS: u64 = (SAMPLING_REACH_MS * NANOS_PER_MS) as u64;
/// Size of the trace ID hash that identifies an exception.
const HASH_BITS: u32 = 56;
/// Marks [`RandomnessSource::IdHash`] in an encoded threshold.
const ID_HASH_FLAG: u64 = 1 << 57;

/// The value of a trace that is compared with a threshold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RandomnessSource {
    /// The last seven bytes of the trace ID, as in W3C Trace Context.
    #[default]
    IdSuffix,
    /// A hash of the trace ID. It equals the explicit randomness that ingestion gives the spans of agents.
    IdHash,
}

impl RandomnessSource {
    /// Returns 56 bits of randomness.
    #[must_use]
    pub fn randomness(self, id: &TraceId) -> u64 {
        match self {
            Self::IdSuffix => id.randomness(),
            Self::IdHash => hash_trace_id(id),
        }
    }
}

/// Decides which traces in a time range are kept. The result depends only on the trace ID, so all replicas
/// agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SamplingDecision {
    /// The sampling threshold for traces that are not exceptions.
    threshold: SamplingThreshold,
    pub(crate) source: RandomnessSource,
    /// The trace ID hash and weight of each exception, sorted by hash.
    exceptions: Vec<(u64, u32)>,
}

fn hash_trace_id(id: &TraceId) -> u64 {
    xxh3_64(&id.0) >> (64 - HASH_BITS)
}

/// Returns the weight of a trace that was kept with `probability`. The weight is rounded to an integer
/// pseudorandomly, so that it is correct on average.
#[must_use]
pub fn sampling_weight(id: &TraceId, probability: f64) -> u32 {
    if probability <= 0.0 {
        return 0;
    }
    let mean_weight = 1.0 / probability;
    // Use the low half of the hash, which is independent of the bits that selected the trace.
    let random = (xxh3_64(&id.0) as u32) as f64 / f64::from(u32::MAX);
    let floor = mean_weight.floor();
    (floor as u32).saturating_add(u32::from(random < mean_weight - floor)).max(1)
}

impl SamplingDecision {
    /// Keeps the given traces with weight 1, overriding any earlier decision for them.
    pub(crate) fn keep(&mut self, ids: impl IntoIterator<Item = TraceId>) {
        let exceptions = ids.into_iter().map(|id| (hash_trace_id(&id), 1));
        let merged: BTreeMap<u64, u32> = self.exceptions.iter().copied().chain(exceptions).collect();
        self.exceptions = merged.into_iter().collect();
    }

    /// Creates a decision from a threshold and a list of exceptions with their weights. Weight 0 drops a
    /// trace.
    #[must_use]
    pub fn new(threshold: SamplingThreshold, exceptions: impl IntoIterator<Item = (TraceId, u32)>) -> Self {
        let mut exceptions: Vec<(u64, u32)> =
            exceptions.into_iter().map(|(id, weight)| (hash_trace_id(&id), weight)).collect();
        exceptions.sort_unstable();
        // On a hash collision, use the higher weight, because keeping an extra trace is harmless.
        exceptions.reverse();
        exceptions.dedup_by_key(|(hash, _)| *hash);
        exceptions.reverse();
        Self { threshold, source: RandomnessSource::IdSuffix, exceptions }
    }

    /// Sets the randomness of the traces that are not exceptions.
    #[must_use]
    pub fn with_source(self, source: RandomnessSource) -> Self {
        Self { source, ..self }
    }

    /// Returns the weight of a trace that is not an exception, or 0 if it is dropped.
    #[must_use]
    pub fn default_weight(threshold: SamplingThreshold, source: RandomnessSource, id: &TraceId) -> u32 {
        if threshold.keeps(source.randomness(id)) { sampling_weight(id, threshold.probability()) } else { 0 }
    }

    /// Returns the number of traces that a trace represents, including itself, or 0 if it is dropped.
    #[must_use]
    pub fn weight(&self, id: &TraceId) -> u32 {
        match self.exceptions.binary_search_by_key(&hash_trace_id(id), |(hash, _)| *hash) {
            Ok(index) => self.exceptions[index].1,
            Err(_) => Self::default_weight(self.threshold, self.source, id),
        }
    }

    /// Appends the encoded decision to `out`.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        let flag = if self.source == RandomnessSource::IdHash { ID_HASH_FLAG } else { 0 };
        out.u64(self.threshold.value() | flag);
        out.u64(self.exceptions.len() as u64);
        let mut previous_hash = 0;
        for (hash, weight) in &self.exceptions {
            out.u64(hash - previous_hash);
            out.u64(u64::from(*weight));
            previous_hash = *hash;
        }
    }

    /// Decodes the output of [`SamplingDecision::encode`].
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let value = input.u64()?;
        let source =
            if value & ID_HASH_FLAG == 0 { RandomnessSource::IdSuffix } else { RandomnessSource::IdHash };
        let threshold = SamplingThreshold::from_value(value & !ID_HASH_FLAG)
            .ok_or(CodecError::Invalid("sampling threshold is out of range"))?;
        let count = input.count(2)?;
        let mut hash = 0u64;
        let mut exceptions = Vec::with_capacity(count);
        for _ in 0..count {
            hash = hash
                .checked_add(input.u64()?)
                .ok_or(CodecError::Invalid("trace hash in a sampling decision is out of range"))?;
            exceptions.push((hash, input.u32()?));
        }
        Ok(Self { threshold, source, exceptions })
    }
}

/// The sampling tombstones that affect a generation or memtable but have not been applied to it. They include
/// erasures, which give their traces the weight 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingSampling(Arc<[Arc<Tombstone>]>);

impl PendingSampling {
    /// Selects the tenant's sampling tombstones that overlap `[from_ms, until_ms]` and follow the WAL entry
    /// `applied_through`.
    pub(crate) fn new<'a>(
        tombstones: impl Iterator<Item = &'a Arc<Tombstone>>,
        tenant: &Tenant,
        applied_through: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> Self {
        let hides = |tombstone: &&Arc<Tombstone>| {
            (tombstone.hides_traces() || tombstone.is_erasure())
                && tombstone.tenant == *tenant
                && tombstone.may_hide(applied_through, from_ms, until_ms)
        };
        Self(tombstones.filter(hides).cloned().collect())
    }

    /// Like [`PendingSampling::new`], but selects only erasures, which have no time range.
    pub(crate) fn from_erasures(
        tombstones: &[Arc<Tombstone>],
        tenant: &Tenant,
        applied_through: Seq,
    ) -> Self {
        let erasures = tombstones.iter().filter(|tombstone| tombstone.is_erasure());
        Self::new(erasures, tenant, applied_through, i64::MIN, i64::MAX)
    }

    /// Returns whether there is an erasure.
    pub(crate) fn has_erasures(&self) -> bool {
        self.0.iter().any(|tombstone| tombstone.is_erasure())
    }

    /// Returns whether there is a sampling decision.
    pub(crate) fn has_decisions(&self) -> bool {
        self.0.iter().any(|tombstone| tombstone.sampling.is_some())
    }

    /// Returns the IDs of the erased traces.
    pub(crate) fn erased_traces(&self) -> BTreeSet<TraceId> {
        self.0.iter().flat_map(|tombstone| &tombstone.deletion.erased_traces).copied().collect()
    }

    /// Returns the first WAL entry that erases a trace, if there is one.
    pub(crate) fn erasure_seq(&self, id: &TraceId) -> Option<Seq> {
        let found =
            self.0.iter().find(|tombstone| tombstone.deletion.erased_traces.binary_search(id).is_ok());
        found.map(|tombstone| tombstone.seq)
    }

    /// Returns whether a trace is erased.
    pub(crate) fn erases(&self, id: &TraceId) -> bool {
        self.erasure_seq(id).is_some()
    }

    /// Returns whether no sampling is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether any of the decisions drops a trace, regardless of its time range.
    pub(crate) fn drops_trace(&self, id: &TraceId) -> bool {
        self.0
            .iter()
            .filter_map(|tombstone| tombstone.sampling.as_ref())
            .any(|decision| decision.weight(id) == 0)
    }

    /// Returns the weight of a trace's span that starts at `start_ms`, or 0 if it is dropped.
    pub(crate) fn weight(&self, id: &TraceId, start_ms: i64) -> u32 {
        if self.erases(id) {
            return 0;
        }

        let applicable = self.0.iter().filter(|tombstone| {
            (tombstone.deletion.start_ms..=tombstone.deletion.end_ms).contains(&start_ms)
        });
        applicable
            .filter_map(|tombstone| tombstone.sampling.as_ref())
            .fold(1, |weight, decision| weight.saturating_mul(decision.weight(id)))
    }

    /// Returns whether a trace's span that starts at `start_ns` is kept.
    pub(crate) fn keeps(&self, id: &TraceId, start_ns: u64) -> bool {
        self.is_empty() || self.weight(id, (start_ns / 1_000_000) as i64) > 0
    }

    /// Removes the spans of dropped traces.
    pub(crate) fn retain(&self, spans: &mut Vec<SpanRecord>) {
        if !self.is_empty() {
            spans.retain(|span| self.keeps(&span.trace_id, span.start_ns));
        }
    }
}

/// An inclusive time range in milliseconds whose traces are sampled together.
pub type SamplingRange = (i64, i64);

/// The ranges that had nothing to sample, by shard and start time. The value is the count of the range's
/// generations and the sum of their numbers, so that a change invalidates the entry.
pub type EmptyRangeCache = BTreeMap<(ShardId, i64), (usize, u64)>;

#[cfg(test)]
mod tests {
    use tricord_model::{HeadSampling, agent_ids};

    use super::*;

    fn id(number: u64) -> TraceId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&xxh3_64(&number.to_le_bytes()).to_le_bytes());
        id[8..].copy_from_slice(&xxh3_64(&(number + 1_000_000).to_le_bytes()).to_le_bytes());
        TraceId(id)
    }

    #[test]
    fn weights_estimate_total_trace_count() {
        for probability in [1.0, 0.3, 0.05] {
            let decision = SamplingDecision::new(SamplingThreshold::from_probability(probability), []);
            let weights: Vec<u32> = (0..20_000).map(|number| decision.weight(&id(number))).collect();
            let kept_share = weights.iter().filter(|weight| **weight > 0).count() as f64 / 20_000.0;
            let weighted_share = weights.iter().sum::<u32>() as f64 / 20_000.0;
            assert!((kept_share / probability - 1.0).abs() < 0.1, "{kept_share} for {probability}");
            assert!((weighted_share - 1.0).abs() < 0.1, "{weighted_share} for {probability}");
        }
    }

    #[test]
    fn hashed_ids_need_no_exceptions_for_agent_traces() {
        let threshold = SamplingThreshold::from_probability(0.25);
        let mut bytes = Vec::new();
        SamplingDecision::new(threshold, [])
            .with_source(RandomnessSource::IdHash)
            .encode(&mut Writer::new(&mut bytes));
        let decision = SamplingDecision::decode(&mut Reader::new(&bytes)).unwrap();
        for number in 0..1000_u128 {
            let id = TraceId((number << 64).to_be_bytes());
            let state = HeadSampling::from_trace_state(&agent_ids::randomness_trace_state(id));
            assert_eq!(decision.weight(&id), if threshold.keeps(state.randomness(&id)) { 4 } else { 0 });
        }
    }

    #[test]
    fn exceptions_round_trip() {
        let exceptions = (0..1000).map(|number| (id(number), number as u32 % 3));
        let decision = SamplingDecision::new(SamplingThreshold::NONE, exceptions);
        let mut bytes = Vec::new();
        decision.encode(&mut Writer::new(&mut bytes));
        let mut input = Reader::new(&bytes);
        let decoded = SamplingDecision::decode(&mut input).unwrap();
        assert!(input.is_empty());
        assert_eq!(decoded, decision);
        (0..1000).for_each(|number| assert_eq!(decoded.weight(&id(number)), number as u32 % 3));
        assert!((1000..2000).all(|number| decoded.weight(&id(number)) == 0));
        assert!(
            (0..bytes.len()).all(|end| SamplingDecision::decode(&mut Reader::new(&bytes[..end])).is_err())
        );
    }
}
