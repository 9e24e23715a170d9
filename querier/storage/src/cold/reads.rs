//! The cold reads of one query: their limits, their statistics, and the generations that it has to omit.
//!
//! A query cannot continue after a generation has failed halfway, so it runs in *attempts*. The first attempt may
//! use only the caches, which lets the caller keep requests to the bucket off the threads that serve recent data.
//! The second may send requests. If those fail, further attempts omit the affected generations and report them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_fragment::{ColdGap, ColdReadStats};
use tricord_model::{ShardId, Tenant};
use tricord_rocks::RocksDb;

use super::prefetch::ReadPredictor;
use crate::error::BucketError;
use crate::manifest::{ManifestEntry, day_len_ms};
use crate::{Error, keys};

/// After this many attempts have found corrupt objects, the next one omits all cold generations.
const MAX_CORRUPT_ATTEMPTS: usize = 8;

/// A cold generation with its shard and day.
pub(super) type ColdGenerationId = (ShardId, i64, ManifestEntry);

/// The reason why an attempt must be repeated.
#[derive(Debug, Default)]
struct AttemptFailure {
    needs_requests: bool,
    is_bucket_unavailable: bool,
    corrupt_objects: HashSet<u64>,
}

/// One attempt of a query. All of its readers share it.
#[derive(Debug, Default)]
pub struct ColdReads {
    may_send_requests: bool,
    max_bytes: u64,
    omits_all: bool,
    omitted_objects: HashSet<u64>,
    corrupt_attempts: usize,
    requests: AtomicU64,
    requested_bytes: AtomicU64,
    cached_bytes: AtomicU64,
    failure: Mutex<Option<AttemptFailure>>,
    /// The generations that readers have omitted, by object ID.
    omitted: Mutex<HashMap<u64, ColdGenerationId>>,
}

impl ColdReads {
    /// Creates the first attempt of a query that may request `max_bytes` from the bucket.
    #[must_use]
    pub fn new(max_bytes: u64) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    /// Returns whether the attempt may block on requests to the bucket.
    #[must_use]
    pub fn may_send_requests(&self) -> bool {
        self.may_send_requests && !self.omits_all
    }

    /// Returns whether the attempt's result may lack cold data.
    #[must_use]
    pub fn omits_data(&self) -> bool {
        self.omits_all || !self.omitted_objects.is_empty()
    }

    /// Returns the next attempt if this one has failed because of cold storage. Call this after all readers of
    /// the attempt have finished.
    #[must_use]
    pub fn next_attempt(&self) -> Option<Self> {
        let failure = self.failure.lock().take()?;
        let corrupt_attempts = self.corrupt_attempts + usize::from(!failure.needs_requests);
        Some(Self {
            may_send_requests: true,
            max_bytes: self.max_bytes,
            omits_all: failure.is_bucket_unavailable || corrupt_attempts >= MAX_CORRUPT_ATTEMPTS,
            omitted_objects: &self.omitted_objects | &failure.corrupt_objects,
            corrupt_attempts,
            requests: self.requests.load(Ordering::Relaxed).into(),
            requested_bytes: self.requested_bytes.load(Ordering::Relaxed).into(),
            ..Self::default()
        })
    }

    /// Returns the statistics of all attempts so far, and the ranges in which this one omitted data of `tenant`.
    pub(crate) fn stats(&self, rocks: &RocksDb, window_len_ms: i64, tenant: &Tenant) -> ColdReadStats {
        let mut gaps: BTreeMap<ShardId, ColdGap> = BTreeMap::new();
        for (shard, day_ms, entry) in self.omitted.lock().values() {
            let prefix = keys::tenant(entry.generation(*day_ms), *shard, tenant);
            let pages = rocks.cursor(keys::INDEX, &prefix, &keys::prefix_end(&prefix));
            if pages.is_ok_and(|pages| pages.item().is_none() && pages.status().is_ok()) {
                continue;
            }
            let until_ms = day_ms.saturating_add(day_len_ms(window_len_ms));
            let gap = gaps.entry(*shard).or_insert(ColdGap { shard: *shard, from_ms: *day_ms, until_ms });
            (gap.from_ms, gap.until_ms) = (gap.from_ms.min(*day_ms), gap.until_ms.max(until_ms));
        }
        ColdReadStats {
            requests: self.requests.load(Ordering::Relaxed),
            bytes: self.requested_bytes.load(Ordering::Relaxed),
            cached_bytes: self.cached_bytes.load(Ordering::Relaxed),
            gaps: gaps.into_values().collect(),
        }
    }
}

/// The cold reads of one [`StoreReader`](crate::StoreReader).
#[derive(Debug, Default)]
pub(crate) struct ReaderColdState {
    /// The attempt. Without one, the reader sends requests without a limit and omits nothing.
    pub(crate) attempt: Option<Arc<ColdReads>>,
    pub(super) predictor: Mutex<ReadPredictor>,
}

impl ReaderColdState {
    /// Returns whether the reader must read a generation that it has found in a manifest.
    pub(crate) fn includes(&self, shard: ShardId, day_ms: i64, entry: &ManifestEntry) -> bool {
        let (Some(object), Some(attempt)) = (entry.cold, &self.attempt) else { return true };
        if attempt.omits_all || attempt.omitted_objects.contains(&object.id.get()) {
            attempt.omitted.lock().insert(object.id.get(), (shard, day_ms, *entry));
            return false;
        }
        if attempt.may_send_requests {
            self.predictor.lock().add_generation(object.id.get(), (shard, day_ms, *entry));
        }
        true
    }

    /// Counts a request for `bytes`, or fails if the attempt does not permit it.
    pub(super) fn begin_request(&self, bytes: u64) -> Result<(), Error> {
        let Some(attempt) = &self.attempt else { return Ok(()) };
        if !attempt.may_send_requests {
            attempt.failure.lock().get_or_insert_default().needs_requests = true;
            return Err(Error::ColdReadDeferred);
        }
        if attempt.requested_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > attempt.max_bytes {
            return Err(Error::ColdReadLimit { limit: attempt.max_bytes });
        }
        attempt.requests.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn record_cache_hit(&self, bytes: u64) {
        if let Some(attempt) = &self.attempt {
            attempt.cached_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Records that an object could not be read, so that the next attempt omits it.
    pub(super) fn record_failure(&self, object_id: u64, error: &BucketError) {
        let Some(attempt) = &self.attempt else { return };
        let mut failure = attempt.failure.lock();
        let failure = failure.get_or_insert_default();
        match error {
            BucketError::Corrupt(_) => _ = failure.corrupt_objects.insert(object_id),
            BucketError::Unavailable(_) => failure.is_bucket_unavailable = true,
        }
    }
}
