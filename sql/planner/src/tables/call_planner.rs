//! Plans the calls of table functions in a `FROM` clause.
//!
//! DataFusion gives all calls of a function the same table name, and compares scans by name and columns. It
//! would therefore evaluate only one of two subqueries that differ only in the arguments of a call. This
//! planner gives each distinct call its own name.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue, TableReference};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{Expr, LogicalPlanBuilder};
use datafusion::sql::sqlparser::ast::{FunctionArg, FunctionArgExpr, TableFactor};
use parking_lot::Mutex;
use tricord_sql::schema::TIME_ZONE;

use crate::dialect;
use crate::traversal::RewriteTree;

/// The planner of one query's table function calls.
#[derive(Debug)]
pub(super) struct TableCallPlanner {
    now_ns: i64,
    /// The function and the arguments of each distinct call so far.
    calls: Mutex<Vec<(String, Vec<Expr>)>>,
}

impl TableCallPlanner {
    pub(super) fn new(now_ns: i64) -> Self {
        Self { now_ns, calls: Mutex::default() }
    }

    /// Returns `function()` for the first distinct call of a function, then `function(#2)`, and so on.
    fn table_name(&self, function: &str, arguments: &[Expr]) -> String {
        let mut calls = self.calls.lock();
        let call = (function.to_owned(), arguments.to_vec());
        let earlier = calls.iter().take_while(|other| **other != call);
        let number = earlier.filter(|other| other.0 == function).count() + 1;
        if !calls.contains(&call) {
            calls.push(call);
        }
        if number == 1 { format!("{function}()") } else { format!("{function}(#{number})") }
    }

    /// Replaces `now()` with the query's time, because arguments are folded before the plan is optimized.
    fn replace_now(&self, argument: Expr) -> Result<Expr> {
        let replaced = argument.rewrite_up(|expr| {
            if matches!(&expr, Expr::ScalarFunction(call) if call.name() == "now") {
                let now = ScalarValue::TimestampNanosecond(Some(self.now_ns), Some(TIME_ZONE.into()));
                return Ok(Transformed::yes(Expr::Literal(now, None)));
            }
            Ok(Transformed::no(expr))
        })?;
        Ok(replaced.data)
    }
}

impl RelationPlanner for TableCallPlanner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let TableFactor::Table { name, alias, args: Some(call), .. } = &relation else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        // As in PostgreSQL, a function may be qualified with its schema.
        let function = context.object_name_to_table_reference(name.clone())?.table().to_owned();
        let mut arguments = Vec::new();
        for argument in &call.args {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument else {
                let message = format!("{function}() accepts only positional arguments, but got {argument}");
                return Err(DataFusionError::Plan(message));
            };
            let planned = context.sql_expr_to_logical_expr(expr.clone(), &DFSchema::empty())?;
            let rewritten = dialect::rewrite_argument(planned, context.context_provider().options())?;
            arguments.push(self.replace_now(rewritten)?);
        }
        let table = TableReference::bare(self.table_name(&function, &arguments));
        let source = context.context_provider().get_table_function_source(&function, arguments)?;
        let plan = LogicalPlanBuilder::scan(table, source, None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias.clone()))))
    }
}
