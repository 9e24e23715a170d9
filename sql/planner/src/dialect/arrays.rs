//! Rewrites `ANY` and `ALL`, array operators, subscripts and casts, and `ARRAY(subquery)`.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::{Cast, Placeholder};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr, RawScalarExpr,
};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, Operator, cast, lit, when};
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, ArrayElemTypeDef, BinaryOperator, FunctionArguments, Ident, SelectItem, SetExpr,
    Subscript, TableAliasColumnDef, TableFactor, UnaryOperator,
};
use tricord_sql::postgres::array::{any_function_name, element_type};
use tricord_sql::postgres::{SqlType, find_cast};
use tricord_sql::schema::TEXT;

use super::calls::{as_call, function_name, number_syntax, reads_columns, take};
use super::syntax::{select_all, table_alias};
use super::{RewriteContext, call, call_syntax};
use crate::error::SqlError;

/// The maximum size of an array that `array_remove` or `&&` evaluates twice.
const MAX_REPEATED_EXPRESSIONS: usize = 1000;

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
            if function_name(name) == "array" =>
        {
            *expr = array_from_query(query.clone())?;
        }
        // `ClauseRewriter` replaces the other constructors later, so that `= ANY` of constants becomes `IN`.
        E::Array(_) => replace_constructor(expr, reads_columns),
        E::Cast {
            kind,
            expr: value,
            data_type: ast::DataType::Array(ArrayElemTypeDef::SquareBracket(target, _)),
            ..
        } => {
            let elements: Vec<&mut E> = match &mut **value {
                E::Array(array) => array.elem.iter_mut().collect(),
                other => as_call(other).filter(|(name, _)| name == "make_array").unwrap_or_default().1,
            };
            for element in elements {
                if matches!(element, E::Array(_))
                    || as_call(element).is_some_and(|(name, _)| name == "make_array")
                {
                    continue;
                }
                let data_type = (**target).clone();
                *element =
                    E::Cast { kind: kind.clone(), expr: take(element).into(), data_type, format: None };
                super::rewrite_expr(element)?;
            }
            if matches!(**target, ast::DataType::Uuid | ast::DataType::JSON | ast::DataType::JSONB) {
                **target = ast::DataType::Text;
            }
        }
        E::CompoundFieldAccess { access_chain, .. } => {
            for access in access_chain {
                if let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) = access {
                    lower_bound.get_or_insert_with(|| number_syntax(1));
                    upper_bound.get_or_insert_with(|| number_syntax(i32::MAX as u64));
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// Replaces `ARRAY[…]` with `make_array` if `needs_call` is true for an element. DataFusion plans the elements of
/// a constructor without the columns of outer queries.
pub(super) fn replace_constructor(expr: &mut ast::Expr, needs_call: fn(&ast::Expr) -> bool) {
    if let ast::Expr::Array(array) = expr
        && array.elem.iter().any(needs_call)
    {
        *expr = call_syntax("make_array", std::mem::take(&mut array.elem));
    }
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

/// Rewrites `ARRAY(query)` onto `array_agg`, which receives the rows in the order of the query.
fn array_from_query(query: Box<ast::Query>) -> Result<ast::Expr, SqlError> {
    let mut alias = table_alias("elements".to_owned());
    alias.columns.push(TableAliasColumnDef::from_name("element"));
    let elements = TableFactor::Derived { lateral: false, subquery: query, alias: Some(alias), sample: None };

    let mut outer = select_all(elements)?;
    if let SetExpr::Select(select) = outer.body.as_mut() {
        let array = call_syntax("array_agg", vec![ast::Expr::Identifier(Ident::new("element"))]);
        select.projection = vec![SelectItem::UnnamedExpr(array)];
    }
    Ok(call_syntax("coalesce", vec![ast::Expr::Subquery(outer), call_syntax("make_array", Vec::new())]))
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

        // Unlike in DataFusion's functions, a NULL element matches nothing.
        let is_list = |operand: &Expr| operand.get_type(schema).is_ok_and(|found| found.is_list());
        let (array, part) = match expr.op {
            BinaryOperator::PGOverlap => return overlap(expr.left, expr.right).map(PlannerResult::Planned),
            BinaryOperator::AtArrow if is_list(&expr.left) => (expr.left, expr.right),
            BinaryOperator::ArrowAt if is_list(&expr.right) => (expr.right, expr.left),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        call("array_has_all", vec![call("array_compact", vec![array])?, part]).map(PlannerResult::Planned)
    }

    /// DataFusion counts negative subscripts from the end. In PostgreSQL, they are out of range.
    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let raise_to = |index: &mut Expr, minimum: i64| {
            call("array_bound", vec![std::mem::take(index), lit(minimum)]).map(|raised| *index = raised)
        };

        match &mut access.field_access {
            _ if !access.expr.get_type(schema).is_ok_and(|found| found.is_list()) => {}
            GetFieldAccess::ListIndex { key }
                if !matches!(key.as_literal(), Some(ScalarValue::Int64(Some(1..)))) =>
            {
                raise_to(key, 0)?;
                let index = std::mem::take(&mut **key);
                return call("array_element", vec![access.expr, index]).map(PlannerResult::Planned);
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
            // Arithmetic on DataFusion's unsigned results would give decimals.
            ("array_length", [_, _]) => {
                let length = cast(expr.func.call(expr.args), DataType::Int64);
                return call("nullif", vec![length, lit(0_i64)]).map(PlannerResult::Planned);
            }
            ("array_length" | "array_position" | "cardinality", _) => {
                return Ok(PlannerResult::Planned(cast(expr.func.call(expr.args), DataType::Int64)));
            }
            ("array_remove", [_, _]) => return remove_all(expr.args).map(PlannerResult::Planned),
            ("array_replace", _) => return call("array_replace_all", expr.args).map(PlannerResult::Planned),
            ("generate_series", [_, _, step])
                if step.as_literal().is_some_and(|step| step.try_as_str().is_some()) =>
            {
                *step = cast(std::mem::take(step), SqlType::Interval.arrow_type());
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

/// Plans `array_remove`. DataFusion removes only one element, and returns NULL instead of removing NULLs.
fn remove_all(arguments: Vec<Expr>) -> Result<Expr> {
    let [array, element] = arguments.as_slice() else {
        return plan_err!("array_remove() takes two arguments");
    };
    let without_nulls = call("array_compact", vec![array.clone()])?;
    match element.as_literal().map(ScalarValue::is_null) {
        Some(true) => return Ok(without_nulls),
        Some(false) => return call("array_remove_all", arguments),
        None => {}
    }

    check_repeatable(array, "array_remove()")?;
    call("coalesce", vec![call("array_remove_all", arguments)?, without_nulls])
}

/// Plans `&&`. DataFusion returns false for NULL and an empty array.
fn overlap(left: Expr, right: Expr) -> Result<Expr> {
    check_repeatable(&left, "&&")?;
    let has_any = call("array_has_any", vec![call("array_compact", vec![left.clone()])?, right])?;
    when(left.is_not_null(), has_any).end()
}

fn check_repeatable(array: &Expr, operation: &str) -> Result<()> {
    let mut size = 0;
    array.apply(|_| {
        size += 1;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if size > MAX_REPEATED_EXPRESSIONS {
        return plan_err!("the array in {operation} is too complex");
    }
    Ok(())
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

/// Replaces the casts between text and arrays, and those whose elements need a replaced cast.
pub(super) fn replace_cast(expr: &Expr, context: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let Expr::Cast(Cast { expr: value, field }) = expr else { return Ok(None) };
    let target = field.data_type();
    let source = value.get_type(context.schema)?;

    let text_type = TEXT;
    let (array, from) = match (&source, target) {
        (array, text) if array.is_list() && text.is_string() => {
            return Ok(Some(cast(call("output_text", vec![(**value).clone()])?, target.clone())));
        }
        (text, array) if text.is_string() && array.is_list() => {
            (call("array_from_text", vec![cast((**value).clone(), TEXT)])?, &text_type)
        }
        (array, _) if array.is_list() && target.is_list() => ((**value).clone(), element_type(array)),
        _ => return Ok(None),
    };

    let to = element_type(target);
    let converted = match find_cast(from, to, false).filter(|_| from != to).map(|(_, found)| found.result) {
        Some(SqlType::Text) => call("array_cast_to_text", vec![array])?,
        Some(
            result @ (SqlType::Int2
            | SqlType::Int4
            | SqlType::Int8
            | SqlType::Timestamp
            | SqlType::TimestampTz),
        ) => {
            let example = lit(ScalarValue::try_new_null(&result.arrow_type())?);
            let integers = call("array_cast_to_integer", vec![array, example])?;
            cast(integers, DataType::new_list(result.arrow_type(), true))
        }
        _ => array,
    };
    Ok(Some(cast(converted, target.clone())))
}
