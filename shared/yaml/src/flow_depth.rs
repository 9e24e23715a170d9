//! Bounds the nesting of brackets before libyaml reads a text. Its scanner has no depth limit, and its time grows
//! with the square of the depth.
//!
//! Counting brackets is not enough, because strings and comments can hide the closing ones. Inside brackets, a few
//! states recognize those. Whether a bracket outside starts a collection depends on the indentation, so the check
//! assumes that any may, and keeps the greatest depth for each state.

/// `serde_yaml_ng` rejects deeper nesting, but only after libyaml has scanned the whole text.
const MAX_FLOW_DEPTH: usize = 128;

/// The kind of token that the scanner is reading.
#[derive(Clone, Copy, PartialEq)]
enum TokenState {
    BetweenTokens,
    PlainScalar,
    TagOrAnchor,
    SingleQuoted,
    DoubleQuoted,
    Escape,
    Comment,
}

use TokenState::{BetweenTokens, Comment, DoubleQuoted, Escape, PlainScalar, SingleQuoted, TagOrAnchor};

const STATES: [TokenState; 7] =
    [BetweenTokens, PlainScalar, TagOrAnchor, SingleQuoted, DoubleQuoted, Escape, Comment];

/// Returns `false` if libyaml cannot nest deeper than the limit.
pub(crate) fn may_nest_too_deeply(text: &str) -> bool {
    let mut depths = [0; STATES.len()];

    for character in text.chars() {
        let mut next_depths = [0; STATES.len()];
        next_depths[BetweenTokens as usize] = usize::from(matches!(character, '[' | '{'));

        for (state, depth) in STATES.into_iter().zip(depths).filter(|(_, depth)| *depth > 0) {
            for &next in next_states(state, character) {
                let depth = match (next, character) {
                    (BetweenTokens, '[' | '{') => depth + 1,
                    (BetweenTokens, ']' | '}') => depth - 1,
                    _ => depth,
                };
                next_depths[next as usize] = next_depths[next as usize].max(depth);
            }
        }

        depths = next_depths;
        if depths[BetweenTokens as usize] > MAX_FLOW_DEPTH {
            return true;
        }
    }
    false
}

/// Returns all states that can follow, if that depends on the neighboring characters.
fn next_states(state: TokenState, character: char) -> &'static [TokenState] {
    let is_break = matches!(character, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}');
    let is_space = is_break || matches!(character, ' ' | '\t');

    match (state, character) {
        (SingleQuoted, '\'') | (DoubleQuoted, '"') => &[BetweenTokens],
        (DoubleQuoted, '\\') => &[Escape],
        (SingleQuoted, _) | (BetweenTokens, '\'') => &[SingleQuoted],
        (DoubleQuoted | Escape, _) | (BetweenTokens, '"') => &[DoubleQuoted],
        (Comment, _) if is_break => &[BetweenTokens],
        (Comment, _) | (BetweenTokens, '#') => &[Comment],
        (BetweenTokens | TagOrAnchor, _) if is_space => &[BetweenTokens],
        (TagOrAnchor, '[' | '{' | ']' | '}' | ',' | ':' | '?') => &[TagOrAnchor, BetweenTokens],
        (TagOrAnchor, _) | (BetweenTokens, '!' | '&' | '*') => &[TagOrAnchor],
        (_, '[' | '{' | ']' | '}' | ',') | (BetweenTokens, ':' | '?') => &[BetweenTokens],
        (_, ':' | '?' | '\u{feff}') => &[PlainScalar, BetweenTokens],
        (_, '#') => &[PlainScalar, Comment],
        _ => &[PlainScalar],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_deep_nesting_despite_hidden_closing_brackets() {
        for level in [
            "[",
            "{a: ",
            "[']', ",
            r#"["\"]", "#,
            "[ # ]\n",
            "[a # ]\n, ",
            "[it's, ']', ",
            "[!<a]> ",
            "{a: '}', b: ",
        ] {
            assert!(may_nest_too_deeply(&format!("it's: {}", level.repeat(200))), "{level}");
        }
    }

    #[test]
    fn accepts_long_files_with_shallow_brackets() {
        let entry = r#"
- targets: ['a:80', "b:80", it's, # [old]
]
  labels: {team: "{{ $labels.team }}", regex: '[a-z]+'}
  expr: sum(rate(calls{job!="a", code=~"5.."}[5m:1m]))
  summary: The {{ $value | printf "%.1f" }} of the user's {{ $labels.job }}"#;

        assert!(!may_nest_too_deeply(&entry.repeat(1_000)));
    }
}
