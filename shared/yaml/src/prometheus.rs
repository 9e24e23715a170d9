//! Reads a Prometheus configuration file, and reports all of its errors in one call.
//!
//! Serde stops at the first error. The reader therefore hides the invalid value and starts again, until the
//! rest of the file is valid. A valid file is read once.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::deserializer::{NodeId, ReadState, deserialize_root, node_id, parse_root};
use crate::{Error, FieldReader, NodeKind, SourcePosition, YamlNode};

/// Limits the work for an invalid file, which is deserialized once per error.
const MAX_ERRORS: usize = 100;

/// A map that failed validation after it was deserialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSection {
    path: Vec<String>,
    message: String,
    key: String,
}

impl InvalidSection {
    /// Creates an error for the map at `path`, which consists of keys and list indexes. If `message` starts
    /// with a key of the map, the error refers to that key, and the other keys are still validated.
    #[must_use]
    pub fn new(path: &[&str], message: String) -> Self {
        let key = message.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
        Self { path: path.iter().map(|segment| (*segment).to_owned()).collect(), message, key }
    }

    /// Prefixes the message with the name by which the user knows the map.
    #[must_use]
    pub fn with_name(self, name: &str) -> Self {
        Self { message: format!("{name}: {}", self.message), ..self }
    }
}

/// Deserializes a `T` and converts it with `validate`. Unlike in [`crate::from_str`], a null is read as
/// Prometheus reads it: as the empty string, 0 or false.
///
/// # Errors
/// The errors of deserialization and of `validate`, in the order of their positions.
pub fn from_prometheus_str<T: DeserializeOwned, U>(
    text: &str,
    mut validate: impl FnMut(T) -> Result<U, InvalidSection>,
) -> Result<U, Vec<Error>> {
    let root = parse_root(text).map_err(|error| vec![error])?;

    let mut state = ReadState { is_null_zero: true, ..ReadState::default() };
    let mut errors = Vec::new();
    while errors.len() < MAX_ERRORS {
        let failure = match deserialize_root::<T>(&root, &state).map(&mut validate) {
            Ok(Ok(valid)) if errors.is_empty() => return Ok(valid),
            Ok(Ok(_)) => break,
            Ok(Err(invalid)) => Failure::from_validation(invalid, &root, &state),
            Err(error) => Failure::from_deserialization(error, &state),
        };
        if !failure.is_consequence {
            errors.push(failure.error);
        }

        let Some((invalid, parents)) = failure.nodes.split_first() else { break };
        state.incomplete.extend(parents.iter().copied());
        if !state.hidden.insert(*invalid) {
            break;
        }
    }

    errors.sort_by_key(Error::position);
    if errors.len() == MAX_ERRORS {
        errors.push(Error::new(format!("stopped after {MAX_ERRORS} errors")));
    }
    Err(errors)
}

/// Deserializes a field whose default is not its zero value, for `#[serde(default, deserialize_with)]`. A
/// missing key is `None`. As in Prometheus, a key without a value is the empty string, 0 or false.
///
/// # Errors
/// If the value is neither null nor a `T`.
pub fn null_as_zero<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<Option<T>, D::Error> {
    null_as_default(input).map(Some)
}

/// Deserializes a null as `T::default()`, for `#[serde(deserialize_with)]`.
///
/// # Errors
/// If the value is neither null nor a `T`.
pub fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}

/// The result of a failed attempt.
struct Failure {
    error: Error,
    /// The node to hide, followed by its parents without the root. Empty if the root is invalid.
    nodes: Vec<NodeId>,
    /// Whether hiding an earlier invalid value may have caused the error.
    is_consequence: bool,
}

impl Failure {
    fn from_deserialization(error: Error, state: &ReadState) -> Self {
        let nodes = state.failed.take();
        let is_consequence = nodes.first().is_some_and(|node| state.incomplete.contains(node));
        Self { error, nodes, is_consequence }
    }

    fn from_validation(invalid: InvalidSection, root: &YamlNode, state: &ReadState) -> Self {
        // From the section up to the child of the root.
        let mut sections: Vec<ChildNode<'_>> = Vec::new();
        for segment in &invalid.path {
            let parent = sections.first().map_or(root, |section| section.node);
            let Some(child) = ChildNode::find(parent, segment, state) else { break };
            sections.insert(0, child);
        }
        let key = sections.first().and_then(|section| ChildNode::find(section.node, &invalid.key, state));

        let mut error = Error::new(invalid.message);
        let mut nodes = Vec::new();
        let mut is_consequence = false;
        if let Some(key) = key {
            let id = node_id(key.node);
            error = error.with_position(key.position);
            is_consequence = state.hidden.contains(&id) || state.incomplete.contains(&id);
            if !state.hidden.contains(&id) {
                nodes.push(id);
            }
        }

        for section in sections {
            error = error.with_position(section.position).with_parent(&section.name);
            nodes.push(node_id(section.node));
        }
        Self { error, nodes, is_consequence }
    }
}

/// An item of a list or an entry of a map.
struct ChildNode<'a> {
    /// The key, or the index in brackets.
    name: String,
    position: SourcePosition,
    node: &'a YamlNode,
}

impl<'a> ChildNode<'a> {
    /// Finds a child by its key, or by its index among the items that are not hidden.
    fn find(parent: &'a YamlNode, segment: &str, state: &ReadState) -> Option<Self> {
        if let NodeKind::List(items) = &parent.kind {
            let mut visible = items.iter().enumerate().filter(|(_, item)| !state.is_hidden(item));
            let (index, node) = visible.nth(segment.parse().ok()?)?;
            return Some(Self { name: format!("[{index}]"), position: node.position, node });
        }

        let entries = FieldReader::default().entries(parent, "the map");
        let entry = entries.into_iter().find(|entry| entry.name == segment)?;
        Some(Self { name: segment.to_owned(), position: entry.position, node: entry.value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Server {
        name: String,
        #[serde(default)]
        port: u16,
        #[serde(default)]
        tls: bool,
    }

    fn read(text: &str) -> Result<Vec<Server>, Vec<String>> {
        let validate = |servers: Vec<Server>| match servers.iter().position(|server| server.port == 1) {
            Some(index) => {
                Err(InvalidSection::new(&[index.to_string().as_str()], "port is reserved".to_owned()))
            }
            None => Ok(servers),
        };
        from_prometheus_str(text, validate).map_err(|errors| errors.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn null_is_the_zero_value() {
        assert_eq!(read("- name: null\n  port: ~\n  tls:\n"), Ok(vec![Server::default()]));
    }

    #[test]
    fn reports_each_error_once_in_order() {
        let errors = read("- {nmae: a}\n- name: b\n  port: 1\n  tls: 5\n- {port: 2}\n").unwrap_err();
        let expected = [
            ("[0]: unknown field `nmae`", 1),
            ("[1]: port is reserved", 3),
            ("[1].tls: invalid type", 4),
            ("[2]: missing field `name`", 5),
        ];

        assert_eq!(errors.len(), expected.len(), "{errors:?}");
        for (error, (start, line)) in errors.iter().zip(expected) {
            assert!(error.starts_with(start) && error.contains(&format!(" at line {line} ")), "{error}");
        }
    }

    #[test]
    fn limits_the_number_of_errors() {
        let errors = read(&"- 1\n".repeat(MAX_ERRORS * 2)).unwrap_err();
        assert_eq!(errors[MAX_ERRORS..], ["stopped after 100 errors"]);
    }
}
