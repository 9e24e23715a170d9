//! Installs a shard snapshot from another replica or from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::{CodecError, Reader as In};
use tricord_model::{Epoch, Seq, ShardId};

use super::send::Item;
use crate::shard::handle::ShardHandle;
use crate::shard::state::{Meta, meta_row};
use crate::store_core::StoreCore;
use crate::traces::restored_payload;
use crate::wal::Kind;
use crate::window::keys::{self, Generation, Row};
use crate::{Entry, Error, Position, Store};

/// Buffered key-value pairs are ingested, and buffered entries are appended, when they reach this size.
const FILE_BYTES: usize = 64 << 20;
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
        position: Position,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<(), Error> {
        self.put_in_place(shard, position, chunks, Origin::Replica)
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
        self.put_in_place(shard, Position { seq: last, epoch: Epoch(0) }, chunks, Origin::Backup)
    }

    /// Returns whether a shard holds any data other than self-monitoring data and rule results. Waits for its
    /// WAL replay. A fenced shard counts as having client data.
    #[must_use]
    pub fn has_client_data(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| {
            let state = handle.state.read();
            state.has_client_data || state.damage.is_some()
        })
    }

    fn put_in_place(
        &self,
        shard: ShardId,
        position: Position,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
        origin: Origin,
    ) -> Result<(), Error> {
        let core = &self.core;
        let _no_flush = core.locks.flush();
        let epoch = core.find(shard).map(|handle| handle.state.read().epoch);
        self.recovery.remove_shard(shard)?;
        let mut installing = Installing::begin(core, shard, origin)?;
        let result = installing.run(chunks).and_then(|()| installing.finish(position, epoch));
        if result.is_err() {
            drop(installing);
            self.recovery.remove_shard(shard)?;
            return result;
        }
        // The cluster may rely on this replica as soon as this returns. State rows can be lost, so record it
        // in the ledger too.
        self.ledger.write_change()
    }
}

/// The source of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// Another replica of this cluster.
    Replica,
    /// A backup, possibly of another cluster.
    Backup,
}

impl Origin {
    /// Maps an epoch in the snapshot to the epoch that is stored locally.
    fn epoch(self, epoch: Epoch) -> Epoch {
        match self {
            Self::Replica => epoch,
            Self::Backup => Epoch(0),
        }
    }
}

/// The state of a snapshot install in progress.
struct Installing<'a> {
    core: &'a StoreCore,
    shard: ShardId,
    origin: Origin,
    meta: Option<Meta>,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    index: Vec<(Vec<u8>, Vec<u8>)>,
    data: Vec<(Vec<u8>, Vec<u8>)>,
    /// Maps the retention class numbers in the snapshot to the local numbers.
    classes: BTreeMap<u8, u8>,
    bytes: usize,
    files: u32,
    entries: Vec<Entry>,
    /// The key prefixes of the generations received so far.
    generations: BTreeSet<Vec<u8>>,
    handle: Option<Arc<ShardHandle>>,
}

impl<'a> Installing<'a> {
    /// Marks the shard as void until the install finishes.
    fn begin(core: &'a StoreCore, shard: ShardId, origin: Origin) -> Result<Self, Error> {
        core.rows.make_void(shard)?;
        Ok(Self {
            core,
            shard,
            origin,
            meta: None,
            rows: Vec::new(),
            index: Vec::new(),
            data: Vec::new(),
            classes: BTreeMap::from([(0, 0)]),
            bytes: 0,
            files: 0,
            entries: Vec::new(),
            generations: BTreeSet::new(),
            handle: None,
        })
    }

    fn run(&mut self, chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>) -> Result<(), Error> {
        let mut buffer = Vec::new();
        for chunk in chunks {
            buffer.extend_from_slice(&chunk?);
            let mut used = 0;
            while let Some((item, key, value, len)) = next_item(&buffer[used..])? {
                self.take(item, key, value)?;
                used += len;
            }
            buffer.drain(..used);
            if buffer.len() > MAX_ITEM_BYTES {
                return Err(Error::corrupt("a snapshot has an impossible item"));
            }
        }
        if buffer.is_empty() { Ok(()) } else { Err(Error::corrupt("a snapshot is cut off")) }
    }

