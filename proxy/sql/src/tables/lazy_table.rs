//! A table provider that calls an async function when its plan is executed, and does no I/O before that.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, SendableRecordBatchStream};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use crate::scope::QueryScope;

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

    fn plan_scan(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection: Arc<[usize]> = match projection {
            Some(projection) => projection.into(),
            None => (0..self.schema.fields().len()).collect(),
        };
        let schema = Arc::new(self.schema.project(&projection)?);
        let scope = Arc::clone(&self.scope);
        let request = ScanRequest { scope, schema: Arc::clone(&schema), projection, filters: filters.into() };
        let partition: Arc<dyn PartitionStream> =
            Arc::new(LazyPartition { request, fetch: Arc::clone(&self.fetch) });
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![partition], None, [], false, limit)?))
    }
}

impl fmt::Debug for LazyTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyTable").field("schema", &self.schema).finish_non_exhaustive()
    }
}

#[async_trait]
impl TableProvider for LazyTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.plan_scan(projection, filters, limit)
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = match self.uses_filters {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(vec![support; filters.len()])
    }
}

struct LazyPartition {
    request: ScanRequest,
    fetch: FetchFn,
}

impl fmt::Debug for LazyPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyPartition").field("filters", &self.request.filters).finish_non_exhaustive()
    }
}

impl PartitionStream for LazyPartition {
    fn schema(&self) -> &SchemaRef {
        &self.request.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = (self.fetch)(self.request.clone());
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.request.schema), batches))
    }
}
