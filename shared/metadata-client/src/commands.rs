//! Plain writes and deletes for [`ClusterHandle::call_primaries`](crate::ClusterHandle::call_primaries).
//!
//! Unlike the ingestion of telemetry, they wait for an overloaded node instead of relying on a client to retry.

use bytes::Bytes;
use tricord_model::Tenant;
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;

use crate::primaries::{PrimaryMessage, PrimaryRequest, ShardPart};

/// Returns a write of the message's parts to `tenant`.
fn build_write(message: &PrimaryMessage, tenant: &str) -> pb::WriteRequest {
    let shard = |part: &ShardPart| pb::ShardWrite {
        shard: part.shard.0,
        epoch: part.epoch.0,
        batch: part.body.clone(),
        ..Default::default()
    };
    pb::WriteRequest {
        cluster_id: message.map.cluster_id.clone(),
        tenant: tenant.to_owned(),
        shards: message.parts.iter().map(shard).collect(),
        timeout_ms: message.timeout_ms(),
        ..Default::default()
    }
}

/// Each attempt keeps the request's tenant and flags, and takes the other fields from its message.
impl PrimaryRequest for pb::WriteRequest {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, Error> {
        let request =
            Self { internal: self.internal, restore: self.restore, ..build_write(message, &self.tenant) };
        message.with_deadline(message.service.write(request)).await
    }
}

/// A write without series quotas. The body of each part is an encoded batch.
pub struct WriteCommand<'a> {
    /// The tenant to write to.
    pub tenant: &'a Tenant,
    /// Whether the cluster generated the data itself, so that a restore may replace it.
    pub is_internal: bool,
}

impl PrimaryRequest for WriteCommand<'_> {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, Error> {
        let request =
            pb::WriteRequest { internal: self.is_internal, ..build_write(message, self.tenant.as_str()) };
        let response = message.with_deadline(message.service.write(request)).await;
        response.map_err(|error| Error { message: format!("data node {}: {error}", message.node), ..error })
    }
}

/// A delete. The bodies of its parts are ignored.
pub struct DeleteCommand<'a> {
    /// The tenant to delete from.
    pub tenant: &'a Tenant,
    /// An encoded [`DeletionSpec`](tricord_model::DeletionSpec).
    pub deletion: Bytes,
}

impl PrimaryRequest for DeleteCommand<'_> {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, Error> {
        let shard = |part: &ShardPart| pb::ShardEpoch { shard: part.shard.0, epoch: part.epoch.0 };
        let request = pb::DeleteRequest {
            cluster_id: message.map.cluster_id.clone(),
            tenant: self.tenant.as_str().to_owned(),
            shards: message.parts.iter().map(shard).collect(),
            deletion: self.deletion.clone(),
            timeout_ms: message.timeout_ms(),
        };
        let response = message.with_deadline(message.service.delete(request)).await;
        response.map_err(|error| Error { message: format!("data node {}: {error}", message.node), ..error })
    }
}
