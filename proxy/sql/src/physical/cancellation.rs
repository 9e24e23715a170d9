//! Stops the joins of a cancelled query.
//!
//! Aborting a task takes effect when it next yields, and DataFusion yields only where it reads a table. A join
//! can compare billions of pairs of rows between two reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::exec_err;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, Operator, Volatility, create_udf};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder,
};

use super::data_node::DataNodeExec;

/// Sets a flag when it is dropped.
#[derive(Default)]
pub(crate) struct CancelOnDrop(Arc<AtomicBool>);

impl CancelOnDrop {
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Makes the joins in the proxy yield while they return rows, and check `is_cancelled` while they reject rows.
pub(super) fn make_joins_cancellable(
    plan: Arc<dyn ExecutionPlan>,
    is_cancelled: &Arc<AtomicBool>,
) -> Result<Arc<dyn ExecutionPlan>> {
    if plan.is::<DataNodeExec>() {
        return Ok(plan);
    }
    let plan = plan
        .map_children(|child| make_joins_cancellable(child, is_cancelled).map(Transformed::yes))
        .data()?;
    let checked = |filter: Option<&JoinFilter>| filter.map(|filter| with_check(filter, is_cancelled));
    let join = if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        join.builder().with_filter(checked(join.filter())).build_exec()?
    } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(checked(join.filter())).build()?)
    } else if plan.is::<CrossJoinExec>() {
        plan
    } else {
        return Ok(plan);
    };
    Ok(Arc::new(CooperativeExec::new(join)))
}

/// Returns a filter that fails after cancellation.
fn with_check(filter: &JoinFilter, is_cancelled: &Arc<AtomicBool>) -> JoinFilter {
    let is_cancelled = Arc::clone(is_cancelled);
    let check = move |_: &[ColumnarValue]| match is_cancelled.load(Ordering::Relaxed) {
        true => exec_err!("the query was cancelled"),
        false => Ok(ColumnarValue::Scalar(true.into())),
    };
    let check =
        create_udf("is_running", Vec::new(), DataType::Boolean, Volatility::Volatile, Arc::new(check));
    let field = Arc::new(Field::new(check.name(), DataType::Boolean, false));
    let check = ScalarFunctionExpr::new("is_running", Arc::new(check), Vec::new(), field, Arc::default());
    let expr = BinaryExpr::new(Arc::new(check), Operator::And, Arc::clone(filter.expression()));
    JoinFilter::new(Arc::new(expr), filter.column_indices().to_vec(), Arc::clone(filter.schema()))
}
