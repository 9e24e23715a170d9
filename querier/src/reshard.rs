//! Converts a backup to writes for a cluster with another shard count. It runs in `tricord cluster restore`.
//!
//! One shard of the backup at a time is installed in a temporary store, with its cold objects in a directory
//! (`bucket`). The query readers then export its records, and `router` batches them by their new shards. The data
//! nodes store these writes without counting their spans, because the span metrics are among the records.
//! `uncounted_spans` finds the exceptions.

mod bucket;
mod router;
mod uncounted_spans;

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::{HumanDuration, RetentionPolicy, RetentionSettings, Seq, ShardId, Tenant};
use tricord_storage::{self as storage, ExportedRecord, Store, StoreConfig};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{BackupChunks, Error, Resharder, WriteSink};

use bucket::DirectoryBucket;
pub use router::ShardCounts;
use router::{RecordRouter, stopped_error};
use uncounted_spans::UncountedSpans;

/// The size of each memory cache of the temporary store.
const CACHE_BYTES: usize = 32 << 20;
/// Determines the size of the temporary store's work buffers.
const STORE_MEMORY_BYTES: u64 = 512 << 20;
/// The size of the temporary store's disk cache for cold objects.
const COLD_CACHE_BYTES: u64 = 64 << 20;
/// The temporary files have the data of all tenants, so only their owner may read them.
const DIR_MODE: u32 = 0o700;

const DOWNSAMPLED_NOTICE: &str = "downsampled gauges and counters lose the count, sum and resets of their dropped \
     samples, so avg_over_time, sum_over_time, count_over_time, rate and increase use only the kept samples";
const SAMPLED_NOTICE: &str = "sampled traces lose their weights and the counts of dropped spans, so TraceQL \
     metrics and SQL count only the kept traces; span metrics stay exact";

/// The [`Resharder`] that reads shards with a temporary store.
pub struct StoreResharder {
    dir: PathBuf,
    _dir_lock: File,
    counts: ShardCounts,
    allows_approximation: bool,
    /// The expiry entry of the first shard. Those of other shards differ only by the time at which they were written.
    expiry: Option<Bytes>,
    /// The distinct trace pins and sampling markers of all shards.
    sampling_entries: BTreeSet<Bytes>,
    uncounted_spans: UncountedSpans,
}

impl StoreResharder {
    /// Creates a resharder that replaces the directory `dir`, and removes it when it is dropped. Unless
    /// `allows_approximation` is set, it fails at the first series that would lose its sums.
    ///
    /// # Errors
    /// [`Error`] if the directory cannot be created, or another process uses it.
    pub fn new(dir: PathBuf, counts: ShardCounts, allows_approximation: bool) -> Result<Self, Error> {
        if dir.is_dir() {
            lock_directory(&dir)?;
        }
        recreate_directory(&dir)?;

        Ok(Self {
            _dir_lock: lock_directory(&dir)?,
            uncounted_spans: UncountedSpans::create(dir.join("uncounted-spans"))?,
            dir,
            counts,
            allows_approximation,
            expiry: None,
            sampling_entries: BTreeSet::new(),
        })
    }

    /// Installs a shard in a new store. The previous store must have been dropped.
    fn install(&self, header: &pb::SnapshotHeader, chunks: BackupChunks<'_>) -> Result<Arc<Store>, Error> {
        let dir = self.dir.join("shard");
        recreate_directory(&dir)?;

        let forever = HumanDuration::from_millis(0);
        let classes = header.classes.iter().map(|name| (name.clone(), forever)).collect();
        let settings = RetentionSettings { classes, ..RetentionSettings::default() };
        let config = StoreConfig {
            retention: RetentionPolicy::from_settings(forever, &settings).map_err(Error::internal)?,
            window_ms: header.window_ms,
            memory_limit_bytes: STORE_MEMORY_BYTES,
            block_cache_bytes: CACHE_BYTES,
            read_cache_bytes: CACHE_BYTES,
            ..StoreConfig::new(dir.join("store"))
        };

        let store = Store::open(config, &|_| ())?;
        store.raise_format(header.format)?;
        store.attach_cold_storage(Arc::new(DirectoryBucket(dir.join("cold"))), COLD_CACHE_BYTES)?;

        let mut data = chunks.map(|chunk| match chunk {
            Ok(chunk) => Ok(chunk.data.to_vec()),
            Err(error) => Err(storage::Error::Corrupt(error.message)),
        });
        store.install_backup(ShardId(header.shard), Seq(header.last_seq), &mut data)?;
        Ok(store)
    }

