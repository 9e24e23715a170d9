//! Store configuration, and the argument, result and statistics types of the store's API.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use tricord_model::{Epoch, RetentionPolicy, Seq, ShardId};

use crate::signal::{RecordCounts, Signal};

/// The tombstones and the metric metadata of a shard are limited to this multiple of one tenant's quota.
pub(crate) const QUOTAS_PER_SHARD: usize = 8;

/// Determines when the WAL is synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FsyncMode {
    /// Syncs before an entry is reported as durable. Writes that arrive during a sync share the next one
    /// (group commit).
    Always,
    /// Syncs at this interval, in milliseconds. A machine crash may lose the writes since the last sync.
    Interval(u64),
}

/// The configuration of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The data directory, which is created if it does not exist.
    pub dir: PathBuf,
    /// The retention settings for each tenant's data.
    pub retention: RetentionPolicy,
    /// Whether old data is removed only as far as committed expiry entries permit. A standalone store, as in
    /// benchmarks, applies `retention` directly.
    pub requires_expiry_entries: bool,
    /// Whether the period of the default class was set. If not, a shard's stored period applies if it is longer.
    pub has_explicit_retention: bool,
    /// Whether data also expires by size. That deletes single days, so no generation may cover a month.
    pub has_size_limit: bool,
    /// Determines when the WAL is synced to disk.
    pub fsync: FsyncMode,
    /// The memory limit for series and unflushed data, in bytes. Writes are rejected above it, but unflushed data
    /// may always use a quarter. The caller limits the series with [`SeriesLimits`].
    pub memory_limit_bytes: u64,
    /// The window length in milliseconds. It cannot change after the data directory is created.
    pub window_ms: i64,
    /// The size of a compacted window at each level, as a number of windows. Compacted windows are aligned to
    /// their size. An empty list disables compaction. If the list has 48, sparse days are also combined
    /// into months.
    pub compaction_windows: Vec<u16>,
    /// The maximum time by which a sample's timestamp may be ahead of the clock, in milliseconds.
    pub max_future_ms: i64,
    /// The size in bytes at which a new WAL segment is started.
    pub segment_bytes: u64,
    /// The maximum number of fully flushed WAL segments to retain for lagging replicas.
    pub max_retained_segments: usize,
    /// Maintenance writes checkpoints if more than this number of samples would be replayed after a crash.
    pub max_replay_samples: u64,
    /// The size of RocksDB's block cache, in bytes.
    pub block_cache_bytes: usize,
    /// The size of the read cache, in bytes. It is separate from the block cache.
    pub read_cache_bytes: usize,
    /// The seed for hashes that identify stored items. It should be random, so that clients cannot construct
    /// collisions.
    pub hash_seed: u64,
    /// Whether entries with spans are retained until they have been counted for span metrics.
    pub count_spans: bool,
}

impl StoreConfig {
    /// Returns the default configuration for a data directory.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            retention: RetentionPolicy::with_period_ms(Some(30 * 86_400_000)),
            requires_expiry_entries: false,
            has_explicit_retention: true,
            has_size_limit: false,
            fsync: FsyncMode::Always,
            memory_limit_bytes: 2 << 30,
            window_ms: 30 * 60_000,
            // Six hours covers the range of most dashboard panels, and one day limits a month to 30 windows.
            compaction_windows: vec![12, 48],
            max_future_ms: 10 * 60_000,
            segment_bytes: 64 << 20,
            max_retained_segments: 8,
            // Replaying this many samples takes about 0.1 s of CPU time.
            max_replay_samples: 2_000_000,
            block_cache_bytes: 256 << 20,
            read_cache_bytes: 64 << 20,
            hash_seed: 0,
            count_spans: false,
        }
    }

    /// Returns the approximate size limit for each large buffer of a flush or a compaction, in bytes.
    pub(crate) fn work_buffer_bytes(&self) -> u64 {
        self.memory_limit_bytes / 16
    }

    /// The directory for SST files before ingestion. It is on the same file system as the database.
    pub(crate) fn staging_dir(&self) -> PathBuf {
        self.dir.join("staging")
    }
}

