//! Regular expression line filters and the `regexp` parser.

use std::borrow::Cow;

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use regex_automata::util::primitives::PatternID;
use tricord_model::compile_search;

use super::labels::Sink;

fn compile(pattern: &str) -> Result<Regex, String> {
    compile_search(pattern).map_err(|error| error.to_string())
}

/// Compiles the regular expression of a line filter. Duplicate group names are allowed because captures are
/// not used.
pub(super) fn compile_test(pattern: &str) -> Result<Regex, String> {
    let pattern = &*text_in_any_case(pattern).map_or(Cow::Borrowed(pattern), Cow::Owned);
    compile(pattern).or_else(|error| compile(&without_names(pattern)).map_err(|_| error))
}

/// Rewrites `(?i)` followed by a literal or an alternation of literals, the most common search, so that it
/// compares lowercase strings. In that form `ſ` does not match `s`, unlike in other expressions. Returns
/// `None` if no rewrite is needed.
fn text_in_any_case(pattern: &str) -> Option<String> {
    let texts = pattern.strip_prefix("(?i)")?;
    let is_plain =
        |c: char| c.is_alphanumeric() || matches!(c, ' ' | '_' | '-' | ':' | '/' | '|' | '(' | ')');
    let is_text = texts.chars().all(is_plain) && texts.contains(['s', 'S']);
    is_text.then(|| format!("(?i){}", texts.replace(['s', 'S'], "(?-i:[sS])")))
}

/// Turns named groups into unnamed groups.
fn without_names(pattern: &str) -> String {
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
pub(super) struct Groups {
    regex: Regex,
    /// The index and name of each named group.
    names: Vec<(usize, String)>,
    captures: Captures,
}

impl Groups {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let regex = compile(pattern)?;
        let all = regex.group_info().pattern_names(PatternID::ZERO).enumerate();
        let names: Vec<_> = all.filter_map(|(at, name)| Some((at, name?.to_owned()))).collect();
        if names.is_empty() {
            return Err("at least one named capture must be supplied".to_owned());
        }
        Ok(Self { captures: regex.create_captures(), regex, names })
    }

    /// Extracts the named groups as labels. A group that does not participate in the match yields an empty
    /// value.
    pub(super) fn read(&mut self, line: &str, sink: &mut Sink<'_>) {
        self.regex.captures(line, &mut self.captures);
        if !self.captures.is_match() {
            return;
        }
        for (group, name) in &self.names {
            if sink.wants(name) {
                let span = self.captures.get_group(*group);
                sink.put(name, span.and_then(|span| line.get(span.range())).unwrap_or_default());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dot_is_no_newline() {
        assert!(!compile_test("a.b").unwrap().is_match("a\nb"));
        assert!(compile_test("(?s)a.b").unwrap().is_match("a\nb"));
        assert_eq!(compile_test("(a").unwrap_err(), "error parsing regexp: missing closing ): `(a`");
    }

    #[test]
    fn a_text_in_any_case_is_compared_in_lower_case() {
        let regex = compile_test("(?i)(ask|x)").unwrap();
        assert!(regex.is_match("aSK") && regex.is_match("as\u{212a}") && !regex.is_match("aſk"));
        assert!(compile_test("(?i)a.k|ask+").unwrap().is_match("aſk"));
    }

    #[test]
    fn a_name_may_come_twice_in_a_test() {
        assert!(compile_test(r"(?P<n>a)(?P<n>b)\(?P<n>").unwrap().is_match("ab(P<n>"));
        assert!(Groups::new("(?P<n>a)(?P<n>b)").is_err());
        assert!(Groups::new("(a)").is_err());
    }
}
