//! Sends a claim to the coordinator of an HA cluster: the primary of the shard that its name hashes to.

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tricord_metadata_client::{ClusterHandle, PrimaryMessage, PrimaryRequest};
use tricord_model::Tenant;
use tricord_routing::ha_cluster_shard;
use tricord_wire::Error as WireError;
use tricord_wire::proto::datanode as pb;

/// Sends `request` with its shard, epoch and cluster ID filled in. Retries until `deadline`.
pub(super) async fn send_claim(
    cluster: &ClusterHandle,
    tenant: &Tenant,
    request: pb::ClaimSamplesRequest,
    deadline: Instant,
) -> Result<pb::ClaimSamplesResponse, WireError> {
    let shard = ha_cluster_shard(tenant, &request.ha_cluster, cluster.map().shard_count());
    let call = ClaimCall { request, response: Mutex::new(None) };
    let mut results = cluster.call_primaries(&call, vec![(shard, Bytes::new())], deadline).await;
    results.remove(&shard).transpose()?;
    call.response.into_inner().ok_or_else(|| WireError::internal("the claim has no response"))
}

/// Adapts a claim to `call_primaries`, which returns only write counts.
struct ClaimCall {
    request: pb::ClaimSamplesRequest,
    response: Mutex<Option<pb::ClaimSamplesResponse>>,
}

impl PrimaryRequest for ClaimCall {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, WireError> {
        let part = message.parts.first().ok_or_else(|| WireError::internal("the claim has no shard"))?;
        let request = pb::ClaimSamplesRequest {
            cluster_id: message.map.cluster_id.clone(),
            shard: part.shard.0,
            epoch: part.epoch.0,
            ..self.request.clone()
        };
        let response = message.with_deadline(message.service.claim_samples(request)).await?;
        *self.response.lock() = Some(response);
        let result = pb::ShardWriteResult { shard: part.shard.0, failure: None, counts: None };
        Ok(pb::WriteResponse { shards: vec![result] })
    }
}
