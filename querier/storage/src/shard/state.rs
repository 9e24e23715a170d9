//! A shard's state rows in RocksDB: the state that outlives the WAL and belongs to no window.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Epoch, Sample, Seq, ShardId, Tenant, decode_samples, encode_samples};
use tricord_rocks::RocksDb;

use super::memtable::HeadWindow;
use super::payload::{decode_metadata, encode_metadata};
use super::{PendingRow, Shard};
use crate::expiry::ExpiryEntry;
use crate::ingest::DedupWindow;
use crate::keys::{self, StateRowKind};
use crate::metrics::delta::DeltaState;
use crate::metrics::intervals::CountedIntervals;
use crate::metrics::registry::{SeriesFlag, SeriesRegistry};
use crate::shard::handle::ShardHandle;
use crate::tombstone::{self, Tombstone};
use crate::wal::Wal;
use crate::{Error, WalPosition, cold};

const VERSION: u8 = 1;
/// Once a write batch reaches this size, the rows of the remaining shards go into another batch.
const TARGET_BATCH_BYTES: usize = 1 << 20;
/// The maximum number of metadata rows that a shard keeps in memory until its base advances.
const MAX_DEFERRED_METADATA_ROWS: usize = 1024;

/// The contents of a shard's meta row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardMeta {
    /// The highest epoch seen.
    pub(crate) epoch: Epoch,
    /// The last WAL entry that is no longer needed. Replay starts after it.
    pub(crate) base: WalPosition,
    /// All series IDs below this value have been used.
    pub(crate) next_id: u32,
    /// Whether no entry up to `base` came from a client. Rows from older versions do not have this flag, and
    /// decode as `false`.
    pub(crate) is_internal_only: bool,
}

/// A shard found on disk at startup.
pub(crate) struct StoredShard {
    pub(crate) id: ShardId,
    /// The meta row, or the error from reading it.
    pub(crate) meta: Result<ShardMeta, Error>,
    /// Whether the shard was being replaced or removed when the process exited. All of its data must then be
    /// ignored.
    pub(crate) is_void: bool,
}

impl ShardMeta {
    pub(crate) fn from_shard(shard: &Shard) -> Self {
        let next_id = shard.registry.next_id();
        let is_internal_only = !shard.has_client_data;
        Self { epoch: shard.epoch, base: shard.base, next_id, is_internal_only }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        let out = &mut Writer::new(&mut bytes);
        out.u64(self.epoch.0);
        out.u64(self.base.seq.0);
        out.u64(self.base.epoch.0);
        out.u64(u64::from(self.next_id));
        out.u8(u8::from(self.is_internal_only));
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let input = &mut row_reader(bytes)?;
        let epoch = Epoch(input.u64()?);
        let base = WalPosition { seq: Seq(input.u64()?), epoch: Epoch(input.u64()?) };
        Ok(Self { epoch, base, next_id: input.u32()?, is_internal_only: input.rest().first() == Some(&1) })
    }
}

/// Checks the version byte of a state row and returns a reader for the remaining bytes.
pub(crate) fn row_reader(bytes: &[u8]) -> Result<Reader<'_>, Error> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => Ok(Reader::new(rest)),
        _ => Err(Error::corrupt(
            "state row has an unknown format version; it may have been written by a newer release",
        )),
    }
}

fn encode_series_row(registry: &SeriesRegistry, id: u32) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(VERSION);
    registry.encode(id, &mut Writer::new(&mut bytes)).map(|()| bytes)
}

fn encode_delta_row(state: &DeltaState) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    let total = Sample { t_ms: state.end_ms, start_ms: state.start_ms, value: state.total.clone() };
    let out = &mut Writer::new(&mut bytes);
    encode_samples(&[total], out);
    state.counted.encode(out);
    bytes
}

pub(crate) fn decode_delta_row(bytes: &[u8]) -> Result<DeltaState, Error> {
    let input = &mut row_reader(bytes)?;
    let total = decode_samples(input)?.pop();
    let total = total.ok_or_else(|| Error::corrupt("state row of a delta series has no total"))?;
    // Rows from older versions do not list the counted intervals.
    let counted = if input.is_empty() {
        CountedIntervals::from_range(total.start_ms, total.t_ms)
    } else {
        CountedIntervals::decode(input)?
    };
    Ok(DeltaState::new(total, counted))
}

pub(crate) fn parse_series_id(key: &[u8]) -> Result<u32, Error> {
    let id = key.get(5..).and_then(|id| id.try_into().ok()).map(u32::from_be_bytes);
    id.ok_or_else(|| Error::corrupt("malformed state row key"))
}

