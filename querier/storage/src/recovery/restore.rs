//! Restores the shards at startup from state rows, manifest entries, the ledger and the WAL index.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tricord_model::{Seq, ShardId};

use super::drop_corrupt_files::fence_lost;
use super::lost_files::{self, LostFiles, went_along};
use super::manifest_copy::{Account, ManifestCopy};
use crate::error::Error;
use crate::replay::fence_rows;
use crate::shard::Shard;
use crate::shard::handle::{ShardHandle, Unread};
use crate::shard::state::{Meta, StoredShard, stored_shards};
use crate::store_core::StoreCore;
use crate::wal::Opened;
use crate::window::compact::obsolete::remove_parts;
use crate::window::keys::{self, Generation};
use crate::window::manifest::{Manifest, Next, generations_of, walk};

/// Creates the shards from their rows and manifest entries and sets their WAL bases. Fences data that the
/// ledger lists but that is missing from RocksDB. Returns the shards to erase.
pub(crate) fn restore(
    core: &StoreCore,
    opened: &mut Opened,
    manifest_copy: &ManifestCopy,
    lost: &LostFiles,
) -> Result<Vec<ShardId>, Error> {
    let known = manifest_copy.generations();
    let mut manifest = core.read_manifest_with_doubts(&known, &|shard, window_ms, listed| {
        lost.doubts(&keys::manifest_entry(listed.generation(window_ms), shard))
            && !manifest_copy.lists(shard, window_ms, listed)
    })?;
    let stored = stored_shards(&core.rocks, manifest_copy.shards.keys().copied(), &core.rows.health)?;
    let is_void: HashSet<ShardId> =
        stored.iter().filter(|shard| shard.is_void).map(|shard| shard.id).collect();
    let mut used: HashSet<Generation> = manifest.live.values().flat_map(generations_of).collect();
    let (doubtful, strange): (Vec<_>, Vec<_>) = std::mem::take(&mut manifest.doubtful)
        .into_iter()
        .partition(|(shard, ..)| stored.iter().any(|stored| stored.id == *shard));
    // Removed shards whose manifest entries have reappeared.
    let mut void: BTreeSet<ShardId> = strange.into_iter().map(|(shard, ..)| shard).collect();
    for (shard, window_ms, listed) in manifest_copy.missing(&manifest).into_iter().chain(doubtful) {
        if !is_void.contains(&shard) {
            let span_ms = core.config.window_ms.saturating_mul(i64::from(listed.windows));
            core.damages.lose(shard, window_ms, listed, span_ms);
            used.insert(listed.generation(window_ms));
            // Never reuse the number of a lost generation.
            core.generations.note(window_ms, listed.number);
        }
    }
    let Manifest { live: mut manifest, replaced, .. } = manifest;
    let classes: BTreeSet<u8> =
        manifest.values().flat_map(BTreeMap::values).flatten().map(|listed| listed.class).collect();
    classes.into_iter().try_for_each(|class| core.classes.check(class))?;
    remove_parts(core, &replaced, &used)?;
    let bare = remove_orphans(core, &used, &known)?;
    let mut room = lost_files::MOST_READ;
    for (shard, of_shard) in manifest.iter_mut().filter(|(shard, _)| !is_void.contains(shard)) {
        // A generation without an index would silently read as empty.
        fence_lost(core, *shard, of_shard, |shard, of, listed| {
            bare.contains(&of) || went_along(core, lost, shard, (of.window_ms, *listed), &mut room)
        });
    }
    let mut handles = BTreeMap::new();
    for stored in stored {
        let (id, account) = (stored.id, manifest_copy.shards.get(&stored.id));
        let of_shard = manifest.remove(&id).unwrap_or_default();
        if stored.is_void {
            tracing::warn!(shard = id.0, "a copy of the shard was not complete: it is removed");
            void.insert(id);
            continue;
        }
        let (mut shard, has_rows) = load_shard(core, stored, account, opened)?;
        let through = of_shard.values().flatten().map(|listed| listed.through).max().unwrap_or(Seq(0));
        shard.manifest = of_shard;
        // Only committed entries are flushed.
        shard.committed = shard.committed.max(through);
        opened.set_base(id, shard.base)?;
        let account = account.filter(|account| account.last > opened.last(id));
        if let Some(Account { last, .. }) = account {
            return Err(Error::corrupt(format!(
                "the log of shard {id} ends at entry {}, and entry {last} had been stored: restore the log, or give \
                 this node a new data directory so that its shards are copied again",
                opened.last(id)
            )));
        }
        let (through, bytes) = opened.unread(id, shard.base.seq);
        handles.insert(id, ShardHandle::unread(shard, Unread { has_rows, through, bytes }));
    }
    for shard in opened.shards() {
        if !handles.contains_key(&shard) {
            opened.forget(shard);
        }
    }
    void.extend(manifest.into_keys());
    core.shards.restore(handles);
    Ok(void.into_iter().collect())
}

