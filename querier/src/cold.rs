//! Moves old data to cold storage. `tricord_storage` implements the steps; this module schedules them and appends
//! their WAL entries.
//!
//! Every node installs the committed records of its shards. For the shards of which it is primary, it also
//! completes frozen days, freezes the days that are due, and deletes garbage from the bucket. Steps run one at a
//! time. After a crash or a change of primary, the shard's state determines the next step.
//!
//! A copy of a data directory has the cluster ID of its original, and so the same files in the bucket. `origin` and
//! `claims` keep it from deleting them.

mod bucket;
mod claims;
mod origin;
mod queue;
mod sharing;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_metadata_client::NodeIdentity;
use tricord_model::{HumanDuration, ShardId};
use tricord_object_storage::StorageLocation;
use tricord_runtime::{ByteThrottle, LogLimiter, Metrics as Registry, Shutdown, blocking, now_ms};
use tricord_storage::{self as storage, BucketError, Store};
use tricord_wire::Error;

use crate::maintenance::{cleanup_day, pace};
use crate::metrics::ColdTierMetrics;
use crate::replica::{ReplicaHandle, ReplicaManager};
use crate::write::ShardWriter;
use bucket::ObjectStorageBucket;
use claims::ShardClaims;
use queue::{DayQueue, ShardDay};

/// Interval between checks for days to move and records to install.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// The delay of the first cleanup and the first listing, which lets a restarted node catch up first.
const FIRST_CLEANUP_DELAY: Duration = Duration::from_secs(60);
/// Interval between searches for objects with erased traces, which do not wait for the daily cleanup.
const ERASURE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Upper limit for the interval between checks that the objects of erased traces and deleted tenants are gone.
const MAX_GARBAGE_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Upper limit for the interval between listings of the bucket.
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// Upper limit for the interval between checks of the claims.
const MAX_CLAIM_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum interval between log messages about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Whether a pass runs in the background or for an administrator, who waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PassMode {
    /// Uploads are throttled, failed days are retried with a backoff, and small amounts of late data stay local.
    Background,
    Forced,
}

/// The data node's settings for the cold tier.
#[derive(Clone, Copy)]
pub(crate) struct ColdTierSettings {
    pub(crate) after: HumanDuration,
    pub(crate) delete_delay: HumanDuration,
    pub(crate) timeout: HumanDuration,
    pub(crate) cache_bytes: u64,
    pub(crate) upload_bytes_per_s: u64,
}

impl ColdTierSettings {
    fn claim_interval(&self) -> Duration {
        (Duration::from(self.delete_delay) / 4).clamp(PASS_INTERVAL, MAX_CLAIM_INTERVAL)
    }
}

/// The cold tier of a data node.
pub(crate) struct ColdTier {
    replicas: Arc<ReplicaManager>,
    bucket: Arc<ObjectStorageBucket>,
    settings: ColdTierSettings,
    throttle: ByteThrottle,
    queue: Mutex<DayQueue>,
    /// Serializes the steps of background and forced passes.
    step_lock: tokio::sync::Mutex<()>,
    metrics: ColdTierMetrics,
    log_limiter: LogLimiter,
    shutdown: Shutdown,
}

/// A store's connection to cold storage, before its replicas have started.
pub(crate) struct AttachedBucket(Arc<ObjectStorageBucket>, ColdTierMetrics);

/// Connects a store to the cluster's directory in `location`. `dir` is the directory with the node's identity.
/// Sends no request.
pub(crate) async fn attach(
    store: &Arc<Store>,
    location: &StorageLocation,
    identity: &NodeIdentity,
    dir: &Path,
    settings: ColdTierSettings,
    registry: &Registry,
    shutdown: Shutdown,
) -> Result<AttachedBucket, storage::Error> {
    // A full disk must not prevent the start. The claims still apply.
    let original =
        origin::find_original(dir, &identity.cluster_id, identity.node_id).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot record the path of the data directory");
            None
        });
    if let Some(original) = &original {
        tracing::warn!(original = %original.display(), "the data directory is a copy; cold storage is read-only");
    }

    let metrics = ColdTierMetrics::new(registry);
    let claims = ShardClaims::new(rand::random(), settings.claim_interval(), settings.delete_delay.into());
    let bucket = Arc::new(ObjectStorageBucket::new(
        location.child(&identity.cluster_id),
        original.is_some(),
        claims,
        settings.timeout.into(),
        metrics.clone(),
        shutdown,
    ));
    let store = store.clone();
    let shared = bucket.clone();
    blocking(move || store.attach_cold_storage(shared, settings.cache_bytes)).await?;
    Ok(AttachedBucket(bucket, metrics))
}

