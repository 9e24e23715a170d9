//! Installs a shard snapshot from another replica or from a backup. The snapshot is staged first, so the flush
//! lock is held only to move its files into RocksDB and to append its WAL entries.

use std::io::{Read, Seek};
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::Reader;
use tricord_model::{Epoch, Seq, ShardId};

use super::stage::{SnapshotOrigin, StagedSnapshot, drain_items};
use crate::cold::entry::{is_tiering_entry, without_objects};
use crate::keys::{self, StateRowKind};
use crate::shard::handle::ShardHandle;
use crate::shard::state::{ShardMeta, encode_meta_row};
use crate::store::span_metrics::restored_payload;
use crate::store_core::StoreCore;
use crate::wal::RecordKind;
use crate::{Error, Store, WalEntry, WalPosition};

/// The size of one append of a snapshot's WAL entries. The writes of other shards wait for one append at most.
const APPEND_BYTES: u64 = 128 << 10;

impl Store {
    /// Replaces a shard with a snapshot that ends at `position`. After a crash during the install, the shard
    /// does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the chunks are not a snapshot of this shard that ends at `position`; any error
    /// from `chunks`; or an I/O error. The shard is then removed.
    pub fn install(
        &self,
        shard: ShardId,
        position: WalPosition,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<(), Error> {
        self.install_snapshot(shard, position, chunks, SnapshotOrigin::Replica)
    }

    /// Like [`Store::install`], but for a backup snapshot that ends at entry `last`. The epochs of the source
    /// cluster are meaningless here, so all restored entries get epoch 0, which no primary uses.
    ///
    /// # Errors
    /// Same as [`Store::install`].
    pub fn install_backup(
        &self,
        shard: ShardId,
        last: Seq,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<(), Error> {
        self.install_snapshot(
            shard,
            WalPosition { seq: last, epoch: Epoch(0) },
            chunks,
            SnapshotOrigin::Backup,
        )
    }

    /// Returns whether a shard holds any data other than self-monitoring data and rule results. Waits for its
    /// WAL replay. A fenced shard counts as having client data.
    #[must_use]
    pub fn has_client_data(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| {
            let state = handle.state.read();
            state.has_client_data || state.corruption.is_some()
        })
    }

    /// Starts receiving a snapshot from another replica. The shard is unchanged until [`Store::install_staged`].
    ///
    /// # Errors
    /// [`Error`] if the disk fails.
    pub fn stage_snapshot(&self, shard: ShardId) -> Result<StagedSnapshot, Error> {
        StagedSnapshot::new(&self.core, shard, SnapshotOrigin::Replica)
    }

    /// Like [`Store::install`], for a snapshot whose chunks are all staged.
    ///
    /// # Errors
    /// Same as [`Store::install`].
    pub fn install_staged(&self, mut staged: StagedSnapshot, position: WalPosition) -> Result<(), Error> {
        let core = &self.core;
        let shard = staged.shard;
        if let Err(error) = staged.finish() {
            return self.drop_shard(shard).and(Err(error));
        }

        let _flush_guard = core.locks.flush();
        let previous_epoch = core.find(shard).map(|handle| handle.state.read().epoch);
        self.recovery.remove_shard(shard)?;
        // Another replica can have a generation with the same manifest entry but different blocks.
        core.cache.invalidate();

        let result = ingest_shard(core, &staged).and_then(|handle| {
            append_entries(core, &staged, &handle)?;
            commit_shard(core, &staged, &handle, position, previous_epoch)
        });
        if result.is_err() {
            self.recovery.remove_shard(shard)?;
            return result;
        }

        // The cluster may rely on this replica as soon as the install returns. State rows can be lost, so
        // record the shard in the ledger too.
        self.ledger.mark_stale();
        self.ledger.write()
    }

    fn install_snapshot(
        &self,
        shard: ShardId,
        position: WalPosition,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
        origin: SnapshotOrigin,
    ) -> Result<(), Error> {
        let staged = StagedSnapshot::new(&self.core, shard, origin).and_then(|mut staged| {
            for chunk in chunks {
                staged.push(&chunk?)?;
            }
            Ok(staged)
        });

        match staged {
            Ok(staged) => self.install_staged(staged, position),
            Err(error) => self.drop_shard(shard).and(Err(error)),
        }
    }
}

/// Moves the files and rows of a snapshot into RocksDB, and registers the shard. The shard is void until
/// [`commit_shard`], so that it is discarded after a crash.
fn ingest_shard(core: &StoreCore, staged: &StagedSnapshot) -> Result<Arc<ShardHandle>, Error> {
    let meta = staged.meta.ok_or_else(|| Error::corrupt("snapshot is missing the shard's meta row"))?;
    core.state_rows.mark_void(staged.shard)?;
    for (window_ms, number) in &staged.highest_numbers {
        core.generations.mark_used(*window_ms, *number);
    }

    // The files can overlap, and RocksDB would put a set of overlapping files into L0.
    for (family, path) in &staged.files {
        core.rocks.ingest(family, std::slice::from_ref(path))?;
    }
    let mut batch = core.rocks.batch();
    staged.rows.iter().for_each(|(key, value)| batch.put(keys::STATE, key, value));
    core.rocks.write(batch, true)?;

    let mut shard = core.state_rows.load(staged.shard, meta)?;
    let mut manifest = core.read_manifest(&staged.generations)?;
    if !staged
        .generations
        .iter()
        .filter_map(|key| keys::parse_generation(key))
        .all(|generation| manifest.is_live(staged.shard, generation))
    {
        return Err(Error::corrupt("cannot read the manifest entries of the snapshot after installing them"));
    }
    shard.manifest = manifest.live.remove(&staged.shard).unwrap_or_default();

    core.wal()?.write_control(RecordKind::Reset, staged.shard, meta.base)?;
    let handle = ShardHandle::new(shard);
    core.shards.insert(Arc::clone(&handle));
    Ok(handle)
}

/// Appends the WAL entries of a snapshot, and waits until they are applied.
fn append_entries(core: &StoreCore, staged: &StagedSnapshot, handle: &ShardHandle) -> Result<(), Error> {
    let read_error = |error: std::io::Error| Error::io("read a snapshot from", staged.dir.path(), &error);
    let mut file = &staged.entries;
    file.rewind().map_err(read_error)?;

    let mut buffer = Vec::new();
    while file.take(APPEND_BYTES).read_to_end(&mut buffer).map_err(read_error)? > 0 {
        let mut entries = Vec::new();
        drain_items(&mut buffer, |_, key, value| {
            entries.push(decode_entry(staged, key, value)?);
            Ok(())
        })?;
        let Some(last_seq) = entries.last().map(|entry| entry.seq) else { continue };

        core.wal()?.append_and_wait(entries)?;
        handle.state.write().registry.totals.discard_replaced(last_seq);
    }
    Ok(())
}

fn decode_entry(staged: &StagedSnapshot, key: &[u8], value: &[u8]) -> Result<WalEntry, Error> {
    let input = &mut Reader::new(key);
    let seq = Seq(input.u64()?);
    let epoch = Epoch(input.u64()?);
    let payload = match staged.origin {
        SnapshotOrigin::Replica => Bytes::copy_from_slice(value),
        SnapshotOrigin::Backup if is_tiering_entry(value) => without_objects(value, seq)?,
        SnapshotOrigin::Backup => restored_payload(Bytes::copy_from_slice(value), epoch),
    };
    Ok(WalEntry { shard: staged.shard, seq, epoch: staged.origin.local_epoch(epoch), payload })
}

/// Checks that the shard ends at `position`, and durably clears its void marker.
fn commit_shard(
    core: &StoreCore,
    staged: &StagedSnapshot,
    handle: &ShardHandle,
    position: WalPosition,
    previous_epoch: Option<Epoch>,
) -> Result<(), Error> {
    let reached = core.wal()?.position(staged.shard);
    if reached != position {
        return Err(Error::corrupt(format!(
            "snapshot ends at entry {} of epoch {}, expected entry {} of epoch {}",
            reached.seq, reached.epoch, position.seq, position.epoch
        )));
    }

    let meta = {
        let mut state = handle.state.write();
        state.epoch = state.epoch.max(previous_epoch.unwrap_or_default());
        state.commit(position.seq);
        ShardMeta::from_shard(&state)
    };

    let mut batch = core.rocks.batch();
    let (key, value) = encode_meta_row(staged.shard, meta);
    batch.put(keys::STATE, &key, &value);
    batch.delete(keys::STATE, &keys::row(staged.shard, StateRowKind::Installing));
    Ok(core.rocks.write(batch, true)?)
}
