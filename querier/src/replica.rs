//! Manages all shard replicas on this node.
//!
//! `tricord_replication` implements the protocol as pure state machines, one per shard. [`ReplicaManager`]
//! feeds them the shard map, messages and clock ticks, and runs the actions that they return against the
//! store and the network. This module treats WAL entries as opaque; the service interprets writes and
//! queries.

mod backup;
mod chunks;
mod configure;
mod floor;
mod formats;
mod handle;
mod heartbeat;
mod propose;
mod readable;
mod receive;
mod renew;
mod restore;
mod send;
mod snapshot;
mod tenants;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tricord_metadata_client::Cluster;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{Action, Answers, Links, RoleName, Shard, Timing};
use tricord_runtime::{LogLimiter, Shutdown, Throttle};
use tricord_wire::{Error, ErrorKind};

pub(crate) use handle::{Acknowledged, ReplicaHandle};
pub(crate) use tenants::TenantSeries;
pub(crate) use witness::{Claim, read_map};

use crate::metrics::Metrics;
use floor::Floor;
use handle::State;
use send::Peer;
use tricord_storage::{self as storage, Store};

/// The shard replicas on this node and their connections to other data nodes.
pub(crate) struct Replicas {
    pub(crate) node: NodeId,
    pub(crate) cluster_id: String,
    pub(crate) store: Arc<Store>,
    cluster: Cluster,
    floor: Floor,
    claim: Claim,
    /// Cached series counts per tenant, reported in heartbeats.
    pub(crate) tenants: TenantSeries,
    timing: Timing,
    pub(crate) metrics: Metrics,
    origin: Instant,
    /// Random ID of this process. See `tricord_replication::Pulse`.
    session: u64,
    /// Copy-on-write, so that a query can check all its shards without holding the lock.
    shards: RwLock<Arc<BTreeMap<ShardId, Arc<ReplicaHandle>>>>,
    peers: Mutex<HashMap<NodeId, Arc<Peer>>>,
    answers: Mutex<HashMap<NodeId, Answers>>,
    links: Mutex<Links>,
    snapshots: tokio::sync::Semaphore,
    backups: Arc<tokio::sync::Semaphore>,
    /// Limits concurrent snapshot installations. Acquire a permit before the shard's `message_lock`.
    fills: tokio::sync::Semaphore,
    throttle: Throttle,
    told_unanswered: LogLimiter,
    told_unsent: LogLimiter,
    /// Whether the state machines were notified that the WAL has failed.
    log_failed: AtomicBool,
    /// Number of lease release notifications in flight.
    releasing: AtomicUsize,
    /// Whether the node is shutting down and handing over all its shards.
    stopping: AtomicBool,
    shutdown: Shutdown,
}

/// The dependencies and settings of a [`ReplicaManager`].
pub(crate) struct Parts {
    pub(crate) node: NodeId,
    pub(crate) cluster_id: String,
    pub(crate) store: Arc<Store>,
    pub(crate) cluster: Cluster,
    /// The directory that holds the node's identity.
    pub(crate) dir: PathBuf,
    pub(crate) timing: Timing,
    pub(crate) snapshot_bytes_per_s: u64,
    pub(crate) metrics: Metrics,
    pub(crate) shutdown: Shutdown,
}

/// Maximum number of concurrent snapshots to joining replicas. The same limit applies separately to backups.
/// Each snapshot reads an entire shard.
const MAX_SNAPSHOTS: usize = 2;
/// Maximum number of concurrent snapshot installations. An installation blocks flushes until its sender
/// finishes, so additional ones would only occupy threads while they wait for each other.
const MAX_FILLS: usize = 1;
/// Timeout for handing over shards at shutdown. The metadata service may be unavailable.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(2);
const HAND_OVER_POLL: Duration = Duration::from_millis(10);

impl Replicas {
    /// Creates replicas for the shards in the store and starts following the shard map. Must be called within
    /// a Tokio runtime.
    pub(crate) fn start(parts: Parts) -> Arc<Self> {
        let replicas = Arc::new(Self {
            node: parts.node,
            cluster_id: parts.cluster_id,
            store: parts.store,
            cluster: parts.cluster,
            floor: Floor::open(&parts.dir),
            claim: Claim::default(),
            timing: parts.timing,
            metrics: parts.metrics,
            origin: Instant::now(),
            session: rand::random(),
            shards: RwLock::default(),
            peers: Mutex::default(),
            answers: Mutex::default(),
            tenants: TenantSeries::default(),
            links: Mutex::new(Links::new(parts.timing.follower_timeout_ms)),
            snapshots: tokio::sync::Semaphore::new(MAX_SNAPSHOTS),
            backups: Arc::new(tokio::sync::Semaphore::new(MAX_SNAPSHOTS)),
            fills: tokio::sync::Semaphore::new(MAX_FILLS),
            throttle: Throttle::new(parts.snapshot_bytes_per_s),
            told_unanswered: LogLimiter::new(Duration::from_secs(10)),
            told_unsent: LogLimiter::new(Duration::from_secs(10)),
            log_failed: AtomicBool::new(false),
            releasing: AtomicUsize::new(0),
            stopping: AtomicBool::new(false),
            shutdown: parts.shutdown,
        });
        for shard in replicas.store.shards() {
            replicas.host(shard);
        }
        tokio::spawn(replicas.clone().follow_map());
        tokio::spawn(replicas.clone().drive());
        tokio::spawn(replicas.clone().renew_damaged());
        tokio::spawn(replicas.clone().keep_map(parts.dir));
        replicas
    }