/// One entry of a shard's WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalEntry {
    /// The shard that the entry belongs to.
    pub shard: ShardId,
    /// The entry's sequence number within the shard.
    pub seq: Seq,
    /// The epoch of the primary that assigned the sequence number.
    pub epoch: Epoch,
    /// The encoded operation, as validated by the primary.
    pub payload: Bytes,
}

/// A position in a shard's WAL. Both fields are zero before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalPosition {
    /// The entry's sequence number.
    pub seq: Seq,
    /// The epoch in which the entry was written.
    pub epoch: Epoch,
}

/// The result of validating a batch on the primary.
#[derive(Clone, Debug, Default)]
pub struct ValidatedBatch {
    /// The payload of the WAL entry. The caller must append it unless `is_empty` is set.
    pub payload: Bytes,
    /// Whether nothing was accepted, in which case there is nothing to append.
    pub is_empty: bool,
    /// The numbers of accepted and rejected items.
    pub counts: WriteCounts,
}

/// The numbers of accepted and rejected items in a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// Float samples accepted.
    pub samples: u64,
    /// Native histograms accepted.
    pub histograms: u64,
    /// Exemplars accepted.
    pub exemplars: u64,
    /// Spans accepted.
    pub spans: u64,
    /// Log records accepted.
    pub logs: u64,
    /// Profiles accepted, including duplicates.
    pub profiles: u64,
    /// Delta points, log records and profiles that were already stored. They are accepted but have no effect.
    pub duplicates: u64,
    /// Samples rejected permanently.
    pub rejected_samples: u64,
    /// Exemplars rejected permanently.
    pub rejected_exemplars: u64,
    /// Spans rejected permanently.
    pub rejected_spans: u64,
    /// Log records rejected permanently.
    pub rejected_logs: u64,
    /// Profiles rejected permanently.
    pub rejected_profiles: u64,
    /// Human-readable reasons for the first rejections.
    pub reasons: Vec<String>,
    /// For each rejected sample, the index of its series in the batch.
    pub rejected_series_indexes: Vec<u32>,
    /// The range of accepted log timestamps in milliseconds, if the batch has log records.
    pub accepted_log_range_ms: Option<RangeInclusive<i64>>,
    /// The tenant's active series in the shard after this batch.
    pub series: u64,
    /// The number of rejected samples and profiles whose series would have exceeded the series limit.
    pub over_series_limit: u64,
}

/// A tenant's quota of active series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesQuota {
    /// The limit for the entire cluster.
    pub allowed: u64,
    /// The number of new series that the shard may still accept.
    pub remaining: u64,
}

/// The limits on the new series of a batch. They do not affect existing series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesLimits {
    /// The tenant's quota, if it has one.
    pub quota: Option<SeriesQuota>,
    /// Whether a replica of the shard has no memory for more series of the tenant.
    pub is_memory_full: bool,
}

impl WriteCounts {
    /// Adds the span, log and profile counts of `events`.
    pub(crate) fn add_events(&mut self, events: Self) {
        self.spans += events.spans;
        self.logs += events.logs;
        self.profiles += events.profiles;
        self.duplicates += events.duplicates;
        self.rejected_spans += events.rejected_spans;
        self.rejected_logs += events.rejected_logs;
        self.rejected_profiles += events.rejected_profiles;
        self.over_series_limit += events.over_series_limit;
        self.reasons.extend(events.reasons);
        self.accepted_log_range_ms = self.accepted_log_range_ms.take().or(events.accepted_log_range_ms);
    }
}

/// The progress of WAL replay in [`crate::Store::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayProgress {
    /// WAL bytes read so far.
    pub done_bytes: u64,
    /// The total size of the WAL in bytes.
    pub total_bytes: u64,
}

