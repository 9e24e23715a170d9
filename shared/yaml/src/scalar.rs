//! The booleans and numbers that an unquoted scalar can spell.

/// The meaning of an unquoted scalar that is not null, if the reader expects no particular type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PlainScalar {
    Boolean(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    String,
}

impl PlainScalar {
    /// Follows the core schema of YAML 1.2, except that `010` is a string.
    pub(crate) fn resolve(text: &str) -> Self {
        match text {
            "true" | "True" | "TRUE" => return Self::Boolean(true),
            "false" | "False" | "FALSE" => return Self::Boolean(false),
            _ if has_leading_zero(text) => return Self::String,
            _ => {}
        }

        if let Some((is_negative, magnitude)) = parse_integer(text) {
            let number = match u64::try_from(magnitude) {
                Ok(magnitude) if is_negative && magnitude > 0 => {
                    0i64.checked_sub_unsigned(magnitude).map(Self::Signed)
                }
                magnitude => magnitude.ok().map(Self::Unsigned),
            };
            return number.unwrap_or(Self::String);
        }

        let finite = || text.parse().ok().filter(|number: &f64| number.is_finite());
        parse_non_finite(text).or_else(finite).map_or(Self::String, Self::Float)
    }

    /// Returns whether `text` is a string to every reader of YAML 1.2, whatever the size of its integers.
    pub(crate) fn is_string(text: &str) -> bool {
        Self::resolve(text) == Self::String && parse_integer(text).is_none() && !has_leading_zero(text)
    }
}

/// Returns whether `text` is an integer such as `010`, which is octal in YAML 1.1 and decimal in YAML 1.2.
fn has_leading_zero(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether a decimal, hexadecimal, octal or binary integer is negative, and its magnitude.
fn parse_integer(text: &str) -> Option<(bool, u128)> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (10, unsigned),
    };

    let magnitude = u128::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    Some((text.starts_with('-'), magnitude))
}

fn parse_non_finite(text: &str) -> Option<f64> {
    match text {
        ".nan" | ".NaN" | ".NAN" => Some(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

/// Parses a decimal number. Accepts both the YAML and the PromQL spellings of infinity and NaN.
pub(crate) fn parse_float(text: &str) -> Option<f64> {
    parse_non_finite(text).or_else(|| text.parse().ok())
}

/// Parses `true`, `yes`, `on`, `false`, `no` or `off`, in any case.
pub(crate) fn parse_boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}
