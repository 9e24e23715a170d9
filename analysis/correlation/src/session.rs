//! Runs the queries of one correlation request and collects their warnings.

mod catalog;
mod changes;
mod documents;
mod lookups;
mod operations;
mod profiles;
mod span_counts;
mod summaries;
mod tag_tables;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tricord_api::types::changes::Change;
use tricord_engine::federation::MemberKind;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql::{LogRange, build_lines_query};
use tricord_engine::promql::{QueryRequest, execute};
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::{MemberGap, MissingReason, MissingShard};
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_engine::{Engine, Error, QueryContext};
use tricord_fragment::log::LogLines;
use tricord_fragment::trace::{TraceSummary, TraceqlSearch, TraceqlSeries};
use tricord_logql::ast::Expr as LogqlExpr;
use tricord_logql::metric::{MetricSeries, MetricValue};
use tricord_model::{Signal, SpanRecord, Tenant, TraceId};
use tricord_promql::parser::ParserOptions;
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn};
use tricord_series::StepGrid;
use tricord_trace_analysis::analysis::MAX_INLINE_SPANS;
use tricord_traceql::ast::Body;
use tricord_traceql::metric::{PartialSeries, TimeSeries};

use crate::period::Period;
pub use profiles::ProfileSelection;
pub(crate) use span_counts::SpanGroup;

/// The number of traces that one request loads concurrently.
const TRACE_LOAD_CONCURRENCY: usize = 8;

/// The queries of one request. They share its deadline, and each waits for its own admission permit. A
/// session never holds a permit while it waits for another, so it also works for a tenant that may run only
/// one query at a time.
pub struct CorrelationSession<'a> {
    engine: &'a Engine,
    context: QueryContext,
    outcome: Mutex<SessionOutcome>,
    /// The reserved size in bytes, and the reservation.
    memory: Mutex<(u64, QueryResources)>,
    /// The signals whose cached summaries this session or one of its forks has validated.
    validated: Arc<Mutex<BTreeSet<Signal>>>,
    /// The operations of the window that an inspection checks, which its analyses read again.
    shared_operations: OnceLock<operations::SharedOperations>,
    /// The changes of a period, which the analyses and the incidents of one inspection share.
    pub(crate) recent_changes: OnceLock<(Period, Vec<Change>)>,
}

/// The ways in which a session's result is incomplete. The caller must report them.
#[derive(Clone, Debug, Default)]
pub struct SessionOutcome {
    /// The shards that any query could not read completely.
    pub missing: BTreeSet<MissingShard>,
    /// Other warnings.
    pub warnings: BTreeSet<String>,
    /// Whether a query was skipped because it exceeded a limit.
    has_skipped_query: bool,
    /// Whether old data could not be read, although a later query may read it.
    lacks_history: bool,
}

impl<'a> CorrelationSession<'a> {
    /// Creates a session whose queries run with `context`. In a federation, they read only the Tricord members,
    /// because other products have no resource catalog.
    #[must_use]
    pub fn new(engine: &'a Engine, context: QueryContext) -> Self {
        let mut outcome = SessionOutcome::default();
        outcome.warnings.extend(foreign_members_warning(&context));
        let context = context.without_foreign_members();
        Self {
            engine,
            context,
            outcome: Mutex::new(outcome),
            memory: Mutex::default(),
            validated: Arc::default(),
            shared_operations: OnceLock::new(),
            recent_changes: OnceLock::new(),
        }
    }

    /// Creates a session for background work, which must continue while a member of the federation is unavailable. A
    /// missing shard of the local cluster is an error.
    #[must_use]
    pub fn for_all_clusters(engine: &'a Engine, tenant: Tenant, now_ms: i64) -> Self {
        let context = engine.federated_context(tenant.into(), now_ms, "");
        Self::new(engine, context.without_foreign_members().with_missing_members())
    }

    /// Makes the queries use less CPU time and cache memory, at the cost of their latency.
    #[must_use]
    pub fn in_background(self) -> Self {
        Self { context: self.context.in_background(), ..self }
    }

    /// Releases the session's memory and returns its warnings.
    #[must_use]
    pub fn finish(self) -> SessionOutcome {
        self.outcome.into_inner()
    }

    /// Adds a warning to the session's outcome.
    pub fn warn(&self, warning: String) {
        self.outcome.lock().warnings.insert(warning);
    }

    /// Returns whether any query so far was missing a shard.
    pub(crate) fn is_partial(&self) -> bool {
        !self.outcome.lock().missing.is_empty()
    }

    /// Returns whether every query so far has read all of its data.
    pub fn is_complete(&self) -> bool {
        !self.is_partial() && !self.outcome.lock().has_skipped_query
    }

    /// Returns whether data was missing that a later query may return.
    pub fn has_outage(&self) -> bool {
        let skipped = MissingReason::Member(MemberGap::Skipped);
        self.outcome.lock().missing.iter().any(|missing| missing.reason != skipped)
    }