    /// Sends the payload of a WAL entry to all new shards.
    fn broadcast(&self, payload: &Bytes, sink: WriteSink<'_>) -> Result<(), Error> {
        let to_part = |shard: u32| pb::ShardWrite { shard, batch: payload.clone(), ..Default::default() };
        let request = pb::WriteRequest {
            tenant: Tenant::SELF_MONITORING.to_owned(),
            shards: (0..self.counts.new).map(to_part).collect(),
            restore: pb::RestoreKind::Entry.into(),
            ..Default::default()
        };
        if sink(request) { Ok(()) } else { Err(stopped_error()) }
    }
}

impl Resharder for StoreResharder {
    fn scan(
        &mut self,
        header: &pb::SnapshotHeader,
        chunks: BackupChunks<'_>,
    ) -> Result<Vec<&'static str>, Error> {
        let shard = ShardId(header.shard);
        let store = self.install(header, chunks)?;
        let state = store.shared_state(shard)?;

        let mut notices = Vec::new();
        if !state.sampling_markers.is_empty() {
            notices.push(SAMPLED_NOTICE);
        }
        for tenant in store.days_by_tenant(shard)?.into_keys() {
            if store.reader(&[shard], &tenant, i64::MIN).has_applied_downsampling()? {
                notices.push(DOWNSAMPLED_NOTICE);
                break;
            }
        }

        self.expiry.get_or_insert(state.expiry);
        self.sampling_entries.extend(state.pins.into_iter().chain(state.sampling_markers));
        self.uncounted_spans.add_shard(&store, shard, state.retry_hashes)?;
        Ok(notices)
    }

    fn has_uncounted_spans(&self) -> bool {
        self.uncounted_spans.undelivered_periods().next().is_some()
    }

    fn begin(&self, sink: WriteSink<'_>) -> Result<(), Error> {
        match &self.expiry {
            Some(payload) => self.broadcast(payload, sink),
            None => Ok(()),
        }
    }

    fn export(
        &self,
        header: &pb::SnapshotHeader,
        chunks: BackupChunks<'_>,
        sink: WriteSink<'_>,
    ) -> Result<(), Error> {
        let shard = ShardId(header.shard);
        let store = self.install(header, chunks)?;
        if store.flush()?.uncommitted > 0 {
            return Err(Error::internal("the shard has uncommitted entries"));
        }

        for (tenant, days) in store.days_by_tenant(shard)? {
            let reader = store.reader(&[shard], &tenant, i64::MIN);
            let mut router =
                RecordRouter::new(tenant, pb::RestoreKind::Records, shard, self.counts, &mut *sink);

            let reader = reader.with_cancel(router.stop_flag());
            reader.export(&days, self.allows_approximation, &mut |record| router.add(record))?;
            router.finish()?;
        }
        Ok(())
    }

    /// Sends the uncounted spans last, because a shard cannot trim its WAL until it has counted them. A shard removes
    /// a sampling marker unless it has older data, so the markers also follow the records.
    fn finish(&self, sink: WriteSink<'_>) -> Result<(), Error> {
        for period in self.uncounted_spans.undelivered_periods() {
            let kind = pb::RestoreKind::UncountedSpans;
            let mut router =
                RecordRouter::new(period.tenant.clone(), kind, period.shard, self.counts, &mut *sink);

            for span in self.uncounted_spans.read(period)? {
                router.add(ExportedRecord::Span(&span));
            }
            router.finish()?;
        }

        for payload in &self.sampling_entries {
            self.broadcast(payload, &mut *sink)?;
        }
        Ok(())
    }
}

impl Drop for StoreResharder {
    fn drop(&mut self) {
        // If this fails, the next restore into the same cluster removes the directory.
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Locks a directory until the returned file is closed.
fn lock_directory(dir: &Path) -> Result<File, storage::Error> {
    let file = File::open(dir).map_err(|error| storage::Error::io("open", dir, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(storage::Error::Invalid("another process is restoring this cluster".to_owned()))
        }
        Err(TryLockError::Error(error)) => Err(storage::Error::io("lock", dir, &error)),
    }
}

fn recreate_directory(dir: &Path) -> Result<(), storage::Error> {
    if let Err(error) = std::fs::remove_dir_all(dir)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(storage::Error::io("remove", dir, &error));
    }

    let created = DirBuilder::new().mode(DIR_MODE).create(dir);
    created.map_err(|error| storage::Error::io("create directory", dir, &error))
}
