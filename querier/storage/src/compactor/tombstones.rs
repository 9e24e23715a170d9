//! Removes tombstones that no longer hide any data.

use std::sync::Arc;

use crate::manifest::ManifestEntry;
use crate::shard::{Shard, put_tombstone};
use crate::store_core::StoreCore;
use crate::tombstone::{ScrubStage, Tombstone};
use crate::{Error, keys};

impl Shard {
    /// Returns whether a tombstone may still hide data. It is needed until the WAL base has passed its entry,
    /// which means that all older data is on disk. It is then still needed until it has been applied to every
    /// generation in its time range.
    ///
    /// The `lost` generations also count, because restoring a file can bring them back.
    pub(crate) fn needs_tombstone(
        &self,
        tombstone: &Tombstone,
        window_len_ms: i64,
        lost: &[(i64, ManifestEntry)],
    ) -> bool {
        let hides = |window_ms: i64, entry: &ManifestEntry| {
            let span_ms = window_len_ms.saturating_mul(i64::from(entry.window_count));
            tombstone.may_hide(
                entry.deletes_applied_through,
                window_ms,
                window_ms.saturating_add(span_ms - 1),
            )
        };

        tombstone.seq > self.base.seq
            || self
                .manifest
                .iter()
                .any(|(window_ms, manifest)| manifest.iter().any(|entry| hides(*window_ms, entry)))
            || lost.iter().any(|(window_ms, entry)| hides(*window_ms, entry))
    }
}

/// Removes tombstones that hide nothing, and pins whose time range is sampled or past retention. Running
/// readers already hold their own references.
pub(crate) fn retire_tombstones(core: &StoreCore, now_ms: i64) -> Result<(), Error> {
    let _flush_guard = core.locks.flush();
    let _rows_guard = core.state_rows.lock();

    for handle in core.handles() {
        let mut retired = Vec::new();
        let mut sampling_markers = Vec::new();
        let mut has_deleted_archive = false;
        {
            let lost = core.corruptions.lost_generations(handle.id);
            let shard = handle.state.read();
            let decision = core.expiry(&shard, now_ms).decision;
            let is_within_retention = |tombstone: &Tombstone| {
                let class = core.config.retention.class_for(&tombstone.tenant);
                tombstone.deletion.end_ms >= decision.class_before_ms(&class.name)
            };
            let is_needed = |tombstone: &&Arc<Tombstone>| {
                shard.needs_tombstone(tombstone, core.config.window_ms, &lost)
                    || tombstone.requires_scrub() && tombstone.stage() != ScrubStage::Complete
                    || shard.is_pin_needed(tombstone) && is_within_retention(tombstone)
            };

            // The earlier pins and sampling markers of a deleted tenant leave before its scrub.
            let purged: Vec<_> = shard
                .tombstones
                .iter()
                .filter(|tombstone| {
                    tombstone.deletes_tenant()
                        && !shard.needs_tombstone(tombstone, core.config.window_ms, &lost)
                })
                .collect();

            let first_ms = shard.oldest_window();
            for tombstone in shard.tombstones.iter() {
                if purged
                    .iter()
                    .any(|last| last.seq > tombstone.seq && last.deletes_all_of(&tombstone.tenant))
                {
                    retired.push(tombstone.seq);
                    continue;
                }
                if is_needed(&tombstone) {
                    continue;
                }

                has_deleted_archive |= tombstone.deletes_archive() && !tombstone.requires_scrub();

                // Keep the last sampling tombstone while older traces may exist: it records where sampling
                // resumes.
                let has_older = first_ms.is_some_and(|first_ms| first_ms <= tombstone.deletion.end_ms);
                if !has_older || !shard.tombstones.is_last_sampling(tombstone) {
                    retired.push(tombstone.seq);
                } else if tombstone.hides_traces() {
                    sampling_markers.push(tombstone.to_sampling_marker());
                }
            }
        }
        if retired.is_empty() && sampling_markers.is_empty() {
            continue;
        }

        if has_deleted_archive {
            core.scrub_marker.set()?;
        }

        let mut batch = core.rocks.batch();
        for seq in &retired {
            batch.delete(keys::STATE, &keys::tombstone_row(handle.id, *seq));
        }
        sampling_markers.iter().for_each(|tombstone| put_tombstone(&mut batch, handle.id, tombstone));
        core.rocks.write(batch, true)?;

        let mut shard = handle.state.write();
        retired.into_iter().for_each(|seq| shard.tombstones.remove(seq));
        sampling_markers.into_iter().for_each(|tombstone| shard.tombstones.insert(Arc::new(tombstone)));
    }
    Ok(())
}
