//! What is known of each series in memory beside its labels and samples.

use tricord_model::Epoch;

use super::second::Second;
use crate::metrics::label_sets::LabelSet;

/// A series in memory.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    /// Its id in the shard.
    pub(crate) id: u32,
    /// Whose it is.
    pub(crate) tenant: u32,
    /// Its labels, among those of its tenant.
    pub(crate) labels: LabelSet,
    /// The fingerprint of the labels.
    pub(crate) fingerprint: u128,
    /// The epoch under which its labels were last in the log.
    pub(crate) announced: Epoch,
    /// Its flags, and above them how many parts in memory hold samples of it.
    state: u32,
    used: Option<Second>,
    left: Second,
}

const _: () = assert!(size_of::<Option<Series>>() == 48, "there are millions of them");

/// What may be true of a series.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag {
    /// It is forgotten, but for the parts that hold samples of it.
    Evicted = 1,
    /// It was read from its row, which need not be written again then.
    HasRow = 2,
    /// Its row is still to be written.
    AwaitsRow = 4,
}

/// What a part adds to the state.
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

    /// How many parts in memory hold samples of it.
    #[inline]
    pub(crate) fn parts(&self) -> u32 {
        self.state / PART
    }

    /// One more part holds samples of it.
    #[inline]
    pub(crate) fn hold(&mut self) {
        self.state += PART;
    }

    /// A part of a window has let go of it.
    pub(super) fn release(&mut self, window_ms: i64) {
        let window = Second::of(window_ms);
        self.left = if self.left == Second::NEVER { window } else { self.left.max(window) };
        self.state = self.state.checked_sub(PART).unwrap_or(self.state);
    }

    /// The newest window, by its start, that has let go of it since its samples are written out or deleted; `i64::MAX` while
    /// none has.
    pub(crate) fn left_ms(&self) -> i64 {
        self.left.ms()
    }

    /// Notes that it is written to.
    #[inline]
    pub(crate) fn use_at(&mut self, now_ms: i64) {
        self.used = Some(Second::of(now_ms));
    }

    /// When it was last written, by the clock of the primary and only there; `i64::MIN` where that is not known.
    pub(crate) fn used_ms(&self) -> i64 {
        self.used.map_or(i64::MIN, Second::ms)
    }
}