    fn take(&mut self, item: Item, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match item {
            Item::Entry => return self.take_entry(key, value),
            Item::Class => return self.take_class(key, value),
            Item::State | Item::Index | Item::Data => {}
        }
        let mut pair = (key.to_vec(), value.to_vec());
        if matches!(item, Item::Index | Item::Data) {
            let (class, _) =
                key.split_first().ok_or_else(|| Error::corrupt("a snapshot has an empty key"))?;
            let here = self.classes.get(class);
            pair.0[0] = *here.ok_or_else(|| Error::corrupt("a snapshot does not name a retention class"))?;
        }
        let prefix = keys::state(self.shard);
        match item {
            Item::State if !key.starts_with(&prefix) => {
                return Err(Error::corrupt("a snapshot is of another shard"));
            }
            Item::State if *key == keys::row(self.shard, Row::Meta) => {
                let meta = Meta::decode(value)?;
                let base = Position { epoch: self.origin.epoch(meta.base.epoch), ..meta.base };
                let is_internal_only = meta.is_internal_only && self.origin == Origin::Replica;
                self.meta =
                    Some(Meta { epoch: self.origin.epoch(meta.epoch), base, is_internal_only, ..meta });
            }
            Item::State if *key == keys::row(self.shard, Row::Installing) => {
                return Err(Error::corrupt("a snapshot is of a shard that is not complete"));
            }
            Item::State => self.rows.push(pair),
            Item::Index => {
                self.raise_generation(&pair.0)?;
                self.index.push(pair);
            }
            Item::Data => {
                if let Some(of) = self.raise_generation(&pair.0)?
                    && keys::parse_manifest_entry(&pair.0).is_some()
                {
                    self.generations.insert(keys::generation(of));
                }
                self.data.push(pair);
            }
            Item::Entry | Item::Class => {}
        }
        self.bytes += key.len() + value.len();
        if self.bytes >= FILE_BYTES { self.ingest() } else { Ok(()) }
    }

    /// Reserves the generation number in `key` as soon as its first pair arrives, so that it is not allocated
    /// again.
    fn raise_generation(&self, key: &[u8]) -> Result<Option<Generation>, Error> {
        let Some(of) = keys::parse_generation(key) else { return Ok(None) };
        if of.number > MAX_GENERATION {
            return Err(Error::corrupt("a snapshot has an impossible generation"));
        }
        self.core.generations.note(of.window_ms, of.number);
        Ok(Some(of))
    }

    fn take_class(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let name = String::from_utf8_lossy(value);
        let ([number], Some(here)) = (key, self.core.classes.number(&name)) else {
            return Err(Error::Invalid(format!(
                "shard {} has data of retention class {name:?}, which retention_classes lacks on this node: give all \
                 data nodes the same",
                self.shard
            )));
        };
        self.classes.insert(*number, here);
        Ok(())
    }