/// Returns the sequence number in the key of a tombstone row or a tiering row.
pub(crate) fn parse_seq(key: &[u8]) -> Result<Seq, Error> {
    let seq = key.get(5..).and_then(|seq| seq.try_into().ok()).map(u64::from_be_bytes);
    seq.map(Seq).ok_or_else(|| Error::corrupt("malformed state row key"))
}

/// Returns the state row of a freeze or a record, given its WAL payload.
pub(crate) fn encode_tiering_row(payload: &[u8]) -> Vec<u8> {
    [&[VERSION], payload].concat()
}

/// Lists the shards that have state rows, plus the `known` shards. A known shard without rows is listed with
/// its rows reported as missing. If the scan finds corruption, it is recorded in `health`.
pub(crate) fn list_stored_shards(
    rocks: &RocksDb,
    known: impl Iterator<Item = ShardId>,
    health: &StateRowsHealth,
) -> Result<Vec<StoredShard>, Error> {
    let known: BTreeSet<ShardId> = known.collect();
    let mut ids = known.clone();
    let mut cursor = rocks.cursor(keys::STATE, &[], &[0xff; 8])?;
    while let Some(id) = cursor.item().and_then(|(key, _)| key.first_chunk::<4>()).copied() {
        let shard = ShardId(u32::from_be_bytes(id));
        ids.insert(shard);
        cursor.seek(&keys::prefix_end(&keys::state(shard)));
    }

    match cursor.status() {
        // The known shards can still be read individually.
        Err(error) if error.is_corruption() && !known.is_empty() => {
            tracing::error!(%error, "cannot scan shard state rows");
            let _ = health.observe::<()>(Err(error.into()));
        }
        status => status?,
    }

    let shards = ids.into_iter().map(|id| read_stored_shard(rocks, id, known.contains(&id)));
    Ok(shards.collect())
}

fn read_stored_shard(rocks: &RocksDb, id: ShardId, is_known: bool) -> StoredShard {
    let row = |row| rocks.get(keys::STATE, &keys::row(id, row));
    let read = || -> Result<(Option<ShardMeta>, bool), Error> {
        let meta = row(StateRowKind::Meta)?.map(|bytes| ShardMeta::decode(&bytes)).transpose()?;
        Ok((meta, row(StateRowKind::Installing)?.is_some()))
    };
    let missing_error = || Error::corrupt(format!("the state rows of shard {id} are missing"));
    match read() {
        Ok((Some(meta), is_void)) => StoredShard { id, meta: Ok(meta), is_void },
        Ok((None, is_installing)) => {
            StoredShard { id, meta: Err(missing_error()), is_void: is_installing || !is_known }
        }
        Err(error) => StoredShard { id, meta: Err(error), is_void: false },
    }
}

/// Records whether RocksDB has reported corruption in the `state` column family.
#[derive(Default)]
pub(crate) struct StateRowsHealth {
    is_corrupt: AtomicBool,
}

impl StateRowsHealth {
    /// Passes the result of a read through, and records it if it is a corruption error.
    pub(crate) fn observe<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(Error::Rocks(error)) = &result
            && error.is_corruption()
        {
            self.is_corrupt.store(true, Ordering::Release);
        }
        result
    }

    /// Returns whether a read has found corruption since the last repair.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Acquire)
    }

    /// Records that the column family was rewritten.
    pub(crate) fn mark_repaired(&self) {
        self.is_corrupt.store(false, Ordering::Release);
    }
}

/// The rows of one shard in a write batch.
struct CollectedRows {
    /// The last entry that they cover.
    through: Seq,
    /// The shard's base after the write.
    base: WalPosition,
    /// Whether they include the running totals.
    has_totals: bool,
}

/// Reads and writes the state rows of all shards.
pub(crate) struct StateRows {
    rocks: Arc<RocksDb>,
    window_len_ms: i64,
    write_lock: Mutex<()>,
    pub(crate) health: StateRowsHealth,
}

impl StateRows {
    pub(crate) fn new(rocks: Arc<RocksDb>, window_len_ms: i64) -> Self {
        Self { rocks, window_len_ms, write_lock: Mutex::new(()), health: StateRowsHealth::default() }
    }

