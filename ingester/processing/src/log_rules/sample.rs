//! The `keep` action, which samples records. The decision depends on a hash of the record as it was sent, so
//! a retried batch keeps the same records, and records that a mask makes equal are sampled independently.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::retry_key::RetryKey;
use crate::decode::logs::SentRecord;

/// Keeps a fixed fraction of records.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordSampler {
    /// Records with a hash up to this value are kept.
    max_hash: u64,
    /// Derived from the rule's name, so that two rules sample independently.
    seed: u64,
}

impl RecordSampler {
    pub(super) fn new(ratio: f64, rule_name: &str) -> Result<Self, String> {
        if !(0.0..=1.0).contains(&ratio) {
            return Err(format!("keep: ratio {ratio} must be between 0 and 1"));
        }
        Ok(Self {
            max_hash: (ratio * u64::MAX as f64) as u64,
            seed: xxh3_64_with_seed(rule_name.as_bytes(), 0),
        })
    }

    /// If rules remove values, `key` must be set, because each kept record would otherwise rule out guesses.
    pub(super) fn should_keep(&self, sent: SentRecord<'_>, key: Option<RetryKey>) -> bool {
        let SentRecord { stream, row } = sent;
        let start = xxh3_64_with_seed(row.line.as_bytes(), self.seed ^ row.time_ns as u64);
        let values = stream.iter().chain(row.metadata).map(|(_, value)| value.as_bytes());
        let hash = values.fold(start, |hash, value| xxh3_64_with_seed(value, hash));

        key.map_or(hash, |key| key.conceal(u128::from(hash)) as u64) <= self.max_hash
    }
}
