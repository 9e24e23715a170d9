//! TraceQL values, used for both query literals and span attributes.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::duration::format_go_duration;
pub use tricord_model::duration::parse_traceql_duration_ns as parse_duration_literal;
use tricord_model::named_enum;

use crate::operator::Op;

/// A typed value. `==` also requires equal types; use [`Value::holds`] for TraceQL comparison semantics.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// `nil`, the absence of a value.
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A string.
    Text(Cow<'a, str>),
    /// A span status.
    Status(Status),
    /// A span kind.
    Kind(Kind),
}

named_enum! {
    /// The status of a span, in the order of the OTLP numbers. The names are TraceQL keywords.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Status {
        Unset = "unset",
        Ok = "ok",
        Error = "error",
    }
}

named_enum! {
    /// The kind of a span, in the order of the OTLP numbers. The names are TraceQL keywords.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Kind {
        Unspecified = "unspecified",
        Internal = "internal",
        Server = "server",
        Client = "client",
        Producer = "producer",
        Consumer = "consumer",
    }
}

impl Status {
    /// Converts an OTLP status code. Unknown codes become `Unset`.
    #[must_use]
    pub fn of_number(number: u64) -> Self {
        usize::try_from(number).ok().and_then(|index| Self::ALL.get(index)).copied().unwrap_or(Self::Unset)
    }
}

impl Kind {
    /// Converts an OTLP span kind. Unknown numbers become `Unspecified`.
    #[must_use]
    pub fn of_number(number: u64) -> Self {
        usize::try_from(number)
            .ok()
            .and_then(|index| Self::ALL.get(index))
            .copied()
            .unwrap_or(Self::Unspecified)
    }
}

