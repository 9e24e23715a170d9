//! Binds values to the placeholders of a query.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ParamValues;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::scalar::ScalarValue;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, TableFactor, Value, VisitMut, VisitorMut};
use tricord_sql::pipeline::error_message;
use tricord_sql::schema::{TEXT, timestamp_type};

use crate::error::SqlError;
use crate::statement::query_mut;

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
    let mut arguments = TableArgumentBinder { values, open_calls: Vec::new(), names: Vec::new() };
    if let Some(query) = query_mut(&mut statement) {
        let ControlFlow::Continue(()) = query.visit(&mut arguments);
    }
    let mut parameter_types: HashMap<_, _> = arguments.names.into_iter().map(|name| (name, None)).collect();
    let check_bound = |name: &String| match values.contains_key(name) || unbound == UnboundParameters::UseNull
    {
        true => Ok(()),
        false => Err(SqlError::Invalid(format!("the parameter ${name} has no value"))),
    };
    parameter_types.keys().try_for_each(check_bound)?;

    let mut plan = state.statement_to_plan(statement).await?;
    let mut bound = HashMap::new();
    for (placeholder, inferred) in plan.get_parameter_types()? {
        let name = placeholder.trim_start_matches('$').to_owned();
        check_bound(&name)?;
        let inferred = inferred.filter(|inferred| !inferred.is_null());
        let value = convert(values.get(&name).unwrap_or(&ScalarValue::Null), inferred.as_ref());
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

/// Converts text and untyped NULLs to the type of their placeholder. Other values keep their type, because a
/// conversion could lose precision.
fn convert(value: &ScalarValue, inferred: Option<&DataType>) -> datafusion::error::Result<ScalarValue> {
    if value.try_as_str().is_none() && !value.data_type().is_null() {
        return Ok(value.clone());
    }
    match (value.cast_to(inferred.unwrap_or(&TEXT)), inferred) {
        // DataFusion infers an interval for the placeholder in `$start - interval '1 hour'`.
        (Err(error), Some(DataType::Interval(_))) => value.cast_to(&timestamp_type()).map_err(|_| error),
        (converted, _) => converted,
    }
}

/// Binds the placeholders in the arguments of table functions, which are evaluated while the query is planned.
struct TableArgumentBinder<'a> {
    values: &'a HashMap<String, ScalarValue>,
    /// For each enclosing table, whether it is a function call.
    open_calls: Vec<bool>,
    /// The placeholders that have been replaced.
    names: Vec<String>,
}

impl VisitorMut for TableArgumentBinder<'_> {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        self.open_calls
            .push(matches!(table, TableFactor::Table { args: Some(_), .. } | TableFactor::Function { .. }));
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, _: &mut TableFactor) -> ControlFlow<Infallible> {
        self.open_calls.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<Infallible> {
        if self.open_calls.last() == Some(&true)
            && let ast::Expr::Value(literal) = &*expr
            && let Value::Placeholder(placeholder) = &literal.value
        {
            let name = placeholder.trim_start_matches('$').to_owned();
            *expr = literal_expr(self.values.get(&name).unwrap_or(&ScalarValue::Null));
            self.names.push(name);
        }
        ControlFlow::Continue(())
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
