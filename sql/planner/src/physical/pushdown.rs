//! Decides which operators run on the data nodes.
//!
//! An operator can move if it gives the right result for any split of its input into partitions. The planner
//! has already split aggregations and limits into such a part and one that combines the partitions.

use std::sync::Arc;

use datafusion::common::JoinType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::datasource::source::DataSourceExec;
use datafusion::error::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use super::data_node::DataNodeExec;
use super::lineage::source_column;
use super::table_scan::TableScanExec;

/// The maximum size of a table that is sent to the data nodes for a join.
const MAX_BROADCAST_BYTES: usize = 4 << 20;
/// Deeper expressions and longer chains of operators stay in the proxy, whose SQL threads have larger stacks.
const MAX_PUSHED_DEPTH: usize = 24;
/// A larger top-k sort stays in the proxy, where each row is sorted only once.
const MAX_PUSHED_TOP_K: usize = 100_000;

/// Puts the operators above each table scan below a [`DataNodeExec`].
pub(super) fn move_to_data_nodes(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let cut = |node: Arc<dyn ExecutionPlan>| {
        let top_k = is_top_k(node.as_ref()).then(|| aggregate_within_shards(&node)).transpose()?.flatten();
        let node = top_k.filter(|plan| fragment_scan(plan.as_ref()).is_some()).unwrap_or(node);
        let Some(scan) = fragment_scan(node.as_ref()).filter(|scan| scan.scope().pushdown()) else {
            return Ok(Transformed::no(node));
        };
        let mut remote: Arc<dyn ExecutionPlan> = Arc::new(DataNodeExec::new(Arc::clone(&node), scan.clone()));
        if node.is::<SortExec>() {
            // A partition of the proxy receives the sorted rows of many shards, so it sorts them again.
            remote = replace_children_if_necessary(node, vec![remote])?.reset_state()?;
        }
        Ok(Transformed::new(remote, true, TreeNodeRecursion::Jump))
    };
    plan.transform_down(cut).data()
}

/// Returns the table scan of `plan` if the data nodes can run all of the plan.
fn fragment_scan(plan: &dyn ExecutionPlan) -> Option<&TableScanExec> {
    let ends_fragment = has_mode(plan, AggregateMode::Partial) || is_top_k(plan);
    let mut node = if ends_fragment && is_shallow(plan) { plan.children().pop()?.as_ref() } else { plan };
    let mut has_join = false;
    for _ in 0..MAX_PUSHED_DEPTH {
        if let Some(scan) = node.downcast_ref::<TableScanExec>() {
            // The members of a federation do not accept plans with embedded tables.
            return (!has_join || !scan.scope().context().has_remote_members()).then_some(scan);
        }
        has_join |= node.is::<HashJoinExec>();
        let is_movable = is_row_operator(node)
            || node.is::<LocalLimitExec>()
            || has_mode(node, AggregateMode::SinglePartitioned)
            || node.downcast_ref::<HashJoinExec>().is_some_and(is_broadcast_join);
        // The last input of a join is its probe side.
        node = node.children().pop().filter(|_| is_movable && is_shallow(node))?.as_ref();
    }
    None
}

/// Rewrites a top-k sort of groups that each lie within one shard, such as the slowest traces, so that the data
/// nodes compute the complete aggregates and return only the first groups.
fn aggregate_within_shards(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(input) = plan.children().pop() else { return Ok(None) };
    let input = if is_row_operator(input.as_ref()) {
        aggregate_within_shards(input)?
    } else {
        let Some((partial, scan)) = shard_local_phase(input.as_ref()) else { return Ok(None) };
        let rows = Arc::clone(partial.input()).transform_up(|node| {
            if node.is::<TableScanExec>() {
                Ok(Transformed::yes(Arc::new(scan.clone()) as Arc<dyn ExecutionPlan>))
            } else {
                Ok(Transformed::no(node))
            }
        })?;
        Some(Arc::new(AggregateExec::try_new(
            AggregateMode::SinglePartitioned,
            partial.group_expr().clone(),
            partial.aggr_expr().to_vec(),
            partial.filter_expr().to_vec(),
            rows.data,
            partial.input_schema(),
        )?) as Arc<dyn ExecutionPlan>)
    };
    input.map(|input| replace_children_if_necessary(Arc::clone(plan), vec![input])).transpose()
}

/// Returns the partial phase of a final aggregation and its partitioned scan, if it groups by the shard key.
fn shard_local_phase(plan: &dyn ExecutionPlan) -> Option<(&AggregateExec, TableScanExec)> {
    let exchange = plan.children().pop().filter(|_| has_mode(plan, AggregateMode::FinalPartitioned))?;
    let partial = exchange.downcast_ref::<RepartitionExec>()?.input().downcast_ref::<AggregateExec>()?;
    let mut groups = (0..partial.group_expr().expr().len()).filter_map(|group| source_column(plan, group));
    let scan = groups.find_map(|(scan, column)| scan.partitioned_by(column))?;
    scan.scope().pushdown().then_some((partial, scan))
}

fn has_mode(plan: &dyn ExecutionPlan, mode: AggregateMode) -> bool {
    plan.downcast_ref::<AggregateExec>().is_some_and(|aggregate| *aggregate.mode() == mode)
}

fn is_top_k(plan: &dyn ExecutionPlan) -> bool {
    let sort = plan.downcast_ref::<SortExec>().filter(|sort| sort.preserve_partitioning());
    sort.and_then(SortExec::fetch).is_some_and(|rows| rows <= MAX_PUSHED_TOP_K)
}

fn is_row_operator(plan: &dyn ExecutionPlan) -> bool {
    plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<CooperativeExec>()
}

/// Returns whether a join's build side is a small table whose unmatched rows are not part of the result. Only
/// the proxy could know that a row has no match on any shard.
fn is_broadcast_join(join: &HashJoinExec) -> bool {
    matches!(join.join_type(), JoinType::Inner | JoinType::Right | JoinType::RightSemi | JoinType::RightAnti)
        && *join.partition_mode() == PartitionMode::CollectLeft
        && !join.null_aware
        && is_small_table(join.left().as_ref())
}

fn is_small_table(plan: &dyn ExecutionPlan) -> bool {
    let Some(source) = plan.downcast_ref::<DataSourceExec>() else {
        return is_row_operator(plan) && is_shallow(plan) && is_small_table(plan.children()[0].as_ref());
    };
    source.data_source().downcast_ref::<MemorySourceConfig>().is_some_and(|table| {
        table.partitions().iter().flatten().map(|batch| batch.get_array_memory_size()).sum::<usize>()
            <= MAX_BROADCAST_BYTES
    })
}

fn is_shallow(plan: &dyn ExecutionPlan) -> bool {
    fn depth(expr: &Arc<dyn PhysicalExpr>) -> usize {
        1 + expr.children().into_iter().map(depth).max().unwrap_or(0)
    }
    let mut max_depth = 0;
    let visited = plan.apply_expressions(&mut |expr| {
        max_depth = max_depth.max(depth(expr));
        Ok(TreeNodeRecursion::Continue)
    });
    visited.is_ok() && max_depth <= MAX_PUSHED_DEPTH
}
