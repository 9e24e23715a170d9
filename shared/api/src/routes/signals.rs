//! Tricord's own routes for logs and traces.

crate::endpoint::endpoints! {
    group "signals";

    under ["/api/v1"] {
        /// [Export all matching log lines](query-apis.md#exporting-logs)
        EXPORT_LOGS = GET|POST ["/logs/export"], Read;
        /// [Live tail as newline-delimited JSON](query-apis.md#live-tail)
        TAIL_LOGS = GET|POST ["/logs/tail"], Read;
        /// [Trace analysis](trace-queries.md#trace-analysis)
        ANALYZE_TRACE = GET ["/traces/{id}/analysis"], Read;
        /// [Pin traces](retention.md#pinning-traces)
        PIN_TRACES = POST|PUT ["/traces/pin"], Admin;
    }
}
