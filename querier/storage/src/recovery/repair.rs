//! Repairs the `state` column family by rewriting it without its corrupt files. RocksDB never drops a corrupt
//! file, which would prevent installing a new copy of a shard in its key range.
//!
//! The rows of fenced shards can be omitted: the ledger lists those shards with their epochs, so they stay
//! fenced. If the rows of any other shard are unreadable, nothing is changed.

use std::collections::BTreeSet;
use std::path::Path;

use tricord_model::ShardId;
use tricord_rocks::ColumnFamilyRewrite;

use super::safe_open::{LOST_DIR, quarantine_file};
use crate::error::Error;
use crate::keys::{self, StateRowKind};
use crate::store_core::StoreCore;

enum RowRecovery {
    Copied,
    Omitted,
}

/// Rewrites the `state` column family. The caller holds the flush and row locks and has just written the
/// ledger.
///
/// # Errors
/// [`Error::Corrupt`] if the rows of an unfenced shard are unreadable, or an I/O error. Nothing is changed in
/// either case.
pub(super) fn rewrite_rows(core: &StoreCore) -> Result<(), Error> {
    let mut copied = Vec::new();
    let mut omitted = 0_usize;
    for handle in core.handles() {
        let is_fenced = handle.state.read().corruption.is_some();
        match row_recovery(core, handle.id, is_fenced)? {
            RowRecovery::Copied => copied.push(handle.id),
            RowRecovery::Omitted => omitted += 1,
        }
    }

    let void_ids = void_shards(core)?;
    if omitted > 0 {
        quarantine_state_files(core, &core.config.dir.join(LOST_DIR));
    }

    core.rocks.rewrite_family::<Error>(keys::STATE, &mut |rewrite| {
        copied.iter().try_for_each(|shard| copy_rows(core, *shard, rewrite))?;
        void_ids
            .iter()
            .try_for_each(|shard| Ok(rewrite.put(&keys::row(*shard, StateRowKind::Installing), &[1])?))
    })?;
    core.state_rows.health.mark_repaired();

    tracing::warn!(
        shards = copied.len(),
        omitted,
        "rewrote corrupt shard state rows, omitting the lost rows of fenced shards"
    );
    Ok(())
}

/// Decides whether a shard's rows are copied or omitted.
fn row_recovery(core: &StoreCore, shard: ShardId, is_fenced: bool) -> Result<RowRecovery, Error> {
    let prefix = keys::state(shard);
    let mut has_meta_row = false;
    let scan_result =
        core.rocks.scan::<Error>(keys::STATE, &prefix, &keys::prefix_end(&prefix), &mut |key, _| {
            has_meta_row |= *key == keys::row(shard, StateRowKind::Meta);
            Ok(true)
        });
    match scan_result {
        Ok(()) if has_meta_row => Ok(RowRecovery::Copied),
        Ok(()) if is_fenced => Ok(RowRecovery::Omitted),
        Ok(()) => Err(Error::corrupt(format!("meta row of shard {shard} is missing; {RESTART_ADVICE}"))),
        Err(error) if error.is_corruption() && is_fenced => Ok(RowRecovery::Omitted),
        Err(error) if error.is_corruption() => Err(Error::corrupt(format!(
            "cannot read the state rows of shard {shard} ({error}); {RESTART_ADVICE}"
        ))),
        Err(error) => Err(error),
    }
}

fn copy_rows(core: &StoreCore, shard: ShardId, rewrite: &mut ColumnFamilyRewrite<'_>) -> Result<(), Error> {
    let prefix = keys::state(shard);
    core.rocks.scan::<Error>(keys::STATE, &prefix, &keys::prefix_end(&prefix), &mut |key, row| {
        rewrite.put(key, row)?;
        Ok(true)
    })
}

/// Returns the removed shards that still have data on disk, which must not be mistaken for the data of a new
/// copy.
fn void_shards(core: &StoreCore) -> Result<BTreeSet<ShardId>, Error> {
    let mut generation_prefixes: BTreeSet<Vec<u8>> = BTreeSet::new();
    for handle in core.handles() {
        let mut manifest = core.corruptions.lost_generations(handle.id);
        for (window_ms, entries) in &handle.state.read().manifest {
            manifest.extend(entries.iter().map(|entry| (*window_ms, *entry)));
        }
        generation_prefixes
            .extend(manifest.iter().map(|(window_ms, entry)| keys::generation(entry.generation(*window_ms))));
    }

    let mut shards: BTreeSet<ShardId> = match core.read_manifest(&generation_prefixes) {
        Ok(manifest) => manifest.live.into_keys().collect(),
        // The node knows of no generations, so the unreadable manifest entries cannot belong to a live
        // generation.
        Err(error) if error.is_corruption() && generation_prefixes.is_empty() => BTreeSet::new(),
        Err(error) => return Err(error),
    };

    let mut cursor = core.rocks.cursor(keys::STATE, &[], &[0xff; 8])?;
    // The scan stops at unreadable data. The manifest entries cover the remaining shards.
    while let Some(id) = cursor.item().and_then(|(key, _)| key.first_chunk::<4>()).copied() {
        let shard = ShardId(u32::from_be_bytes(id));
        shards.insert(shard);
        cursor.seek(&keys::prefix_end(&keys::state(shard)));
    }

    shards.retain(|shard| core.find(*shard).is_none());
    Ok(shards)
}

/// Preserves the column family's remaining files in `lost_dir`, in case the omitted rows are needed later.
fn quarantine_state_files(core: &StoreCore, lost_dir: &Path) {
    for (path, _) in core.rocks.file_paths(keys::STATE).unwrap_or_default() {
        quarantine_file(&path, lost_dir);
    }
}

/// The remedy for rows that are intact in memory but lost on disk.
const RESTART_ADVICE: &str = "the state in memory is intact; restart this data node to fence the shard and resync it from \
     another replica";
