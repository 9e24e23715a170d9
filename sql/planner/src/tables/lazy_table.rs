//! A table provider that calls an async function when its plan is executed, and does no I/O before that.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SendableRecordBatchStream, Statistics,
    StatisticsArgs,
};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tricord_sql::operators::source_properties;

use crate::physical::estimated_statistics;
use crate::scan_future::{ScanFuture, ready_scan};
use crate::scope::QueryScope;

/// Makes a lazy table the build side of a join with a stored table, unless that is restricted to a few traces.
const ESTIMATED_ROWS: usize = 10_000;

/// Batches with the schema of a [`ScanRequest`].
pub(crate) type BatchStream = BoxStream<'static, Result<RecordBatch>>;
type FetchFn = Arc<dyn Fn(ScanRequest) -> BatchStream + Send + Sync>;

/// The columns and rows that a query needs from a [`LazyTable`].
#[derive(Clone)]
pub(crate) struct ScanRequest {
    pub(crate) scope: Arc<QueryScope>,
    /// The schema after the projection.
    pub(crate) schema: SchemaRef,
    /// The indexes of the needed columns in the table's schema.
    pub(crate) projection: Arc<[usize]>,
    /// Conjuncts that the query applies to the rows afterwards. Empty without [`LazyTable::with_filters`].
    pub(crate) filters: Arc<[Expr]>,
}

/// A table with one partition, whose batches come from an async function.
pub(crate) struct LazyTable {
    scope: Arc<QueryScope>,
    schema: SchemaRef,
    fetch: FetchFn,
    uses_filters: bool,
}

impl LazyTable {
    /// Creates a table that calls `fetch` for each execution of a scan.
    pub(crate) fn new<F>(
        scope: &Arc<QueryScope>,
        schema: SchemaRef,
        fetch: impl Fn(ScanRequest) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<BatchStream>> + Send + 'static,
    {
        let fetch: FetchFn = Arc::new(move |request: ScanRequest| -> BatchStream {
            stream::once(fetch(request)).try_flatten().boxed()
        });
        Self { scope: Arc::clone(scope), schema, fetch, uses_filters: false }
    }

    /// Passes the query's filters to the function, unless pushdown is disabled.
    pub(crate) fn with_filters(self) -> Self {
        Self { uses_filters: self.scope.pushdown(), ..self }
    }

    fn plan_scan(&self, projection: Option<&[usize]>, filters: &[Expr]) -> Result<Arc<dyn ExecutionPlan>> {
        let projection: Arc<[usize]> = match projection {
            Some(projection) => projection.into(),
            None => (0..self.schema.fields().len()).collect(),
        };
        let schema = Arc::new(self.schema.project(&projection)?);
        let scope = Arc::clone(&self.scope);
        let properties = source_properties(Arc::clone(&schema), 1);
        let request = ScanRequest { scope, schema, projection, filters: filters.into() };
        Ok(Arc::new(LazyScanExec { request, fetch: Arc::clone(&self.fetch), properties }))
    }
}

impl fmt::Debug for LazyTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyTable").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl TableProvider for LazyTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn scan<'a, 'b, 'c, 'd, 'future>(
        &'a self,
        _state: &'b dyn Session,
        projection: Option<&'c [usize]>,
        filters: &'d [Expr],
        _limit: Option<usize>,
    ) -> ScanFuture<'future>
    where
        'a: 'future,
        'b: 'future,
        'c: 'future,
        'd: 'future,
    {
        ready_scan(self.plan_scan(projection, filters))
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = if self.uses_filters {
            TableProviderFilterPushDown::Inexact
        } else {
            TableProviderFilterPushDown::Unsupported
        };
        Ok(vec![support; filters.len()])
    }
}

/// The operator that reads a [`LazyTable`].
struct LazyScanExec {
    request: ScanRequest,
    fetch: FetchFn,
    properties: Arc<PlanProperties>,
}

impl fmt::Debug for LazyScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_as(DisplayFormatType::Default, f)
    }
}

impl DisplayAs for LazyScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<&str> =
            self.request.schema.fields().iter().map(|field| field.name().as_str()).collect();
        write!(f, "{}: columns=[{}]", self.name(), columns.join(", "))
    }
}

impl ExecutionPlan for LazyScanExec {
    tricord_sql::operator_methods!("LazyScanExec");

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let batches = (self.fetch)(self.request.clone());
        Ok(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(estimated_statistics(&self.schema(), ESTIMATED_ROWS))
    }
}