    /// Serializes collecting and writing rows, so that an older state never overwrites a newer one.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.write_lock.lock()
    }

    /// Loads a shard from its state rows. The result has no memtables and no manifest.
    pub(crate) fn load(&self, id: ShardId, meta: ShardMeta) -> Result<Shard, Error> {
        self.health.observe(self.read_rows(id, meta))
    }

    /// Creates a shard from its meta row, without reading its other rows.
    pub(crate) fn shard_from_meta(&self, id: ShardId, meta: ShardMeta) -> Shard {
        let mut shard = Shard::new(id, meta.base, meta.epoch, self.window_len_ms);
        shard.registry.raise_next_id(meta.next_id);
        shard.has_client_data = meta.base.seq > Seq(0) && !meta.is_internal_only;
        shard
    }

    fn read_rows(&self, id: ShardId, meta: ShardMeta) -> Result<Shard, Error> {
        let mut shard = self.shard_from_meta(id, meta);
        let range = |row| (keys::row(id, row), keys::prefix_end(&keys::row(id, row)));

        let (from, to) = range(StateRowKind::Series);
        // The tenant of the previous row.
        let mut tenant = 0;
        self.rocks.scan_uncached::<Error>(keys::STATE, &from, &to, &mut |key, row| {
            let input = &mut row_reader(row)?;
            let name = input.str()?;
            if shard.registry.tenant_name(tenant).is_none_or(|last| last.as_str() != name) {
                let name =
                    Tenant::from_internal_name(name).map_err(|error| Error::corrupt(error.to_string()))?;
                tenant = shard.registry.intern_tenant(&name);
            }

            let slot = shard.registry.insert_encoded(
                parse_series_id(key)?,
                tenant,
                input.rest(),
                Epoch(0),
                u32::MAX,
            )?;
            if let Some(series) = slot.and_then(|slot| shard.registry.series_mut(slot)) {
                series.set_flag(SeriesFlag::HasRow, true);
            }
            Ok(true)
        })?;

        let (from, to) = range(StateRowKind::Delta);
        self.rocks.scan::<Error>(keys::STATE, &from, &to, &mut |key, row| {
            shard.restore_delta(parse_series_id(key)?, decode_delta_row(row)?);
            Ok(true)
        })?;

        let (from, to) = range(StateRowKind::Tombstone);
        self.rocks.scan::<Error>(keys::STATE, &from, &to, &mut |key, row| {
            shard.tombstones.insert(Arc::new(tombstone::decode(row_reader(row)?.rest(), parse_seq(key)?)?));
            Ok(true)
        })?;

        let (from, to) = range(StateRowKind::Tiering);
        self.rocks.scan::<Error>(keys::STATE, &from, &to, &mut |key, row| {
            let seq = parse_seq(key)?;
            shard.tiering.insert(seq, cold::entry::decode(row_reader(row)?.rest(), seq)?);
            Ok(true)
        })?;

        let (from, to) = range(StateRowKind::Metadata);
        self.rocks.scan::<Error>(keys::STATE, &from, &to, &mut |key, row| {
            let tenant =
                key.get(5..).and_then(|rest| rest.split(|byte| *byte == 0).next()).unwrap_or_default();
            let tenant =
                std::str::from_utf8(tenant).ok().and_then(|name| Tenant::from_internal_name(name).ok());
            let tenant = tenant.ok_or_else(|| Error::corrupt("malformed state row key"))?;
            let (family, metadata) = decode_metadata(&mut row_reader(row)?)?;
            shard.insert_metadata(&tenant, family, metadata);
            Ok(true)
        })?;

        if let Some(row) = self.rocks.get(keys::STATE, &keys::row(id, StateRowKind::Expiry))? {
            shard.expiry = Some(ExpiryEntry::decode_row(&mut row_reader(&row)?)?);
        }

        if let Some(row) = self.rocks.get(keys::STATE, &keys::row(id, StateRowKind::RetryHashes))? {
            shard.dedup = DedupWindow::from_row(row_reader(&row)?.rest())?;
        }
        Ok(shard)
    }

    /// Durably marks a shard as void, so that startup ignores all of its data regardless of any other record.
    pub(crate) fn mark_void(&self, shard: ShardId) -> Result<(), Error> {
        let mut batch = self.rocks.batch();
        batch.put(keys::STATE, &keys::row(shard, StateRowKind::Installing), &[1]);
        Ok(self.rocks.write(batch, true)?)
    }

    /// Returns whether a shard has any state row. For a shard that is not in memory, this indicates an
    /// unfinished removal or install.
    pub(crate) fn has_rows(&self, shard: ShardId) -> Result<bool, Error> {
        let prefix = keys::state(shard);
        let cursor = self.rocks.cursor(keys::STATE, &prefix, &keys::prefix_end(&prefix))?;
        match cursor.status() {
            // An unreadable row still exists.
            Err(error) if error.is_corruption() => {
                let _ = self.health.observe::<()>(Err(error.into()));
                Ok(true)
            }
            status => Ok(status.map(|()| cursor.item().is_some())?),
        }
    }

    /// Writes the meta rows of shards, which are durable on return.
    pub(crate) fn write_meta<'a>(
        &self,
        handles: impl IntoIterator<Item = &'a ShardHandle>,
    ) -> Result<(), Error> {
        let _rows_guard = self.lock();
        let mut batch = self.rocks.batch();
        for handle in handles {
            let meta = ShardMeta::from_shard(&handle.state.read());
            batch.put(keys::STATE, &keys::row(handle.id, StateRowKind::Meta), &meta.encode());
        }
        Ok(self.rocks.write(batch, true)?)
    }

    /// Writes the state rows of committed entries, and advances each shard's base past the entries that it no
    /// longer needs.
    ///
    /// All changes to a shard become durable atomically, so the row of a series is deleted only when no entry
    /// that refers to it can be replayed.
    pub(crate) fn write_rows(&self, wal: &Wal, handles: &[Arc<ShardHandle>]) -> Result<(), Error> {
        let _rows_guard = self.lock();
        let mut handles = handles.iter();
        while self.write_batch(wal, &mut handles)? >= TARGET_BATCH_BYTES {
            // Flush after each full batch. Otherwise, startup would read these rows from RocksDB's own WAL,
            // which is ten times slower than reading an SST file.
            self.rocks.flush(keys::STATE)?;
        }
        Ok(())
    }

    /// Writes one batch with the rows of the next shards, and returns its size in bytes.
    fn write_batch(
        &self,
        wal: &Wal,
        handles: &mut std::slice::Iter<'_, Arc<ShardHandle>>,
    ) -> Result<usize, Error> {
        let mut batch = self.rocks.batch();
        let mut written = Vec::new();
        while batch.size_bytes() < TARGET_BATCH_BYTES
            && let Some(handle) = handles.next()
        {
            written
                .extend(self.collect_rows(wal, &handle.state.read(), &mut batch).map(|rows| (handle, rows)));
        }
        if written.is_empty() {
            return Ok(0);
        }

        let bytes = batch.size_bytes();
        wal.sync()?;
        self.rocks.write(batch, true)?;

        for (handle, CollectedRows { through, base, has_totals }) in written {
            let mut shard = handle.state.write();
            let Shard { registry, pending_rows: rows, .. } = &mut *shard;
            registry.mark_rows_written(rows.series_through(through));
            if has_totals {
                registry.totals.mark_persisted(through);
            }
            rows.mark_persisted(through, base.seq);
            shard.dedup.mark_persisted(base.seq);
            shard.base = base;
            drop(shard);
            handle.update_memory_usage();
        }
        Ok(bytes)
    }

    /// Adds a shard's pending rows to `batch`. Returns `None` if there is nothing to write yet.
    fn collect_rows(
        &self,
        wal: &Wal,
        shard: &Shard,
        batch: &mut tricord_rocks::RocksBatch<'_>,
    ) -> Option<CollectedRows> {
        shard.check_not_fenced().ok()?;
        let through = shard.committed.get().min(shard.applied.seq);
        if !shard.registry.totals.has_rows_through(through) {
            return None;
        }

        let size_before = batch.size_bytes();

        // Find the last entry that the shard no longer needs once these rows are on disk.
        let memtables = shard.windows.values().flat_map(HeadWindow::memtables);
        let candidate_base =
            memtables.map(|memtable| Seq(memtable.first_seq.0.saturating_sub(1))).fold(through, Seq::min);
        let candidate_base = shard
            .span_metrics_backlog
            .trim_point()
            .map_or(candidate_base, |trim_point| candidate_base.min(trim_point));
        let base = match wal.epoch_at(shard.id, candidate_base) {
            Some(epoch) if candidate_base > shard.base.seq => WalPosition { seq: candidate_base, epoch },
            _ => shard.base,
        };

        let dedup_row = shard.dedup.updated_row(base.seq);
        // A replay restores the totals of the entries after the base, so a delete or a pin need not rewrite them all.
        let has_totals = base != shard.base || shard.pending_rows.evicted_through(base.seq).next().is_some();
        if !has_totals && dedup_row.is_none() && shard.can_defer_rows(through) {
            return None;
        }

        shard.pending_rows.rows_through(through).for_each(|row| put_row(batch, shard, row));
        for (id, state) in shard.registry.totals.rows_through(through).take_while(|_| has_totals) {
            let key = keys::series_row(shard.id, StateRowKind::Delta, id);
            batch.put(keys::STATE, &key, &encode_delta_row(state));
        }
        for id in shard.pending_rows.evicted_through(base.seq) {
            if shard.registry.get(id).is_none_or(|series| series.has_flag(SeriesFlag::Evicted)) {
                batch.delete(keys::STATE, &keys::series_row(shard.id, StateRowKind::Series, id));
                batch.delete(keys::STATE, &keys::series_row(shard.id, StateRowKind::Delta, id));
            }
        }
        if let Some(hashes) = dedup_row {
            let row = [&[VERSION][..], &hashes].concat();
            batch.put(keys::STATE, &keys::row(shard.id, StateRowKind::RetryHashes), &row);
        }
        if batch.size_bytes() == size_before && base == shard.base {
            return None;
        }

        let (key, value) = encode_meta_row(shard.id, ShardMeta { base, ..ShardMeta::from_shard(shard) });
        batch.put(keys::STATE, &key, &value);
        Some(CollectedRows { through, base, has_totals })
    }
}

