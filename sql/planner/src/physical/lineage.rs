//! Traces a column of a plan back to the table scan that produces it.

use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use tricord_sql::operators::{column_index, input_column};

use super::data_node::DataNodeExec;
use super::table_scan::TableScanExec;

/// Returns the scan and its column from which column `index` of `plan` comes, if removing rows by that column
/// from the scan only removes the corresponding rows from `plan`.
pub(super) fn source_column(plan: &dyn ExecutionPlan, index: usize) -> Option<(&TableScanExec, usize)> {
    if let Some(scan) = plan.downcast_ref::<TableScanExec>() {
        return Some((scan, index));
    }
    let index = if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = Some(aggregate.group_expr()).filter(|groups| groups.is_single())?;
        column_index(&groups.expr().get(index)?.0).filter(|_| aggregate.limit_options().is_none())?
    } else if plan.is::<DataNodeExec>() || plan.is::<RepartitionExec>() || plan.is::<CoalescePartitionsExec>()
    {
        index
    } else {
        input_column(plan, index)?
    };
    source_column(plan.children().pop().filter(|_| plan.fetch().is_none())?.as_ref(), index)
}
