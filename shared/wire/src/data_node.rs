//! The data node's interface, its gRPC client and its gRPC server.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::channel::{PeerChannel, SecretInterceptor};
use crate::proto::datanode::data_node_client::DataNodeClient;
use crate::proto::datanode::{self as pb, data_node_server};
use crate::{Error, ErrorKind, MAX_MESSAGE_BYTES, agent_dictionary};

/// A stream of messages that may end in an error.
pub type ResponseStream<T> = BoxStream<'static, Result<T, Error>>;

/// The data node API. Implemented by the data node itself and by [`RemoteDataNode`].
#[async_trait::async_trait]
pub trait DataNode: Send + Sync + 'static {
    /// Writes batches to shards of which this node is the primary. Returns when they are durable on every
    /// in-sync replica.
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, Error>;
    /// Deletes data from shards of which this node is the primary. Returns when the deletion is durable on
    /// every in-sync replica.
    async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error>;
    /// Takes tokens from a tenant's cluster-wide rate limiter.
    async fn take_rate(&self, _request: pb::TakeRateRequest) -> Result<pb::TakeRateResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not support rate limiting"))
    }
    /// Claims samples for a replica of an HA cluster that this node coordinates.
    async fn claim_samples(
        &self,
        _request: pb::ClaimSamplesRequest,
    ) -> Result<pb::ClaimSamplesResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not support HA deduplication"))
    }
    /// Merges or returns the HA elections of a shard.
    async fn sync_elections(
        &self,
        _request: pb::SyncElectionsRequest,
    ) -> Result<pb::SyncElectionsResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not replicate HA elections"))
    }
    /// Reads or updates the in-memory state of a tenant's OpAMP agents.
    async fn sync_agents(&self, _request: pb::SyncAgentsRequest) -> Result<pb::SyncAgentsResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not support agent control"))
    }
    /// Appends WAL entries from a primary. Returns when they are durable on this node.
    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error>;
    /// Handles a lease heartbeat.
    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error>;
    /// Responds at once with the time of this node.
    async fn probe(&self, _request: pb::ProbeRequest) -> Result<pb::ProbeResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not support probes"))
    }
    /// Returns the checksums of a time range of a shard, or resyncs a replica that has diverged.
    async fn checksum(&self, _request: pb::ChecksumRequest) -> Result<pb::ChecksumResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not support checksums"))
    }
    /// Installs a shard snapshot sent by the primary.
    async fn install_snapshot(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error>;
    /// Streams a shard snapshot for a backup.
    async fn backup(&self, request: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, Error>;
    /// Restores a backup into a shard that has no client data.
    async fn restore(&self, chunks: ResponseStream<pb::SnapshotChunk>)
    -> Result<pb::SnapshotResponse, Error>;
    /// Runs a query fragment. The concatenated chunks form one or more encoded partials.
    async fn execute(&self, request: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error>;
    /// Seals and flushes all memtables.
    async fn flush(&self, request: pb::FlushRequest) -> Result<pb::FlushResponse, Error>;
    /// Returns the state of the node and its replicas.
    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error>;
    /// Reads the node's mirror of the configuration store.
    async fn read_mirror(&self, _request: pb::ReadMirrorRequest) -> Result<pb::ReadMirrorResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, "this node does not mirror the configuration store"))
    }
}

/// The gRPC client for a data node in another process.
#[derive(Clone)]
pub struct RemoteDataNode {
    client: DataNodeClient<PeerChannel>,
}

impl RemoteDataNode {
    /// Creates a client on `channel`, which may connect lazily.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        let client = DataNodeClient::with_interceptor(channel, SecretInterceptor)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Self { client }
    }
}

/// Ends a snapshot stream at the first error. The receiver then rejects the snapshot, because its last chunk
/// is missing.
struct TakeUntilError(ResponseStream<pb::SnapshotChunk>);

impl Stream for TakeUntilError {
    type Item = pb::SnapshotChunk;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx).map(|chunk| chunk.and_then(Result::ok))
    }
}

/// Wraps `message` in a request, with a gRPC deadline unless `timeout_ms` is 0.
fn with_timeout<T>(message: T, timeout_ms: u64) -> Request<T> {
    let mut request = Request::new(message);
    if timeout_ms > 0 {
        request.set_timeout(Duration::from_millis(timeout_ms));
    }
    request
}

