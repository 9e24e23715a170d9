//! The agent control plane.

use crate::types::agents::{
    AgentList, AgentListParams, DeletedPolicy, PolicyList, PolicyReport, PolicySpec, PutPolicyParams,
    RolloutParams,
};

crate::endpoint::endpoints! {
    group "agents";

    under [""] {
        /// [OpAMP](agent-control.md#roll-out-a-configuration) over a WebSocket
        OPAMP_CONNECT = GET ["/v1/opamp"], Write;
        /// OpAMP over HTTP
        OPAMP_POLL = POST ["/v1/opamp"], Write;
        /// [Jaeger remote sampling](agent-control.md#change-a-sampling-rate)
        SAMPLING = GET ["/sampling", "/api/sampling"], Any + Ingestion;
        /// Jaeger remote sampling
        SAMPLING_MANAGER = POST ["/jaeger.api_v2.SamplingManager/{*call}"], Any + Ingestion + Grpc;
    }

    under ["/api/v1/agents"] {
        /// [List agents](agent-control.md#http-api)
        LIST_AGENTS(AgentListParams) -> AgentList = GET [""], Read;
        /// List policies
        LIST_POLICIES(()) -> PolicyList = GET ["/policies"], Read;
        /// Get a policy
        GET_POLICY(()) -> PolicyReport = GET ["/policies/{name}"], Read;
        /// Create or replace a policy
        PUT_POLICY(PutPolicyParams, PolicySpec) -> PolicyReport = PUT ["/policies/{name}"], Admin;
        /// Delete a policy
        DELETE_POLICY(()) -> DeletedPolicy = DELETE ["/policies/{name}"], Admin;
        /// Change the percentage of a rollout
        ROLL_OUT(RolloutParams) -> PolicyReport = POST ["/policies/{name}/rollout"], Admin;
        /// Roll back a policy
        ROLL_BACK(()) -> PolicyReport = POST ["/policies/{name}/rollback"], Admin;
    }
}
