//! Replaces the operators, casts and functions whose result depends on the [`NumberKind`] of their operands.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType::{self, Decimal128, Float32, Float64, Int32, Int64};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::binary::binary_numeric_coercion;
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast};
use datafusion::logical_expr::{
    AggregateUDF, BinaryExpr, Expr, ExprSchemable, Operator, WindowFunctionDefinition, binary_expr, cast, lit,
};
use tricord_sql::functions::aggregate_functions;

use super::decimals::{self, DEFAULT_SCALE, MAX_PRECISION, UNCONSTRAINED};
use super::kind::COMMON_TYPE_FUNCTIONS;
use super::kind::NumberKind::{self, Float, Numeric, Other};
use crate::dialect::casts::convert;
use crate::dialect::{RewriteContext, call};
use crate::traversal::RewriteTree;

/// The functions that convert their arguments to text.
const TEXT_FUNCTIONS: [&str; 5] = ["concat", "concat_ws", "format", "quote_literal", "quote_nullable"];

/// Rewrites an expression of the given kind, after its children have been rewritten.
pub(super) fn rewrite(
    mut expr: Expr,
    kind: NumberKind,
    operands: &[NumberKind],
    schema: &DFSchema,
) -> Result<Transformed<Expr>> {
    let greatest = operands.iter().copied().max().unwrap_or(Other);
    if greatest == Other && !kind.is_numeric() {
        return Ok(Transformed::no(expr));
    }

    // DataFusion rounds the offset of a RANGE frame to the scale of the sort key.
    if let Expr::WindowFunction(call) = &mut expr {
        for key in &mut call.params.order_by {
            if matches!(key.expr.get_type(schema)?, Decimal128(_, ..10)) {
                key.expr = cast(key.expr.clone(), UNCONSTRAINED);
            }
        }
    }

    let replacement = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_numerical_operators() => {
            arithmetic(left, *op, right, kind, schema)?
        }
        Expr::Negative(value) => match value.get_type(schema)? {
            Float32 => arithmetic(value, Operator::Multiply, &lit(-1_f32), kind, schema)?,
            data_type if data_type.is_decimal() => None,
            _ => arithmetic(value, Operator::Multiply, &lit(-1_i8), kind, schema)?,
        },
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            let source = value.get_type(schema)?;
            if *field.data_type() == UNCONSTRAINED {
                let (precision, scale) = decimals::required_digits(value, &source);
                Arc::make_mut(field).set_data_type(Decimal128(precision.min(MAX_PRECISION), scale));
            }
            **value = prepare_cast(std::mem::take(value.as_mut()), greatest, &source, field.data_type())?;
            return Ok(Transformed::yes(expr));
        }

        Expr::BinaryExpr(BinaryExpr { op: Operator::StringConcat, .. }) => {
            return to_text(expr, operands, schema);
        }
        Expr::ScalarFunction(call) if TEXT_FUNCTIONS.contains(&call.name()) => {
            return to_text(expr, operands, schema);
        }
        Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) if greatest >= Numeric(0) => {
            return align_operands(expr, operands, schema);
        }
        Expr::Case(_) if kind == Float => return align_operands(expr, operands, schema),
        Expr::ScalarFunction(call) if COMMON_TYPE_FUNCTIONS.contains(&call.name()) => {
            return align_operands(expr, operands, schema);
        }
        Expr::ScalarFunction(function) => rewrite_call(function, kind, operands, schema)?,

        Expr::AggregateFunction(call) if kind.is_numeric() => {
            let is_changed = use_numeric_aggregate(&mut call.func, &call.params.args, schema)?;
            return Ok(Transformed::new_transformed(expr, is_changed));
        }
        // DataFusion would convert the default value to the type of the first argument.
        Expr::WindowFunction(call) if matches!(call.fun.name(), "lag" | "lead") => {
            let [value, _, default] = call.params.args.as_mut_slice() else {
                return Ok(Transformed::no(expr));
            };
            let (source, other) = (value.get_type(schema)?, default.get_type(schema)?);
            let target = binary_numeric_coercion(&source, &other).filter(|_| !other.is_integer());
            *value = convert(std::mem::take(value), &source, target.as_ref().unwrap_or(&source));
            return Ok(Transformed::yes(expr));
        }
        Expr::WindowFunction(call) if kind.is_numeric() => {
            let call = call.as_mut();
            let is_changed = match &mut call.fun {
                WindowFunctionDefinition::AggregateUDF(function) => {
                    use_numeric_aggregate(function, &call.params.args, schema)?
                }
                WindowFunctionDefinition::WindowUDF(_) => false,
            };
            return Ok(Transformed::new_transformed(expr, is_changed));
        }
        _ => None,
    };
    Ok(replacement.map_or(Transformed::no(expr), Transformed::yes))
}

