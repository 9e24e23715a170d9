//! Rewrites JSON operators and constructors onto functions of text.

mod rule;
mod source;
mod whole_rows;

use datafusion::arrow::datatypes::Field;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, cast, lit};
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Value,
};
use tricord_sql::functions::JSON_AS_TEXT;
use tricord_sql::postgres::SqlType;
use tricord_sql::postgres::array::parse_array;
use tricord_sql::schema::TEXT;

use super::calls::{as_call, binary, function_name, take, text_syntax};
use super::{call, call_syntax, text_literal};
use crate::error::SqlError;
pub(super) use rule::JsonRule;
pub(crate) use rule::can_read_members_early;
pub(super) use whole_rows::expand_whole_rows;

/// Rewrites the functions that have a `json` and a `jsonb` variant. The result of the latter is normalized.
pub(super) fn rewrite_syntax(expr: &mut ast::Expr) -> Result<(), SqlError> {
    if let ast::Expr::Function(function) = expr
        && let FunctionArguments::List(list) = &mut function.args
        && let [FunctionArg::Unnamed(argument)] = list.args.as_mut_slice()
        && let FunctionArgExpr::QualifiedWildcard(table) = &*argument
        && let Some(table) = table.0.last().and_then(|part| part.as_ident())
        && function_name(&function.name).contains("json")
    {
        *argument = FunctionArgExpr::Expr(ast::Expr::Identifier(table.clone()));
    }
    let Some((name, mut arguments)) = as_call(expr).filter(|(name, _)| name.contains("json")) else {
        return Ok(());
    };
    let result_type = if name.contains("jsonb") { "jsonb" } else { "json" };
    let mut take_all = || arguments.iter_mut().map(|argument| take(argument)).collect::<Vec<_>>();

    let json = match name.replace("jsonb", "json").as_str() {
        common @ ("json_typeof" | "json_array_length") => {
            *expr = call_syntax(common, take_all());
            return Ok(());
        }
        common @ ("json_extract_path" | "json_extract_path_text") => {
            let op = if common.ends_with("text") {
                BinaryOperator::HashLongArrow
            } else {
                BinaryOperator::HashArrow
            };
            let mut values = take_all().into_iter();
            let json = values.next().ok_or_else(|| wrong_arguments(&name))?;
            let path = call_syntax("make_array", values.collect());
            *expr = binary(json, op, path);
            return Ok(());
        }
        "json_strip_nulls" => call_syntax("json_strip_nulls", take_all()),
        "to_json" | "array_to_json" | "row_to_json" => {
            let [value] = <[ast::Expr; 1]>::try_from(take_all()).map_err(|_| wrong_arguments(&name))?;
            encode(value, false)
        }
        "json_build_array" => enclose("[", ", ", take_all().into_iter().map(element).collect(), "]"),
        "json_build_object" => {
            let mut values = take_all().into_iter();
            let mut members = Vec::new();
            while let Some(key) = values.next() {
                members.push(member(key, values.next().ok_or_else(|| wrong_arguments(&name))?));
            }
            enclose("{", ", ", members, "}")
        }
        "json_agg" => {
            let values = take_all();
            encode(replace_aggregate(take(expr), "array_agg", values), true)
        }
        "json_object_agg" => {
            let [key, value] = <[ast::Expr; 2]>::try_from(take_all()).map_err(|_| wrong_arguments(&name))?;
            let members =
                replace_aggregate(take(expr), "string_agg", vec![member(key, value), text_syntax(", ")]);
            // Unlike `concat`, the operator keeps the NULL of an empty group.
            let concat = |left, right| binary(left, BinaryOperator::StringConcat, right);
            concat(concat(text_syntax("{ "), members), text_syntax(" }"))
        }
        _ => return Ok(()),
    };
    *expr = call_syntax(result_type, vec![json]);
    Ok(())
}

fn wrong_arguments(function: &str) -> SqlError {
    SqlError::Invalid(format!("wrong number of arguments for {function}()"))
}

/// Converts a value to JSON. [`JsonRule`] sets the last argument if the value is JSON already.
fn encode(value: ast::Expr, is_spaced: bool) -> ast::Expr {
    let flag = |flag| ast::Expr::value(Value::Boolean(flag));
    call_syntax("json_encode", vec![value, flag(is_spaced), flag(false)])
}

