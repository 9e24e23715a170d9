//! Line filters: `|=`, `!=`, `|~`, `!~`, `|>` and `!>`.

use regex_automata::meta::Regex;

use super::address::Addresses;
use super::find::Finder;
use super::pattern::Pattern;
use super::regex::compile_test;
use super::required::required;
use crate::ast::{LineFilter, LineNeedle, LineOp};

/// A compiled line filter.
#[derive(Clone, Debug)]
pub struct LineTest {
    /// If true, a line passes when any substring or matcher matches it. If false, it passes when none does.
    passes: bool,
    texts: Option<Finder>,
    others: Vec<Test>,
    literals: Option<Literals>,
}

/// Substrings that let storage evaluate a line filter without reconstructing the complete line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Literals {
    /// Every line that matches the filter's expression contains at least one of these strings. They are never
    /// empty.
    pub any: Vec<String>,
    /// Whether matching is case-insensitive, in which case all strings are ASCII. `ſ` may match `s`, and the
    /// Kelvin sign may match `k`.
    pub ignore_case: bool,
    /// Whether every line that contains one of the strings matches the filter's expression, so that no
    /// further check is needed.
    pub is_enough: bool,
}

#[derive(Clone, Debug)]
enum Test {
    Regex(Regex),
    Pattern(Pattern),
    Ip(Addresses),
}

impl LineTest {
    pub(super) fn new(filter: &LineFilter) -> Result<Self, String> {
        let passes = matches!(filter.op, LineOp::Contains | LineOp::Matches | LineOp::Pattern);
        let (mut texts, mut others) = (Vec::new(), Vec::new());
        for needle in &filter.any {
            match (needle, filter.op) {
                (LineNeedle::Ip(pattern), LineOp::Contains | LineOp::NotContains) => {
                    others.push(Test::Ip(Addresses::new(pattern)?));
                }
                (LineNeedle::Ip(_), _) => return Err("ip: invalid operation".to_owned()),
                (LineNeedle::Text(text), LineOp::Contains | LineOp::NotContains) => texts.push(text),
                (LineNeedle::Text(text), LineOp::Matches | LineOp::NotMatches) => {
                    others.push(Test::Regex(compile_test(text)?));
                }
                (LineNeedle::Text(text), LineOp::Pattern | LineOp::NotPattern) => {
                    others.push(Test::Pattern(Pattern::filter(text)?));
                }
            }
        }
        let literals = Literals::new(filter).filter(|literals| !literals.any.iter().any(String::is_empty));
        Ok(Self { passes, texts: (!texts.is_empty()).then(|| Finder::new(&texts)), others, literals })
    }

    /// Returns true if the filter keeps matching lines (`|=`, `|~`, `|>`) and false if it drops them.
    #[must_use]
    pub fn passes_with_it(&self) -> bool {
        self.passes
    }

    /// Returns the substrings that a match requires, if they could be determined.
    #[must_use]
    pub fn literals(&self) -> Option<&Literals> {
        self.literals.as_ref()
    }

    /// Returns whether the line passes the filter.
    #[inline]
    #[must_use]
    pub fn passes(&self, line: &str) -> bool {
        let found = self.texts.as_ref().is_some_and(|texts| texts.is_in(line))
            || self.others.iter().any(|test| match test {
                Test::Regex(regex) => regex.is_match(line),
                Test::Pattern(pattern) => pattern.covers(line),
                Test::Ip(addresses) => addresses.is_in(line),
            });
        found == self.passes
    }
}

impl Literals {
    fn new(filter: &LineFilter) -> Option<Self> {
        let texts = |needle: &LineNeedle| match needle {
            LineNeedle::Text(text) => Some(text.clone()),
            LineNeedle::Ip(_) => None,
        };
        match filter.op {
            LineOp::Contains | LineOp::NotContains => {
                let any = filter.any.iter().map(texts).collect::<Option<_>>()?;
                Some(Self { any, ignore_case: false, is_enough: true })
            }
            LineOp::Matches | LineOp::NotMatches => {
                let [LineNeedle::Text(pattern)] = &filter.any[..] else { return None };
                let found = required(pattern);
                let any = found.lists.into_iter().max_by_key(|any| any.iter().map(String::len).min())?;
                let is_enough = pattern.strip_prefix("(?i)").unwrap_or(pattern).chars().all(is_plain);
                let is_known = !found.ignore_case || any.iter().all(|text| text.is_ascii());
                is_known.then_some(Self { any, ignore_case: found.ignore_case, is_enough })
            }
            LineOp::Pattern | LineOp::NotPattern => None,
        }
    }
}

/// Returns whether `c` is known to have no special meaning in a regular expression.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || " _-:/,;='\"@#%&<>~!".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::{Expr, Stage};

    #[track_caller]
    fn check(filter: &str, expected: Option<(&[&str], bool, bool)>) {
        let Ok(Expr::Log(log)) = crate::parse(&format!("{{a=\"b\"}} {filter}")) else { panic!("{filter}") };
        let Stage::Line(filter) = &log.stages[0] else { panic!("{filter}") };
        let expected = expected.map(|(any, ignore_case, is_enough)| Literals {
            any: any.iter().map(|text| (*text).to_owned()).collect(),
            ignore_case,
            is_enough,
        });
        assert_eq!(LineTest::new(filter).unwrap().literals, expected);
    }

    #[test]
    fn texts_that_tell_a_test() {
        check(r#"|= "a.b""#, Some((&["a.b"], false, true)));
        check(r#"!= "a" or "b""#, Some((&["a", "b"], false, true)));
        check(r#"|~ "(?i)No order: left""#, Some((&["No order: left"], true, true)));
        check(r#"|~ "time.*out""#, Some((&["time"], false, false)));
        check(r#"!~ "one|three""#, Some((&["one", "three"], false, false)));
        check(r#"|~ "(?i)über""#, None);
        check(r#"|~ "[a-z]+""#, None);
        check(r#"|= """#, None);
        check(r#"|= ip("10.0.0.0/8")"#, None);
        check(r#"|> "a <_>""#, None);
    }
}
