//! Putting the snapshot of a shard in place, from another replica or from a backup.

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

/// Pairs of so many bytes go into one file.
const FILE_BYTES: usize = 64 << 20;
/// No window has so many generations, of which each one may have to be looked for.
const MAX_GENERATION: u32 = 1 << 20;
/// No item may be larger: a damaged length must not allocate.
const MAX_ITEM_BYTES: usize = 300 << 20;

impl Store {
    /// Replaces a shard by a snapshot that reaches `position`. A crash in between leaves no shard.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when the chunks are not a snapshot of this shard up to the position; an error among the
    /// chunks; the disk's failure. The shard is gone then.
    pub fn install(
        &self,
        shard: ShardId,
        position: Position,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<(), Error> {
        self.put_in_place(shard, position, chunks, Origin::Replica)
    }

    /// As [`Store::install`], from the snapshot of a backup that ends at entry `last`: epochs of the cluster that it was
    /// taken from mean nothing here, so that its entries have epoch 0, under which none is ever written.
    ///
    /// # Errors
    /// As [`Store::install`].
    pub fn install_backup(
        &self,
        shard: ShardId,
        last: Seq,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<(), Error> {
        self.put_in_place(shard, Position { seq: last, epoch: Epoch(0) }, chunks, Origin::Backup)
    }

    /// Returns whether a shard holds anything but own telemetry and rule results. Waits for its WAL replay. A
    /// damaged shard counts as having client data.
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
        // It may be counted on as soon as this is told, and rows may be lost.
        self.ledger.write_change()
    }
}

/// Where a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// Another replica of this cluster.
    Replica,
    /// A backup, perhaps of another cluster.
    Backup,
}

impl Origin {
    /// The epoch of an entry as it counts here.
    fn epoch(self, epoch: Epoch) -> Epoch {
        match self {
            Self::Replica => epoch,
            Self::Backup => Epoch(0),
        }
    }
}

/// A snapshot that is being put in place.
struct Installing<'a> {
    core: &'a StoreCore,
    shard: ShardId,
    origin: Origin,
    meta: Option<Meta>,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    index: Vec<(Vec<u8>, Vec<u8>)>,
    data: Vec<(Vec<u8>, Vec<u8>)>,
    /// The numbers of classes here, by those in the snapshot.
    classes: BTreeMap<u8, u8>,
    bytes: usize,
    files: u32,
    entries: Vec<Entry>,
    /// The prefixes of the generations that have come.
    generations: BTreeSet<Vec<u8>>,
    handle: Option<Arc<ShardHandle>>,
}

impl<'a> Installing<'a> {
    /// Marks the shard as void until the end.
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

    /// Keeps the number of a key's generation from being given to another one, from its first pair on.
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

    /// Moves the pairs gathered so far into the database.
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

    /// Brings the shard to life, once everything but entries is there.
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

/// An item with its key, its value and all its bytes.
type Read<'a> = (Item, &'a [u8], &'a [u8], usize);

/// The item at the start of a buffer and its length; `None` when it is not whole yet.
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
