//! Line filters: `|=`, `!=`, `|~`, `!~`, `|>` and `!>`.

use regex_automata::meta::Regex;

use super::ip::IpRange;
use super::pattern::LinePattern;
use super::regex::compile_filter;
use super::regex_literals::extract_literals;
use super::substring_finder::SubstringFinder;
use crate::ast::{LineFilter, LineNeedle, LineOp};

/// A compiled line filter.
#[derive(Clone, Debug)]
pub struct CompiledLineFilter {
    /// If true, a line passes when any substring or matcher matches it. If false, it passes when none does.
    is_positive: bool,
    substrings: Option<SubstringFinder>,
    matchers: Vec<LineMatcher>,
    literals: Option<FilterLiterals>,
}

/// Substrings that let storage evaluate a line filter without reconstructing the complete line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterLiterals {
    /// Non-empty strings. Every line that matches the filter's expression contains at least one of them.
    pub alternatives: Vec<String>,
    /// Whether matching is case-insensitive, in which case all strings are ASCII. `ſ` may match `s`, and the
    /// Kelvin sign may match `k`.
    pub ignore_case: bool,
    /// Whether every line that contains one of the strings matches the filter's expression, so that no
    /// further check is needed.
    pub is_exact: bool,
}

#[derive(Clone, Debug)]
enum LineMatcher {
    Regex(Regex),
    Pattern(LinePattern),
    Ip(IpRange),
}

impl CompiledLineFilter {
    pub(super) fn new(filter: &LineFilter) -> Result<Self, String> {
        let is_positive = matches!(filter.op, LineOp::Contains | LineOp::Matches | LineOp::Pattern);
        let (mut substrings, mut matchers) = (Vec::new(), Vec::new());
        for needle in &filter.any {
            match (needle, filter.op) {
                (LineNeedle::Ip(pattern), LineOp::Contains | LineOp::NotContains) => {
                    matchers.push(LineMatcher::Ip(IpRange::new(pattern)?));
                }
                (LineNeedle::Ip(_), _) => return Err("ip: invalid operation".to_owned()),
                (LineNeedle::Text(text), LineOp::Contains | LineOp::NotContains) => substrings.push(text),
                (LineNeedle::Text(text), LineOp::Matches | LineOp::NotMatches) => {
                    matchers.push(LineMatcher::Regex(compile_filter(text)?));
                }
                (LineNeedle::Text(text), LineOp::Pattern | LineOp::NotPattern) => {
                    matchers.push(LineMatcher::Pattern(LinePattern::for_filter(text)?));
                }
            }
        }
        let literals = FilterLiterals::new(filter)
            .filter(|literals| !literals.alternatives.iter().any(String::is_empty));
        Ok(Self {
            is_positive,
            substrings: (!substrings.is_empty()).then(|| SubstringFinder::new(&substrings)),
            matchers,
            literals,
        })
    }

    /// Returns true if the filter keeps matching lines (`|=`, `|~`, `|>`) and false if it drops them.
    #[must_use]
    pub fn is_positive(&self) -> bool {
        self.is_positive
    }

    /// Returns the substrings that a match requires, if they could be determined.
    #[must_use]
    pub fn literals(&self) -> Option<&FilterLiterals> {
        self.literals.as_ref()
    }

    /// Returns whether the line passes the filter.
    #[inline]
    #[must_use]
    pub fn matches(&self, line: &str) -> bool {
        let found = self.substrings.as_ref().is_some_and(|finder| finder.occurs_in(line))
            || self.matchers.iter().any(|matcher| match matcher {
                LineMatcher::Regex(regex) => {
                    tricord_model::search_checkpoint(regex, line);
                    regex.is_match(line)
                }
                LineMatcher::Pattern(pattern) => pattern.matches(line),
                LineMatcher::Ip(ip_range) => ip_range.occurs_in(line),
            });
        found == self.is_positive
    }
}

impl FilterLiterals {
    fn new(filter: &LineFilter) -> Option<Self> {
        let needle_text = |needle: &LineNeedle| match needle {
            LineNeedle::Text(text) => Some(text.clone()),
            LineNeedle::Ip(_) => None,
        };
        match filter.op {
            LineOp::Contains | LineOp::NotContains => {
                let alternatives = filter.any.iter().map(needle_text).collect::<Option<_>>()?;
                Some(Self { alternatives, ignore_case: false, is_exact: true })
            }
            LineOp::Matches | LineOp::NotMatches => {
                let [LineNeedle::Text(pattern)] = &filter.any[..] else { return None };
                let regex_literals = extract_literals(pattern);
                let alternatives = regex_literals
                    .lists
                    .into_iter()
                    .max_by_key(|alternatives| alternatives.iter().map(String::len).min())?;
                let is_exact = pattern.strip_prefix("(?i)").unwrap_or(pattern).chars().all(is_literal_char);
                let is_supported =
                    !regex_literals.ignore_case || alternatives.iter().all(|text| text.is_ascii());
                is_supported.then_some(Self {
                    alternatives,
                    ignore_case: regex_literals.ignore_case,
                    is_exact,
                })
            }
            LineOp::Pattern | LineOp::NotPattern => None,
        }
    }
}

/// Returns whether `c` is known to have no special meaning in a regular expression.
fn is_literal_char(c: char) -> bool {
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
        let expected = expected.map(|(alternatives, ignore_case, is_exact)| FilterLiterals {
            alternatives: alternatives.iter().map(|text| (*text).to_owned()).collect(),
            ignore_case,
            is_exact,
        });
        assert_eq!(CompiledLineFilter::new(filter).unwrap().literals, expected);
    }

    #[test]
    fn extracts_filter_literals() {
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
