//! The proxy's settings.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_engine::{EngineSettings, Error};
use tricord_fragment::QueryLimits;
use tricord_http_server::CorsPolicy;
use tricord_model::{ByteSize, HumanDuration, RetentionPolicy, RetentionSettings};
use tricord_trace_analysis::source_links::{SourceLinkOverride, check_overrides};

/// Settings of the query proxy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Maximum number of queries that run concurrently. Further queries are queued.
    pub max_concurrent_queries: usize,
    /// Maximum number of queued queries. Further queries are rejected with status 503.
    pub max_queued_queries: usize,
    /// Maximum duration of a query. A request's `timeout` parameter can only shorten it.
    pub query_timeout: HumanDuration,
    /// Maximum number of raw samples that one query may read. With the default value, the parts of a PromQL
    /// query that run on data nodes may read any number of samples, within the memory limit and the timeout.
    pub max_samples: u64,
    /// Whether `max_samples` differs from its default. If so, it also limits the samples that data nodes evaluate.
    #[serde(skip)]
    pub has_explicit_max_samples: bool,
    /// Maximum number of series that a selector may match on one data node. Also limits the number of results
    /// of one metadata request.
    pub max_series: u64,
    /// Maximum size of the partial result that one data node may return for one query fragment.
    pub max_partial_bytes: ByteSize,
    /// Maximum size of the cache for the results of PromQL, LogQL and TraceQL range queries. The cache also uses at
    /// most an eighth of the memory for queries. 0 disables it.
    pub result_cache_bytes: ByteSize,
    /// Maximum number of concurrent requests to data nodes, across all queries.
    pub max_fragments_in_flight: usize,
    /// How long a query waits for a live replica before it reports a shard as missing. The wait is five times
    /// as long while enough replicas respond for a failover to complete.
    pub missing_shard_wait: HumanDuration,
    /// Maximum delay before a slow request to a data node is also sent to another replica. The delay is
    /// shorter if the recent p95 latency is lower. 0 disables hedging.
    pub hedge_after: HumanDuration,
    /// How far an instant selector looks back for a sample.
    pub lookback_delta: HumanDuration,
    /// Step of subqueries that do not specify one.
    pub default_subquery_step: HumanDuration,
    /// Default retention period. 0 keeps data forever. Must match the data nodes' setting.
    #[serde(skip)]
    pub retention: HumanDuration,
    /// Additional retention classes and their tenants. Must match the data nodes' settings.
    #[serde(skip)]
    pub retention_classes: RetentionSettings,
    /// Whether the data nodes have cold storage.
    #[serde(skip)]
    pub has_cold_storage: bool,
    /// The zone of this process. May be empty.
    #[serde(skip)]
    pub zone: String,
    /// Queries slower than this are logged, with the Grafana dashboard and panel that sent them. 0 disables
    /// the slow query log.
    pub slow_query: HumanDuration,
    /// Allows Prometheus' experimental PromQL functions and Tricord's own additional functions.
    pub experimental_functions: bool,
    /// Delays the removal of metric names until the last step of PromQL evaluation.
    pub delayed_name_removal: bool,
    /// Uses the start timestamps of samples to detect counter resets.
    pub start_timestamps: bool,
    /// Enables the endpoints that delete series, log lines, traces, profiles and expired data, such as
    /// /api/v1/admin/tsdb/delete_series and /loki/api/v1/delete. Also allows changes to write relabeling rules.
    pub enable_admin_api: bool,
    /// Origins whose web pages may send queries (CORS), such as `https://app.example`. `*` is a wildcard. The web
    /// UI and Grafana need none. Cross-origin requests cannot send cookies.
    pub cors_origins: Vec<String>,
    /// Per-service overrides for the links from stack traces to source code, such as [{service: cart,
    /// build_path_prefix: /opt/cart, replacement: services/cart}]. By default, links are built from the
    /// resource attribute `vcs.repository.url.full`.
    #[schemars(extend("x-value" = "[{service: NAME, tenant: NAME, repository: URL, url_template: TEXT, build_path_prefix: DIR, replacement: DIR},…]"))]
    pub source_links: Vec<SourceLinkOverride>,
    /// YAML file that extends the built-in knowledge of span attributes, error messages and exporters, which the
    /// entity list and root cause analysis use. It is read at startup.
    pub entity_definitions: PathBuf,
    /// The span attribute that holds an RpcID path such as 0.2.1. Trace lookups use it to reconnect the spans
    /// whose parents were lost. Empty disables this repair.
    pub rpc_id_attribute: String,
    /// Maximum number of snapshots per tenant. 0 disables the creation of snapshots.
    pub max_snapshots: usize,
    /// Maximum total size of a tenant's snapshots, before compression and replication.
    pub max_snapshot_bytes: ByteSize,
    /// Maximum number of rows in the result of a SQL query.
    pub sql_max_rows: u64,
    /// Maximum total size of the files to which SQL sorts and aggregations spill. They also use at most half of
    /// the free disk space. 0 disables spilling.
    pub sql_max_spill_bytes: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_concurrent_queries: 32,
            max_queued_queries: 512,
            query_timeout: HumanDuration::from_secs(120),
            max_samples: 50_000_000,
            has_explicit_max_samples: false,
            max_series: 2_000_000,
            max_partial_bytes: ByteSize::mib(512),
            result_cache_bytes: ByteSize::mib(128),
            max_fragments_in_flight: 256,
            missing_shard_wait: HumanDuration::from_secs(2),
            hedge_after: HumanDuration::from_secs(2),
            lookback_delta: HumanDuration::from_secs(300),
            default_subquery_step: HumanDuration::from_secs(60),
            retention: HumanDuration::from_days(30),
            retention_classes: RetentionSettings::default(),
            has_cold_storage: false,
            zone: String::new(),
            slow_query: HumanDuration::from_secs(5),
            experimental_functions: true,
            delayed_name_removal: false,
            start_timestamps: false,
            enable_admin_api: false,
            cors_origins: Vec::new(),
            source_links: Vec::new(),
            entity_definitions: PathBuf::new(),
            rpc_id_attribute: String::new(),
            max_snapshots: 50,
            max_snapshot_bytes: ByteSize::mib(10 << 10),
            sql_max_rows: 10_000_000,
            sql_max_spill_bytes: ByteSize::mib(10 << 10),
        }
    }
}

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`Error::BadData`] with a message that names the invalid setting.
    pub fn check(&self) -> Result<(), Error> {
        self.cors().validate().map_err(|error| Error::BadData(error.to_string()))?;
        check_overrides(&self.source_links)?;
        self.engine_settings().map(|_| ())
    }

    pub(crate) fn cors(&self) -> CorsPolicy<'_> {
        CorsPolicy { origins: &self.cors_origins, credentials: false }
    }

    /// Validates the settings that the engine uses, and converts them.
    ///
    /// # Errors
    /// [`Error::BadData`] if a setting is invalid.
    pub fn engine_settings(&self) -> Result<EngineSettings, Error> {
        for (name, duration) in [
            ("query_timeout", self.query_timeout),
            ("lookback_delta", self.lookback_delta),
            ("default_subquery_step", self.default_subquery_step),
        ] {
            if duration.is_zero() {
                return Err(Error::BadData(format!(
                    "setting {name} must not be 0; use a duration such as 30s or 5m"
                )));
            }
        }
        if self.max_concurrent_queries == 0 || self.max_fragments_in_flight == 0 {
            let text = "settings max_concurrent_queries and max_fragments_in_flight must be at least 1";
            return Err(Error::BadData(text.to_owned()));
        }
        let retention = RetentionPolicy::from_settings(self.retention, &self.retention_classes)
            .and_then(|policy| {
                policy.with_downsampling(
                    &self.retention_classes.downsampling,
                    tricord_promql::parser::parse_selector,
                )
            })
            .map_err(|reason| Error::BadData(format!("setting {reason}")))?;
        for rule in retention.log_rules() {
            let invalid =
                |reason| Error::BadData(format!("setting retention_logs, {}: {reason}", rule.selector));
            tricord_logql::certain::parse_rule(&rule.selector).map_err(invalid)?;
        }
        Ok(EngineSettings {
            max_concurrent_queries: self.max_concurrent_queries,
            max_queued_queries: self.max_queued_queries,
            query_timeout: self.query_timeout.into(),
            rotates_replicas: !self.has_cold_storage,
            zone: self.zone.clone(),
            limits: QueryLimits {
                max_samples: self.max_samples,
                max_series: self.max_series,
                max_bytes: self.max_partial_bytes.as_u64(),
                exempts_pushdown: !self.has_explicit_max_samples,
                is_background: false,
            },
            result_cache_bytes: self.result_cache_bytes.as_u64(),
            max_fragments_in_flight: self.max_fragments_in_flight,
            missing_shard_wait: self.missing_shard_wait.into(),
            hedge_after: none_if_zero(self.hedge_after),
            lookback_ms: self.lookback_delta.as_millis().cast_signed(),
            default_subquery_step_ms: self.default_subquery_step.as_millis().cast_signed(),
            retention,
            stored_retention_ms: Default::default(),
            size_cutoff_ms: std::sync::Arc::new(i64::MIN.into()),
            experimental_functions: self.experimental_functions,
            delayed_name_removal: self.delayed_name_removal,
            start_timestamps: self.start_timestamps,
        })
    }

    /// Returns the minimum duration of a logged query, or `None` if the slow query log is disabled.
    pub(crate) fn slow_query_threshold(&self) -> Option<Duration> {
        none_if_zero(self.slow_query)
    }
}

fn none_if_zero(duration: HumanDuration) -> Option<Duration> {
    (!duration.is_zero()).then(|| duration.into())
}

#[cfg(test)]
mod tests {
    use tricord_model::Tenant;

    use super::*;

    #[test]
    fn defaults_are_valid_and_errors_name_the_setting() {
        let settings = Config::default().engine_settings().unwrap();
        assert_eq!(settings.horizon_ms(&Tenant::default(), 2_592_000_005), 5);
        let keep_all = Config { retention: HumanDuration::ZERO, ..Config::default() };
        assert_eq!(keep_all.engine_settings().unwrap().horizon_ms(&Tenant::default(), 5), i64::MIN);
        let invalid = Config { lookback_delta: HumanDuration::ZERO, ..Config::default() };
        assert!(invalid.engine_settings().unwrap_err().to_string().contains("lookback_delta"));
    }
}
