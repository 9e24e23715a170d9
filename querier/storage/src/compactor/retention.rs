//! Drops generations that the expiry entries of their shards permit to delete.

use super::Compactor;
use super::purge::generation_end_ms;
use crate::error::Error;
use crate::keys;
use crate::ledger::LedgerWriter;
use crate::manifest::ManifestEntry;
use crate::store_core::StoreCore;

/// Drops expired windows of every retention class, except those that a snapshot has yet to read.
pub(crate) fn apply_retention(compactor: &Compactor, now_ms: i64) -> Result<(), Error> {
    let Compactor { core, ledger, obsolete, .. } = compactor;

    // Dropping the first day of a split month also deletes the month, whose other days may have readers.
    let _flush_guard = core.locks.flush();
    if obsolete.has_month() {
        return Ok(());
    }

    for class in core.classes.numbers() {
        drop_expired(core, ledger, class, now_ms)?;
    }
    Ok(())
}

/// Drops the windows of a class that have expired in all shards, because the shards share the files of a window.
/// The caller holds the flush lock.
fn drop_expired(core: &StoreCore, ledger: &LedgerWriter, class: u8, now_ms: i64) -> Result<(), Error> {
    let class_name = core.classes.name(class).unwrap_or_default();
    let handles = core.handles();

    // A fenced shard receives no entries. It follows the other shards, so that it does not fill the disk.
    let mut cutoffs = Vec::new();
    for handle in &handles {
        let shard = handle.state.read();
        if shard.corruption.is_none() {
            cutoffs.push(core.expiry(&shard, now_ms).decision.class_before_ms(class_name));
        }
    }
    let earliest_cutoff_ms = cutoffs.iter().copied().min().unwrap_or(i64::MIN);
    let latest_cutoff_ms = cutoffs.iter().copied().max().unwrap_or(i64::MIN);

    // Windows that start before `end_ms` are dropped. If a generation has not expired completely, move `end_ms`
    // back to its start, so that the generation and all later windows are kept.
    let pinned_ms = core.locks.first_pinned_window_ms();
    let mut end_ms = latest_cutoff_ms.saturating_sub(core.config.window_ms).saturating_add(1).min(pinned_ms);
    for handle in &handles {
        let shard = handle.state.read();
        let expiry = core.expiry(&shard, now_ms);
        let is_fenced = shard.corruption.is_some();
        let cutoff_ms =
            if is_fenced { earliest_cutoff_ms } else { expiry.decision.class_before_ms(class_name) };

        for (start_ms, manifest) in shard.manifest.range(..end_ms) {
            let is_retained = |entry: &ManifestEntry| {
                // A later write may have been accepted under a longer retention.
                let has_later_writes = !is_fenced && entry.through > expiry.seq;
                has_later_writes || generation_end_ms(core, *start_ms, entry) > cutoff_ms
            };
            if manifest.iter().any(|entry| entry.class == class && is_retained(entry)) {
                end_ms = *start_ms;
                break;
            }
        }
    }

    let mut dropped = 0;
    for handle in &handles {
        let mut shard = handle.state.write();
        let expired = shard.manifest.range_mut(..end_ms);
        let shard_dropped: usize =
            expired.map(|(_, manifest)| manifest.extract_if(.., |entry| entry.class == class).count()).sum();
        if shard_dropped > 0 {
            shard.manifest.retain(|_, manifest| !manifest.is_empty());
            dropped += shard_dropped as u64;

            // A tenant that has moved to a longer retention class could still read the dropped data.
            let applied = shard.applied.seq;
            shard.changes.get_mut().invalidate_all(applied);
        }
    }

    if core.corruptions.remove_expired(class, earliest_cutoff_ms.min(pinned_ms)) || dropped > 0 {
        // Continue on failure, so that a full disk does not prevent freeing space. The stale ledger then
        // lists dropped generations, which is harmless because they have expired.
        if let Err(error) = ledger.write() {
            tracing::warn!(%error, "cannot write the ledger before dropping expired windows");
        }
    }

    if dropped > 0 {
        core.classes.record_dropped(class, dropped);
        let from = keys::window(class, i64::MIN);
        let to = keys::window(class, end_ms);
        // Delete the manifest entries first. A crash in between then leaves an index without manifest
        // entries, which startup removes.
        core.rocks.delete_range(keys::DATA, &from, &to)?;
        core.rocks.delete_range(keys::INDEX, &from, &to)?;
    }
    Ok(())
}