impl Shard {
    /// Returns whether all pending rows up to `through` are for expiry entries, series that are still in
    /// memory, or a limited amount of metadata.
    ///
    /// Those rows can wait, because the WAL has their contents. Writing them on arrival would make
    /// RocksDB rewrite all earlier series rows of the shard every few seconds.
    fn can_defer_rows(&self, through: Seq) -> bool {
        let mut metadata_rows = 0;
        for row in self.pending_rows.rows_through(through) {
            match row {
                PendingRow::Series(_) | PendingRow::Expiry(_) => {}
                PendingRow::Metadata(_) => metadata_rows += 1,
                PendingRow::Tombstone(_) | PendingRow::Tiering(_) => return false,
            }
        }

        metadata_rows <= MAX_DEFERRED_METADATA_ROWS && !self.registry.has_pending_rows()
    }
}

fn put_row(batch: &mut tricord_rocks::RocksBatch<'_>, shard: &Shard, row: &PendingRow) {
    match row {
        PendingRow::Series(ids) => {
            for id in ids.clone() {
                let Some(row) = encode_series_row(&shard.registry, id) else { continue };
                batch.put(keys::STATE, &keys::series_row(shard.id, StateRowKind::Series, id), &row);
            }
        }
        PendingRow::Tombstone(seq) => {
            if let Some(tombstone) = shard.tombstones.get(*seq) {
                put_tombstone(batch, shard.id, tombstone);
                if tombstone.deletes_tenant() {
                    delete_metadata_rows(batch, shard.id, tombstone.tenant.owner_name());
                }
            }
        }
        PendingRow::Tiering(seq) => {
            if let Some(entry) = shard.tiering.get(*seq) {
                let row = encode_tiering_row(&cold::entry::encode(entry));
                batch.put(keys::STATE, &keys::tiering_row(shard.id, *seq), &row);
            }
        }
        PendingRow::Expiry(entry) => {
            let mut value = vec![VERSION];
            entry.encode_row(&mut Writer::new(&mut value));
            batch.put(keys::STATE, &keys::row(shard.id, StateRowKind::Expiry), &value);
        }
        PendingRow::Metadata(row) => {
            let mut value = vec![VERSION];
            encode_metadata(&row.family, &row.metadata, &mut Writer::new(&mut value));
            batch.put(keys::STATE, &keys::metadata_row(shard.id, &row.tenant, &row.family), &value);
        }
    }
}

/// Deletes the metric metadata of a tenant and its archives.
fn delete_metadata_rows(batch: &mut tricord_rocks::RocksBatch<'_>, shard: ShardId, owner: &str) {
    for separator in ["\0", "/"] {
        let mut prefix = keys::row(shard, StateRowKind::Metadata);
        prefix.extend(owner.bytes().chain(separator.bytes()));
        batch.delete_range(keys::STATE, &prefix, &keys::prefix_end(&prefix));
    }
}

/// Adds the state row of a tombstone to `batch`.
pub(crate) fn put_tombstone(
    batch: &mut tricord_rocks::RocksBatch<'_>,
    shard: ShardId,
    tombstone: &Tombstone,
) {
    let mut value = vec![VERSION];
    tombstone::encode(
        &tombstone.tenant,
        &tombstone.deletion,
        tombstone.sampling.as_ref(),
        &mut Writer::new(&mut value),
    );
    batch.put(keys::STATE, &keys::tombstone_row(shard, tombstone.seq), &value);
}

/// Returns the key and value of a shard's meta row.
pub(crate) fn encode_meta_row(shard: ShardId, meta: ShardMeta) -> (Vec<u8>, Vec<u8>) {
    (keys::row(shard, StateRowKind::Meta), meta.encode())
}
