//! Float formatting, as in Go's `strconv.FormatFloat`.

/// No `f64` has nonzero digits beyond this precision.
const MAX_DIGITS: usize = 1100;

/// Formats a float in one of Go's formats (`e E f g G x X b`). Without a precision, uses the fewest digits
/// that round-trip.
pub fn format(value: f64, verb: char, precision: Option<usize>) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.into();
    }
    match verb {
        'f' => format_fixed(value, precision),
        'e' | 'E' => {
            let (sign, digits, exponent) = decompose(value, precision.map(|digits| digits + 1));
            format_scientific(sign, &digits, exponent, precision.unwrap_or(digits.len() - 1), verb)
        }
        'x' | 'X' => {
            let text = format_hex(value, precision);
            if verb == 'X' { text.to_ascii_uppercase() } else { text }
        }
        'b' => {
            let (mantissa, exponent) = mantissa_and_exponent(value);
            format!("{}{mantissa}p{exponent:+}", if value.is_sign_negative() { "-" } else { "" })
        }
        _ => format_general(value, precision, verb),
    }
}

fn format_fixed(value: f64, precision: Option<usize>) -> String {
    let Some(precision) = precision else { return format!("{value}") };
    let mut text = format!("{value:.*}", precision.min(MAX_DIGITS));
    text.extend(std::iter::repeat_n('0', precision.saturating_sub(MAX_DIGITS)));
    text
}

/// Formats as `%g` does: in scientific notation if the exponent is below -4 or reaches the precision, and in
/// fixed-point notation otherwise.
fn format_general(value: f64, precision: Option<usize>, verb: char) -> String {
    let (sign, digits, exponent) = decompose(value, precision.map(|digits| digits.max(1)));
    let digits = match digits.trim_end_matches('0') {
        "" => "0",
        trimmed => trimmed,
    };
    let integer_digits = exponent + 1;
    let count = i32::try_from(digits.len()).unwrap_or(i32::MAX);
    let exponent_limit = match precision {
        None => 6,
        Some(precision) => {
            let precision = i32::try_from(precision.max(1)).unwrap_or(i32::MAX);
            if precision > count && count >= integer_digits { count } else { precision }
        }
    };
    if exponent < -4 || exponent >= exponent_limit {
        let verb = if verb == 'G' { 'E' } else { 'e' };
        return format_scientific(sign, digits, exponent, digits.len() - 1, verb);
    }
    let mut text = String::from(sign);
    if integer_digits <= 0 {
        text.push_str("0.");
        text.extend((integer_digits..0).map(|_| '0'));
        text.push_str(digits);
        return if value == 0.0 { format!("{sign}0") } else { text };
    }
    let split = usize::try_from(integer_digits).unwrap_or_default();
    if digits.len() <= split {
        text.push_str(digits);
        text.extend(std::iter::repeat_n('0', split - digits.len()));
    } else {
        text.push_str(&digits[..split]);
        text.push('.');
        text.push_str(&digits[split..]);
    }
    text
}

/// Returns the sign, `digits` significant digits and the decimal exponent of the first digit. If `digits` is
/// `None`, returns the fewest digits that round-trip.
fn decompose(value: f64, digits: Option<usize>) -> (&'static str, String, i32) {
    let text = match digits {
        Some(digits) => format!("{:.*e}", digits.min(MAX_DIGITS) - 1, value.abs()),
        None => format!("{:e}", value.abs()),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let sign = if value.is_sign_negative() { "-" } else { "" };
    (sign, mantissa.replace('.', ""), exponent.parse().unwrap_or_default())
}

fn format_scientific(sign: &str, digits: &str, exponent: i32, fraction_digits: usize, verb: char) -> String {
    let mut text = format!("{sign}{}", &digits[..1]);
    if fraction_digits > 0 {
        text.push('.');
        text.push_str(&digits[1..]);
        text.extend(std::iter::repeat_n('0', (fraction_digits + 1).saturating_sub(digits.len())));
    }
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    text.push_str(&format!("{verb}{exponent_sign}{:02}", exponent.abs()));
    text
}

/// Returns the integer mantissa and the exponent, such that the absolute value is `mantissa * 2^exponent`.
fn mantissa_and_exponent(value: f64) -> (u64, i32) {
    let bits = value.to_bits();
    let exponent = i32::try_from(bits >> 52 & 0x7ff).unwrap_or_default();
    let mantissa = bits & ((1 << 52) - 1);
    if exponent == 0 { (mantissa, -1074) } else { (mantissa | 1 << 52, exponent - 1075) }
}

fn format_hex(value: f64, precision: Option<usize>) -> String {
    let (mut mantissa, mut exponent) = mantissa_and_exponent(value);
    if mantissa == 0 {
        exponent = 0;
    } else {
        let shift = mantissa.leading_zeros() - 11;
        mantissa <<= shift;
        exponent += 52 - i32::try_from(shift).unwrap_or_default();
    }
    if let Some(digits) = precision.filter(|&digits| digits < 13) {
        let dropped_bits = 52 - 4 * digits;
        let (half, remainder) = (1u64 << (dropped_bits - 1), mantissa & ((1 << dropped_bits) - 1));
        mantissa >>= dropped_bits;
        mantissa += u64::from(remainder > half || remainder == half && mantissa & 1 == 1);
        mantissa <<= dropped_bits;
        if mantissa >> 53 != 0 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    let all_digits = format!("{:013x}", mantissa & ((1 << 52) - 1));
    let digits = match precision {
        None => all_digits.trim_end_matches('0').to_owned(),
        Some(precision) => {
            let mut digits = all_digits[..precision.min(13)].to_owned();
            digits.extend(std::iter::repeat_n('0', precision.saturating_sub(13)));
            digits
        }
    };
    let point = if digits.is_empty() { "" } else { "." };
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    format!("{sign}0x{}{point}{digits}p{exponent_sign}{:02}", mantissa >> 52, exponent.abs())
}
