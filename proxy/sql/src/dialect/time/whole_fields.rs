//! Returns whole fields of times, such as `extract(hour FROM time)`, as integers.
//!
//! Within a query, a field is a float, so that dividing it keeps the fraction. A client expects `17` and not `17.0`.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Projection, cast};

/// The prefixes of the fields that can have a fraction or exceed 32 bits.
const FLOAT_FIELDS: [&str; 9] = ["epoch", "julian", "s", "ms", "us", "ns", "millis", "micro", "nano"];

/// Casts the result columns that are whole fields to `integer`.
pub(crate) fn return_whole_fields_as_integers(plan: LogicalPlan) -> Result<LogicalPlan> {
    let columns = plan.schema().columns();
    let is_whole: Vec<bool> =
        (0..columns.len()).map(|index| is_whole_output(&plan, index).unwrap_or(false)).collect();
    if !is_whole.contains(&true) {
        return Ok(plan);
    }

    let output = |(column, is_whole): (Column, bool)| match is_whole {
        true => {
            cast(Expr::Column(column.clone()), DataType::Int32).alias_qualified(column.relation, column.name)
        }
        false => Expr::Column(column),
    };
    let outputs = columns.into_iter().zip(is_whole).map(output).collect();
    Projection::try_new(outputs, Arc::new(plan)).map(LogicalPlan::Projection)
}

fn is_whole_output(plan: &LogicalPlan, index: usize) -> Option<bool> {
    let (qualifier, field) = plan.schema().iter().nth(index)?;
    if *field.data_type() != DataType::Float64 {
        return Some(false);
    }

    match plan {
        LogicalPlan::Projection(projection) => is_whole_field(projection.expr.get(index)?, plan),
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            is_whole_field(distinct.select_expr.get(index)?, plan)
        }
        LogicalPlan::Aggregate(aggregate) => is_whole_field(aggregate.group_expr.get(index)?, plan),
        LogicalPlan::SubqueryAlias(alias) => is_whole_output(&alias.input, index),
        LogicalPlan::Union(union) => {
            Some(union.inputs.iter().all(|input| is_whole_output(input, index) == Some(true)))
        }
        LogicalPlan::RecursiveQuery(_) => Some(false),
        _ => is_whole_field(&Expr::Column((qualifier, field).into()), plan),
    }
}

/// Returns whether an expression over the inputs of `node` is a whole field.
fn is_whole_field(expr: &Expr, node: &LogicalPlan) -> Option<bool> {
    match expr {
        Expr::Alias(alias) => is_whole_field(&alias.expr, node),
        Expr::Column(column) => {
            let mut inputs = node.inputs().into_iter();
            inputs.find_map(|input| is_whole_output(input, input.schema().maybe_index_of_column(column)?))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "extract" | "date_part") => {
            let name =
                call.args.first()?.as_literal()?.try_as_str()??.trim_matches(['\'', '"']).to_lowercase();
            Some(!FLOAT_FIELDS.iter().any(|prefix| name.starts_with(prefix)))
        }
        _ => Some(false),
    }
}
