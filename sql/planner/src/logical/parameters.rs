//! Binds values to the placeholders of a query.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ParamValues;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::scalar::ScalarValue;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, TableFactor, Value, VisitorMut};
use tricord_sql::pipeline::error_message;
use tricord_sql::postgres::SqlType;
use tricord_sql::postgres::time::parse_value;
use tricord_sql::postgres::zone::{TimeZone, session_zone};
use tricord_sql::schema::{TEXT, timestamp_type};

use crate::dialect;
use crate::dialect::calls::cast_syntax;
use crate::error::SqlError;
use crate::statement::query_mut;
use crate::traversal::visit_mut;

/// The treatment of a placeholder without a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnboundParameters {
    Reject,
    UseNull,
}

/// A plan without placeholders, and the types that were inferred for them.
pub(super) struct BoundPlan {
    pub(super) plan: LogicalPlan,
    pub(super) parameter_types: HashMap<String, Option<DataType>>,
}

/// Plans a statement and replaces its placeholders with `values`.
pub(super) async fn plan_with_parameters(
    state: &SessionState,
    mut statement: Statement,
    values: &HashMap<String, ScalarValue>,
    unbound: UnboundParameters,
) -> Result<BoundPlan, SqlError> {
    let zone = &session_zone(state.config_options())?;
    let mut arguments = TableArgumentBinder { values, zone, open_calls: Vec::new(), names: Vec::new() };
    if let Some(query) = query_mut(&mut statement) {
        let ControlFlow::Continue(()) = visit_mut(query, &mut arguments);
        dialect::resolve_names(state, query).await?;
    }
    let mut parameter_types: HashMap<_, _> = arguments.names.into_iter().map(|name| (name, None)).collect();
    let check_bound = |name: &String| {
        if values.contains_key(name) || unbound == UnboundParameters::UseNull {
            Ok(())
        } else {
            Err(SqlError::Invalid(format!("the parameter ${name} has no value")))
        }
    };
    parameter_types.keys().try_for_each(check_bound)?;

    let mut plan = state.statement_to_plan(statement).await?;
    let mut bound = HashMap::new();
    for (name, inferred) in placeholder_types(&plan)? {
        check_bound(&name)?;
        let value = convert(values.get(&name).unwrap_or(&ScalarValue::Null), inferred.as_ref(), zone);
        let value = value
            .map_err(|error| SqlError::Invalid(format!("parameter ${name}: {}", error_message(&error))))?;
        bound.insert(name.clone(), value);
        parameter_types.insert(name, inferred);
    }
    if !bound.is_empty() {
        plan = plan.replace_params_with_values(&ParamValues::from(bound))?;
    }
    Ok(BoundPlan { plan, parameter_types })
}

