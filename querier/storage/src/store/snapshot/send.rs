//! Streams a snapshot of a shard, for a joining replica or a backup. [`Store::install`] consumes the stream.
//!
//! The stream is a sequence of items: retention class names, the shard's state rows, the key-value pairs of
//! its generations, and the committed WAL entries after its base. Replicas share the objects in cold storage, so
//! only a backup includes them. The store keeps the data that an open stream needs. If the entire shard is
//! removed, the stream ends with an error.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::Writer;
use tricord_model::{Seq, ShardId};
use xxhash_rust::xxh3::xxh3_64;

use crate::manifest::{ARCHIVE_CLASS, ManifestEntry, decode_manifest_entry, encode_manifest_entry};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::store_core::locks::ShardPin;
use crate::{ColdBackupOptions, Error, Store, WalPosition, keys};

/// A shard snapshot as chunks of at most 1 MiB. Chunk boundaries have no meaning.
pub type SnapshotChunks = Box<dyn Iterator<Item = Result<Vec<u8>, Error>> + Send>;

const CHUNK_BYTES: usize = 1 << 20;

/// The kind of an item in a snapshot stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum ItemKind {
    State = 1,
    Index = 2,
    Data = 3,
    Entry = 4,
    /// Maps a retention class number in keys to the name of the class.
    Class = 5,
    /// A file of an object in cold storage. Only backups have these items.
    ColdFile = 6,
}

impl ItemKind {
    pub(super) fn from_tag(tag: u8) -> Option<Self> {
        [Self::State, Self::Index, Self::Data, Self::Entry, Self::Class, Self::ColdFile]
            .into_iter()
            .find(|item| *item as u8 == tag)
    }
}

pub(super) fn encode_item(out: &mut Vec<u8>, item: ItemKind, key: &[u8], value: &[u8]) {
    out.push(item as u8);
    let out = &mut Writer::new(out);
    out.bytes(key);
    out.bytes(value);
}

/// Returns the numbers of the retention classes in which a shard has data, except the default class.
fn non_default_classes(shard: &Shard) -> BTreeSet<u8> {
    shard.manifest.values().flatten().map(|entry| entry.class).filter(|class| *class > 0).collect()
}

/// An iterator over the chunks of a snapshot.
struct SnapshotSender {
    core: Arc<StoreCore>,
    /// Keeps the remaining windows and WAL entries.
    pin: Option<Arc<ShardPin>>,
    /// Keeps the generations that compactions replace in the meantime.
    read_guard: Option<Arc<()>>,
    /// The shard's handle when the snapshot began. A shard is unregistered before its data is removed, so a
    /// read was complete if this handle is still registered afterward.
    handle: Arc<ShardHandle>,
    buffer: Vec<u8>,
    /// The key ranges that remain to be sent: item kind, next key and end key.
    ranges: VecDeque<(ItemKind, Vec<u8>, Vec<u8>)>,
    /// The segments of cold generations that remain to be sent.
    cold_files: VecDeque<(i64, ManifestEntry, u64)>,
    cold_options: ColdBackupOptions,
    /// The WAL entries in `(after, last]` remain to be sent.
    after: Seq,
    last: Seq,
}

impl Store {
    /// Takes a snapshot of a shard's committed state. Returns its end position and the chunks to pass to
    /// [`Store::install`] on another node.
    ///
    /// # Errors
    /// [`Error::UnknownShard`] or an I/O error. The chunks can also be errors, such as [`Error::Removed`] if
    /// the shard is dropped or replaced before the last chunk is read.
    pub fn snapshot(&self, shard: ShardId) -> Result<(WalPosition, SnapshotChunks), Error> {
        self.take_snapshot(shard, None)
    }

    /// Like [`Store::snapshot`], but includes the files of the shard's objects in cold storage, for
    /// [`Store::install_backup`].
    ///
    /// # Errors
    /// Same as [`Store::snapshot`]. A chunk is [`Error::Cold`] if a file cannot be read.
    pub fn snapshot_for_backup(
        &self,
        shard: ShardId,
        cold_options: ColdBackupOptions,
    ) -> Result<(WalPosition, SnapshotChunks), Error> {
        self.take_snapshot(shard, Some(cold_options))
    }

