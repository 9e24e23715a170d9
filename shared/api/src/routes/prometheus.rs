//! The Prometheus HTTP API, with Mimir's cardinality routes.

crate::endpoint::endpoints! {
    group "prometheus";

    under ["/api/v1", "/prometheus/api/v1"] {
        /// Instant PromQL query
        QUERY = GET|POST ["/query"], Read;
        /// Range PromQL query
        QUERY_RANGE = GET|POST ["/query_range"], Read;
        /// Exemplars of matching series
        EXEMPLARS = GET|POST ["/query_exemplars"], Read;
        /// Formatted query
        FORMAT_QUERY = GET|POST ["/format_query"], Read;
        /// Syntax tree of a query
        PARSE_QUERY = GET|POST ["/parse_query"], Read;
        /// [Where a query ran and what it cost](../query/languages.md#why-is-this-query-slow), with [reads from
        /// cold storage](cold-tier.md#queries) in `cold`
        EXPLAIN = GET|POST ["/explain"], Read;
        /// Matching series
        SERIES = GET|POST ["/series"], Read;
        /// Label names
        LABELS = GET|POST ["/labels"], Read;
        /// Label values
        LABEL_VALUES = GET ["/label/{name}/values"], Read;
        /// Metric metadata
        METADATA = GET ["/metadata"], Read;
        /// [Remote read](query-apis.md#remote-read)
        REMOTE_READ = POST ["/read"], Read;
        /// Cardinality of label names, as in Mimir
        NAME_CARDINALITY = GET|POST ["/cardinality/label_names"], Read;
        /// Cardinality of label values, as in Mimir
        VALUE_CARDINALITY = GET|POST ["/cardinality/label_values"], Read;
        /// Active series, as in Mimir
        ACTIVE_SERIES = GET|POST ["/cardinality/active_series"], Read;
        /// Cardinality statistics
        TSDB_STATUS = GET ["/status/tsdb"], Read;
        /// State of the write-ahead log (WAL) replay
        WAL_REPLAY = GET ["/status/walreplay"], Read;
        /// Version
        BUILD_INFO = GET ["/status/buildinfo"], Read;
        /// Runtime information
        RUNTIME_INFO = GET ["/status/runtimeinfo"], Read;
        /// Configuration, for clients that request it
        CONFIG = GET ["/status/config"], Read;
        /// Supported features
        FEATURES = GET ["/features"], Read;
        /// The tenant's [scrape targets](scraping.md). Active targets also have `scraper` and
        /// `lastSamplesScraped`. Discovery errors are `warnings`. An ingester lists
        /// only its own targets.
        TARGETS = GET ["/targets"], Read;
        /// The tenant's scrape pools
        SCRAPE_POOLS = GET ["/scrape_pools"], Read;
        /// An empty list, because `/metadata` replaces it
        TARGETS_METADATA = GET ["/targets/metadata"], Read;
    }

    under ["", "/prometheus"] {
        /// [The latest sample of matching series](query-apis.md#federate), in the Prometheus text format
        FEDERATE = GET ["/federate"], Read;
    }
}
