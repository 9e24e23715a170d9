//! The traits through which the ruler runs queries and writes results. The binary implements them with the
//! other roles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_model::{Labels, Sample, Tenant};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::{Rule, RuleExpression, ScheduledRule};

use crate::incidents::{
    AlertIdentity, CallEdge, RankedCause, ResolvedService, ServiceCatalog, ServiceChange, ServiceId,
};

/// A failed query or write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// Some data is unreachable or a node is overloaded. A retry may succeed.
    #[error("{0}")]
    Transient(String),
    /// The operation timed out.
    #[error("{0}")]
    Timeout(String),
    /// A retry would fail in the same way.
    #[error("{0}")]
    Permanent(String),
}

impl From<BackendError> for String {
    fn from(error: BackendError) -> Self {
        error.to_string()
    }
}

/// The clusters of a federation that a query reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryScope {
    /// The query fails if a member is missing. The failure is permanent if the query can never read the member.
    AllMembers,
    /// Like [`Self::AllMembers`], but a member that the query can never read causes only a warning.
    ReadableMembers,
    /// Like [`Self::ReadableMembers`], but the result has no series with the cluster label of such a member.
    EachReadableMember,
    /// The result names the remote members that are missing.
    AvailableMembers,
    /// The query reads only the local cluster, whose series have the labels that they were written with.
    Local,
}

impl QueryScope {
    /// Returns the scope of a rule's regular evaluations. Only members that cannot make an alert false may be omitted.
    pub(crate) fn for_rule(rule: &Rule) -> Self {
        match rule.alerting() {
            Some(_) if rule.is_monotonic() => Self::ReadableMembers,
            Some(_) if rule.is_per_cluster() => Self::EachReadableMember,
            _ => Self::AllMembers,
        }
    }
}

/// The result of a query.
#[derive(Debug)]
pub struct QueryOutput {
    /// The value of the expression.
    pub value: QueryValue,
    /// The reasons why the value can differ from that of one tenant in one cluster.
    pub warnings: Vec<String>,
    /// The members whose data is missing entirely or in part. Only [`QueryScope::AvailableMembers`] allows any.
    pub missing_members: BTreeSet<String>,
}

/// Executes the ruler's queries.
#[async_trait::async_trait]
pub trait QueryBackend: Send + Sync + 'static {
    /// Evaluates an expression at each step of `grid`. A partial result must be returned as an error, unless `scope`
    /// allows it, and all previously acknowledged writes must be visible.
    ///
    /// The grid's `step_ms` matters even if the grid has a single timestamp, because a TraceQL expression
    /// aggregates the spans of one step.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn evaluate_query(
        &self,
        tenants: &[Tenant],
        expression: &RuleExpression,
        grid: EvalGrid,
        scope: QueryScope,
    ) -> Result<QueryOutput, BackendError>;

    /// Returns the time of the last request to delete samples of `tenants`, unless it precedes `since_ms`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn last_delete_ms(&self, tenants: &[Tenant], since_ms: i64) -> Result<Option<i64>, BackendError>;

    /// Returns how long instant selectors return the last sample of a series, in milliseconds.
    fn lookback_ms(&self) -> i64;

    /// Returns whether queries of `tenants` can read other clusters.
    fn is_federated(&self, _tenants: &[Tenant]) -> bool {
        false
    }
}

/// Runs SQL rules and roll-ups, and stores their progress. Times are in Unix milliseconds. The ruler retries
/// after every error, so an error is only a message.
#[async_trait::async_trait]
pub trait ScheduledBackend: Send + Sync + 'static {
    /// Returns the highest time passed to `save_progress`, or `None` for a new rule.
    ///
    /// # Errors
    /// If storage is unavailable.
    async fn load_progress(&self, tenant: &Tenant, rule: &ScheduledRule) -> Result<Option<i64>, String>;

    /// Durably records that no period before `time_ms` remains to be run.
    ///
    /// # Errors
    /// If storage is unavailable.
    async fn save_progress(&self, tenant: &Tenant, rule: &ScheduledRule, time_ms: i64) -> Result<(), String>;

    /// Runs a period, which is at most `interval_ms` long. On success, its rows or its file are durable.
    /// After any number of calls with the same start, including concurrent and canceled calls, the sink must
    /// hold the result of exactly one.
    ///
    /// # Errors
    /// If the query fails, the result does not suit the sink, or storage is unavailable.
    async fn run_period(
        &self,
        tenant: &Tenant,
        rule: &ScheduledRule,
        period: Range<i64>,
        interval_ms: i64,
    ) -> Result<PeriodOutput, String>;

    /// Returns whether a SQL rule has columns that are counts or sums over its period.
    fn has_sums(&self, _rule: &ScheduledRule) -> bool {
        false
    }

    /// Runs a SQL rule over any range without storing the result, and returns the series of those columns.
    ///
    /// # Errors
    /// If the query fails.
    async fn query_sums(
        &self,
        _tenant: &Tenant,
        _rule: &ScheduledRule,
        _range_ms: Range<i64>,
    ) -> Result<BTreeMap<Labels, f64>, String> {
        Ok(BTreeMap::new())
    }

    /// Runs a period of a SQL rule without storing the result, and returns a digest of its rows in any order.
    ///
    /// # Errors
    /// If the query fails or its result is large.
    async fn digest_period(
        &self,
        _tenant: &Tenant,
        _rule: &ScheduledRule,
        _period: Range<i64>,
    ) -> Result<u64, String> {
        Ok(0)
    }

    /// Returns the tenants that have stored data.
    ///
    /// # Errors
    /// If the metadata service is unavailable.
    async fn list_tenants(&self) -> Result<Vec<Tenant>, String>;

    /// Deletes the tenant's expired results. `retentions_ms` has the [`ScheduledRule::id`] of each of its rules,
    /// with the retention of its table, or 0.
    ///
    /// # Errors
    /// If storage is unavailable.
    async fn remove_expired(
        &self,
        tenant: &Tenant,
        retentions_ms: &BTreeMap<String, i64>,
    ) -> Result<(), String>;
}

