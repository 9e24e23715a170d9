//! The data node's settings. The root package loads them from files, flags and the environment.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::{
    ByteSize, HumanDuration, LogRetention, PreviousClasses, RetentionClass, RetentionPolicy,
    RetentionSettings,
};
use tricord_promql::parser::parse_selector;
use tricord_querier_span_metrics::SpanMetricsConfig;
use tricord_replication::ReplicationTiming;

use crate::cold::ColdTierSettings;
use crate::error::Error;
use crate::execution::ExecutorLimits;
use crate::expiry::ExpirySettings;
use crate::write::WriteLimits;
use tricord_logql::certain;
use tricord_storage::{ExpiryTarget, FsyncMode, StoreConfig};

/// A shorter lease would expire between two responses from a busy follower.
const MIN_LEASE: HumanDuration = HumanDuration::from_millis(100);
/// A smaller cache would evict the prefetched data of a single query before it is read.
const MIN_COLD_CACHE: ByteSize = ByteSize::mib(64);

/// Settings of a data node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The directory for the shards and the node's identity. Created if it does not exist.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// The default retention period of samples and spans. 0 keeps data indefinitely.
    #[serde(skip)]
    pub retention: HumanDuration,
    /// Whether `retention` was set. If not, shards keep a longer stored period.
    #[serde(skip)]
    pub has_explicit_retention: bool,
    /// The size of the stored data above which the oldest days expire. 0 is unlimited.
    #[serde(skip)]
    pub retention_size: ByteSize,
    /// The age at which traces are sampled, or `None` if there is no rule file. 0 disables sampling.
    #[serde(skip)]
    pub traces_full_retention: Option<HumanDuration>,
    /// Whether `traces_full_retention` was set. If not, shards keep a longer stored age.
    #[serde(skip)]
    pub has_explicit_traces_full_retention: bool,
    /// Additional retention classes, and the assignment of tenants to them.
    #[serde(skip)]
    pub retention_classes: RetentionSettings,
    /// The class assignments whose grace period has not ended.
    #[serde(skip)]
    pub previous_classes: Vec<PreviousClasses>,
    /// When the WAL is synced to disk: `always` (before a write is acknowledged) or `interval` (every
    /// `fsync_interval`; a machine crash can lose the writes of one interval).
    pub fsync: Fsync,
    /// Interval between WAL syncs if `fsync` is `interval`.
    pub fsync_interval: HumanDuration,
    /// Unless this is 0, internal writes, such as span metrics, wait about 1 ms to share a WAL sync. Writes of clients
    /// never wait.
    pub max_commit_delay: HumanDuration,
    /// Memory limit for data that has not been flushed yet. 0 uses a quarter of the machine's memory.
    #[serde(skip)]
    pub memory_limit_bytes: ByteSize,
    /// Size of the RocksDB block cache. 0 uses 1/8 of the part of `memory_limit` above 192 MiB, but at most
    /// 1/16 of the machine's memory, and between 8 MiB and 4 GiB.
    pub block_cache_bytes: ByteSize,
    /// Size of the cache of decompressed data and index lookups for queries, in addition to the block cache.
    /// 0 uses 1/32 of `memory_limit`, but at most 1/64 of the machine's memory, and between 8 MiB and 256 MiB.
    pub read_cache_bytes: ByteSize,
    /// Size at which a WAL segment is closed and a new segment is started.
    pub log_segment_bytes: ByteSize,
    /// Maximum number of fully flushed WAL segments to retain for lagging replicas. A replica that lags
    /// further catches up from a snapshot. If no replica lags, no flushed segments are retained.
    pub log_keep_segments: usize,
    /// Rate limit for the compaction of past time windows into longer windows, and separately for uploads to
    /// cold storage, in bytes written per second. 0 is unlimited.
    pub merge_bytes_per_s: ByteSize,
    /// The age at which a day moves to cold storage, if there is any.
    #[serde(skip)]
    pub cold_after: HumanDuration,
    /// Size of the disk cache for data from cold storage, in the data directory.
    pub cold_cache_bytes: ByteSize,
    /// Timeout of a request to cold storage, excluding the time to transfer its data.
    pub cold_timeout: HumanDuration,
    /// How long a replaced or expired object stays in cold storage, for the queries and backups that still
    /// read it.
    pub cold_delete_delay: HumanDuration,
    /// How much running time passes before data is deleted after a retention period shrinks or the clock jumps
    /// ahead. Until then, the data is only hidden. 0 deletes it immediately.
    pub retention_grace: HumanDuration,
    /// Maximum amount of data that one query fragment may download from cold storage on a data node.
    pub max_cold_read_bytes: ByteSize,
    /// This node's failure domain. The replicas of a shard are spread across zones. May be empty.
    #[serde(skip)]
    pub zone: String,
    /// Duration of a primary's lease: how long it may keep serving after its followers last responded.
    pub lease: HumanDuration,
    /// How long a new primary waits for the leases of earlier primaries to expire. Must exceed `lease` by the
    /// maximum clock drift during that time.
    pub grace: HumanDuration,
    /// Timeout after which an unresponsive follower is removed from the in-sync set.
    pub follower_timeout: HumanDuration,
    /// Rate limit for sending snapshots to joining replicas, in bytes per second across all transfers. 0 is
    /// unlimited.
    pub snapshot_bytes_per_s: ByteSize,
    /// Pause between the background passes in which a primary compares the checksums of its shards' replicas.
    /// 0 disables the comparison and the repair of diverged replicas.
    pub checksum_interval: HumanDuration,
    /// Timeout of a write whose caller does not specify one.
    pub write_timeout: HumanDuration,
    /// Maximum number of concurrent writes on a data node. Further writes are rejected with a retryable
    /// error.
    pub max_concurrent_writes: usize,
    /// Maximum number of query fragments that a data node executes concurrently.
    #[schemars(extend("x-default" = "twice the number of CPUs"))]
    pub max_concurrent_queries: usize,
    /// Maximum number of query fragments queued on a data node. Further fragments are rejected with a
    /// retryable error.
    pub max_queued_queries: usize,
    /// Metrics derived from spans.
    pub span_metrics: SpanMetricsConfig,
}

