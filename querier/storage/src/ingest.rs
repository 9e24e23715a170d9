//! The interface between a shard and its signals on the write path.
//!
//! The primary validates a batch against [`ValidationRules`]. Traces, logs and profiles each encode their accepted
//! records as one section of the WAL entry, which every replica applies to an [`ApplyTarget`].

mod dedup;

use std::borrow::Cow;
use std::ops::RangeInclusive;

use tricord_model::{Tenant, format_timestamp};

use crate::{SeriesLimits, WriteCounts};
pub(crate) use dedup::{DedupWindow, TenantDedupWindow};
pub use dedup::{RETRY_PERIOD_MS, RetryHashes};

/// The maximum number of rejection reasons reported per batch. Further reasons would mostly be repetitions.
pub(crate) const MAX_REASONS: usize = 5;

/// A timestamp further than this from 1970 (about 140,000 years) must be in the wrong unit.
const MAX_TIME_MS: i64 = 1 << 52;

/// The limits and context for validating one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidationRules {
    /// The retention period in milliseconds, or `None` for unlimited retention.
    pub(crate) retention_ms: Option<i64>,
    /// How far in the future a timestamp may be, in milliseconds.
    pub(crate) max_future_ms: i64,
    /// The primary's clock, in milliseconds.
    pub(crate) now_ms: i64,
    /// Whether span metrics are derived from the batch's spans.
    pub(crate) counts_spans: bool,
    pub(crate) series_limits: SeriesLimits,
    /// Whether the cluster itself generated the batch.
    pub(crate) is_internal: bool,
    /// Whether rare increments get a baseline. Roll-ups write their own zeros, and a restored total is no increment.
    pub(crate) writes_baselines: bool,
}

impl ValidationRules {
    /// Returns the range of timestamps for which [`ValidationRules::rejection_reason`] returns `None`.
    pub(crate) fn accepted_range(&self) -> RangeInclusive<i64> {
        let latest = self.now_ms.saturating_add(self.max_future_ms).min(MAX_TIME_MS);
        let horizon = self.retention_ms.map(|retention| self.now_ms.saturating_sub(retention));
        horizon.unwrap_or(i64::MIN).max(-MAX_TIME_MS)..=latest
    }

    /// Returns the reason why a timestamp is rejected, or `None` if it is accepted.
    pub(crate) fn rejection_reason(&self, time_ms: i64) -> Option<String> {
        let Self { retention_ms, max_future_ms, now_ms, .. } = *self;
        if time_ms.unsigned_abs() > MAX_TIME_MS.unsigned_abs() {
            return Some(format!(
                "timestamp {time_ms} ms is out of range; check that its unit is milliseconds"
            ));
        }

        if time_ms > now_ms.saturating_add(max_future_ms) {
            let time = format_timestamp(time_ms);
            let max_future_s = max_future_ms / 1000;
            return Some(format!(
                "timestamp {time} is more than {max_future_s} s in the future; check the clocks of the \
                 client and the server"
            ));
        }

        let horizon = retention_ms.map(|retention| now_ms.saturating_sub(retention));
        horizon.filter(|horizon| time_ms < *horizon).map(|horizon| {
            format!(
                "timestamp {} is outside the retention period, which starts at {}",
                format_timestamp(time_ms),
                format_timestamp(horizon)
            )
        })
    }
}

/// The state of a shard against which a signal validates its records.
pub(crate) struct ValidationContext<'s> {
    /// The tenant's number in the shard.
    pub(crate) tenant: u32,
    /// The hashes of earlier batches.
    pub(crate) dedup: TenantDedupWindow<'s>,
    /// The hashes of this batch's accepted parts. They are added to `dedup` after all signals are validated,
    /// so that a malformed batch leaves no trace.
    pub(crate) accepted_hashes: Vec<u64>,
}

/// Adds a reason, up to [`MAX_REASONS`]. The subject comes last, because labels can be long and the ingester truncates
/// long reasons.
pub(crate) fn add_rejection_reason(
    counts: &mut WriteCounts,
    subject: &dyn std::fmt::Display,
    reason: impl std::fmt::Display,
) {
    if counts.reasons.len() < MAX_REASONS {
        counts.reasons.push(format!("{reason}: {subject}"));
    }
}

/// One signal's section of an entry, as chunks that are concatenated when the payload is encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SectionChunks<'a>(pub(crate) Vec<Cow<'a, [u8]>>);

impl From<Vec<u8>> for SectionChunks<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Self(vec![bytes.into()])
    }
}

impl SectionChunks<'_> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|chunk| chunk.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes of a decoded section, which always consists of a single chunk.
    pub(crate) fn as_slice(&self) -> &[u8] {
        self.0.first().map_or(&[], |chunk| chunk)
    }
}

/// The shard to which a signal applies its section of an entry. `T` is the signal's table in a memtable.
pub(crate) trait ApplyTarget<T> {
    /// Calls `push` with the tenant's number and the open table of the window that contains `time_ms`. Does
    /// nothing if the entry's data for that window is already on disk.
    ///
    /// No span or log record may be older than `time_ms`, because cached results before that time stay valid.
    fn insert_records(&mut self, time_ms: i64, records: u64, push: impl FnOnce(&mut T, u32));

    /// Records the hashes of the entry's request parts, so that retries are deduplicated.
    fn record_part_hashes(&mut self, hashes: impl Iterator<Item = u64>);

    fn tenant_name(&self) -> &Tenant;

    fn window_len_ms(&self) -> i64;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn accepted_range_matches_rejection_reason(
            retention_ms in proptest::option::of(0i64..1 << 40),
            max_future_ms in 0i64..1 << 40,
            now_ms in prop_oneof![any::<i64>(), 0i64..1 << 42],
            near in -3i64..4,
        ) {
            let rules = ValidationRules { retention_ms, max_future_ms, now_ms, counts_spans: false, series_limits: SeriesLimits::default(), is_internal: false, writes_baselines: true };
            let horizon = now_ms.saturating_sub(retention_ms.unwrap_or(0));
            let edges = [0, MAX_TIME_MS, -MAX_TIME_MS, now_ms.saturating_add(max_future_ms), horizon, i64::MIN, i64::MAX];
            for edge in edges {
                let time_ms = edge.saturating_add(near);
                prop_assert_eq!(rules.accepted_range().contains(&time_ms), rules.rejection_reason(time_ms).is_none());
            }
        }
    }
}
