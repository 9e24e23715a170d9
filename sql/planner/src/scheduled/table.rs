//! The read-only schema `scheduled`, whose tables are the stored results of jobs.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::{ArrayRef, TimestampNanosecondArray, new_null_array};
use datafusion::arrow::compute::{can_cast_types, cast};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::{SchemaProvider, Session, TableProvider};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::prelude::SessionContext;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use tokio::sync::OnceCell;
use tricord_engine::Error;
use tricord_engine::journal::Journal;
use tricord_engine::scheduled_jobs::{JobInfo, PeriodResult};
use tricord_sql::schema::{NANOS_PER_MS, timestamp_array, timestamp_type};

use super::result::{read_batches, read_schema};
use crate::predicates::time_range;
use crate::scan_future::{ScanFuture, ready_scan};
use crate::scope::QueryScope;

/// The columns that precede the query's columns in every table.
pub(crate) const PERIOD_COLUMNS: [&str; 2] = ["period_start", "period_end"];
/// The journal stream with the results of a table.
pub(crate) const ROWS_STREAM: &str = "rows";
const TABLE_ID_PREFIX: &str = "table:";
/// The approximate size and the maximum number of the periods that one read fetches.
const PAGE_BYTES: usize = 8 << 20;
const MAX_PAGE_PERIODS: usize = 1024;

/// Adds the schema to a session. Its tables are loaded on first use.
pub(crate) fn register(session: &SessionContext, scope: &Arc<QueryScope>) -> Result<()> {
    ScheduledSchema { scope: Arc::clone(scope), jobs: OnceCell::new() }.register(session)
}

/// Loads the tables, so that `information_schema` lists them.
pub(crate) async fn list_tables(session: &SessionContext, scope: &Arc<QueryScope>) -> Result<()> {
    let schema = ScheduledSchema { scope: Arc::clone(scope), jobs: OnceCell::new() };
    schema.load_jobs().await?;
    schema.register(session)
}

struct ScheduledSchema {
    scope: Arc<QueryScope>,
    jobs: OnceCell<Vec<JobInfo>>,
}

impl ScheduledSchema {
    fn register(self, session: &SessionContext) -> Result<()> {
        let catalog = session.catalog("tricord");
        let catalog =
            catalog.ok_or_else(|| DataFusionError::Internal("the session has no catalog".to_owned()))?;
        catalog.register_schema("scheduled", Arc::new(self)).map(drop)
    }

    async fn load_jobs(&self) -> Result<&Vec<JobInfo>> {
        if let Some(jobs) = self.jobs.get() {
            return Ok(jobs);
        }
        let jobs =
            self.scope.call(|engine, context| async move { JobInfo::list(&engine, &context).await }).await?;
        Ok(self.jobs.get_or_init(|| std::future::ready(jobs)).await)
    }
}

impl fmt::Debug for ScheduledSchema {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ScheduledSchema")
    }
}

#[async_trait]
impl SchemaProvider for ScheduledSchema {
    fn table_names(&self) -> Vec<String> {
        let jobs = self.jobs.get().into_iter().flatten();
        jobs.filter_map(|job| job.id.strip_prefix(TABLE_ID_PREFIX)).map(str::to_owned).collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let id = format!("{TABLE_ID_PREFIX}{name}");
        let Some(job) = self.load_jobs().await?.iter().find(|job| job.id == id) else { return Ok(None) };
        let mut fields =
            Vec::from(PERIOD_COLUMNS.map(|name| Arc::new(Field::new(name, timestamp_type(), true))));
        fields.extend(read_schema(job.columns.clone()).map_err(execution_error)?.fields().iter().cloned());
        let table: Arc<dyn TableProvider> = Arc::new(ScheduledTable {
            scope: Arc::clone(&self.scope),
            job: job.clone(),
            schema: Arc::new(Schema::new(fields)),
            starts_ms: 0..i64::MAX,
        });
        Ok(Some(table))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.table_names().iter().any(|known| known == name)
    }
}

/// The periods of a table that start within `starts_ms`.
#[derive(Clone)]
struct ScheduledTable {
    scope: Arc<QueryScope>,
    job: JobInfo,
    schema: SchemaRef,
    starts_ms: Range<i64>,
}

impl ScheduledTable {
    /// Returns the time at or before which a period must end to have expired.
    fn cutoff_ms(&self) -> i64 {
        (self.scope.now_ns() / NANOS_PER_MS).saturating_sub(self.job.retention_ms)
    }

