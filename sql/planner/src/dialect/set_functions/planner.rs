//! Plans `UNNEST` in a `FROM` clause as an operator on the rows of the tables before it.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, NullHandling, Result, TableReference, UnnestOptions, plan_err};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, cast, lit};
use datafusion::sql::sqlparser::ast::{self, Join, JoinConstraint, JoinOperator, TableFactor, Value};

use super::is_lateral_unnest;
use crate::dialect::call;

/// Plans the tables that [`super::rewrite_query`] has prepared.
#[derive(Debug)]
pub(in crate::dialect) struct UnnestPlanner;

impl RelationPlanner for UnnestPlanner {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let lateral = match &mut relation {
            TableFactor::NestedJoin { table_with_joins: nested, alias: None }
                if nested.joins.is_empty() && is_lateral_unnest(&nested.relation) =>
            {
                return self.plan_relation(nested.relation.clone(), context);
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                table_with_joins.joins.pop_if(|join| is_lateral_unnest(&join.relation))
            }
            _ => None,
        };

        let plan = match lateral {
            Some(join) => plan_join(context.plan(relation)?, join, context)?,
            None if matches!(relation, TableFactor::UNNEST { .. }) => {
                unnest(LogicalPlanBuilder::empty(true).build()?, relation, NullHandling::Drop, context)?
            }
            None => return Ok(RelationPlanning::Original(Box::new(relation))),
        };
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))))
    }
}

fn plan_join(left: LogicalPlan, join: Join, context: &mut dyn RelationPlannerContext) -> Result<LogicalPlan> {
    use JoinOperator as J;
    match join.join_operator {
        J::CrossJoin(JoinConstraint::None) => unnest(left, join.relation, NullHandling::Drop, context),
        J::Join(JoinConstraint::On(condition)) | J::Inner(JoinConstraint::On(condition)) => {
            let rows = unnest(left, join.relation, NullHandling::Drop, context)?;
            let condition = context.sql_to_expr(condition, rows.schema())?;
            LogicalPlanBuilder::from(rows).filter(condition)?.build()
        }
        J::Left(JoinConstraint::On(condition)) | J::LeftOuter(JoinConstraint::On(condition))
            if is_true(&condition) =>
        {
            unnest(left, join.relation, NullHandling::PreserveAndExpandEmpty, context)
        }
        _ => plan_err!(
            "a function that refers to other tables supports only CROSS JOIN, JOIN … ON and LEFT JOIN … ON true"
        ),
    }
}

fn is_true(condition: &ast::Expr) -> bool {
    match condition {
        ast::Expr::Nested(inner) => is_true(inner),
        ast::Expr::Value(literal) => literal.value == Value::Boolean(true),
        _ => condition.to_string() == "1 = 1",
    }
}

/// Returns one row for each element of the table's arrays in each row of `input`.
fn unnest(
    input: LogicalPlan,
    table: TableFactor,
    empty_arrays: NullHandling,
    context: &mut dyn RelationPlannerContext,
) -> Result<LogicalPlan> {
    let TableFactor::UNNEST { alias: Some(alias), array_exprs, with_ordinality, with_offset: false, .. } =
        table
    else {
        return plan_err!("WITH OFFSET is not supported; use WITH ORDINALITY");
    };
    let table = TableReference::bare(context.normalize_ident(alias.name));
    let arrays: Vec<Column> = (0..array_exprs.len() + usize::from(with_ordinality))
        .map(|index| Column::new_unqualified(format!("{table} array {index}")))
        .collect();
    if alias.columns.len() != arrays.len() {
        return plan_err!(
            "the table {table} has {} columns, but {} names",
            arrays.len(),
            alias.columns.len()
        );
    }

    let mut outputs: Vec<Expr> = input.schema().columns().into_iter().map(Expr::Column).collect();
    let mut inputs = outputs.clone();
    let mut lengths = Vec::new();
    for (array, column) in array_exprs.into_iter().zip(&arrays) {
        let array = context.sql_to_expr(array, input.schema())?;
        if !array.get_type(input.schema())?.is_list() {
            return plan_err!("unnest() requires an array");
        }
        inputs.push(array.alias(&column.name));
        lengths.push(cast(call("array_length", vec![Expr::Column(column.clone())])?, DataType::Int64));
    }

    let mut plan = LogicalPlanBuilder::from(input).project(inputs)?;
    if let Some(ordinality) = arrays.last().filter(|_| with_ordinality) {
        let numbers = call("generate_series", vec![lit(1_i64), call("greatest", lengths)?])?;
        let columns = plan.schema().columns().into_iter().map(Expr::Column);
        plan = plan.project(columns.chain([numbers.alias(&ordinality.name)]))?;
    }

    let names = alias.columns.into_iter().map(|column| column.name).chain(alias.at);
    for (name, array) in names.zip(arrays.iter().cycle()) {
        outputs.push(
            Expr::Column(array.clone()).alias_qualified(Some(table.clone()), context.normalize_ident(name)),
        );
    }
    let options = UnnestOptions::new().with_null_handling(empty_arrays);
    plan.unnest_columns_with_options(arrays, options)?.project(outputs)?.build()
}
