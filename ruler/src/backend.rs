//! The traits through which the ruler runs queries and writes results. The binary implements them with the
//! other roles.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::{Labels, Sample, Tenant};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::RuleExpression;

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

/// Executes the ruler's queries.
#[async_trait::async_trait]
pub trait QueryBackend: Send + Sync + 'static {
    /// Evaluates an expression at each step of `grid`. A partial result must be returned as an error, and all
    /// previously acknowledged writes must be visible.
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
    ) -> Result<QueryValue, BackendError>;

    /// Returns the newest traces that match a TraceQL query within `range_ms`, at most `limit`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn search_traces(
        &self,
        tenants: &[Tenant],
        query: &str,
        range_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<TraceMatch>, BackendError>;

    /// Returns the newest log lines that match a LogQL query within `range_ms`, at most `limit`.
    ///
    /// # Errors
    /// See [`BackendError`].
    async fn search_logs(
        &self,
        tenants: &[Tenant],
        query: &str,
        range_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<String>, BackendError>;
}

/// A trace in a search result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceMatch {
    /// The trace ID in hexadecimal.
    pub id: String,
    /// The duration of the trace in milliseconds.
    pub duration_ms: u64,
    /// The attributes that the query selects from a matching span, keyed by name without the scope prefix.
    pub attributes: BTreeMap<String, String>,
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
    ) -> Result<Option<String>, BackendError>;
}
