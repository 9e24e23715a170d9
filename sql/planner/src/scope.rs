//! The state of one query that its tables and operators share.

use std::fmt;
use std::sync::Arc;

use datafusion::error::Result;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span};
use tricord_agent_control::{ControlPlane, CountSource};
use tricord_correlation::Period;
use tricord_engine::scatter::{CallReport, MissingShard};
use tricord_engine::traceql::SAMPLING_NOTICE;
use tricord_engine::{Engine, Error as EngineError, QueryContext};
use tricord_fragment::FragmentStats;
use tricord_model::downsampling::{RESOLUTION_NOTICE, format_interval};
use tricord_runtime::MeteredFuture;
use tricord_sql::schema::NANOS_PER_MS;

use crate::error::SqlError;
use crate::query::SqlQuery;

/// The completeness and cost of a query's result.
#[derive(Clone, Debug, Default)]
pub struct QueryReport {
    /// The shards that could not be read.
    pub missing: Vec<MissingShard>,
    /// Other warnings.
    pub warnings: Vec<String>,
    /// The sum of the table scans' statistics.
    pub stats: FragmentStats,
    /// The bytes that the data nodes returned for table scans.
    pub transferred_bytes: u64,
}

/// Gives the tables of a query access to the engine, and collects their warnings.
pub(crate) struct QueryScope {
    engine: Arc<Engine>,
    /// `None` if the query needs no warnings about counts of spans.
    control_plane: Option<Arc<ControlPlane>>,
    context: QueryContext,
    /// The runtime of the request. Connections to data nodes must not end up on the busy SQL runtime.
    io_runtime: Handle,
    span: Span,
    pushdown: bool,
    now_ns: i64,
    report: Mutex<QueryReport>,
}

impl QueryScope {
    /// Creates the scope of a query that has been admitted, on the runtime of its request.
    pub(crate) fn new(
        engine: Arc<Engine>,
        control_plane: &Arc<ControlPlane>,
        context: QueryContext,
        query: &SqlQuery,
    ) -> Self {
        Self {
            now_ns: query.fixed_now_ns.unwrap_or(context.now_ms().saturating_mul(NANOS_PER_MS)),
            pushdown: query.pushdown,
            engine,
            control_plane: query.checks_span_counts.then(|| Arc::clone(control_plane)),
            context,
            io_runtime: Handle::current(),
            span: Span::current(),
            report: Mutex::default(),
        }
    }

    /// Calls the engine with the query's context. Dropping the future cancels the call.
    pub(crate) async fn call<T, F>(&self, call: impl FnOnce(Arc<Engine>, QueryContext) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, EngineError>> + Send + 'static,
    {
        let call = call(Arc::clone(&self.engine), self.context.for_subquery()).instrument(self.span.clone());
        let joined = AbortOnDropHandle::new(self.io_runtime.spawn(MeteredFuture::new(call))).await;
        let result = joined.unwrap_or_else(|error| Err(EngineError::Internal(error.to_string())));
        Ok(result.map_err(SqlError::Engine)?)
    }

    /// Warns if counts of the spans in `range` can be wrong. The lookup runs under the query's permit.
    pub(crate) async fn check_span_counts(&self, source: CountSource, range: Period) -> Result<()> {
        let Some(control_plane) = self.control_plane.clone() else { return Ok(()) };
        let lookup = self.call(move |_, context| async move {
            Ok(control_plane.sampling_warning(&context, source, range).await)
        });
        if let Some(warning) = lookup.await? {
            self.warn(warning);
        }
        Ok(())
    }

    pub(crate) fn report_missing(&self, missing: Vec<MissingShard>) {
        let known = &mut self.report.lock().missing;
        known.extend(missing);
        known.sort_unstable();
        known.dedup();
    }

    pub(crate) fn report_calls(&self, calls: &[CallReport]) {
        let mut report = self.report.lock();
        for call in calls {
            report.stats.add(&call.stats);
            report.transferred_bytes += call.bytes;
        }
    }

    pub(crate) fn warn(&self, warning: String) {
        let warnings = &mut self.report.lock().warnings;
        if let Err(position) = warnings.binary_search(&warning) {
            warnings.insert(position, warning);
        }
    }

    pub(crate) fn report(&self) -> QueryReport {
        self.context.warnings().into_iter().for_each(|warning| self.warn(warning));

        let mut report = self.report.lock().clone();
        if report.stats.resolution_ms > 0 {
            report
                .warnings
                .push(format!("{RESOLUTION_NOTICE} {}", format_interval(report.stats.resolution_ms)));
        }
        if report.stats.is_sampled_out {
            report.warnings.push(SAMPLING_NOTICE.to_owned());
        }
        report
    }

    pub(crate) fn context(&self) -> &QueryContext {
        &self.context
    }

    pub(crate) fn pushdown(&self) -> bool {
        self.pushdown
    }

    /// Returns the value of `now()`.
    pub(crate) fn now_ns(&self) -> i64 {
        self.now_ns
    }
}

impl fmt::Debug for QueryScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryScope").field("context", &self.context).finish_non_exhaustive()
    }
}
