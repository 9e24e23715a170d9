//! Gives the operators, functions and casts of numbers PostgreSQL's results.
//!
//! An Arrow type does not determine PostgreSQL's type: `1.5` is a `Float64` and `sum(duration_ns)` an `Int64`, but
//! both are `numeric`. [`NumberRule`] derives the [`NumberKind`] of every expression and column, and chooses the
//! implementation of each operation. It runs before type coercion, while all casts are still explicit.

mod decimals;
mod guards;
mod kind;
mod operations;
mod syntax;

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result, TableReference};
use datafusion::config::ConfigOptions;
use datafusion::logical_expr::expr::{Cast, Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, coerce_plan_expr_for_schema};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, MaterializedCtePlan, Operator,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercionRewriter;

use crate::traversal::{RewritePlan, RewriteTree};
pub(super) use decimals::replace_float_cast;
pub(crate) use guards::guard_conditions;
use kind::NumberKind;
pub(super) use operations::equate_zeros;
pub(super) use syntax::{extend_prefix_operand, rewrite_syntax};

/// Rewrites the numbers of a plan.
#[derive(Debug)]
pub(super) struct NumberRule;

impl AnalyzerRule for NumberRule {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        Ok(Rewriter::default().rewrite_plan(plan)?.0.data)
    }

    fn name(&self) -> &str {
        "postgres_numbers"
    }
}

/// Rewrites an argument of a table function. DataFusion's table functions accept only `Int64` as an integer.
pub(super) fn rewrite_constant(expr: Expr) -> Result<Expr> {
    let schema = DFSchema::empty();
    let expr = Rewriter::default().rewrite_expr(expr, &schema)?.0.data;
    if expr.get_type(&schema)?.is_signed_integer() {
        expr.cast_to(&DataType::Int64, &schema)
    } else {
        Ok(expr)
    }
}

/// The columns of a rewritten plan.
struct Relation {
    schema: DFSchemaRef,
    kinds: Vec<NumberKind>,
}

#[derive(Default)]
struct Rewriter {
    /// The rewritten inputs of the current node and of its ancestors, which correlated subqueries refer to.
    relations: Vec<Relation>,
}

impl Rewriter {
    /// Returns the rewritten plan and the kinds of its columns.
    fn rewrite_plan(&mut self, plan: LogicalPlan) -> Result<(Transformed<LogicalPlan>, Vec<NumberKind>)> {
        let first_input = self.relations.len();
        let recursion = match &plan {
            LogicalPlan::RecursiveQuery(query) => Some((query.name.clone(), Arc::clone(plan.schema()))),
            _ => None,
        };
        let plan = plan.rewrite_children(|input| {
            let (mut input, kinds) = self.rewrite_plan(input)?;
            let mut schema = Arc::clone(input.data.schema());
            // The work table of a recursive query keeps its planned types, and has the query's name.
            if let Some((name, planned)) = &recursion {
                input = input.map_data(|term| coerce_plan_expr_for_schema(term, planned))?;
                schema =
                    Arc::new(planned.as_ref().clone().replace_qualifier(TableReference::bare(name.as_str())));
            }
            self.relations.push(Relation { schema, kinds });
            Ok(input)
        })?;

        let mut expr_kinds = Vec::new();
        let plan = plan.transform_data(|node| self.rewrite_expressions(node, &mut expr_kinds))?;
        let plan = plan.transform_data(|node| self.update_types(node))?;
        let plan = if plan.transformed { plan.map_data(recompute_schema)? } else { plan };

        let kinds = self.column_kinds(&plan.data, &expr_kinds, first_input);
        self.relations.truncate(first_input);
        Ok((plan, kinds))
    }

