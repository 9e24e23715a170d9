//! The data node's settings. Reading them from files, flags and the environment is the root package's business.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::{ByteSize, HumanDuration, LogRetention, Retention, RetentionSettings};
use tricord_replication::Timing;

use crate::error::Error;
use crate::span_metrics::SpanMetricsConfig;
use tricord_storage::logs::read_rule;
use tricord_storage::{FsyncMode, StoreConfig};

/// A shorter lease would end between two answers of a busy follower.
const MIN_LEASE: HumanDuration = HumanDuration::from_millis(100);

/// How a data node works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where shards and the node's identity lie; made where missing.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// How long samples and spans are kept; 0 keeps everything.
    #[serde(skip)]
    pub retention: HumanDuration,
    /// The other classes, and which tenant is in which.
    #[serde(skip)]
    pub retention_classes: RetentionSettings,
    /// When log entries reach the disk: `always` (before they are acknowledged) or `interval` (every
    /// `fsync_interval`; a crash of the machine may lose that much).
    pub fsync: Fsync,
    /// The interval of `fsync: interval`.
    pub fsync_interval: HumanDuration,
    /// The bound for data not yet written out. 0 takes a quarter of the machine's memory.
    #[serde(skip)]
    pub memory_limit_bytes: ByteSize,
    /// RocksDB's block cache. 0 takes a sixteenth of the machine's memory.
    pub block_cache_bytes: ByteSize,
    /// What queries keep of the disk beside it, inflated and looked up. 0 takes a 64th of the machine's memory,
    /// 256 MiB at most.
    pub read_cache_bytes: ByteSize,
    /// The size from which a new log segment is begun.
    pub log_segment_bytes: ByteSize,
    /// The most log segments that are kept for replicas that lag, once everything in them is written out here. A replica
    /// that lacks more catches up by a snapshot; while none lags, none are kept.
    pub log_keep_segments: usize,
    /// Bytes that merging windows which are over into longer ones may write per second. 0 is without bound.
    pub merge_bytes_per_s: ByteSize,
    /// This node's failure domain: copies of a shard are spread over zones. May be empty.
    #[serde(skip)]
    pub zone: String,
    /// How long a primary may serve after its followers last answered.
    pub lease: HumanDuration,
    /// How long a new primary waits for older leases to end; longer than `lease` by what clocks may drift apart
    /// meanwhile.
    pub grace: HumanDuration,
    /// After how long without an answer a follower is taken out of the in-sync set.
    pub follower_timeout: HumanDuration,
    /// Bytes of snapshots that are sent per second to replicas that join, for all of them together. 0 is without bound.
    pub snapshot_bytes_per_s: ByteSize,
    /// How long a write may take when its caller names no limit.
    pub write_timeout: HumanDuration,
    /// Writes being worked on at once; more are told to come back.
    pub max_concurrent_writes: usize,
    /// Query fragments run at once.
    #[schemars(extend("x-default" = "twice the number of CPUs"))]
    pub max_concurrent_queries: usize,
    /// Query fragments that may wait; more are told to come back.
    pub max_queued_queries: usize,
    /// Metrics that are made of spans.
    pub span_metrics: SpanMetricsConfig,
}

/// When log entries reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    /// Before they are acknowledged.
    Always,
    /// Every so often.
    Interval,
}

impl Default for Config {
    fn default() -> Self {
        let timing = Timing::default();
        Self {
            data_dir: PathBuf::from("./tricord-data"),
            retention: HumanDuration::from_days(30),
            retention_classes: RetentionSettings::default(),
            fsync: Fsync::Always,
            fsync_interval: HumanDuration::from_secs(1),
            memory_limit_bytes: ByteSize::default(),
            block_cache_bytes: ByteSize::default(),
            read_cache_bytes: ByteSize::default(),
            log_segment_bytes: ByteSize::mib(64),
            log_keep_segments: 8,
            merge_bytes_per_s: ByteSize::mib(8),
            zone: String::new(),
            lease: HumanDuration::from_millis(timing.lease_ms),
            grace: HumanDuration::from_millis(timing.grace_ms),
            follower_timeout: HumanDuration::from_millis(timing.follower_timeout_ms),
            snapshot_bytes_per_s: ByteSize::mib(64),
            write_timeout: HumanDuration::from_secs(10),
            max_concurrent_writes: 256,
            max_concurrent_queries: std::thread::available_parallelism().map_or(4, |n| n.get() * 2),
            max_queued_queries: 256,
            span_metrics: SpanMetricsConfig::default(),
        }
    }
}

