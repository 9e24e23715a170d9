//! The handle through which a role reads the current shard map and calls the metadata service.

mod leases;
mod prober;
mod propose;
mod records;
mod rules;
mod scrapers;
mod upgrade;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tricord_model::NodeId;
use tricord_routing::{ShardMap, check_cluster_level};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{DataNode, Error, ErrorKind, Metadata};

use crate::NodeAddress;
use crate::connectivity::ConnectivityTracker;
use crate::data_nodes::DataNodeClients;
use crate::dialer::{Dialer, LOCAL_ADDRESS, LocalMetadataDialer, TcpDialer};
use crate::heartbeat::{self, HeartbeatHandle, HeartbeatReport};
use crate::identity::NodeIdentity;
use crate::members::{ATTEMPT_TIMEOUT, MemberClient};
use crate::metrics::ClientMetrics;
use crate::stateless_heartbeat::StatelessHeartbeatSender;
use crate::watch::{RegisteredCluster, ShardMapWatcher};

pub use leases::RuleLeases;
pub use prober::DiskProbe;
pub use propose::ProposalResponse;

/// A process's handle to the cluster: the current shard map and the clients for the metadata service and data
/// nodes.
///
/// Clones share their state. The shard map watch stops when the last clone is dropped.
#[derive(Clone)]
pub struct ClusterHandle(Arc<ClusterState>);

impl std::fmt::Debug for ClusterHandle {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("ClusterHandle").finish_non_exhaustive()
    }
}

struct ClusterState {
    map: Arc<watch::Sender<Arc<ShardMap>>>,
    map_confirmed_at: Arc<Mutex<Instant>>,
    /// `None` if the shard map is fixed.
    members: Option<MemberClient>,
    connectivity: Arc<ConnectivityTracker>,
    registered_cluster: Arc<RegisteredCluster>,
    data_nodes: DataNodeClients,
    probe_clients: DataNodeClients,
    probes: Mutex<prober::ProbeState>,
    rules: rules::RuleCache,
    store_version: Arc<watch::Sender<u64>>,
    metrics: ClientMetrics,
    _watch_guard: DropGuard,
}

impl ClusterHandle {
    /// Starts watching the metadata group at the given `host:port` addresses over gRPC. Must be called within
    /// a Tokio runtime. Returns immediately; use [`ClusterHandle::wait_ready`] to wait for a usable shard
    /// map.
    ///
    /// # Errors
    /// `Invalid` if `addresses` is empty or an address is not `host:port`.
    pub fn connect(addresses: &[String]) -> Result<Self, Error> {
        Self::with_dialer(addresses, Arc::new(TcpDialer))
    }

    /// Starts watching the metadata member that runs in this process. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Never fails in practice. It returns a `Result` for consistency with the other constructors.
    pub fn local(member: Arc<dyn Metadata>) -> Result<Self, Error> {
        Self::with_dialer(&[LOCAL_ADDRESS.to_owned()], Arc::new(LocalMetadataDialer(member)))
    }

    /// Adds metadata members to try until the group has reported its current members.
    pub fn add_fallback_members(&self, addresses: Vec<String>) {
        if let Some(members) = &self.0.members {
            members.set_discovered(addresses);
        }
    }

