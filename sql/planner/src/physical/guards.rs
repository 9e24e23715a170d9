//! Adds checks to a plan: joins stop when their query is cancelled, scalar subqueries have a size limit, and
//! operators that repeat values charge their output.
//!
//! Aborting a task takes effect when it next yields, and DataFusion yields only where it reads a table. A join
//! can compare billions of pairs of rows between two reads.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{ScalarValue, resources_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, Operator, Volatility, create_udf};
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder,
};
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use tricord_sql::memory::check_abandoned;
use tricord_sql::memory_guard::with_memory_guards;

use super::data_node::DataNodeExec;

/// Like a constant, the value of a subquery may be copied into each row of a batch.
const MAX_SUBQUERY_BYTES: usize = 32 << 10;

/// Makes the joins in the proxy yield while they return rows, and check for cancellation while they reject rows.
pub(super) fn add_guards(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    if plan.is::<DataNodeExec>() {
        return Ok(plan);
    }
    let plan = plan.map_children(|child| add_guards(child).map(Transformed::yes)).data()?;
    let join = if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        join.builder().with_filter(join.filter().map(with_check)).build_exec()?
    } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(join.filter().map(with_check)).build()?)
    } else if plan.is::<CrossJoinExec>() {
        plan
    } else if plan.is::<ScalarSubqueryExec>() {
        // The first child is the main query.
        let mut children = plan.children().into_iter().cloned();
        let children = children
            .next()
            .map(Ok)
            .into_iter()
            .chain(children.map(with_size_limit))
            .collect::<Result<_>>()?;
        return replace_children_if_necessary(plan, children);
    } else {
        return with_memory_guards(plan);
    };
    Ok(Arc::new(CooperativeExec::new(with_memory_guards(join)?)))
}

/// Returns a filter that fails after cancellation.
fn with_check(filter: &JoinFilter) -> JoinFilter {
    let check = guard_expr(Vec::new(), |_| check_abandoned());
    let expr = BinaryExpr::new(check, Operator::And, Arc::clone(filter.expression()));
    JoinFilter::new(Arc::new(expr), filter.column_indices().to_vec(), Arc::clone(filter.schema()))
}

/// Makes a scalar subquery fail if its value is large.
fn with_size_limit(subquery: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let value = Arc::new(Column::new(subquery.schema().field(0).name(), 0));
    let check = guard_expr(vec![value], |arguments| {
        let values = ColumnarValue::values_to_arrays(arguments)?;
        if !values[0].is_empty()
            && ScalarValue::try_from_array(&values[0], 0)?.compacted().size() > MAX_SUBQUERY_BYTES
        {
            resources_err!(
                "the value of a subquery has more than {MAX_SUBQUERY_BYTES} bytes; use IN or a join"
            )
        } else {
            Ok(())
        }
    });
    Ok(Arc::new(FilterExec::try_new(check, subquery)?))
}

/// Returns a condition that is true unless `check` fails.
fn guard_expr(
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    check: impl Fn(&[ColumnarValue]) -> Result<()> + Send + Sync + 'static,
) -> Arc<dyn PhysicalExpr> {
    const NAME: &str = "guard";
    let passes =
        move |arguments: &[ColumnarValue]| check(arguments).map(|()| ColumnarValue::Scalar(true.into()));
    let function = create_udf(NAME, Vec::new(), DataType::Boolean, Volatility::Volatile, Arc::new(passes));
    let result = Arc::new(Field::new(NAME, DataType::Boolean, false));
    Arc::new(ScalarFunctionExpr::new(NAME, Arc::new(function), arguments, result, Arc::default()))
}
