//! The metadata service's interface, its gRPC client and its gRPC server.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::channel::{PeerChannel, SecretInterceptor};
use crate::proto::metadata::metadata_client::MetadataClient;
use crate::proto::metadata::{self as pb, metadata_server};
use crate::{Error, MAX_MESSAGE_BYTES, ResponseStream};

/// Generates the trait, the gRPC client and the gRPC server from a list of unary calls.
macro_rules! metadata_service {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $response:ident;)*) => {
        /// The metadata service API. Implemented by the service itself and by [`RemoteMetadata`].
        ///
        /// A member that is not the leader rejects leader-only calls with `NotServing`. If it knows the
        /// leader's address, the error message ends with that address.
        ///
        /// A call that is not implemented fails with `Invalid`, so a test double names only those that it serves.
        #[async_trait::async_trait]
        pub trait Metadata: Send + Sync + 'static {
            $($(#[$doc])* async fn $method(&self, _request: pb::$request) -> Result<pb::$response, Error> {
                Err(Error::unsupported(stringify!($method)))
            })*

            /// Streams the current shard map and every later change.
            async fn watch(&self, _request: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
                Err(Error::unsupported("watch"))
            }
        }

        #[async_trait::async_trait]
        impl Metadata for RemoteMetadata {
            $(async fn $method(&self, request: pb::$request) -> Result<pb::$response, Error> {
                Ok(self.client.clone().$method(request).await?.into_inner())
            })*

            async fn watch(&self, request: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
                let stream = self.client.clone().watch(request).await?.into_inner();
                Ok(stream.map(|map| map.map_err(Error::from)).boxed())
            }
        }

        #[async_trait::async_trait]
        impl metadata_server::Metadata for MetadataServer {
            type WatchStream = BoxStream<'static, Result<pb::ShardMap, Status>>;

            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                Ok(Response::new(self.0.$method(request.into_inner()).await?))
            })*

            async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
                let maps = self.0.watch(request.into_inner()).await?;
                Ok(Response::new(maps.map(|map| map.map_err(Status::from)).boxed()))
            }
        }
    };
}

metadata_service! {
    /// Assigns a node ID to a new process, or re-registers a known one.
    register(RegisterRequest) -> RegisterResponse;
    /// Reports that a node is alive.
    heartbeat(HeartbeatRequest) -> HeartbeatResponse;
    /// Reports that a process without shards is alive, along with its tenant and token usage.
    visit(HeartbeatRequest) -> HeartbeatResponse;
    /// Changes one shard's configuration, with a compare-and-set on its epoch.
    propose(ProposeRequest) -> ProposeResponse;
    /// Returns the cluster status.
    status(MetadataStatusRequest) -> MetadataStatusResponse;
    /// Creates the cluster.
    init(InitRequest) -> InitResponse;
    /// Adds or removes a member of the Raft group.
    change_member(ChangeMemberRequest) -> ChangeMemberResponse;
    /// Starts or cancels draining a node.
    drain(DrainRequest) -> DrainResponse;
    /// Declares a node permanently lost.
    gone(GoneRequest) -> GoneResponse;
    /// Changes the replica count and `min_insync` of the cluster.
    set_replication(SetReplicationRequest) -> SetReplicationResponse;
    /// Changes a tenant's limit overrides.
    set_limits(SetLimitsRequest) -> SetLimitsResponse;
    /// Schedules or cancels the deletion of a tenant, or releases its name.
    delete_tenant(DeleteTenantRequest) -> DeleteTenantResponse;
    /// Replaces or deletes a tenant's write relabeling rules.
    set_write_rules(SetWriteRulesRequest) -> SetWriteRulesResponse;
    /// Creates, updates or revokes an API token.
    set_credential(SetCredentialRequest) -> SetCredentialResponse;
    /// Returns the rule groups that have changed, and the rulers that evaluate them.
    rule_groups(RuleGroupsRequest) -> RuleGroupsResponse;
    /// Creates, replaces or deletes a rule group.
    set_rule_group(SetRuleGroupRequest) -> SetRuleGroupResponse;
    /// Grants a ruler a lease on buckets of rule groups.
    lease_rules(LeaseRulesRequest) -> LeaseRulesResponse;
    /// Renews or releases a scraper's lease, and returns the live scrapers.
    lease_scraper(LeaseScraperRequest) -> LeaseScraperResponse;
    /// Returns the changes to a collection's records since a revision.
    read_records(ReadRecordsRequest) -> RecordChanges;
    /// Changes a collection's records atomically, unless another commit has written one of the same keys.
    commit_records(CommitRecordsRequest) -> CommitRecordsResponse;
    /// Takes a data node out of service without moving its data, or readmits it.
    demote(DemoteRequest) -> DemoteResponse;
    /// Reports the results of a process's probes.
    report_health(HealthReport) -> HealthResponse;
    /// Commits only pushed groups and the shard counts of high-volume log streams, so that ingesters may call it.
    commit_spread_streams(CommitRecordsRequest) -> CommitRecordsResponse;
    /// Lists the collections of the configuration store.
    list_record_tenants(ListRecordTenantsRequest) -> ListRecordTenantsResponse;
    /// Adds records from a backup or a mirror to the configuration store.
    import_records(ImportRecordsRequest) -> ImportRecordsResponse;
    /// Enters or leaves the restoring state.
    set_restoring(SetRestoringRequest) -> SetRestoringResponse;
    /// Raises the format level, after which the previous release cannot run the cluster.
    finalize_upgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse;
    /// Carries Raft messages between members.
    raft(RaftRequest) -> RaftResponse;
}

/// The gRPC client for a metadata member in another process.
#[derive(Clone)]
pub struct RemoteMetadata {
    client: MetadataClient<PeerChannel>,
}

impl RemoteMetadata {
    /// Creates a client on `channel`, which may connect lazily.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        let client = MetadataClient::with_interceptor(channel, SecretInterceptor)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Self { client }
    }
}

/// Serves a [`Metadata`] over gRPC.
pub struct MetadataServer(Arc<dyn Metadata>);

impl MetadataServer {
    /// Adds the methods of a metadata member to `routes`.
    #[must_use]
    pub fn add_to(routes: Routes, member: Arc<dyn Metadata>) -> Routes {
        let service = metadata_server::MetadataServer::new(Self(member))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add_service(service)
    }
}
