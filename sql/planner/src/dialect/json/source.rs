//! Finds out whether an expression is JSON. JSON has the type text, so this follows the value through the plan.

use datafusion::common::Column;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, MaterializedCtePlan, TableType};
use tricord_sql::functions::SIZE_CHECK;

/// The maximum number of references to outer queries and common table expressions that a search follows.
const MAX_LOOKUPS: usize = 16;

/// The origin of a JSON value, or of the elements of an array of JSON values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonSource {
    /// A stored column whose members are all strings.
    Labels,
    /// Another stored column.
    Column,
    /// A part of a stored column. Like the column, it has one canonical text.
    Member,
    /// Any other JSON.
    Computed,
}

/// A node within the plan of a query.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) node: &'a LogicalPlan,
    pub(super) root: &'a LogicalPlan,
    pub(super) lookups: usize,
}

/// Returns the origin of an expression over the inputs of the scope's node, or `None` if it is not JSON.
pub(super) fn json_source(expr: &Expr, scope: Scope<'_>) -> Option<JsonSource> {
    let (name, arguments) = match expr {
        Expr::Column(column) => return input_source(column, scope),
        Expr::OuterReferenceColumn(_, column) => {
            return look_up(scope, |plan| Some((plan, plan.schema().maybe_index_of_column(column)?)));
        }
        Expr::Alias(alias) => return json_source(&alias.expr, scope),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| &**result);
            return alternatives_source(results.chain(case.else_expr.as_deref()), scope);
        }
        Expr::ScalarSubquery(scalar) => return output_source(&scalar.subquery, 0, scope),
        Expr::ScalarFunction(call) => (call.name(), &call.args),
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
        _ => return None,
    };

    let first_argument = || json_source(arguments.first()?, scope);
    match name {
        "json" | "jsonb" | "jsonb_concat" | "jsonb_delete" | "jsonb_set" => Some(JsonSource::Computed),
        "json_get" | "json_path" | "json_values" | "json_array_elements" => match first_argument() {
            Some(JsonSource::Computed) | None => Some(JsonSource::Computed),
            Some(_) => Some(JsonSource::Member),
        },
        SIZE_CHECK | "array_agg" | "array_element" | "coalesce" | "first_value" | "lag" | "last_value"
        | "lead" | "make_array" | "nth_value" | "nullif" => alternatives_source(arguments.iter(), scope),
        _ => None,
    }
}

/// Follows only the first value that is not a literal, so that the search does not branch.
fn alternatives_source<'a>(
    mut values: impl Iterator<Item = &'a Expr>,
    scope: Scope<'_>,
) -> Option<JsonSource> {
    json_source(values.find(|value| value.as_literal().is_none())?, scope).map(|_| JsonSource::Computed)
}

fn input_source(column: &Column, scope: Scope<'_>) -> Option<JsonSource> {
    let mut inputs = scope.node.inputs().into_iter();
    let (input, index) =
        inputs.find_map(|input| Some((input, input.schema().maybe_index_of_column(column)?)))?;
    output_source(input, index, scope)
}

/// Returns the origin of the first column in the whole query for which `find` returns a plan and an index.
fn look_up(
    scope: Scope<'_>,
    find: impl Fn(&LogicalPlan) -> Option<(&LogicalPlan, usize)>,
) -> Option<JsonSource> {
    let scope = Scope { lookups: scope.lookups + 1, ..scope };
    let mut source = None;
    let search = |plan: &LogicalPlan| {
        let Some((plan, index)) = find(plan) else { return Ok(TreeNodeRecursion::Continue) };
        source = (scope.lookups <= MAX_LOOKUPS).then(|| output_source(plan, index, scope)).flatten();
        Ok(TreeNodeRecursion::Stop)
    };
    scope.root.apply_with_subqueries(search).ok()?;
    source
}

fn output_source(plan: &LogicalPlan, index: usize, scope: Scope<'_>) -> Option<JsonSource> {
    let scope = Scope { node: plan, ..scope };
    let column = Column::from(plan.schema().iter().nth(index)?);
    match plan {
        LogicalPlan::Projection(projection) => json_source(projection.expr.get(index)?, scope),
        LogicalPlan::Distinct(Distinct::On(distinct)) => json_source(distinct.select_expr.get(index)?, scope),
        LogicalPlan::Values(values) => {
            values.values.iter().find_map(|row| json_source(row.get(index)?, scope))
        }
        LogicalPlan::Unnest(unnest) => {
            output_source(&unnest.input, *unnest.dependency_indices.get(index)?, scope)
        }
        LogicalPlan::SubqueryAlias(alias) => output_source(&alias.input, index, scope),
        LogicalPlan::Subquery(lateral) => output_source(&lateral.subquery, index, scope),
        LogicalPlan::Union(union) => {
            output_source(union.inputs.first()?, index, scope).map(|_| JsonSource::Computed)
        }
        LogicalPlan::RecursiveQuery(query) => {
            output_source(&query.static_term, index, scope).map(|_| JsonSource::Computed)
        }
        LogicalPlan::TableScan(scan) if scan.source.table_type() == TableType::Temporary => {
            look_up(scope, |plan| match plan {
                LogicalPlan::RecursiveQuery(query) if query.name == scan.table_name.table() => {
                    Some((plan, index))
                }
                _ => None,
            })
        }
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(with)) => {
            output_source(&with.continuation, index, scope)
        }
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)) => look_up(scope, |plan| match plan {
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(with)) if with.id == scan.id => {
                Some((&*with.cte, index))
            }
            _ => None,
        }),
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => {
            match plan.columnized_output_exprs().ok()?.into_iter().find(|(_, output)| *output == column) {
                Some((expr, _)) => json_source(expr, scope),
                None => input_source(&column, scope),
            }
        }
        LogicalPlan::TableScan(scan) if scan.table_name.schema().is_none_or(|schema| schema == "public") => {
            match column.name.as_str() {
                "labels" | "metadata" => Some(JsonSource::Labels),
                "attributes" | "resource" | "histogram" => Some(JsonSource::Column),
                "scope" | "events" | "links" if scan.table_name.table() == "spans" => {
                    Some(JsonSource::Column)
                }
                _ => None,
            }
        }
        _ => input_source(&column, scope),
    }
}
