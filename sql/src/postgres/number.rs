//! Numbers.
//!
//! Most values that are `numeric` in PostgreSQL, such as `1.5` or an average, are floats here. The planner knows
//! which, and calls the functions named `numeric_NAME` for them. These treat a float as the shortest decimal number
//! that it represents, so `0.1 + 0.2` is `0.3`. The functions named `checked_OPERATOR` fail on overflow.

mod arithmetic;
mod format;
mod math;
mod text;

use datafusion::arrow::datatypes::DataType::{Int16, Int32, Int64};

use super::{Input, Output, Overload, SqlType};
use crate::overloads;
use arithmetic::Operation::{Add, Divide, Modulo, Multiply, Subtract};
pub(crate) use arithmetic::nearest_numeric;
use arithmetic::{Operation, map_floats};
use format::format_number;
use math::{checked, logarithm, power, round_digits, round_to_integer, width_bucket};
pub use text::{float_text, real_text};

pub(super) const OPERATORS: &[Overload] = overloads! {
    "checked_add"(a: Int8, b: Int8) -> Int8 = Add.integer(a, b)?, batch = |args, _| Add.integers(args);
    "checked_subtract"(a: Int8, b: Int8) -> Int8 = Subtract.integer(a, b)?,
        batch = |args, _| Subtract.integers(args);
    "checked_multiply"(a: Int8, b: Int8) -> Int8 = Multiply.integer(a, b)?,
        batch = |args, _| Multiply.integers(args);

    "checked_add"(a: Float8, b: Float8) -> Float8 = Add.float(a, b)?,
        batch = |args, _| map_floats(args, |a, b| a + b);
    "checked_subtract"(a: Float8, b: Float8) -> Float8 = Subtract.float(a, b)?,
        batch = |args, _| map_floats(args, |a, b| a - b);
    "checked_multiply"(a: Float8, b: Float8) -> Float8 = Multiply.float(a, b)?,
        batch = |args, _| map_floats(args, |a, b| a * b);
    "checked_divide"(a: Float8, b: Float8) -> Float8 = Divide.float(a, b)?,
        batch = |args, _| map_floats(args, |a, b| a / b);
    "checked_modulo"(a: Float8, b: Float8) -> Float8 = Modulo.float(a, b)?;

    "numeric_add"(a: Float8, b: Float8) -> Float8 = Add.numeric(a, b)?,
        batch = |args, _| map_floats(args, |a, b| Add.decimal(a, b));
    "numeric_subtract"(a: Float8, b: Float8) -> Float8 = Subtract.numeric(a, b)?,
        batch = |args, _| map_floats(args, |a, b| Subtract.decimal(a, b));
    "numeric_multiply"(a: Float8, b: Float8) -> Float8 = Multiply.numeric(a, b)?,
        batch = |args, _| map_floats(args, |a, b| Multiply.decimal(a, b));
    "numeric_divide"(a: Float8, b: Float8) -> Float8 = Divide.numeric(a, b)?,
        batch = |args, _| map_floats(args, |a, b| Divide.decimal(a, b));
    "numeric_modulo"(a: Float8, b: Float8) -> Float8 = Modulo.numeric(a, b)?;
};

pub(super) const CASTS: &[Overload] = overloads! {
    "cast_to_int2"(x: Float8) -> Int2 = round_to_integer(x, 16)?, batch = |args, _| math::round_all(args, &Int16);
    "cast_to_int4"(x: Float8) -> Int4 = round_to_integer(x, 32)?, batch = |args, _| math::round_all(args, &Int32);
    "cast_to_int8"(x: Float8) -> Int8 = round_to_integer(x, 64)?, batch = |args, _| math::round_all(args, &Int64);
    "cast_to_float4"(x: Float8) -> Float4 = checked(f64::from(x as f32), &[x])?;
    "cast_to_float4"(x: Text) -> Float4 = text::parse_float::<f32>(x)?;
    "cast_to_float8"(x: Text) -> Float8 = text::parse_float::<f64>(x)?, batch = |args, _| text::parse_all(args);
    "cast_to_text"(x: Float4) -> Text = real_text(x as f32);
    "cast_to_text"(x: Float8) -> Text = float_text(x);
    "numeric_text"(x: Any, min_scale: Int8) -> Text = text::numeric_text(x, min_scale);
    "significant_digits"(x: Float8, count: Int8) -> Text = text::significant_digits(x, count);
    "nearest_numeric"(x: Float8) -> Float8 = nearest_numeric(x);
};

