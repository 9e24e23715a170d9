//! Arithmetic template functions. They also accept strings; a value that is not a number counts as 0.

use tricord_template::dialect::{Args, Kind};
use tricord_template::literal;
use tricord_template::text::characters;
use tricord_template::value::Value;

use super::{Env, Function};

const ONE: &[Kind] = &[Kind::Any];
const TWO: &[Kind] = &[Kind::Any, Kind::Any];

pub(super) static TABLE: &[Function] = &[
    Function::new("int", ONE, |_, args| Ok(Value::int(whole(&args.0[0])))),
    Function::new("float64", ONE, |_, args| Ok(Value::Float(float(&args.0[0])))),
    Function::variadic("add", &[], Kind::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(whole).fold(0, i64::wrapping_add)))
    }),
    Function::variadic("mul", ONE, Kind::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(whole).fold(1, i64::wrapping_mul)))
    }),
    Function::new("sub", TWO, |_, args| Ok(Value::int64(whole(&args.0[0]).wrapping_sub(whole(&args.0[1]))))),
    Function::new("div", TWO, |_, args| divided(&args, i64::wrapping_div)),
    Function::new("mod", TWO, |_, args| divided(&args, i64::wrapping_rem)),
    Function::variadic("max", ONE, Kind::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(whole).max().unwrap_or_default()))
    }),
    Function::variadic("min", ONE, Kind::Any, |_, args| {
        Ok(Value::int64(args.0.iter().map(whole).min().unwrap_or_default()))
    }),
    Function::variadic("maxf", ONE, Kind::Any, |_, args| Ok(extreme(&args, f64::max))),
    Function::variadic("minf", ONE, Kind::Any, |_, args| Ok(extreme(&args, f64::min))),
    Function::variadic("addf", &[], Kind::Any, |_, args| {
        decimal(&args, Some(0.0), Decimal::add, |a, b| a + b)
    }),
    Function::variadic("subf", ONE, Kind::Any, |_, args| {
        decimal(&args, None, Decimal::subtract, |a, b| a - b)
    }),
    Function::variadic("mulf", ONE, Kind::Any, |_, args| {
        decimal(&args, None, Decimal::multiply, |a, b| a * b)
    }),
    Function::variadic("divf", ONE, Kind::Any, |_, args| {
        if args.0.iter().skip(1).any(|value| float(value) == 0.0) {
            return Err("decimal division by 0".into());
        }
        decimal(&args, None, Decimal::divide, |a, b| a / b)
    }),
    Function::new("ceil", ONE, |_, args| Ok(Value::Float(float(&args.0[0]).ceil()))),
    Function::new("floor", ONE, |_, args| Ok(Value::Float(float(&args.0[0]).floor()))),
    Function::variadic("round", &[Kind::Any, Kind::Int], Kind::Float, round),
];

/// Converts a value to an integer, truncating a decimal fraction toward zero.
fn whole(value: &Value<'_>) -> i64 {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::Float(value) => *value as i64,
        Value::Text(text) => {
            let text = characters(text);
            let digits = match text.split_once('.') {
                Some((digits, fraction))
                    if !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit()) =>
                {
                    digits
                }
                _ => &text,
            };
            literal::integer(digits).and_then(|value| i64::try_from(value).ok()).unwrap_or_default()
        }
        other => other.as_int().unwrap_or_default(),
    }
}

fn float(value: &Value<'_>) -> f64 {
    match value {
        Value::Bool(value) => f64::from(u8::from(*value)),
        Value::Float(value) => *value,
        Value::Text(text) => match &text[..] {
            // `literal::float` rejects a signed NaN.
            [b'+' | b'-', rest @ ..] if rest.eq_ignore_ascii_case(b"nan") => f64::NAN,
            text => literal::float(&characters(text)).unwrap_or_default(),
        },
        other => other.as_int().unwrap_or_default() as f64,
    }
}

fn divided(args: &Args<'_>, by: fn(i64, i64) -> i64) -> Result<Value<'static>, String> {
    match whole(&args.0[1]) {
        0 => Err("runtime error: integer divide by zero".into()),
        divisor => Ok(Value::int64(by(whole(&args.0[0]), divisor))),
    }
}

/// Computes the minimum or maximum of the arguments. The result is NaN if any argument is NaN.
fn extreme(args: &Args<'_>, choose: fn(f64, f64) -> f64) -> Value<'static> {
    let numbers = args.0.iter().map(float);
    let chosen = numbers.reduce(|a, b| if a.is_nan() || b.is_nan() { f64::NAN } else { choose(a, b) });
    Value::Float(chosen.unwrap_or_default())
}

/// Rounds up if the remaining fraction is at least the optional third argument, which defaults to 0.5.
fn round<'a>(_: &Env<'a>, args: Args<'a>) -> Result<Value<'a>, String> {
    let up_from = args.0.get(2).map_or(0.5, float);
    let power = 10f64.powi(i32::try_from(args.int(1)).unwrap_or(i32::MAX));
    let number = float(&args.0[0]) * power;
    let rounded = if number.fract() >= up_from { number.ceil() } else { number.floor() };
    Ok(Value::Float(rounded / power))
}

/// Combines the arguments with decimal arithmetic, so that 0.1 + 0.2 is 0.3. Falls back to floats if the
/// digits overflow.
fn decimal(
    args: &Args<'_>,
    start: Option<f64>,
    exact: fn(Decimal, Decimal) -> Option<Decimal>,
    rough: fn(f64, f64) -> f64,
) -> Result<Value<'static>, String> {
    let mut result: Option<(f64, Option<Decimal>)> = start.map(|start| (start, Decimal::new(start)));
    for number in args.0.iter().map(float) {
        if !number.is_finite() {
            let shown = tricord_template::float::format(number, 'g', None);
            return Err(format!("Cannot create a Decimal from {shown}"));
        }
        let decimal = Decimal::new(number);
        result = Some(match result {
            None => (number, decimal),
            Some((left, known)) => {
                match known.zip(decimal).and_then(|(known, decimal)| exact(known, decimal)) {
                    Some(sum) => (sum.float(), Some(sum)),
                    None => (rough(left, number), Decimal::new(rough(left, number))),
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
        let after_point = mantissa.split_once('.').map_or(0, |(_, digits)| digits.len());
        let exponent = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(after_point).ok()?)?;
        Some(Self { digits: mantissa.replace('.', "").parse().ok()?, exponent })
    }

    fn float(self) -> f64 {
        format!("{}e{}", self.digits, self.exponent).parse().unwrap_or_default()
    }

    fn scaled(digits: i128, by: i32) -> Option<i128> {
        if digits == 0 {
            return Some(0);
        }
        digits.checked_mul(10i128.checked_pow(u32::try_from(by).ok()?)?)
    }

    fn add(self, other: Self) -> Option<Self> {
        let exponent = self.exponent.min(other.exponent);
        let left = Self::scaled(self.digits, self.exponent - exponent)?;
        let right = Self::scaled(other.digits, other.exponent - exponent)?;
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
        let (above, below) = if shift < 0 {
            (self.digits, Self::scaled(other.digits, -shift)?)
        } else {
            (Self::scaled(self.digits, shift)?, other.digits)
        };
        let (quotient, rest) = (above.checked_div(below)?, above.checked_rem(below)?);
        let away = rest.unsigned_abs().checked_mul(2)? >= below.unsigned_abs();
        let sign = if (above < 0) == (below < 0) { 1 } else { -1 };
        Some(Self { digits: quotient + if away { sign } else { 0 }, exponent: -Self::DIVISION_DIGITS })
    }
}
