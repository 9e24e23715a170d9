//! The operator that reads a stored table.

use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::temporal_conversions::timestamp_ns_to_datetime;
use datafusion::common::stats::Precision;
use datafusion::common::{Statistics, internal_datafusion_err};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use parking_lot::Mutex;
use tricord_fragment::sql::{
    ScanColumn, ScanCondition, SerializedPlan, SqlFragment, StoredTable, StringSet, TableColumn, TableScan,
    ValueTest,
};
use tricord_sql::operators::source_properties;
use tricord_sql::schema::scan_schema;

use super::members::read_members;
use super::remote_rows::{RemoteRows, lazy_stream};
use crate::scope::QueryScope;

/// The distinct values of a join key. They are set when the join has read its build side, unless there are too
/// many.
pub(super) type JoinKeys = Arc<OnceLock<Arc<StringSet>>>;

/// Reads the rows of a table from the data nodes.
#[derive(Clone, Debug)]
pub(crate) struct TableScanExec {
    scan: TableScan,
    /// The columns that a join compares with its keys.
    join_keys: Arc<Mutex<Vec<(ScanColumn, JoinKeys)>>>,
    scope: Arc<QueryScope>,
    rows: Arc<RemoteRows>,
    properties: Arc<PlanProperties>,
}

impl TableScanExec {
    pub(crate) fn new(scan: TableScan, partitions: usize, scope: Arc<QueryScope>) -> Self {
        let properties = source_properties(scan_schema(&scan.columns), partitions);
        Self { scan, join_keys: Arc::default(), scope, rows: Arc::default(), properties }
    }

    pub(super) fn scope(&self) -> &Arc<QueryScope> {
        &self.scope
    }

    /// Returns this scan as partitioned by column `index`, if that is the shard key. A partition consists of
    /// whole shards. This is not DataFusion's hash partitioning, so it is valid only for aggregations. In a
    /// federation, each cluster can have a part of a trace.
    pub(super) fn partitioned_by(&self, index: usize) -> Option<Self> {
        let is_shard_key = self.scan.table == StoredTable::Spans
            && !self.scope.context().has_remote_members()
            && self.scan.columns[index] == ScanColumn::Table(TableColumn::TraceId);
        let key = Arc::new(Column::new(self.schema().field(index).name(), index));
        let partitioning = Partitioning::Hash(vec![key], self.partitions());
        let properties = Arc::new(PlanProperties::clone(&self.properties).with_partitioning(partitioning));
        is_shard_key.then(|| Self { properties, ..self.clone() })
    }

    /// Lets the scan skip the rows whose column `index` is not one of `keys`.
    pub(super) fn restrict_to_keys(&self, index: usize, keys: JoinKeys) {
        self.join_keys.lock().push((self.scan.columns[index].clone(), keys));
    }

    /// Returns the fragment that applies `plan` to this scan, with the join keys that are known by now.
    pub(super) fn fragment(&self, plan: Option<SerializedPlan>) -> SqlFragment {
        let mut scan = self.scan.clone();
        for (column, keys) in self.join_keys.lock().iter() {
            let condition = |keys| ScanCondition { column: column.clone(), test: ValueTest::OneOf(keys) };
            scan.conditions.extend(keys.get().cloned().map(condition));
        }
        SqlFragment { scan, plan, cluster: String::new(), keeps_stored_cluster: false }
    }

    fn with_scan(&self, scan: TableScan, schema: SchemaRef) -> Arc<dyn ExecutionPlan> {
        let scan = Self::new(scan, 1, Arc::clone(&self.scope));
        Arc::new(Self { properties: source_properties(schema, self.partitions()), ..scan })
    }

    fn partitions(&self) -> usize {
        self.properties.partitioning.partition_count()
    }

    /// Guesses the number of rows from the query alone. The planner uses it to choose the smaller side of a join.
    fn estimated_rows(&self) -> usize {
        const ROWS_PER_TRACE: usize = 20;
        const CONDITION_DIVISOR: usize = 10;
        let rows = match self.scan.table {
            StoredTable::Spans => 100_000_000,
            StoredTable::Logs => 200_000_000,
            StoredTable::Samples => 1_000_000_000,
        };
        let trace_id = ScanColumn::Table(TableColumn::TraceId);
        let traces = self.scan.allowed_values(&trace_id).map(StringSet::len).min();
        let filtered = self.scan.conditions.iter().fold(rows, |rows, _| rows / CONDITION_DIVISOR);
        traces.map_or(filtered, |traces| traces * ROWS_PER_TRACE).max(1)
    }
}

/// Returns the statistics of a table with about `rows` rows.
pub(crate) fn estimated_statistics(schema: &SchemaRef, rows: usize) -> Arc<Statistics> {
    Arc::new(Statistics::new_unknown(schema).with_num_rows(Precision::Inexact(rows)))
}

impl DisplayAs for TableScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableScan { table, columns, start_ns, end_ns, conditions, line_substrings, line_members } =
            &self.scan;
        let columns: Vec<String> = columns.iter().map(ToString::to_string).collect();
        write!(f, "TableScanExec: {}, columns=[{}]", table.as_str(), columns.join(", "))?;
        if !line_members.is_empty() {
            write!(f, ", line_members={line_members:?}")?;
        }
        for (name, time_ns, unbounded) in [("from", *start_ns, i64::MIN), ("until", *end_ns, i64::MAX)] {
            if let Some(time) = timestamp_ns_to_datetime(time_ns).filter(|_| time_ns != unbounded) {
                write!(f, ", {name}={time:?}Z")?;
            }
        }
        let mut conditions: Vec<String> = conditions.iter().map(ToString::to_string).collect();
        conditions.extend(line_substrings.iter().map(|text| format!("line contains {text:?} in any case")));
        conditions.extend(self.join_keys.lock().iter().map(|(column, keys)| match keys.get() {
            Some(keys) => format!("{column} in {} join keys", keys.len()),
            None => format!("{column} in join keys"),
        }));
        if conditions.is_empty() { Ok(()) } else { write!(f, ", conditions=[{}]", conditions.join(", ")) }
    }
}

impl ExecutionPlan for TableScanExec {
    tricord_sql::operator_methods!("TableScanExec");

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let scan = self.clone();
        Ok(lazy_stream(self.schema(), async move {
            let (fragment, partition) = (|| Some(scan.fragment(None)), (partition, scan.partitions()));
            let rows = scan.rows.partition(&scan.scope, fragment, scan.schema(), partition).await?;
            rows.ok_or_else(|| internal_datafusion_err!("a data node rejected a table scan"))
        }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.rows.metrics())
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(estimated_statistics(&self.schema(), self.estimated_rows()))
    }

    fn try_swapping_with_projection(
        &self,
        projection: &ProjectionExec,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        if self.scope.pushdown() {
            read_members(projection, &self.scan, |scan, schema| self.with_scan(scan, schema))
        } else {
            Ok(None)
        }
    }
}
