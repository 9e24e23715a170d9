//! Decides whose new series a data node rejects when memory is low. Existing series and the other signals are not
//! affected.
//!
//! The guard measures each tenant's series in all replicas on the node, and `growth` selects the tenants. A follower
//! must apply every entry, so it returns its decision with each lease heartbeat, and the primary enforces it.
//!
//! The guard has its own task, because a flood of series can fill the memory while the memory guard waits for a flush.

mod growth;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tokio::sync::Notify;
use tricord_model::{NodeId, Tenant};
use tricord_runtime::{Shutdown, blocking, sleep_aligned};
use tricord_storage::Store;
use tricord_wire::proto::datanode::SeriesRejection;

use growth::{GrowthTracker, SeriesMemory};

/// Minimum pause between measurements.
const MIN_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between measurements while the memory of series is steady.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// A change of the store's limit divided by this value starts a measurement.
const CHANGE_DIVISOR: u64 = 512;
/// How long a follower's decision applies if the follower stops responding.
const FOLLOWER_TTL: Duration = Duration::from_secs(10);
/// Maximum number of tenants that the cluster status names per node.
const MAX_NAMED_TENANTS: usize = 5;

/// The decisions of this node and of its followers about new series.
pub(crate) struct SeriesGuard {
    store: Arc<Store>,
    store_limit: u64,
    /// See [`SeriesMemory::process_limit`].
    process_limit: AtomicU64,
    /// The memory of all series at the last measurement, in bytes.
    measured_bytes: AtomicU64,
    changed: Notify,
    own: RwLock<Option<SeriesRejection>>,
    /// The decisions of the followers that reject series, each with the time of its arrival.
    followers: RwLock<BTreeMap<NodeId, (Instant, SeriesRejection)>>,
}

impl SeriesGuard {
    /// Creates a guard. `store_limit` is the store's memory limit in bytes.
    pub(crate) fn new(store: Arc<Store>, store_limit: u64) -> Self {
        Self {
            store,
            store_limit,
            process_limit: AtomicU64::new(u64::MAX),
            measured_bytes: AtomicU64::new(0),
            changed: Notify::new(),
            own: RwLock::default(),
            followers: RwLock::default(),
        }
    }

    /// Sets the memory that the process can spare for series, in bytes.
    pub(crate) fn set_process_limit(&self, bytes: u64) {
        self.process_limit.store(bytes, Ordering::Relaxed);
    }

    /// Returns this node's decision, or `None` if it has memory for the new series of all tenants.
    pub(crate) fn rejection(&self) -> Option<SeriesRejection> {
        self.own.read().clone()
    }

    /// Returns whether this node or one of its followers rejects any new series.
    pub(crate) fn is_any_node_rejecting(&self) -> bool {
        self.own.read().is_some() || !self.followers.read().is_empty()
    }

    /// Records the decision in a follower's response to a heartbeat.
    pub(crate) fn record_follower(&self, node: NodeId, rejection: Option<&SeriesRejection>) {
        let mut followers = self.followers.write();
        followers.remove(&node);
        followers.extend(rejection.map(|rejection| (node, (Instant::now(), rejection.clone()))));
    }

    /// Returns whether this node, or a follower for which `has_replica` holds, rejects the new series of a tenant.
    pub(crate) fn rejects(&self, tenant: &Tenant, has_replica: impl Fn(NodeId) -> bool) -> bool {
        let applies = |rejection: &SeriesRejection| {
            rejection.all_tenants || rejection.tenants.iter().any(|name| name == tenant.owner_name())
        };
        if self.own.read().as_ref().is_some_and(applies) {
            return true;
        }
        self.followers.read().iter().any(|(node, (_, rejection))| applies(rejection) && has_replica(*node))
    }

    /// Returns the bytes that new span metrics may use, and the tenants that may use none. A primary accepts all of
    /// their series, so that no count is lost.
    pub(crate) fn headroom(&self) -> (u64, BTreeSet<String>) {
        let mut rejections = Vec::from_iter(self.rejection());
        rejections.extend(self.followers.read().values().map(|(_, rejection)| rejection.clone()));

        let is_full = rejections.iter().any(|rejection| rejection.all_tenants);
        let bytes = if is_full { 0 } else { self.memory().headroom_bytes() };
        (bytes, rejections.into_iter().flat_map(|rejection| rejection.tenants).collect())
    }

    /// Describes this node's decision for the cluster status, if it rejects any series.
    pub(crate) fn describe_problem(&self, node: NodeId) -> Option<String> {
        let SeriesRejection { tenants, all_tenants } = self.rejection()?;
        let mut affected: Vec<String> =
            tenants.iter().take(MAX_NAMED_TENANTS).map(|name| format!("tenant {name}")).collect();
        if all_tenants {
            affected.push(if tenants.is_empty() { "all tenants" } else { "all other tenants" }.to_owned());
        } else if tenants.len() > MAX_NAMED_TENANTS {
            affected.push(format!("{} more", tenants.len() - MAX_NAMED_TENANTS));
        }

        Some(format!(
            "data node {} is short of memory and rejects the new series of {}; reduce label cardinality or raise \
             memory_limit",
            node.0,
            affected.join(", ")
        ))
    }

    /// Starts a measurement if the memory of series has changed notably since the last one. It does not block.
    pub(crate) fn measure_if_changed(&self) {
        let change = self.store.series_bytes().abs_diff(self.measured_bytes.load(Ordering::Relaxed));
        if change >= self.store_limit / CHANGE_DIVISOR {
            self.changed.notify_one();
        }
    }

    /// Measures the series of each tenant and updates this node's decision, until shutdown.
    pub(crate) async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let mut tracker = GrowthTracker::default();
        let mut measured_at = Instant::now();
        let mut was_replayed = false;
        loop {
            let is_replayed = self.store.is_replayed();
            let memory = self.memory();
            self.measured_bytes.store(memory.used_bytes, Ordering::Relaxed);
            let store = Arc::clone(&self.store);
            let bytes_by_tenant = blocking(move || store.series_bytes_by_tenant()).await;

            // The series in the WAL are not growth.
            if !was_replayed {
                tracker = GrowthTracker::with_baselines(&bytes_by_tenant);
            }
            was_replayed = is_replayed;

            let rejection = tracker.update(bytes_by_tenant, memory, measured_at.elapsed());
            measured_at = Instant::now();
            *self.own.write() = rejection;
            self.followers.write().retain(|_, (received_at, _)| received_at.elapsed() < FOLLOWER_TTL);

            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.changed.notified() => tokio::time::sleep(MIN_INTERVAL).await,
                () = sleep_aligned(MAX_INTERVAL) => {}
            }
        }
    }

    fn memory(&self) -> SeriesMemory {
        SeriesMemory {
            used_bytes: self.store.series_bytes(),
            store_limit: self.store_limit,
            process_limit: self.process_limit.load(Ordering::Relaxed),
        }
    }
}
