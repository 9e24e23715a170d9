//! Turns a logical plan into operators, and distributes them between the proxy and the data nodes.

mod data_node;
mod guards;
mod join_keys;
mod lineage;
mod members;
mod pushdown;
mod recursion;
mod remote_rows;
mod table_scan;
mod top_groups;

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::ExecutionPlan;

pub(crate) use table_scan::{TableScanExec, estimated_statistics};

/// Returns the operators of an optimized plan.
pub(crate) async fn plan(state: &SessionState, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
    let mut state = Cow::Borrowed(state);
    if top_groups::can_discard_groups(plan)? {
        state.to_mut().config_mut().options_mut().optimizer.enable_topk_aggregation = true;
    }

    guards::add_guards(state.query_planner().create_physical_plan(plan, &*state).await?)
}

/// Returns all physical optimizer rules, in the order in which they run.
pub(crate) fn optimizer_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let mut rules = PhysicalOptimizer::new().rules;
    rules.insert(0, Arc::new(recursion::RecursionRule));
    rules.push(Arc::new(DistributionRule));
    rules
}

/// The last physical optimizer rule, which moves work to the data nodes.
#[derive(Debug)]
struct DistributionRule;

impl PhysicalOptimizerRule for DistributionRule {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        join_keys::pass_keys_to_scans(pushdown::move_to_data_nodes(plan)?)
    }

    fn name(&self) -> &str {
        "distribution"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
