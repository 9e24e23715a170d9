//! Makes matchers compare `le` and `quantile` as numbers.
//!
//! Senders spell one bound as `1`, `1.0` or `1e+00`, and a rule that uses another spelling would silently match
//! nothing. The matchers become regular expressions, which every data node and federation member understands.

use std::borrow::Cow;

use tricord_model::{MatchOp, Matcher, escape_regexp};

/// Returns `matchers`, with those that compare `le` or `quantile` to numbers widened to all their spellings.
pub(super) fn widen_numeric_matchers(matchers: &[Matcher]) -> Cow<'_, [Matcher]> {
    let mut result = Cow::Borrowed(matchers);
    for (index, matcher) in matchers.iter().enumerate() {
        if let Some(widened) = widen(matcher) {
            result.to_mut()[index] = widened;
        }
    }
    result
}

fn widen(matcher: &Matcher) -> Option<Matcher> {
    if !matches!(matcher.name.as_str(), "le" | "quantile") {
        return None;
    }
    let op = match matcher.op {
        MatchOp::Equal | MatchOp::Regex => MatchOp::Regex,
        MatchOp::NotEqual | MatchOp::NotRegex => MatchOp::NotRegex,
    };
    let original = if op == matcher.op { matcher.value.clone() } else { escape_regexp(&matcher.value) };

    // A regular expression must be a list of numbers. Grafana puts it in parentheses.
    let list = original.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(&original);
    let mut patterns = Vec::new();
    for text in list.split('|') {
        let number = text.replace(r"\.", ".").replace(r"\+", "+").replace(r"\-", "-").parse::<f64>().ok()?;
        patterns.extend(spellings_pattern(number));
    }

    if patterns.is_empty() {
        return None;
    }
    Matcher::new(&matcher.name, op, &format!("{original}|{}", patterns.join("|"))).ok()
}

/// Returns a pattern for all spellings of a number, or `None` unless it is finite.
fn spellings_pattern(number: f64) -> Option<String> {
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    let exponent = match exponent.strip_prefix('-') {
        Some(digits) => format!("-0*{digits}"),
        None => format!(r"\+?0*{exponent}"),
    };

    let decimal = with_trailing_zeros(&number.to_string());
    let mantissa = with_trailing_zeros(mantissa);
    Some(format!("{decimal}|{mantissa}[eE]{exponent}"))
}

/// Returns a pattern for a decimal number with any number of zeros after its last decimal place.
fn with_trailing_zeros(decimal: &str) -> String {
    let zeros = if decimal.contains('.') { "0*" } else { r"(\.0*)?" };
    format!("{}{zeros}", escape_regexp(decimal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, wanted: &str, stored: &str, expected: bool) {
        let matchers = [MatchOp::Equal, MatchOp::NotEqual].map(|op| Matcher::new(name, op, wanted).unwrap());
        let widened = widen_numeric_matchers(&matchers);
        assert_eq!([widened[0].matches(stored), widened[1].matches(stored)], [expected, !expected]);
    }

    #[test]
    fn bounds_and_quantiles_are_compared_as_numbers() {
        check("le", "1.0", "1", true);
        check("le", "1", "1.0", true);
        check("le", "1000000", "1e+06", true);
        check("le", "1.048576e+06", "1048576.0", true);
        check("le", "0.00001", "1.0E-5", true);
        check("le", "-2.5", "-2.50", true);
        check("le", "+Inf", "+Inf", true);
        check("quantile", "0", "0.0", true);

        check("le", "1", "10", false);
        check("le", "1.0", "100", false);
        check("le", "10", "1e+10", false);
        check("le", "0", "", false);
        check("version", "1.0", "1", false);
        check("le", "1|2", "1", false);
    }

    #[test]
    fn lists_in_regular_expressions_are_compared_as_numbers() {
        let cases = [("0.5|1.0", true), (r"(1\.0|\+Inf)", true), ("2(0|1|5)", false), ("1.0|5.*", false)];
        for (pattern, expected) in cases {
            let matchers = [Matcher::new("le", MatchOp::Regex, pattern).unwrap()];
            assert_eq!(widen_numeric_matchers(&matchers)[0].matches("1"), expected, "{pattern}");
        }
    }
}
