//! Manages all shard replicas on this node.
//!
//! `tricord_replication` implements the protocol as pure state machines, one per shard. [`ReplicaManager`]
//! feeds them the shard map, messages and clock ticks, and runs the actions that they return against the
//! store and the network. This module treats WAL entries as opaque; the service interprets writes and
//! queries.

mod backup;
mod checksums;
mod chunks;
mod configure;
mod finalization;
mod handle;
mod heartbeat;
mod incoming_snapshot;
mod joiner_copies;
mod map_file;
mod min_map_version;
mod propose;
mod read_lease;
mod rebuild;
mod receive;
mod recovery_state;
mod restore;
mod resync;
mod send;
mod snapshot;
mod tenants;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tricord_metadata_client::ClusterHandle;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{
    HeartbeatReceiver, ReplicaAction, ReplicaRole, ReplicationTiming, ShardStateMachine,
};
use tricord_routing::short_cluster_id;
use tricord_runtime::{ByteThrottle, LogLimiter, Shutdown};
use tricord_wire::{Error, ErrorKind};

pub(crate) use handle::{AckPosition, ReplicaHandle};
pub(crate) use map_file::read_map;
pub(crate) use recovery_state::RecoveryClaim;
pub(crate) use tenants::TenantSeriesCache;

use crate::metrics::QuerierMetrics;
use crate::series_guard::SeriesGuard;
use handle::ReplicaState;
use joiner_copies::PeerPosition;
use map_file::MapFile;
use min_map_version::MinMapVersion;
use send::PeerState;
use tricord_storage::{self as storage, Store};

/// The shard replicas on this node and their connections to other data nodes.
pub(crate) struct ReplicaManager {
    pub(crate) node: NodeId,
    pub(crate) cluster_id: String,
    pub(crate) store: Arc<Store>,
    pub(crate) series_guard: Arc<SeriesGuard>,
    pub(crate) cluster: ClusterHandle,
    map_file: MapFile,
    min_map_version: MinMapVersion,
    recovery_claim: RecoveryClaim,
    /// Cached series counts per tenant, reported in heartbeats.
    pub(crate) tenants: TenantSeriesCache,
    timing: ReplicationTiming,
    pub(crate) metrics: QuerierMetrics,
    clock_origin: Instant,
    /// Random ID of this process. See `tricord_replication::HeartbeatHeader`.
    session: u64,
    /// Copy-on-write, so that a query can check all its shards without holding the lock.
    shards: RwLock<Arc<BTreeMap<ShardId, Arc<ReplicaHandle>>>>,
    peers: Mutex<HashMap<NodeId, Arc<PeerState>>>,
    heartbeat_receivers: Mutex<HashMap<NodeId, HeartbeatReceiver>>,
    snapshot_permits: tokio::sync::Semaphore,
    backup_permits: Arc<tokio::sync::Semaphore>,
    /// Limits concurrent snapshot installations. Acquire a permit before the shard's `message_lock`.
    install_permits: Arc<tokio::sync::Semaphore>,
    /// Limits this node to one checksum scan at a time.
    checksum_lock: tokio::sync::Mutex<()>,
    throttle: ByteThrottle,
    proposal_log_limiter: LogLimiter,
    snapshot_log_limiter: LogLimiter,
    /// Whether the state machines were notified that the WAL has failed.
    wal_failed: AtomicBool,
    /// Notified when a state machine needs ticks, or the WAL has failed.
    tick_notify: tokio::sync::Notify,
    /// Number of lease release notifications in flight.
    pending_releases: AtomicUsize,
    /// Whether the node is shutting down and handing over all its shards.
    stopping: AtomicBool,
    shutdown: Shutdown,
}

/// The dependencies and settings of a [`ReplicaManager`].
pub(crate) struct ReplicaDeps {
    pub(crate) node: NodeId,
    pub(crate) cluster_id: String,
    pub(crate) store: Arc<Store>,
    pub(crate) series_guard: Arc<SeriesGuard>,
    pub(crate) cluster: ClusterHandle,
    /// The directory that holds the node's identity.
    pub(crate) dir: PathBuf,
    pub(crate) timing: ReplicationTiming,
    pub(crate) snapshot_bytes_per_s: u64,
    pub(crate) metrics: QuerierMetrics,
    pub(crate) shutdown: Shutdown,
}

