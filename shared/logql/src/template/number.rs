//! Arithmetic template functions. They also accept strings; a value that is not a number counts as 0.

use tricord_template::dialect::{FunctionArgs, ParameterType};
use tricord_template::literal;
use tricord_template::text::to_str_lossy;
use tricord_template::value::Value;

use super::{Env, Function};

const ONE_ARG: &[ParameterType] = &[ParameterType::Any];
const TWO_ARGS: &[ParameterType] = &[ParameterType::Any, ParameterType::Any];

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("int", ONE_ARG, |_, args| Ok(Value::int(to_integer(&args.0[0])))),
    Function::new("float64", ONE_ARG, |_, args| Ok(Value::Float(to_float(&args.0[0])))),
    Function::variadic("add", &[], ParameterType::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(to_integer).fold(0, i64::wrapping_add)))
    }),
    Function::variadic("mul", ONE_ARG, ParameterType::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(to_integer).fold(1, i64::wrapping_mul)))
    }),
    Function::new("sub", TWO_ARGS, |_, args| {
        Ok(Value::int64(to_integer(&args.0[0]).wrapping_sub(to_integer(&args.0[1]))))
    }),
    Function::new("div", TWO_ARGS, |_, args| divide_integers(&args, i64::wrapping_div)),
    Function::new("mod", TWO_ARGS, |_, args| divide_integers(&args, i64::wrapping_rem)),
    Function::variadic("max", ONE_ARG, ParameterType::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(to_integer).max().unwrap_or_default()))
    }),
    Function::variadic("min", ONE_ARG, ParameterType::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(to_integer).min().unwrap_or_default()))
    }),
    Function::variadic("maxf", ONE_ARG, ParameterType::Any, |_, args| Ok(reduce_floats(&args, f64::max))),
    Function::variadic("minf", ONE_ARG, ParameterType::Any, |_, args| Ok(reduce_floats(&args, f64::min))),
    Function::variadic("addf", &[], ParameterType::Any, |_, args| {
        reduce_decimals(&args, Some(0.0), Decimal::add, |a, b| a + b)
    }),
    Function::variadic("subf", ONE_ARG, ParameterType::Any, |_, args| {
        reduce_decimals(&args, None, Decimal::subtract, |a, b| a - b)
    }),
    Function::variadic("mulf", ONE_ARG, ParameterType::Any, |_, args| {
        reduce_decimals(&args, None, Decimal::multiply, |a, b| a * b)
    }),
    Function::variadic("divf", ONE_ARG, ParameterType::Any, |_, args| {
        if args.0.iter().skip(1).any(|value| to_float(value) == 0.0) {
            return Err("decimal division by 0".into());
        }
        reduce_decimals(&args, None, Decimal::divide, |a, b| a / b)
    }),
    Function::new("ceil", ONE_ARG, |_, args| Ok(Value::Float(to_float(&args.0[0]).ceil()))),
    Function::new("floor", ONE_ARG, |_, args| Ok(Value::Float(to_float(&args.0[0]).floor()))),
    Function::variadic("round", &[ParameterType::Any, ParameterType::Int], ParameterType::Float, round),
];

/// Converts a value to an integer, truncating a decimal fraction toward zero.
fn to_integer(value: &Value<'_>) -> i64 {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::Float(value) => *value as i64,
        Value::Text(text) => {
            let text = to_str_lossy(text);
            let digits = match text.split_once('.') {
                Some((digits, fraction))
                    if !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit()) =>
                {
                    digits
                }
                _ => &text,
            };
            literal::parse_integer(digits).and_then(|value| i64::try_from(value).ok()).unwrap_or_default()
        }
        other => other.as_int().unwrap_or_default(),
    }
}

fn to_float(value: &Value<'_>) -> f64 {
    match value {
        Value::Bool(value) => f64::from(u8::from(*value)),
        Value::Float(value) => *value,
        Value::Text(text) => match &text[..] {
            // `literal::parse_float` rejects a signed NaN.
            [b'+' | b'-', rest @ ..] if rest.eq_ignore_ascii_case(b"nan") => f64::NAN,
            text => literal::parse_float(&to_str_lossy(text)).unwrap_or_default(),
        },
        other => other.as_int().unwrap_or_default() as f64,
    }
}

fn divide_integers(
    args: &FunctionArgs<'_>,
    operation: fn(i64, i64) -> i64,
) -> Result<Value<'static>, String> {
    match to_integer(&args.0[1]) {
        0 => Err("runtime error: integer divide by zero".into()),
        divisor => Ok(Value::int64(operation(to_integer(&args.0[0]), divisor))),
    }
}

