//! The store's blocking interface to object storage, with timeouts, a concurrency limit and a circuit breaker.
//!
//! Every write first verifies the identity of the location, and every deletion verifies the shard's claim.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tricord_object_storage::{StorageLocation, is_access_denied};
use tricord_runtime::{LogLimiter, Shutdown};
use tricord_storage::{BucketError, BucketFile, ColdBucket};

use super::claims::{ClaimStatus, ShardClaims};
use crate::metrics::ColdTierMetrics;

/// Maximum number of concurrent requests of a data node.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// The transfer rate that timeouts allow for, in addition to the configured timeout.
const MIN_BYTES_PER_S: u64 = 512 << 10;
/// A listing needs one request per 1,000 files, so it gets the time of a transfer of this size.
const LISTING_BYTES: u64 = 16 << 20;
/// After a failed read, reads fail immediately for this long, so that an outage costs one timeout per query.
const CIRCUIT_OPEN_TIME: Duration = Duration::from_secs(1);
/// The file with which a node tests its access to the bucket.
const PROBE_FILE: &str = "probe";
/// The file whose presence identifies the cluster's directory. It is written before the first object rather than
/// at startup, so that a start with a wrong location does not mark that location.
const MARKER_FILE: &str = "initialized";
/// The directory with one claim file per shard.
const CLAIMS_DIRECTORY: &str = "claims";
/// Size limit for the marker and the claim files.
const MAX_CONTROL_FILE_BYTES: u64 = 256;
/// Minimum interval between log messages about failed requests.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The cluster's files in a directory or in object storage.
pub(super) struct ObjectStorageBucket {
    location: StorageLocation,
    /// Whether the data directory is a copy of one that still exists. A copy only reads.
    is_copy: bool,
    claims: Mutex<ShardClaims>,
    timeout: Duration,
    permits: Semaphore,
    last_read_failure: Mutex<Option<Instant>>,
    has_passed_probe: AtomicBool,
    runtime: Handle,
    metrics: ColdTierMetrics,
    log_limiter: LogLimiter,
    shutdown: Shutdown,
}

