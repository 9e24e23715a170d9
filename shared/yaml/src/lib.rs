//! YAML as a tree whose nodes know their places, so that every error can name a line and a column.
//!
//! [`Fields`] reads the tree strictly and collects all errors rather than the first. What a scalar means is decided by
//! who reads it, as in Prometheus: `expr: 1` is a text, and `limit: "1"` no number.

mod fields;
mod tree;

pub use fields::{Fields, Reader};
pub use tree::{Document, Kind, Node, read};

use std::fmt;

/// A place in a text. Both count from 1, the column in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The line.
    pub line: u32,
    /// The column.
    pub column: u32,
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.line, self.column)
    }
}

/// What is wrong with a text, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {message}")]
pub struct YamlError {
    /// Where.
    pub place: Place,
    /// What.
    pub message: String,
}