    fn take_snapshot(
        &self,
        shard: ShardId,
        cold_options: Option<ColdBackupOptions>,
    ) -> Result<(WalPosition, SnapshotChunks), Error> {
        let core = &self.core;
        let _flush_guard = core.locks.flush();
        let _rows_guard = core.state_rows.lock();
        // Shard removal takes the same locks, so this handle matches the rows that are read below.
        let handle = core.handle(shard)?;
        let pin = core.locks.pin(shard, i64::MIN);
        let read_guard = Some(self.compactor.read_guard());

        let mut ranges = VecDeque::new();
        let mut cold_files = VecDeque::new();
        let mut buffer = Vec::new();
        let (position, base) = {
            let state = handle.state.read();
            state.check_not_fenced()?;
            // Do not propagate lost or unreadable data to another replica.
            core.corruptions.shard_error(shard).map_or(Ok(()), Err)?;

            let seq = state.committed.get().min(state.applied.seq).max(state.base.seq);
            for class in non_default_classes(&state) {
                let name = core.classes.name(class).unwrap_or_default();
                encode_item(&mut buffer, ItemKind::Class, &[class], name.as_bytes());
            }

            for (window_ms, manifest) in &state.manifest {
                for entry in manifest {
                    let generation = entry.generation(*window_ms);
                    let prefix = keys::shard(generation, shard);
                    ranges.push_back((ItemKind::Index, prefix.clone(), keys::prefix_end(&prefix)));
                    ranges.push_back((ItemKind::Data, prefix.clone(), keys::prefix_end(&prefix)));
                    let key = keys::manifest_entry(generation, shard);
                    ranges.push_back((ItemKind::Data, key.clone(), keys::prefix_end(&key)));
                    if let Some(object) = entry.cold.filter(|_| cold_options.is_some()) {
                        cold_files
                            .extend((0..object.segment_count()).map(|segment| (*window_ms, *entry, segment)));
                    }
                }
            }

            let epoch = core.wal_epoch_at(shard, seq).unwrap_or(state.base.epoch);
            (WalPosition { seq, epoch }, state.base)
        };

        let prefix = keys::state(shard);
        let rows =
            core.rocks.scan::<Error>(keys::STATE, &prefix, &keys::prefix_end(&prefix), &mut |key, value| {
                encode_item(&mut buffer, ItemKind::State, key, value);
                Ok(true)
            });
        core.state_rows.health.observe(rows)?;

        pin.release_wal_through(base.seq);
        let sender = SnapshotSender {
            core: Arc::clone(core),
            pin: Some(pin),
            read_guard,
            handle,
            buffer,
            ranges,
            cold_files,
            cold_options: cold_options.unwrap_or_default(),
            after: base.seq,
            last: position.seq,
        };
        Ok((position, Box::new(sender)))
    }

    /// Returns the committed entries in `(after, through]`. Appended to a snapshot that ends at `after`, they
    /// form a snapshot that ends at the returned position. Returns `None` if the WAL no longer has them.
    ///
    /// # Errors
    /// Same as [`Store::snapshot`].
    pub fn snapshot_tail(
        &self,
        shard: ShardId,
        after: Seq,
        through: Seq,
    ) -> Result<Option<(WalPosition, SnapshotChunks)>, Error> {
        let core = Arc::clone(&self.core);
        let handle = self.core.handle(shard)?;
        let pin = self.pin_wal(shard);
        pin.release_wal_through(after);
        let is_readable = through <= self.committed(shard) && self.entries(shard, after, 1)?.is_some();
        let Some(epoch) = core.wal_epoch_at(shard, through).filter(|_| is_readable) else { return Ok(None) };

        let (buffer, ranges, cold_files, cold_options) = Default::default();
        let sender = SnapshotSender {
            core,
            pin: Some(pin),
            read_guard: None,
            handle,
            buffer,
            ranges,
            cold_files,
            cold_options,
            after,
            last: through,
        };
        Ok(Some((WalPosition { seq: through, epoch }, Box::new(sender))))
    }

    /// Keeps a shard's WAL entries until the pin releases them or is dropped. A pin that is created before a
    /// snapshot is taken covers all entries after that snapshot.
    #[must_use]
    pub fn pin_wal(&self, shard: ShardId) -> Arc<ShardPin> {
        self.core.locks.pin(shard, i64::MAX)
    }

    /// Estimates the size of a shard's snapshot from the disk space of its generations.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn estimate_snapshot_bytes(&self, shard: ShardId) -> Result<u64, Error> {
        let handle = self.core.handle(shard)?;
        let mut prefixes = Vec::new();
        for (window_ms, manifest) in &handle.state.read().manifest {
            prefixes.extend(manifest.iter().map(|entry| keys::shard(entry.generation(*window_ms), shard)));
        }

        let mut bytes = 0;
        for prefix in prefixes {
            for family in [keys::INDEX, keys::DATA] {
                bytes += self.core.rocks.range_bytes(family, &prefix, &keys::prefix_end(&prefix))?;
            }
        }
        Ok(bytes)
    }

    /// Returns the retention classes in which a shard has data, except the built-in classes.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn shard_classes(&self, shard: ShardId) -> Result<Vec<String>, Error> {
        let handle = self.core.handle(shard)?;
        let classes = non_default_classes(&handle.state.read()).into_iter();
        let classes = classes.filter(|class| *class != ARCHIVE_CLASS);
        Ok(classes.map(|class| self.core.classes.name(class).unwrap_or_default().to_owned()).collect())
    }

    /// Returns the window length in milliseconds, which the receiver of a snapshot must share.
    #[must_use]
    pub fn window_ms(&self) -> i64 {
        self.core.config.window_ms
    }

    /// Returns the configured retention classes, except the default class.
    #[must_use]
    pub fn classes(&self) -> Vec<String> {
        self.core.config.retention.classes().iter().skip(1).map(|class| class.name.clone()).collect()
    }
}

