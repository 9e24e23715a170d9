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

/// Brings the shards back as rows and manifest entries say, and tells the log where each begins. What the manifest
/// copy expects and is not there is fenced. Answers the shards that are to be erased.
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
    // A shard that was removed, and of which a manifest entry is seen again.
    let mut void: BTreeSet<ShardId> = strange.into_iter().map(|(shard, ..)| shard).collect();
    for (shard, window_ms, listed) in manifest_copy.missing(&manifest).into_iter().chain(doubtful) {
        if !is_void.contains(&shard) {
            let span_ms = core.config.window_ms.saturating_mul(i64::from(listed.windows));
            core.damages.lose(shard, window_ms, listed, span_ms);
            used.insert(listed.generation(window_ms));
            // Its number stays its own.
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
        // A manifest entry without an index answers nothing at all, which must not be taken for what it had.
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
        // Only committed entries are written out.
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

/// A shard as its rows say, without its windows; fenced as a whole where they cannot be read, or are older ones than
/// the manifest copy knows and the log does not make up for it. Also answers whether all rows but its own are still to be
/// read: they can wait where their damage would change nothing that is decided here.
fn load_shard(
    core: &StoreCore,
    stored: StoredShard,
    account: Option<&Account>,
    opened: &Opened,
) -> Result<(Shard, bool), Error> {
    let id = stored.id;
    let read = core.rows.health.note(stored.meta);
    // Whatever says under which epoch it may have answered, and where its log begins.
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

/// Removes indexes whose data never went in. Answers the generations that are used and have no index.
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
    // What is there and cannot be read says so by itself.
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

/// Why a store is not opened of which a shard's rows cannot be read, and nothing else says what it has answered.
fn unknown(shard: ShardId, error: &Error) -> Error {
    Error::corrupt(format!(
        "the rows of shard {shard} cannot be read, and the manifest copy does not say what they were ({error}): restore the \
         directory, or give this node a new data directory so that its shards are copied again"
    ))
}
