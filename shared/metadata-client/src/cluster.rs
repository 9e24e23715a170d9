//! The handle that roles hold: the map in use, and every call to the metadata service.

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

/// The cluster as this process sees it. Clones share everything; the watch ends with the last of them.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    map: Arc<watch::Sender<Arc<ShardMap>>>,
    confirmed: Arc<Mutex<Instant>>,
    /// None for a fixed map.
    members: Option<Members>,
    reach: Arc<Reach>,
    own: Arc<OwnCluster>,
    nodes: Nodes,
    rules: rules::Known,
    metrics: Metrics,
    _watching: DropGuard,
}

impl Cluster {
    /// Watches the metadata group at these `host:port` addresses over gRPC. Must be called within a tokio runtime.
    /// Returns at once; [`Cluster::wait_ready`] tells when a map is there.
    ///
    /// # Errors
    /// `Invalid` when there is no address or one is not `host:port`.
    pub fn connect(addresses: &[String]) -> Result<Self, Error> {
        Self::with_dialer(addresses, Arc::new(Tcp))
    }

    /// Watches the metadata member of this process. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// None in practice; the signature is that of the other constructors.
    pub fn local(member: Arc<dyn Metadata>) -> Result<Self, Error> {
        Self::with_dialer(&["local".to_owned()], Arc::new(LocalMetadata(member)))
    }

    /// As [`Cluster::connect`], with clients from somewhere else.
    ///
    /// # Errors
    /// As [`Cluster::connect`].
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

    /// A cluster without metadata: the map is what the caller says. Proposals are taken by compare-and-set on the epoch
    /// as long as `min_insync` holds. For tests of other crates.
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

    /// Starts the watch; it ends when the last handle is dropped.
    fn watched_by(mut self, watcher: Watcher) -> Self {
        let ended = CancellationToken::new();
        if let Some(inner) = Arc::get_mut(&mut self.0) {
            inner._watching = ended.clone().drop_guard();
        }
        tokio::spawn(watcher.run(ended));
        self
    }

    /// Adds the handle's metrics to a registry.
    pub fn register_metrics(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
    }

    /// The map in use; version 0 and no shards until the first one arrives.
    #[must_use]
    pub fn map(&self) -> Arc<ShardMap> {
        self.0.map.borrow().clone()
    }

