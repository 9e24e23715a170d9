//! Gives quoted literals and parameters the type that an operator or a function needs.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawScalarExpr};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{Expr, ExprSchemable, cast};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use tricord_sql::schema::TEXT;

/// Changes operands and arguments, and leaves the planning to the other planners.
#[derive(Debug)]
pub(super) struct UntypedPlanner;

impl ExprPlanner for UntypedPlanner {
    fn plan_binary_op(
        &self,
        mut raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator as B;
        let (text, other) = match (is_quoted(&raw.left), is_quoted(&raw.right)) {
            (true, false) => (&mut raw.left, &raw.right),
            (false, true) => (&mut raw.right, &raw.left),
            _ => return Ok(PlannerResult::Original(raw)),
        };

        match (&raw.op, other.get_type(schema)) {
            (B::Plus | B::Minus | B::Multiply | B::Divide | B::Modulo, Ok(found)) if found.is_numeric() => {
                set_type(text, if found.is_integer() { DataType::Int64 } else { DataType::Float64 });
            }
            (B::Eq | B::NotEq, Ok(DataType::Boolean)) => set_type(text, DataType::Boolean),
            _ => {}
        }
        Ok(PlannerResult::Original(raw))
    }

    fn plan_scalar(&self, mut raw: RawScalarExpr, schema: &DFSchema) -> Result<PlannerResult<RawScalarExpr>> {
        let argument_types = |untyped: DataType| {
            let fields = raw.args.iter().map(|argument| {
                let found =
                    if is_untyped(argument) { untyped.clone() } else { argument.get_type(schema).ok()? };
                Some(Arc::new(Field::new("", found, true)))
            });
            fields_with_udf(&fields.collect::<Option<Vec<_>>>()?, raw.func.as_ref()).ok()
        };
        if !raw.args.iter().any(is_untyped) {
            return Ok(PlannerResult::Original(raw));
        }
        let text_targets = argument_types(TEXT);
        let rejects_text = text_targets.is_none();
        let targets = text_targets.or_else(|| argument_types(DataType::Null));

        for (argument, target) in raw.args.iter_mut().zip(targets.unwrap_or_default()) {
            let target = target.data_type();
            let needs_type = if rejects_text {
                !target.is_null() && !target.is_string()
            } else {
                // A driver encodes a parameter as the type that the server describes.
                !is_quoted(argument) && (target.is_numeric() || target.is_temporal())
            };
            if is_untyped(argument) && needs_type {
                set_type(argument, target.clone());
            }
        }
        Ok(PlannerResult::Original(raw))
    }
}

fn is_quoted(expr: &Expr) -> bool {
    expr.as_literal().is_some_and(|value| value.try_as_str().is_some())
}

fn is_untyped(expr: &Expr) -> bool {
    is_quoted(expr) || matches!(expr, Expr::Placeholder(parameter) if parameter.field.is_none())
}

fn set_type(expr: &mut Expr, target: DataType) {
    match expr {
        Expr::Placeholder(parameter) => parameter.field = Some(Field::new("", target, true).into()),
        _ => *expr = cast(std::mem::take(expr), target),
    }
}
