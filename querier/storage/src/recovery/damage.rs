//! Tracks the generations that are known to be corrupt or lost.
//!
//! A lost generation fences its time range in its shard. A generation with an unreadable block keeps serving
//! the queries that do not need that block. The rest of the store is unaffected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tricord_model::{ShardId, moment};

use crate::Error;
use crate::shard::ManifestEntry;

/// Beyond this limit, corruption is only counted, because a failing disk can produce errors everywhere. Lost
/// generations are always tracked.
const MAX_REMEMBERED: usize = 100_000;

/// Shard, window start in milliseconds, generation number and retention class.
type Place = (ShardId, i64, u32, u8);

/// A corrupt or lost generation of a shard.
struct Damage {
    span_ms: i64,
    /// The manifest entry, if the entire generation is lost.
    lost: Option<ManifestEntry>,
    why: String,
}

/// The known corruption in a store.
#[derive(Default)]
pub(crate) struct Damages {
    known: Mutex<BTreeMap<Place, Damage>>,
    lost: AtomicUsize,
    found: AtomicU64,
    /// Suppresses logging. An offline check reports corruption in its own output.
    is_quiet: bool,
}

/// Corruption statistics for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DamageCounts {
    /// Windows with corrupt or lost data, counted once per shard.
    pub(crate) windows: u64,
    /// Shards that have such windows.
    pub(crate) shards: u64,
    /// Number of times that corruption was detected since startup.
    pub(crate) found: u64,
}

impl Damages {
    /// Creates a registry that does not log.
    pub(crate) fn quiet() -> Self {
        Self { is_quiet: true, ..Self::default() }
    }

    /// Records that part of a generation is unreadable. Returns an error that names the shard and time range.
    pub(crate) fn meet(
        &self,
        shard: ShardId,
        window_ms: i64,
        listed: &ManifestEntry,
        span_ms: i64,
        why: String,
    ) -> Error {
        self.note(
            (shard, window_ms, listed.number, listed.class),
            Damage { span_ms, lost: None, why: why.clone() },
        );
        error(shard, window_ms, span_ms, why)
    }

    /// Records that a generation is lost.
    pub(crate) fn lose(&self, shard: ShardId, window_ms: i64, listed: ManifestEntry, span_ms: i64) {
        let why = format!(
            "it was written out ({}) and RocksDB does not have it any more: its MANIFEST is an older \
             one or was cut, or a sorted file is gone",
            listed.records
        );
        self.note(
            (shard, window_ms, listed.number, listed.class),
            Damage { span_ms, lost: Some(listed), why },
        );
    }

    /// Counts corruption that does not belong to a generation.
    pub(crate) fn count(&self) {
        self.found.fetch_add(1, Ordering::Relaxed);
    }

    fn note(&self, place: Place, damage: Damage) {
        self.found.fetch_add(1, Ordering::Relaxed);
        let (shard, window_ms, generation, _) = place;
        let mut known = self.known.lock();
        match known.get(&place) {
            // A generation that was partly unreadable is now lost entirely.
            Some(before) if before.lost.is_none() && damage.lost.is_some() => {}
            None if damage.lost.is_some() || known.len() < MAX_REMEMBERED => {}
            _ => return,
        }
        let (from, until) = (moment(window_ms), moment(window_ms.saturating_add(damage.span_ms)));
        let why = &damage.why;
        if !self.is_quiet {
            tracing::error!(
                shard = shard.0, from, until, generation, %why,
                "stored data is damaged: queries that need it fail, all others go on. Look at the directory with \
                 `tricord check`, and restore it or let another replica copy the shard here"
            );
        }
        self.lost.fetch_add(usize::from(damage.lost.is_some()), Ordering::Relaxed);
        known.insert(place, damage);
    }

    /// Fails if the shard has lost a generation that overlaps `[from_ms, until_ms]`.
    pub(crate) fn check(&self, shard: ShardId, from_ms: i64, until_ms: i64) -> Result<(), Error> {
        if self.lost.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let known = self.known.lock();
        let overlaps = |window_ms: i64, damage: &Damage| {
            window_ms <= until_ms && window_ms.saturating_add(damage.span_ms) > from_ms
        };
        let mut of_shard = known.range((shard, i64::MIN, 0, 0)..=(shard, until_ms, u32::MAX, u8::MAX));
        match of_shard
            .find(|((_, window_ms, ..), damage)| damage.lost.is_some() && overlaps(*window_ms, damage))
        {
            Some(((_, window_ms, ..), damage)) => {
                Err(error(shard, *window_ms, damage.span_ms, damage.why.clone()))
            }
            None => Ok(()),
        }
    }

