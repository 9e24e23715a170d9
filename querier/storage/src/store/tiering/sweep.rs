//! Deletes a shard's garbage from cold storage, and checks that its objects exist.
//!
//! A file is deleted only on positive evidence: a committed record has superseded it, or its day has expired. The
//! mere absence of a reference is not enough, so a stale or incomplete replica cannot delete live data.

use std::collections::{HashMap, HashSet};

use tricord_model::{Seq, ShardId};
use tricord_replication::{DayContents, TieringStep};

use crate::cold::object::ObjectPath;
use crate::cold::shard_directory;
use crate::manifest::day_len_ms;
use crate::{Error, Store};

/// The result of a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SweepReport {
    /// The files that were deleted.
    pub removed_files: u64,
    /// The objects that the shard refers to but whose files are missing or have the wrong size.
    pub missing_objects: u64,
}

/// The files of a shard that no manifest entry refers to.
#[derive(Default)]
pub(crate) struct GarbageListing {
    /// The name and the freeze of each file that is garbage.
    garbage: Vec<(String, Seq)>,
    /// The freezes of the files that are kept, because the bucket has lost an object of their day.
    kept_freezes: Vec<Seq>,
    missing_objects: u64,
}

impl GarbageListing {
    /// Returns whether a listed file may have data from before the entry `seq`.
    pub(crate) fn has_data_before(&self, seq: Seq) -> bool {
        let freezes = self.garbage.iter().map(|(_, freeze)| freeze);
        freezes.chain(&self.kept_freezes).any(|freeze| *freeze <= seq)
    }
}

impl Store {
    /// Deletes the files that have been garbage for at least `delay_ms`: replaced objects, expired objects and
    /// the remains of interrupted uploads. The delay protects running queries, backups and lagging replicas. It
    /// starts when this process first finds a file to be garbage. If the store requires expiry entries,
    /// `now_ms` only measures the delay, and should come from a monotonic clock.
    ///
    /// # Errors
    /// [`Error::Cold`] if a request fails; [`Error::UnknownShard`]; [`Error`] if the shard is fenced.
    pub fn sweep_cold_storage(
        &self,
        shard: ShardId,
        now_ms: i64,
        delay_ms: i64,
    ) -> Result<SweepReport, Error> {
        let listing = self.list_cold_garbage(shard, now_ms)?;
        let cold = self.core.cold()?;

        let mut report = SweepReport { removed_files: 0, missing_objects: listing.missing_objects };
        let names = listing.garbage.iter().map(|(name, _)| name);
        for name in cold.garbage.update(shard, &names.collect(), now_ms, delay_ms) {
            cold.bucket.remove(&format!("{}/{name}", shard_directory(shard)))?;
            report.removed_files += 1;
        }
        Ok(report)
    }

    /// Compares the files in the bucket with the manifest.
    pub(crate) fn list_cold_garbage(&self, shard: ShardId, now_ms: i64) -> Result<GarbageListing, Error> {
        let core = &self.core;
        let handle = self.core.handle(shard)?;

        // Read the references before the listing, which then includes all of their files.
        let mut live = HashMap::new();
        let mut days = HashMap::<i64, DayContents>::new();
        let mut moving_days = HashSet::new();
        {
            let state = handle.state.read();
            state.check_not_fenced()?;
            // A lost manifest entry would make a live object look superseded.
            core.corruptions.check_not_lost(shard, i64::MIN, i64::MAX)?;

            let frozen_days = state.tiering.iter().map(|(_, entry)| entry.day_ms);
            moving_days.extend(frozen_days.filter(|day_ms| state.tiering_step(*day_ms) != TieringStep::Idle));
            for (day_ms, manifest) in &state.manifest {
                for path in
                    manifest.iter().filter_map(|entry| core.cold_context().path(shard, *day_ms, entry))
                {
                    live.insert(path.object.id, (path, 0));
                    days.insert(*day_ms, state.day_contents(*day_ms));
                }
            }
        }

        let files = core.cold()?.bucket.list(&shard_directory(shard))?;

        let mut unreferenced = Vec::new();
        for file in &files {
            let Some(path) = ObjectPath::parse(shard, &file.name) else { continue };
            match live.get_mut(&path.object.id) {
                // A temporary file, which an interrupted restore can leave in a directory.
                Some(_) if file.name.matches('.').count() > 1 => {}
                Some((_, listed_bytes)) => *listed_bytes += file.bytes,
                None => unreferenced.push((path, &file.name)),
            }
        }

        let mut listing = GarbageListing::default();
        let mut damaged_days = HashSet::new();
        for (path, _) in live.values().filter(|(path, bytes)| *bytes != path.object.stored_bytes()) {
            tracing::error!(shard = shard.0, error = %path.corruption_at(0), "cold storage has lost data");
            listing.missing_objects += 1;
            // An older object of the day may help to recover the data.
            days.remove(&path.day_ms);
            damaged_days.insert(path.day_ms);
        }

        let decision = core.expiry(&handle.state.read(), now_ms).decision;
        let is_garbage = |ObjectPath { day_ms, class, object, .. }: &ObjectPath<'_>| {
            let end_ms = day_ms.saturating_add(day_len_ms(core.config.window_ms));
            // An expired day still moves if a tenant has a longer class. Its new objects are not installed yet.
            let has_expired = end_ms <= decision.class_before_ms(class) && !moving_days.contains(day_ms);
            has_expired || days.get(day_ms).is_some_and(|day| day.supersedes(object.freeze))
        };

        for (path, name) in unreferenced {
            if is_garbage(&path) {
                listing.garbage.push((name.clone(), path.object.freeze));
            } else if damaged_days.contains(&path.day_ms) {
                listing.kept_freezes.push(path.object.freeze);
            }
        }
        Ok(listing)
    }
}
