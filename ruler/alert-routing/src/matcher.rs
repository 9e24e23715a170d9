//! Label matchers of routes, inhibit rules, silences and API filters.

mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tricord_model::{MatchOp, Matcher, MatcherError, compile_anchored};

use crate::error::ConfigError;
use crate::labels::{LabelSet, label_value};

/// Turns off the flag that lets `.` match a newline, which Prometheus sets and Alertmanager does not.
const DOT_EXCLUDES_NEWLINE: &str = "(?-s)";
/// Size that is charged for each regular expression in addition to its automata.
const REGEX_OVERHEAD_BYTES: usize = 4 << 10;

/// A condition on one label of an alert. A missing label has the empty value, and regular expressions are
/// anchored at both ends.
///
/// The serialized form is that of Alertmanager's API: `{name, value, isRegex, isEqual}`.
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[serde(try_from = "ApiMatcher", into = "ApiMatcher")]
pub struct LabelMatcher {
    matcher: Matcher,
    regex_bytes: usize,
}

impl LabelMatcher {
    /// Creates a matcher.
    ///
    /// # Errors
    /// A message if the name is empty or the regular expression is invalid.
    pub fn new(name: &str, op: MatchOp, value: &str) -> Result<Self, ConfigError> {
        if name.is_empty() {
            return Err(ConfigError("the label name of a matcher must not be empty".to_owned()));
        }
        if matches!(op, MatchOp::Equal | MatchOp::NotEqual) {
            let matcher = Matcher::new(name, op, value).map_err(|error| error.to_string())?;
            return Ok(Self { matcher, regex_bytes: 0 });
        }
        let pattern = format!("{DOT_EXCLUDES_NEWLINE}{value}");
        let describe = |error: MatcherError| error.to_string().replacen(DOT_EXCLUDES_NEWLINE, "", 1);
        let mut matcher = Matcher::new(name, op, &pattern).map_err(describe)?;
        value.clone_into(&mut matcher.value);
        // `Matcher` does not report its size. This call usually finds the expression in the cache.
        let regex_bytes = compile_anchored(&pattern).map_err(describe)?.memory_usage() + REGEX_OVERHEAD_BYTES;
        Ok(Self { matcher, regex_bytes })
    }

    /// Parses one matcher, such as `job=api`, `code=~"5.."` or `"service name"!="shop"`.
    ///
    /// # Errors
    /// A message that quotes the matcher, if its syntax or its regular expression is invalid.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        parse::split_matcher(text)
            .map_err(ConfigError)
            .and_then(|(name, op, value)| Self::new(&name, op, &value))
            .map_err(|reason| ConfigError(format!("invalid matcher `{}`: {reason}", text.trim())))
    }

    /// Parses comma-separated matchers, with or without enclosing braces.
    ///
    /// # Errors
    /// Same as [`LabelMatcher::parse`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>, ConfigError> {
        let parse_all =
            |text| -> Result<_, _> { parse::split_list(text).into_iter().map(Self::parse).collect() };
        // Alertmanager accepts whitespace around the braces only if the text is invalid otherwise.
        parse_all(text).or_else(|error| if text.trim() == text { Err(error) } else { parse_all(text.trim()) })
    }

    /// Returns the label name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.matcher.name
    }

    /// Returns the value, or the regular expression as written.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.matcher.value
    }

    /// Returns the comparison operator.
    #[must_use]
    pub fn op(&self) -> MatchOp {
        self.matcher.op
    }

    /// Returns whether `labels` satisfy the matcher.
    #[must_use]
    pub fn matches(&self, labels: &LabelSet) -> bool {
        self.matcher.matches(label_value(labels, self.name()))
    }

    /// Returns whether alerts without the label satisfy the matcher.
    #[must_use]
    pub fn matches_empty(&self) -> bool {
        self.matcher.matches_empty()
    }

    /// Returns the approximate memory of the compiled regular expression, or 0 if there is none. A short
    /// pattern can take megabytes.
    #[must_use]
    pub fn regex_bytes(&self) -> usize {
        self.regex_bytes
    }
}

impl PartialEq for LabelMatcher {
    fn eq(&self, other: &Self) -> bool {
        self.matcher == other.matcher
    }
}

/// Formats the matcher as Alertmanager does in group keys. [`LabelMatcher::parse`] accepts the result.
impl fmt::Display for LabelMatcher {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name().contains(parse::is_reserved) {
            out.write_str(&parse::quote(self.name()))?
        } else {
            out.write_str(self.name())?
        }
        write!(out, "{}{}", self.op().as_str(), parse::quote(self.value()))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ApiMatcher {
    name: String,
    value: String,
    #[serde(default)]
    is_regex: bool,
    is_equal: Option<bool>,
}

impl TryFrom<ApiMatcher> for LabelMatcher {
    type Error = ConfigError;

    fn try_from(matcher: ApiMatcher) -> Result<Self, ConfigError> {
        let op = match (matcher.is_regex, matcher.is_equal.unwrap_or(true)) {
            (false, true) => MatchOp::Equal,
            (false, false) => MatchOp::NotEqual,
            (true, true) => MatchOp::Regex,
            (true, false) => MatchOp::NotRegex,
        };
        Self::new(&matcher.name, op, &matcher.value)
    }
}

impl From<LabelMatcher> for ApiMatcher {
    fn from(matcher: LabelMatcher) -> Self {
        let Matcher { name, op, value, .. } = matcher.matcher;
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        Self { name, value, is_regex, is_equal: Some(matches!(op, MatchOp::Equal | MatchOp::Regex)) }
    }
}

/// The older `match` and `match_re` fields of the configuration file: values by label name.
pub(crate) type MatchMap = BTreeMap<String, Option<String>>;

/// Matchers that must all be satisfied. In the configuration file, this is one element of `matchers`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct MatcherSet(Vec<LabelMatcher>);

impl MatcherSet {
    /// Combines the `match`, `match_re` and `matchers` fields, in the order that group keys use.
    pub(crate) fn from_config(equal: &MatchMap, regex: &MatchMap, sets: &[Self]) -> Result<Self, String> {
        let mut matchers: Vec<_> = sets.iter().flat_map(|set| set.0.iter().cloned()).collect();
        for (name, value) in equal {
            matchers.push(LabelMatcher::new(name, MatchOp::Equal, value.as_deref().unwrap_or_default())?);
        }
        for (name, pattern) in regex {
            let pattern =
                pattern.as_ref().ok_or_else(|| format!("missing regular expression for {name:?}"))?;
            // The explicit anchors do not change what matches, but they are part of the group key.
            let matcher = LabelMatcher::new(name, MatchOp::Regex, &format!("^(?:{pattern})$"));
            matchers.push(matcher.map_err(|error| format!("invalid matcher for {name:?}: {error}"))?);
        }
        // `MatchOp` declares its variants in Alertmanager's order.
        matchers
            .sort_by(|a, b| (a.name(), a.value(), a.op() as u8).cmp(&(b.name(), b.value(), b.op() as u8)));
        Ok(Self(matchers))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn matches(&self, labels: &LabelSet) -> bool {
        self.0.iter().all(|matcher| matcher.matches(labels))
    }
}

impl fmt::Display for MatcherSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let matchers: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        write!(out, "{{{}}}", matchers.join(","))
    }
}

impl TryFrom<String> for MatcherSet {
    type Error = ConfigError;

    fn try_from(text: String) -> Result<Self, ConfigError> {
        LabelMatcher::parse_list(&text).map(Self)
    }
}

impl From<MatcherSet> for String {
    fn from(set: MatcherSet) -> Self {
        set.to_string()
    }
}