/// When the WAL is synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    /// Before a write is acknowledged.
    Always,
    /// Every `fsync_interval`.
    Interval,
}

impl Default for Config {
    fn default() -> Self {
        let timing = ReplicationTiming::default();
        Self {
            data_dir: PathBuf::from("./tricord-data"),
            retention: HumanDuration::from_days(30),
            has_explicit_retention: false,
            retention_size: ByteSize::default(),
            traces_full_retention: None,
            has_explicit_traces_full_retention: false,
            retention_classes: RetentionSettings::default(),
            previous_classes: Vec::new(),
            fsync: Fsync::Always,
            fsync_interval: HumanDuration::from_secs(1),
            max_commit_delay: HumanDuration::from_millis(100),
            memory_limit_bytes: ByteSize::default(),
            block_cache_bytes: ByteSize::default(),
            read_cache_bytes: ByteSize::default(),
            log_segment_bytes: ByteSize::mib(64),
            log_keep_segments: 8,
            merge_bytes_per_s: ByteSize::mib(8),
            cold_after: HumanDuration::from_days(7),
            cold_cache_bytes: ByteSize::mib(10 << 10),
            cold_timeout: HumanDuration::from_secs(5),
            cold_delete_delay: HumanDuration::from_days(1),
            retention_grace: HumanDuration::from_days(1),
            max_cold_read_bytes: ByteSize::mib(32 << 10),
            zone: String::new(),
            lease: HumanDuration::from_millis(timing.lease_ms),
            grace: HumanDuration::from_millis(timing.grace_ms),
            follower_timeout: HumanDuration::from_millis(timing.follower_timeout_ms),
            snapshot_bytes_per_s: ByteSize::mib(64),
            checksum_interval: HumanDuration::from_secs(600),
            write_timeout: HumanDuration::from_secs(10),
            max_concurrent_writes: 256,
            max_concurrent_queries: std::thread::available_parallelism().map_or(4, |n| n.get() * 2),
            max_queued_queries: 256,
            span_metrics: SpanMetricsConfig::default(),
        }
    }
}

impl Config {
    pub(crate) fn cold_tier(&self) -> ColdTierSettings {
        ColdTierSettings {
            after: self.cold_after,
            delete_delay: self.cold_delete_delay,
            timeout: self.cold_timeout,
            cache_bytes: self.cold_cache_bytes.as_u64(),
            upload_bytes_per_s: self.merge_bytes_per_s.as_u64(),
        }
    }

    pub(crate) fn expiry(&self) -> Result<ExpirySettings, Error> {
        let mut ages = ExpiryTarget::ages(&self.retention()?);
        if let Some(age) = self.traces_full_retention {
            let age_ms = if age.is_zero() { i64::MAX } else { age.as_millis().cast_signed() };
            ages.insert(ExpiryTarget::TraceSampling, age_ms);
        }

        let mut omitted = Vec::new();
        if !self.has_explicit_retention {
            omitted.push(ExpiryTarget::Class(RetentionClass::DEFAULT.to_owned()));
        }
        if !self.has_explicit_traces_full_retention {
            omitted.push(ExpiryTarget::TraceSampling);
        }

        Ok(ExpirySettings { ages, omitted, grace_ms: self.retention_grace.as_millis().cast_signed() })
    }

    pub(crate) fn write_limits(&self) -> WriteLimits {
        WriteLimits {
            max_concurrent: self.max_concurrent_writes,
            timeout: self.write_timeout.into(),
            groups_internal_writes: !self.max_commit_delay.is_zero(),
        }
    }

    pub(crate) fn executor_limits(&self) -> ExecutorLimits {
        ExecutorLimits {
            max_concurrent: self.max_concurrent_queries,
            max_queued: self.max_queued_queries,
            max_cold_read_bytes: self.max_cold_read_bytes.as_u64(),
        }
    }

