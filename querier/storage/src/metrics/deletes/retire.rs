//! Removes tombstones that no longer hide any data.

use std::sync::Arc;

use super::Tombstone;
use crate::Error;
use crate::shard::{ManifestEntry, Shard, put_tombstone};
use crate::store_core::StoreCore;
use crate::window::keys;

impl Shard {
    /// Returns whether a tombstone may still hide data. All older data is on disk after the WAL base has
    /// passed the tombstone. From then on, it is needed until it has been applied to every generation in its
    /// time range.
    ///
    /// The `lost` generations also count, because restoring a file can bring them back.
    fn needs(&self, tombstone: &Tombstone, window_len_ms: i64, lost: &[(i64, ManifestEntry)]) -> bool {
        let hides = |window_ms: i64, listed: &ManifestEntry| {
            let span_ms = window_len_ms.saturating_mul(i64::from(listed.windows));
            tombstone.hides(listed.deleted, window_ms, window_ms.saturating_add(span_ms - 1))
        };
        tombstone.seq > self.base.seq
            || self
                .manifest
                .iter()
                .any(|(window_ms, manifest)| manifest.iter().any(|listed| hides(*window_ms, listed)))
            || lost.iter().any(|(window_ms, listed)| hides(*window_ms, listed))
    }
}

/// Removes tombstones that hide nothing, and pins whose time range is sampled or past retention. Running
/// readers already hold their own references.
pub(crate) fn retire_tombstones(core: &StoreCore, now_ms: i64) -> Result<(), Error> {
    let _no_flush = core.locks.flush();
    let _in_order = core.rows.lock();
    let is_kept = |one: &Tombstone| {
        let keep_ms = core.classes.keep_ms(core.classes.of(&one.tenant));
        keep_ms.is_none_or(|keep_ms| one.deletion.end_ms >= now_ms.saturating_sub(keep_ms))
    };
    for handle in core.handles() {
        let (mut retired, mut emptied) = (Vec::new(), Vec::new());
        {
            let lost = core.damages.lost_of(handle.id);
            let shard = handle.state.read();
            let needed = |one: &&Arc<Tombstone>| {
                shard.needs(one, core.config.window_ms, &lost) || shard.pins_something(one) && is_kept(one)
            };
            let first_ms = shard.first_window();
            for one in shard.tombstones.iter().filter(|one| !needed(one)) {
                // Keep the last sampling tombstone while older traces may exist: it records where sampling
                // resumes.
                let has_older = first_ms.is_some_and(|first_ms| first_ms <= one.deletion.end_ms);
                match has_older && shard.tombstones.is_last_sample(one) {
                    false => retired.push(one.seq),
                    true if one.hides_traces() => emptied.push(one.of_nothing()),
                    true => {}
                }
            }
        }
        if retired.is_empty() && emptied.is_empty() {
            continue;
        }
        let mut batch = core.rocks.batch();
        for seq in &retired {
            batch.delete(keys::STATE, &keys::tombstone_row(handle.id, *seq));
        }
        emptied.iter().for_each(|one| put_tombstone(&mut batch, handle.id, one));
        core.rocks.write(batch, true)?;
        let mut shard = handle.state.write();
        retired.into_iter().for_each(|seq| shard.tombstones.remove(seq));
        emptied.into_iter().for_each(|one| shard.tombstones.insert(Arc::new(one)));
    }
    Ok(())
}