impl<'a> Value<'a> {
    /// Creates a borrowed string value.
    #[must_use]
    #[inline]
    pub fn text(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// Returns a copy that borrows the string, if any.
    #[must_use]
    #[inline]
    pub fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::text(text),
            other => other.clone(),
        }
    }

    /// Converts a borrowed string into an owned string.
    #[must_use]
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(boolean) => Value::Bool(boolean),
            Self::Int(number) => Value::Int(number),
            Self::Float(number) => Value::Float(number),
            Self::Duration(nanos) => Value::Duration(nanos),
            Self::Text(text) => Value::Text(Cow::Owned(text.into_owned())),
            Self::Status(status) => Value::Status(status),
            Self::Kind(kind) => Value::Kind(kind),
        }
    }

    /// Formats the value without the quotes and escapes of a string literal.
    #[must_use]
    pub fn to_unquoted_string(&self) -> String {
        match self {
            Self::Text(text) => text.to_string(),
            value => value.to_string(),
        }
    }

    /// Returns a numeric value as a float. Durations are in nanoseconds.
    #[must_use]
    #[inline]
    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Int(number) | Self::Duration(number) => Some(*number as f64),
            Self::Float(number) => Some(*number),
            _ => None,
        }
    }

    /// Compares two numbers or two strings. Returns `None` for other types and for NaN.
    #[inline]
    fn compare_ordered(&self, other: &Value<'_>) -> Option<Ordering> {
        match (self, other) {
            (Self::Int(a) | Self::Duration(a), Value::Int(b) | Value::Duration(b)) => Some(a.cmp(b)),
            (Self::Int(a) | Self::Duration(a), Value::Float(b)) => compare_int_to_float(*a, *b),
            (Self::Float(a), Value::Int(b) | Value::Duration(b)) => {
                compare_int_to_float(*b, *a).map(Ordering::reverse)
            }
            (Self::Float(a), Value::Float(b)) => a.partial_cmp(b),
            (Self::Text(a), Value::Text(b)) => Some(a.as_bytes().cmp(b.as_bytes())),
            _ => None,
        }
    }

    /// Evaluates the comparison `self op other`. Returns false for incompatible types and for regex
    /// operators, which the caller must handle.
    #[must_use]
    #[inline]
    pub fn holds(&self, op: Op, other: &Value<'_>) -> bool {
        let are_equal = match (self, other) {
            (Self::Bool(a), Value::Bool(b)) => Some(a == b),
            (Self::Status(a), Value::Status(b)) => Some(a == b),
            (Self::Kind(a), Value::Kind(b)) => Some(a == b),
            _ => None,
        };
        if let Some(are_equal) = are_equal {
            return (op == Op::Equal && are_equal) || (op == Op::NotEqual && !are_equal);
        }
        let are_numbers = || self.number().is_some() && other.number().is_some();
        let Some(order) = self.compare_ordered(other) else {
            // NaN is not equal to anything.
            return op == Op::NotEqual && are_numbers();
        };
        op.comparison().is_some_and(|comparison| comparison.holds(&order, &Ordering::Equal))
    }

    /// Applies an arithmetic operator. Returns `None` for non-numeric operands, integer division by zero and
    /// integer overflow. The result is a float if either operand is; otherwise it is a duration if either
    /// operand is.
    #[must_use]
    pub fn compute(&self, op: Op, other: &Value<'_>) -> Option<Value<'static>> {
        let integer_op = |a: i64, b: i64| match op {
            Op::Add => a.checked_add(b),
            Op::Subtract => a.checked_sub(b),
            Op::Multiply => a.checked_mul(b),
            Op::Divide => a.checked_div(b),
            Op::Modulo => a.checked_rem(b),
            Op::Power => a.checked_pow(u32::try_from(b).ok()?),
            _ => None,
        };
        match (self, other) {
            (Self::Int(a), Value::Int(b)) => integer_op(*a, *b).map(Value::Int),
            (Self::Int(a) | Self::Duration(a), Value::Int(b) | Value::Duration(b)) => {
                integer_op(*a, *b).map(Value::Duration)
            }
            _ => Some(Value::Float(op.arithmetic()?.apply(self.number()?, other.number()?))),
        }
    }

    #[inline]
    fn tag(&self) -> u8 {
        match self {
            Self::Nil => 0,
            Self::Bool(_) => 1,
            Self::Int(_) => 2,
            Self::Float(_) => 3,
            Self::Duration(_) => 4,
            Self::Text(_) => 5,
            Self::Status(_) => 6,
            Self::Kind(_) => 7,
        }
    }

    /// Returns the payload as 64 bits, or 0 for strings.
    #[inline]
    fn bits(&self) -> u64 {
        match self {
            Self::Nil | Self::Text(_) => 0,
            Self::Bool(boolean) => u64::from(*boolean),
            Self::Int(number) | Self::Duration(number) => *number as u64,
            Self::Float(number) => number.to_bits(),
            Self::Status(status) => *status as u64,
            Self::Kind(kind) => *kind as u64,
        }
    }

    /// Appends the binary encoding to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        out.u8(self.tag());
        match self {
            Self::Text(text) => out.str(text),
            other => out.u64(other.bits()),
        }
    }

    /// Decodes the output of [`Value::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Value<'static>, CodecError> {
        let tag = input.u8()?;
        if tag == 5 {
            return Ok(Value::Text(Cow::Owned(input.str()?.to_owned())));
        }
        let bits = input.u64()?;
        Ok(match tag {
            0 => Value::Nil,
            1 => Value::Bool(bits != 0),
            2 => Value::Int(bits as i64),
            3 => Value::Float(f64::from_bits(bits)),
            4 => Value::Duration(bits as i64),
            6 => Value::Status(Status::of_number(bits)),
            7 => Value::Kind(Kind::of_number(bits)),
            _ => return Err(CodecError::Invalid("unknown TraceQL value type")),
        })
    }
}

/// Compares an integer with a float exactly, without rounding the integer.
fn compare_int_to_float(integer: i64, float: f64) -> Option<Ordering> {
    const I64_OVERFLOW: f64 = 9_223_372_036_854_775_808.0;
    if float.is_nan() {
        None
    } else if float >= I64_OVERFLOW {
        Some(Ordering::Less)
    } else if float < -I64_OVERFLOW {
        Some(Ordering::Greater)
    } else {
        let truncated = float.trunc();
        Some(integer.cmp(&(truncated as i64)).then_with(|| truncated.total_cmp(&float)))
    }
}

impl PartialEq for Value<'_> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Text(a), Self::Text(b)) => a == b,
            _ => (self.tag(), self.bits()) == (other.tag(), other.bits()),
        }
    }
}

impl Eq for Value<'_> {}

impl PartialOrd for Value<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Value<'_> {
    /// A total order for sorting and map keys: by type, then by value.
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            (Self::Int(a), Self::Int(b)) | (Self::Duration(a), Self::Duration(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => a.total_cmp(b),
            _ => (self.tag(), self.bits()).cmp(&(other.tag(), other.bits())),
        }
    }
}

