//! Binary operators on two floats, shared by metric evaluation and constant folding in the pretty printer.

use tricord_series::{ArithmeticOperator, FloatOperator};

use crate::ast::BinaryOp;

/// Applies an operator to two scalars. A comparison returns 0 or 1.
pub(crate) fn apply_to_scalars(op: BinaryOp, a: f64, b: f64) -> f64 {
    apply(op, true, a, b, a).unwrap_or(f64::NAN)
}

/// Applies an operator to two values, as [`FloatOperator::apply`] does. A set operator returns NaN.
pub(crate) fn apply(op: BinaryOp, return_bool: bool, a: f64, b: f64, sample: f64) -> Option<f64> {
    let operator = match op {
        BinaryOp::Add => FloatOperator::Arithmetic(ArithmeticOperator::Add),
        BinaryOp::Sub => FloatOperator::Arithmetic(ArithmeticOperator::Sub),
        BinaryOp::Mul => FloatOperator::Arithmetic(ArithmeticOperator::Mul),
        BinaryOp::Div => FloatOperator::Arithmetic(ArithmeticOperator::DivOrNan),
        BinaryOp::Mod => FloatOperator::Arithmetic(ArithmeticOperator::Mod),
        BinaryOp::Pow => FloatOperator::Arithmetic(ArithmeticOperator::Pow),
        BinaryOp::Compare(comparison) => FloatOperator::from_comparison(comparison, return_bool),
        BinaryOp::Or | BinaryOp::And | BinaryOp::Unless => return Some(f64::NAN),
    };
    operator.apply(a, b, sample)
}
