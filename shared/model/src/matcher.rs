//! Label matchers, as in `{job="api", code=~"5.."}`.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::labels::Labels;
use crate::named_enum;
use crate::regexp::{AnchoredPattern, MatcherError, escape_regexp};

/// Maximum number of values in a matcher that preselects series. A longer list is too expensive to compile.
const MAX_PRESELECTED_VALUES: usize = 500;

named_enum! {
    /// The comparison operator of a matcher.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    pub enum MatchOp {
        #[serde(rename = "=")]
        Equal = "=",
        #[serde(rename = "!=")]
        NotEqual = "!=",
        #[serde(rename = "=~")]
        Regex = "=~",
        #[serde(rename = "!~")]
        NotRegex = "!~",
    }
}

/// A condition on one label. A missing label is treated as having an empty value.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "RawMatcher", into = "RawMatcher")]
pub struct Matcher {
    /// The label name.
    pub name: String,
    /// The comparison operator.
    pub op: MatchOp,
    /// The value, or the regular expression as written.
    pub value: String,
    regex: Option<AnchoredPattern>,
}

#[derive(Serialize, Deserialize)]
struct RawMatcher {
    name: String,
    op: MatchOp,
    value: String,
}

impl Matcher {
    /// Creates a matcher. As in Prometheus, regular expressions are anchored at both ends and `.` matches
    /// newlines.
    ///
    /// # Errors
    /// [`MatcherError`] if the regular expression is invalid or too large.
    pub fn new(name: &str, op: MatchOp, value: &str) -> Result<Self, MatcherError> {
        let regex = match op {
            MatchOp::Equal | MatchOp::NotEqual => None,
            MatchOp::Regex | MatchOp::NotRegex => Some(AnchoredPattern::new(value)?),
        };
        Ok(Self { name: name.to_owned(), op, value: value.to_owned(), regex })
    }

    /// Creates an equality matcher, which cannot fail.
    #[must_use]
    pub fn equal(name: &str, value: &str) -> Self {
        Self { name: name.to_owned(), op: MatchOp::Equal, value: value.to_owned(), regex: None }
    }

    /// Creates a matcher for the values that the label `name` has in `series`. Returns `None` if there are too many.
    #[must_use]
    pub fn covering(name: &str, series: &[&Labels]) -> Option<Self> {
        let values: BTreeSet<&str> =
            series.iter().map(|labels| labels.get(name).unwrap_or_default()).collect();
        if values.len() > MAX_PRESELECTED_VALUES {
            return None;
        }
        let pattern = values.into_iter().map(escape_regexp).collect::<Vec<_>>().join("|");
        Self::new(name, MatchOp::Regex, &pattern).ok()
    }

    /// Returns whether a label value satisfies the matcher. Pass an empty string for a missing label.
    #[must_use]
    pub fn matches(&self, value: &str) -> bool {
        let is_regex_match = self.regex.as_ref().is_some_and(|regex| regex.is_match(value));
        match self.op {
            MatchOp::Equal => self.value == value,
            MatchOp::NotEqual => self.value != value,
            MatchOp::Regex => is_regex_match,
            MatchOp::NotRegex => !is_regex_match,
        }
    }

    /// Returns whether series without the label satisfy the matcher.
    #[must_use]
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }
}

impl TryFrom<RawMatcher> for Matcher {
    type Error = MatcherError;

    fn try_from(raw: RawMatcher) -> Result<Self, MatcherError> {
        Self::new(&raw.name, raw.op, &raw.value)
    }
}

impl From<Matcher> for RawMatcher {
    fn from(matcher: Matcher) -> Self {
        Self { name: matcher.name, op: matcher.op, value: matcher.value }
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.op, &self.value) == (&other.name, other.op, &other.value)
    }
}

impl Eq for Matcher {}

impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{:?}", self.name, self.op.as_str(), self.value)
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(op: MatchOp, pattern: &str, value: &str, expected: bool) {
        assert_eq!(Matcher::new("l", op, pattern).unwrap().matches(value), expected);
    }

    #[test]
    fn regular_expressions_are_anchored() {
        check(MatchOp::Regex, "a|b", "ab", false);
        check(MatchOp::Regex, "a.c", "a\nc", true);
        check(MatchOp::NotRegex, "5..", "500", false);
        check(MatchOp::Regex, "", "", true);
    }

    #[test]
    fn pattern_cannot_escape_anchors() {
        assert!(Matcher::new("l", MatchOp::Regex, "a)|(b").is_err());
    }

    #[test]
    fn rejects_oversized_regex() {
        assert!(Matcher::new("l", MatchOp::Regex, "((((a{1000}){1000}){1000}){1000})").is_err());
    }
}
