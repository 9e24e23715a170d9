//! Sampling decisions as recorded in the WAL: which traces are kept, and the weight of each.
//!
//! A trace's weight is the number of traces that it represents, including itself. Weight 0 means that the
//! trace is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Seq, SpanRecord, Tenant, Threshold, TraceId};
use xxhash_rust::xxh3::xxh3_64;

use crate::metrics::deletes::Tombstone;

/// Size of the trace ID hash that identifies an exception.
const HASH_BITS: u32 = 56;

/// Decides which traces in a time range are kept. The result depends only on the trace ID, so all replicas
/// agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sampled {
    /// The sampling threshold for traces that are not exceptions.
    rest: Threshold,
    /// The trace ID hash and weight of each exception, sorted by hash.
    others: Vec<(u64, u32)>,
}

fn hash(id: &TraceId) -> u64 {
    xxh3_64(&id.0) >> (64 - HASH_BITS)
}

/// Returns the weight of a trace that was kept with `probability`. The weight is rounded to an integer
/// pseudorandomly, so that it is correct on average.
#[must_use]
pub fn stands_for(id: &TraceId, share: f64) -> u32 {
    if share <= 0.0 {
        return 0;
    }
    let count = 1.0 / share;
    // Use the low half of the hash, which is independent of the bits that selected the trace.
    let part = (xxh3_64(&id.0) as u32) as f64 / f64::from(u32::MAX);
    let whole = count.floor();
    (whole as u32).saturating_add(u32::from(part < count - whole)).max(1)
}

/// Returns whether a trace is selected with `probability`. This uses a hash of the ID, so it is independent
/// of samplers that used the ID's own random bits.
#[must_use]
pub fn is_chosen(id: &TraceId, share: f64) -> bool {
    const VALUES: u64 = 1 << 32;
    ((xxh3_64(&id.0) >> 32) as f64) < share * VALUES as f64
}

impl Sampled {
    /// Keeps the given traces with weight 1, overriding any earlier decision for them.
    pub(crate) fn keep(&mut self, ids: impl IntoIterator<Item = TraceId>) {
        let others = ids.into_iter().map(|id| (hash(&id), 1));
        let kept: BTreeMap<u64, u32> = self.others.iter().copied().chain(others).collect();
        self.others = kept.into_iter().collect();
    }

    /// Creates a decision from a threshold and a list of exceptions with their weights. Weight 0 drops a
    /// trace.
    #[must_use]
    pub fn new(rest: Threshold, others: impl IntoIterator<Item = (TraceId, u32)>) -> Self {
        let mut others: Vec<(u64, u32)> = others.into_iter().map(|(id, count)| (hash(&id), count)).collect();
        others.sort_unstable();
        // On a hash collision, use the higher weight, because keeping an extra trace is harmless.
        others.reverse();
        others.dedup_by_key(|(hash, _)| *hash);
        others.reverse();
        Self { rest, others }
    }

    /// Returns the weight of a trace that is not an exception, or 0 if it is dropped.
    #[must_use]
    pub fn of_rest(rest: Threshold, id: &TraceId) -> u32 {
        if rest.keeps(id.randomness()) { stands_for(id, rest.share()) } else { 0 }
    }

    /// Returns the number of traces that a trace represents, including itself, or 0 if it is dropped.
    #[must_use]
    pub fn count(&self, id: &TraceId) -> u32 {
        match self.others.binary_search_by_key(&hash(id), |(hash, _)| *hash) {
            Ok(at) => self.others[at].1,
            Err(_) => Self::of_rest(self.rest, id),
        }
    }

