//! The agent control plane.

crate::endpoint::endpoints! {
    group "agents";

    under [""] {
        /// [OpAMP](agent-control.md#roll-out-a-configuration) over a WebSocket
        OPAMP_CONNECT = GET ["/v1/opamp"], Write;
        /// OpAMP over HTTP
        OPAMP_POLL = POST ["/v1/opamp"], Write;
        /// [Jaeger remote sampling](agent-control.md#change-a-sampling-rate)
        SAMPLING = GET ["/sampling", "/api/sampling"], Any;
        /// Jaeger remote sampling
        SAMPLING_MANAGER = POST ["/jaeger.api_v2.SamplingManager/{*call}"], Any + Grpc;
    }

    under ["/api/v1/agents"] {
        /// [List agents](agent-control.md#http-api)
        LIST_AGENTS = GET [""], Read;
        /// List policies
        LIST_POLICIES = GET ["/policies"], Read;
        /// Get a policy
        GET_POLICY = GET ["/policies/{name}"], Read;
        /// Create or replace a policy
        PUT_POLICY = PUT ["/policies/{name}"], Admin;
        /// Delete a policy
        DELETE_POLICY = DELETE ["/policies/{name}"], Admin;
        /// Change the percentage of a rollout
        ROLL_OUT = POST ["/policies/{name}/rollout"], Admin;
        /// Roll back a policy
        ROLL_BACK = POST ["/policies/{name}/rollback"], Admin;
    }
}
