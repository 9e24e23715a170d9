//! The handle through which a role reads the current shard map and calls the metadata service.

mod leases;
mod propose;
mod rules;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tricord_model::NodeId;
use tricord_routing::ShardMap;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{DataNode, Error, ErrorKind, Metadata};

use crate::NodeAddress;
use crate::dial::{Dial, LocalMetadata, Tcp};
use crate::heartbeat::{self, Heartbeat, Report};
use crate::identity::Identity;
use crate::members::{Members, TRY_TIMEOUT};
use crate::metrics::Metrics;
use crate::nodes::Nodes;
use crate::reach::Reach;
use crate::visitor::Visitor;
use crate::watch::{OwnCluster, Watcher};

pub use leases::RuleLeases;
pub use propose::Proposal;

/// A process's handle to the cluster: the current shard map and the clients for the metadata service and data
/// nodes.
///
/// Clones share their state. The shard map watch stops when the last clone is dropped.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    map: Arc<watch::Sender<Arc<ShardMap>>>,
    confirmed: Arc<Mutex<Instant>>,
    /// `None` if the shard map is fixed.
    members: Option<Members>,
    reach: Arc<Reach>,
    own: Arc<OwnCluster>,
    nodes: Nodes,
    rules: rules::Known,
    metrics: Metrics,
    _watching: DropGuard,
}

impl Cluster {
    /// Starts watching the metadata group at the given `host:port` addresses over gRPC. Must be called within
    /// a Tokio runtime. Returns immediately; use [`ClusterHandle::wait_ready`] to wait for a usable shard
    /// map.
    ///
    /// # Errors
    /// `Invalid` if `addresses` is empty or an address is not `host:port`.
    pub fn connect(addresses: &[String]) -> Result<Self, Error> {
        Self::with_dialer(addresses, Arc::new(Tcp))
    }

    /// Starts watching the metadata member that runs in this process. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Never fails in practice. It returns a `Result` for consistency with the other constructors.
    pub fn local(member: Arc<dyn Metadata>) -> Result<Self, Error> {
        Self::with_dialer(&["local".to_owned()], Arc::new(LocalMetadata(member)))
    }

