//! Installs a shard snapshot from another replica or from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::{CodecError, Reader};
use tricord_model::{Epoch, Seq, ShardId};

use super::send::ItemKind;
use crate::cold::entry::{is_tiering_entry, without_objects};
use crate::cold::object::is_segment_of;
use crate::generation::staged_files::StagedFiles;
use crate::keys::{self, GenerationId, StateRowKind};
use crate::manifest::{RetentionClasses, decode_manifest_entry};
use crate::shard::handle::ShardHandle;
use crate::shard::state::{ShardMeta, encode_meta_row, encode_tiering_row, parse_seq, row_reader};
use crate::store::span_metrics::restored_payload;
use crate::store_core::StoreCore;
use crate::wal::RecordKind;
use crate::{Error, Store, WalEntry, WalPosition};

/// Buffered key-value pairs are ingested, and buffered entries are appended, when they reach this size.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
/// A sanity limit on generation numbers. No window has this many, and recovery may have to probe each number.
const MAX_GENERATION: u32 = 1 << 20;
/// The maximum size of an item, so that a corrupt length cannot cause unlimited buffering.
const MAX_ITEM_BYTES: usize = 300 << 20;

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

    fn install_snapshot(
        &self,
        shard: ShardId,
        position: WalPosition,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
        origin: SnapshotOrigin,
    ) -> Result<(), Error> {
        let core = &self.core;
        let _flush_guard = core.locks.flush();
        let previous_epoch = core.find(shard).map(|handle| handle.state.read().epoch);
        self.recovery.remove_shard(shard)?;
        // Another replica can have a generation with the same manifest entry but different blocks.
        core.cache.invalidate();

        let mut installer = SnapshotInstaller::begin(core, shard, origin)?;
        let result = installer.read_chunks(chunks).and_then(|()| installer.finish(position, previous_epoch));
        if result.is_err() {
            drop(installer);
            self.recovery.remove_shard(shard)?;
            return result;
        }

        // The cluster may rely on this replica as soon as the install returns. State rows can be lost, so
        // record the shard in the ledger too.
        self.ledger.mark_stale();
        self.ledger.write()
    }
}

/// The source of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotOrigin {
    /// Another replica of this cluster.
    Replica,
    /// A backup, possibly of another cluster.
    Backup,
}

impl SnapshotOrigin {
    /// Maps an epoch in the snapshot to the epoch that is stored locally.
    fn local_epoch(self, snapshot_epoch: Epoch) -> Epoch {
        match self {
            Self::Replica => snapshot_epoch,
            Self::Backup => Epoch(0),
        }
    }
}

/// The state of a snapshot install in progress.
struct SnapshotInstaller<'a> {
    core: &'a StoreCore,
    shard: ShardId,
    origin: SnapshotOrigin,
    meta: Option<ShardMeta>,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    index: Vec<(Vec<u8>, Vec<u8>)>,
    data: Vec<(Vec<u8>, Vec<u8>)>,
    /// Maps the retention class numbers in the snapshot to the local numbers.
    local_class_ids: BTreeMap<u8, u8>,
    buffered_bytes: usize,
    file_count: u32,
    entries: Vec<WalEntry>,
    /// The key prefixes of the generations received so far.
    generations: BTreeSet<Vec<u8>>,
    handle: Option<Arc<ShardHandle>>,
}

impl<'a> SnapshotInstaller<'a> {
    /// Starts an install. The shard is marked as void until the install finishes, so that it is discarded
    /// after a crash.
    fn begin(core: &'a StoreCore, shard: ShardId, origin: SnapshotOrigin) -> Result<Self, Error> {
        core.state_rows.mark_void(shard)?;
        Ok(Self {
            core,
            shard,
            origin,
            meta: None,
            rows: Vec::new(),
            index: Vec::new(),
            data: Vec::new(),
            local_class_ids: BTreeMap::from([(0, 0)]),
            buffered_bytes: 0,
            file_count: 0,
            entries: Vec::new(),
            generations: BTreeSet::new(),
            handle: None,
        })
    }

    fn read_chunks(&mut self, chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>) -> Result<(), Error> {
        let mut buffer = Vec::new();
        for chunk in chunks {
            buffer.extend_from_slice(&chunk?);
            let mut consumed = 0;
            while let Some((item, key, value, len)) = next_item(&buffer[consumed..])? {
                self.add_item(item, key, value)?;
                consumed += len;
            }
            buffer.drain(..consumed);
            if buffer.len() > MAX_ITEM_BYTES {
                return Err(Error::corrupt(format!(
                    "snapshot item is larger than the limit of {MAX_ITEM_BYTES} bytes"
                )));
            }
        }
        if buffer.is_empty() { Ok(()) } else { Err(Error::corrupt("snapshot is truncated")) }
    }