impl Config {
    /// How long the data of every tenant is kept.
    ///
    /// # Errors
    /// [`Error::Config`] with the setting that makes no sense.
    pub fn retention(&self) -> Result<Retention, Error> {
        let retention = Retention::read(self.retention, &self.retention_classes).map_err(Error::Config)?;
        for LogRetention { selector, .. } in retention.log_rules() {
            read_rule(selector).map_err(|why| Error::Config(format!("retention_logs, {selector}: {why}")))?;
        }
        Ok(retention)
    }

    /// The bound for data not yet written out, in bytes.
    #[must_use]
    pub fn memory_limit(&self) -> u64 {
        match self.memory_limit_bytes.as_u64() {
            0 => (tricord_runtime::machine_memory_bytes() / 4).max(64 << 20),
            bytes => bytes,
        }
    }

    /// Whether a data node could start with these.
    ///
    /// # Errors
    /// [`Error::Config`] with the setting that makes no sense.
    pub fn check(&self) -> Result<(), Error> {
        self.retention()?;
        self.timing()?;
        self.span_metrics.check()?;
        if self.max_concurrent_writes == 0 || self.max_concurrent_queries == 0 {
            let text = "max_concurrent_writes and max_concurrent_queries must be at least 1: with 0 nothing would run";
            return Err(Error::Config(text.to_owned()));
        }
        Ok(())
    }

    pub(crate) fn store(&self) -> Result<StoreConfig, Error> {
        let block_cache_bytes = match self.block_cache_bytes.as_u64() {
            0 => (tricord_runtime::machine_memory_bytes() / 16).clamp(16 << 20, 4 << 30),
            bytes => bytes,
        };
        let read_cache_bytes = match self.read_cache_bytes.as_u64() {
            0 => (tricord_runtime::machine_memory_bytes() / 64).clamp(8 << 20, 256 << 20),
            bytes => bytes,
        };
        Ok(StoreConfig {
            retention: self.retention()?,
            fsync: match self.fsync {
                Fsync::Always => FsyncMode::Always,
                Fsync::Interval => FsyncMode::Interval(self.fsync_interval.as_millis().max(1)),
            },
            memory_limit_bytes: self.memory_limit(),
            block_cache_bytes: usize::try_from(block_cache_bytes).unwrap_or(usize::MAX),
            read_cache_bytes: usize::try_from(read_cache_bytes).unwrap_or(usize::MAX),
            segment_bytes: self.log_segment_bytes.as_u64().max(1024),
            keep_segments: self.log_keep_segments,
            hash_seed: rand::random(),
            count_spans: self.span_metrics.enabled,
            ..StoreConfig::new(self.data_dir.join("store"))
        })
    }

    pub(crate) fn timing(&self) -> Result<Timing, Error> {
        let (lease, grace) = (self.lease, self.grace);
        if grace <= lease || lease < MIN_LEASE {
            let text = format!(
                "grace ({grace}) must be longer than lease ({lease}), which must be at least {MIN_LEASE}"
            );
            return Err(Error::Config(text));
        }
        Ok(Timing {
            lease_ms: lease.as_millis(),
            grace_ms: grace.as_millis(),
            heartbeat_every_ms: (lease.as_millis() / 8).max(10),
            follower_timeout_ms: self.follower_timeout.as_millis(),
            ..Timing::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_shorter_than_the_lease_is_refused() {
        let config = Config { lease: HumanDuration::from_secs(3), ..Config::default() };
        assert!(config.timing().is_err());
    }
}
