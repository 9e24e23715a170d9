//! The Tempo API.

crate::endpoint::endpoints! {
    group "tempo";

    under ["/tempo/api"] {
        /// [Trace by ID](trace-queries.md#fetching-a-trace-by-id)
        TRACE = GET ["/traces/{id}"], Read;
        /// Trace by ID, with a status
        TRACE_V2 = GET ["/v2/traces/{id}"], Read;
        /// [Trace search](trace-queries.md#searching-traces)
        SEARCH = GET|POST ["/search"], Read;
        /// Attribute names
        TAGS = GET ["/search/tags"], Read;
        /// Attribute names by scope
        TAGS_V2 = GET ["/v2/search/tags"], Read;
        /// Attribute values
        TAG_VALUES = GET ["/search/tag/{tag}/values"], Read;
        /// Attribute values with their types
        TAG_VALUES_V2 = GET ["/v2/search/tag/{tag}/values"], Read;
        /// Instant TraceQL metrics query
        QUERY = GET|POST ["/metrics/query"], Read;
        /// Range TraceQL metrics query
        QUERY_RANGE = GET|POST ["/metrics/query_range"], Read;
        /// [Where a query ran and what it cost](query-apis.md#explaining-traceql-queries)
        EXPLAIN = GET|POST ["/explain"], Read;
        /// [Validate and format a query](query-apis.md#validating-a-query)
        FORMAT_QUERY = GET|POST ["/format_query"], Read;
        /// Connection test
        ECHO = GET ["/echo"], Read;
        /// Version
        BUILD_INFO = GET ["/status/buildinfo"], Read;
    }

    under [""] {
        /// [Streaming queries](../query/grafana.md#streaming-trace-searches)
        STREAMING = POST ["/tempopb.StreamingQuerier/{*call}"], Read + Grpc;
    }
}