    fn rewrite_expressions(
        &mut self,
        node: LogicalPlan,
        kinds: &mut Vec<NumberKind>,
    ) -> Result<Transformed<LogicalPlan>> {
        let schema = match node.inputs().as_slice() {
            [input] => Arc::clone(input.schema()),
            inputs => Arc::new(merge_schema(inputs)),
        };
        let is_values = matches!(node, LogicalPlan::Values(_));
        let names = NamePreserver::new(&node);

        let mut rewrite = |expr: Expr| -> Result<(Transformed<Expr>, NumberKind)> {
            let planned_kind = is_values.then(|| kind_before_planned_cast(&expr)).flatten();
            let name = (!is_values && expr.try_as_col().is_none()).then(|| names.save(&expr));
            let (expr, kind) = self.rewrite_expr(expr, &schema)?;
            let expr = match name.filter(|_| expr.transformed) {
                Some(name) => expr.update_data(|expr| name.restore(expr)),
                None => expr,
            };
            Ok((expr, planned_kind.unwrap_or(kind)))
        };
        node.rewrite_each_expression(|expr| match expr {
            // The keys of grouping sets do not correspond to columns by position.
            Expr::GroupingSet(_) => expr.rewrite_children(|key| Ok(rewrite(key)?.0)),
            _ => {
                let (expr, kind) = rewrite(expr)?;
                kinds.push(kind);
                Ok(expr)
            }
        })
    }

    fn rewrite_expr(&mut self, mut expr: Expr, schema: &DFSchema) -> Result<(Transformed<Expr>, NumberKind)> {
        let mut known_kind = None;
        let mut is_changed = false;
        match &mut expr {
            Expr::Column(column) => known_kind = self.find(column).map(|(_, kind)| kind),
            Expr::OuterReferenceColumn(field, column) => {
                if let Some((data_type, kind)) = self.find(column) {
                    known_kind = Some(kind);
                    is_changed = data_type.is_numeric() && data_type != field.data_type();
                    if is_changed {
                        Arc::make_mut(field).set_data_type(data_type.clone());
                    }
                }
            }
            Expr::ScalarSubquery(subquery)
            | Expr::Exists(Exists { subquery, .. })
            | Expr::InSubquery(InSubquery { subquery, .. })
            | Expr::SetComparison(SetComparison { subquery, .. }) => {
                let (plan, kinds) = self.rewrite_plan(subquery.subquery.as_ref().clone())?;
                subquery.subquery = Arc::new(plan.data);
                is_changed = plan.transformed;
                known_kind = kinds.first().copied().filter(|_| matches!(expr, Expr::ScalarSubquery(_)));
            }
            _ => {}
        }

        let is_division =
            |part: &Expr| Ok(matches!(part, Expr::BinaryExpr(binary) if binary.op == Operator::Divide));
        let original =
            (matches!(expr, Expr::ScalarFunction(_)) && expr.exists(is_division)?).then(|| expr.clone());

        let mut operands = Vec::new();
        let mut expr = expr.rewrite_children(|operand| {
            let (operand, kind) = self.rewrite_expr(operand, schema)?;
            operands.push(kind);
            Ok(operand)
        })?;
        expr.transformed |= is_changed;

        // A function that needs an integer keeps the integer division, as in `repeat('#', sum(weight) / 10)`.
        if let Some(original) = original.filter(|_| expr.data.get_type(schema).is_err()) {
            let kind = NumberKind::from_type(&original.get_type(schema)?);
            return Ok((Transformed::no(original), kind));
        }

        let kind = match known_kind {
            Some(kind) => kind,
            None => NumberKind::from_expr(&expr.data, &operands, schema)?,
        };
        let expr = expr.transform_data(|expr| operations::rewrite(expr, kind, &operands, schema))?;
        // This is the only pass over all expressions before type coercion, so times share it.
        Ok((expr.transform_data(|expr| super::time::cast_operands(expr, schema))?, kind))
    }