/// Returns the type of each placeholder where it is first inferred. Unlike DataFusion's function, this accepts a
/// placeholder that is used with several types.
fn placeholder_types(plan: &LogicalPlan) -> datafusion::error::Result<HashMap<String, Option<DataType>>> {
    let mut types: HashMap<String, Option<DataType>> = HashMap::new();
    plan.apply_with_subqueries(|node| {
        let row_count = matches!(node, LogicalPlan::Limit(_)).then_some(DataType::Int64);
        let mut record = |expr: &Expr| {
            if let Expr::Placeholder(Placeholder { id, field }) = expr {
                let inferred =
                    field.as_ref().map(|field| field.data_type().clone()).filter(|found| !found.is_null());
                let known = types.entry(id.trim_start_matches('$').to_owned()).or_default();
                *known = known.take().or(inferred).or(row_count.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        };
        node.apply_expressions(|expr| expr.apply(&mut record))
    })?;
    Ok(types)
}

/// Converts text and untyped NULLs to the type of their placeholder. Other values keep their type, because a
/// conversion could lose precision.
fn convert(
    value: &ScalarValue,
    inferred: Option<&DataType>,
    zone: &TimeZone,
) -> datafusion::error::Result<ScalarValue> {
    if value.try_as_str().is_none() && !value.data_type().is_null() {
        return Ok(value.clone());
    }
    // Type coercion parses an array in text form.
    if !value.is_null() && inferred.is_some_and(DataType::is_list) {
        return Ok(value.clone());
    }
    let time_type = inferred.filter(|inferred| inferred.is_temporal()).and_then(SqlType::from_arrow);
    let (Some(text), Some(time_type)) = (value.try_as_str().flatten(), time_type) else {
        return value.cast_to(inferred.unwrap_or(&TEXT));
    };

    // The inferred type is that of the other operand in `$start - interval '1 hour'` and `now() - $age`.
    let other_type = match time_type {
        SqlType::Interval => SqlType::TimestampTz,
        SqlType::Timestamp | SqlType::TimestampTz => SqlType::Interval,
        same => same,
    };
    parse_value(text, time_type, zone).or_else(|error| parse_value(text, other_type, zone).map_err(|_| error))
}

/// Binds the placeholders in the arguments of table functions, which are evaluated while the query is planned.
struct TableArgumentBinder<'a> {
    values: &'a HashMap<String, ScalarValue>,
    zone: &'a TimeZone,
    /// For each enclosing table, its name if it is a function call.
    open_calls: Vec<Option<String>>,
    /// The placeholders that have been replaced.
    names: Vec<String>,
}

impl VisitorMut for TableArgumentBinder<'_> {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        self.open_calls.push(match table {
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => {
                Some(name.to_string().to_lowercase())
            }
            _ => None,
        });
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, _: &mut TableFactor) -> ControlFlow<Infallible> {
        self.open_calls.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<Infallible> {
        let Some(Some(function)) = self.open_calls.last() else { return ControlFlow::Continue(()) };
        let takes_integers = matches!(function.as_str(), "generate_series" | "range");
        match expr {
            ast::Expr::BinaryOp { left, right, .. } if matches!(**right, ast::Expr::Interval(_)) => {
                self.bind(left, Some(timestamp_type()));
            }
            _ => self.bind(expr, takes_integers.then_some(DataType::Int64)),
        }
        ControlFlow::Continue(())
    }

    /// Casts a placeholder whose value is a float. Otherwise, it would become a literal, which is `numeric`.
    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<Infallible> {
        if let ast::Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(name), .. }) = &*expr
            && matches!(self.values.get(name.trim_start_matches('$')), Some(ScalarValue::Float64(_)))
        {
            *expr = cast_syntax(expr.clone(), ast::DataType::DoublePrecision);
        }
        ControlFlow::Continue(())
    }
}

impl TableArgumentBinder<'_> {
    /// Replaces `expr` with its value if it is a placeholder. Text is converted to `expected` if possible.
    fn bind(&mut self, expr: &mut ast::Expr, expected: Option<DataType>) {
        let ast::Expr::Value(literal) = &*expr else { return };
        let Value::Placeholder(placeholder) = &literal.value else { return };
        let name = placeholder.trim_start_matches('$').to_owned();
        let value = self.values.get(&name).unwrap_or(&ScalarValue::Null);
        *expr = literal_expr(convert(value, expected.as_ref(), self.zone).as_ref().unwrap_or(value));
        self.names.push(name);
    }
}

/// Returns the syntax tree of a constant.
fn literal_expr(value: &ScalarValue) -> ast::Expr {
    let text = value.cast_to(&DataType::Utf8).ok();
    let Some(text) = text.as_ref().and_then(|text| text.try_as_str().flatten()).map(str::to_owned) else {
        return ast::Expr::value(Value::Null);
    };
    let data_type = match value.data_type() {
        number if number.is_integer() => ast::DataType::BigInt(None),
        number if number.is_numeric() => ast::DataType::DoublePrecision,
        DataType::Timestamp(..) | DataType::Date32 => ast::DataType::Timestamp(None, ast::TimezoneInfo::Tz),
        DataType::Interval(_) => ast::DataType::Interval { fields: None, precision: None },
        _ => return ast::Expr::value(Value::SingleQuotedString(text)),
    };
    let value = Value::SingleQuotedString(text).with_empty_span();
    ast::Expr::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false })
}