/// Maximum number of concurrent snapshots to joining replicas. The same limit applies separately to backups.
/// Each snapshot reads an entire shard.
const MAX_CONCURRENT_SNAPSHOTS: usize = 2;
/// Maximum number of snapshots that are received concurrently. Each buffers one SST file in memory.
const MAX_CONCURRENT_INSTALLS: usize = 2;
/// A copy of a shard is aborted after this time without progress, which frees its staged files and pinned data.
const COPY_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for handing over shards at shutdown. The metadata service may be unavailable.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl ReplicaManager {
    /// Creates replicas for the shards in the store and starts following the shard map. Must be called within
    /// a Tokio runtime.
    pub(crate) fn start(deps: ReplicaDeps) -> Arc<Self> {
        let map_file = MapFile::open(deps.dir.clone(), &deps.cluster_id);
        let replicas = Arc::new(Self {
            node: deps.node,
            cluster_id: deps.cluster_id,
            store: deps.store,
            series_guard: deps.series_guard,
            cluster: deps.cluster,
            map_file,
            min_map_version: MinMapVersion::open(&deps.dir),
            recovery_claim: RecoveryClaim::default(),
            timing: deps.timing,
            metrics: deps.metrics,
            clock_origin: Instant::now(),
            session: rand::random(),
            shards: RwLock::default(),
            peers: Mutex::default(),
            heartbeat_receivers: Mutex::default(),
            tenants: TenantSeriesCache::default(),
            snapshot_permits: tokio::sync::Semaphore::new(MAX_CONCURRENT_SNAPSHOTS),
            backup_permits: Arc::new(tokio::sync::Semaphore::new(MAX_CONCURRENT_SNAPSHOTS)),
            install_permits: Arc::new(tokio::sync::Semaphore::new(MAX_CONCURRENT_INSTALLS)),
            checksum_lock: tokio::sync::Mutex::default(),
            throttle: ByteThrottle::new(deps.snapshot_bytes_per_s),
            proposal_log_limiter: LogLimiter::new(Duration::from_secs(10)),
            snapshot_log_limiter: LogLimiter::new(Duration::from_secs(10)),
            wal_failed: AtomicBool::new(false),
            tick_notify: tokio::sync::Notify::new(),
            pending_releases: AtomicUsize::new(0),
            stopping: AtomicBool::new(false),
            shutdown: deps.shutdown,
        });

        for shard in replicas.store.shards() {
            replicas.host_shard(shard);
        }

        tokio::spawn(replicas.clone().follow_map());
        tokio::spawn(replicas.clone().raise_format_when_finalized());
        tokio::spawn(replicas.clone().run_ticker());
        tokio::spawn(replicas.clone().resync_corrupt_replicas());
        tokio::spawn(replicas.clone().persist_maps());
        replicas
    }

    /// Returns the process' monotonic time in milliseconds. The clock starts at one hour, so that subtracting
    /// an age cannot underflow.
    pub(crate) fn now_ms(&self) -> u64 {
        3_600_000 + u64::try_from(self.clock_origin.elapsed().as_millis()).unwrap_or(u64::MAX / 2)
    }

    pub(crate) fn shard(&self, shard: ShardId) -> Option<Arc<ReplicaHandle>> {
        self.shards.read().get(&shard).cloned()
    }

    /// Returns whether `handle` is still the shard's current handle, and not one whose data was dropped.
    fn is_current_handle(&self, handle: &Arc<ReplicaHandle>) -> bool {
        self.shard(handle.id).is_some_and(|current| Arc::ptr_eq(&current, handle))
    }

    pub(crate) fn handles(&self) -> Vec<Arc<ReplicaHandle>> {
        self.shards.read().values().cloned().collect()
    }

    /// Runs `work` on a replica's state, then runs the actions that its state machine requested.
    pub(crate) fn with_state<R>(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        work: impl FnOnce(&mut ReplicaState, u64) -> R,
    ) -> R {
        let now_ms = self.now_ms();
        let (result, actions) = handle.with_state(&self.store, now_ms, |state| {
            let result = work(state, now_ms);
            if !state.machine.is_quiescent(now_ms) {
                self.request_tick();
            }
            result
        });
        for action in actions {
            self.run_action(handle, action);
        }
        result
    }

    /// Like [`ReplicaManager::with_state`], but passes only the state machine.
    pub(crate) fn with_machine<R>(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        work: impl FnOnce(&mut ShardStateMachine, u64) -> R,
    ) -> R {
        self.with_state(handle, |state, now_ms| work(&mut state.machine, now_ms))
    }

    fn run_action(self: &Arc<Self>, handle: &Arc<ReplicaHandle>, action: ReplicaAction) {
        match action {
            ReplicaAction::Send(peer) => self.peer(peer).wake(),
            ReplicaAction::Snapshot(peer) => {
                tokio::spawn(self.clone().send_snapshot(handle.clone(), peer));
            }
            ReplicaAction::Propose(proposed) => {
                tokio::spawn(self.clone().propose(handle.clone(), proposed));
            }
            ReplicaAction::Release(peer, epoch) => {
                self.pending_releases.fetch_add(1, Ordering::AcqRel);
                tokio::spawn(self.clone().send_release(self.peer(peer), handle.id, epoch));
            }
            // The shard map is watched, so the newer map will arrive without a request.
            ReplicaAction::Refresh => {
                self.metrics.stale_epochs.inc();
            }
            ReplicaAction::Commit(_) | ReplicaAction::Acknowledge(_) | ReplicaAction::SteppedDown => {}
        }
    }

    /// Rejects a request that is addressed to another cluster or node. This prevents accidentally mixing two
    /// clusters, and detects outdated addresses.
    pub(crate) fn check_recipient(&self, cluster_id: &str, to_node: u64) -> Result<(), Error> {
        if cluster_id != self.cluster_id {
            let message = format!(
                "this node belongs to cluster {}, not {}",
                short_cluster_id(&self.cluster_id),
                short_cluster_id(cluster_id)
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        if to_node != 0 && to_node != self.node.0 {
            let message = format!("this is node {}, not {to_node}", self.node);
            return Err(Error::new(ErrorKind::NotServing, message));
        }
        Ok(())
    }

    /// Checks that the shard can serve a query that was planned in `epoch`.
    ///
    /// With `allow_stale`, an in-sync replica may also serve without a read lease. It may have been removed
    /// from the in-sync set without knowing it, but it has every write that was acknowledged before the
    /// removal.
    pub(crate) fn check_readable(
        &self,
        shard: ShardId,
        epoch: Epoch,
        allow_stale: bool,
    ) -> Result<(), Error> {
        self.check_all_readable(&[(shard, epoch)], allow_stale)
    }

    fn check_replica_readable(
        &self,
        handle: &ReplicaHandle,
        epoch: Epoch,
        now_ms: u64,
        allow_stale: bool,
    ) -> Result<(), Error> {
        if handle.read_lease.is_valid(epoch, now_ms) {
            return Ok(());
        }

        let shard = handle.id;
        let (stored_epoch, may_read) =
            handle.inspect_machine(|machine| (machine.stored_epoch(), machine.may_read(now_ms)));
        if stored_epoch != epoch {
            let message = format!(
                "shard {shard} is at epoch {stored_epoch} on this node, but the request has epoch {epoch}"
            );
            return Err(Error::new(ErrorKind::StaleEpoch, message));
        }

        let is_in_sync = || {
            let in_sync = handle.inspect_machine(|machine| {
                machine.view().epoch == epoch && machine.view().in_sync.contains(&self.node)
            });
            in_sync && !handle.is_suspended()
        };
        if !(may_read || allow_stale && is_in_sync()) {
            let message = format!("node {} has no read lease for shard {shard}", self.node);
            return Err(Error::new(ErrorKind::NotServing, message));
        }
        Ok(())
    }

    /// Like [`ReplicaManager::check_readable`], for all shards of a fragment.
    pub(crate) fn check_all_readable(
        &self,
        requested: &[(ShardId, Epoch)],
        allow_stale: bool,
    ) -> Result<(), Error> {
        self.check_not_restoring()?;
        // Read the clock once. Each lease only has to be valid at the start of this call.
        let now_ms = self.now_ms();
        let shards = Arc::clone(&self.shards.read());
        // Fast path: most fragments request all shards in order.
        let mut in_order = shards.iter();
        requested.iter().try_for_each(|(shard, epoch)| {
            let next = in_order.next().filter(|(id, _)| *id == shard).map(|(_, handle)| handle);
            let handle = next.or_else(|| shards.get(shard)).ok_or_else(|| shard_not_hosted(*shard))?;
            self.check_replica_readable(handle, *epoch, now_ms, allow_stale)
        })
    }

    /// Hands over this node's shards, waiting for at most [`HANDOVER_TIMEOUT`]. Other replicas then take over
    /// as primaries and no longer wait for this node to store entries.
    pub(crate) async fn hand_over(self: &Arc<Self>) {
        self.stopping.store(true, Ordering::Release);
        let handles = self.handles();
        let is_resigning =
            |handle: &&Arc<ReplicaHandle>| handle.inspect_machine(ShardStateMachine::is_resigning);

        for handle in &handles {
            self.with_machine(handle, |machine, _| machine.resign());
        }
        let shards = handles.iter().filter(is_resigning).count();

        let done = async {
            while handles.iter().any(|handle| is_resigning(&handle))
                || self.pending_releases.load(Ordering::Acquire) > 0
            {
                tokio::time::sleep(HANDOVER_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(HANDOVER_TIMEOUT, done).await.is_err() {
            let remaining = handles.iter().filter(is_resigning).count();
            tracing::warn!(
                shards = remaining,
                "shard handover timed out; writes to the remaining shards will be delayed"
            );
        } else if shards > 0 {
            tracing::info!(shards, "handed over shards to other nodes");
        }
    }

    /// Durably raises the minimum shard map version to `version` or the current map's version, whichever is
    /// higher, so that older maps cannot create shards. Must be called before the store drops a shard and its
    /// stored epoch. Blocks on disk I/O.
    fn raise_min_map_version(&self, version: u64) -> Result<(), storage::Error> {
        self.min_map_version.raise(version.max(self.cluster.map().version))
    }

    /// Returns the minimum shard map version, which heartbeats report. An old metadata group uses this
    /// version to detect that a newer group has replaced it.
    pub(crate) fn followed_version(&self) -> u64 {
        self.min_map_version.version()
    }

    /// Makes the store retain the WAL entries that this node's followers are still missing.
    pub(crate) fn retain_wal_for_followers(&self) {
        let now_ms = self.now_ms();
        for handle in self.handles() {
            let positions = handle.inspect_machine(|machine| PeerPosition::all(machine, now_ms));
            handle.joiner_copies.release_wal(now_ms, &positions);

            // A follower that lags beyond the start of the WAL needs a snapshot anyway.
            let is_in_wal = |after: &Seq| self.store.epoch_at(handle.id, *after).is_some();
            let lagging = positions.values().filter(|peer| peer.is_lagging).map(|peer| peer.stored);
            self.store.retain_wal(handle.id, lagging.filter(is_in_wal).min());
        }
    }

    /// Checks that the node serves all shards that the shard map assigns to it. The error describes why it
    /// does not.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        if let Some(failure) = self.store.wal_failure() {
            return Err(format!(
                "the WAL has failed; free up space, or fix the disk and restart this data node: {failure}"
            ));
        }
        let map = self.cluster.map();
        if map.version == 0 {
            return Err("waiting for the shard map from the metadata service".to_owned());
        }
        let assigned = map.shards.iter().filter(|config| config.has_replica(self.node));
        let waiting = assigned.filter(|config| self.is_out_of_sync(config.shard)).count();
        match map.node(self.node).and_then(|node| node.demotion.as_ref()) {
            // With a hung disk, the replicas cannot adopt the configurations that remove them.
            Some(demotion) if map.shards.iter().any(|config| config.joining.contains(&self.node)) => {
                Err(format!("this data node is demoted: {}", demotion.detail))
            }
            _ if waiting == 0 => rebuild::check_finished(&map, self.node),
            _ => Err(format!("{waiting} shards are not in sync yet")),
        }
    }

    fn is_out_of_sync(&self, shard: ShardId) -> bool {
        let now_ms = self.now_ms();
        let role =
            self.shard(shard).map(|handle| handle.inspect_machine(|machine| machine.status(now_ms).role));
        !matches!(role, Some(ReplicaRole::Primary | ReplicaRole::Follower))
    }
}

pub(crate) fn shard_not_hosted(shard: ShardId) -> Error {
    Error::new(ErrorKind::NotServing, format!("shard {shard} is not on this node"))
}
