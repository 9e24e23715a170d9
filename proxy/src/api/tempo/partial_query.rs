//! Recovers the complete conditions of a TraceQL query that is still being typed, for autocompletion of tags
//! and values.

use tricord_traceql::ast::{Attribute, Query};
use tricord_traceql::{parse, parse_attribute};

/// Parses a span filter such as `{ .a = 1 && .b = }`, treating every invalid condition as true. Returns
/// `None` if the remaining conditions match all spans, or if the query does not start with a single span
/// filter. As in Tempo, it also returns `None` if a comparison with an intrinsic, such as `name =`, is
/// incomplete.
pub(super) fn parse_complete_conditions(text: &str) -> Option<Query> {
    let (conditions, rest) = split_conditions(text.trim_start().strip_prefix('{')?);
    let rest = rest.trim_start();
    // Give up if a spanset operator follows the first filter, because the user is then editing a later
    // filter, which selects other spans.
    if !rest.is_empty() && (!rest.starts_with('|') || rest.starts_with("||")) {
        return None;
    }
    // `&&` and `||` have equal precedence and associate to the left, so no parentheses are needed.
    let mut filter = String::new();
    for (operator, condition) in conditions {
        let is_valid = !condition.trim().is_empty() && parse(&format!("{{ {condition} }}")).is_ok();
        if !is_valid && starts_with_intrinsic(condition) {
            return None;
        }
        match (operator, is_valid, filter.is_empty()) {
            ("||", false, _) | ("||", _, true) => filter.clear(),
            (_, false, _) => {}
            (_, true, true) => filter.push_str(condition),
            (_, true, false) => filter.extend([" ", operator, " ", condition]),
        }
    }
    if filter.is_empty() { None } else { parse(&format!("{{ {filter} }}")).ok() }
}

fn starts_with_intrinsic(condition: &str) -> bool {
    let operand = condition.split([' ', '=', '!', '<', '>']).find(|token| !token.is_empty());
    matches!(operand.map(parse_attribute), Some(Ok(Attribute::Intrinsic(_))))
}

/// Splits the body of a span filter at `&&` and `||` outside strings and parentheses. Returns each condition
/// with the operator before it (`&&` for the first), and the text after the closing brace.
fn split_conditions(body: &str) -> (Vec<(&str, &str)>, &str) {
    let mut conditions = Vec::new();
    let (mut operator, mut start, mut depth, mut quote) = ("&&", 0, 0usize, None);
    let mut chars = body.char_indices().peekable();
    while let Some((offset, c)) = chars.next() {
        match (quote, c) {
            (Some('"'), '\\') => _ = chars.next(),
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '`') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.saturating_sub(1),
            (None, '}') => {
                conditions.push((operator, &body[start..offset]));
                return (conditions, &body[offset + 1..]);
            }
            (None, '&' | '|') if depth == 0 => {
                conditions.push((operator, &body[start..offset]));
                // The second character of the operator may not be typed yet.
                start = chars.next_if(|(_, next)| *next == c).map_or(offset, |(second, _)| second) + 1;
                operator = if c == '&' { "&&" } else { "||" };
            }
            _ => {}
        }
    }
    conditions.push((operator, &body[start..]));
    (conditions, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_conditions_match_all_spans() {
        for (typed, expected) in [
            (r#"{ resource.team = "a" && }"#, Some(r#"{ resource.team = "a" }"#)),
            ("{ .a = 1 && span.b = }", Some("{ .a = 1 }")),
            ("{ .a = 1 && name = }", None),
            ("{ .c = && .a = 1 && .b = 2", Some("{ .a = 1 && .b = 2 }")),
            ("{ .a = 1 & }", Some("{ .a = 1 }")),
            (r#"{ .a = "x\" && }" && .b = "ü }"#, Some(r#"{ .a = "x\" && }" }"#)),
            ("{ (.a = 1 || .b = 2) && (.c = 3 || }", Some("{ (.a = 1 || .b = 2) }")),
            ("{ .a = 1 || .b = 2 && .c = }", Some("{ .a = 1 || .b = 2 }")),
            ("{ .a = || .b = 2 && .c = 3 }", Some("{ .c = 3 }")),
            ("{ .a = 1 } | select(", Some("{ .a = 1 }")),
            ("{ .a = 1 || .b = }", None),
            ("{ .a = 1 } >> { .b = }", None),
            ("{ .a = 1 } || { .b = }", None),
            ("{ .a = }", None),
            ("{", None),
            ("nonsense", None),
        ] {
            assert_eq!(
                parse_complete_conditions(typed),
                expected.map(|text| parse(text).unwrap()),
                "{typed}"
            );
        }
    }
}
