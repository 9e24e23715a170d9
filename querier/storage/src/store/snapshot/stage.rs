//! Converts an incoming shard snapshot to files in the staging directory. Staging takes no lock and leaves the
//! database unchanged, so it can last as long as the transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tempfile::TempDir;
use tricord_model::codec::{CodecError, Reader};
use tricord_model::{Epoch, ShardId};

use super::send::{ItemKind, encode_item};
use crate::cold::entry::without_objects;
use crate::cold::object::is_segment_of;
use crate::keys::{self, GenerationId, StateRowKind};
use crate::manifest::{RetentionClasses, decode_manifest_entry};
use crate::shard::state::{ShardMeta, encode_tiering_row, parse_seq, row_reader};
use crate::store_core::StoreCore;
use crate::{Error, WalPosition};

/// Bounds for the size at which buffered key-value pairs are written to SST files.
const MIN_FILE_BYTES: u64 = 16 << 20;
const MAX_FILE_BYTES: u64 = 64 << 20;
/// A sanity limit on generation numbers. No window has this many, and recovery may have to probe each number.
const MAX_GENERATION: u32 = 1 << 20;
/// The maximum size of an item, so that a corrupt length cannot cause unlimited buffering.
const MAX_ITEM_BYTES: usize = 300 << 20;

/// The source of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotOrigin {
    /// Another replica of this cluster.
    Replica,
    /// A backup, possibly of another cluster.
    Backup,
}

impl SnapshotOrigin {
    /// Maps an epoch in the snapshot to the epoch that is stored locally.
    pub(super) fn local_epoch(self, snapshot_epoch: Epoch) -> Epoch {
        match self {
            Self::Replica => snapshot_epoch,
            Self::Backup => Epoch(0),
        }
    }
}

/// The received part of a shard snapshot, for [`Store::install_staged`](crate::Store::install_staged). Its files
/// are removed on drop, or at the next startup.
pub struct StagedSnapshot {
    core: Arc<StoreCore>,
    pub(super) shard: ShardId,
    pub(super) origin: SnapshotOrigin,
    pub(super) dir: TempDir,
    /// The start of an item whose end has not arrived.
    partial_item: Vec<u8>,
    pub(super) meta: Option<ShardMeta>,
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
    index: Vec<(Vec<u8>, Vec<u8>)>,
    data: Vec<(Vec<u8>, Vec<u8>)>,
    buffered_bytes: usize,
    /// Maps the retention class numbers in the snapshot to the local numbers.
    local_class_ids: BTreeMap<u8, u8>,
    /// The SST files with their column families, in the order of ingestion.
    pub(super) files: Vec<(&'static str, PathBuf)>,
    /// The items with WAL entries, in the encoding of the stream.
    pub(super) entries: File,
    /// The key prefixes of the generations received so far.
    pub(super) generations: BTreeSet<Vec<u8>>,
    /// The highest generation number of each window.
    pub(super) highest_numbers: BTreeMap<i64, u32>,
}

impl StagedSnapshot {
    pub(super) fn new(core: &Arc<StoreCore>, shard: ShardId, origin: SnapshotOrigin) -> Result<Self, Error> {
        let parent = core.config.staging_dir();
        let create_error = |error: std::io::Error| Error::io("create a snapshot in", &parent, &error);
        std::fs::create_dir_all(&parent).map_err(create_error)?;
        let dir = tempfile::tempdir_in(&parent).map_err(create_error)?;
        let entries = tempfile::tempfile_in(dir.path()).map_err(create_error)?;

        Ok(Self {
            core: Arc::clone(core),
            shard,
            origin,
            dir,
            partial_item: Vec::new(),
            meta: None,
            rows: Vec::new(),
            index: Vec::new(),
            data: Vec::new(),
            buffered_bytes: 0,
            local_class_ids: BTreeMap::from([(0, 0)]),
            files: Vec::new(),
            entries,
            generations: BTreeSet::new(),
            highest_numbers: BTreeMap::new(),
        })
    }

    /// Adds the next chunk of the snapshot.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the chunks are not a snapshot of this shard, or an I/O error. The caller must then
    /// drop the snapshot.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), Error> {
        let mut buffer = std::mem::take(&mut self.partial_item);
        buffer.extend_from_slice(chunk);
        drain_items(&mut buffer, |item, key, value| self.add_item(item, key, value))?;
        self.partial_item = buffer;
        Ok(())
    }

    /// Writes the last files, after the last chunk.
    pub(super) fn finish(&mut self) -> Result<(), Error> {
        if !self.partial_item.is_empty() {
            return Err(Error::corrupt("snapshot is truncated"));
        }
        self.write_files()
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
                self.record_generation(&pair.0)?;
                self.index.push(pair);
            }
            ItemKind::Data => {
                if let Some(generation) = self.record_generation(&pair.0)?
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
        let file_bytes = self.core.config.work_buffer_bytes().clamp(MIN_FILE_BYTES, MAX_FILE_BYTES);
        if self.buffered_bytes as u64 >= file_bytes { self.write_files() } else { Ok(()) }
    }

    /// Records the generation number in `key`, which the install reserves.
    fn record_generation(&mut self, key: &[u8]) -> Result<Option<GenerationId>, Error> {
        let Some(generation) = keys::parse_generation(key) else { return Ok(None) };
        if generation.number > MAX_GENERATION {
            return Err(Error::corrupt(format!(
                "snapshot has generation number {}, which exceeds the limit of {MAX_GENERATION}",
                generation.number
            )));
        }
        let highest = self.highest_numbers.entry(generation.window_ms).or_default();
        *highest = generation.number.max(*highest);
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
        let mut encoded = Vec::new();
        encode_item(&mut encoded, ItemKind::Entry, key, value);
        self.entries
            .write_all(&encoded)
            .map_err(|error| Error::io("write a snapshot to", self.dir.path(), &error))
    }

    /// Writes the buffered key-value pairs to SST files.
    fn write_files(&mut self) -> Result<(), Error> {
        for (family, pairs) in [(keys::INDEX, &mut self.index), (keys::DATA, &mut self.data)] {
            if pairs.is_empty() {
                continue;
            }

            let path = self.dir.path().join(format!("{}.sst", self.files.len()));
            let mut file = self.core.rocks.sst_writer(family, &path)?;
            pairs.drain(..).for_each(|(key, value)| file.put(key, value));
            file.compress_if_worthwhile(keys::is_compressible_block);
            file.finish()?;
            self.files.push((family, path));
        }

        self.buffered_bytes = 0;
        Ok(())
    }
}

/// Removes the complete items from the start of `buffer`, and passes each one's kind, key and value to `visit`.
pub(super) fn drain_items(
    buffer: &mut Vec<u8>,
    mut visit: impl FnMut(ItemKind, &[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut consumed = 0;
    while let Some((item, key, value, len)) = next_item(&buffer[consumed..])? {
        visit(item, key, value)?;
        consumed += len;
    }
    buffer.drain(..consumed);

    if buffer.len() > MAX_ITEM_BYTES {
        return Err(Error::corrupt(format!(
            "snapshot item is larger than the limit of {MAX_ITEM_BYTES} bytes"
        )));
    }
    Ok(())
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
