//! Keeps filters above an aggregation that returns a row even without input.
//!
//! DataFusion moves a condition that has no columns below any aggregation. If it is false, a row with the count 0 remains.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};

/// Returns DataFusion's logical optimizer rules, with the corrected filter pushdown.
pub(crate) fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let corrected = Arc::new(FilterPushdownRule(PushDownFilter::new()));
    let mut rules = Optimizer::new().rules;
    for rule in rules.iter_mut().filter(|rule| rule.name() == corrected.name()) {
        *rule = corrected.clone();
    }
    rules
}

#[derive(Debug)]
struct FilterPushdownRule(PushDownFilter);

impl OptimizerRule for FilterPushdownRule {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if may_have_total(&plan) { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

fn may_have_total(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => may_have_total(&filter.input),
        LogicalPlan::Aggregate(aggregate) => {
            aggregate.group_expr.iter().all(|key| matches!(key, Expr::GroupingSet(_)))
        }
        _ => false,
    }
}