/// If the pair is a manifest entry whose `deletes_applied_through` is after `last`, returns its value with
/// that field lowered to `last`. The receiver does not have the later deletes, and may reuse their sequence
/// numbers for other deletes.
fn manifest_entry_as_of(last: Seq, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let generation = keys::parse_manifest_entry(key).and_then(|_| keys::parse_generation(key));
    let Some(generation) = generation else { return Ok(None) };
    let (mut entry, replaced) = decode_manifest_entry(generation, value)?;
    if entry.deletes_applied_through <= last {
        return Ok(None);
    }
    entry.deletes_applied_through = last;
    Ok(Some(encode_manifest_entry(&entry, &replaced)))
}

impl SnapshotSender {
    /// Checks that the shard was neither removed nor found corrupt, which means that all reads so far were
    /// complete.
    fn check_shard_intact(&self) -> Result<(), Error> {
        let core = &self.core;
        let shard = self.handle.id;
        if !core.is_registered(&self.handle) {
            let from = "its start".to_owned();
            let until = "its end".to_owned();
            return Err(Error::Removed { shard, from, until });
        }
        // A scan silently skips a generation that was lost during the transfer.
        core.corruptions.shard_error(shard).map_or(Ok(()), Err)
    }

    /// Appends the next file of a cold generation to the buffer. Returns `false` if there is none.
    fn add_cold_file(&mut self) -> Result<bool, Error> {
        let Some((day_ms, entry, segment)) = self.cold_files.pop_front() else { return Ok(false) };
        if let Some(path) = self.core.cold_context().path(self.handle.id, day_ms, &entry) {
            let name = path.segment_name(segment);
            let file = if self.cold_options.known_files.contains(&xxh3_64(name.as_bytes())) {
                Bytes::new()
            } else {
                match path.read_segment(&*self.core.cold()?.bucket, segment) {
                    Err(error) if self.cold_options.skip_unreadable => {
                        tracing::warn!(file = %name, %error, "omitting an unreadable cold file from a backup");
                        Bytes::new()
                    }
                    result => result?,
                }
            };
            encode_item(&mut self.buffer, ItemKind::ColdFile, name.as_bytes(), &file);
        }
        Ok(true)
    }

    /// Appends the next items to the buffer. Returns `false` at the end of the snapshot.
    fn fill_buffer(&mut self) -> Result<bool, Error> {
        let core = &self.core;
        if let Some((item, from, to)) = self.ranges.pop_front() {
            // The ranges are ordered by window.
            if let (Some(pin), Some(generation)) = (&self.pin, keys::parse_generation(&from)) {
                pin.release_windows_before(generation.window_ms);
            }

            let family = if item == ItemKind::Index { keys::INDEX } else { keys::DATA };
            let buffer = &mut self.buffer;
            let mut resume_key = None;
            let last = self.last;
            let result = core.rocks.scan::<Error>(family, &from, &to, &mut |key, value| {
                if buffer.len() >= CHUNK_BYTES {
                    resume_key = Some(key.to_vec());
                    return Ok(false);
                }
                match manifest_entry_as_of(last, key, value)? {
                    Some(rewritten) => encode_item(buffer, item, key, &rewritten),
                    None => encode_item(buffer, item, key, value),
                }
                Ok(true)
            });

            self.check_shard_intact()?;
            result?;
            if let Some(key) = resume_key {
                self.ranges.push_front((item, key, to));
            }
            return Ok(true);
        }

        if self.after >= self.last {
            self.check_shard_intact()?;
            // Downloads can take hours, and need no local data.
            self.pin = None;
            drop(self.read_guard.take());
            return self.add_cold_file();
        }

        let result = core.wal()?.entries(self.handle.id, self.after, CHUNK_BYTES);
        self.check_shard_intact()?;
        let entries = result?.ok_or_else(|| Error::corrupt("WAL was trimmed during a snapshot"))?;
        for entry in entries.iter().take_while(|entry| entry.seq <= self.last) {
            let mut key = Vec::new();
            let out = &mut Writer::new(&mut key);
            out.u64(entry.seq.0);
            out.u64(entry.epoch.0);
            encode_item(&mut self.buffer, ItemKind::Entry, &key, &entry.payload);
        }

        match entries.last() {
            Some(last) => self.after = last.seq,
            None => return Err(Error::corrupt("committed entries are missing from the WAL")),
        }
        Ok(true)
    }
}

impl Iterator for SnapshotSender {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.buffer.len() < CHUNK_BYTES {
            match self.fill_buffer() {
                Ok(true) => {}
                Ok(false) if self.buffer.is_empty() => return None,
                Ok(false) => return Some(Ok(std::mem::take(&mut self.buffer))),
                Err(error) => return Some(Err(error)),
            }
        }
        let rest = self.buffer.split_off(CHUNK_BYTES);
        Some(Ok(std::mem::replace(&mut self.buffer, rest)))
    }
}
