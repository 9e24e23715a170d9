//! The state of OpAMP agents, which proxies keep on a data node so that they all see the same agents.
//!
//! It is neither replicated nor saved. After a restart or failover, proxies request it again from the agents.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tricord_model::{ByteSize, Tenant};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

const MAX_TENANT_SIZE: ByteSize = ByteSize::mib(16);
const MAX_TOTAL_SIZE: ByteSize = ByteSize::mib(64);
/// Estimated memory of an entry, excluding its state.
const ENTRY_OVERHEAD_BYTES: usize = 256;
const AGENT_TTL_MS: i64 = 30 * 60_000;
const EXPIRY_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
struct TenantAgents {
    by_uid: BTreeMap<Bytes, pb::AgentEntry>,
    bytes: usize,
}

#[derive(Default)]
struct AgentTable {
    tenants: BTreeMap<Tenant, TenantAgents>,
    bytes: usize,
    last_expiry_ms: i64,
}

fn entry_bytes(entry: &pb::AgentEntry) -> usize {
    ENTRY_OVERHEAD_BYTES + entry.state.len()
}

impl AgentTable {
    fn expire(&mut self, now_ms: i64) {
        self.tenants.retain(|_, agents| {
            agents.by_uid.retain(|_, entry| now_ms - entry.last_seen_ms <= AGENT_TTL_MS);
            agents.bytes = agents.by_uid.values().map(entry_bytes).sum();
            !agents.by_uid.is_empty()
        });
        self.bytes = self.tenants.values().map(|agents| agents.bytes).sum();
        self.last_expiry_ms = now_ms;
    }

    /// Updates an agent, and returns its previous entry.
    fn update(
        &mut self,
        tenant: Tenant,
        request: &pb::SyncAgentsRequest,
        now_ms: i64,
    ) -> Result<Option<pb::AgentEntry>, Error> {
        let agents = self.tenants.get(&tenant);
        let previous = agents.and_then(|agents| agents.by_uid.get(&request.uid)).cloned();

        // Fields are copied, because a slice of the request would keep its whole buffer alive.
        let mut entry = match previous.clone() {
            Some(entry) => entry,
            None if request.state.is_none() => return Ok(None),
            None => pb::AgentEntry { uid: Bytes::copy_from_slice(&request.uid), ..Default::default() },
        };
        if let Some(state) = &request.state {
            entry.state = Bytes::copy_from_slice(state);
        }
        entry.sequence = request.sequence.unwrap_or(entry.sequence);
        entry.last_seen_ms = now_ms;

        let resize = |bytes: usize| bytes + entry_bytes(&entry) - previous.as_ref().map_or(0, entry_bytes);
        let tenant_bytes = resize(agents.map_or(0, |agents| agents.bytes));
        let total_bytes = resize(self.bytes);
        for (scope, bytes, limit) in
            [("tenant", tenant_bytes, MAX_TENANT_SIZE), ("data node", total_bytes, MAX_TOTAL_SIZE)]
        {
            // New agents leave a margin, so that known agents can still report failures.
            let margin = if previous.is_none() { limit.as_usize() / 8 } else { 0 };
            if bytes + margin > limit.as_usize() {
                let message = format!("too many agents: their state is limited to {limit} per {scope}");
                return Err(Error::new(ErrorKind::Limit, message));
            }
        }

        let agents = self.tenants.entry(tenant).or_default();
        agents.by_uid.insert(entry.uid.clone(), entry);
        (agents.bytes, self.bytes) = (tenant_bytes, total_bytes);
        Ok(previous)
    }
}

/// A bounded table of opaque agent states, by tenant and instance UID.
pub(crate) struct AgentStates {
    table: Mutex<AgentTable>,
    bytes: Gauge,
}

impl AgentStates {
    pub(crate) fn new(registry: &tricord_runtime::Metrics) -> Self {
        let bytes =
            registry.gauge("tricord_querier_agent_state_bytes", "Memory used by the state of OpAMP agents");
        Self { table: Mutex::default(), bytes }
    }

    /// Removes the agents of the tenants that `is_deleted` selects.
    pub(crate) fn remove_tenants(&self, is_deleted: impl Fn(&Tenant) -> bool) {
        let mut table = self.table.lock();
        table.tenants.retain(|tenant, _| !is_deleted(tenant));
        table.bytes = table.tenants.values().map(|agents| agents.bytes).sum();
        self.bytes.set(table.bytes as i64);
    }

    /// Handles a request. The caller has checked that this node is the primary of the request's shard.
    pub(crate) fn sync(
        &self,
        request: &pb::SyncAgentsRequest,
        now_ms: i64,
    ) -> Result<pb::SyncAgentsResponse, Error> {
        let tenant = Tenant::new(&request.tenant)?;
        let mut table = self.table.lock();
        if now_ms.abs_diff(table.last_expiry_ms) >= EXPIRY_INTERVAL_MS {
            table.expire(now_ms);
        }
        let agents = if request.uid.is_empty() {
            table.tenants.get(&tenant).map_or_else(Vec::new, |all| all.by_uid.values().cloned().collect())
        } else {
            Vec::from_iter(table.update(tenant, request, now_ms)?)
        };
        self.bytes.set(table.bytes as i64);
        Ok(pb::SyncAgentsResponse { agents, now_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_reject_new_agents_until_others_expire() {
        let states = AgentStates::new(&tricord_runtime::Metrics::new());
        let store = |tenant: &str, uid: u8, mib: usize, now_ms: i64| {
            let request = pb::SyncAgentsRequest {
                tenant: tenant.to_owned(),
                uid: vec![uid].into(),
                state: Some(vec![0_u8; mib << 20].into()),
                ..Default::default()
            };
            states.sync(&request, now_ms)
        };
        for tenant in ["a", "b", "c", "d"] {
            assert!(store(tenant, 1, 13, 0).unwrap().agents.is_empty());
        }
        assert!(store("a", 2, 2, 0).unwrap_err().message.ends_with("per tenant"));
        assert!(store("e", 1, 13, 0).unwrap_err().message.ends_with("per data node"));
        assert_eq!(store("a", 1, 15, 0).unwrap().agents[0].state.len(), 13 << 20);
        assert!(store("e", 1, 13, AGENT_TTL_MS + 1).is_ok());
    }
}
