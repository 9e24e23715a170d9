//! The Jaeger query APIs.

crate::endpoint::endpoints! {
    group "jaeger";

    under ["/jaeger/api"] {
        /// Service names
        SERVICES = GET ["/services"], Read;
        /// Operation names of a service
        OPERATION_NAMES = GET ["/services/{service}/operations"], Read;
        /// Operations of a service
        OPERATIONS = GET ["/operations"], Read;
        /// Trace search that returns complete traces
        SEARCH = GET ["/traces"], Read;
        /// Trace by ID
        TRACE = GET ["/traces/{id}"], Read;
        /// Service dependencies, from the service map
        DEPENDENCIES = GET ["/dependencies"], Read;
        /// Convert OTLP JSON to Jaeger's format, without storing it
        TRANSFORM = POST ["/transform"], Read;
        /// Service names
        SERVICES_V3 = GET ["/v3/services"], Read;
        /// Operations of a service
        OPERATIONS_V3 = GET ["/v3/operations"], Read;
        /// Trace search that returns summaries
        SUMMARIES_V3 = GET ["/v3/trace-summaries"], Read;
        /// Trace search that returns complete traces
        SEARCH_V3 = GET ["/v3/traces"], Read;
        /// Trace by ID
        TRACE_V3 = GET ["/v3/traces/{id}"], Read;
    }

    under ["/jaeger.storage.v2."] {
        /// [Remote storage](trace-queries.md#using-tricord-as-jaeger-remote-storage)
        REMOTE_STORAGE = POST [
            "TraceReader/{*call}",
            "DependencyReader/{*call}",
            "Capabilities/{*call}"
        ], Read + Grpc;
    }
}
