//! How a store is set up, and the small types that its calls give and take.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use tricord_model::{Epoch, Retention, Seq, ShardId};

use crate::signal::{Records, Signal};

/// When log entries reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FsyncMode {
    /// Before they are called durable; writes that arrive meanwhile share the next sync.
    Always,
    /// Every so many milliseconds: a crash of the machine may lose what was written since.
    Interval(u64),
}

/// How a store works.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Where everything lies; made where missing.
    pub dir: PathBuf,
    /// How long samples and spans of each tenant are kept.
    pub retention: Retention,
    /// When log entries reach the disk.
    pub fsync: FsyncMode,
    /// The bound for data not yet written out, in bytes; writes past it are refused.
    pub memory_limit_bytes: u64,
    /// The length of a window, in milliseconds. Fixed once data is written.
    pub window_ms: i64,
    /// Over how many windows those that are over are merged, each an aligned number of them; empty to merge nothing.
    pub merge_windows: Vec<u16>,
    /// How far ahead of the clock a sample may lie, in milliseconds.
    pub future_ms: i64,
    /// The size from which a new log segment is begun, in bytes.
    pub segment_bytes: u64,
    /// The most log segments that are kept for replicas that lag, once everything in them is written out here.
    pub keep_segments: usize,
    /// RocksDB's block cache, in bytes.
    pub block_cache_bytes: usize,
    /// What reading keeps beside it, in bytes.
    pub read_cache_bytes: usize,
    /// What hashes begin with that tell stored things apart: a random number, so that nobody outside can make two alike.
    pub hash_seed: u64,
    /// Whether entries with spans are kept until somebody has counted them, for metrics.
    pub count_spans: bool,
}

impl StoreConfig {
    /// The defaults for a directory.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            retention: Retention::keeping(Some(30 * 86_400_000)),
            fsync: FsyncMode::Always,
            memory_limit_bytes: 2 << 30,
            window_ms: 30 * 60_000,
            // Six hours, as most panels show no more, and a day, which keeps a month at 30 reads.
            merge_windows: vec![12, 48],
            future_ms: 10 * 60_000,
            segment_bytes: 64 << 20,
            keep_segments: 8,
            block_cache_bytes: 256 << 20,
            read_cache_bytes: 64 << 20,
            hash_seed: 0,
            count_spans: false,
        }
    }
}

/// One log entry of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The shard.
    pub shard: ShardId,
    /// Its place in the shard's log.
    pub seq: Seq,
    /// The epoch of the primary that ordered it.
    pub epoch: Epoch,
    /// What the primary validated.
    pub payload: Bytes,
}

/// A place in a shard's log; zeros before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The entry.
    pub seq: Seq,
    /// The epoch it was written under.
    pub epoch: Epoch,
}

/// What a primary made of a batch.
#[derive(Clone, Debug, Default)]
pub struct Validated {
    /// The entry to append. A validated batch must be appended, unless it is empty.
    pub payload: Bytes,
    /// Whether nothing was accepted, so that nothing needs to be appended.
    pub is_empty: bool,
    /// What was accepted and refused.
    pub counts: Counts,
}

/// What of a batch was accepted and refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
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
    /// Delta points and log records that were there already; accepted, and without effect.
    pub duplicates: u64,
    /// Samples refused for good.
    pub rejected_samples: u64,
    /// Exemplars refused for good.
    pub rejected_exemplars: u64,
    /// Spans refused for good.
    pub rejected_spans: u64,
    /// Log records refused for good.
    pub rejected_logs: u64,
    /// The first reasons, for people.
    pub reasons: Vec<String>,
    /// For each refused sample, the place of its series in the batch.
    pub refused_series: Vec<u32>,
    /// The times that log records may have, in milliseconds, where the batch has some.
    pub accepted_logs: Option<RangeInclusive<i64>>,
    /// The tenant's series in use in the shard, afterwards.
    pub series: u64,
    /// Of the refused samples, those whose series would have been too many.
    pub over_series: u64,
}