pub(super) const FUNCTIONS: &[Overload] = overloads! {
    "round_ties_even"(x: Float8) -> Float8 = x.round_ties_even();
    "numeric_round"(x: Float8, digits: Int8) -> Float8 = round_digits(x, digits, f64::round);
    "numeric_trunc"(x: Float8, digits: Int8) -> Float8 = round_digits(x, digits, f64::trunc);
    "nullif_float"(a: Float8, b: Any) -> Float8 =
        (!matches!(b, Input::Float(b) if a == b || (a.is_nan() && b.is_nan()))).then_some(a);
    "sign"(x: Float8) -> Float8 = f64::from(i8::from(x > 0.0) - i8::from(x < 0.0));
    "div"(a: Int8, b: Int8) -> Int8 = Divide.integer(a, b)?;
    "div"(a: Float8, b: Float8) -> Float8 = Divide.numeric(a, b)?.trunc() + 0.0;

    "power"(base: Float8, exponent: Float8) -> Float8 = power(base, exponent)?;
    "exp"(x: Float8) -> Float8 = checked(x.exp(), &[x])?;
    "ln"(x: Float8) -> Float8 = logarithm(x, f64::ln)?;
    "log10"(x: Float8) -> Float8 = logarithm(x, f64::log10)?;
    "log"(x: Float8) -> Float8 = logarithm(x, f64::log10)?;
    "log"(base: Float8, x: Float8) -> Float8 = Divide.float(logarithm(x, f64::ln)?, logarithm(base, f64::ln)?)?;
    "degrees"(x: Float8) -> Float8 = Divide.float(x, 1_f64.to_radians())?;
    "sin"(x: Float8) -> Float8 = math::within_domain(x, f64::sin)?;
    "cos"(x: Float8) -> Float8 = math::within_domain(x, f64::cos)?;
    "tan"(x: Float8) -> Float8 = math::within_domain(x, f64::tan)?;
    "asin"(x: Float8) -> Float8 = math::within_domain(x, f64::asin)?;
    "acos"(x: Float8) -> Float8 = math::within_domain(x, f64::acos)?;
    "acosh"(x: Float8) -> Float8 = math::within_domain(x, f64::acosh)?;
    "atanh"(x: Float8) -> Float8 = math::within_domain(x, f64::atanh)?;

    "width_bucket"(x: Float8, low: Float8, high: Float8, count: Int8) -> Int4 =
        width_bucket([x, low, high], count, Operation::float)?;
    "numeric_width_bucket"(x: Float8, low: Float8, high: Float8, count: Int8) -> Int4 =
        width_bucket([x, low, high], count, Operation::numeric)?;

    "to_char"(x: Int8, pattern: Text) -> Text = format_number(pattern, usize::MAX, |_| x.to_string())?;
    "to_char"(x: Float8, pattern: Text) -> Text = format_number(pattern, format::float_scale(x), |scale| {
        if x.is_finite() { format!("{x:.scale$}") } else { float_text(x) }
    })?;
    "numeric_to_char"(x: Float8, pattern: Text) -> Text =
        format_number(pattern, usize::MAX, |scale| round_digits(x, scale as i64, f64::round).to_string())?;
};

pub(super) const NULL_COUNTS: &[Overload] = &[
    null_count("num_nulls", |inputs, _| Ok(Output::Int(count_nulls(inputs)))),
    null_count("num_nonnulls", |inputs, _| Ok(Output::Int(inputs.len() as i64 - count_nulls(inputs)))),
];

const fn null_count(name: &'static str, row_kernel: super::RowKernel) -> Overload {
    let arguments = &[SqlType::Any, SqlType::Any];
    Overload { name, arguments, is_variadic: true, result: SqlType::Int4, row_kernel, batch_kernel: None }
}

fn count_nulls(inputs: &[Input<'_>]) -> i64 {
    inputs.iter().filter(|input| matches!(input, Input::Null)).count() as i64
}