    fn plan_scan(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let [(min_start_ms, max_start_ms), (min_end_ms, max_end_ms)] = PERIOD_COLUMNS.map(|name| {
            let (min_ns, max_ns) = time_range(filters, &[name]);
            (min_ns.div_euclid(NANOS_PER_MS), max_ns.div_euclid(NANOS_PER_MS))
        });
        let first_ms = min_end_ms.max(self.cutoff_ms()).saturating_sub(self.job.max_interval_ms);
        let starts_ms = first_ms.max(min_start_ms)..max_start_ms.min(max_end_ms) + 1;
        let partition: Arc<dyn PartitionStream> = Arc::new(Self { starts_ms, ..self.clone() });
        let (schema, ordering) = (Arc::clone(&self.schema), None::<LexOrdering>);
        Ok(Arc::new(StreamingTableExec::try_new(
            schema,
            vec![partition],
            projection,
            ordering,
            false,
            limit,
        )?))
    }

    /// Converts stored rows to the table's current columns. A value is NULL if its period does not have the
    /// column or it cannot be cast to the column's type.
    fn adapt_batch(&self, period_ms: [i64; 2], stored: &RecordBatch) -> Result<RecordBatch> {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for time_ms in period_ms {
            let times = TimestampNanosecondArray::from_value(time_ms * NANOS_PER_MS, stored.num_rows());
            columns.push(Arc::new(timestamp_array(times)));
        }
        for field in self.schema.fields().iter().skip(PERIOD_COLUMNS.len()) {
            columns.push(match stored.column_by_name(field.name()) {
                Some(column) if can_cast_types(column.data_type(), field.data_type()) => {
                    cast(column, field.data_type())?
                }
                _ => new_null_array(field.data_type(), stored.num_rows()),
            });
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }
}

impl fmt::Debug for ScheduledTable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ScheduledTable({})", self.job.id)
    }
}

impl TableProvider for ScheduledTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    fn scan<'a, 'b, 'c, 'd, 'future>(
        &'a self,
        _state: &'b dyn Session,
        projection: Option<&'c [usize]>,
        filters: &'d [Expr],
        limit: Option<usize>,
    ) -> ScanFuture<'future>
    where
        'a: 'future,
        'b: 'future,
        'c: 'future,
        'd: 'future,
    {
        ready_scan(self.plan_scan(projection, filters, limit))
    }
}

impl PartitionStream for ScheduledTable {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let reader = TableReader {
            table: self.clone(),
            page: VecDeque::new(),
            page_limit: 4,
            current: None,
            memory: MemoryConsumer::new("ScheduledTable").register(context.memory_pool()),
        };
        let batches = futures::stream::try_unfold(reader, TableReader::next_batch);
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches))
    }
}

/// Reads the periods of a table in order, one page at a time.
struct TableReader {
    /// `table.starts_ms` is the range that has not been fetched yet.
    table: ScheduledTable,
    page: VecDeque<PeriodResult>,
    page_limit: u32,
    /// The start and end of the current period, and its remaining rows.
    current: Option<([i64; 2], ParquetRecordBatchReader)>,
    memory: MemoryReservation,
}

impl TableReader {
    async fn next_batch(mut self) -> Result<Option<(RecordBatch, Self)>> {
        loop {
            if let Some((period_ms, batches)) = &mut self.current
                && let Some(stored) = batches.next()
            {
                let batch = self.table.adapt_batch(*period_ms, &stored?)?;
                return Ok(Some((batch, self)));
            }
            self.current = None;
            if self.page.is_empty() {
                self.fetch_page().await?;
            }
            let Some(PeriodResult { start_ms, end_ms, payload }) = self.page.pop_front() else {
                return Ok(None);
            };
            if end_ms > self.table.cutoff_ms() {
                self.current = Some(([start_ms, end_ms], read_batches(payload).map_err(execution_error)?));
            }
        }
    }

    async fn fetch_page(&mut self) -> Result<()> {
        let (id, range_ms, limit) =
            (self.table.job.id.clone(), self.table.starts_ms.clone(), self.page_limit);
        let scope = Arc::clone(&self.table.scope);
        let read = scope.call(move |engine, context| async move {
            let journal = Journal::new(&engine, &context, &id)?;
            let entries = journal.read(ROWS_STREAM, range_ms, limit).await?;
            entries.into_iter().map(PeriodResult::from_entry).collect::<Result<VecDeque<_>, Error>>()
        });
        self.page = read.await?;
        let Some(last) = self.page.back() else { return Ok(()) };
        self.table.starts_ms.start = last.start_ms + 1;
        let bytes: usize = self.page.iter().map(|period| period.payload.len()).sum();
        self.page_limit = (PAGE_BYTES * self.page.len() / bytes.max(1)).clamp(1, MAX_PAGE_PERIODS) as u32;
        self.memory.try_resize(bytes)
    }
}

fn execution_error(error: Error) -> DataFusionError {
    DataFusionError::Execution(error.to_string())
}