    fn take_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let input = &mut In::new(key);
        let (seq, epoch) = (Seq(input.u64()?), Epoch(input.u64()?));
        let payload = match self.origin {
            Origin::Replica => Bytes::copy_from_slice(value),
            Origin::Backup => restored_payload(Bytes::copy_from_slice(value), epoch),
        };
        self.entries.push(Entry { shard: self.shard, seq, epoch: self.origin.epoch(epoch), payload });
        self.bytes += value.len();
        if self.bytes >= FILE_BYTES { self.append() } else { Ok(()) }
    }

    /// Writes the buffered key-value pairs to RocksDB.
    fn ingest(&mut self) -> Result<(), Error> {
        let dir = self.core.staging();
        std::fs::create_dir_all(&dir).map_err(|error| Error::io("make directory", &dir, &error))?;
        for (family, pairs) in [(keys::INDEX, &mut self.index), (keys::DATA, &mut self.data)] {
            if pairs.is_empty() {
                continue;
            }
            self.files += 1;
            let path: PathBuf = dir.join(format!("install-{}-{}.sst", self.shard, self.files));
            let mut file = self.core.rocks.sorted_file(family, &path)?;
            pairs.drain(..).for_each(|(key, value)| file.put(key, value));
            file.finish()?;
            self.core.rocks.ingest(family, &[path])?;
        }
        let mut batch = self.core.rocks.batch();
        self.rows.drain(..).for_each(|(key, value)| batch.put(keys::STATE, &key, &value));
        self.core.rocks.write(batch, true)?;
        self.bytes = 0;
        Ok(())
    }

    /// Loads and registers the shard on the first call. All items except WAL entries must have arrived.
    fn start(&mut self) -> Result<Arc<ShardHandle>, Error> {
        if let Some(handle) = &self.handle {
            return Ok(Arc::clone(handle));
        }
        self.ingest()?;
        let meta = self.meta.ok_or_else(|| Error::corrupt("a snapshot lacks the shard's own row"))?;
        let mut shard = self.core.rows.load(self.shard, meta)?;
        let mut manifest = self.core.read_manifest(&self.generations)?;
        if !self
            .generations
            .iter()
            .filter_map(|key| keys::parse_generation(key))
            .all(|of| manifest.has(self.shard, of))
        {
            return Err(Error::corrupt("windows of a snapshot cannot be read back"));
        }
        shard.manifest = manifest.live.remove(&self.shard).unwrap_or_default();
        self.core.log()?.control(Kind::Reset, self.shard, meta.base)?;
        let handle = ShardHandle::new(shard);
        self.core.shards.put(Arc::clone(&handle));
        self.handle = Some(Arc::clone(&handle));
        Ok(handle)
    }

    fn append(&mut self) -> Result<(), Error> {
        self.start()?;
        self.bytes = 0;
        let entries = std::mem::take(&mut self.entries);
        if entries.is_empty() { Ok(()) } else { self.core.log()?.append_and_wait(entries) }
    }

    fn finish(&mut self, position: Position, epoch: Option<Epoch>) -> Result<(), Error> {
        self.append()?;
        let handle = self.start()?;
        let reached = self.core.log()?.position(self.shard);
        if reached != position {
            return Err(Error::corrupt(format!(
                "a snapshot reaches entry {} of epoch {}, not {} of {}",
                reached.seq, reached.epoch, position.seq, position.epoch
            )));
        }
        let meta = {
            let mut state = handle.state.write();
            state.epoch = state.epoch.max(epoch.unwrap_or_default());
            state.committed = state.committed.max(position.seq);
            Meta::of(&state)
        };
        let mut batch = self.core.rocks.batch();
        let (key, value) = meta_row(self.shard, meta);
        batch.put(keys::STATE, &key, &value);
        batch.delete(keys::STATE, &keys::row(self.shard, Row::Installing));
        Ok(self.core.rocks.write(batch, true)?)
    }
}

/// An item's kind, key, value and total encoded length.
type Read<'a> = (Item, &'a [u8], &'a [u8], usize);

/// Decodes the item at the start of `buffer`. Returns `None` if it is still incomplete.
fn next_item(buffer: &[u8]) -> Result<Option<Read<'_>>, Error> {
    let input = &mut In::new(buffer);
    let read = (|| -> Result<_, CodecError> { Ok((input.u8()?, input.bytes()?, input.bytes()?)) })();
    match read {
        Ok((number, key, value)) => {
            let item =
                Item::from_number(number).ok_or_else(|| Error::corrupt("a snapshot has an unknown item"))?;
            Ok(Some((item, key, value, buffer.len() - input.rest().len())))
        }
        Err(CodecError::Truncated) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