    fn add_item(&mut self, item: ItemKind, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match item {
            ItemKind::Entry => return self.add_entry(key, value),
            ItemKind::Class => return self.add_class(key, value),
            ItemKind::ColdFile => return self.add_cold_file(key, value),
            ItemKind::State | ItemKind::Index | ItemKind::Data => {}
        }

        let mut pair = (key.to_vec(), value.to_vec());
        if matches!(item, ItemKind::Index | ItemKind::Data) {
            let (class, _) = key.split_first().ok_or_else(|| Error::corrupt("snapshot has an empty key"))?;
            let local_id = self.local_class_ids.get(class);
            pair.0[0] =
                *local_id.ok_or_else(|| Error::corrupt("snapshot uses an undeclared retention class"))?;
        }

        let prefix = keys::state(self.shard);
        match item {
            ItemKind::State if !key.starts_with(&prefix) => {
                return Err(Error::corrupt("snapshot belongs to a different shard"));
            }
            ItemKind::State if *key == keys::row(self.shard, StateRowKind::Meta) => {
                let meta = ShardMeta::decode(value)?;
                let base = WalPosition { epoch: self.origin.local_epoch(meta.base.epoch), ..meta.base };
                let is_internal_only = meta.is_internal_only && self.origin == SnapshotOrigin::Replica;
                self.meta = Some(ShardMeta {
                    epoch: self.origin.local_epoch(meta.epoch),
                    base,
                    is_internal_only,
                    ..meta
                });
            }
            ItemKind::State if *key == keys::row(self.shard, StateRowKind::Installing) => {
                return Err(Error::corrupt("snapshot was taken from a partially installed shard"));
            }
            ItemKind::State
                if self.origin == SnapshotOrigin::Backup
                    && key.starts_with(&keys::row(self.shard, StateRowKind::Tiering)) =>
            {
                let payload = without_objects(row_reader(value)?.rest(), parse_seq(key)?)?;
                self.rows.push((pair.0, encode_tiering_row(&payload)));
            }
            ItemKind::State => self.rows.push(pair),
            ItemKind::Index => {
                self.reserve_generation(&pair.0)?;
                self.index.push(pair);
            }
            ItemKind::Data => {
                if let Some(generation) = self.reserve_generation(&pair.0)?
                    && keys::parse_manifest_entry(&pair.0).is_some()
                {
                    self.generations.insert(keys::generation(generation));
                    if decode_manifest_entry(generation, value)?.0.cold.is_some() {
                        let cold = self.core.cold()?;
                        if self.origin == SnapshotOrigin::Backup {
                            cold.bucket.initialize()?;
                        }
                    }
                }
                self.data.push(pair);
            }
            ItemKind::Entry | ItemKind::Class | ItemKind::ColdFile => {}
        }

        self.buffered_bytes += key.len() + value.len();
        if self.buffered_bytes >= MAX_BUFFERED_BYTES { self.ingest() } else { Ok(()) }
    }

    /// Reserves the generation number in `key` as soon as its first pair arrives, so that it is not allocated
    /// again.
    fn reserve_generation(&self, key: &[u8]) -> Result<Option<GenerationId>, Error> {
        let Some(generation) = keys::parse_generation(key) else { return Ok(None) };
        if generation.number > MAX_GENERATION {
            return Err(Error::corrupt(format!(
                "snapshot has generation number {}, which exceeds the limit of {MAX_GENERATION}",
                generation.number
            )));
        }
        self.core.generations.mark_used(generation.window_ms, generation.number);
        Ok(Some(generation))
    }

    fn add_class(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let name = String::from_utf8_lossy(value);
        let ([number], Some(local_id)) = (key, self.core.classes.number(&name)) else {
            return Err(RetentionClasses::missing_class_error(self.shard, &name));
        };
        self.local_class_ids.insert(*number, local_id);
        Ok(())
    }

    /// Copies a file of a backup into this cluster's cold storage.
    fn add_cold_file(&self, name: &[u8], file: &[u8]) -> Result<(), Error> {
        let name = String::from_utf8_lossy(name);
        if !is_segment_of(self.shard, &name, file) {
            return Err(Error::corrupt(format!("snapshot has an invalid cold storage file {name:?}")));
        }
        Ok(self.core.cold()?.bucket.write(&name, Bytes::copy_from_slice(file))?)
    }

