//! Compares the checksums of replicas in the background, and resyncs a replica that has diverged.
//!
//! The primary requests the checksums of one time range after another from all in-sync replicas, including
//! itself. A resync replaces the entire shard, so `comparison` chooses a replica only after the last range.

mod comparison;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};
use tricord_model::time_units::HOUR_MS;
use tricord_model::{Epoch, NodeId, ShardId, format_timestamp};
use tricord_routing::ShardConfig;
use tricord_runtime::now_ms;
use tricord_storage::CHECKSUM_RANGE_MS;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::ReplicaManager;
use crate::cancel::CancelOnDrop;
use comparison::{RangeChecksums, ShardComparison};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// The comparison pauses once its requests have taken this long in total.
const MAX_BUSY_TIME: Duration = Duration::from_secs(1);
/// The length of a pause, as a multiple of the time that the preceding requests took.
const PAUSE_FACTOR: u32 = 100;
/// Replaces [`PAUSE_FACTOR`] in a shard that differs, because its repair waits for the remaining ranges.
const DIVERGED_PAUSE_FACTOR: u32 = 10;
/// Limits the pause after a stalled request, as a multiple of the interval between passes.
const MAX_PAUSE_INTERVALS: u32 = 6;
/// A range is expected to receive writes until its start is this old.
const RECENT_RANGE_AGE_MS: i64 = CHECKSUM_RANGE_MS + 2 * HOUR_MS;

impl ReplicaManager {
    /// Compares the replicas of the shards that this node leads until shutdown. Waits for `interval` before
    /// each pass.
    pub(crate) async fn compare_checksums(self: Arc<Self>, interval: Duration) {
        let diverged = Arc::new(Mutex::new(BTreeSet::new()));
        let mut verifier = ReplicaVerifier {
            replicas: self.clone(),
            diverged: Arc::clone(&diverged),
            busy_time: Duration::ZERO,
            max_pause: interval.saturating_mul(MAX_PAUSE_INTERVALS),
        };
        let passes = async {
            loop {
                sleep(interval).await;
                verifier.verify_shards().await;
            }
        };

        // A pass can take days, so the gauge follows the shard map independently.
        let mut maps = self.cluster.subscribe();
        let map_changes = async {
            while maps.changed().await.is_ok() {
                self.report_diverged(&diverged);
            }
        };

        tokio::select! {
            () = self.shutdown.cancelled() => {}
            () = passes => {}
            () = map_changes => {}
        }
    }

    /// Removes the shards that this node no longer leads from `diverged`, and updates the gauge.
    fn report_diverged(&self, diverged: &Mutex<BTreeSet<ShardId>>) {
        let map = self.cluster.map();
        let mut shards = diverged.lock();
        shards.retain(|shard| map.shard(*shard).is_some_and(|config| config.primary == Some(self.node)));
        self.metrics.diverged_shards.set(shards.len() as i64);
    }

    /// Returns the checksums of a range, or starts the resync that the primary has requested.
    pub(crate) async fn handle_checksum(
        &self,
        request: pb::ChecksumRequest,
    ) -> Result<pb::ChecksumResponse, Error> {
        let shard = ShardId(request.shard);
        let epoch = Epoch(request.epoch);
        let start_ms = request.start_ms;
        self.check_recipient(&request.cluster_id, request.to_node)?;
        self.check_readable(shard, epoch, true)?;

        if request.resync {
            self.store.mark_diverged(shard, start_ms);
            return Ok(pb::ChecksumResponse::default());
        }

        let _checksum_guard = self.checksum_lock.lock().await;
        let cancel = Arc::new(AtomicBool::new(false));
        let _cancel_guard = CancelOnDrop(cancel.clone());
        let store = self.store.clone();
        // The scan may take seconds, so it must not occupy a thread of the pool that writes use.
        let scan = tokio::task::spawn_blocking(move || store.checksums(shard, start_ms, now_ms(), &cancel));
        let response = scan.await.map_err(Error::internal)??;

        // A new primary may have truncated entries that the scan saw.
        self.check_readable(shard, epoch, true)?;
        Ok(response)
    }
}

/// The primary's side of the comparison.
struct ReplicaVerifier {
    replicas: Arc<ReplicaManager>,
    /// The shards with a difference for which no resync has started.
    diverged: Arc<Mutex<BTreeSet<ShardId>>>,
    /// The duration of the requests since the last pause.
    busy_time: Duration,
    max_pause: Duration,
}

