//! Drops generations that are older than the retention period of their class.

use super::keys;
use crate::error::Error;
use crate::recovery::ledger_writer::LedgerWriter;
use crate::shard::ManifestEntry;
use crate::store_core::StoreCore;

/// Drops expired windows of every retention class, unless a snapshot is being read.
pub(crate) fn apply_retention(core: &StoreCore, ledger: &LedgerWriter, now_ms: i64) -> Result<(), Error> {
    if core.locks.is_pinned() {
        return Ok(());
    }
    let _flush_guard = core.locks.flush();
    for class in core.classes.numbers() {
        if let Some(retention_ms) = core.classes.retention_ms(class) {
            drop_before(core, ledger, class, now_ms.saturating_sub(retention_ms))?;
        }
    }
    Ok(())
}

/// Drops the windows of a class that end before `cutoff_ms`. The caller holds the flush lock.
fn drop_before(core: &StoreCore, ledger: &LedgerWriter, class: u8, cutoff_ms: i64) -> Result<(), Error> {
    let window_len_ms = core.config.window_ms;
    let handles = core.handles();
    // Windows that start before `end_ms` are dropped. If a compacted generation has only partly expired, move
    // `end_ms` back to the start of that generation, so that the generation and all later windows are kept.
    let mut end_ms = cutoff_ms.saturating_sub(window_len_ms).saturating_add(1);
    for handle in &handles {
        for (start_ms, manifest) in handle.state.read().manifest.range(..end_ms) {
            let duration_ms =
                |entry: &ManifestEntry| window_len_ms.saturating_mul(i64::from(entry.window_count));
            let is_retained = |entry: &ManifestEntry| start_ms.saturating_add(duration_ms(entry)) > cutoff_ms;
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
        }
    }

    if core.corruptions.remove_expired(class, cutoff_ms) || dropped > 0 {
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