    /// Updates the nodes whose column types DataFusion would only derive during type coercion.
    fn update_types(&self, mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        match node {
            LogicalPlan::Union(union)
                if union.inputs.iter().any(|input| has_other_numbers(input, &union.schema)) =>
            {
                TypeCoercionRewriter::coerce_union(union).map(Transformed::yes)
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(ref mut scan)) => {
                let columns = scan.schema.columns();
                if let Some(body) = self.relations.iter().rfind(|body| body.schema.columns() == columns) {
                    scan.schema = Arc::clone(&body.schema);
                }
                Ok(Transformed::yes(node))
            }
            _ => Ok(Transformed::no(node)),
        }
    }

    /// Returns the type and the kind of a column, from the innermost relation that has it.
    fn find(&self, column: &Column) -> Option<(&DataType, NumberKind)> {
        self.relations.iter().rev().find_map(|relation| {
            let index = relation.schema.maybe_index_of_column(column)?;
            Some((relation.schema.field(index).data_type(), *relation.kinds.get(index)?))
        })
    }

    fn column_kinds(
        &self,
        node: &LogicalPlan,
        expr_kinds: &[NumberKind],
        first_input: usize,
    ) -> Vec<NumberKind> {
        let inputs = &self.relations[first_input..];
        let width = node.schema().fields().len();
        let input_kind = |input: &Relation, index: usize| input.kinds.get(index).copied();
        let expr_kind = |index: usize| expr_kinds.get(index).copied();

        let derived_kind = |index: usize| match node {
            // The last columns are the results of the last expressions.
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => {
                expr_kind(expr_kinds.len().checked_sub(width - index)?)
            }
            LogicalPlan::Distinct(Distinct::On(distinct)) => expr_kind(distinct.on_expr.len() + index),
            LogicalPlan::Values(_) => {
                Some(NumberKind::common(expr_kinds.iter().copied().skip(index).step_by(width)))
            }
            LogicalPlan::Union(_) => {
                Some(NumberKind::common(inputs.iter().filter_map(|input| input_kind(input, index))))
            }
            LogicalPlan::TableScan(scan) if scan.table_name.table().starts_with("generate_series(") => {
                Some(NumberKind::Integer)
            }
            LogicalPlan::Join(_) => None,
            LogicalPlan::RecursiveQuery(_) => input_kind(inputs.first()?, index),
            _ => input_kind(inputs.last().filter(|input| input.kinds.len() == width)?, index),
        };

        let columns = node.schema().iter().enumerate();
        let kinds = columns.map(|(index, (qualifier, field))| {
            let named_kind =
                || self.find(&Column::new(qualifier.cloned(), field.name())).map(|(_, kind)| kind);
            derived_kind(index)
                .or_else(named_kind)
                .unwrap_or_else(|| NumberKind::from_type(field.data_type()))
        });
        kinds.collect()
    }
}

/// Returns the kind of a number in VALUES, if the planner has cast it to the type of its column. The explicit
/// casts of literals to floats and decimals have text as their operand.
fn kind_before_planned_cast(expr: &Expr) -> Option<NumberKind> {
    let Expr::Cast(Cast { expr: value, field }) = expr else { return None };
    let target = field.data_type();
    let is_planned = match value.as_ref() {
        Expr::Literal(..) => target.is_floating() || target.is_decimal(),
        Expr::Cast(inner) if inner.field.data_type().is_decimal() => target.is_decimal(),
        Expr::Cast(inner) => inner.field.data_type().is_integer() && target.is_numeric(),
        _ => false,
    };
    let kind = is_planned.then(|| NumberKind::from_expr(value, &[], &DFSchema::empty()))?.ok();
    kind.filter(|kind| *kind != NumberKind::Other)
}

fn has_other_numbers(plan: &LogicalPlan, schema: &DFSchema) -> bool {
    let mut pairs = plan.schema().fields().iter().zip(schema.fields());
    pairs.any(|(a, b)| a.data_type().is_numeric() && a.data_type() != b.data_type())
}

fn recompute_schema(node: LogicalPlan) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Values(values) => LogicalPlanBuilder::values(values.values)?.build(),
        _ => node.recompute_schema(),
    }
}