impl ObjectStorageBucket {
    pub(super) fn new(
        location: StorageLocation,
        is_copy: bool,
        claims: ShardClaims,
        timeout: Duration,
        metrics: ColdTierMetrics,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            location,
            is_copy,
            claims: Mutex::new(claims),
            timeout,
            permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            last_read_failure: Mutex::default(),
            has_passed_probe: AtomicBool::new(false),
            runtime: Handle::current(),
            metrics,
            log_limiter: LogLimiter::new(LOG_INTERVAL),
            shutdown,
        }
    }

    pub(super) fn display_name(&self) -> &str {
        self.location.display_name()
    }

    /// Returns whether a request has failed since the last successful probe.
    pub(super) fn needs_probe(&self) -> bool {
        !self.has_passed_probe.load(Ordering::Relaxed)
    }

    /// Verifies the location, then writes, reads and deletes a file.
    pub(super) async fn probe(&self, has_objects: bool) -> Result<(), BucketError> {
        self.verify_location(has_objects).await?;
        self.request("put", 0, self.location.write(PROBE_FILE, Bytes::from_static(b"\n"))).await?;
        // Another node may have deleted the file already.
        self.request("get", 0, self.location.read_range(PROBE_FILE, 0..1)).await?;
        self.request("delete", 0, self.location.remove(PROBE_FILE)).await?;
        self.has_passed_probe.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that this node may write to the location, and returns whether the location is initialized. If the
    /// store `has_objects`, an uninitialized location is the wrong one.
    pub(super) async fn verify_location(&self, has_objects: bool) -> Result<bool, BucketError> {
        if self.is_copy {
            return Err(self.reject(
                "this data directory is a copy, so it only reads cold data; if it replaces the original, \
                 delete or rename the original and restart",
            ));
        }
        if self.read_control_file(MARKER_FILE).await?.is_some() {
            return Ok(true);
        }

        // A location of data format 7 has objects but no marker.
        let names = self.request("list", 0, self.location.list_names()).await?;
        if names.iter().any(|name| name.starts_with("shard-")) {
            self.write_marker().await?;
            return Ok(true);
        }

        if has_objects {
            return Err(self.reject(
                "the location does not have the files of this cluster; check that --cold-storage is correct \
                 and that its volume is mounted",
            ));
        }
        Ok(false)
    }

    /// Runs `check` while the probe file with this number exists.
    pub(super) async fn with_probe<T>(
        &self,
        probe: u64,
        check: impl Future<Output = T>,
    ) -> Result<T, BucketError> {
        let name = probe_file(probe);
        self.verify_location(false).await?;
        self.request("put", 0, self.location.write(&name, Bytes::from_static(b"\n"))).await?;

        let result = check.await;
        self.request("delete", 0, self.location.remove(&name)).await?;
        Ok(result)
    }

    pub(super) async fn has_probe(&self, probe: u64) -> bool {
        matches!(self.read_control_file(&probe_file(probe)).await, Ok(Some(_)))
    }

    /// Verifies the location, and initializes it if it is new.
    pub(super) async fn prepare_upload(&self, has_objects: bool) -> Result<(), BucketError> {
        if !self.verify_location(has_objects).await? {
            self.write_marker().await?;
        }
        Ok(())
    }

    /// Checks and, if necessary, writes the claims of shard directories. Fails if a claim is contested.
    pub(super) async fn renew_claims(&self, directories: &[String]) -> Result<(), BucketError> {
        self.claims.lock().retain(directories);

        let renewals: Vec<_> = directories.iter().map(|directory| self.renew_claim(directory)).collect();
        futures::future::join_all(renewals).await.into_iter().collect()
    }

    async fn renew_claim(&self, directory: &str) -> Result<(), BucketError> {
        let name = claim_file(directory);
        let stored = self.read_control_file(&name).await?.unwrap_or_default();
        let status = self.claims.lock().check(directory, &stored);
        if status == ClaimStatus::Held {
            return Ok(());
        }

        let content = self.claims.lock().content();
        self.request("put", 0, self.location.write(&name, content)).await?;
        self.claims.lock().insert(directory, &stored);

        if status == ClaimStatus::Overwritten {
            tracing::info!(
                directory,
                "restored an overwritten cold storage claim; the deletion delay restarts"
            );
        }
        if status == ClaimStatus::Contested {
            return Err(BucketError::Unavailable(format!(
                "another process with the same cluster ID claims {directory}, so its unused files are not \
                 deleted; stop any copy of this installation, or give it a copy of the location"
            )));
        }
        Ok(())
    }

    /// Treats a denied read as a missing file, because restricted credentials cannot distinguish the two. A
    /// missing file never permits a deletion, and the probe reports invalid credentials.
    async fn read_control_file(&self, name: &str) -> Result<Option<Bytes>, BucketError> {
        let read = async {
            match self.location.read_range(name, 0..MAX_CONTROL_FILE_BYTES).await {
                Err(error) if is_access_denied(&error) => Ok(None),
                result => result,
            }
        };
        self.request("get", 0, read).await
    }

    async fn write_marker(&self) -> Result<(), BucketError> {
        self.request("put", 0, self.location.write(MARKER_FILE, Bytes::from_static(b"\n"))).await
    }

    /// Stops all moves until the next successful probe, and returns the error for `reason`.
    fn reject(&self, reason: &str) -> BucketError {
        self.has_passed_probe.store(false, Ordering::Relaxed);
        BucketError::Unavailable(reason.to_owned())
    }

    /// Runs a request that transfers about `bytes`.
    async fn request<T>(
        &self,
        operation: &str,
        bytes: u64,
        request: impl Future<Output = anyhow::Result<T>>,
    ) -> Result<T, BucketError> {
        let _permit = self.permits.acquire().await;
        // Only reads use the circuit breaker. A bucket that is full or read-only must still serve queries.
        let is_read = operation == "get";
        if is_read && self.last_read_failure.lock().is_some_and(|time| time.elapsed() < CIRCUIT_OPEN_TIME) {
            return Err(BucketError::Unavailable("a get request has just failed".to_owned()));
        }

        let started = Instant::now();
        let timeout = self.timeout + Duration::from_secs(bytes / MIN_BYTES_PER_S);
        let result = tokio::select! {
            result = tokio::time::timeout(timeout, request) => result,
            () = self.shutdown.cancelled() => return Err(BucketError::Unavailable("the data node is shutting down".to_owned())),
        };
        self.metrics.record_request(operation, matches!(result, Ok(Ok(_))), started.elapsed());

        // A denial costs no timeout and may concern only one file, so it must not fail the reads of other files.
        let is_denied = matches!(&result, Ok(Err(error)) if is_access_denied(error));

        // Errors reach tenants, so only the log names the bucket.
        let (reason, details) = match result {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => (format!("a {operation} request failed"), format!("{error:#}")),
            Err(_) => (format!("a {operation} request timed out"), format!("timeout after {timeout:?}")),
        };
        if let Some(suppressed) = self.log_limiter.should_log() {
            let location = self.display_name();
            tracing::error!(location, operation, error = details, suppressed, "cold storage request failed");
        }

        self.has_passed_probe.store(false, Ordering::Relaxed);
        if is_read && !is_denied {
            *self.last_read_failure.lock() = Some(Instant::now());
        }
        Err(BucketError::Unavailable(reason))
    }

    async fn read_range(&self, (name, range): &(String, Range<u64>)) -> Result<Bytes, BucketError> {
        let read =
            self.request("get", range.end - range.start, self.location.read_range(name, range.clone()));
        let bytes = read.await?.ok_or_else(|| BucketError::Corrupt(name.clone()))?;
        self.metrics.downloaded_bytes.inc_by(bytes.len() as u64);
        Ok(bytes)
    }
}

