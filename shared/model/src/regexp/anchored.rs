//! Patterns that must match a whole value, as after `=~`.
//!
//! A dashboard variable with "All" selected becomes a list of literals, such as `(pod-1|pod-2)`. Such a list is
//! matched as a hash set, because its automaton would take more than 50 times the memory of its text.

use std::sync::Arc;

use foldhash::HashSet;
use regex_automata::meta::Regex;

use super::escape::parse_escape;
use super::{METACHARACTERS, MatcherError, budget, compile_anchored, search_checkpoint};

/// Estimated memory per literal in a set, excluding its text.
const LITERAL_OVERHEAD_BYTES: usize = 64;

/// A compiled pattern that matches the same values as [`compile_anchored`], but has no capture groups.
#[derive(Clone, Debug)]
pub struct AnchoredPattern(Arc<MatchStrategy>);

#[derive(Debug)]
enum MatchStrategy {
    Literals(HashSet<Box<str>>),
    /// With the text that every match starts with. Comparing it rejects a value ten times as fast.
    Regex(Box<str>, Regex),
}

impl AnchoredPattern {
    /// Compiles a pattern in Go's syntax. Equal patterns in one request share their memory.
    ///
    /// # Errors
    /// Same as [`compile_anchored`], except that only the request's budget limits a list of literals.
    pub fn new(pattern: &str) -> Result<Self, MatcherError> {
        budget::share(pattern, || {
            let strategy = match parse_literals(pattern)? {
                Some(literals) => MatchStrategy::Literals(literals),
                None => MatchStrategy::Regex(literal_prefix(pattern).into(), compile_anchored(pattern)?),
            };
            Ok(Self(Arc::new(strategy)))
        })
    }

    /// Returns whether all of `value` matches.
    #[must_use]
    pub fn is_match(&self, value: &str) -> bool {
        match &*self.0 {
            MatchStrategy::Literals(literals) => literals.contains(value),
            MatchStrategy::Regex(prefix, regex) => {
                if !value.starts_with(&**prefix) {
                    return false;
                }
                search_checkpoint(regex, value);
                regex.is_match(value)
            }
        }
    }
}

/// Returns a prefix of all values that a pattern matches.
fn literal_prefix(pattern: &str) -> &str {
    let literal = pattern.split(METACHARACTERS).next().unwrap_or_default();
    match pattern.as_bytes().get(literal.len()) {
        _ if pattern.contains('|') => "",
        Some(b'.' | b'[') => literal,
        // A repetition may follow, which can make the last character optional.
        _ => &literal[..literal.floor_char_boundary(literal.len().saturating_sub(1))],
    }
}

/// Removes the anchors and the group that may enclose a list. If they do not enclose the whole pattern, as in
/// `(a)|(b)`, the result is not a list of literals.
fn strip_enclosing_group(pattern: &str) -> &str {
    let unanchored = pattern.strip_prefix('^').and_then(|rest| rest.strip_suffix('$')).unwrap_or(pattern);
    let opened = unanchored.strip_prefix("(?:").or_else(|| unanchored.strip_prefix('('));
    opened.and_then(|rest| rest.strip_suffix(')')).unwrap_or(unanchored)
}

/// Returns the alternatives of a pattern if all are literals, and charges the request's budget for them.
fn parse_literals(pattern: &str) -> Result<Option<HashSet<Box<str>>>, MatcherError> {
    let mut rest = strip_enclosing_group(pattern);
    let count = rest.bytes().filter(|byte| *byte == b'|').count() + 1;
    let bytes = 2 * pattern.len() + count * LITERAL_OVERHEAD_BYTES;
    budget::check_available(bytes)?;

    let mut literals = HashSet::default();
    let mut literal = String::new();
    while let Some(offset) = rest.find(METACHARACTERS) {
        let (text, operator) = rest.split_at(offset);
        literal.push_str(text);

        if let Some(after) = operator.strip_prefix('|') {
            literals.insert(literal.as_str().into());
            literal.clear();
            rest = after;
        } else if operator.starts_with('\\')
            && let Ok((escaped, after)) = parse_escape(operator)
        {
            literal.push(escaped);
            rest = after;
        } else {
            return Ok(None);
        }
    }
    literals.insert((literal + rest).into());

    budget::charge_bytes(bytes)?;
    Ok(Some(literals))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lists_of_dashboard_variables_are_sets() {
        let expected: HashSet<Box<str>> = ["", "a|b", "10.0.0.1"].into_iter().map(Box::from).collect();
        for template in ["LIST", "(LIST)", "(?:LIST)", "^(LIST)$"] {
            let pattern = template.replace("LIST", r"a\|b|10\.0\.0\.1|");
            assert_eq!(parse_literals(&pattern), Ok(Some(expected.clone())), "{pattern}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn matches_the_same_values_as_the_regex(
            pattern in r"\^?(\(|\(\?:)?(a|b|ü|\||\||\\|\\\.|\\x61|\\d|\\\)|[.()$*?]){0,5}\)?\$?",
        ) {
            let compiled = AnchoredPattern::new(&pattern);
            let regex = compile_anchored(&pattern);
            prop_assert_eq!(compiled.as_ref().err(), regex.as_ref().err());

            let (Ok(compiled), Ok(regex)) = (compiled, regex) else { return Ok(()) };
            let parts = ["", "a", "b", "ü", ".", "|", "\\", "(", ")", "^", "$", "d", "1", "\n"];
            for value in parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}"))) {
                prop_assert_eq!(compiled.is_match(&value), regex.is_match(&value), "{:?}", value);
            }
        }
    }
}
