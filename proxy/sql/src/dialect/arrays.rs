//! Rewrites `ANY` and `ALL`, array operators, subscripts and casts, and `ARRAY(subquery)`.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::expr::{Cast, Placeholder};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr, RawScalarExpr,
};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, Operator, cast, lit, when};
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, BinaryOperator, FunctionArguments, Ident, OrderByKind, SelectItem, SetExpr, Subscript,
    TableFactor, UnaryOperator,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;
use tricord_sql::postgres::array::{any_function_name, element_type};
use tricord_sql::schema::TEXT;

use super::calls::{base_name, number_syntax, take};
use super::{RewriteContext, call, call_syntax};
use crate::error::SqlError;

pub(super) fn rewrite_syntax(expr: &mut ast::Expr) -> Result<(), SqlError> {
    use ast::Expr as E;
    let is_subquery = |expr: &E| matches!(expr, E::Subquery(_));
    match expr {
        E::AnyOp { left, compare_op, right, .. } if !is_subquery(right) => {
            *expr = any(take(left), operator(compare_op), take(right))?;
        }
        E::AllOp { left, compare_op, right } if !is_subquery(right) => {
            let negation = operator(compare_op).and_then(|operator| operator.negate());
            *expr =
                E::UnaryOp { op: UnaryOperator::Not, expr: any(take(left), negation, take(right))?.into() };
        }
        E::Function(ast::Function { name, args: FunctionArguments::Subquery(query), .. })
            if base_name(name) == "array" =>
        {
            *expr = array_from_query(query.clone())?;
        }
        E::CompoundFieldAccess { access_chain, .. } => {
            for access in access_chain {
                if let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) = access {
                    lower_bound.get_or_insert_with(|| number_syntax(1));
                    upper_bound.get_or_insert_with(|| number_syntax(u32::MAX.into()));
                }
            }
        }
        _ => {}
    }
    Ok(())
}

fn operator(operator: &BinaryOperator) -> Option<Operator> {
    use BinaryOperator as B;
    Some(match operator {
        B::Eq => Operator::Eq,
        B::NotEq => Operator::NotEq,
        B::Lt => Operator::Lt,
        B::LtEq => Operator::LtEq,
        B::Gt => Operator::Gt,
        B::GtEq => Operator::GtEq,
        B::PGLikeMatch => Operator::LikeMatch,
        B::PGNotLikeMatch => Operator::NotLikeMatch,
        B::PGILikeMatch => Operator::ILikeMatch,
        B::PGNotILikeMatch => Operator::NotILikeMatch,
        B::PGRegexMatch => Operator::RegexMatch,
        B::PGRegexNotMatch => Operator::RegexNotMatch,
        B::PGRegexIMatch => Operator::RegexIMatch,
        B::PGRegexNotIMatch => Operator::RegexNotIMatch,
        _ => return None,
    })
}

fn any(value: ast::Expr, operator: Option<Operator>, array: ast::Expr) -> Result<ast::Expr, SqlError> {
    match (operator, array) {
        (Some(Operator::Eq), ast::Expr::Array(array)) if !array.elem.is_empty() => {
            Ok(ast::Expr::InList { expr: value.into(), list: array.elem, negated: false })
        }
        (Some(operator), array) => Ok(call_syntax(&any_function_name(operator), vec![value, array])),
        (None, _) => Err(SqlError::Invalid("ANY and ALL require a comparison".to_owned())),
    }
}

/// Rewrites `ARRAY(query)` onto `array_agg`, to which the sort keys of the query become additional columns.
fn array_from_query(mut query: Box<ast::Query>) -> Result<ast::Expr, SqlError> {
    let mut columns = String::from("element");
    let mut order = Vec::new();
    if let Some(ast::OrderBy { kind: OrderByKind::Expressions(keys), .. }) = &query.order_by {
        for (index, key) in keys.iter().enumerate() {
            match query.body.as_mut() {
                SetExpr::Select(select) if !is_output_reference(&key.expr, &select.projection) => {
                    let alias = Ident::new(format!("array_key_{index}"));
                    columns.push_str(&format!(", {alias}"));
                    order.push(format!("{alias}{}", key.options));
                    select.projection.push(SelectItem::ExprWithAlias { expr: key.expr.clone(), alias });
                }
                _ => order.push(format!("element{}", key.options)),
            }
        }
    }
    if query.limit_clause.is_none() && query.fetch.is_none() {
        query.order_by = None;
    }

    let order = if order.is_empty() { String::new() } else { format!("ORDER BY {}", order.join(", ")) };
    let text = format!("SELECT array_agg(element {order}) FROM (SELECT 1) AS elements({columns})");
    let parsed =
        Parser::new(&PostgreSqlDialect {}).try_with_sql(&text).and_then(|mut parser| parser.parse_query());
    let mut outer = parsed.map_err(DataFusionError::from)?;
    if let SetExpr::Select(select) = outer.body.as_mut()
        && let [ast::TableWithJoins { relation: TableFactor::Derived { subquery, .. }, .. }] =
            &mut select.from[..]
    {
        *subquery = query;
    }
    Ok(call_syntax("coalesce", vec![ast::Expr::Subquery(outer), call_syntax("make_array", Vec::new())]))
}

