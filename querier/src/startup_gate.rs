//! The data node's RPC service during startup.
//!
//! Until the node has registered with the metadata service, it serves only its status and its mirror of the
//! configuration store. This lets a cluster that has lost its metadata group rebuild it, even if the data
//! nodes have restarted since.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use tricord_metadata_client::NodeIdentity;
use tricord_model::ShardId;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind, ResponseStream};

use crate::replica::{RecoveryClaim, read_map};
use crate::service::store_status;
use crate::store_mirror;
use tricord_storage::Store;

/// A data node service that can accept connections before the node has started. Once opened, it forwards all
/// calls to the node. Clones share their state.
#[derive(Clone, Default)]
pub struct StartupGate(Arc<GateState>);

#[derive(Default)]
struct GateState {
    unregistered: OnceLock<UnregisteredNode>,
    node: OnceLock<Arc<dyn DataNode>>,
}

/// A node that has opened its store but has not registered with the metadata service yet.
pub(crate) struct UnregisteredNode {
    store: Arc<Store>,
    /// The directory that contains the node's identity.
    dir: PathBuf,
    started_at: Instant,
    claim: RecoveryClaim,
}

impl StartupGate {
    /// Returns the service that other roles call.
    #[must_use]
    pub fn service(&self) -> Arc<dyn DataNode> {
        self.0.clone()
    }

    /// Starts serving status requests from `store`. All other calls fail until the gate is opened.
    pub(crate) fn set_unregistered(&self, store: Arc<Store>, dir: PathBuf) {
        let unregistered =
            UnregisteredNode { store, dir, started_at: Instant::now(), claim: RecoveryClaim::default() };
        // A gate belongs to one node, so this is set only once.
        let _ = self.0.unregistered.set(unregistered);
    }

    /// Forwards all further calls to `node`.
    pub(crate) fn open(&self, node: Arc<dyn DataNode>) {
        let _ = self.0.node.set(node);
    }
}

impl GateState {
    fn node(&self) -> Result<&Arc<dyn DataNode>, Error> {
        self.node.get().ok_or_else(starting_error)
    }
}

fn starting_error() -> Error {
    Error::new(ErrorKind::Unavailable, "this data node is starting")
}

impl UnregisteredNode {
    fn status(&self, request: &pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        self.claim.acquire(&request.claim)?;
        let identity =
            NodeIdentity::load(&self.dir).map_err(Error::internal)?.unwrap_or_else(NodeIdentity::generate);

        let replica_status = |shard: ShardId| pb::ReplicaStatus {
            shard: shard.0,
            epoch: self.store.stored_epoch(shard).0,
            state: "starting".to_owned(),
            durable_seq: self.store.position(shard).seq.0,
            committed_seq: self.store.committed(shard).0,
            series: self.store.series_count(shard),
            ..Default::default()
        };

        Ok(pb::NodeStatusResponse {
            node: identity.node_id.0,
            replicas: self.store.shards().into_iter().map(replica_status).collect(),
            cluster_id: identity.cluster_id,
            map: read_map(&self.dir).into(),
            map_age_ms: u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..store_status(&self.store)
        })
    }
}

/// Implements the gate's service. The listed calls are forwarded to the node, and fail until the gate is opened.
macro_rules! forward_calls {
    ($($method:ident($request:ty) -> $response:ty;)*) => {
        #[deny(clippy::missing_trait_methods)]
        #[async_trait::async_trait]
        impl DataNode for GateState {
            $(async fn $method(&self, request: $request) -> Result<$response, Error> {
                self.node()?.$method(request).await
            })*

            async fn read_mirror(&self, request: pb::ReadMirrorRequest) -> Result<pb::ReadMirrorResponse, Error> {
                let dir = self.unregistered.get().ok_or_else(starting_error)?.dir.clone();
                tricord_runtime::blocking(move || store_mirror::read(&dir, request.id)).await
            }

            async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
                match (self.node.get(), self.unregistered.get()) {
                    (None, Some(unregistered)) => unregistered.status(&request),
                    _ => self.node()?.status(request).await,
                }
            }
        }
    };
}

forward_calls! {
    write(pb::WriteRequest) -> pb::WriteResponse;
    delete(pb::DeleteRequest) -> pb::WriteResponse;
    take_rate(pb::TakeRateRequest) -> pb::TakeRateResponse;
    claim_samples(pb::ClaimSamplesRequest) -> pb::ClaimSamplesResponse;
    sync_elections(pb::SyncElectionsRequest) -> pb::SyncElectionsResponse;
    sync_agents(pb::SyncAgentsRequest) -> pb::SyncAgentsResponse;
    replicate(pb::ReplicateRequest) -> pb::ReplicateResponse;
    beacon(pb::BeaconRequest) -> pb::BeaconResponse;
    probe(pb::ProbeRequest) -> pb::ProbeResponse;
    checksum(pb::ChecksumRequest) -> pb::ChecksumResponse;
    install_snapshot(ResponseStream<pb::SnapshotChunk>) -> pb::SnapshotResponse;
    backup(pb::BackupRequest) -> ResponseStream<pb::SnapshotChunk>;
    restore(ResponseStream<pb::SnapshotChunk>) -> pb::SnapshotResponse;
    execute(pb::ExecuteRequest) -> ResponseStream<pb::ExecuteChunk>;
    flush(pb::FlushRequest) -> pb::FlushResponse;
}
