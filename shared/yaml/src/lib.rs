//! Reads all configuration and rule files, and writes YAML.
//!
//! [`parse_first_document`] and [`parse_documents`] parse a text into a tree of bounded size whose nodes have
//! a line and a column. The tree has two consumers: [`from_str`] deserializes it with serde and stops at the
//! first error, and [`FieldReader`] reads it field by field and collects all errors. Both apply merge keys and
//! reject duplicate keys. [`from_prometheus_str`] repeats the deserialization to collect all errors.
//!
//! As in Prometheus, the expected type determines the meaning of a scalar: `expr: 1` is a string, and
//! `limit: "1"` is not a number.

mod deserializer;
mod error;
mod fields;
mod prometheus;
mod scalar;
mod syntax;
#[cfg(test)]
mod tests;
mod tree;
mod value;
mod writer;

pub use deserializer::from_str;
pub use error::Error;
pub use fields::{FieldReader, MapFields};
pub use prometheus::{InvalidSection, from_prometheus_str, null_as_default, null_as_zero};
pub use syntax::has_standard_syntax;
pub use tree::{NodeKind, YamlDocument, YamlNode, parse_documents, parse_first_document};
pub use value::OrderedValue;
pub use writer::to_string;

use std::fmt;

/// A position in a file. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourcePosition {
    /// The line.
    pub line: u32,
    /// The column.
    pub column: u32,
}

impl SourcePosition {
    /// The position of the first character.
    pub const START: Self = Self { line: 1, column: 1 };

    /// Returns the position of the character that follows `prefix`.
    pub(crate) fn after(prefix: &str) -> Self {
        prefix.chars().fold(Self::START, |Self { line, column }, character| match character {
            '\n' => Self { line: line.saturating_add(1), column: 1 },
            _ => Self { line, column: column.saturating_add(1) },
        })
    }
}

impl fmt::Display for SourcePosition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.line, self.column)
    }
}

/// A syntax or validation error, displayed as `line:column: message`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{position}: {message}")]
pub struct YamlError {
    /// Position of the error.
    pub position: SourcePosition,
    /// Description of the error.
    pub message: String,
}
