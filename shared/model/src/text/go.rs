//! Formats floats as Prometheus does.

pub(super) fn non_finite_name(value: f64) -> Option<&'static str> {
    if value.is_nan() {
        return Some("NaN");
    }
    if value.is_infinite() { Some(if value > 0.0 { "+Inf" } else { "-Inf" }) } else { None }
}

/// Formats `value` like Go's `%g`, with the fewest digits that round-trip. Uses exponent notation if the
/// magnitude is below 1e-04 or at least 1e+06.
#[must_use]
pub fn float_g(value: f64) -> String {
    if let Some(text) = non_finite_name(value) {
        return text.to_owned();
    }
    let scientific = format!("{value:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) { format!("{value}") } else { with_exponent(mantissa, exponent) }
}

/// Formats `value` like Go's `%e`, with the fewest digits that round-trip: `1e+00`.
pub fn float_e(value: f64) -> String {
    if let Some(text) = non_finite_name(value) {
        return text.to_owned();
    }
    let scientific = format!("{value:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    with_exponent(mantissa, exponent.parse().unwrap_or(0))
}

fn with_exponent(mantissa: &str, exponent: i32) -> String {
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.unsigned_abs())
}

/// Formats `value` with two significant digits, like Go's `%.2g`.
pub fn float_g2(value: f64) -> String {
    if let Some(text) = non_finite_name(value) {
        return text.to_owned();
    }
    let scientific = format!("{value:.1e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let mantissa = mantissa.strip_suffix(".0").unwrap_or(mantissa);
    if (-4..2).contains(&exponent) {
        let decimals = usize::try_from(1 - exponent).unwrap_or(0);
        let text = format!("{value:.decimals$}");
        return if text.contains('.') {
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        } else {
            text
        };
    }
    with_exponent(mantissa, exponent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::format_float;

    #[test]
    fn formats_floats_like_go() {
        let cases = [
            (1.0, "1"),
            (0.1, "0.1"),
            (123_456_789.0, "1.23456789e+08"),
            (1e-7, "1e-07"),
            (f64::INFINITY, "+Inf"),
        ];
        for (value, text) in cases {
            assert_eq!(float_g(value), text);
        }
        assert_eq!(format_float(1e21), "1000000000000000000000");
        assert_eq!((float_g2(0.012_345), float_g2(1234.0)), ("0.012".to_owned(), "1.2e+03".to_owned()));
    }

    #[test]
    fn formats_floats_with_an_exponent() {
        for (value, text) in [
            (1.0, "1e+00"),
            (0.0, "0e+00"),
            (-0.00125, "-1.25e-03"),
            (1.5e120, "1.5e+120"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(float_e(value), text);
        }
    }
}