#[async_trait::async_trait]
impl DataNode for RemoteDataNode {
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
        let timeout_ms = request.timeout_ms;
        Ok(self.client.clone().write(with_timeout(request, timeout_ms)).await?.into_inner())
    }

    async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
        let timeout_ms = request.timeout_ms;
        let is_dictionary = agent_dictionary::is_archive(&request.tenant);
        let (mut client, request) = (self.client.clone(), with_timeout(request, timeout_ms));
        let response = if is_dictionary {
            client.delete_agent_dictionary(request).await?
        } else {
            client.delete(request).await?
        };
        Ok(response.into_inner())
    }

    async fn take_rate(&self, request: pb::TakeRateRequest) -> Result<pb::TakeRateResponse, Error> {
        Ok(self.client.clone().take_rate(request).await?.into_inner())
    }

    async fn claim_samples(
        &self,
        request: pb::ClaimSamplesRequest,
    ) -> Result<pb::ClaimSamplesResponse, Error> {
        Ok(self.client.clone().claim_samples(request).await?.into_inner())
    }

    async fn sync_elections(
        &self,
        request: pb::SyncElectionsRequest,
    ) -> Result<pb::SyncElectionsResponse, Error> {
        Ok(self.client.clone().sync_elections(request).await?.into_inner())
    }

    async fn sync_agents(&self, request: pb::SyncAgentsRequest) -> Result<pb::SyncAgentsResponse, Error> {
        Ok(self.client.clone().sync_agents(request).await?.into_inner())
    }

    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error> {
        Ok(self.client.clone().replicate(request).await?.into_inner())
    }

    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error> {
        Ok(self.client.clone().beacon(request).await?.into_inner())
    }

    async fn probe(&self, request: pb::ProbeRequest) -> Result<pb::ProbeResponse, Error> {
        Ok(self.client.clone().probe(request).await?.into_inner())
    }

    async fn checksum(&self, request: pb::ChecksumRequest) -> Result<pb::ChecksumResponse, Error> {
        Ok(self.client.clone().checksum(request).await?.into_inner())
    }

    async fn install_snapshot(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        Ok(self.client.clone().install_snapshot(TakeUntilError(chunks)).await?.into_inner())
    }

    async fn backup(&self, request: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, Error> {
        let stream = self.client.clone().backup(request).await?.into_inner();
        Ok(stream.map(|chunk| chunk.map_err(Error::from)).boxed())
    }

    async fn restore(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        Ok(self.client.clone().restore(TakeUntilError(chunks)).await?.into_inner())
    }

    async fn execute(&self, request: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        let timeout_ms = request.timeout_ms;
        let is_dictionary = agent_dictionary::is_archive(&request.tenant);
        let (mut client, request) = (self.client.clone(), with_timeout(request, timeout_ms));
        let response = if is_dictionary {
            client.read_agent_dictionary(request).await?
        } else {
            client.execute(request).await?
        };
        Ok(response.into_inner().map(|chunk| chunk.map_err(Error::from)).boxed())
    }

    async fn flush(&self, request: pb::FlushRequest) -> Result<pb::FlushResponse, Error> {
        Ok(self.client.clone().flush(request).await?.into_inner())
    }

    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        Ok(self.client.clone().status(request).await?.into_inner())
    }

    async fn read_mirror(&self, request: pb::ReadMirrorRequest) -> Result<pb::ReadMirrorResponse, Error> {
        Ok(self.client.clone().read_mirror(request).await?.into_inner())
    }
}

/// Serves a [`DataNode`] over gRPC.
pub struct DataNodeServer(Arc<dyn DataNode>);

impl DataNodeServer {
    /// Adds the methods of a data node to `routes`.
    #[must_use]
    pub fn add_to(routes: Routes, node: Arc<dyn DataNode>) -> Routes {
        let service = data_node_server::DataNodeServer::new(Self(node))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add_service(service)
    }
}

#[async_trait::async_trait]
impl data_node_server::DataNode for DataNodeServer {
    type ExecuteStream = BoxStream<'static, Result<pb::ExecuteChunk, Status>>;
    type ReadAgentDictionaryStream = Self::ExecuteStream;
    type BackupStream = BoxStream<'static, Result<pb::SnapshotChunk, Status>>;