    /// Returns the process' monotonic time in milliseconds. The clock starts at one hour, so that subtracting
    /// an age cannot underflow.
    pub(crate) fn now_ms(&self) -> u64 {
        3_600_000 + u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX / 2)
    }

    pub(crate) fn shard(&self, shard: ShardId) -> Option<Arc<ReplicaHandle>> {
        self.shards.read().get(&shard).cloned()
    }

    /// Returns whether `handle` is still the shard's current handle, and not one whose data was dropped.
    fn is_handle(&self, handle: &Arc<ReplicaHandle>) -> bool {
        self.shard(handle.id).is_some_and(|current| Arc::ptr_eq(&current, handle))
    }

    pub(crate) fn all(&self) -> Vec<Arc<ReplicaHandle>> {
        self.shards.read().values().cloned().collect()
    }

    /// Runs `work` on a replica's state, then runs the actions that its state machine requested.
    pub(crate) fn with<R>(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        work: impl FnOnce(&mut State, u64) -> R,
    ) -> R {
        let now_ms = self.now_ms();
        let (result, actions) = handle.with(&self.store, now_ms, |state| work(state, now_ms));
        for action in actions {
            self.act(handle, action);
        }
        result
    }

    /// Like [`ReplicaManager::with_state`], but passes only the state machine.
    pub(crate) fn machine<R>(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        work: impl FnOnce(&mut Shard, u64) -> R,
    ) -> R {
        self.with(handle, |state, now_ms| work(&mut state.machine, now_ms))
    }

    fn act(self: &Arc<Self>, handle: &Arc<ReplicaHandle>, action: Action) {
        match action {
            Action::Send(peer) => self.peer(peer).wake(),
            Action::Snapshot(peer) => {
                tokio::spawn(self.clone().send_snapshot(handle.clone(), peer));
            }
            Action::Propose(proposed) => {
                tokio::spawn(self.clone().propose(handle.clone(), proposed));
            }
            Action::Release(peer, epoch) => {
                self.releasing.fetch_add(1, Ordering::AcqRel);
                tokio::spawn(self.clone().send_release(self.peer(peer), handle.id, epoch));
            }
            // The shard map is watched, so the newer map will arrive without a request.
            Action::Refresh => {
                self.metrics.stale_epochs.inc();
            }
            Action::Commit(_) | Action::Acknowledge(_) | Action::SteppedDown => {}
        }
    }

    /// Rejects a request that is addressed to another cluster or node. This prevents accidentally mixing two
    /// clusters, and detects outdated addresses.
    pub(crate) fn check_meant(&self, cluster_id: &str, to_node: u64) -> Result<(), Error> {
        if cluster_id != self.cluster_id {
            let text = format!("this node belongs to cluster {}, not {cluster_id}", self.cluster_id);
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        if to_node != 0 && to_node != self.node.0 {
            let text = format!("this is node {}, not {to_node}", self.node);
            return Err(Error::new(ErrorKind::NotServing, text));
        }
        Ok(())
    }

    /// Checks that the shard can serve a query that was planned in `epoch`.
    ///
    /// With `allow_stale`, an in-sync replica may also serve without a read lease. The other replicas may
    /// have removed it, but it has every write that was acknowledged before that.
    pub(crate) fn readable(&self, shard: ShardId, epoch: Epoch, may_be_behind: bool) -> Result<(), Error> {
        self.all_readable(&[(shard, epoch)], may_be_behind)
    }

    fn may_answer(
        &self,
        handle: &ReplicaHandle,
        epoch: Epoch,
        now_ms: u64,
        may_be_behind: bool,
    ) -> Result<(), Error> {
        if handle.readable.is(epoch, now_ms) {
            return Ok(());
        }
        let shard = handle.id;
        let (known, may_read) = handle.peek(|machine| (machine.stored_epoch(), machine.may_read(now_ms)));
        if known != epoch {
            let text = format!("shard {shard} is under epoch {known} here, not {epoch}");
            return Err(Error::new(ErrorKind::StaleEpoch, text));
        }
        let has_all = || {
            let in_sync = handle
                .peek(|machine| machine.view().epoch == epoch && machine.view().in_sync.contains(&self.node));
            in_sync && !handle.is_aside()
        };
        if !(may_read || may_be_behind && has_all()) {
            let text = format!("node {} may not answer for shard {shard} at the moment", self.node);
            return Err(Error::new(ErrorKind::NotServing, text));
        }
        Ok(())
    }

    /// Like [`ReplicaManager::check_readable`], for all shards of a fragment.
    pub(crate) fn all_readable(&self, all: &[(ShardId, Epoch)], may_be_behind: bool) -> Result<(), Error> {
        self.check_not_restoring()?;
        // Read the clock once. Each lease only has to be valid at the start of this call.
        let now_ms = self.now_ms();
        let shards = Arc::clone(&self.shards.read());
        // Fast path: most fragments request all shards in order.
        let mut in_order = shards.iter();
        all.iter().try_for_each(|(shard, epoch)| {
            let next = in_order.next().filter(|(id, _)| *id == shard).map(|(_, handle)| handle);
            let handle = next.or_else(|| shards.get(shard)).ok_or_else(|| not_here(*shard))?;
            self.may_answer(handle, *epoch, now_ms, may_be_behind)
        })
    }

    /// Hands over this node's shards, waiting for at most [`HANDOVER_TIMEOUT`]. Other replicas then take over
    /// as primaries and no longer wait for this node to store entries.
    pub(crate) async fn hand_over(self: &Arc<Self>) {
        self.stopping.store(true, Ordering::Release);
        let all = self.all();
        let led = |handle: &&Arc<ReplicaHandle>| handle.peek(Shard::is_resigning);
        for handle in &all {
            self.machine(handle, |machine, _| machine.resign());
        }
        let shards = all.iter().filter(led).count();
        let done = async {
            while all.iter().any(|handle| led(&handle)) || self.releasing.load(Ordering::Acquire) > 0 {
                tokio::time::sleep(HAND_OVER_POLL).await;
            }
        };
        if tokio::time::timeout(HAND_OVER_LIMIT, done).await.is_err() {
            let left = all.iter().filter(led).count();
            tracing::warn!(
                shards = left,
                "others cannot go on without this node in time: writes to these shards wait"
            );
        } else if shards > 0 {
            tracing::info!(shards, "others go on with this node's shards");
        }
    }

    /// Durably records that older shard maps may not create shards. Must be called before the store drops a
    /// shard and its stored epoch. Blocks on disk I/O.
    fn forget_after(&self, version: u64) -> Result<(), storage::Error> {
        self.floor.raise(version.max(self.cluster.map().version))
    }

    /// Returns a shard map version that this node has followed. A metadata group that was replaced by a newer
    /// one detects this from the version.
    pub(crate) fn followed_version(&self) -> u64 {
        self.floor.version()
    }

    /// Makes the store retain the WAL entries that this node's followers are still missing.
    pub(crate) fn hold_log(&self) {
        let now_ms = self.now_ms();
        for handle in self.all() {
            let lacking = handle.peek(|machine| {
                let (view, last) = (machine.view(), machine.status(now_ms).last.0);
                let lags = view.in_sync.iter().chain(&view.joining).filter_map(|peer| machine.lag(*peer));
                lags.filter(|lag| *lag > 0).max().map(|lag| Seq(last.saturating_sub(lag)))
            });
            // A follower that lags beyond the start of the WAL needs a snapshot anyway.
            let in_log = |after: &Seq| self.store.epoch_at(handle.id, *after).is_some();
            self.store.hold(handle.id, lacking.filter(in_log));
        }
    }

    /// Checks that the node serves all shards that the shard map assigns to it. The error describes why it
    /// does not.
    pub(crate) fn ready(&self) -> Result<(), String> {
        if let Some(failure) = self.store.log_failure() {
            return Err(format!("the log failed, restart this data node once its disk is well: {failure}"));
        }
        let map = self.cluster.map();
        if map.version == 0 {
            return Err("no shard map from metadata yet".to_owned());
        }
        let mine = map.shards.iter().filter(|config| config.holds(self.node));
        let waiting = mine.filter(|config| self.waits(config.shard)).count();
        if waiting == 0 { Ok(()) } else { Err(format!("{waiting} shards are not in sync yet")) }
    }

    fn waits(&self, shard: ShardId) -> bool {
        let now_ms = self.now_ms();
        let role = self.shard(shard).map(|handle| handle.peek(|machine| machine.status(now_ms).role));
        !matches!(role, Some(RoleName::Primary | RoleName::Follower))
    }
}

fn not_here(shard: ShardId) -> Error {
    Error::new(ErrorKind::NotServing, format!("shard {shard} is not on this node"))
}
