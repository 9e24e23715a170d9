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
use crate::{Error, MAX_MESSAGE_BYTES, agent_dictionary};

/// A stream of messages that may end in an error.
pub type ResponseStream<T> = BoxStream<'static, Result<T, Error>>;

/// Generates the trait, the gRPC client and the gRPC server from a list of plain unary calls. The calls that stream or
/// have a deadline are defined in the macro itself.
macro_rules! data_node_service {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $response:ident;)*) => {
        /// The data node API. Implemented by the data node itself and by [`RemoteDataNode`].
        ///
        /// A call that is not implemented fails with `Invalid`, so a test double names only those that it serves.
        #[async_trait::async_trait]
        pub trait DataNode: Send + Sync + 'static {
            $($(#[$doc])* async fn $method(&self, _request: pb::$request) -> Result<pb::$response, Error> {
                Err(Error::unsupported(stringify!($method)))
            })*

            /// Writes batches to shards of which this node is the primary. Returns when they are durable on every
            /// in-sync replica.
            async fn write(&self, _request: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
                Err(Error::unsupported("write"))
            }

            /// Deletes data from shards of which this node is the primary. Returns when the deletion is durable on
            /// every in-sync replica.
            async fn delete(&self, _request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
                Err(Error::unsupported("delete"))
            }

            /// Installs a shard snapshot sent by the primary.
            async fn install_snapshot(
                &self,
                _chunks: ResponseStream<pb::SnapshotChunk>,
            ) -> Result<pb::SnapshotResponse, Error> {
                Err(Error::unsupported("install_snapshot"))
            }

            /// Streams a shard snapshot for a backup.
            async fn backup(&self, _request: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, Error> {
                Err(Error::unsupported("backup"))
            }

            /// Restores a backup into a shard that has no client data.
            async fn restore(&self, _chunks: ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotResponse, Error> {
                Err(Error::unsupported("restore"))
            }

            /// Runs a query fragment. The concatenated chunks form one or more encoded partials.
            async fn execute(&self, _request: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
                Err(Error::unsupported("execute"))
            }
        }

        #[async_trait::async_trait]
        impl DataNode for RemoteDataNode {
            $(async fn $method(&self, request: pb::$request) -> Result<pb::$response, Error> {
                Ok(self.client.clone().$method(request).await?.into_inner())
            })*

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
        }

        #[async_trait::async_trait]
        impl data_node_server::DataNode for DataNodeServer {
            type ExecuteStream = BoxStream<'static, Result<pb::ExecuteChunk, Status>>;
            type ReadAgentDictionaryStream = Self::ExecuteStream;
            type BackupStream = BoxStream<'static, Result<pb::SnapshotChunk, Status>>;

            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                Ok(Response::new(self.0.$method(request.into_inner()).await?))
            })*

            async fn write(&self, request: Request<pb::WriteRequest>) -> Result<Response<pb::WriteResponse>, Status> {
                Ok(Response::new(self.0.write(request.into_inner()).await?))
            }

            async fn delete(
                &self,
                request: Request<pb::DeleteRequest>,
            ) -> Result<Response<pb::WriteResponse>, Status> {
                Ok(Response::new(self.0.delete(request.into_inner()).await?))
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
        }
    };
}

data_node_service! {
    /// Takes tokens from a tenant's cluster-wide rate limiter.
    take_rate(TakeRateRequest) -> TakeRateResponse;
    /// Claims samples for a replica of an HA cluster that this node coordinates.
    claim_samples(ClaimSamplesRequest) -> ClaimSamplesResponse;
    /// Merges or returns the HA elections of a shard.
    sync_elections(SyncElectionsRequest) -> SyncElectionsResponse;
    /// Reads or updates the in-memory state of a tenant's OpAMP agents.
    sync_agents(SyncAgentsRequest) -> SyncAgentsResponse;
    /// Appends WAL entries from a primary. Returns when they are durable on this node.
    replicate(ReplicateRequest) -> ReplicateResponse;
    /// Handles a lease heartbeat.
    beacon(BeaconRequest) -> BeaconResponse;
    /// Responds at once with the time of this node.
    probe(ProbeRequest) -> ProbeResponse;
    /// Returns the checksums of a time range of a shard, or resyncs a replica that has diverged.
    checksum(ChecksumRequest) -> ChecksumResponse;
    /// Seals and flushes all memtables.
    flush(FlushRequest) -> FlushResponse;
    /// Returns the state of the node and its replicas.
    status(NodeStatusRequest) -> NodeStatusResponse;
    /// Reads the node's mirror of the configuration store.
    read_mirror(ReadMirrorRequest) -> ReadMirrorResponse;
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
