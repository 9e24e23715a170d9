//! The store's blocking interface to object storage, with timeouts, a concurrency limit and a circuit breaker.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tricord_object_storage::StorageLocation;
use tricord_runtime::{LogLimiter, Shutdown};
use tricord_storage::{BucketError, BucketFile, ColdBucket};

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
/// Minimum interval between log messages about failed requests.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The cluster's files in a directory or in object storage.
pub(super) struct ObjectStorageBucket {
    location: StorageLocation,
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
        timeout: Duration,
        metrics: ColdTierMetrics,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            location,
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

    /// Writes, reads and deletes a file, unless no request has failed since that last succeeded.
    pub(super) async fn probe(&self) -> Result<(), BucketError> {
        if self.needs_probe() {
            self.request("put", 0, self.location.write(PROBE_FILE, Bytes::from_static(b"\n"))).await?;
            // Another node may have deleted the file already.
            self.request("get", 0, self.location.read_range(PROBE_FILE, 0..1)).await?;
            self.request("delete", 0, self.location.remove(PROBE_FILE)).await?;
            self.has_passed_probe.store(true, Ordering::Relaxed);
        }
        Ok(())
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
        if is_read {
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

    fn write(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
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
        self.runtime.block_on(self.request("delete", 0, self.location.remove(name)))
    }
}