    /// Returns whether the map in use is in the restoring state. Cheaper than [`Cluster::map`].
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.0.map.borrow().restore.backup.is_some()
    }

    /// Tells of every newer map.
    #[must_use]
    pub fn changed(&self) -> watch::Receiver<Arc<ShardMap>> {
        self.0.map.subscribe()
    }

    /// How long ago metadata last confirmed the map in use.
    #[must_use]
    pub fn map_age(&self) -> Duration {
        self.0.confirmed.lock().elapsed()
    }

    /// Whether a shard map has ever come; else what was tried, and what came back, for people.
    ///
    /// # Errors
    /// That text.
    pub fn reached(&self) -> Result<(), String> {
        if self.0.members.is_none() { Ok(()) } else { self.0.reach.check() }
    }

    /// Puts another map in place. Only for a fixed cluster: a watched one returns false and changes nothing.
    pub fn set_map(&self, map: ShardMap) -> bool {
        if self.0.members.is_some() {
            return false;
        }
        self.0.map.send_replace(Arc::new(map));
        true
    }

    /// The map in use, once the cluster has shards.
    ///
    /// # Errors
    /// `Unavailable` when it has none by the deadline.
    pub async fn map_with_shards(&self, deadline: Instant) -> Result<Arc<ShardMap>, Error> {
        let left = deadline.saturating_duration_since(Instant::now());
        let first = self.wait_for(left, |map| map.shard_count() > 0).await;
        first.map_err(|_| Error::new(ErrorKind::Unavailable, "the cluster has no shard map yet"))
    }

    /// Waits until every shard has a primary, so that writes and queries can be routed.
    ///
    /// # Errors
    /// `Timeout` when that takes longer than `limit`.
    pub async fn wait_ready(&self, limit: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(limit, ShardMap::is_placed).await
    }

    /// Waits for a map newer than a version.
    ///
    /// # Errors
    /// `Timeout` when that takes longer than `limit`.
    pub async fn newer_than(&self, version: u64, limit: Duration) -> Result<Arc<ShardMap>, Error> {
        self.wait_for(limit, |map| map.version > version).await
    }

    /// Waits for a map that satisfies a condition.
    ///
    /// # Errors
    /// `Timeout` when that takes longer than `limit`.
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

    /// The data node's service: itself where it is in this process, else a client that connects when first used.
    ///
    /// # Errors
    /// `NotFound` when the map has no such node.
    pub fn data_node(&self, node: NodeId) -> Result<Arc<dyn DataNode>, Error> {
        self.0.nodes.get(node, &self.map())
    }

    /// Says that a data node is in this process.
    pub fn set_local(&self, node: NodeId, service: Arc<dyn DataNode>) {
        self.0.nodes.set_local(node, service);
    }

    /// Whether a data node is in this process.
    #[must_use]
    pub fn is_local(&self, node: NodeId) -> bool {
        self.0.nodes.is_local(node)
    }

    /// Registers this process: takes its identity from the data directory (or mints one there; without a directory it
    /// lives in memory), gets a node id from metadata, and writes it down. Tries again until `limit`.
    ///
    /// # Errors
    /// `Invalid` when the directory belongs to another cluster, `Corrupt` when the identity file cannot be used, or
    /// the last failure when the time is over.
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

    /// With a fixed map, the node is the one with the same address.
    fn register_fixed(&self, identity: Identity, address: &NodeAddress) -> Result<Identity, Error> {
        let map = self.map();
        let node = map.nodes.iter().find(|node| node.rpc == address.rpc).map(|node| node.id);
        let node_id =
            node.ok_or_else(|| Error::new(ErrorKind::NotFound, "the fixed map has no such address"))?;
        Ok(Identity { node_id, cluster_id: map.cluster_id.clone(), ..identity })
    }

    /// Starts heartbeats for a registered node. `report` is called on the heartbeat thread once per heartbeat and must
    /// not block.
    ///
    /// # Errors
    /// `Internal` when no thread can be started.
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

    /// Everything that metadata knows, from its leader.
    ///
    /// # Errors
    /// The last failure when no leader answered within `limit`.
    pub async fn status(&self, limit: Duration) -> Result<pb::MetadataStatusResponse, Error> {
        self.ask(limit, |member| async move { member.status(pb::MetadataStatusRequest {}).await }).await
    }

    /// Creates the cluster, through the first of the metadata addresses.
    ///
    /// # Errors
    /// `Conflict` when one exists, `Invalid` when the request makes no sense, or the last failure when the time is
    /// over; that may go on all the same, and asking again then answers `Conflict`.
    pub async fn init(&self, request: pb::InitRequest, limit: Duration) -> Result<pb::InitResponse, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.init(request).await }
        };
        self.members()?.first().call_patiently(limit, limit, ask).await
    }

    /// Marks a node as leaving, or takes the mark back. Asking again tells how far it is.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Invalid` where the other nodes would be too few for writes, `Conflict` where
    /// copies would be given up and the request does not allow that, or the last failure when no leader answered within
    /// `limit`.
    pub async fn drain(
        &self,
        request: pb::DrainRequest,
        limit: Duration,
    ) -> Result<pb::DrainResponse, Error> {
        self.ask(limit, |member| async move { member.drain(request).await }).await
    }

    /// Says that a node that does not answer is lost for good, so that its copies are made elsewhere at once.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Conflict` for one that lives, or the last failure when no leader answered within
    /// `limit`.
    pub async fn gone(&self, node: NodeId, limit: Duration) -> Result<pb::GoneResponse, Error> {
        self.ask(limit, |member| async move { member.gone(pb::GoneRequest { node: node.0 }).await }).await
    }

    /// Changes what one tenant may send.
    ///
    /// # Errors
    /// `Invalid` for a tenant that cannot be, `Limit` when too many have limits of their own, else as
    /// [`Cluster::propose`].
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

    /// Makes, changes or withdraws a token; answers what holds then.
    ///
    /// # Errors
    /// `Invalid` for one that cannot be, `NotFound` for one that is not there, `Conflict` while builds are mixed, else as
    /// [`Cluster::propose`].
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

    /// Tells metadata every few seconds that a process is there, which may store nothing, until `stopped`. `report` says what
    /// it knows of tenants and tokens.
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

    /// Adds a member to the metadata group, or removes one.
    ///
    /// # Errors
    /// `Invalid` when the request makes no sense, or the last failure when no leader answered within `limit`.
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
