//! Rows that cannot be read: their family is rewritten without the files that are in the way. RocksDB keeps a damaged
//! file, so that a copy could never be put in place beside it.
//!
//! Rows of shards that are fenced may be left out, as the manifest copy names those shards and has their epochs:
//! without rows they stay fenced. Nothing is guessed of any other shard: as long as rows of one cannot be read, all
//! stays as it is.

use std::collections::BTreeSet;
use std::path::Path;

use tricord_model::ShardId;
use tricord_rocks::Fresh;

use super::guard::{LOST, keep_aside};
use crate::error::Error;
use crate::store_core::StoreCore;
use crate::window::keys::{self, Row};

/// What becomes of a shard's rows.
enum RowRecovery {
    Copied,
    LeftOut,
}

/// Rewrites the `state` column family. The caller holds the flush and row locks and has just written the ledger.
///
/// # Errors
/// [`Error::Corrupt`] where rows of a shard that is not fenced cannot be read; the disk's failure. Nothing has changed
/// then.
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

/// Whether a shard's rows can be had.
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

/// Shards that are not here and have something on disk, which must not be taken for that of a new copy of a shard.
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
        // Nothing is known of any window: then there is none that counts.
        Err(error) if error.is_damage() && known.is_empty() => BTreeSet::new(),
        Err(error) => return Err(error),
    };
    let mut cursor = core.rocks.cursor(keys::STATE, &[], &[0xff; 8])?;
    // It ends where it cannot go on; manifest entries say the rest.
    while let Some(id) = cursor.item().and_then(|(key, _)| key.first_chunk::<4>()).copied() {
        let shard = ShardId(u32::from_be_bytes(id));
        found.insert(shard);
        cursor.seek(&keys::after(&keys::state(shard)));
    }
    found.retain(|shard| core.find(*shard).is_none());
    Ok(found)
}

/// Keeps the files of the family aside, as far as they are there: what is left out may be wanted yet.
fn keep_files(core: &StoreCore, lost: &Path) {
    for (path, _) in core.rocks.paths(keys::STATE).unwrap_or_default() {
        keep_aside(&path, lost);
    }
}

/// What to do where memory has what the disk has not.
const RESTART: &str = "though memory has them: restart this data node, which fences the shard and has it copied again from another replica";