/// Returns a literal such as `1e9` as an integer.
fn integral_literal(expr: &Expr) -> Option<Expr> {
    let Expr::Literal(ScalarValue::Float64(Some(value)), _) = expr else { return None };
    value.to_string().parse::<i64>().ok().map(lit)
}

fn arithmetic(
    left: &Expr,
    op: Operator,
    right: &Expr,
    kind: NumberKind,
    schema: &DFSchema,
) -> Result<Option<Expr>> {
    let types = [left.get_type(schema)?, right.get_type(schema)?];
    if !types.iter().all(DataType::is_numeric) {
        return Ok(None);
    }
    let has_float = types.iter().any(DataType::is_floating);
    let has_decimal = types.iter().any(DataType::is_decimal)
        || [left, right].iter().any(|operand| matches!(operand, Expr::Literal(ScalarValue::UInt64(_), _)));
    let operand = |value: &Expr, index: usize, to: &DataType| convert(value.clone(), &types[index], to);
    let function = |prefix: &str, to: &DataType| {
        let name = match op {
            Operator::Plus => "add",
            Operator::Minus => "subtract",
            Operator::Multiply => "multiply",
            Operator::Divide => "divide",
            _ => "modulo",
        };
        call(&format!("{prefix}_{name}"), vec![operand(left, 0, to), operand(right, 1, to)])
    };

    if has_decimal && !has_float && kind != Float {
        return decimals::arithmetic(left.clone(), op, right.clone(), schema).map(Some);
    }
    // A float would lose the last digits of `time_ns % 1e9`.
    if let Some(divisor) = integral_literal(right).filter(|_| op == Operator::Modulo && types[0] == Int64) {
        return Ok(Some(cast(binary_expr(left.clone(), op, divisor), Float64)));
    }
    if has_float || has_decimal || (op == Operator::Divide && kind >= Numeric(0)) {
        let result = function(if kind.is_numeric() { "numeric" } else { "checked" }, &Float64)?;
        return Ok(Some(if types == [Float32, Float32] { cast(result, Float32) } else { result }));
    }

    // DataFusion's unsigned integers, such as `row_number()`, are signed in PostgreSQL.
    let widest = types.iter().max_by_key(|data_type| data_type.primitive_width());
    let result_type = widest.filter(|_| types.iter().all(DataType::is_signed_integer)).unwrap_or(&Int64);
    Ok(Some(match op {
        Operator::Divide | Operator::Modulo => {
            binary_expr(operand(left, 0, result_type), op, operand(right, 1, result_type))
        }
        _ => convert(function("checked", &Int64)?, &Int64, result_type),
    }))
}

/// Rounds or formats a value, so that a cast of the result agrees with PostgreSQL's cast of the value.
fn prepare_cast(value: Expr, kind: NumberKind, source: &DataType, target: &DataType) -> Result<Expr> {
    match kind {
        _ if !source.is_numeric() => Ok(value),
        Numeric(scale) if target.is_string() => call("numeric_text", vec![value, lit(scale)]),
        Numeric(_) if target.is_integer() && !source.is_integer() => call("round", vec![value]),
        Float if target.is_decimal() && source.is_floating() => {
            call("significant_digits", vec![value, lit(if *source == Float32 { 6_i64 } else { 15 })])
        }
        _ => Ok(value),
    }
}

fn to_text(expr: Expr, operands: &[NumberKind], schema: &DFSchema) -> Result<Transformed<Expr>> {
    let mut kinds = operands.iter();
    expr.rewrite_children(|operand| match kinds.next() {
        Some(Numeric(scale)) if operand.get_type(schema)?.is_numeric() => {
            call("numeric_text", vec![operand, lit(*scale)]).map(Transformed::yes)
        }
        _ => Ok(Transformed::no(operand)),
    })
}

/// Converts the operands that DataFusion would coerce to another type than PostgreSQL.
fn align_operands(expr: Expr, operands: &[NumberKind], schema: &DFSchema) -> Result<Transformed<Expr>> {
    let mut has_decimal = false;
    expr.apply_children(|operand| {
        has_decimal |= operand.get_type(schema)?.is_decimal();
        Ok(TreeNodeRecursion::Continue)
    })?;
    let has_float = operands.contains(&Float);
    let is_case = matches!(expr, Expr::Case(_));
    let is_call = matches!(expr, Expr::ScalarFunction(_));
    let compares_numbers = !is_case && !is_call && !operands.contains(&Other);
    let widens_reals = compares_numbers && operands.iter().any(|kind| *kind != Float);

    expr.rewrite_children(|operand| {
        let data_type = operand.get_type(schema)?;
        // DataFusion would convert a literal argument to a decimal with the rounding error of its float.
        if is_call
            && has_decimal
            && !has_float
            && let Some(ScalarValue::Float64(Some(value))) = operand.as_literal()
            && let Some((precision, scale)) = decimals::constant_digits(&operand)
        {
            return Ok(Transformed::yes(cast(lit(value.to_string()), Decimal128(precision, scale))));
        }

        let target = match data_type {
            Float32 if widens_reals => Float64,
            Decimal128(..) if has_float => Float64,
            _ if data_type.is_string() && has_decimal && !has_float && !is_case => {
                let (precision, scale) = decimals::required_digits(&operand, &data_type);
                Decimal128(precision, scale)
            }
            _ => {
                let integer = integral_literal(&operand).filter(|_| compares_numbers && !has_float);
                return Ok(integer.map_or(Transformed::no(operand), Transformed::yes));
            }
        };
        Ok(Transformed::yes(cast(operand, target)))
    })
}

