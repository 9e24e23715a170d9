//! Finds out whether an expression is JSON. JSON has the type text, so this follows the value through the plan.

use datafusion::common::Column;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan};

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

/// Returns the origin of an expression over the inputs of `node`, or `None` if it is not JSON.
pub(super) fn json_source(expr: &Expr, node: &LogicalPlan) -> Option<JsonSource> {
    let (name, arguments) = match expr {
        Expr::Column(column) => return input_source(column, node),
        Expr::Alias(alias) => return json_source(&alias.expr, node),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| &**result);
            return alternatives_source(results.chain(case.else_expr.as_deref()), node);
        }
        Expr::ScalarSubquery(scalar) => return output_source(&scalar.subquery, 0),
        Expr::ScalarFunction(call) => (call.name(), &call.args),
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
        _ => return None,
    };

    let first_argument = || json_source(arguments.first()?, node);
    match name {
        "json" | "jsonb" | "jsonb_concat" | "jsonb_delete" => Some(JsonSource::Computed),
        "json_get" | "json_path" | "json_values" | "json_array_elements" => match first_argument() {
            Some(JsonSource::Computed) | None => Some(JsonSource::Computed),
            Some(_) => Some(JsonSource::Member),
        },
        "array_agg" | "array_element" | "check_size" | "coalesce" | "first_value" | "lag" | "last_value"
        | "lead" | "make_array" | "nth_value" | "nullif" => alternatives_source(arguments.iter(), node),
        _ => None,
    }
}

/// Follows only the first value that is not a literal, so that the search does not branch.
fn alternatives_source<'a>(
    mut values: impl Iterator<Item = &'a Expr>,
    node: &LogicalPlan,
) -> Option<JsonSource> {
    json_source(values.find(|value| value.as_literal().is_none())?, node).map(|_| JsonSource::Computed)
}

fn input_source(column: &Column, node: &LogicalPlan) -> Option<JsonSource> {
    let mut inputs = node.inputs().into_iter();
    let (input, index) =
        inputs.find_map(|input| Some((input, input.schema().maybe_index_of_column(column)?)))?;
    output_source(input, index)
}

fn output_source(plan: &LogicalPlan, index: usize) -> Option<JsonSource> {
    let column = Column::from(plan.schema().iter().nth(index)?);
    match plan {
        LogicalPlan::Projection(projection) => json_source(projection.expr.get(index)?, plan),
        LogicalPlan::Distinct(Distinct::On(distinct)) => json_source(distinct.select_expr.get(index)?, plan),
        LogicalPlan::Values(values) => {
            values.values.iter().find_map(|row| json_source(row.get(index)?, plan))
        }
        LogicalPlan::Unnest(unnest) => output_source(&unnest.input, *unnest.dependency_indices.get(index)?),
        LogicalPlan::SubqueryAlias(alias) => output_source(&alias.input, index),
        LogicalPlan::Subquery(lateral) => output_source(&lateral.subquery, index),
        LogicalPlan::Union(union) => {
            output_source(union.inputs.first()?, index).map(|_| JsonSource::Computed)
        }
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => {
            match plan.columnized_output_exprs().ok()?.into_iter().find(|(_, output)| *output == column) {
                Some((expr, _)) => json_source(expr, plan),
                None => input_source(&column, plan),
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
        _ => input_source(&column, plan),
    }
}
