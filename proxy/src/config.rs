//! The proxy's settings.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_fragment::QueryLimits;
use tricord_model::{ByteSize, HumanDuration, Retention, RetentionSettings, Tenant};
use tricord_runtime::Cors;

use crate::error::Error;
use crate::tenants::Tenants;

/// Settings of the query proxy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Queries that run at once; more wait.
    pub max_concurrent_queries: usize,
    /// Queries that may wait for their turn; more are refused with 503.
    pub max_queued_queries: usize,
    /// The longest time for a query; a request's `timeout` can only shorten it.
    pub query_timeout: HumanDuration,
    /// Raw samples that one query may read and hold.
    pub max_samples: u64,
    /// Series that a selector may match on one data node, and results of one metadata request.
    pub max_series: u64,
    /// What one data node may answer to one fragment.
    pub max_partial_bytes: ByteSize,
    /// Requests to data nodes in flight, over all queries.
    pub max_fragments_in_flight: usize,
    /// How long to look for a live replica before a shard counts as missing; five times as long while all its replicas
    /// answer that they do not serve yet, as when its primary changes.
    pub missing_shard_wait: HumanDuration,
    /// How long a data node may take for a fragment at most before another replica is asked too: that is sooner where 19
    /// of 20 fragments are answered sooner. 0 never asks twice.
    pub hedge_after: HumanDuration,
    /// How far an instant selector looks back for a sample.
    pub lookback_delta: HumanDuration,
    /// The step of subqueries that name none.
    pub default_subquery_step: HumanDuration,
    /// How long data is kept; 0 keeps everything. Must be what the data nodes have.
    #[serde(skip)]
    pub retention: HumanDuration,
    /// The other classes, and which tenant is in which. Must be what the data nodes have.
    #[serde(skip)]
    pub retention_classes: RetentionSettings,
    /// Queries slower than this are logged with the dashboard and panel that asked; 0 logs none.
    pub slow_query: HumanDuration,
    /// Whether functions that Prometheus calls experimental are allowed, and those that Tricord alone has.
    pub experimental_functions: bool,
    /// Whether metric names are dropped at the end of a query only.
    pub delayed_name_removal: bool,
    /// Whether start timestamps of samples are used to find counter resets.
    pub start_timestamps: bool,
    /// Whether series can be deleted: POST /api/v1/admin/tsdb/delete_series and …/clean_tombstones.
    pub enable_admin_api: bool,
    /// Origins whose pages may read answers, as `https://app.example`; `*` stands for any part. All by default, as in
    /// Prometheus; they send no cookies.
    pub cors_origins: Vec<String>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_concurrent_queries: 32,
            max_queued_queries: 512,
            query_timeout: HumanDuration::from_secs(120),
            max_samples: 50_000_000,
            max_series: 2_000_000,
            max_partial_bytes: ByteSize::mib(512),
            max_fragments_in_flight: 256,
            missing_shard_wait: HumanDuration::from_secs(2),
            hedge_after: HumanDuration::from_secs(2),
            lookback_delta: HumanDuration::from_secs(300),
            default_subquery_step: HumanDuration::from_secs(60),
            retention: HumanDuration::from_days(30),
            retention_classes: RetentionSettings::default(),
            slow_query: HumanDuration::from_secs(5),
            experimental_functions: true,
            delayed_name_removal: false,
            start_timestamps: false,
            enable_admin_api: false,
            cors_origins: vec!["*".to_owned()],
        }
    }
}

impl Config {
    /// Whether a proxy could start with these.
    ///
    /// # Errors
    /// With the setting that makes no sense.
    pub fn check(&self) -> Result<(), Error> {
        self.cors().check().map_err(Error::BadData)?;
        Settings::new(self.clone()).map(|_| ())
    }

    pub(crate) fn cors(&self) -> Cors<'_> {
        Cors { origins: &self.cors_origins, credentials: false }
    }
}

/// The settings as the proxy uses them: 0 that stands for "never" is `None`.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) query_timeout: Duration,
    pub(crate) missing_shard_wait: Duration,
    pub(crate) hedge_after: Option<Duration>,
    pub(crate) lookback_ms: i64,
    pub(crate) default_subquery_step_ms: i64,
    pub(crate) retention: Retention,
    pub(crate) slow_query: Option<Duration>,
}

impl Settings {
    /// Reads the texts.
    pub(crate) fn new(config: Config) -> Result<Self, Error> {
        for (name, duration) in [
            ("query_timeout", config.query_timeout),
            ("lookback_delta", config.lookback_delta),
            ("default_subquery_step", config.default_subquery_step),
        ] {
            if duration.is_zero() {
                return Err(Error::BadData(format!(
                    "setting {name} is 0: give a duration such as 30s or 5m"
                )));
            }
        }
        let unless_zero = |duration: HumanDuration| (!duration.is_zero()).then(|| duration.into());
        if config.max_concurrent_queries == 0 || config.max_fragments_in_flight == 0 {
            let text = "settings max_concurrent_queries and max_fragments_in_flight must be at least 1";
            return Err(Error::BadData(text.to_owned()));
        }
        let retention = Retention::read(config.retention, &config.retention_classes)
            .map_err(|why| Error::BadData(format!("setting {why}")))?;
        Ok(Self {
            query_timeout: config.query_timeout.into(),
            missing_shard_wait: config.missing_shard_wait.into(),
            hedge_after: unless_zero(config.hedge_after),
            lookback_ms: config.lookback_delta.as_millis().cast_signed(),
            default_subquery_step_ms: config.default_subquery_step.as_millis().cast_signed(),
            retention,
            slow_query: unless_zero(config.slow_query),
            config,
        })
    }

    /// A tenant's data older than this is past retention, in milliseconds.
    pub(crate) fn horizon_ms(&self, tenant: &Tenant, now_ms: i64) -> i64 {
        self.retention.of(tenant).horizon_ms(now_ms)
    }

    /// How long data of any of these tenants is kept, in milliseconds; `None` keeps everything.
    pub(crate) fn keep_ms(&self, tenants: &Tenants) -> Option<i64> {
        let mut longest = Some(0);
        for tenant in tenants.all() {
            longest = longest.zip(self.retention.of(tenant).keep_ms).map(|(one, other)| one.max(other));
        }
        longest
    }

    /// What a fragment may use.
    pub(crate) fn limits(&self) -> QueryLimits {
        QueryLimits {
            max_samples: self.config.max_samples,
            max_series: self.config.max_series,
            max_bytes: self.config.max_partial_bytes.as_u64(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_mistakes_are_named() {
        let settings = Settings::new(Config::default()).unwrap();
        assert_eq!(settings.horizon_ms(&Tenant::default(), 2_592_000_005), 5);
        let keep_all = Config { retention: HumanDuration::ZERO, ..Config::default() };
        assert_eq!(Settings::new(keep_all).unwrap().horizon_ms(&Tenant::default(), 5), i64::MIN);
        let wrong = Config { lookback_delta: HumanDuration::ZERO, ..Config::default() };
        assert!(Settings::new(wrong).unwrap_err().to_string().contains("lookback_delta"));
    }
}