    fn add_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let input = &mut Reader::new(key);
        let seq = Seq(input.u64()?);
        let epoch = Epoch(input.u64()?);
        let payload = match self.origin {
            SnapshotOrigin::Replica => Bytes::copy_from_slice(value),
            SnapshotOrigin::Backup if is_tiering_entry(value) => without_objects(value, seq)?,
            SnapshotOrigin::Backup => restored_payload(Bytes::copy_from_slice(value), epoch),
        };
        self.entries.push(WalEntry {
            shard: self.shard,
            seq,
            epoch: self.origin.local_epoch(epoch),
            payload,
        });
        self.buffered_bytes += value.len();
        if self.buffered_bytes >= MAX_BUFFERED_BYTES { self.append_entries() } else { Ok(()) }
    }

    /// Writes the buffered key-value pairs to RocksDB.
    fn ingest(&mut self) -> Result<(), Error> {
        let dir = self.core.config.staging_dir();
        std::fs::create_dir_all(&dir).map_err(|error| Error::io("create directory", &dir, &error))?;
        for (family, pairs) in [(keys::INDEX, &mut self.index), (keys::DATA, &mut self.data)] {
            if pairs.is_empty() {
                continue;
            }

            self.file_count += 1;
            let path: PathBuf = dir.join(format!("install-{}-{}.sst", self.shard, self.file_count));
            let mut staged = StagedFiles::new(family);
            let mut file = staged.create(&self.core.rocks, &path)?;
            pairs.drain(..).for_each(|(key, value)| file.put(key, value));
            file.compress_if_worthwhile(keys::is_compressible_block);
            file.finish()?;
            staged.ingest(&self.core.rocks)?;
        }

        let mut batch = self.core.rocks.batch();
        self.rows.drain(..).for_each(|(key, value)| batch.put(keys::STATE, &key, &value));
        self.core.rocks.write(batch, true)?;
        self.buffered_bytes = 0;
        Ok(())
    }

    /// Loads and registers the shard on the first call. All items except WAL entries must have arrived.
    fn open_shard(&mut self) -> Result<Arc<ShardHandle>, Error> {
        if let Some(handle) = &self.handle {
            return Ok(Arc::clone(handle));
        }

        self.ingest()?;
        let meta = self.meta.ok_or_else(|| Error::corrupt("snapshot is missing the shard's meta row"))?;
        let mut shard = self.core.state_rows.load(self.shard, meta)?;

        let mut manifest = self.core.read_manifest(&self.generations)?;
        if !self
            .generations
            .iter()
            .filter_map(|key| keys::parse_generation(key))
            .all(|generation| manifest.is_live(self.shard, generation))
        {
            return Err(Error::corrupt(
                "cannot read the manifest entries of the snapshot after installing them",
            ));
        }
        shard.manifest = manifest.live.remove(&self.shard).unwrap_or_default();

        self.core.wal()?.write_control(RecordKind::Reset, self.shard, meta.base)?;
        let handle = ShardHandle::new(shard);
        self.core.shards.insert(Arc::clone(&handle));
        self.handle = Some(Arc::clone(&handle));
        Ok(handle)
    }

    fn append_entries(&mut self) -> Result<(), Error> {
        let handle = self.open_shard()?;
        self.buffered_bytes = 0;
        let entries = std::mem::take(&mut self.entries);
        let Some(last_seq) = entries.last().map(|entry| entry.seq) else { return Ok(()) };

        self.core.wal()?.append_and_wait(entries)?;
        handle.state.write().registry.totals.discard_replaced(last_seq);
        Ok(())
    }

    fn finish(&mut self, position: WalPosition, previous_epoch: Option<Epoch>) -> Result<(), Error> {
        self.append_entries()?;
        let handle = self.open_shard()?;
        let reached = self.core.wal()?.position(self.shard);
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

        let mut batch = self.core.rocks.batch();
        let (key, value) = encode_meta_row(self.shard, meta);
        batch.put(keys::STATE, &key, &value);
        batch.delete(keys::STATE, &keys::row(self.shard, StateRowKind::Installing));
        Ok(self.core.rocks.write(batch, true)?)
    }
}

/// An item's kind, key, value and total encoded length.
type DecodedItem<'a> = (ItemKind, &'a [u8], &'a [u8], usize);

/// Decodes the item at the start of `buffer`. Returns `None` if it is still incomplete.
fn next_item(buffer: &[u8]) -> Result<Option<DecodedItem<'_>>, Error> {
    let input = &mut Reader::new(buffer);
    let decoded = (|| -> Result<_, CodecError> { Ok((input.u8()?, input.bytes()?, input.bytes()?)) })();
    match decoded {
        Ok((tag, key, value)) => {
            let item =
                ItemKind::from_tag(tag).ok_or_else(|| Error::corrupt("snapshot has an unknown item kind"))?;
            Ok(Some((item, key, value, buffer.len() - input.rest().len())))
        }
        Err(CodecError::Truncated) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
