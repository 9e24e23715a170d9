//! The per-series state in the head, other than label strings and samples.

use tricord_model::Epoch;

use super::second::Second;
use crate::metrics::label_sets::LabelSet;

/// A series in the head.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    /// The series ID, which is unique within the shard.
    pub(crate) id: u32,
    /// The tenant's number in the registry.
    pub(crate) tenant: u32,
    /// Reference into the tenant's label set pool.
    pub(crate) labels: LabelSet,
    /// The fingerprint of the labels.
    pub(crate) fingerprint: u128,
    /// The latest epoch in which the labels were written to the WAL.
    pub(crate) announced: Epoch,
    /// The low three bits are [`SeriesFlag`]s. The remaining bits count the memtables that hold samples of
    /// the series.
    state: u32,
    used: Option<Second>,
    left: Second,
}

const _: () = assert!(size_of::<Option<Series>>() == 48, "there are millions of them");

/// A state bit of a [`HeadSeries`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag {
    /// The series is evicted, and stays in memory only for the memtables that hold its samples.
    Evicted = 1,
    /// The series was loaded from its state row, so the row does not need to be written again.
    HasRow = 2,
    /// The state row of the series has not been written yet.
    AwaitsRow = 4,
}

/// The amount that each memtable adds to `HeadSeries::state`.
const PART: u32 = 8;

impl Series {
    pub(super) fn new(id: u32, tenant: u32, labels: LabelSet, fingerprint: u128, announced: Epoch) -> Self {
        Self { id, tenant, labels, fingerprint, announced, state: 0, used: None, left: Second::NEVER }
    }

    #[inline]
    pub(crate) fn is(&self, flag: Flag) -> bool {
        self.state & flag as u32 != 0
    }

    #[inline]
    pub(crate) fn set(&mut self, flag: Flag, is_so: bool) {
        self.state = self.state & !(flag as u32) | if is_so { flag as u32 } else { 0 };
    }

    /// Returns the number of memtables that hold samples of the series.
    #[inline]
    pub(crate) fn parts(&self) -> u32 {
        self.state / PART
    }

    /// Records that one more memtable holds samples of the series.
    #[inline]
    pub(crate) fn hold(&mut self) {
        self.state += PART;
    }

    /// Records that a memtable of the given window no longer holds samples of the series.
    pub(super) fn release(&mut self, window_ms: i64) {
        let window = Second::of(window_ms);
        self.left = if self.left == Second::NEVER { window } else { self.left.max(window) };
        self.state = self.state.checked_sub(PART).unwrap_or(self.state);
    }

    /// Returns the start of the newest window that released the series after a flush or delete, or `i64::MAX`
    /// if none has.
    pub(crate) fn left_ms(&self) -> i64 {
        self.left.ms()
    }

    /// Sets the time of the last write.
    #[inline]
    pub(crate) fn use_at(&mut self, now_ms: i64) {
        self.used = Some(Second::of(now_ms));
    }

    /// Returns the wall-clock time of the last write, or `i64::MIN` if it is unknown. Only the primary tracks
    /// this time.
    pub(crate) fn used_ms(&self) -> i64 {
        self.used.map_or(i64::MIN, Second::ms)
    }
}
