//! Element-wise functions over floats.

use tricord_series::{ArithmeticOperator, Comparison, FloatOperator};

use crate::ast::BinaryOp;
use crate::calendar::{civil_from_sample, days_in_month};
use crate::functions::Function;

/// Returns the kernel of an element-wise PromQL function, or `None` for other functions.
pub(crate) fn elementwise_kernel(function: Function) -> Option<fn(f64) -> f64> {
    use Function as F;
    Some(match function {
        F::Abs => f64::abs,
        F::Ceil => f64::ceil,
        F::Floor => f64::floor,
        F::Exp => f64::exp,
        F::Sqrt => f64::sqrt,
        F::Ln => f64::ln,
        F::Log2 => f64::log2,
        F::Log10 => f64::log10,
        F::Sin => f64::sin,
        F::Cos => f64::cos,
        F::Tan => f64::tan,
        F::Asin => f64::asin,
        F::Acos => f64::acos,
        F::Atan => f64::atan,
        F::Sinh => f64::sinh,
        F::Cosh => f64::cosh,
        F::Tanh => f64::tanh,
        F::Asinh => f64::asinh,
        F::Acosh => f64::acosh,
        F::Atanh => f64::atanh,
        F::Rad => |v| v * std::f64::consts::PI / 180.0,
        F::Deg => |v| v * 180.0 / std::f64::consts::PI,
        F::Sgn => |v| {
            if v < 0.0 {
                -1.0
            } else if v > 0.0 {
                1.0
            } else {
                v
            }
        },
        _ => return date_kernel(function),
    })
}

/// Returns the kernel of a date function. Its argument is a Unix time in seconds.
fn date_kernel(function: Function) -> Option<fn(f64) -> f64> {
    use Function as F;
    Some(match function {
        F::DayOfMonth => |t| f64::from(civil_from_sample(t).day),
        F::DayOfWeek => |t| f64::from(civil_from_sample(t).weekday),
        F::DayOfYear => |t| f64::from(civil_from_sample(t).day_of_year),
        F::DaysInMonth => |t| {
            let civil = civil_from_sample(t);
            f64::from(days_in_month(civil.year, civil.month))
        },
        F::Hour => |t| f64::from(civil_from_sample(t).hour),
        F::Minute => |t| f64::from(civil_from_sample(t).minute),
        F::Month => |t| f64::from(civil_from_sample(t).month),
        F::Year => |t| civil_from_sample(t).year as f64,
        _ => return None,
    })
}

/// Returns the operator to apply to two floats, or `None` for the set and trim operators.
#[inline]
pub(crate) fn float_operator(op: BinaryOp, return_bool: bool) -> Option<FloatOperator> {
    let compare = |comparison| FloatOperator::from_comparison(comparison, return_bool);
    Some(match op {
        BinaryOp::Add => FloatOperator::Arithmetic(ArithmeticOperator::Add),
        BinaryOp::Sub => FloatOperator::Arithmetic(ArithmeticOperator::Sub),
        BinaryOp::Mul => FloatOperator::Arithmetic(ArithmeticOperator::Mul),
        BinaryOp::Div => FloatOperator::Arithmetic(ArithmeticOperator::Div),
        BinaryOp::Mod => FloatOperator::Arithmetic(ArithmeticOperator::Mod),
        BinaryOp::Pow => FloatOperator::Arithmetic(ArithmeticOperator::Pow),
        BinaryOp::Atan2 => FloatOperator::Arithmetic(ArithmeticOperator::Atan2),
        BinaryOp::Eql => compare(Comparison::Equal),
        BinaryOp::Neq => compare(Comparison::NotEqual),
        BinaryOp::Lss => compare(Comparison::Less),
        BinaryOp::Lte => compare(Comparison::LessOrEqual),
        BinaryOp::Gtr => compare(Comparison::Greater),
        BinaryOp::Gte => compare(Comparison::GreaterOrEqual),
        BinaryOp::And | BinaryOp::Or | BinaryOp::Unless | BinaryOp::TrimUpper | BinaryOp::TrimLower => {
            return None;
        }
    })
}
