//! The per-series state in the head, other than label strings and samples.

use tricord_model::Epoch;

use super::unix_seconds::UnixSeconds;
use crate::metrics::label_sets::LabelSetRef;

/// A series in the head.
#[derive(Clone, Debug)]
pub(crate) struct HeadSeries {
    /// The series ID, which is unique within the shard.
    pub(crate) id: u32,
    /// The tenant's number in the registry.
    pub(crate) tenant: u32,
    /// Reference into the tenant's label set pool.
    pub(crate) labels: LabelSetRef,
    /// The fingerprint of the labels.
    pub(crate) fingerprint: u128,
    /// The latest epoch in which the labels were written to the WAL.
    pub(crate) announced_epoch: Epoch,
    /// The low three bits are [`SeriesFlag`]s. The remaining bits count the memtables that hold samples of
    /// the series.
    state: u32,
    last_write: Option<UnixSeconds>,
    last_released: UnixSeconds,
}

const _: () = assert!(
    size_of::<Option<HeadSeries>>() == 48,
    "keep this struct small, because a node holds millions of series"
);

/// A state bit of a [`HeadSeries`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum SeriesFlag {
    /// The series is evicted, and stays in memory only for the memtables that hold its samples.
    Evicted = 1,
    /// The series was loaded from its state row, so the row does not need to be written again.
    HasRow = 2,
    /// The state row of the series has not been written yet.
    AwaitsRow = 4,
}

/// The amount that each memtable adds to `HeadSeries::state`.
const MEMTABLE_COUNT_UNIT: u32 = 8;

impl HeadSeries {
    pub(super) fn new(
        id: u32,
        tenant: u32,
        labels: LabelSetRef,
        fingerprint: u128,
        announced_epoch: Epoch,
    ) -> Self {
        Self {
            id,
            tenant,
            labels,
            fingerprint,
            announced_epoch,
            state: 0,
            last_write: None,
            last_released: UnixSeconds::NEVER,
        }
    }

    #[inline]
    pub(crate) fn has_flag(&self, flag: SeriesFlag) -> bool {
        self.state & flag as u32 != 0
    }

    #[inline]
    pub(crate) fn set_flag(&mut self, flag: SeriesFlag, is_set: bool) {
        self.state = self.state & !(flag as u32) | if is_set { flag as u32 } else { 0 };
    }

    /// Returns the number of memtables that hold samples of the series.
    #[inline]
    pub(crate) fn memtable_count(&self) -> u32 {
        self.state / MEMTABLE_COUNT_UNIT
    }

    /// Records that one more memtable holds samples of the series.
    #[inline]
    pub(crate) fn acquire(&mut self) {
        self.state += MEMTABLE_COUNT_UNIT;
    }

    /// Records that a memtable of the given window no longer holds samples of the series.
    pub(super) fn release(&mut self, window_ms: i64) {
        let window = UnixSeconds::from_ms(window_ms);
        self.last_released =
            if self.last_released == UnixSeconds::NEVER { window } else { self.last_released.max(window) };
        self.state = self.state.checked_sub(MEMTABLE_COUNT_UNIT).unwrap_or(self.state);
    }

    /// Returns the newest window start that was passed to [`HeadSeries::release`] after a flush or delete, or
    /// `i64::MAX` if the series has never been released.
    pub(crate) fn last_released_ms(&self) -> i64 {
        self.last_released.as_ms()
    }

    /// Sets the time of the last write.
    #[inline]
    pub(crate) fn record_write(&mut self, now_ms: i64) {
        self.last_write = Some(UnixSeconds::from_ms(now_ms));
    }

    /// Returns the wall-clock time of the last write, or `i64::MIN` if it is unknown. Only the primary tracks
    /// this time.
    pub(crate) fn last_write_ms(&self) -> i64 {
        self.last_write.map_or(i64::MIN, UnixSeconds::as_ms)
    }
}
