//! What is wrong with a file of rules, and where.

use std::fmt;

use tricord_promql::format::quote;
use tricord_yaml::{Place, YamlError};

/// An error of a file. It is shown as `line:column: group "name", rule 2, "name of the rule": what is wrong`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleError {
    /// Where: the value that is wrong, and the rule or group where a value is missing.
    pub place: Place,
    /// A second place that has a part in it.
    pub other_place: Option<Place>,
    /// The group, unless the error belongs to the whole file or the group itself.
    pub group: Option<String>,
    /// The rule by its number in the group, from 1, and its name.
    pub rule: Option<(usize, String)>,
    /// What is wrong.
    pub message: String,
}

impl RuleError {
    pub(super) fn new(place: Place, message: impl Into<String>) -> Self {
        Self { place, other_place: None, group: None, rule: None, message: message.into() }
    }
}

impl From<YamlError> for RuleError {
    fn from(error: YamlError) -> Self {
        Self::new(error.place, error.message)
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: ", self.place)?;
        if let Some(place) = self.other_place {
            write!(out, "{place}: ")?;
        }
        if let Some(group) = &self.group {
            write!(out, "group {}, ", quote(group))?;
        }
        if let Some((number, name)) = &self.rule {
            write!(out, "rule {number}, {}: ", quote(name))?;
        }
        out.write_str(&self.message)
    }
}

impl std::error::Error for RuleError {}