    /// Returns whether the shard has a corrupt or lost generation that overlaps `[from_ms, end_ms)`.
    pub(crate) fn touches(&self, shard: ShardId, from_ms: i64, end_ms: i64) -> bool {
        let known = self.known.lock();
        let mut of_shard = known.range((shard, i64::MIN, 0, 0)..(shard, end_ms, 0, 0));
        of_shard.any(|((_, window_ms, ..), damage)| window_ms.saturating_add(damage.span_ms) > from_ms)
    }

    /// Returns the lost generations of a shard.
    pub(crate) fn lost_of(&self, shard: ShardId) -> Vec<(i64, ManifestEntry)> {
        let known = self.known.lock();
        let of_shard = known.range((shard, i64::MIN, 0, 0)..=(shard, i64::MAX, u32::MAX, u8::MAX));
        of_shard.filter_map(|((_, window_ms, ..), damage)| Some((*window_ms, damage.lost?))).collect()
    }

    /// Returns an error that describes the shard's earliest corrupt or lost generation, if it has one.
    pub(crate) fn of_shard(&self, shard: ShardId) -> Option<Error> {
        let known = self.known.lock();
        let mut of_shard = known.range((shard, i64::MIN, 0, 0)..=(shard, i64::MAX, u32::MAX, u8::MAX));
        let ((_, window_ms, ..), damage) = of_shard.next()?;
        Some(error(shard, *window_ms, damage.span_ms, damage.why.clone()))
    }

    /// Clears the records of a shard that was removed or resynced.
    pub(crate) fn forget_shard(&self, shard: ShardId) {
        let _ = self.retain(|(of, ..), _| *of != shard);
    }

    /// Clears the records of a retention class that end at or before `horizon_ms`. Returns whether there were
    /// any.
    pub(crate) fn forget_before(&self, class: u8, kept_from_ms: i64) -> bool {
        self.retain(|(_, window_ms, _, of), damage| {
            *of != class || window_ms.saturating_add(damage.span_ms) > kept_from_ms
        })
    }

    fn retain(&self, stays: impl Fn(&Place, &Damage) -> bool) -> bool {
        let mut known = self.known.lock();
        let before = known.len();
        known.retain(|place, damage| stays(place, damage));
        self.lost.store(known.values().filter(|damage| damage.lost.is_some()).count(), Ordering::Relaxed);
        known.len() < before
    }

    /// Returns the counts for metrics.
    pub(crate) fn counts(&self) -> DamageCounts {
        let known = self.known.lock();
        let windows: BTreeSet<(ShardId, i64)> =
            known.keys().map(|(shard, window_ms, ..)| (*shard, *window_ms)).collect();
        let shards: BTreeSet<ShardId> = windows.iter().map(|(shard, _)| *shard).collect();
        DamageCounts {
            windows: windows.len() as u64,
            shards: shards.len() as u64,
            found: self.found.load(Ordering::Relaxed),
        }
    }
}

fn error(shard: ShardId, window_ms: i64, span_ms: i64, why: String) -> Error {
    Error::Damaged { shard, from: moment(window_ms), until: moment(window_ms.saturating_add(span_ms)), why }
}

#[cfg(test)]
mod tests {
    use tricord_model::Seq;

    use super::*;
    use crate::signal::Records;
    use crate::window::keys::Generation;

    #[test]
    fn what_is_lost_fences_its_time_in_its_shard() {
        let damages = Damages::default();
        let of = Generation { class: 0, window_ms: 1_000, number: 2 };
        let listed = ManifestEntry {
            records: Records::new([7, 0, 0]),
            windows: 2,
            ..ManifestEntry::written_out(of, Seq(5))
        };
        damages.lose(ShardId(1), 1_000, listed, 2_000);
        let _ = damages.meet(ShardId(1), 9_000, &listed, 1_000, "a block".to_owned());
        let fenced = |shard, from, until| damages.check(ShardId(shard), from, until).is_err();
        assert!(fenced(1, 2_999, 5_000) && fenced(1, i64::MIN, 1_000));
        assert!(!fenced(1, 3_000, 20_000) && !fenced(1, 0, 999) && !fenced(0, 0, 9_999));
        assert!(damages.touches(ShardId(1), 9_999, 20_000) && !damages.touches(ShardId(1), 3_000, 9_000));
        assert_eq!(damages.counts(), DamageCounts { windows: 2, shards: 1, found: 2 });
        assert_eq!(damages.lost_of(ShardId(1)), [(1_000, listed)]);
        assert!(!damages.forget_before(1, 9_000) && fenced(1, 0, 9_999), "it is of another class");
        assert!(!damages.forget_before(0, 2_999) && fenced(1, 0, 9_999), "its end is kept");
        assert!(damages.forget_before(0, 3_000));
        assert!(!fenced(1, 0, 9_999) && damages.of_shard(ShardId(1)).is_some());
        damages.forget_shard(ShardId(1));
        assert_eq!(damages.counts().windows, 0);
    }
}