    /// Like [`ClusterHandle::connect`], but creates clients with `dialer`.
    ///
    /// # Errors
    /// Same as [`ClusterHandle::connect`].
    pub fn with_dialer(addresses: &[String], dialer: Arc<dyn Dialer>) -> Result<Self, Error> {
        if addresses.is_empty() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "no metadata address is configured; set --metadata HOST:PORT,…",
            ));
        }
        for address in addresses {
            dialer.metadata(address)?;
        }
        let metrics = ClientMetrics::default();
        let members = MemberClient::new(dialer.clone(), addresses.to_vec(), metrics.clone());
        let watch_client = members.fork(ATTEMPT_TIMEOUT);
        let cluster = Self::new(ShardMap::default(), Some(members), dialer, metrics);
        let watcher = ShardMapWatcher {
            members: watch_client,
            map: cluster.0.map.clone(),
            map_confirmed_at: cluster.0.map_confirmed_at.clone(),
            metrics: cluster.0.metrics.clone(),
            connectivity: cluster.0.connectivity.clone(),
            registered_cluster: cluster.0.registered_cluster.clone(),
            rules_revision: cluster.0.rules.revision.clone(),
            store_version: cluster.0.store_version.clone(),
        };
        Ok(cluster.spawn_watcher(watcher))
    }

    /// Creates a handle with a fixed shard map and no metadata service, for tests in other crates. A proposal
    /// is accepted if its epoch matches and it satisfies `min_insync`.
    #[must_use]
    pub fn fixed(map: ShardMap) -> Self {
        Self::new(map, None, Arc::new(TcpDialer), ClientMetrics::default())
    }

    fn new(
        map: ShardMap,
        members: Option<MemberClient>,
        dialer: Arc<dyn Dialer>,
        metrics: ClientMetrics,
    ) -> Self {
        let inner = ClusterState {
            map: Arc::new(watch::Sender::new(Arc::new(map))),
            map_confirmed_at: Arc::new(Mutex::new(Instant::now())),
            members,
            connectivity: Arc::default(),
            registered_cluster: Arc::default(),
            data_nodes: DataNodeClients::new(Arc::clone(&dialer)),
            probe_clients: DataNodeClients::new(dialer),
            probes: Mutex::default(),
            rules: rules::RuleCache::default(),
            store_version: Arc::default(),
            metrics,
            _watch_guard: CancellationToken::new().drop_guard(),
        };
        Self(Arc::new(inner))
    }

    /// Spawns the watch task, which runs until the last handle is dropped.
    fn spawn_watcher(mut self, watcher: ShardMapWatcher) -> Self {
        let cancellation = CancellationToken::new();
        if let Some(inner) = Arc::get_mut(&mut self.0) {
            inner._watch_guard = cancellation.clone().drop_guard();
        }
        tokio::spawn(watcher.run(cancellation));
        self
    }

    /// Registers the metadata client's metrics in `registry`.
    pub fn register_metrics(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
    }

    /// Returns the current shard map. Until the first map arrives, it has version 0 and no shards.
    #[must_use]
    pub fn map(&self) -> Arc<ShardMap> {
        self.0.map.borrow().clone()
    }

    /// Returns whether the current shard map is in the restoring state. Cheaper than [`ClusterHandle::map`].
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.0.map.borrow().restore.backup.is_some()
    }

    /// Returns a receiver that is notified when the shard map changes.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<ShardMap>> {
        self.0.map.subscribe()
    }

    /// Returns the time since the metadata service last confirmed the current shard map.
    #[must_use]
    pub fn map_age(&self) -> Duration {
        self.0.map_confirmed_at.lock().elapsed()
    }

    /// Checks that a shard map has been received at least once.
    ///
    /// # Errors
    /// A user-facing message with the last error of each metadata address that was tried.
    pub fn check_connectivity(&self) -> Result<(), String> {
        if self.0.members.is_none() { Ok(()) } else { self.0.connectivity.check() }
    }

    /// Replaces a fixed shard map. If the map comes from the metadata service, changes nothing and returns
    /// `false`.
    pub fn set_map(&self, map: ShardMap) -> bool {
        if self.0.members.is_some() {
            return false;
        }
        self.0.map.send_replace(Arc::new(map));
        true
    }

    /// Waits until the shard map has shards, and returns it.
    ///
    /// # Errors
    /// `Unavailable` if it still has no shards at `deadline`.
    pub async fn map_with_shards(&self, deadline: Instant) -> Result<Arc<ShardMap>, Error> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let result = self.wait_for(remaining, |map| map.shard_count() > 0).await;
        result.map_err(|_| Error::new(ErrorKind::Unavailable, "the cluster has no shard map yet"))
    }

    /// Waits until every shard has a primary, so that writes and queries can be routed.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `timeout`.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(timeout, ShardMap::is_placed).await
    }

    /// Waits for a shard map that is newer than `version`.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `timeout`.
    pub async fn wait_for_newer_map(&self, version: u64, timeout: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(timeout, |map| map.version > version).await
    }

    /// Waits for a shard map that satisfies `predicate`.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `max_wait`.
    pub async fn wait_for(
        &self,
        max_wait: Duration,
        predicate: impl Fn(&ShardMap) -> bool,
    ) -> Result<Arc<ShardMap>, Error> {
        let mut maps = self.subscribe();
        let result = timeout(max_wait, maps.wait_for(|map| predicate(map))).await;
        match result {
            Ok(Ok(map)) => Ok(map.clone()),
            _ => Err(Error::new(
                ErrorKind::Timeout,
                format!("timeout after {max_wait:?} waiting for the expected shard map"),
            )),
        }
    }

    /// Returns the service of a data node that runs in this process, or a lazily connected client for a
    /// remote node.
    ///
    /// # Errors
    /// `NotFound` if the node is not in the shard map.
    pub fn data_node(&self, node: NodeId) -> Result<Arc<dyn DataNode>, Error> {
        self.0.data_nodes.get(node, &self.map())
    }

    /// Registers a data node that runs in this process, so that calls to it bypass the network.
    pub fn set_local(&self, node: NodeId, service: Arc<dyn DataNode>) {
        self.0.data_nodes.set_local(node, service);
    }

    /// Returns whether a data node runs in this process.
    #[must_use]
    pub fn is_local(&self, node: NodeId) -> bool {
        self.0.data_nodes.is_local(node)
    }

    /// Registers this process with the metadata service, retrying until `timeout`.
    ///
    /// Loads the identity from the data directory `dir` or generates a new one, obtains a node ID, and stores
    /// the result. Without a directory, the identity exists only in memory.
    ///
    /// # Errors
    /// `Invalid` if the directory belongs to another cluster, `Corrupt` if the identity file cannot be read
    /// or written, or the last error on timeout.
    pub async fn register(
        &self,
        dir: Option<&Path>,
        address: &NodeAddress,
        timeout: Duration,
    ) -> Result<NodeIdentity, Error> {
        let to_corrupt_error =
            |error: crate::IdentityError| Error::new(ErrorKind::Corrupt, error.to_string());
        let mut identity = match dir {
            Some(dir) => NodeIdentity::load_or_generate(dir).map_err(to_corrupt_error)?,
            None => NodeIdentity::generate(),
        };
        let Some(members) = &self.0.members else {
            return self.register_fixed(identity, address);
        };
        if identity.is_registered() {
            self.0.registered_cluster.set(&identity.cluster_id, &self.0.map);
        }
        let request = identity.register_request(address);
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.register(request).await }
        };
        let response = members.call_any(timeout, rpc).await?;
        if identity.is_registered()
            && (identity.node_id.0, &identity.cluster_id) != (response.node, &response.cluster_id)
        {
            let message = format!(
                "registration does not match the stored identity: the metadata service responded as \
                     cluster {}, expected {}",
                response.cluster_id, identity.cluster_id
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        identity.node_id = NodeId(response.node);
        identity.cluster_id = response.cluster_id;
        self.0.registered_cluster.set(&identity.cluster_id, &self.0.map);
        if let Some(dir) = dir {
            identity.store(dir).map_err(to_corrupt_error)?;
        }
        Ok(identity)
    }

    /// Takes the identity of the node in the fixed shard map that has the same RPC address.
    fn register_fixed(&self, identity: NodeIdentity, address: &NodeAddress) -> Result<NodeIdentity, Error> {
        let map = self.map();
        let node = map.nodes.iter().find(|node| node.rpc == address.rpc).map(|node| node.id);
        let node_id = node.ok_or_else(|| {
            Error::new(ErrorKind::NotFound, "no node in the fixed shard map has this address")
        })?;
        Ok(NodeIdentity { node_id, cluster_id: map.cluster_id.clone(), ..identity })
    }

    /// Starts heartbeats for a registered node. `report` is called on the heartbeat thread once per heartbeat
    /// and must not block.
    ///
    /// # Errors
    /// `Internal` if the thread cannot be started.
    pub fn start_heartbeat(
        &self,
        identity: &NodeIdentity,
        address: &NodeAddress,
        report: impl Fn() -> HeartbeatReport + Send + 'static,
    ) -> Result<HeartbeatHandle, Error> {
        let sender = heartbeat::HeartbeatSender {
            members: self.0.members.as_ref().map(|members| members.fork(heartbeat::ATTEMPT_TIMEOUT)),
            identity: identity.clone(),
            address: address.clone(),
            report: Box::new(report),
            metrics: self.0.metrics.clone(),
        };
        sender.start()
    }

    /// Fetches the cluster status from the metadata leader. If the cluster is too old for this release, that is its first problem.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`.
    pub async fn status(&self, timeout: Duration) -> Result<pb::MetadataStatusResponse, Error> {
        let rpc =
            |member: Arc<dyn Metadata>| async move { member.status(pb::MetadataStatusRequest {}).await };
        let mut status = self.call_leader(timeout, rpc).await?;

        if let Some(map) = &status.map
            && let Err(problem) = check_cluster_level(map.format_level)
        {
            status.problems.insert(0, problem);
        }
        Ok(status)
    }

    /// Creates the cluster. The request goes only to the first metadata address.
    ///
    /// # Errors
    /// `Conflict` if a cluster already exists, `Invalid` for an invalid request, or the last error on
    /// timeout. Initialization may still complete after a timeout, in which case a retry returns `Conflict`.
    pub async fn init(&self, request: pb::InitRequest, timeout: Duration) -> Result<pb::InitResponse, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.init(request).await }
        };
        self.members()?.first_member_only().call_with_attempt_timeout(timeout, timeout, rpc).await
    }

    /// Starts or cancels the drain of a node. Repeat the call to poll its progress.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Invalid` if too few nodes would remain to accept writes, `Conflict`
    /// if shards would lose replicas and the request does not allow that, or the last error if no leader
    /// responds within `timeout`.
    pub async fn drain(
        &self,
        request: pb::DrainRequest,
        timeout: Duration,
    ) -> Result<pb::DrainResponse, Error> {
        self.call_leader(timeout, |member| async move { member.drain(request).await }).await
    }

    /// Takes a data node out of service without moving its data, or readmits it.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Conflict` if writes need the node, or the last error if no leader responds
    /// within `timeout`.
    pub async fn demote(&self, request: pb::DemoteRequest, timeout: Duration) -> Result<(), Error> {
        self.call_leader(timeout, |member| async move { member.demote(request).await }).await.map(drop)
    }

    /// Declares an unreachable node permanently lost, so that its replicas are recreated on other nodes
    /// immediately.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Conflict` if the node is alive, or the last error if no leader
    /// responds within `timeout`.
    pub async fn mark_gone(&self, node: NodeId, timeout: Duration) -> Result<pb::GoneResponse, Error> {
        self.call_leader(timeout, |member| async move { member.gone(pb::GoneRequest { node: node.0 }).await })
            .await
    }

    /// Changes the replica count and `min_insync`. The replicas are added or removed in the background.
    ///
    /// # Errors
    /// `Invalid` for invalid values, `Conflict` if there are too few data nodes or a lower value is not
    /// confirmed, or the last error if no leader responds within `timeout`.
    pub async fn set_replication(
        &self,
        request: pb::SetReplicationRequest,
        timeout: Duration,
    ) -> Result<pb::SetReplicationResponse, Error> {
        let rpc = |member: Arc<dyn Metadata>| async move { member.set_replication(request).await };
        self.members()?.call_with_attempt_timeout(timeout, timeout, rpc).await
    }

    /// Changes the limit overrides of a tenant.
    ///
    /// # Errors
    /// `Invalid` for an invalid tenant name, `Limit` if too many tenants have overrides, or the errors of
    /// [`ClusterHandle::propose`].
    pub async fn set_limits(
        &self,
        request: pb::SetLimitsRequest,
        timeout: Duration,
    ) -> Result<pb::SetLimitsResponse, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_limits(request).await }
        };
        self.call_leader(timeout, rpc).await
    }

    /// Schedules or cancels the deletion of a tenant, or releases its name.
    ///
    /// # Errors
    /// `Invalid` for an invalid tenant or an action that the deletion's phase does not permit, or the
    /// errors of [`ClusterHandle::propose`].
    pub async fn delete_tenant(
        &self,
        request: pb::DeleteTenantRequest,
        timeout: Duration,
    ) -> Result<(), Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.delete_tenant(request).await }
        };
        self.call_leader(timeout, rpc).await.map(drop)
    }

    /// Replaces or deletes the write relabeling rules of a tenant.
    ///
    /// # Errors
    /// `Conflict` if the rules do not have the expected revision, `Limit`
    /// if the rules of all tenants are too large, or the errors of [`ClusterHandle::propose`].
    pub async fn set_write_rules(
        &self,
        request: pb::SetWriteRulesRequest,
        timeout: Duration,
    ) -> Result<pb::SetWriteRulesResponse, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_write_rules(request).await }
        };
        self.call_leader(timeout, rpc).await
    }

    /// Creates, updates or revokes a token, and returns its resulting state.
    ///
    /// # Errors
    /// `Invalid` for an invalid token, `NotFound` if the token does not exist, or the errors of
    /// [`ClusterHandle::propose`].
    pub async fn set_credential(
        &self,
        request: pb::SetCredentialRequest,
        timeout: Duration,
    ) -> Result<Option<pb::Credential>, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_credential(request).await }
        };
        Ok(self.call_leader(timeout, rpc).await?.credential)
    }

    /// Sends heartbeats for a process that need not be a node in the shard map, every few seconds until
    /// `shutdown` completes. `report` supplies the process's tenant and token usage.
    pub async fn run_stateless_heartbeat(
        &self,
        address: NodeAddress,
        report: impl Fn() -> HeartbeatReport + Send,
        shutdown: impl Future<Output = ()> + Send,
    ) {
        let Some(members) = &self.0.members else { return };
        let sender = StatelessHeartbeatSender { members: members.fork(ATTEMPT_TIMEOUT), address };
        sender.run(|| self.map().cluster_id.clone(), report, shutdown).await;
    }

    /// Adds a member to the metadata group or removes a member.
    ///
    /// # Errors
    /// `Invalid` for an invalid request, or the last error if no leader responds within `timeout`.
    pub async fn change_member(
        &self,
        request: pb::ChangeMemberRequest,
        timeout: Duration,
    ) -> Result<Vec<pb::MemberStatus>, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.change_member(request).await }
        };
        Ok(self.members()?.call_with_attempt_timeout(timeout, timeout, rpc).await?.members)
    }

    async fn call_leader<T, F, Fut>(&self, timeout: Duration, rpc: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        self.members()?.call(timeout, rpc).await
    }

    fn members(&self) -> Result<&MemberClient, Error> {
        let unavailable = || Error::new(ErrorKind::Unavailable, "a fixed shard map has no metadata service");
        self.0.members.as_ref().ok_or_else(unavailable)
    }
}

#[cfg(test)]
mod tests;