fn element(value: ast::Expr) -> ast::Expr {
    call_syntax("json_or_null", vec![encode(value, false)])
}

fn member(key: ast::Expr, value: ast::Expr) -> ast::Expr {
    call_syntax("concat", vec![call_syntax("json_key", vec![key]), text_syntax(" : "), element(value)])
}

fn enclose(open: &str, separator: &str, mut items: Vec<ast::Expr>, close: &str) -> ast::Expr {
    items.splice(..0, [text_syntax(separator), ast::Expr::value(Value::Null)]);
    call_syntax("concat", vec![text_syntax(open), call_syntax("concat_ws", items), text_syntax(close)])
}

/// Changes the name and the arguments of a call, but keeps `DISTINCT`, `ORDER BY` and `FILTER`.
fn replace_aggregate(mut aggregate: ast::Expr, name: &str, arguments: Vec<ast::Expr>) -> ast::Expr {
    if let ast::Expr::Function(function) = &mut aggregate
        && let FunctionArguments::List(list) = &mut function.args
    {
        function.name = Ident::new(name).into();
        list.args =
            arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect();
    }
    aggregate
}

/// Plans the JSON operators and subscripts.
#[derive(Debug)]
pub(super) struct JsonPlanner;

impl ExprPlanner for JsonPlanner {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator as B;
        let is_list = |operand: &Expr| operand.get_type(schema).is_ok_and(|found| found.is_list());
        let RawBinaryExpr { op, left, mut right } = expr;
        if let (B::HashArrow | B::HashLongArrow | B::QuestionPipe | B::QuestionAnd, Expr::Placeholder(keys)) =
            (&op, &mut right)
        {
            keys.field = Some(Field::new("", SqlType::TextArray.arrow_type(), true).into());
        }

        let planned = match op {
            B::Arrow => call("json_get", vec![left, right]),
            B::LongArrow => call(JSON_AS_TEXT, vec![left, right]),
            B::HashArrow => call("json_path", vec![left, right]),
            B::HashLongArrow => match single_key(&right) {
                Some(key) => call(JSON_AS_TEXT, vec![left, lit(key)]),
                None => call("json_path_as_text", vec![left, right]),
            },
            B::Question => call("jsonb_exists", vec![left, right]),
            B::QuestionPipe => call("jsonb_exists_any", vec![left, right]),
            B::QuestionAnd => call("jsonb_exists_all", vec![left, right]),
            B::AtArrow if !is_list(&left) && !is_list(&right) => call("jsonb_contains", vec![left, right]),
            B::ArrowAt if !is_list(&left) && !is_list(&right) => call("jsonb_contains", vec![right, left]),
            B::Minus if is_computed_text(&left, schema) => call("jsonb_delete", vec![left, right]),
            op => return Ok(PlannerResult::Original(RawBinaryExpr { op, left, right })),
        };
        planned.map(PlannerResult::Planned)
    }

    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let key = match &access.field_access {
            _ if !is_computed_text(&access.expr, schema) => return Ok(PlannerResult::Original(access)),
            GetFieldAccess::NamedStructField { name } => lit(name.clone()),
            GetFieldAccess::ListIndex { key } => (**key).clone(),
            GetFieldAccess::ListRange { .. } => return Ok(PlannerResult::Original(access)),
        };

        // As in a path, a subscript of either type can be a key or an index.
        let path = call("make_array", vec![cast(key, TEXT)])?;
        call("json_path", vec![access.expr, path]).map(PlannerResult::Planned)
    }
}

/// Returns whether an expression is text other than a literal, which can stand for a value of any type.
fn is_computed_text(expr: &Expr, schema: &DFSchema) -> bool {
    expr.get_type(schema).is_ok_and(|found| found == TEXT)
}

/// Returns the key of a constant path that selects one member of an object, which a scan can read on its own.
fn single_key(path: &Expr) -> Option<String> {
    let steps: Vec<Option<String>> = match path {
        Expr::ScalarFunction(array) if array.name() == "make_array" => {
            array.args.iter().map(|step| text_literal(step).map(str::to_owned)).collect()
        }
        _ => parse_array(text_literal(path)?).ok()?,
    };
    let [Some(key)] = steps.as_slice() else { return None };
    key.parse::<i64>().is_err().then(|| key.clone())
}
