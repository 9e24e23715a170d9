//! Hides the catalog records of expired and deleted data.
//!
//! A record covers all series or streams with the same identity labels. A tombstone can therefore be
//! applied to a record only if it selects by identity labels alone. Other tombstones take effect when a
//! compaction rebuilds the catalog from the remaining data.

use tricord_fragment::catalog::{TimeBounds, bucket_number};
use tricord_model::{DeletionSpec, Matcher, Seq, Signal};

use crate::Error;
use crate::catalog::encoding::decode_key;
use crate::catalog::identity::is_always_kept;
use crate::logs::parse_log_query;
use crate::tombstone::{DeletedRanges, Tombstone};

/// A delete or log retention rule that removes all data of the selected records in its time range.
pub(super) struct RecordDelete {
    seq: Seq,
    signal: Signal,
    is_retention_rule: bool,
    deletion: DeletionSpec,
}

impl RecordDelete {
    /// Returns `None` if the tombstone does not select entire records.
    pub(super) fn from_tombstone(tombstone: &Tombstone) -> Option<Self> {
        if tombstone.sampling.is_some() || tombstone.is_pin() {
            return None;
        }
        let signal = match &tombstone.deletion.log_query {
            None if tombstone.deletion.deletes_profiles => Signal::Profiles,
            None => Signal::Metrics,
            Some(query) => parse_log_query(query).ok()?.stages.is_empty().then_some(Signal::Logs)?,
        };
        let mut deletion = tombstone.deletion.clone();
        let is_on_identity = |matcher: &Matcher| is_always_kept(signal, &matcher.name);
        deletion.selectors.retain(|selector| selector.iter().all(is_on_identity));
        let seq = tombstone.seq;
        let is_retention_rule = tombstone.is_retention_rule();
        (!deletion.selectors.is_empty()).then_some(Self { seq, signal, is_retention_rule, deletion })
    }
}

/// The times at which one record's data has expired or is deleted.
pub(super) struct HiddenTimes {
    /// Data before this time has expired.
    horizon_ms: i64,
    deleted: DeletedRanges,
}

impl HiddenTimes {
    /// Finds the deletes that select the record with this key. The deletes up to the entry `applied_through`
    /// are already reflected in the record.
    pub(super) fn new(
        key: &[u8],
        mut horizon_ms: i64,
        deletes: &[RecordDelete],
        applied_through: Seq,
    ) -> Result<Self, Error> {
        let mut pending = deletes.iter().filter(|delete| delete.seq > applied_through).peekable();
        if pending.peek().is_none() {
            return Ok(Self { horizon_ms, deleted: DeletedRanges::default() });
        }

        let (signal, labels) = decode_key(key)?;
        let mut ranges = Vec::new();
        for delete in pending.filter(|delete| delete.signal == signal && delete.deletion.matches(&labels)) {
            if delete.is_retention_rule {
                horizon_ms = horizon_ms.max(delete.deletion.end_ms.saturating_add(1));
            } else {
                ranges.push((delete.deletion.start_ms, delete.deletion.end_ms));
            }
        }
        Ok(Self { horizon_ms, deleted: DeletedRanges::new(ranges) })
    }

    /// Returns the visible bounds of a bucket, or `None` if all of its data is hidden.
    ///
    /// The bucket that contains the horizon always starts at the horizon. Its first unexpired timestamp is
    /// unknown, and any other choice would depend on how the data is divided into shards and generations.
    #[inline]
    pub(super) fn apply(&self, mut bounds: TimeBounds) -> Option<TimeBounds> {
        if bounds.last_ms < self.horizon_ms || self.deleted.covers(bounds.first_ms, bounds.last_ms) {
            return None;
        }
        if bucket_number(bounds.first_ms) == bucket_number(self.horizon_ms) {
            bounds.first_ms = self.horizon_ms;
        }
        Some(bounds)
    }
}