    /// Like [`ClusterHandle::connect`], but creates clients with `dialer`.
    ///
    /// # Errors
    /// Same as [`ClusterHandle::connect`].
    pub fn with_dialer(addresses: &[String], dial: Arc<dyn Dial>) -> Result<Self, Error> {
        if addresses.is_empty() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "no metadata address is given; use --metadata HOST:PORT,…",
            ));
        }
        for address in addresses {
            dial.metadata(address)?;
        }
        let metrics = Metrics::default();
        let members = Members::new(dial.clone(), addresses.to_vec(), metrics.clone());
        let watching = members.separate(TRY_TIMEOUT);
        let cluster = Self::new(ShardMap::default(), Some(members), dial, metrics);
        let watcher = Watcher {
            members: watching,
            map: cluster.0.map.clone(),
            confirmed: cluster.0.confirmed.clone(),
            metrics: cluster.0.metrics.clone(),
            reach: cluster.0.reach.clone(),
            own: cluster.0.own.clone(),
            rules_revision: cluster.0.rules.revision.clone(),
        };
        Ok(cluster.watched_by(watcher))
    }

    /// Creates a handle with a fixed shard map and no metadata service, for tests in other crates. A proposal
    /// is accepted if its epoch matches and it satisfies `min_insync`.
    #[must_use]
    pub fn fixed(map: ShardMap) -> Self {
        Self::new(map, None, Arc::new(Tcp), Metrics::default())
    }

    fn new(map: ShardMap, members: Option<Members>, dial: Arc<dyn Dial>, metrics: Metrics) -> Self {
        let inner = Inner {
            map: Arc::new(watch::Sender::new(Arc::new(map))),
            confirmed: Arc::new(Mutex::new(Instant::now())),
            members,
            reach: Arc::default(),
            own: Arc::default(),
            nodes: Nodes::new(dial),
            rules: rules::Known::default(),
            metrics,
            _watching: CancellationToken::new().drop_guard(),
        };
        Self(Arc::new(inner))
    }

    /// Spawns the watch task, which runs until the last handle is dropped.
    fn watched_by(mut self, watcher: Watcher) -> Self {
        let ended = CancellationToken::new();
        if let Some(inner) = Arc::get_mut(&mut self.0) {
            inner._watching = ended.clone().drop_guard();
        }
        tokio::spawn(watcher.run(ended));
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
    pub fn changed(&self) -> watch::Receiver<Arc<ShardMap>> {
        self.0.map.subscribe()
    }

    /// Returns the time since the metadata service last confirmed the current shard map.
    #[must_use]
    pub fn map_age(&self) -> Duration {
        self.0.confirmed.lock().elapsed()
    }

    /// Checks that a shard map has been received at least once.
    ///
    /// # Errors
    /// A user-facing message with the last error of each metadata address that was tried.
    pub fn reached(&self) -> Result<(), String> {
        if self.0.members.is_none() { Ok(()) } else { self.0.reach.check() }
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
        let left = deadline.saturating_duration_since(Instant::now());
        let first = self.wait_for(left, |map| map.shard_count() > 0).await;
        first.map_err(|_| Error::new(ErrorKind::Unavailable, "the cluster has no shard map yet"))
    }

    /// Waits until every shard has a primary, so that writes and queries can be routed.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `timeout`.
    pub async fn wait_ready(&self, limit: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(limit, ShardMap::is_placed).await
    }

    /// Waits for a shard map that is newer than `version`.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `timeout`.
    pub async fn newer_than(&self, version: u64, limit: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(limit, |map| map.version > version).await
    }

    /// Waits for a shard map that satisfies `predicate`.
    ///
    /// # Errors
    /// `Timeout` if that takes longer than `max_wait`.
    pub async fn wait_for(
        &self,
        limit: Duration,
        wanted: impl Fn(&ShardMap) -> bool,
    ) -> Result<Arc<ShardMap>, Error> {
        let mut maps = self.changed();
        let waited = timeout(limit, maps.wait_for(|map| wanted(map))).await;
        match waited {
            Ok(Ok(map)) => Ok(map.clone()),
            _ => Err(Error::new(ErrorKind::Timeout, format!("no such shard map within {limit:?}"))),
        }
    }

    /// Returns the service of a data node that runs in this process, or a lazily connected client for a
    /// remote node.
    ///
    /// # Errors
    /// `NotFound` if the node is not in the shard map.
    pub fn data_node(&self, node: NodeId) -> Result<Arc<dyn DataNode>, Error> {
        self.0.nodes.get(node, &self.map())
    }

    /// Registers a data node that runs in this process, so that calls to it bypass the network.
    pub fn set_local(&self, node: NodeId, service: Arc<dyn DataNode>) {
        self.0.nodes.set_local(node, service);
    }

    /// Returns whether a data node runs in this process.
    #[must_use]
    pub fn is_local(&self, node: NodeId) -> bool {
        self.0.nodes.is_local(node)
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
        limit: Duration,
    ) -> Result<Identity, Error> {
        let unusable = |error: crate::IdentityError| Error::new(ErrorKind::Corrupt, error.to_string());
        let mut identity = match dir {
            Some(dir) => Identity::load_or_mint(dir).map_err(unusable)?,
            None => Identity::mint(),
        };
        let Some(members) = &self.0.members else {
            return self.register_fixed(identity, address);
        };
        if identity.is_registered() {
            self.0.own.set(&identity.cluster_id, &self.0.map);
        }
        let request = identity.register_request(address);
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.register(request).await }
        };
        let answer = members.call_any(limit, ask).await?;
        if identity.is_registered()
            && (identity.node_id.0, &identity.cluster_id) != (answer.node, &answer.cluster_id)
        {
            let text =
                format!("metadata answered as cluster {}, not {}", answer.cluster_id, identity.cluster_id);
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        identity.node_id = NodeId(answer.node);
        identity.cluster_id = answer.cluster_id;
        self.0.own.set(&identity.cluster_id, &self.0.map);
        if let Some(dir) = dir {
            identity.store(dir).map_err(unusable)?;
        }
        Ok(identity)
    }

    /// Takes the identity of the node in the fixed shard map that has the same RPC address.
    fn register_fixed(&self, identity: Identity, address: &NodeAddress) -> Result<Identity, Error> {
        let map = self.map();
        let node = map.nodes.iter().find(|node| node.rpc == address.rpc).map(|node| node.id);
        let node_id =
            node.ok_or_else(|| Error::new(ErrorKind::NotFound, "the fixed map has no such address"))?;
        Ok(Identity { node_id, cluster_id: map.cluster_id.clone(), ..identity })
    }

    /// Starts heartbeats for a registered node. `report` is called on the heartbeat thread once per heartbeat
    /// and must not block.
    ///
    /// # Errors
    /// `Internal` if the thread cannot be started.
    pub fn start_heartbeat(
        &self,
        identity: &Identity,
        address: &NodeAddress,
        report: impl Fn() -> Report + Send + 'static,
    ) -> Result<Heartbeat, Error> {
        let sender = heartbeat::Sender {
            members: self.0.members.as_ref().map(|members| members.separate(heartbeat::TRY_TIMEOUT)),
            identity: identity.clone(),
            address: address.clone(),
            report: Box::new(report),
            metrics: self.0.metrics.clone(),
        };
        sender.start()
    }

    /// Fetches the cluster status from the metadata leader.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`.
    pub async fn status(&self, limit: Duration) -> Result<pb::MetadataStatusResponse, Error> {
        self.ask(limit, |member| async move { member.status(pb::MetadataStatusRequest {}).await }).await
    }

    /// Creates the cluster. The request goes only to the first metadata address.
    ///
    /// # Errors
    /// `Conflict` if a cluster already exists, `Invalid` for an invalid request, or the last error on
    /// timeout. Initialization may still complete after a timeout, in which case a retry returns `Conflict`.
    pub async fn init(&self, request: pb::InitRequest, limit: Duration) -> Result<pb::InitResponse, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.init(request).await }
        };
        self.members()?.first().call_patiently(limit, limit, ask).await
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
        limit: Duration,
    ) -> Result<pb::DrainResponse, Error> {
        self.ask(limit, |member| async move { member.drain(request).await }).await
    }

    /// Declares an unreachable node permanently lost, so that its replicas are recreated on other nodes
    /// immediately.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Conflict` if the node is alive, or the last error if no leader
    /// responds within `timeout`.
    pub async fn gone(&self, node: NodeId, limit: Duration) -> Result<pb::GoneResponse, Error> {
        self.ask(limit, |member| async move { member.gone(pb::GoneRequest { node: node.0 }).await }).await
    }

    /// Changes the limit overrides of a tenant.
    ///
    /// # Errors
    /// `Invalid` for an invalid tenant name, `Limit` if too many tenants have overrides, or the errors of
    /// [`ClusterHandle::propose`].
    pub async fn set_limits(
        &self,
        request: pb::SetLimitsRequest,
        limit: Duration,
    ) -> Result<pb::SetLimitsResponse, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_limits(request).await }
        };
        self.ask(limit, ask).await
    }

    /// Creates, updates or revokes a token, and returns its resulting state.
    ///
    /// # Errors
    /// `Invalid` for an invalid token, `NotFound` if the token does not exist, `Conflict` while the cluster
    /// runs mixed versions, or the errors of [`ClusterHandle::propose`].
    pub async fn set_credential(
        &self,
        request: pb::SetCredentialRequest,
        limit: Duration,
    ) -> Result<Option<pb::Credential>, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_credential(request).await }
        };
        Ok(self.ask(limit, ask).await?.credential)
    }

    /// Sends heartbeats for a process that need not be a node in the shard map, every few seconds until
    /// `shutdown` completes. `report` supplies the process's tenant and token usage.
    pub async fn visit(
        &self,
        address: NodeAddress,
        report: impl Fn() -> Report + Send,
        stopped: impl Future<Output = ()> + Send,
    ) {
        let Some(members) = &self.0.members else { return };
        let visitor = Visitor { members: members.separate(TRY_TIMEOUT), address };
        visitor.run(|| self.map().cluster_id.clone(), report, stopped).await;
    }

    /// Adds a member to the metadata group or removes a member.
    ///
    /// # Errors
    /// `Invalid` for an invalid request, or the last error if no leader responds within `timeout`.
    pub async fn change_member(
        &self,
        request: pb::ChangeMemberRequest,
        limit: Duration,
    ) -> Result<Vec<pb::MemberStatus>, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.change_member(request).await }
        };
        Ok(self.members()?.call_patiently(limit, limit, ask).await?.members)
    }

    async fn ask<T, F, Answer>(&self, limit: Duration, ask: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Answer,
        Answer: Future<Output = Result<T, Error>>,
    {
        self.members()?.call(limit, ask).await
    }

    fn members(&self) -> Result<&Members, Error> {
        let none = || Error::new(ErrorKind::Unavailable, "a fixed map has no metadata service");
        self.0.members.as_ref().ok_or_else(none)
    }
}

#[cfg(test)]
mod tests;
