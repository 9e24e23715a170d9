//! Limits recursive queries, and finds the join keys that are valid for all of their iterations.
//!
//! DataFusion runs the recursive term again for each iteration. A scan of a stored table keeps its first response,
//! so the data nodes are called only once, and may skip only rows that no later iteration needs.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, Statistics, resources_err};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::work_table::WorkTableExec;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
};
use futures::StreamExt;
use tricord_sql::operators::{column_index, input_column};

use super::table_scan::estimated_statistics;

const MAX_ITERATIONS: usize = 20_000;
const MAX_ROWS: usize = 10_000_000;

/// The first physical optimizer rule, which puts an [`IterationExec`] above each work table.
#[derive(Debug)]
pub(super) struct RecursionRule;

impl PhysicalOptimizerRule for RecursionRule {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let wrap = |input: Arc<dyn ExecutionPlan>| {
            if !input.is::<WorkTableExec>() {
                return Ok(Transformed::no(input));
            }
            let properties = Arc::clone(input.properties());
            let exec = IterationExec { input, iterations: Arc::default(), rows: Arc::default(), properties };
            Ok(Transformed::yes(Arc::new(exec) as Arc<dyn ExecutionPlan>))
        };
        plan.transform_up(wrap).data()
    }

    fn name(&self) -> &str {
        "recursion_limits"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Passes on the rows of the previous iteration, and counts them.
#[derive(Clone, Debug)]
struct IterationExec {
    input: Arc<dyn ExecutionPlan>,
    iterations: Arc<AtomicUsize>,
    rows: Arc<AtomicUsize>,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for IterationExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IterationExec")
    }
}

impl ExecutionPlan for IterationExec {
    tricord_sql::operator_methods!("IterationExec", input);

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if self.iterations.fetch_add(1, Ordering::Relaxed) >= MAX_ITERATIONS {
            return resources_err!(
                "a recursive query has more than {MAX_ITERATIONS} iterations; check that it ends"
            );
        }

        let rows = Arc::clone(&self.rows);
        let batches = self.input.execute(partition, context)?.map(move |batch| -> Result<RecordBatch> {
            let batch = batch?;
            if rows.fetch_add(batch.num_rows(), Ordering::Relaxed) + batch.num_rows() > MAX_ROWS {
                return resources_err!("a recursive query has more than {MAX_ROWS} rows; check that it ends");
            }
            Ok(batch)
        });
        Ok(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }

    /// Makes the previous iteration the build side of its joins.
    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(estimated_statistics(&self.schema(), 1))
    }
}

/// Returns whether column `index` of `build`, a part of the recursive `query`, has no values in later iterations
/// that it lacks in the first. This holds for the trace ID in a walk over spans.
pub(super) fn keeps_values(query: &dyn ExecutionPlan, build: &dyn ExecutionPlan, index: usize) -> bool {
    let Some(name) = work_table_column(build, index) else { return false };
    let term = query.children().pop().zip(query.schema().index_of(&name).ok());
    term.and_then(|(term, index)| work_table_column(term.as_ref(), index)) == Some(name)
}

/// Returns the name of the work table's column that column `index` of `plan` is equal to, unless it is NULL.
fn work_table_column(plan: &dyn ExecutionPlan, index: usize) -> Option<String> {
    if plan.is::<IterationExec>() {
        return plan.schema().fields().get(index).map(|field| field.name().clone());
    }
    let Some(join) = plan.downcast_ref::<HashJoinExec>() else {
        let keeps_columns = plan.is::<CoalescePartitionsExec>() || plan.is::<RepartitionExec>();
        let index = if keeps_columns { index } else { input_column(plan, index)? };
        return work_table_column(plan.children().pop()?.as_ref(), index);
    };
    if !matches!(join.join_type(), JoinType::Inner | JoinType::Left) {
        return None;
    }

    let index = join.projection.as_ref().map_or(Some(index), |columns| columns.get(index).copied())?;
    let build_index = match index.checked_sub(join.left().schema().fields().len()) {
        None => index,
        Some(probe_index) => {
            column_index(&join.on().iter().find(|(_, probe)| column_index(probe) == Some(probe_index))?.0)?
        }
    };
    work_table_column(join.left().as_ref(), build_index)
}
