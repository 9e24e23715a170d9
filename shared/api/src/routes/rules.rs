//! The ruler APIs of Mimir and Loki, and the state of rules and alerts.

crate::endpoint::endpoints! {
    group "rules";

    under ["/prometheus/config/v1", "/config/v1", "/loki/api/v1", "/api/prom"] {
        /// List all rule groups
        LIST_GROUPS = GET ["/rules"], Read;
        /// List the rule groups of a namespace
        GET_NAMESPACE = GET ["/rules/{namespace}"], Read;
        /// Create or replace a rule group, sent as YAML
        SET_GROUP = POST ["/rules/{namespace}"], Admin;
        /// Delete a namespace
        DELETE_NAMESPACE = DELETE ["/rules/{namespace}"], Admin;
        /// Get a rule group
        GET_GROUP = GET ["/rules/{namespace}/{group}"], Read;
        /// Delete a rule group
        DELETE_GROUP = DELETE ["/rules/{namespace}/{group}"], Admin;
    }

    under ["/api/v1", "/prometheus/api/v1", "/loki/prometheus/api/v1"] {
        /// [Rule status](rules.md#rule-status-api-and-metrics)
        RULES = GET ["/rules"], Read;
        /// Pending and firing alerts
        ALERTS = GET ["/alerts"], Read;
        /// External Alertmanagers
        ALERTMANAGERS = GET ["/alertmanagers"], Read;
    }

    under [""] {
        /// Target of the links in alerts, which redirects to an instant query for `g0.expr`
        GRAPH = GET ["/graph"], Read;
    }
}