/// Loads a shard without its generations. Fences it if its rows are unreadable, or are older than the ledger
/// and the WAL does not cover the gap. The flag is true if the rows other than the meta row are left for the
/// replay, which is safe when their corruption could not affect startup.
fn load_shard(
    core: &StoreCore,
    stored: StoredShard,
    account: Option<&Account>,
    opened: &Opened,
) -> Result<(Shard, bool), Error> {
    let id = stored.id;
    let read = core.rows.health.note(stored.meta);
    // Take the highest epoch and WAL base that any source records.
    let row = read.as_ref().copied().unwrap_or_default();
    let known = account.cloned().unwrap_or_default();
    let epoch = row.epoch.max(known.epoch).max(opened.last_epoch(id));
    let base = if row.base.seq < known.base.seq { known.base } else { row.base };
    let loaded = read.and_then(|meta| {
        let meta = Meta { epoch, ..meta };
        if meta.base.seq < known.base.seq && !opened.reaches_back_to(id, meta.base.seq) {
            let (found, base) = (meta.base.seq, known.base.seq);
            let why =
                format!("the rows of shard {id} are those of entry {found}, and had been of entry {base}");
            return Err(Error::corrupt(why));
        }
        match account.is_some() && meta.base == base {
            true => Ok((core.rows.without_rows(id, meta), true)),
            false => Ok((core.rows.load(id, meta)?, false)),
        }
    });
    match loaded {
        Err(error) if error.is_damage() && account.is_none() => Err(unknown(id, &error)),
        Err(error) if error.is_damage() => {
            let mut shard = Shard::new(id, base, epoch, core.config.window_ms);
            fence_rows(core, &mut shard, error);
            Ok((shard, false))
        }
        loaded => loaded,
    }
}

/// Deletes indexes whose data was never ingested. Returns the generations in `used` that have no index.
fn remove_orphans(
    core: &StoreCore,
    used: &HashSet<Generation>,
    known: &BTreeSet<Vec<u8>>,
) -> Result<HashSet<Generation>, Error> {
    let (mut orphans, mut bare) = (Vec::new(), used.clone());
    walk(&core.rocks, keys::INDEX, known, &mut |of, _, _| {
        bare.remove(&of);
        if !used.contains(&of) {
            orphans.push(of);
        }
        Ok(Next::Generation)
    })?;
    for of in orphans {
        let prefix = keys::generation(of);
        core.rocks.delete_range(keys::INDEX, &prefix, &keys::after(&prefix))?;
    }
    // An unreadable index counts as present: reading it reports the corruption.
    let is_there = |of: &Generation| -> Result<bool, Error> {
        let prefix = keys::generation(*of);
        let cursor = core.rocks.cursor(keys::INDEX, &prefix, &keys::after(&prefix))?;
        Ok(cursor.item().is_some() || cursor.status().is_err())
    };
    let mut without = HashSet::new();
    for of in bare {
        if !is_there(&of)? {
            without.insert(of);
        }
    }
    Ok(without)
}

/// The startup error for a shard whose rows are unreadable and that the ledger does not list.
fn unknown(shard: ShardId, error: &Error) -> Error {
    Error::corrupt(format!(
        "the rows of shard {shard} cannot be read, and the manifest copy does not say what they were ({error}): restore the \
         directory, or give this node a new data directory so that its shards are copied again"
    ))
}