fn probe_file(probe: u64) -> String {
    format!("{PROBE_FILE}-{probe:016x}")
}

fn claim_file(directory: &str) -> String {
    format!("{CLAIMS_DIRECTORY}/{directory}")
}

impl ColdBucket for ObjectStorageBucket {
    fn has_outage(&self) -> bool {
        self.needs_probe() && self.last_read_failure.lock().is_some()
    }

    fn read_ranges(
        &self,
        ranges: &[(String, Range<u64>)],
        on_result: &mut dyn FnMut(usize, Result<Bytes, BucketError>),
    ) {
        let read = |(index, range)| async move { (index, self.read_range(range).await) };
        let mut reads: FuturesUnordered<_> = ranges.iter().enumerate().map(read).collect();
        while let Some((index, result)) = self.runtime.block_on(reads.next()) {
            on_result(index, result);
        }
    }

    fn initialize(&self) -> Result<(), BucketError> {
        self.runtime.block_on(self.prepare_upload(false))
    }

    fn write(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        // A volume can be unmounted at any time.
        self.runtime.block_on(self.verify_location(true))?;

        let bytes = data.len() as u64;
        self.runtime.block_on(self.request("put", bytes, self.location.write(name, data)))?;
        self.metrics.uploaded_bytes.inc_by(bytes);
        Ok(())
    }

    fn list(&self, directory: &str) -> Result<Vec<BucketFile>, BucketError> {
        let files = self.runtime.block_on(self.request(
            "list",
            LISTING_BYTES,
            self.location.list_files(directory),
        ))?;
        let files = files.into_iter().map(|file| BucketFile { name: file.name, bytes: file.bytes });
        Ok(files.collect())
    }

    fn remove(&self, name: &str) -> Result<(), BucketError> {
        let directory = name.split('/').next().unwrap_or_default();
        let stored = self.runtime.block_on(self.read_control_file(&claim_file(directory)))?;
        if !self.claims.lock().may_delete(directory, &stored.unwrap_or_default()) {
            return Ok(());
        }

        self.runtime.block_on(self.request("delete", 0, self.location.remove(name)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tricord_runtime::Metrics;

    use super::*;

    const SHARD: &str = "shard-00000";
    const CHECK_INTERVAL: Duration = Duration::from_secs(1);
    /// The deletion delay in check intervals.
    const DELAY_CHECKS: u32 = 4;

    fn open_bucket(dir: &Path, process_id: u64) -> ObjectStorageBucket {
        let location = StorageLocation::open(dir, []).unwrap();
        let claims = ShardClaims::new(process_id, CHECK_INTERVAL, CHECK_INTERVAL * DELAY_CHECKS);
        let metrics = ColdTierMetrics::new(&Metrics::new());
        ObjectStorageBucket::new(location, false, claims, Duration::from_secs(60), metrics, Shutdown::new())
    }

    #[tokio::test]
    async fn failover_from_a_stalled_primary_is_not_a_conflict() {
        let dir = tempfile::tempdir().unwrap();
        let stalled = open_bucket(dir.path(), 1);
        let successor = open_bucket(dir.path(), 2);
        stalled.renew_claim(SHARD).await.unwrap();
        successor.renew_claim(SHARD).await.unwrap();

        // The former primary checks its claim once more before it receives the new shard map.
        stalled.renew_claim(SHARD).await.unwrap();
        stalled.renew_claims(&[]).await.unwrap();
        successor.renew_claim(SHARD).await.unwrap();

        // After the deletion delay, another overwrite counts as the first one again.
        for _ in 0..DELAY_CHECKS {
            successor.renew_claim(SHARD).await.unwrap();
        }
        stalled.renew_claim(SHARD).await.unwrap();
        successor.renew_claim(SHARD).await.unwrap();
    }

    #[tokio::test]
    async fn copy_with_less_frequent_checks_is_a_conflict_for_both_processes() {
        let dir = tempfile::tempdir().unwrap();
        let original = open_bucket(dir.path(), 1);
        let copy = open_bucket(dir.path(), 2);
        original.renew_claim(SHARD).await.unwrap();
        copy.renew_claim(SHARD).await.unwrap();

        // Each process finds one overwrite, and the original finds its claim intact in between.
        for bucket in [&original, &original, &copy] {
            bucket.renew_claim(SHARD).await.unwrap();
        }

        for bucket in [&original, &copy] {
            let error = bucket.renew_claim(SHARD).await.unwrap_err();
            assert!(error.to_string().contains("same cluster ID"), "{error}");
        }
    }
}
