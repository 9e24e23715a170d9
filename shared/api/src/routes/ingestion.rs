//! The routes that accept telemetry.

use crate::types::heartbeats::HeartbeatParams;

crate::endpoint::endpoints! {
    group "ingestion";

    under [""] {
        /// [Prometheus remote write](../send/metrics.md#prometheus-remote-write) 1.0 and 2.0
        REMOTE_WRITE = POST ["/api/v1/write", "/api/v1/push"], Write + Ingestion;
        /// [VictoriaMetrics JSON lines](import.md#vmctl-and-json-lines), as sent by `vmctl`
        IMPORT_JSON = POST ["/api/v1/import"], Write + Ingestion;
        /// [Prometheus text format](../send/metrics.md#push-from-a-script) and OpenMetrics
        IMPORT_TEXT = POST ["/api/v1/import/prometheus"], Write + Ingestion;
        /// Push or delete a [Pushgateway group](../alert/jobs.md#pushgateway-api)
        PUSH_GROUP = PUT|POST|DELETE ["/metrics/job/{*path}", "/metrics/job@base64/{*path}"], Write + Ingestion;
        /// List the Pushgateway groups
        LIST_GROUPS = GET ["/api/v1/metrics"], Read;
        /// Send a job's [heartbeat](../alert/jobs.md#heartbeats)
        SEND_HEARTBEAT(HeartbeatParams) -> () = POST ["/api/v1/heartbeats/{name}"], Write + Ingestion;
        /// Delete a heartbeat
        DELETE_HEARTBEAT(()) -> () = DELETE ["/api/v1/heartbeats/{name}"], Write + Audited;
        /// [Zipkin v2 spans](tracing-agents.md#zipkin)
        ZIPKIN = POST ["/api/v2/spans"], Write + Ingestion;
        /// [Pyroscope push](profile-formats.md#routes), as protobuf or JSON
        PYROSCOPE_PUSH = POST ["/push.v1.PusherService/Push"], Write + Ingestion;
        /// [Profiles](profile-formats.md#routes) as pprof, JFR, speedscope or folded stacks
        PYROSCOPE_INGEST = POST ["/ingest", "/pyroscope/ingest"], Write + Ingestion;
        /// [Loki push](../send/logs.md#log-shippers)
        LOKI_PUSH = POST ["/loki/api/v1/push"], Write + Ingestion;
        /// Logs as [newline-delimited JSON](../send/logs.md#newline-delimited-json)
        JSON_LOGS = POST ["/insert/jsonline"], Write + Ingestion;
        /// Entries from `systemd-journal-upload`
        JOURNALD = POST ["/journald/upload"], Write + Ingestion;
        /// [Elasticsearch](../send/logs.md#log-shippers) `_bulk` and single documents, and the setup requests of log shippers
        ELASTICSEARCH = GET|POST|PUT|PATCH|DELETE [
            "/elasticsearch/{*path}",
            "/elasticsearch",
            "/elasticsearch/"
        ], Write + Ingestion;
        /// [Elasticsearch writes](ingestion.md#elasticsearch-routes) without the prefix
        ELASTICSEARCH_WRITE = POST|PUT [
            "/_bulk",
            "/{index}/_bulk",
            "/{index}/_doc",
            "/{index}/_doc/{id}",
            "/{index}/_create/{id}",
            "/system/events"
        ], Write + Ingestion;
        /// Fixed responses for the health checks of Elasticsearch clients
        ELASTICSEARCH_HEALTH = GET ["/_cluster/health", "/_cat/health"], Write + Ingestion;
        /// Fixed response for the health check of `vmctl`
        HEALTH = GET ["/health"], Any + Ingestion;
        /// Fixed response for Vector's health check
        READY = GET ["/ready"], Any + Ingestion;
    }

    under ["", "/otlp", "/api/v1/otlp"] {
        /// [OTLP](../send/opentelemetry.md#collector) metrics, as protobuf or JSON
        OTLP_METRICS = POST ["/v1/metrics"], Write + Ingestion + BrowserToken;
        /// OTLP spans
        OTLP_TRACES = POST ["/v1/traces"], Write + Ingestion + BrowserToken;
        /// OTLP logs
        OTLP_LOGS = POST ["/v1/logs"], Write + Ingestion + BrowserToken;
        /// Experimental [OTLP profiles](profile-formats.md#otlp-profiles), as protobuf
        OTLP_PROFILES = POST ["/v1development/profiles"], Write + Ingestion;
    }
}
