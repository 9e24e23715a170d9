//! Regular expression line filters and the `regexp` parser.

use std::borrow::Cow;

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use regex_automata::util::primitives::PatternID;
use tricord_model::compile_search;

use super::labels::LabelSink;

fn compile(pattern: &str) -> Result<Regex, String> {
    compile_search(pattern).map_err(|error| error.to_string())
}

/// Compiles the regular expression of a line filter. Duplicate group names are allowed because captures are
/// not used.
pub(super) fn compile_filter(pattern: &str) -> Result<Regex, String> {
    let pattern = &*rewrite_case_insensitive_literals(pattern).map_or(Cow::Borrowed(pattern), Cow::Owned);
    compile(pattern).or_else(|error| compile(&strip_group_names(pattern)).map_err(|_| error))
}

/// Rewrites `(?i)` followed by a literal or an alternation of literals so that `s` does not match `ſ`. Loki
/// evaluates this common form by comparing lowercase strings, and uses Unicode case folding only for other
/// expressions. Returns `None` if no rewrite is needed.
fn rewrite_case_insensitive_literals(pattern: &str) -> Option<String> {
    let literals = pattern.strip_prefix("(?i)")?;
    let is_literal_char =
        |c: char| c.is_alphanumeric() || matches!(c, ' ' | '_' | '-' | ':' | '/' | '|' | '(' | ')');
    let needs_rewrite = literals.chars().all(is_literal_char) && literals.contains(['s', 'S']);
    needs_rewrite.then(|| format!("(?i){}", literals.replace(['s', 'S'], "(?-i:[sS])")))
}

/// Turns named groups into unnamed groups.
fn strip_group_names(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut rest = pattern;
    while let Some(c) = rest.chars().next() {
        let named = rest.strip_prefix("(?P<").or_else(|| rest.strip_prefix("(?<"));
        if let Some((_, after)) = named.and_then(|named| named.split_once('>')) {
            out.push('(');
            rest = after;
            continue;
        }
        // Copy an escaped character with its backslash, so that `\(` is not mistaken for the start of a
        // group.
        let escaped = if c == '\\' { rest[1..].chars().next().map_or(0, char::len_utf8) } else { 0 };
        let (taken, after) = rest.split_at(c.len_utf8() + escaped);
        out.push_str(taken);
        rest = after;
    }
    out
}

/// The `regexp` stage.
#[derive(Clone, Debug)]
pub(super) struct RegexpParser {
    regex: Regex,
    /// The index and name of each named group.
    names: Vec<(usize, String)>,
    captures: Captures,
}

impl RegexpParser {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let regex = compile(pattern)?;
        let group_names = regex.group_info().pattern_names(PatternID::ZERO).enumerate();
        let names: Vec<_> = group_names.filter_map(|(index, name)| Some((index, name?.to_owned()))).collect();
        if names.is_empty() {
            return Err("at least one named capture must be supplied".to_owned());
        }
        Ok(Self { captures: regex.create_captures(), regex, names })
    }

    /// Extracts the named groups as labels. A group that does not participate in the match yields an empty
    /// value.
    pub(super) fn parse(&mut self, line: &str, sink: &mut LabelSink<'_>) {
        tricord_model::search_checkpoint(&self.regex, line);
        self.regex.captures(line, &mut self.captures);
        if !self.captures.is_match() {
            return;
        }
        for (group, name) in &self.names {
            if sink.needs(name) {
                let span = self.captures.get_group(*group);
                sink.insert(name, span.and_then(|span| line.get(span.range())).unwrap_or_default());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dot_does_not_match_newline() {
        assert!(!compile_filter("a.b").unwrap().is_match("a\nb"));
        assert!(compile_filter("(?s)a.b").unwrap().is_match("a\nb"));
        assert_eq!(compile_filter("(a").unwrap_err(), "error parsing regexp: missing closing ): `(a`");
    }

    #[test]
    fn case_insensitive_literals_compare_in_lowercase() {
        let regex = compile_filter("(?i)(ask|x)").unwrap();
        assert!(regex.is_match("aSK") && regex.is_match("as\u{212a}") && !regex.is_match("aſk"));
        assert!(compile_filter("(?i)a.k|ask+").unwrap().is_match("aſk"));
    }

    #[test]
    fn only_filters_allow_duplicate_group_names() {
        assert!(compile_filter(r"(?P<n>a)(?P<n>b)\(?P<n>").unwrap().is_match("ab(P<n>"));
        assert!(RegexpParser::new("(?P<n>a)(?P<n>b)").is_err());
        assert!(RegexpParser::new("(a)").is_err());
    }
}