    async fn write(&self, request: Request<pb::WriteRequest>) -> Result<Response<pb::WriteResponse>, Status> {
        Ok(Response::new(self.0.write(request.into_inner()).await?))
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::WriteResponse>, Status> {
        Ok(Response::new(self.0.delete(request.into_inner()).await?))
    }

    async fn take_rate(
        &self,
        request: Request<pb::TakeRateRequest>,
    ) -> Result<Response<pb::TakeRateResponse>, Status> {
        Ok(Response::new(self.0.take_rate(request.into_inner()).await?))
    }

    async fn claim_samples(
        &self,
        request: Request<pb::ClaimSamplesRequest>,
    ) -> Result<Response<pb::ClaimSamplesResponse>, Status> {
        Ok(Response::new(self.0.claim_samples(request.into_inner()).await?))
    }

    async fn sync_elections(
        &self,
        request: Request<pb::SyncElectionsRequest>,
    ) -> Result<Response<pb::SyncElectionsResponse>, Status> {
        Ok(Response::new(self.0.sync_elections(request.into_inner()).await?))
    }

    async fn sync_agents(
        &self,
        request: Request<pb::SyncAgentsRequest>,
    ) -> Result<Response<pb::SyncAgentsResponse>, Status> {
        Ok(Response::new(self.0.sync_agents(request.into_inner()).await?))
    }

    async fn replicate(
        &self,
        request: Request<pb::ReplicateRequest>,
    ) -> Result<Response<pb::ReplicateResponse>, Status> {
        Ok(Response::new(self.0.replicate(request.into_inner()).await?))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Result<Response<pb::ProbeResponse>, Status> {
        Ok(Response::new(self.0.probe(request.into_inner()).await?))
    }

    async fn beacon(
        &self,
        request: Request<pb::BeaconRequest>,
    ) -> Result<Response<pb::BeaconResponse>, Status> {
        Ok(Response::new(self.0.beacon(request.into_inner()).await?))
    }

    async fn checksum(
        &self,
        request: Request<pb::ChecksumRequest>,
    ) -> Result<Response<pb::ChecksumResponse>, Status> {
        Ok(Response::new(self.0.checksum(request.into_inner()).await?))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let chunks = request.into_inner().map(|chunk| chunk.map_err(Error::from)).boxed();
        Ok(Response::new(self.0.install_snapshot(chunks).await?))
    }

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let chunks = self.0.backup(request.into_inner()).await?;
        Ok(Response::new(chunks.map(|chunk| chunk.map_err(Status::from)).boxed()))
    }

    async fn restore(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let chunks = request.into_inner().map(|chunk| chunk.map_err(Error::from)).boxed();
        Ok(Response::new(self.0.restore(chunks).await?))
    }

    async fn execute(
        &self,
        request: Request<pb::ExecuteRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let chunks = self.0.execute(request.into_inner()).await?;
        Ok(Response::new(chunks.map(|chunk| chunk.map_err(Status::from)).boxed()))
    }

    async fn read_agent_dictionary(
        &self,
        request: Request<pb::ExecuteRequest>,
    ) -> Result<Response<Self::ReadAgentDictionaryStream>, Status> {
        agent_dictionary::check_archive(&request.get_ref().tenant)?;
        data_node_server::DataNode::execute(self, request).await
    }

    async fn delete_agent_dictionary(
        &self,
        request: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::WriteResponse>, Status> {
        agent_dictionary::check_archive(&request.get_ref().tenant)?;
        data_node_server::DataNode::delete(self, request).await
    }

    async fn flush(&self, request: Request<pb::FlushRequest>) -> Result<Response<pb::FlushResponse>, Status> {
        Ok(Response::new(self.0.flush(request.into_inner()).await?))
    }

    async fn status(
        &self,
        request: Request<pb::NodeStatusRequest>,
    ) -> Result<Response<pb::NodeStatusResponse>, Status> {
        Ok(Response::new(self.0.status(request.into_inner()).await?))
    }

    async fn read_mirror(
        &self,
        request: Request<pb::ReadMirrorRequest>,
    ) -> Result<Response<pb::ReadMirrorResponse>, Status> {
        Ok(Response::new(self.0.read_mirror(request.into_inner()).await?))
    }
}
