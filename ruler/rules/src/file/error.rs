//! Validation errors in rule files, with their positions.

use std::fmt;

use tricord_model::text::quote;
use tricord_yaml::{SourcePosition, YamlError};

/// An error in a rule file, displayed as `line:column: group "name", rule 2, "rule name": message`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleError {
    /// The position of the invalid value, or of the rule or group if a value is missing.
    pub position: SourcePosition,
    /// The position of a second value that is involved in the error.
    pub related_position: Option<SourcePosition>,
    /// The name of the group, if the error is in one of its rules or labels.
    pub group: Option<String>,
    /// The rule's 1-based number in its group, and its name.
    pub rule: Option<(usize, String)>,
    /// The description of the error.
    pub message: String,
}

impl RuleError {
    pub(super) fn new(position: SourcePosition, message: impl Into<String>) -> Self {
        Self { position, related_position: None, group: None, rule: None, message: message.into() }
    }
}

impl From<YamlError> for RuleError {
    fn from(error: YamlError) -> Self {
        Self::new(error.position, error.message)
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: ", self.position)?;
        if let Some(position) = self.related_position {
            write!(out, "{position}: ")?;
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
