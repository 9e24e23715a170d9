//! Watches the shard map through a stream from one metadata member, and fails over to another member if the
//! stream breaks or times out.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tricord_routing::{FORMAT_LEVEL, ShardMap, check_cluster_level, short_cluster_id};
use tricord_runtime::{Backoff, sleep_aligned};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use crate::connectivity::ConnectivityTracker;
use crate::convert;
use crate::members::{ATTEMPT_TIMEOUT, MemberClient, retry_delay};
use crate::metrics::ClientMetrics;

/// Members confirm the shard map every second. A stream that is idle for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Background task that keeps the shard map up to date.
pub(crate) struct ShardMapWatcher {
    pub(crate) members: MemberClient,
    pub(crate) map: Arc<watch::Sender<Arc<ShardMap>>>,
    pub(crate) map_confirmed_at: Arc<Mutex<Instant>>,
    pub(crate) metrics: ClientMetrics,
    pub(crate) connectivity: Arc<ConnectivityTracker>,
    pub(crate) registered_cluster: Arc<RegisteredCluster>,
    pub(crate) rules_revision: Arc<watch::Sender<u64>>,
    pub(crate) store_version: Arc<watch::Sender<u64>>,
}

/// The ID of the cluster that this process is registered in, or empty before registration. Shard maps with
/// another ID are rejected, because the configured addresses may include a member of another cluster.
#[derive(Default)]
pub(crate) struct RegisteredCluster(Mutex<String>);

impl RegisteredCluster {
    /// Sets the cluster ID, and discards the current shard map if it belongs to another cluster.
    pub(crate) fn set(&self, cluster_id: &str, map: &watch::Sender<Arc<ShardMap>>) {
        // Hold the lock until the map is reset, so that the watcher cannot install another map concurrently.
        let mut registered_id = self.0.lock();
        cluster_id.clone_into(&mut registered_id);
        map.send_if_modified(|map| {
            let is_foreign = !map.cluster_id.is_empty() && map.cluster_id != cluster_id;
            if is_foreign {
                *map = Arc::default();
            }
            is_foreign
        });
    }
}

impl ShardMapWatcher {
    pub(crate) async fn run(self, cancellation: CancellationToken) {
        let watching = self.watch_with_failover();
        tokio::pin!(watching);
        loop {
            tokio::select! {
                () = cancellation.cancelled() => return,
                () = &mut watching => return,
                () = sleep_aligned(Duration::from_secs(1)) => {
                    self.metrics.map_age_seconds.set(self.map_confirmed_at.lock().elapsed().as_secs_f64());
                }
            }
        }
    }

    async fn watch_with_failover(&self) {
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let started = Instant::now();
            let (address, member) = match self.members.pick_member() {
                Ok(picked) => picked,
                Err(error) => {
                    tracing::error!(%error, "cannot watch the shard map");
                    return;
                }
            };
            let error = self.watch_member(&address, member).await;
            tracing::debug!(member = address, %error, "shard map watch failed; trying another member");
            self.connectivity.record_failure(&address, &error);
            self.members.record_failure(&address, &error);
            if started.elapsed() > IDLE_TIMEOUT {
                backoff.reset();
            }
            sleep(retry_delay(&mut backoff, error.kind)).await;
        }
    }

    /// Applies updates from one member until the stream fails, and returns the error.
    async fn watch_member(&self, address: &str, member: Arc<dyn Metadata>) -> Error {
        let current = self.map.borrow().clone();
        let request = pb::WatchRequest {
            version: current.version,
            cluster_id: current.cluster_id.clone(),
            format_level: FORMAT_LEVEL,
            accepts_deltas: true,
        };
        let mut maps = match timeout(ATTEMPT_TIMEOUT, member.watch(request)).await {
            Ok(Ok(maps)) => maps,
            Ok(Err(error)) => return error,
            Err(_) => return Error::new(ErrorKind::Timeout, "timeout starting the shard map watch"),
        };
        loop {
            let result = match timeout(IDLE_TIMEOUT, maps.next()).await {
                Ok(Some(Ok(map))) => self.apply_update(address, map),
                Ok(Some(Err(error))) => Err(error),
                Ok(None) => Err(Error::new(ErrorKind::Unavailable, "the member closed the watch stream")),
                Err(_) => Err(Error::new(
                    ErrorKind::Timeout,
                    "timeout waiting for the member to confirm the shard map",
                )),
            };
            match result {
                Ok(()) => {
                    self.members.record_success(address);
                    self.connectivity.record_success(address, &self.map.borrow());
                }
                Err(error) => return error,
            }
        }
    }

    /// Applies a new shard map, a delta or a confirmation of the current map. A confirmation contains no shards.
    fn apply_update(&self, address: &str, mut map: pb::ShardMap) -> Result<(), Error> {
        let registered_id = self.registered_cluster.0.lock();
        let current = self.map.borrow().clone();
        let expected_id = if registered_id.is_empty() { &current.cluster_id } else { &*registered_id };
        if !expected_id.is_empty() && map.cluster_id != *expected_id {
            let message = format!(
                "the member belongs to cluster {}, expected {}",
                short_cluster_id(&map.cluster_id),
                short_cluster_id(expected_id)
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        if map.version < current.version {
            return Err(Error::new(ErrorKind::Unavailable, "the member's shard map is stale"));
        }

        let mut members = std::mem::take(&mut map.other_members);
        members.push(address.to_owned());
        self.members.set_discovered(members);

        let rules_revision = map.rules_revision;
        let store_version = map.store_version;
        if map.version > current.version {
            let map = match map.base_version {
                0 => convert::map_from_proto(map)?,
                _ => convert::apply_delta(&current, map)?,
            };
            check_cluster_level(map.format_level)
                .map_err(|message| Error::new(ErrorKind::Invalid, message))?;
            self.metrics.map_version.set(map.version as i64);
            self.map.send_replace(Arc::new(map));
        }
        *self.map_confirmed_at.lock() = Instant::now();
        self.store_version
            .send_if_modified(|version| std::mem::replace(version, store_version) != store_version);

        // A lagging member may report an older revision.
        self.rules_revision.send_if_modified(|revision| {
            let is_newer = rules_revision > *revision;
            *revision = rules_revision.max(*revision);
            is_newer
        });
        Ok(())
    }
}