    /// Returns whether the spans of a trace can be stored in several clusters.
    pub(crate) fn has_remote_members(&self) -> bool {
        self.context.has_remote_members()
    }

    /// Reports the warnings about queries that need whole traces. Only a user's queries can make them relevant.
    pub(crate) fn report_federation_warnings(&self) {
        self.outcome.lock().warnings.extend(self.context.warnings());
    }

    /// Reports the warnings that members of a federation have sent, such as those about sampled counts.
    pub fn report_member_warnings(&self) {
        self.outcome.lock().warnings.extend(self.context.member_warnings());
    }

    /// Turns an exceeded query limit into a warning that `what` was skipped. Other errors are returned.
    pub fn skip_over_limit<T>(&self, what: &str, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Execution(reason)) => {
                self.warn(format!("skipped {what}: {reason}"));
                self.outcome.lock().has_skipped_query = true;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Charges `bytes` to the query memory budget until the session ends.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<(), Error> {
        let (total, reservation) = &mut *self.memory.lock();
        reservation.resize(*total + bytes, self.engine.memory())?;
        *total += bytes;
        Ok(())
    }

    /// Charges `bytes` to the query memory budget until the result is dropped.
    pub(crate) fn reserve_temporarily(&self, bytes: u64) -> Result<QueryResources, Error> {
        let mut reservation = QueryResources::default();
        reservation.resize(bytes, self.engine.memory())?;
        Ok(reservation)
    }

    /// Returns the context of the next query. Once a shard is missing, queries no longer wait for it.
    fn next_context(&self) -> QueryContext {
        let context = self.context.for_subquery();
        if self.is_partial() { context.without_shard_wait() } else { context }
    }

    fn record_missing(&self, missing: Vec<MissingShard>) {
        self.outcome.lock().missing.extend(missing);
    }

    /// Returns the newest `limit` traces that match a TraceQL query and overlap `period`.
    pub(crate) async fn search_traces(
        &self,
        query: &str,
        period: Period,
        limit: u32,
    ) -> Result<Vec<TraceSummary>, Error> {
        let (start_ns, end_ns) = (period.start_ns().unsigned_abs(), period.end_ns().unsigned_abs());
        let search = TraceqlSearch { query: query.to_owned(), start_ns, end_ns, limit, spans_per_set: 1 };
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let traces = executor.search_traceql(search).await?;
        self.record_missing(traces.missing);
        Ok(traces.items)
    }

    /// Loads traces and returns the result of `convert` for each, in the order of `ids`. Only a few traces
    /// are in memory at a time.
    pub(crate) async fn load_traces<T: Send + 'static>(
        &self,
        ids: Vec<TraceId>,
        convert: fn(TraceId, &[SpanRecord]) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let load = async |id: TraceId| {
            let (trace, memory) = executor.load_trace_with_memory(id).await?;
            self.outcome.lock().warnings.extend(trace.warning());
            tricord_runtime::blocking_when(trace.spans.len() > MAX_INLINE_SPANS, move || {
                let _memory = memory;
                convert(id, &trace.spans)
            })
            .await
        };
        let loads: Vec<_> = ids.into_iter().map(&load).collect();
        let converted = stream::iter(loads).buffered(TRACE_LOAD_CONCURRENCY).try_collect().await?;
        self.record_missing(executor.missing_shards(Vec::new()));
        Ok(converted)
    }

    /// Evaluates a TraceQL metric query once, over the spans that start in `period`. Each series has one point.
    pub(crate) async fn evaluate_traceql(
        &self,
        query: &str,
        period: Period,
    ) -> Result<Vec<TimeSeries>, Error> {
        self.evaluate_traceql_in_steps(query, period, 1).await
    }

    /// Evaluates a TraceQL metric query for each of `steps` equal parts of `period`.
    pub async fn evaluate_traceql_in_steps(
        &self,
        query: &str,
        period: Period,
        steps: usize,
    ) -> Result<Vec<TimeSeries>, Error> {
        let step_ns = (period.end_ns() - period.start_ns()) / steps as i64;
        let grid = StepGrid::with_points(period.start_ns() + step_ns, step_ns, steps);
        let query = tricord_traceql::parse(query).map_err(|error| Error::BadData(error.to_string()))?;
        let is_weighted = query.is_weighed();
        let Body::Series(series) = query.body else {
            return Err(Error::Internal("expected a TraceQL metric query".to_owned()));
        };
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let result = executor.evaluate_metrics(&series, grid, Some(0), is_weighted).await?;
        self.record_missing(result.missing);
        self.outcome.lock().warnings.extend(executor.extrapolation_notice().map(str::to_owned));
        Ok(result.items)
    }

    /// Returns the merged states of one TraceQL metrics function, over the spans that start in `period`.
    pub(crate) async fn gather_span_states(
        &self,
        query: String,
        period: Period,
    ) -> Result<PartialSeries, Error> {
        let query = single_step_query(query, period)?;
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let (states, missing) = executor.gather_states(query).await?;
        self.record_missing(missing);
        self.outcome.lock().warnings.extend(executor.extrapolation_notice().map(str::to_owned));
        Ok(states)
    }