impl ReplicaVerifier {
    async fn verify_shards(&mut self) {
        self.busy_time = Duration::ZERO;
        let mut shards: Vec<ShardId> =
            self.replicas.cluster.map().shards.iter().map(|config| config.shard).collect();
        // With a fixed order, frequent restarts would keep the last shards from being compared.
        shards.shuffle(&mut rand::rng());

        for shard in shards {
            let map = self.replicas.cluster.map();
            let Some(config) = map.shard(shard).filter(|config| config.primary == Some(self.replicas.node))
            else {
                continue;
            };
            if config.in_sync.len() < 2 {
                continue;
            }

            if let Err(error) = self.verify_shard(config, map.min_insync as usize).await {
                self.replicas.metrics.record_checksum_range("failed");
                tracing::info!(shard = shard.0, %error, "cannot compare replica checksums; the next pass retries");
            }
        }
    }

    /// Compares all ranges of a shard. Fails if its configuration changes in the meantime.
    async fn verify_shard(&mut self, config: &ShardConfig, min_insync: usize) -> Result<(), Error> {
        let mut comparison = ShardComparison::default();
        let mut first_difference_ms = None;
        let mut is_complete = true;

        let mut next_start_ms = self.fetch_range(config, i64::MIN).await?.next_start_ms();
        while let Some(start_ms) = next_start_ms {
            let range = self.fetch_range(config, start_ms).await?;
            next_start_ms = range.next_start_ms();

            // A purge can remove every trace of a delete that another replica applied only after its scan. A
            // difference therefore counts only if it is found twice.
            let difference = range.first_difference();
            let is_settled = range.is_settled()
                && (difference.is_none() || self.fetch_range(config, start_ms).await?.confirms(&range));
            if !is_settled {
                self.replicas.metrics.record_checksum_range("skipped");
                is_complete &= start_ms > now_ms() - RECENT_RANGE_AGE_MS;
                continue;
            }

            comparison.add(&range);
            let Some(difference) = difference else {
                self.replicas.metrics.record_checksum_range("equal");
                continue;
            };

            self.replicas.metrics.record_checksum_range("different");
            self.set_diverged(config.shard, true);
            first_difference_ms.get_or_insert(start_ms);
            tracing::error!(
                shard = config.shard.0,
                tenant = difference.key.tenant,
                signal = difference.key.signal,
                window = format_timestamp(difference.key.window_ms),
                records = difference.records_by_node,
                "replica checksums differ"
            );
        }

        // Any replica may have the only copy of an old range that was skipped.
        if !is_complete {
            return Ok(());
        }

        if let Some(start_ms) = first_difference_ms {
            let replaceable = comparison.replaceable_replica(&config.in_sync, self.replicas.node);
            let Some(node) = replaceable.filter(|_| config.in_sync.len() > min_insync) else {
                tracing::error!(
                    shard = config.shard.0,
                    "no diverged replica can be resynced safely; see TricordReplicasDiverged in the runbook"
                );
                return Ok(());
            };

            self.send(pb::ChecksumRequest { resync: true, ..self.request(config, node, start_ms) }).await?;
            tracing::warn!(shard = config.shard.0, node = node.0, "resyncing a diverged replica");
        }
        self.set_diverged(config.shard, false);
        Ok(())
    }

    /// Requests the checksums of a range from all in-sync replicas, after a pause if one is due.
    async fn fetch_range(&mut self, config: &ShardConfig, start_ms: i64) -> Result<RangeChecksums, Error> {
        if self.busy_time >= MAX_BUSY_TIME {
            let is_diverged = self.diverged.lock().contains(&config.shard);
            let factor = if is_diverged { DIVERGED_PAUSE_FACTOR } else { PAUSE_FACTOR };
            let pause = std::mem::take(&mut self.busy_time) * factor;
            sleep(pause.min(self.max_pause)).await;
        }

        let started = Instant::now();
        let mut requests = Vec::new();
        for node in &config.in_sync {
            requests.push(self.send(self.request(config, *node, start_ms)));
        }
        let responses = try_join_all(requests).await;

        self.busy_time += started.elapsed();
        Ok(RangeChecksums::new(config.in_sync.iter().copied().zip(responses?).collect()))
    }

    fn request(&self, config: &ShardConfig, node: NodeId, start_ms: i64) -> pb::ChecksumRequest {
        pb::ChecksumRequest {
            cluster_id: self.replicas.cluster_id.clone(),
            to_node: node.0,
            shard: config.shard.0,
            epoch: config.epoch.0,
            start_ms,
            resync: false,
        }
    }

    async fn send(&self, request: pb::ChecksumRequest) -> Result<pb::ChecksumResponse, Error> {
        let node = self.replicas.cluster.data_node(NodeId(request.to_node))?;
        let response = timeout(REQUEST_TIMEOUT, node.checksum(request)).await;
        response.map_err(|_| Error::new(ErrorKind::Timeout, "timeout requesting checksums from a replica"))?
    }

    fn set_diverged(&self, shard: ShardId, is_diverged: bool) {
        if is_diverged {
            self.diverged.lock().insert(shard);
        } else {
            self.diverged.lock().remove(&shard);
        }
        self.replicas.report_diverged(&self.diverged);
    }
}