    /// Appends the encoded decision to `out`.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.rest.number());
        out.u64(self.others.len() as u64);
        let mut before = 0;
        for (hash, count) in &self.others {
            out.u64(hash - before);
            out.u64(u64::from(*count));
            before = *hash;
        }
    }

    /// Decodes the output of [`SamplingDecision::encode`].
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let rest = Threshold::of_number(input.u64()?).ok_or(CodecError::Invalid("a share is too large"))?;
        let (count, mut hash) = (input.count(2)?, 0u64);
        let mut others = Vec::with_capacity(count);
        for _ in 0..count {
            hash = hash.checked_add(input.u64()?).ok_or(CodecError::Invalid("a trace has no such hash"))?;
            others.push((hash, input.u32()?));
        }
        Ok(Self { rest, others })
    }
}

/// The sampling tombstones that affect a generation or memtable but have not been applied to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sampling(Arc<[Arc<Tombstone>]>);

impl Sampling {
    /// Selects the tenant's sampling tombstones that overlap `[from_ms, until_ms]` and follow the WAL entry
    /// `applied_through`.
    pub(crate) fn new<'a>(
        all: impl Iterator<Item = &'a Arc<Tombstone>>,
        tenant: &Tenant,
        after: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> Self {
        let hides = |one: &&Arc<Tombstone>| {
            one.hides_traces() && one.tenant == *tenant && one.hides(after, from_ms, until_ms)
        };
        Self(all.filter(hides).cloned().collect())
    }

    /// Returns whether no sampling is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether any of the decisions drops a trace, regardless of its time range.
    pub(crate) fn leaves_out(&self, id: &TraceId) -> bool {
        self.0.iter().filter_map(|one| one.sampled.as_ref()).any(|of| of.count(id) == 0)
    }

    /// Returns the weight of a trace's span that starts at `start_ms`, or 0 if it is dropped.
    pub(crate) fn count(&self, id: &TraceId, start_ms: i64) -> u32 {
        let of =
            self.0.iter().filter(|one| (one.deletion.start_ms..=one.deletion.end_ms).contains(&start_ms));
        of.filter_map(|one| one.sampled.as_ref()).fold(1, |count, of| count.saturating_mul(of.count(id)))
    }

    /// Returns whether a span is kept.
    pub(crate) fn keeps(&self, span: &SpanRecord) -> bool {
        self.is_empty() || self.count(&span.trace_id, span.start_ms()) > 0
    }

    /// Removes the spans of dropped traces.
    pub(crate) fn retain(&self, spans: &mut Vec<SpanRecord>) {
        if !self.is_empty() {
            spans.retain(|span| self.keeps(span));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> TraceId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&xxh3_64(&number.to_le_bytes()).to_le_bytes());
        id[8..].copy_from_slice(&xxh3_64(&(number + 1_000_000).to_le_bytes()).to_le_bytes());
        TraceId(id)
    }

    #[test]
    fn what_stays_stands_for_all() {
        for share in [1.0, 0.3, 0.05] {
            let sampled = Sampled::new(Threshold::of_share(share), []);
            let counts: Vec<u32> = (0..20_000).map(|number| sampled.count(&id(number))).collect();
            let kept = counts.iter().filter(|count| **count > 0).count() as f64 / 20_000.0;
            let all = counts.iter().sum::<u32>() as f64 / 20_000.0;
            assert!((kept / share - 1.0).abs() < 0.1, "{kept} for {share}");
            assert!((all - 1.0).abs() < 0.1, "{all} for {share}");
        }
    }

    #[test]
    fn others_are_told_apart() {
        let others = (0..1000).map(|number| (id(number), number as u32 % 3));
        let sampled = Sampled::new(Threshold::NONE, others);
        let mut bytes = Vec::new();
        sampled.encode(&mut Writer::new(&mut bytes));
        let mut input = Reader::new(&bytes);
        let back = Sampled::decode(&mut input).unwrap();
        assert!(input.is_empty());
        assert_eq!(back, sampled);
        (0..1000).for_each(|number| assert_eq!(back.count(&id(number)), number as u32 % 3));
        assert!((1000..2000).all(|number| back.count(&id(number)) == 0));
        assert!((0..bytes.len()).all(|end| Sampled::decode(&mut Reader::new(&bytes[..end])).is_err()));
    }
}
