//! The simulated data of the cold tier: writes, objects and the WAL entries that carry them.

use tricord_model::Seq;
use tricord_replication::TieringEntry;

/// Number of days that are old enough for cold storage. A day's index serves as its start time.
pub(super) const DAYS: usize = 2;
/// Number of retention classes. A day has at most one object per class.
pub(super) const CLASSES: usize = 2;

/// A freeze or a record.
pub(super) type ColdEntry = TieringEntry<SimObject>;

/// The content of a WAL entry that affects an old day.
pub(super) enum EntryContent {
    LateWrite { day: usize, write: WriteSet },
    Tiering(ColdEntry),
}

/// An immutable object in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SimObject {
    pub(super) id: u64,
    pub(super) day: usize,
    pub(super) class: usize,
    /// The freeze for which the object was uploaded.
    pub(super) freeze: Seq,
    pub(super) writes: WriteSet,
}

/// A multiset of writes, reduced to a count and a checksum per class, so that comparisons are cheap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WriteSet {
    counts: [u64; CLASSES],
    checksums: [u64; CLASSES],
}

impl WriteSet {
    /// Creates a set of one write, which the random number `id` identifies.
    pub(super) fn from_write(class: usize, id: u64) -> Self {
        let mut set = Self::default();
        (set.counts[class], set.checksums[class]) = (1, id);
        set
    }

    pub(super) fn from_objects(objects: &[SimObject]) -> Self {
        objects.iter().map(|object| object.writes).fold(Self::default(), Self::combine)
    }

    /// Returns the writes of both sets. A write that is in both counts twice.
    pub(super) fn combine(self, other: Self) -> Self {
        Self {
            counts: std::array::from_fn(|class| self.counts[class] + other.counts[class]),
            checksums: std::array::from_fn(|class| {
                self.checksums[class].wrapping_add(other.checksums[class])
            }),
        }
    }

    /// Returns the writes of one class, or `None` if there are none.
    pub(super) fn select_class(self, class: usize) -> Option<Self> {
        let mut set = Self::default();
        (set.counts[class], set.checksums[class]) = (self.counts[class], self.checksums[class]);
        (self.counts[class] > 0).then_some(set)
    }
}