fn is_output_reference(key: &ast::Expr, outputs: &[SelectItem]) -> bool {
    match (key, outputs.first()) {
        (ast::Expr::Identifier(name), Some(SelectItem::ExprWithAlias { alias, .. })) => name == alias,
        _ => matches!(key, ast::Expr::Value(_)),
    }
}

/// Plans array operators and subscripts, and infers the types of the parameters in `ANY`.
#[derive(Debug)]
pub(super) struct ArrayPlanner;

impl ExprPlanner for ArrayPlanner {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_concat = expr.op == BinaryOperator::StringConcat;
        convert_to_array(&mut expr.left, &expr.right, is_concat, schema);
        convert_to_array(&mut expr.right, &expr.left, is_concat, schema);

        match expr.op {
            BinaryOperator::PGOverlap => {
                call("array_has_any", vec![expr.left, expr.right]).map(PlannerResult::Planned)
            }
            _ => Ok(PlannerResult::Original(expr)),
        }
    }

    /// DataFusion counts negative subscripts from the end. In PostgreSQL, they are out of range.
    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let raise_to = |index: &mut Expr, minimum: i64| {
            if !index
                .as_literal()
                .is_some_and(|index| index.to_string().parse::<i64>().is_ok_and(|index| index > 0))
            {
                *index = when(index.clone().lt(lit(minimum)), lit(minimum)).otherwise(index.clone())?;
            }
            Ok::<(), DataFusionError>(())
        };

        match &mut access.field_access {
            _ if !access.expr.get_type(schema).is_ok_and(|found| found.is_list()) => {}
            GetFieldAccess::ListIndex { key } if !matches!(access.expr, Expr::AggregateFunction(_)) => {
                **key = call("greatest", vec![std::mem::take(&mut **key), lit(0_i64)])?;
            }
            GetFieldAccess::ListRange { start, stop, .. } => {
                raise_to(start, 1)?;
                raise_to(stop, 0)?;
            }
            _ => {}
        }
        Ok(PlannerResult::Original(access))
    }

    fn plan_scalar(
        &self,
        mut expr: RawScalarExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawScalarExpr>> {
        match (expr.func.name(), expr.args.as_mut_slice()) {
            ("array_length", [_, _]) => {
                let length = expr.func.call(expr.args);
                return call("nullif", vec![length, lit(0_u64)]).map(PlannerResult::Planned);
            }
            (name, [value, array]) if name.ends_with(" any") => {
                if let Expr::Placeholder(Placeholder { field: field @ None, .. }) = array {
                    let element =
                        value.get_type(schema).ok().filter(|found| !found.is_null()).unwrap_or(TEXT);
                    *field = Some(Arc::new(Field::new("", DataType::new_list(element, true), true)));
                }
                if let Expr::Placeholder(Placeholder { field: field @ None, .. }) = value
                    && let Ok(array) = array.get_type(schema)
                {
                    *field = Some(Arc::new(Field::new("", element_type(&array).clone(), true)));
                }
            }
            _ => {}
        }
        Ok(PlannerResult::Original(expr))
    }
}

/// Gives an array in text form, or a parameter, the type of the other operand if that is an array.
fn convert_to_array(operand: &mut Expr, other: &Expr, is_concat: bool, schema: &DFSchema) {
    let is_untyped = match &*operand {
        Expr::Literal(value, _) => value.try_as_str().flatten().is_some_and(|text| text.starts_with('{')),
        Expr::Placeholder(_) => !is_concat,
        _ => false,
    };
    if is_untyped
        && let Ok(array_type) = other.get_type(schema)
        && array_type.is_list()
    {
        if let Expr::Placeholder(placeholder) = operand {
            placeholder.field.get_or_insert_with(|| Arc::new(Field::new("", array_type.clone(), true)));
        }
        *operand = cast(std::mem::take(operand), array_type);
    }
}

/// Replaces the casts between text and arrays.
pub(super) fn replace_cast(expr: &Expr, context: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let Expr::Cast(Cast { expr: value, field }) = expr else { return Ok(None) };
    let target = field.data_type();
    let source = value.get_type(context.schema)?;

    let (function, argument) = match (&source, target) {
        (text, array) if text.is_string() && array.is_list() => {
            ("array_from_text", cast((**value).clone(), TEXT))
        }
        (array, text) if array.is_list() && text.is_string() => ("output_text", (**value).clone()),
        _ => return Ok(None),
    };
    Ok(Some(cast(call(function, vec![argument])?, target.clone())))
}
