//! The Loki HTTP API.

crate::endpoint::endpoints! {
    group "loki";

    under ["/loki/api/v1"] {
        /// Range LogQL query, for log lines or metrics
        QUERY_RANGE = GET|POST ["/query_range"], Read;
        /// Instant LogQL metric query
        QUERY = GET|POST ["/query"], Read;
        /// [Live tail](query-apis.md#live-tail) over a WebSocket
        TAIL = GET ["/tail"], Read;
        /// [Where a query ran and what it cost](query-apis.md#explaining-logql-queries)
        EXPLAIN = GET|POST ["/explain"], Read;
        /// Label names
        LABELS = GET|POST ["/labels", "/label"], Read;
        /// Label values
        LABEL_VALUES = GET|POST ["/label/{name}/values"], Read;
        /// Matching streams
        SERIES = GET|POST ["/series"], Read;
        /// Labels found in logs
        DETECTED_LABELS = GET|POST ["/detected_labels"], Read;
        /// Fields found in logs
        DETECTED_FIELDS = GET|POST ["/detected_fields"], Read;
        /// Values of a detected field
        FIELD_VALUES = GET|POST ["/detected_field/{name}/values"], Read;
        /// Stream statistics
        INDEX_STATS = GET|POST ["/index/stats"], Read;
        /// Log volume
        VOLUME = GET|POST ["/index/volume"], Read;
        /// Log volume over time
        VOLUME_RANGE = GET|POST ["/index/volume_range"], Read;
        /// Query sharding hint for clients
        INDEX_SHARDS = GET|POST ["/index/shards"], Read;
        /// [Log patterns](query-apis.md#log-patterns)
        PATTERNS = GET|POST ["/patterns"], Read;
        /// Formatted query
        FORMAT_QUERY = GET|POST ["/format_query"], Read;
        /// Version
        BUILD_INFO = GET ["/status/buildinfo"], Read;
        /// Limits for Grafana
        DRILLDOWN_LIMITS = GET ["/drilldown-limits"], Read;
        /// [Delete log records](../operate/retention.md#deleting-series-and-logs), which requires
        /// `--proxy-enable-admin-api`
        DELETE_LOGS = POST|PUT ["/delete"], Admin;
        /// Pending deletes: always empty, because deletes are synchronous
        LIST_DELETES = GET ["/delete"], Read;
        /// Cancel a delete: always 404, because no delete is pending
        CANCEL_DELETE = DELETE ["/delete"], Admin;
    }

    under ["/loki"] {
        /// Fixed response for the health check of Loki clients
        READY = GET ["/ready"], Any;
    }
}