    /// Returns the oldest `limit` lines of a LogQL query in `period`, and their memory reservation.
    pub(crate) async fn query_lines(
        &self,
        query: &str,
        period: Period,
        limit: u32,
    ) -> Result<(LogLines, QueryResources), Error> {
        self.read_lines(query, period, limit, true).await
    }

    /// Returns the text of the newest `limit` lines of a LogQL query in `period`.
    pub(crate) async fn newest_line_texts(
        &self,
        query: &str,
        period: Period,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        let (found, _memory) = self.read_lines(query, period, limit, false).await?;
        Ok(found.lines.into_iter().map(|line| line.text).collect())
    }

    /// Returns the oldest or the newest `limit` lines of a LogQL query in `period`, and their memory reservation.
    pub(crate) async fn read_lines(
        &self,
        query: &str,
        period: Period,
        limit: u32,
        forward: bool,
    ) -> Result<(LogLines, QueryResources), Error> {
        let LogqlExpr::Log(log) = tricord_logql::parse(query)? else {
            return Err(Error::Internal("expected a log query".to_owned()));
        };
        let range = LogRange { start_ns: period.start_ns(), end_ns: period.end_ns() };
        let executor = LogQueryExecutor::start(self.engine, self.next_context()).await?;
        let lines = executor.query_lines(build_lines_query(&log, range, limit, forward)).await?;
        let (missing, mut memory) = executor.finish();
        self.record_missing(missing);
        memory.release_permit();
        Ok((lines, memory))
    }

    /// Counts the lines of a LogQL query in `period`, grouped by the comma-separated `labels`. Each series has
    /// one point.
    pub(crate) async fn count_lines(
        &self,
        query: &str,
        labels: &str,
        period: Period,
    ) -> Result<Vec<MetricSeries>, Error> {
        let query = format!("sum by ({labels}) (count_over_time({query} [{}ms]))", period.duration_ms());
        self.evaluate_logql(&query, period).await
    }

    /// Evaluates a LogQL metric query at the end of `period`.
    pub(crate) async fn evaluate_logql(
        &self,
        query: &str,
        period: Period,
    ) -> Result<Vec<MetricSeries>, Error> {
        self.evaluate_logql_on_grid(query, StepGrid::instant(period.end_ns())).await
    }

    async fn evaluate_logql_on_grid(&self, query: &str, grid: StepGrid) -> Result<Vec<MetricSeries>, Error> {
        let LogqlExpr::Metric(expr) = tricord_logql::parse(query)? else {
            return Err(Error::Internal("expected a LogQL metric query".to_owned()));
        };
        let executor = LogQueryExecutor::start(self.engine, self.next_context()).await?;
        let value = executor.evaluate(expr, grid).await?;
        self.record_missing(executor.finish().0);
        Ok(match value {
            MetricValue::Series(series) => series,
            MetricValue::Scalar(_) => Vec::new(),
        })
    }

    /// Evaluates a PromQL query that returns an instant vector. A selector looks back one step.
    pub async fn evaluate_promql(&self, query: &str, grid: EvalGrid) -> Result<Vec<SeriesColumn>, Error> {
        self.evaluate_promql_with_lookback(query, grid, grid.step_ms).await
    }

    /// Evaluates a PromQL query that returns an instant vector.
    pub async fn evaluate_promql_with_lookback(
        &self,
        query: &str,
        grid: EvalGrid,
        lookback_ms: i64,
    ) -> Result<Vec<SeriesColumn>, Error> {
        let expr = tricord_promql::parser::parse(query, &ParserOptions::default())
            .map_err(|error| Error::Internal(format!("invalid generated query {query}: {error}")))?;
        let request = QueryRequest {
            context: self.next_context(),
            expr,
            text: query.into(),
            grid,
            lookback_ms: Some(lookback_ms),
            count_steps: false,
            limit: 0,
        };
        let result = execute(self.engine, &request).await?;
        self.record_missing(result.missing);
        Ok(match result.value {
            QueryValue::Vector(series) => series,
            _ => Vec::new(),
        })
    }
}

/// Returns the warning that names the members of a federation which a session does not read.
#[must_use]
pub fn foreign_members_warning(context: &QueryContext) -> Option<String> {
    let foreign = context.members().filter(|member| member.kind != MemberKind::Tricord);
    let names: Vec<&str> = foreign.map(|member| member.name.as_str()).collect();
    (!names.is_empty())
        .then(|| format!("this result omits the members that are not Tricord clusters: {}", names.join(", ")))
}

/// Validates a TraceQL metrics function, and returns the request for its states in `period`.
fn single_step_query(query: String, period: Period) -> Result<TraceqlSeries, Error> {
    tricord_traceql::parse(&query).map_err(|error| Error::BadData(error.to_string()))?;

    let step_ns = period.end_ns() - period.start_ns();
    Ok(TraceqlSeries { query, first_ns: period.end_ns(), step_ns, points: 1, exemplars: 0 })
}