/// The outcome of [`ScheduledBackend::run_period`].
#[derive(Clone, Debug)]
pub struct PeriodOutput {
    /// The end of the period that the sink holds. An earlier attempt may have used another interval.
    pub end_ms: i64,
    /// The samples that the ruler must write. Writing those of several attempts counts nothing twice.
    pub samples: Vec<(Labels, Sample)>,
    /// The reasons why some input is missing from the result.
    pub warnings: Vec<String>,
}

/// Looks up the data that enriches alerts. A partial result must be returned as an error.
#[async_trait::async_trait]
pub trait CorrelationBackend: Send + Sync + 'static {
    /// Resolves the labels of an alert without the catalog.
    fn identify_alert(&self, alert: &Labels) -> AlertIdentity;

    /// Returns the services and resources that had data shortly before `now_ms`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn load_catalog(&self, tenants: &[Tenant], now_ms: i64) -> Result<ServiceCatalog, BackendError>;

    /// Returns the synchronous calls between services in the 5 minutes before `now_ms`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn list_calls(&self, tenants: &[Tenant], now_ms: i64) -> Result<Vec<CallEdge>, BackendError>;

    /// Returns the changes of all services within `range_ms`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn list_changes(
        &self,
        tenants: &[Tenant],
        range_ms: Range<i64>,
    ) -> Result<Vec<ServiceChange>, BackendError>;

    /// Returns the most likely cause of a problem of `service` in the 5 minutes before `now_ms`, or `None` if
    /// the analysis is inconclusive. This can take seconds.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn find_cause(
        &self,
        tenants: &[Tenant],
        service: &ServiceId,
        now_ms: i64,
    ) -> Result<Option<RankedCause>, BackendError>;

    /// Returns the hints for an alert on `service` that started firing at `time_ms`, with at most `max_lines`
    /// log lines. A failed lookup only omits its hint.
    async fn find_hints(
        &self,
        tenants: &[Tenant],
        service: &ResolvedService,
        time_ms: i64,
        max_lines: u32,
    ) -> ServiceHints;
}

/// The troubleshooting hints for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceHints {
    /// The hexadecimal ID of a failed trace, or else of a slow one.
    pub trace_id: Option<String>,
    /// The service's error logs, if it has any.
    pub error_logs: Option<ErrorLogs>,
    /// The values of `owner`, `runbook_url` and `urgency` that tag tables or resource attributes provide.
    pub annotations: BTreeMap<&'static str, String>,
}

/// A query for error logs, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorLogs {
    /// The LogQL query.
    pub query: String,
    /// The time range of the query, in Unix milliseconds.
    pub range_ms: Range<i64>,
    /// The newest lines.
    pub lines: Vec<String>,
}

/// The meaning of the values that a [`SampleWriter`] writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Temporality {
    /// Each value is stored as it is.
    Absolute,
    /// Each value is the increase since the sample's start timestamp. Storage adds it to the series' total.
    Delta,
}

/// Writes rule results.
#[async_trait::async_trait]
pub trait SampleWriter: Send + Sync + 'static {
    /// Writes samples with their series labels. On success they are durable, and writing them again has no
    /// effect. Returns the reason if some samples were permanently rejected.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn write(
        &self,
        tenant: &Tenant,
        samples: Vec<(Labels, Sample)>,
        temporality: Temporality,
    ) -> Result<Option<String>, BackendError>;
}
