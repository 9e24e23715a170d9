//! Errors of deserialization.

use std::fmt;

use crate::{FieldReader, NodeKind, SourcePosition, YamlError, YamlNode};

/// An error in a YAML file, displayed as `path.to[0].field: message at line 3 column 5`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    message: String,
    /// Keys and indexes from the root to the invalid value.
    path: String,
    position: Option<SourcePosition>,
}

impl Error {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), path: String::new(), position: None }
    }

    /// Creates an error for a value that failed validation after it was deserialized from `text`.
    ///
    /// `path` consists of keys and list indexes. The error has no position if the path does not exist.
    #[must_use]
    pub fn at_path<'a>(
        text: &str,
        path: impl IntoIterator<Item = &'a str>,
        message: impl Into<String>,
    ) -> Self {
        let root = crate::parse_first_document(text).ok().and_then(|document| document.root);
        Self { position: root.and_then(|root| locate(&root, path)), ..Self::new(message) }
    }

    pub(crate) fn position(&self) -> Option<SourcePosition> {
        self.position
    }

    /// Sets the position, unless an inner value has set it.
    pub(crate) fn with_position(self, position: SourcePosition) -> Self {
        Self { position: self.position.or(Some(position)), ..self }
    }

    /// Prepends a key or an index in brackets to the path.
    pub(crate) fn with_parent(self, segment: &str) -> Self {
        let separator = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        Self { path: format!("{segment}{separator}{}", self.path), ..self }
    }
}

/// Returns the position of the last key or list item of `path`.
fn locate<'a>(root: &YamlNode, path: impl IntoIterator<Item = &'a str>) -> Option<SourcePosition> {
    let (mut node, mut position) = (root, root.position);
    for segment in path {
        (node, position) = match &node.kind {
            NodeKind::List(items) => {
                items.get(segment.parse::<usize>().ok()?).map(|item| (item, item.position))?
            }
            _ => {
                let entries = FieldReader::default().entries(node, "the map");
                let entry = entries.into_iter().find(|entry| entry.name == segment)?;
                (entry.value, entry.position)
            }
        };
    }
    Some(position)
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(out, "{}: ", self.path)?;
        }
        out.write_str(&self.message)?;
        match self.position {
            Some(SourcePosition { line, column }) => write!(out, " at line {line} column {column}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message.to_string())
    }
}

impl From<YamlError> for Error {
    fn from(error: YamlError) -> Self {
        Self::new(error.message).with_position(error.position)
    }
}
