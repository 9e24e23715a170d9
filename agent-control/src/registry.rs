//! The client for the agent states that a data node keeps for a tenant.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tricord_engine::resources::QueryResources;
use tricord_engine::{Engine, Error};
use tricord_metadata_client::{PrimaryMessage, PrimaryRequest};
use tricord_model::{Epoch, Tenant};
use tricord_routing::target_shard;
use tricord_wire::Error as WireError;
use tricord_wire::proto::datanode as pb;

use crate::agent::{AgentRecord, AgentState};
use crate::opamp::AgentMessage;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer lists are decoded in the blocking pool.
const MAX_INLINE_AGENTS: usize = 100;
/// Estimated memory of a decoded agent, excluding its strings. Most of it is one node of the map of observations.
const AGENT_OVERHEAD_BYTES: usize = size_of::<AgentRecord>() + 1300;

/// The result of a call to the data node.
pub(crate) struct AgentSnapshot {
    pub(crate) agents: Vec<AgentRecord>,
    /// The data node's clock.
    pub(crate) now_ms: i64,
    /// The epoch of the shard. In another epoch, agents may have reported to another node.
    pub(crate) epoch: Epoch,
    _memory: QueryResources,
}

/// Returns all agents of a tenant.
pub(crate) async fn list(engine: &Engine, tenant: &Tenant) -> Result<AgentSnapshot, Error> {
    call(engine, tenant, pb::SyncAgentsRequest::default()).await
}

/// Marks the sender of `message` as seen, optionally replaces its state, and returns its previous record.
pub(crate) async fn update(
    engine: &Engine,
    tenant: &Tenant,
    message: &AgentMessage,
    state: Option<&AgentState>,
) -> Result<AgentSnapshot, Error> {
    let state =
        state.map(serde_json::to_vec).transpose().map_err(|error| Error::Internal(error.to_string()))?;
    let request = pb::SyncAgentsRequest {
        uid: message.uid.clone(),
        sequence: message.sequence,
        state: state.map(Bytes::from),
        ..Default::default()
    };
    call(engine, tenant, request).await
}

async fn call(
    engine: &Engine,
    tenant: &Tenant,
    mut request: pb::SyncAgentsRequest,
) -> Result<AgentSnapshot, Error> {
    let (cluster, deadline) = (engine.scatter().cluster(), Instant::now() + CALL_TIMEOUT);
    let shard = target_shard(tenant, "agents", "", cluster.map_with_shards(deadline).await?.shard_count());
    request.tenant = tenant.as_str().to_owned();
    let call = SyncCall { request, response: Mutex::new(None) };
    cluster.call_primaries(&call, vec![(shard, Bytes::new())], deadline).await.remove(&shard).transpose()?;
    let (epoch, pb::SyncAgentsResponse { agents, now_ms }) =
        call.response.into_inner().ok_or_else(|| WireError::internal("the agent request has no response"))?;
    let (is_heavy, mut memory) = (agents.len() > MAX_INLINE_AGENTS, QueryResources::default());
    if is_heavy {
        let bytes: usize = agents.iter().map(|entry| AGENT_OVERHEAD_BYTES + 2 * entry.state.len()).sum();
        memory.resize(bytes as u64, engine.memory())?;
    }
    let decode = move || -> Vec<AgentRecord> {
        agents.into_iter().filter_map(|entry| decode_entry(entry, now_ms)).collect()
    };
    let agents = tricord_runtime::blocking_when(is_heavy, decode).await;
    Ok(AgentSnapshot { agents, now_ms, epoch, _memory: memory })
}

/// Treats an agent with an unreadable state as unknown, so that its next message makes it report again.
fn decode_entry(entry: pb::AgentEntry, now_ms: i64) -> Option<AgentRecord> {
    let pb::AgentEntry { uid, sequence, state, last_seen_ms } = entry;
    let idle_ms = u64::try_from(now_ms - last_seen_ms).unwrap_or(0);
    let state = serde_json::from_slice(&state).ok()?;
    Some(AgentRecord { uid: hex::encode(uid), sequence, last_seen_ms, idle_ms, state })
}

/// Adapts a request to `call_primaries`, which returns only write counts.
struct SyncCall {
    request: pb::SyncAgentsRequest,
    response: Mutex<Option<(Epoch, pb::SyncAgentsResponse)>>,
}

impl PrimaryRequest for SyncCall {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, WireError> {
        let mut shards = Vec::new();
        for part in &message.parts {
            let (cluster_id, shard, epoch) = (message.map.cluster_id.clone(), part.shard.0, part.epoch.0);
            let request = pb::SyncAgentsRequest { cluster_id, shard, epoch, ..self.request.clone() };
            let response = message.with_deadline(message.service.sync_agents(request)).await?;
            *self.response.lock() = Some((part.epoch, response));
            shards.push(pb::ShardWriteResult { shard, ..Default::default() });
        }
        Ok(pb::WriteResponse { shards })
    }
}