/// How many series a tenant may have in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesRoom {
    /// In the whole cluster.
    pub allowed: u64,
    /// How many more a shard may take than it has.
    pub left: u64,
}

impl Counts {
    /// Adds what became of spans and log records.
    pub(crate) fn add_events(&mut self, events: Self) {
        self.spans += events.spans;
        self.logs += events.logs;
        self.duplicates += events.duplicates;
        self.rejected_spans += events.rejected_spans;
        self.rejected_logs += events.rejected_logs;
        self.reasons.extend(events.reasons);
        self.accepted_logs = self.accepted_logs.take().or(events.accepted_logs);
    }
}

/// How far [`crate::Store::open`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Log bytes read back so far.
    pub done_bytes: u64,
    /// Log bytes there are.
    pub total_bytes: u64,
}

/// What a flush has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushReport {
    /// Windows written (one per node and window, however many shards).
    pub windows: u64,
    /// Bytes of the files written.
    pub bytes: u64,
    /// Samples written.
    pub samples: u64,
    /// Spans written.
    pub spans: u64,
    /// Log records written.
    pub logs: u64,
    /// Memtables that had to stay in memory, since their last entries are not committed yet.
    pub uncommitted: u64,
}

impl FlushReport {
    pub(crate) fn add(&mut self, records: Records) {
        self.samples += records[Signal::Metrics];
        self.spans += records[Signal::Traces];
        self.logs += records[Signal::Logs];
    }
}

/// What merging has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeReport {
    /// Merged windows written.
    pub windows: u64,
    /// Bytes of their files.
    pub bytes: u64,
}

/// What cleaning has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanReport {
    /// Generations rewritten.
    pub windows: u64,
    /// Bytes of their files.
    pub bytes: u64,
    /// Deletes from before that are not carried out on disk yet: the commitment of their entries is not known here.
    pub left: u64,
}

/// What a retention class has on disk, over all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassStats {
    /// What settings call it.
    pub name: String,
    /// Generations of windows, those of each shard counted apart.
    pub generations: u64,
    /// Samples in them.
    pub samples: u64,
    /// Spans in them.
    pub spans: u64,
    /// Log records in them.
    pub logs: u64,
    /// Generations dropped since the start as they were past.
    pub dropped: u64,
}

impl ClassStats {
    pub(crate) fn add(&mut self, records: Records) {
        self.generations += 1;
        self.samples += records[Signal::Metrics];
        self.spans += records[Signal::Traces];
        self.logs += records[Signal::Logs];
    }
}

/// Counts of what a store holds and did, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Bytes in memory of data not yet written out.
    pub memory_bytes: u64,
    /// Bytes of it in scratch files.
    pub scratch_bytes: u64,
    /// Series in memory.
    pub series: u64,
    /// Samples appended to the head since the start.
    pub samples: u64,
    /// Samples dropped since their series had a value for the same time, found when windows were written.
    pub duplicate_samples: u64,
    /// Spans appended to the head since the start.
    pub spans: u64,
    /// Log records appended to the head since the start.
    pub logs: u64,
    /// Entries appended to the log since the start.
    pub log_entries: u64,
    /// Syncs of the log since the start.
    pub log_syncs: u64,
    /// Bytes of log on disk.
    pub log_bytes: u64,
    /// Bytes of log that only replicas that lag need.
    pub log_kept_bytes: u64,
    /// Bytes of RocksDB files.
    pub disk_bytes: u64,
    /// Windows written since the start.
    pub flushed_windows: u64,
    /// Merged windows written since the start.
    pub merged_windows: u64,
    /// Bytes of their files.
    pub merged_bytes: u64,
    /// Merges that are due.
    pub merges_waiting: u64,
    /// Windows of shards of which something is damaged or lost.
    pub damaged_windows: u64,
    /// Shards with such windows, or damaged as a whole.
    pub damaged_shards: u64,
    /// How often damage was met since the start.
    pub damage_found: u64,
    /// Deletes that may hide something on disk.
    pub tombstones: u64,
    /// Samples that deletes have removed from memory, and from disk as windows were merged or cleaned.
    pub deleted_samples: u64,
}