    /// Returns the retention policy for all tenants.
    ///
    /// # Errors
    /// [`Error::Config`] if a retention setting is invalid.
    pub fn retention(&self) -> Result<RetentionPolicy, Error> {
        let retention = RetentionPolicy::from_settings(self.retention, &self.retention_classes)
            .map_err(|error| Error::Config(error.0))?;
        for LogRetention { selector, .. } in retention.log_rules() {
            certain::parse_rule(selector)
                .map_err(|reason| Error::Config(format!("retention_logs, {selector}: {reason}")))?;
        }

        let parse_downsampling_selector = |selector: &str| {
            let matchers = parse_selector(selector).map_err(|error| error.to_string())?;
            matchers
                .iter()
                .try_for_each(|matcher| certain::check_label(&matcher.name))
                .map_err(|error| error.0)?;
            Ok::<_, String>(matchers)
        };
        retention
            .with_previous_classes(self.previous_classes.clone())
            .with_downsampling(&self.retention_classes.downsampling, parse_downsampling_selector)
            .map_err(|error| Error::Config(error.0))
    }

    /// Returns the memory limit for unflushed data, in bytes.
    #[must_use]
    pub fn memory_limit(&self) -> u64 {
        match self.memory_limit_bytes.as_u64() {
            0 => (tricord_runtime::machine_memory_bytes() / 4).max(64 << 20),
            bytes => bytes,
        }
    }

    /// Checks that a data node can start with these settings.
    ///
    /// # Errors
    /// [`Error::Config`] for the first invalid setting.
    pub fn validate(&self) -> Result<(), Error> {
        self.retention()?;
        self.timing()?;
        self.span_metrics.check().map_err(Error::Config)?;
        if self.max_concurrent_writes == 0 || self.max_concurrent_queries == 0 {
            let message = "max_concurrent_writes and max_concurrent_queries must be at least 1";
            return Err(Error::Config(message.to_owned()));
        }
        if self.cold_cache_bytes < MIN_COLD_CACHE || self.cold_timeout.is_zero() {
            let message =
                format!("cold_cache_bytes must be at least {MIN_COLD_CACHE}, and cold_timeout must not be 0");
            return Err(Error::Config(message));
        }
        Ok(())
    }

    pub(crate) fn store_config(&self) -> Result<StoreConfig, Error> {
        // The store's limit is half of the process's limit.
        let cache_basis = self.memory_limit().min(tricord_runtime::machine_memory_bytes() / 4);
        let block_cache_bytes = match self.block_cache_bytes.as_u64() {
            0 => (cache_basis.saturating_sub(96 << 20) / 4).clamp(8 << 20, 4 << 30),
            bytes => bytes,
        };
        let read_cache_bytes = match self.read_cache_bytes.as_u64() {
            0 => (cache_basis / 16).clamp(8 << 20, 256 << 20),
            bytes => bytes,
        };

        Ok(StoreConfig {
            retention: self.retention()?,
            requires_expiry_entries: true,
            has_explicit_retention: self.has_explicit_retention,
            has_size_limit: self.retention_size.as_u64() > 0,
            fsync: match self.fsync {
                Fsync::Always => FsyncMode::Always,
                Fsync::Interval => FsyncMode::Interval(self.fsync_interval.as_millis().max(1)),
            },
            memory_limit_bytes: self.memory_limit(),
            block_cache_bytes: usize::try_from(block_cache_bytes).unwrap_or(usize::MAX),
            read_cache_bytes: usize::try_from(read_cache_bytes).unwrap_or(usize::MAX),
            segment_bytes: self.log_segment_bytes.as_u64().max(1024),
            max_retained_segments: self.log_keep_segments,
            hash_seed: rand::random(),
            count_spans: self.span_metrics.enabled,
            ..StoreConfig::new(self.data_dir.join("store"))
        })
    }

    pub(crate) fn timing(&self) -> Result<ReplicationTiming, Error> {
        let lease = self.lease;
        let grace = self.grace;
        if grace <= lease || lease < MIN_LEASE {
            let message = format!(
                "grace ({grace}) must be longer than lease ({lease}), which must be at least {MIN_LEASE}"
            );
            return Err(Error::Config(message));
        }
        Ok(ReplicationTiming {
            lease_ms: lease.as_millis(),
            grace_ms: grace.as_millis(),
            heartbeat_interval_ms: (lease.as_millis() / 8).max(10),
            follower_timeout_ms: self.follower_timeout.as_millis(),
            ..ReplicationTiming::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_grace_shorter_than_lease() {
        let config = Config { lease: HumanDuration::from_secs(3), ..Config::default() };
        assert!(config.timing().is_err());
    }

    #[test]
    fn default_caches_follow_memory_limit() {
        let cache_mib = |store_limit_mib| {
            let config = Config { memory_limit_bytes: ByteSize::mib(store_limit_mib), ..Config::default() };
            let store = config.store_config().unwrap();
            (store.block_cache_bytes >> 20, store.read_cache_bytes >> 20)
        };
        assert_eq!((cache_mib(128), cache_mib(256)), ((8, 8), (40, 16)));
    }
}
