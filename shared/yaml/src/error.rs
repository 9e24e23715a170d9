//! Errors of decoding and deserialization.

use std::fmt;

use crate::{Kind, Node, Place, Reader, YamlError};

/// An error in a YAML file, displayed as `path.to[0].field: message at line 3 column 5`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    message: String,
    /// Keys and indexes from the root to the invalid value.
    path: String,
    place: Option<Place>,
}

impl Error {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), path: String::new(), place: None }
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
        let root = crate::read(text).ok().and_then(|document| document.root);
        Self { place: root.and_then(|root| locate(&root, path)), ..Self::new(message) }
    }

    /// Sets the position, unless an inner value has set it.
    pub(crate) fn at(self, place: Place) -> Self {
        Self { place: self.place.or(Some(place)), ..self }
    }

    /// Prepends a key or an index in brackets to the path.
    pub(crate) fn within(self, segment: &str) -> Self {
        let separator = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        Self { path: format!("{segment}{separator}{}", self.path), ..self }
    }
}

/// Returns the position of the last key or list item of `path`.
fn locate<'a>(root: &Node, path: impl IntoIterator<Item = &'a str>) -> Option<Place> {
    let (mut node, mut place) = (root, root.place);
    for segment in path {
        (node, place) = match &node.kind {
            Kind::List(items) => items.get(segment.parse::<usize>().ok()?).map(|item| (item, item.place))?,
            _ => {
                let entries = Reader::default().entries(node, "the map");
                let entry = entries.into_iter().find(|entry| entry.name == segment)?;
                (entry.value, entry.place)
            }
        };
    }
    Some(place)
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(out, "{}: ", self.path)?;
        }
        out.write_str(&self.message)?;
        match self.place {
            Some(Place { line, column }) => write!(out, " at line {line} column {column}"),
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
        Self::new(error.message).at(error.place)
    }
}