impl Hash for Value<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u8(self.tag());
        match self {
            Self::Text(text) => text.hash(state),
            other => state.write_u64(other.bits()),
        }
    }
}

impl fmt::Display for Value<'_> {
    /// Formats the value as a TraceQL literal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(boolean) => write!(f, "{boolean}"),
            Self::Int(i64::MIN) => f.write_str("minInt"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Float(number) => write!(f, "{number:?}"),
            Self::Duration(nanos) => f.write_str(&format_go_duration(*nanos)),
            Self::Text(text) => write_quoted(text, f),
            Self::Status(status) => f.write_str(status.as_str()),
            Self::Kind(kind) => f.write_str(kind.as_str()),
        }
    }
}

/// Writes a quoted string with the escape sequences that the lexer accepts.
pub(crate) fn write_quoted(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("\"")?;
    for c in text.chars() {
        match c {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\t' => f.write_str("\\t")?,
            '\r' => f.write_str("\\r")?,
            c => write!(f, "{c}")?,
        }
    }
    f.write_str("\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_without_rounding() {
        let holds = |a: Value<'_>, op, b: Value<'_>| a.holds(op, &b);
        assert!(holds(Value::Int(i64::MAX), Op::Less, Value::Float(9_223_372_036_854_775_808.0)));
        assert!(holds(Value::Int(i64::MIN), Op::Equal, Value::Float(-9_223_372_036_854_775_808.0)));
        assert!(holds(Value::Float(24.5), Op::Greater, Value::Int(24)));
        assert!(holds(Value::Float(-24.5), Op::Less, Value::Int(-24)));
        assert!(holds(Value::Duration(5), Op::Equal, Value::Float(5.0)));
        assert!(holds(Value::Float(f64::NAN), Op::NotEqual, Value::Int(1)));
        assert!(!holds(Value::Float(f64::NAN), Op::Equal, Value::Float(f64::NAN)));
        for op in [Op::Equal, Op::NotEqual, Op::Less] {
            assert!(!holds(Value::text("1"), op, Value::Int(1)), "{op}");
        }
    }

    #[test]
    fn integer_arithmetic_yields_integers() {
        let text = |a: Value<'_>, op, b: Value<'_>| a.compute(op, &b).map(|value| value.to_string());
        assert_eq!(text(Value::Int(7), Op::Divide, Value::Int(2)).as_deref(), Some("3"));
        assert_eq!(text(Value::Int(7), Op::Divide, Value::Float(2.0)).as_deref(), Some("3.5"));
        assert_eq!(text(Value::Int(7), Op::Divide, Value::Int(0)), None);
        assert_eq!(text(Value::Int(2), Op::Power, Value::Int(9)).as_deref(), Some("512"));
        assert_eq!(text(Value::Duration(10), Op::Multiply, Value::Int(100)).as_deref(), Some("1µs"));
        assert_eq!(text(Value::text("a"), Op::Add, Value::text("b")), None);
    }

    #[test]
    fn durations_round_trip() {
        let cases = [
            (0, "0s"),
            (1, "1ns"),
            (600_000, "600µs"),
            (45_500_000, "45.5ms"),
            (3_523_922_121, "3.523922121s"),
            (60_000_000_000, "1m0s"),
            (5_400_000_000_000, "1h30m0s"),
        ];
        for (nanos, text) in cases {
            assert_eq!(format_go_duration(nanos), text);
            assert_eq!(parse_duration_literal(text), Some(nanos), "{text}");
        }
        assert_eq!(format_go_duration(-1_500_000_000), "-1.5s");
        assert_eq!(parse_duration_literal("1w2d"), Some(777_600_000_000_000));
        for invalid in ["", "5x", "s", "1.2.3s", "5"] {
            assert_eq!(parse_duration_literal(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn encoding_round_trips() {
        let values = [
            Value::Nil,
            Value::Bool(true),
            Value::Int(-5),
            Value::Float(-0.0),
            Value::Duration(7),
            Value::text("ä"),
            Value::Status(Status::Error),
            Value::Kind(Kind::Consumer),
        ];
        let mut bytes = Vec::new();
        values.iter().for_each(|value| value.encode(&mut Writer::new(&mut bytes)));
        let input = &mut Reader::new(&bytes);
        for value in values {
            assert_eq!(Value::decode(input), Ok(value));
        }
        assert!(input.is_empty());
    }
}
