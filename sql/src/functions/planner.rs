//! Plans the syntax for which DataFusion would insert functions without their caps.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::core::planner::CoreFunctionPlanner;
use datafusion::functions_nested::planner::NestedFunctionPlanner;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, binary_expr,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::capped::with_cap;
use super::cost::SIZE_CHECK;

/// Must run before DataFusion's own planners.
#[derive(Debug)]
pub(super) struct OperatorPlanner;

impl ExprPlanner for OperatorPlanner {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        Ok(match NestedFunctionPlanner.plan_binary_op(expr, schema)? {
            PlannerResult::Original(RawBinaryExpr { op: BinaryOperator::StringConcat, left, right }) => {
                let text = binary_expr(left, Operator::StringConcat, right);
                PlannerResult::Planned(with_cap(size_check()).call(vec![text]))
            }
            other => add_cap(other),
        })
    }

    fn plan_array_literal(&self, exprs: Vec<Expr>, schema: &DFSchema) -> Result<PlannerResult<Vec<Expr>>> {
        NestedFunctionPlanner.plan_array_literal(exprs, schema).map(add_cap)
    }

    fn plan_make_map(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(match NestedFunctionPlanner.plan_make_map(args)? {
            // The arguments of the planned call are the lists of keys and of values.
            PlannerResult::Planned(Expr::ScalarFunction(mut call)) => {
                call.args = call.args.into_iter().map(cap_call).collect();
                PlannerResult::Planned(cap_call(Expr::ScalarFunction(call)))
            }
            other => other,
        })
    }

    fn plan_overlay(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        CoreFunctionPlanner::default().plan_overlay(args).map(add_cap)
    }
}

fn add_cap<T>(result: PlannerResult<T>) -> PlannerResult<T> {
    match result {
        PlannerResult::Planned(expr) => PlannerResult::Planned(cap_call(expr)),
        original => original,
    }
}

fn cap_call(mut expr: Expr) -> Expr {
    if let Expr::ScalarFunction(call) = &mut expr {
        call.func = with_cap(Arc::clone(&call.func));
    }
    expr
}

/// Returns the identity function whose cap limits the result of `||`. Without it, nested subqueries could
/// double a text at every level.
pub(super) fn size_check() -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::new_from_impl(SizeCheck(Signature::any(1, Volatility::Immutable))))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SizeCheck(Signature);

impl ScalarUDFImpl for SizeCheck {
    fn name(&self) -> &str {
        SIZE_CHECK
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args.iter().map(|arg| arg.schema_name().to_string()).collect())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        Ok(arg_types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::clone(&args.arg_fields[0]))
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(args.args.swap_remove(0))
    }
}
