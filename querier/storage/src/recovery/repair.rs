//! Repairs the `state` column family by rewriting it without its corrupt files. RocksDB never drops a corrupt
//! file, which would prevent installing a new copy of a shard in its key range.
//!
//! The rows of fenced shards can be omitted: the ledger lists those shards with their epochs, so they stay
//! fenced. If the rows of any other shard are unreadable, nothing is changed.

use std::collections::BTreeSet;
use std::path::Path;

use tricord_model::ShardId;
use tricord_rocks::Fresh;

use super::guard::{LOST, keep_aside};
use crate::error::Error;
use crate::store_core::StoreCore;
use crate::window::keys::{self, Row};

enum RowRecovery {
    Copied,
    LeftOut,
}

/// Rewrites the `state` column family. The caller holds the flush and row locks and has just written the
/// ledger.
///
/// # Errors
/// [`Error::Corrupt`] if the rows of an unfenced shard are unreadable, or an I/O error. Nothing is changed in
/// either case.
pub(super) fn rewrite_rows(core: &StoreCore) -> Result<(), Error> {
    let mut copied = Vec::new();
    let mut left_out = 0_usize;
    for handle in core.handles() {
        let is_fenced = handle.state.read().damage.is_some();
        match row_recovery(core, handle.id, is_fenced)? {
            RowRecovery::Copied => copied.push(handle.id),
            RowRecovery::LeftOut => left_out += 1,
        }
    }
    let void = void_shards(core)?;
    if left_out > 0 {
        keep_files(core, &core.config.dir.join(LOST));
    }
    core.rocks.renew::<Error>(keys::STATE, &mut |fresh| {
        copied.iter().try_for_each(|shard| copy_rows(core, *shard, fresh))?;
        void.iter().try_for_each(|shard| Ok(fresh.put(&keys::row(*shard, Row::Installing), &[1])?))
    })?;
    core.rows.health.mark_repaired();
    tracing::warn!(
        shards = copied.len(),
        left_out,
        "rows of shards were damaged: they are rewritten, without what is lost of shards that are fenced"
    );
    Ok(())
}

/// Decides whether a shard's rows are copied or omitted.
fn row_recovery(core: &StoreCore, shard: ShardId, is_fenced: bool) -> Result<RowRecovery, Error> {
    let prefix = keys::state(shard);
    let mut has_own = false;
    let read = core.rocks.scan::<Error>(keys::STATE, &prefix, &keys::after(&prefix), &mut |key, _| {
        has_own |= *key == keys::row(shard, Row::Meta);
        Ok(true)
    });
    match read {
        Ok(()) if has_own => Ok(RowRecovery::Copied),
        Ok(()) if is_fenced => Ok(RowRecovery::LeftOut),
        Ok(()) => Err(Error::corrupt(format!("the row of shard {shard} is gone, {RESTART}"))),
        Err(error) if error.is_damage() && is_fenced => Ok(RowRecovery::LeftOut),
        Err(error) if error.is_damage() => {
            Err(Error::corrupt(format!("the rows of shard {shard} cannot be read ({error}), {RESTART}")))
        }
        Err(error) => Err(error),
    }
}

fn copy_rows(core: &StoreCore, shard: ShardId, fresh: &mut Fresh<'_>) -> Result<(), Error> {
    let prefix = keys::state(shard);
    core.rocks.scan::<Error>(keys::STATE, &prefix, &keys::after(&prefix), &mut |key, row| {
        fresh.put(key, row)?;
        Ok(true)
    })
}

/// Returns the removed shards that still have data on disk, which must not be mistaken for the data of a new
/// copy.
fn void_shards(core: &StoreCore) -> Result<BTreeSet<ShardId>, Error> {
    let mut known: BTreeSet<Vec<u8>> = BTreeSet::new();
    for handle in core.handles() {
        let mut manifest = core.damages.lost_of(handle.id);
        for (window_ms, of_window) in &handle.state.read().manifest {
            manifest.extend(of_window.iter().map(|listed| (*window_ms, *listed)));
        }
        known.extend(
            manifest.iter().map(|(window_ms, listed)| keys::generation(listed.generation(*window_ms))),
        );
    }
    let mut found: BTreeSet<ShardId> = match core.read_manifest(&known) {
        Ok(manifest) => manifest.live.into_keys().collect(),
        // No generation is known, so the unreadable entries cannot belong to a live one.
        Err(error) if error.is_damage() && known.is_empty() => BTreeSet::new(),
        Err(error) => return Err(error),
    };
    let mut cursor = core.rocks.cursor(keys::STATE, &[], &[0xff; 8])?;
    // The scan stops at unreadable data. The manifest entries cover the remaining shards.
    while let Some(id) = cursor.item().and_then(|(key, _)| key.first_chunk::<4>()).copied() {
        let shard = ShardId(u32::from_be_bytes(id));
        found.insert(shard);
        cursor.seek(&keys::after(&keys::state(shard)));
    }
    found.retain(|shard| core.find(*shard).is_none());
    Ok(found)
}

/// Preserves the column family's remaining files in `lost_dir`, in case the omitted rows are needed later.
fn keep_files(core: &StoreCore, lost: &Path) {
    for (path, _) in core.rocks.paths(keys::STATE).unwrap_or_default() {
        keep_aside(&path, lost);
    }
}

/// The remedy for rows that are intact in memory but lost on disk.
const RESTART: &str = "though memory has them: restart this data node, which fences the shard and has it copied again from another replica";