/// Computes the minimum or maximum of the arguments. The result is NaN if any argument is NaN.
fn reduce_floats(args: &FunctionArgs<'_>, choose: fn(f64, f64) -> f64) -> Value<'static> {
    let numbers = args.0.iter().map(to_float);
    let chosen = numbers.reduce(|a, b| if a.is_nan() || b.is_nan() { f64::NAN } else { choose(a, b) });
    Value::Float(chosen.unwrap_or_default())
}

/// Rounds the first argument to the number of decimal places in the second. Rounds up if the discarded
/// fraction is at least the optional third argument, which defaults to 0.5.
fn round<'a>(_: &Env<'a>, args: FunctionArgs<'a>) -> Result<Value<'a>, String> {
    let threshold = args.0.get(2).map_or(0.5, to_float);
    let power = 10f64.powi(i32::try_from(args.int(1)).unwrap_or(i32::MAX));
    let number = to_float(&args.0[0]) * power;
    let rounded = if number.fract() >= threshold { number.ceil() } else { number.floor() };
    Ok(Value::Float(rounded / power))
}

/// Combines the arguments with decimal arithmetic, so that 0.1 + 0.2 is 0.3. Falls back to floats if the
/// digits overflow.
fn reduce_decimals(
    args: &FunctionArgs<'_>,
    start: Option<f64>,
    decimal_op: fn(Decimal, Decimal) -> Option<Decimal>,
    float_op: fn(f64, f64) -> f64,
) -> Result<Value<'static>, String> {
    let mut result: Option<(f64, Option<Decimal>)> = start.map(|start| (start, Decimal::new(start)));
    for number in args.0.iter().map(to_float) {
        if !number.is_finite() {
            let formatted = tricord_template::float::format(number, 'g', None);
            return Err(format!("Cannot create a Decimal from {formatted}"));
        }
        let decimal = Decimal::new(number);
        result = Some(match result {
            None => (number, decimal),
            Some((left, left_decimal)) => {
                match left_decimal
                    .zip(decimal)
                    .and_then(|(left_decimal, decimal)| decimal_op(left_decimal, decimal))
                {
                    Some(exact) => (exact.to_f64(), Some(exact)),
                    None => (float_op(left, number), Decimal::new(float_op(left, number))),
                }
            }
        });
    }
    Ok(Value::Float(result.unwrap_or_default().0))
}

/// A decimal number with the value `digits * 10^exponent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Decimal {
    digits: i128,
    exponent: i32,
}

impl Decimal {
    /// Number of decimal places in the result of a division.
    const DIVISION_DIGITS: i32 = 16;

    fn new(number: f64) -> Option<Self> {
        let text = format!("{number:e}");
        let (mantissa, exponent) = text.split_once('e')?;
        let fraction_digits = mantissa.split_once('.').map_or(0, |(_, digits)| digits.len());
        let exponent = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction_digits).ok()?)?;
        Some(Self { digits: mantissa.replace('.', "").parse().ok()?, exponent })
    }

    fn to_f64(self) -> f64 {
        format!("{}e{}", self.digits, self.exponent).parse().unwrap_or_default()
    }

    fn scale(digits: i128, power: i32) -> Option<i128> {
        if digits == 0 {
            return Some(0);
        }
        digits.checked_mul(10i128.checked_pow(u32::try_from(power).ok()?)?)
    }

    fn add(self, other: Self) -> Option<Self> {
        let exponent = self.exponent.min(other.exponent);
        let left = Self::scale(self.digits, self.exponent - exponent)?;
        let right = Self::scale(other.digits, other.exponent - exponent)?;
        Some(Self { digits: left.checked_add(right)?, exponent })
    }

    fn subtract(self, other: Self) -> Option<Self> {
        self.add(Self { digits: -other.digits, ..other })
    }

    fn multiply(self, other: Self) -> Option<Self> {
        let digits = self.digits.checked_mul(other.digits)?;
        Some(Self { digits, exponent: self.exponent + other.exponent })
    }

    fn divide(self, other: Self) -> Option<Self> {
        let shift = self.exponent - other.exponent + Self::DIVISION_DIGITS;
        let (dividend, divisor) = if shift < 0 {
            (self.digits, Self::scale(other.digits, -shift)?)
        } else {
            (Self::scale(self.digits, shift)?, other.digits)
        };
        let (quotient, remainder) = (dividend.checked_div(divisor)?, dividend.checked_rem(divisor)?);
        let rounds_away_from_zero = remainder.unsigned_abs().checked_mul(2)? >= divisor.unsigned_abs();
        let sign = if (dividend < 0) == (divisor < 0) { 1 } else { -1 };
        Some(Self {
            digits: quotient + if rounds_away_from_zero { sign } else { 0 },
            exponent: -Self::DIVISION_DIGITS,
        })
    }
}