fn rewrite_call(
    function: &ScalarFunction,
    kind: NumberKind,
    operands: &[NumberKind],
    schema: &DFSchema,
) -> Result<Option<Expr>> {
    let Some(first) = function.args.first() else { return Ok(None) };
    let data_type = first.get_type(schema)?;
    if !data_type.is_numeric() {
        return Ok(None);
    }
    let name = function.name();
    let original = || Expr::ScalarFunction(function.clone());
    let mut args = function.args.clone();

    Ok(Some(match (name, kind) {
        ("round", Float) if args.len() == 1 && data_type.is_floating() => call("round_ties_even", args)?,
        ("round" | "trunc", Numeric(scale)) if data_type.is_decimal() => {
            let has_constant_scale = args.get(1).is_none_or(|digits| digits.as_literal().is_some());
            if !has_constant_scale || scale > i64::from(DEFAULT_SCALE) {
                return Ok(None);
            }
            cast(original(), Decimal128(MAX_PRECISION, scale as i8))
        }
        ("round" | "trunc", Numeric(_)) if data_type.is_floating() || name == "trunc" => {
            args.resize(args.len().max(2), lit(0_i64));
            call(&format!("numeric_{name}"), args)?
        }
        ("ceil" | "log" | "log10" | "power" | "sqrt", Numeric(_))
            if name != "ceil" || data_type.is_floating() =>
        {
            call("nearest_numeric", vec![original()])?
        }
        ("to_char" | "width_bucket", _)
            if !data_type.is_integer() && NumberKind::common(operands.iter().copied()).is_numeric() =>
        {
            call(&format!("numeric_{name}"), args)?
        }
        // A negative `integer` has eight hexadecimal digits.
        ("to_hex", _)
            if operands == [NumberKind::Integer] && (data_type == Int32 || first.as_literal().is_some()) =>
        {
            function.func.call(vec![cast(first.clone(), Int64) & lit(i64::from(u32::MAX))])
        }
        // `ANY` converts an array literal to the type of the value.
        _ if name.ends_with(" any") && matches!(data_type, Decimal128(_, ..10)) => {
            args[0] = cast(first.clone(), UNCONSTRAINED);
            function.func.call(args)
        }
        // PostgreSQL's mathematical functions have no variants for `real`.
        _ if data_type == Float32 && args.len() == 1 && original().get_type(schema)? == Float32 => {
            args[0] = cast(first.clone(), Float64);
            function.func.call(args)
        }
        _ => return Ok(None),
    }))
}

/// Replaces `sum` or `avg` of floats with the variant that removes the rounding error of the decimal digits.
fn use_numeric_aggregate(function: &mut Arc<AggregateUDF>, args: &[Expr], schema: &DFSchema) -> Result<bool> {
    let [value] = args else { return Ok(false) };
    if !matches!(function.name(), "sum" | "avg") || !value.get_type(schema)?.is_floating() {
        return Ok(false);
    }
    let name = format!("numeric_{}", function.name());
    if let Some(replacement) = aggregate_functions().into_iter().find(|other| other.name() == name) {
        *function = replacement;
    }
    Ok(true)
}

/// Makes -0 equal to 0 in `nullif` and in the keys of windows, where DataFusion compares the bits of floats.
pub(in crate::dialect) fn equate_zeros(expr: &Expr, context: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let is_float = |value: &Expr| matches!(value.get_type(context.schema), Ok(Float64));
    match expr {
        Expr::ScalarFunction(function)
            if function.name() == "nullif" && function.args.iter().all(is_float) =>
        {
            call("nullif_float", function.args.clone()).map(Some)
        }
        Expr::WindowFunction(window) => {
            let mut window = window.clone();
            let params = &mut window.params;
            let keys = params.order_by.iter_mut().map(|sort| &mut sort.expr).chain(&mut params.partition_by);

            let mut is_changed = false;
            for key in keys.filter(|key| is_float(key)) {
                *key = call("checked_add", vec![std::mem::take(key), lit(0.0)])?;
                is_changed = true;
            }
            Ok(is_changed.then_some(Expr::WindowFunction(window)))
        }
        _ => Ok(None),
    }
}