/// The result of a flush.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushReport {
    /// Windows written. A window counts once per node, regardless of the number of shards.
    pub windows: u64,
    /// Bytes of the files written.
    pub bytes: u64,
    /// Samples written.
    pub samples: u64,
    /// Spans written.
    pub spans: u64,
    /// Log records written.
    pub logs: u64,
    /// Profiles written.
    pub profiles: u64,
    /// Memtables that stayed in memory because their last entries are not yet committed.
    pub uncommitted: u64,
}

impl FlushReport {
    pub(crate) fn add(&mut self, records: RecordCounts) {
        self.samples += records[Signal::Metrics];
        self.spans += records[Signal::Traces];
        self.logs += records[Signal::Logs];
        self.profiles += records[Signal::Profiles];
    }
}

/// The result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// Compacted windows written.
    pub windows: u64,
    /// Bytes of the files written.
    pub bytes: u64,
}

/// The result of a tombstone cleanup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanupReport {
    /// Generations rewritten.
    pub windows: u64,
    /// Bytes of the files written.
    pub bytes: u64,
    /// The number of earlier deletes that are not yet applied on disk, because this node does not know
    /// whether their entries are committed.
    pub pending_deletes: u64,
}

/// On-disk statistics of a retention class, summed over all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassStats {
    /// The name of the class in the settings.
    pub name: String,
    /// The number of generations, counted separately for each shard.
    pub generations: u64,
    /// Samples in those generations.
    pub samples: u64,
    /// Spans in those generations.
    pub spans: u64,
    /// Log records in those generations.
    pub logs: u64,
    /// Profiles in those generations.
    pub profiles: u64,
    /// Generations dropped by retention since startup.
    pub dropped: u64,
}

impl ClassStats {
    pub(crate) fn add(&mut self, records: RecordCounts) {
        self.generations += 1;
        self.samples += records[Signal::Metrics];
        self.spans += records[Signal::Traces];
        self.logs += records[Signal::Logs];
        self.profiles += records[Signal::Profiles];
    }
}

/// Gauges and counters of a store, which are exported as metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Memory used by unflushed data, in bytes.
    pub memory_bytes: u64,
    /// Bytes of unflushed data that were spilled to scratch files.
    pub scratch_bytes: u64,
    /// Memory used by RocksDB's block cache, in bytes.
    pub block_cache_bytes: u64,
    /// Memory used by the read cache, in bytes.
    pub read_cache_bytes: u64,
    /// Series in memory.
    pub series: u64,
    /// Samples appended to the head since startup.
    pub samples: u64,
    /// Samples dropped while writing windows, because their series already had a value at the same timestamp.
    pub duplicate_samples: u64,
    /// Spans appended to the head since startup.
    pub spans: u64,
    /// Log records appended to the head since startup.
    pub logs: u64,
    /// Profiles appended to the head since startup.
    pub profiles: u64,
    /// Entries appended to the WAL since startup.
    pub wal_entries: u64,
    /// WAL syncs since startup.
    pub wal_syncs: u64,
    /// The size of the WAL on disk, in bytes.
    pub wal_bytes: u64,
    /// WAL bytes that are retained only for lagging replicas.
    pub wal_retained_bytes: u64,
    /// Bytes of RocksDB files.
    pub disk_bytes: u64,
    /// Windows flushed since startup.
    pub flushed_windows: u64,
    /// Compacted windows written since startup.
    pub compacted_windows: u64,
    /// Bytes written by compaction since startup.
    pub compacted_bytes: u64,
    /// Compactions that are due.
    pub pending_compactions: u64,
    /// Windows with corrupt or missing data, counted separately for each shard.
    pub corrupt_windows: u64,
    /// Shards that have corrupt windows or are entirely corrupt.
    pub corrupt_shards: u64,
    /// The number of times that corruption was detected since startup.
    pub corruptions_detected: u64,
    /// Tombstones that may still hide data on disk.
    pub tombstones: u64,
    /// Samples that deletes have removed from memory, or from disk during compaction or cleanup.
    pub deleted_samples: u64,
    /// The time for which all shards detect the retries of all tenants, up to [`crate::RETRY_PERIOD_MS`].
    pub retry_covered_ms: u64,
}