/// Checks that a store can run without cold storage.
pub(crate) fn check_not_required(store: &Store) -> Result<(), crate::Error> {
    let stats = store.cold_stats();
    if stats.objects > 0 {
        let message = "the data directory refers to data in cold storage; set --cold-storage to its URL";
        return Err(crate::Error::Config(message.to_owned()));
    }
    if stats.moving_days > 0 {
        tracing::warn!(
            days = stats.moving_days,
            "some days are waiting to move to cold storage and are not compacted; set --cold-storage"
        );
    }
    Ok(())
}

impl ColdTier {
    pub(crate) fn new(
        AttachedBucket(bucket, metrics): AttachedBucket,
        replicas: Arc<ReplicaManager>,
        settings: ColdTierSettings,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            replicas,
            bucket,
            settings,
            throttle: ByteThrottle::new(settings.upload_bytes_per_s),
            queue: Mutex::default(),
            step_lock: tokio::sync::Mutex::default(),
            metrics,
            log_limiter: LogLimiter::new(LOG_INTERVAL),
            shutdown,
        }
    }

    /// Runs background passes until shutdown.
    pub(crate) async fn run(self: Arc<Self>, writer: &ShardWriter) {
        let sweep_interval =
            (Duration::from(self.settings.delete_delay) / 4).clamp(PASS_INTERVAL, MAX_SWEEP_INTERVAL);
        let started = Instant::now();
        let mut last_cleanup_day = None;
        let mut next_erasure_check = started + ERASURE_CHECK_INTERVAL;
        let mut next_garbage_check = started;
        let mut next_sweep = started + sweep_interval.min(FIRST_CLEANUP_DELAY);

        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(PASS_INTERVAL) => {}
            }
            if !self.replicas.store.is_replayed() {
                continue;
            }

            let day = cleanup_day(now_ms());
            if last_cleanup_day != Some(day) && started.elapsed() >= FIRST_CLEANUP_DELAY {
                last_cleanup_day = self.report(self.find_rewrites().await).then_some(day);
            }

            if Instant::now() >= next_erasure_check {
                if self.with_store(Store::is_scrub_due).await {
                    self.report(self.find_rewrites().await);
                }
                next_erasure_check = Instant::now() + ERASURE_CHECK_INTERVAL;
            }

            self.report(self.run_pass(writer, PassMode::Background).await);
            if Instant::now() >= next_sweep && self.report(self.sweep().await) {
                next_sweep = Instant::now() + sweep_interval;
            }

            if Instant::now() >= next_garbage_check {
                self.report(
                    self.with_store(|store| store.complete_scrubs(now_ms())).await.map_err(Error::from),
                );
                next_garbage_check = Instant::now() + sweep_interval.min(MAX_GARBAGE_CHECK_INTERVAL);
            }
        }
    }

    /// Renews the claims until shutdown. This is independent of the passes, which can take hours.
    pub(crate) async fn run_claims(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(self.settings.claim_interval()) => {}
            }
            self.report(self.renew_claims().await.map_err(Error::from));
        }
    }

    async fn renew_claims(&self) -> Result<(), storage::Error> {
        // The passes report a wrong location.
        if !self.bucket.verify_location(false).await? {
            return Ok(());
        }

        // A primary that cannot accept writes must still protect its files.
        let mut handles = self.replicas.handles();
        handles.retain(|handle| self.is_primary(handle));
        let directories: Vec<String> =
            handles.iter().map(|handle| storage::shard_directory(handle.id)).collect();
        Ok(self.bucket.renew_claims(&directories).await?)
    }

    fn is_primary(&self, handle: &ReplicaHandle) -> bool {
        handle.inspect_machine(|machine| machine.view().primary == Some(self.replicas.node))
    }

    async fn has_objects(&self) -> bool {
        self.with_store(|store| store.cold_stats().objects > 0).await
    }

    /// Moves all days that are due at full speed. With `clean`, also rewrites the objects that have deleted data.
    pub(crate) async fn run_now(self: &Arc<Self>, writer: &ShardWriter, clean: bool) -> Result<(), Error> {
        if clean {
            self.find_rewrites().await?;
        }
        self.run_pass(writer, PassMode::Forced).await
    }

    /// Logs and counts a failure. Returns whether `result` is a success.
    fn report(&self, result: Result<(), Error>) -> bool {
        let Err(error) = result else { return true };
        if !self.shutdown.is_triggered() {
            self.metrics.failures.inc();
            if let Some(suppressed) = self.log_limiter.should_log() {
                let location = self.bucket.display_name();
                tracing::warn!(location, %error, suppressed, "cold tier maintenance failed; will retry");
            }
        }
        false
    }

    /// Runs a step of the store on a blocking thread.
    async fn with_store<T: Send + 'static>(&self, step: impl FnOnce(&Store) -> T + Send + 'static) -> T {
        let store = self.replicas.store.clone();
        blocking(move || step(&store)).await
    }

    /// Returns the shards whose days this node may move.
    fn primary_shards(&self) -> Vec<Arc<ReplicaHandle>> {
        if self.replicas.cluster.is_restoring() {
            return Vec::new();
        }

        let now_ms = self.replicas.now_ms();
        let mut handles = self.replicas.handles();
        handles.retain(|handle| {
            handle.inspect_machine(|machine| machine.check_writable(now_ms, machine.view().epoch).is_ok())
        });
        handles
    }

    async fn run_pass(self: &Arc<Self>, writer: &ShardWriter, mode: PassMode) -> Result<(), Error> {
        // This reports a wrong URL or wrong credentials at once, and no day is frozen during an outage.
        if self.bucket.needs_probe() {
            self.bucket.probe(self.has_objects().await).await.map_err(storage::Error::from)?;
        }

        let mut result = self.install_records(mode).await;
        for (day, is_frozen) in self.due_days(mode).await {
            let Some(handle) = self.replicas.shard(day.shard) else { continue };
            let moved = self.move_day(writer, &handle, (day, is_frozen), mode).await;
            let moved = ignore_cancellation(moved);
            self.queue.lock().record_attempt(day, moved.is_ok(), Instant::now());
            result = result.and(moved).and(self.install_records(mode).await);
            if self.shutdown.is_triggered() || self.bucket.needs_probe() {
                break;
            }
        }
        result
    }

    /// Returns the days to move, and whether each is frozen. Frozen days come first. The others are sorted by
    /// time, because an SST file can be deleted only after all shards have moved its day.
    async fn due_days(&self, mode: PassMode) -> Vec<(ShardDay, bool)> {
        let shards: Vec<ShardId> = self.primary_shards().iter().map(|handle| handle.id).collect();
        let rewrites = self.queue.lock().rewrites(&shards);
        let after_ms = self.settings.after.as_millis().cast_signed();

        let find = move |store: &Store| {
            let now_ms = now_ms();
            let is_forced = mode == PassMode::Forced;
            let mut days: Vec<_> = rewrites.into_iter().map(|day| (day, false)).collect();
            for shard in shards {
                let frozen = store.cold_progress(shard).to_upload.into_iter().map(|day_ms| (day_ms, true));
                let due = store.days_to_freeze(shard, now_ms.saturating_sub(after_ms), now_ms, is_forced);
                let all = frozen.chain(due.into_iter().map(|day_ms| (day_ms, false)));
                days.extend(all.map(|(day_ms, is_frozen)| (ShardDay { day_ms, shard }, is_frozen)));
            }
            days
        };
        let mut days = self.with_store(find).await;

        let queue = self.queue.lock();
        days.retain(|(day, _)| mode == PassMode::Forced || queue.is_ready(*day, Instant::now()));
        days.sort_unstable_by_key(|(day, is_frozen)| (!is_frozen, *day));
        days.dedup();
        days
    }

    /// Freezes a day if necessary, uploads it and appends its record. Is canceled if the day has changed.
    async fn move_day(
        self: &Arc<Self>,
        writer: &ShardWriter,
        handle: &Arc<ReplicaHandle>,
        (ShardDay { day_ms, shard }, is_frozen): (ShardDay, bool),
        mode: PassMode,
    ) -> Result<(), Error> {
        let _step = self.step_lock.lock().await;
        let has_objects = self.has_objects().await;
        if !has_objects {
            self.verify_sharing(handle).await?;
        }
        self.bucket.prepare_upload(has_objects).await.map_err(storage::Error::from)?;

        let tier = Arc::clone(self);
        let target = Arc::clone(handle);
        if !is_frozen {
            let is_rewrite = self.queue.lock().is_rewrite(ShardDay { day_ms, shard });
            // Another pass may have moved the day since it was found.
            let is_due = move |store: &Store| {
                is_rewrite || store.days_to_freeze(shard, i64::MAX, now_ms(), true).contains(&day_ms)
            };
            if !self.with_store(is_due).await {
                return Ok(());
            }
            writer.append_tiering_entry(handle, move |store| store.validate_freeze(shard, day_ms)).await?;
            self.queue.lock().remove_rewrite(ShardDay { day_ms, shard });
        }
        let throttle = move |bytes| tier.pace_upload(&target, bytes, mode);
        let upload =
            move |store: &Store| store.upload_day(shard, day_ms, (now_ms(), rand::random()), &throttle);
        let upload = self.with_store(upload).await?;
        let bytes = upload.bytes();
        writer.append_tiering_entry(handle, move |store| store.validate_upload(&upload)).await?;
        self.metrics.moved_days.inc();
        let day = tricord_model::format_timestamp(day_ms);
        tracing::info!(shard = shard.0, day, bytes, "moved a day to cold storage");
        Ok(())
    }

    /// Limits the rate of an upload. Returns `false` to cancel it.
    fn pace_upload(&self, handle: &ReplicaHandle, bytes: u64, mode: PassMode) -> bool {
        let bytes = if mode == PassMode::Background { bytes } else { 0 };
        pace(&self.throttle, bytes, &self.shutdown) && self.is_primary(handle)
    }

    /// Installs the committed records of all shards. Returns the first error.
    async fn install_records(&self, mode: PassMode) -> Result<(), Error> {
        let find = |store: &Store| -> Vec<ShardDay> {
            let days = |shard| {
                store
                    .cold_progress(shard)
                    .to_install
                    .into_iter()
                    .map(move |day_ms| ShardDay { day_ms, shard })
            };
            store.shards().into_iter().flat_map(days).collect()
        };

        let mut result = Ok(());
        for day in self.with_store(find).await {
            if mode == PassMode::Background && !self.queue.lock().is_ready(day, Instant::now()) {
                continue;
            }
            let installed = self.with_store(move |store| store.install_day(day.shard, day.day_ms)).await;
            let installed = ignore_cancellation(installed.map_err(Error::from));
            self.queue.lock().record_attempt(day, installed.is_ok(), Instant::now());
            result = result.and(installed);
        }
        result
    }

    /// Searches the cold generations for deleted and expired data, and queues the days that have some.
    pub(crate) async fn find_rewrites(&self) -> Result<(), Error> {
        let find = |store: &Store| -> Result<Vec<ShardDay>, storage::Error> {
            let mut days = Vec::new();
            for shard in store.shards() {
                let found = store.cold_days_to_rewrite(shard, now_ms())?;
                days.extend(found.into_iter().map(|day_ms| ShardDay { day_ms, shard }));
            }
            Ok(days)
        };
        let _step = self.step_lock.lock().await;
        let days = self.with_store(find).await?;
        self.queue.lock().set_rewrites(days);
        Ok(())
    }

    /// Deletes garbage from the bucket and from the cache, and counts the objects that the bucket has lost.
    async fn sweep(&self) -> Result<(), Error> {
        let _step = self.step_lock.lock().await;
        let shards: Vec<ShardId> = self.primary_shards().iter().map(|handle| handle.id).collect();
        let delay_ms = self.settings.delete_delay.as_millis().cast_signed();
        let monotonic_ms = self.replicas.now_ms().cast_signed();

        let sweep = move |store: &Store| {
            store.trim_cold_cache();
            let mut missing_objects = 0;
            for shard in shards {
                match store.sweep_cold_storage(shard, monotonic_ms, delay_ms) {
                    Ok(report) => missing_objects += report.missing_objects,
                    Err(error @ storage::Error::Cold(BucketError::Unavailable(_))) => return Err(error),
                    Err(error) => {
                        tracing::warn!(shard = shard.0, %error, "cannot delete unused cold objects")
                    }
                }
            }
            Ok(missing_objects)
        };

        let missing_objects = self.with_store(sweep).await?;
        self.metrics.missing_objects.set(missing_objects.cast_signed());
        Ok(())
    }
}

/// Treats a step that was canceled, because its day or its shard has changed, as done. The next pass finds the
/// day again if it still needs the step.
fn ignore_cancellation(result: Result<(), Error>) -> Result<(), Error> {
    use tricord_wire::ErrorKind::{Cancelled, NotServing, StaleEpoch};
    result.or_else(|error| {
        if matches!(error.kind, Cancelled | NotServing | StaleEpoch) { Ok(()) } else { Err(error) }
    })
}
