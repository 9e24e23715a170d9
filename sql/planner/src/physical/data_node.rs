//! The operator that runs its input on the data nodes.

use std::fmt;
use std::sync::Arc;

use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};
use tricord_fragment::sql::SqlFragment;
use tricord_sql::codec::encode_plan;
use tricord_sql::operators::source_properties;

use super::remote_rows::{RemoteRows, lazy_stream};
use super::table_scan::TableScanExec;

/// Sends a plan with one table scan to the data nodes, and returns their output in no particular order.
///
/// If a node cannot run the plan, for example during an upgrade, the proxy runs it on the rows of the scan.
#[derive(Clone, Debug)]
pub(super) struct DataNodeExec {
    input: Arc<dyn ExecutionPlan>,
    /// The leaf of `input`.
    scan: TableScanExec,
    rows: Arc<RemoteRows>,
    properties: Arc<PlanProperties>,
}

impl DataNodeExec {
    pub(super) fn new(input: Arc<dyn ExecutionPlan>, scan: TableScanExec) -> Self {
        // The operators above may rely on columns that a filter has made constant.
        let mut columns = input.equivalence_properties().clone();
        columns.clear_orderings();
        columns.clear_per_partition_constants();
        let source = source_properties(input.schema(), input.output_partitioning().partition_count());
        let properties = Arc::new(PlanProperties::clone(&source).with_eq_properties(columns));
        Self { input, scan, rows: Arc::default(), properties }
    }

    fn fragment(&self, context: &TaskContext) -> Option<SqlFragment> {
        let plan = encode_plan(Arc::clone(&self.input), context.session_config().options());
        let plan = plan.inspect_err(|error| tracing::debug!(%error, "cannot encode a SQL plan")).ok()?;
        Some(self.scan.fragment(Some(plan)))
    }
}

impl DisplayAs for DataNodeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataNodeExec: the operators below run on the data nodes")
    }
}

impl ExecutionPlan for DataNodeExec {
    tricord_sql::operator_methods!("DataNodeExec", input);

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let exec = self.clone();
        Ok(lazy_stream(self.schema(), async move {
            let partitions = (partition, exec.properties.partitioning.partition_count());
            match exec
                .rows
                .partition(exec.scan.scope(), || exec.fragment(&context), exec.schema(), partitions)
                .await?
            {
                Some(rows) => Ok(rows),
                None => exec.input.execute(partition, context),
            }
        }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.rows.metrics())
    }
}
