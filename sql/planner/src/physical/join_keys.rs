//! Passes the keys of a join's build side to the scan on its probe side.
//!
//! A hash join reads all of its build side first. If the other side compares a text column of a stored table,
//! its scan receives the distinct keys as a condition. A join of a few traces with their logs therefore reads
//! only the log blocks that contain those trace IDs.

use std::fmt;
use std::sync::Arc;
use std::task::{Poll, ready};

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, NullEquality};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, stream};
use tricord_fragment::sql::StringSet;
use tricord_sql::operators::column_index;
use tricord_sql::schema::TEXT;

use super::data_node::DataNodeExec;
use super::lineage::source_column;
use super::recursion::keeps_values;
use super::table_scan::JoinKeys;

/// If the distinct keys are larger than this, which is about 100,000 trace IDs, the scan returns all rows.
const MAX_KEY_BYTES: usize = 4 << 20;
/// The size that is charged per key in addition to its text.
const KEY_OVERHEAD_BYTES: usize = 10;

/// Connects each hash join in the proxy with the scans that can use its keys.
pub(super) fn pass_keys_to_scans(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    connect_joins(plan, &[])
}

/// `recursions` has the recursive queries that run `plan` in each iteration.
fn connect_joins(
    plan: Arc<dyn ExecutionPlan>,
    recursions: &[&dyn ExecutionPlan],
) -> Result<Arc<dyn ExecutionPlan>> {
    let connect = |node: Arc<dyn ExecutionPlan>| {
        if node.is::<DataNodeExec>() {
            return Ok(Transformed::new(node, false, TreeNodeRecursion::Jump));
        }
        if let Some(query) = node.downcast_ref::<RecursiveQueryExec>() {
            let enclosing = [recursions, &[node.as_ref()]].concat();
            let first = connect_joins(Arc::clone(query.static_term()), recursions)?;
            let repeated = connect_joins(Arc::clone(query.recursive_term()), &enclosing)?;
            let node = replace_children_if_necessary(Arc::clone(&node), vec![first, repeated])?;
            return Ok(Transformed::new(node, true, TreeNodeRecursion::Jump));
        }
        let Some(join) = node.downcast_ref::<HashJoinExec>().filter(|join| needs_only_matches(join)) else {
            return Ok(Transformed::no(node));
        };
        let (mut build, probe) = (Arc::clone(join.left()), Arc::clone(join.right()));
        for (build_key, probe_key) in join.on() {
            let is_complete = match recursions {
                [] => true,
                [query] => column_index(build_key)
                    .is_some_and(|index| keeps_values(*query, join.left().as_ref(), index)),
                _ => false,
            };
            if let Some((scan, column)) =
                column_index(probe_key).and_then(|index| source_column(probe.as_ref(), index))
                && is_complete
                && scan.scope().pushdown()
                && *scan.schema().field(column).data_type() == TEXT
            {
                let (keys, properties) = (JoinKeys::default(), Arc::clone(build.properties()));
                scan.restrict_to_keys(column, Arc::clone(&keys));
                build = Arc::new(JoinKeyExec { input: build, key: Arc::clone(build_key), keys, properties });
            }
        }
        replace_children_if_necessary(node, vec![build, probe]).map(Transformed::yes)
    };
    plan.transform_down(connect).data()
}

/// Returns whether a join ignores the rows of its probe side whose key is not on its build side.
fn needs_only_matches(join: &HashJoinExec) -> bool {
    use JoinType as J;
    matches!(join.join_type(), J::Inner | J::Left | J::LeftSemi | J::LeftAnti | J::LeftMark | J::RightSemi)
        && *join.partition_mode() == PartitionMode::CollectLeft
        && join.null_equality() == NullEquality::NullEqualsNothing
        && !join.null_aware
}

/// Passes on the single partition of a join's build side, and collects the values of one key.
#[derive(Clone, Debug)]
struct JoinKeyExec {
    input: Arc<dyn ExecutionPlan>,
    key: Arc<dyn PhysicalExpr>,
    keys: JoinKeys,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for JoinKeyExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinKeyExec: sends {} to the scan of the other side", self.key)
    }
}

impl ExecutionPlan for JoinKeyExec {
    tricord_sql::operator_methods!("JoinKeyExec", input);

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (exec, mut input) = (self.clone(), self.input.execute(partition, context)?);
        let mut collected = Some(KeyCollector::default());
        let batches = stream::poll_fn(move |task| {
            let batch = ready!(input.poll_next_unpin(task));
            collected = match (&batch, collected.take()) {
                (Some(Ok(batch)), Some(collector)) => collector.add(&exec.key, batch),
                (None, Some(collector)) => {
                    exec.keys.get_or_init(|| Arc::new(collector.keys));
                    None
                }
                _ => None,
            };
            Poll::Ready(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

#[derive(Default)]
struct KeyCollector {
    keys: StringSet,
    bytes: usize,
}

impl KeyCollector {
    /// Adds the keys of a batch. Returns `None` if there are too many, or if they cannot be computed.
    fn add(mut self, key: &Arc<dyn PhysicalExpr>, batch: &RecordBatch) -> Option<Self> {
        let values = key.evaluate(batch).ok()?.into_array(batch.num_rows()).ok()?;
        for value in values.as_string_view_opt()?.iter().flatten() {
            if !self.keys.contains(value) {
                self.bytes = Some(self.bytes + value.len() + KEY_OVERHEAD_BYTES)
                    .filter(|sum| *sum <= MAX_KEY_BYTES)?;
                self.keys.insert(value.to_owned());
            }
        }
        Some(self)
    }
}
