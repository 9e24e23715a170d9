//! Serde deserialization from the node tree.
//!
//! `serde-saphyr`, which has the same parser, cannot do this job. Its errors lack the path of the field, it
//! cannot skip an invalid value to find the next error, and it does not read a null as Prometheus does.

use std::cell::RefCell;
use std::collections::HashSet;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Unexpected, Visitor};

use crate::fields::MapEntry;
use crate::scalar::{PlainScalar, parse_boolean};
use crate::{Error, FieldReader, NodeKind, YamlNode};

/// Deserializes a file with one document. A file without a document is read as null, an empty map or an empty
/// list, depending on `T`.
///
/// # Errors
/// [`Error`] for invalid syntax, a duplicate key, a second document, or a value that does not fit `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    deserialize_root(&parse_root(text)?, &ReadState::default())
}

/// Parses a file with at most one document.
pub(crate) fn parse_root(text: &str) -> Result<YamlNode, Error> {
    let mut roots = crate::parse_documents(text)?.into_iter();
    let root = roots.next().unwrap_or_else(YamlNode::empty);
    match roots.next() {
        Some(second) => Err(Error::new("unexpected second YAML document").with_position(second.position)),
        None => Ok(root),
    }
}

pub(crate) fn deserialize_root<T: DeserializeOwned>(root: &YamlNode, state: &ReadState) -> Result<T, Error> {
    T::deserialize(NodeDeserializer { node: root, state }).map_err(|error| error.with_position(root.position))
}

/// Identifies a node of a tree that does not move. Positions are not unique, because aliases are copies.
pub(crate) type NodeId = *const YamlNode;

pub(crate) fn node_id(node: &YamlNode) -> NodeId {
    std::ptr::from_ref(node)
}

/// The options of a deserialization, and the state that lets a caller repeat it without an invalid value.
#[derive(Default)]
pub(crate) struct ReadState {
    /// Whether a null is read as the empty string, 0 or false.
    pub(crate) is_null_zero: bool,
    /// The list items and map values that are left out.
    pub(crate) hidden: HashSet<NodeId>,
    /// The lists and maps that contain a hidden node.
    pub(crate) incomplete: HashSet<NodeId>,
    /// After an error, the invalid node followed by its parents without the root.
    pub(crate) failed: RefCell<Vec<NodeId>>,
}

impl ReadState {
    pub(crate) fn is_hidden(&self, node: &YamlNode) -> bool {
        self.hidden.contains(&node_id(node))
    }

    /// Records that `node` is invalid or contains the invalid node, and returns `error`.
    fn record_failure(&self, node: &YamlNode, error: Error) -> Error {
        self.failed.borrow_mut().push(node_id(node));
        error
    }
}

struct NodeDeserializer<'de> {
    node: &'de YamlNode,
    state: &'de ReadState,
}

impl NodeDeserializer<'_> {
    fn is_zero(&self) -> bool {
        self.state.is_null_zero && self.node.is_null()
    }
}

macro_rules! deserialize_numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            if self.is_zero() { visitor.visit_u64(0) } else { self.deserialize_any(visitor) }
        }
    )*};
}

impl<'de> Deserializer<'de> for NodeDeserializer<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.kind {
            NodeKind::Null(_) => visitor.visit_unit(),
            NodeKind::Scalar { has_custom_tag: true, .. } => Err(Error::new("unsupported YAML tag")),
            NodeKind::Scalar { text, plain: true, .. } => match PlainScalar::resolve(text) {
                PlainScalar::Boolean(value) => visitor.visit_bool(value),
                PlainScalar::Unsigned(value) => visitor.visit_u64(value),
                PlainScalar::Signed(value) => visitor.visit_i64(value),
                PlainScalar::Float(value) => visitor.visit_f64(value),
                PlainScalar::String => visitor.visit_str(text),
            },
            NodeKind::Scalar { text, .. } => visitor.visit_str(text),
            NodeKind::List(items) => visitor.visit_seq(ListAccess { items, next: 0, state: self.state }),
            NodeKind::Map(_) => visitor.visit_map(EntryAccess::new(self.node, self.state)?),
        }
    }

    /// Any scalar is a string as written, so `password: 0x10` keeps its spelling.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.kind {
            NodeKind::Null(_) if self.is_zero() => visitor.visit_str(""),
            NodeKind::Null(text) => visitor.visit_str(text),
            NodeKind::Scalar { text, .. } => visitor.visit_str(text),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    /// Also accepts the booleans of YAML 1.1, such as `yes` and `off`, as Prometheus and Alertmanager do.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = match &self.node.kind {
            NodeKind::Scalar { text, plain: true, .. } => parse_boolean(text),
            _ => self.is_zero().then_some(false),
        };
        match value {
            Some(value) => visitor.visit_bool(value),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.node.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.node.is_null() {
            return visitor.visit_seq(ListAccess { items: &[], next: 0, state: self.state });
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.kind {
            NodeKind::Null(_) => visitor.visit_map(EntryAccess::new(self.node, self.state)?),
            // A derived struct would accept a list and fill its fields by position.
            NodeKind::List(_) => Err(de::Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Supports unit variants only.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match &self.node.kind {
            NodeKind::Scalar { text, .. } => visitor.visit_enum(StrDeserializer::<Error>::new(text)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    deserialize_numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f64
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

struct ListAccess<'de> {
    items: &'de [YamlNode],
    next: usize,
    state: &'de ReadState,
}

impl<'de> de::SeqAccess<'de> for ListAccess<'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let state = self.state;
        let mut remaining = (self.next..).zip(&self.items[self.next..]);
        let Some((index, node)) = remaining.find(|(_, item)| !state.is_hidden(item)) else { return Ok(None) };
        self.next = index + 1;

        seed.deserialize(NodeDeserializer { node, state }).map(Some).map_err(|error| {
            state.record_failure(node, error).with_position(node.position).with_parent(&format!("[{index}]"))
        })
    }
}

/// The entries of a map, with merge keys applied.
struct EntryAccess<'de> {
    entries: std::vec::IntoIter<MapEntry<'de>>,
    current: Option<MapEntry<'de>>,
    state: &'de ReadState,
}

impl<'de> EntryAccess<'de> {
    fn new(node: &'de YamlNode, state: &'de ReadState) -> Result<Self, Error> {
        let mut reader = FieldReader::default();
        let entries = reader.entries(node, "the map").into_iter();
        match reader.errors.into_iter().next() {
            Some(error) => Err(error.into()),
            None => Ok(Self { entries, current: None, state }),
        }
    }
}

impl<'de> de::MapAccess<'de> for EntryAccess<'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let state = self.state;
        self.current = self.entries.find(|entry| !state.is_hidden(entry.value));
        let Some(MapEntry { name, position, value }) = self.current else { return Ok(None) };
        seed.deserialize(StrDeserializer::<Error>::new(name))
            .map(Some)
            .map_err(|error| state.record_failure(value, error).with_position(position))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let Some(MapEntry { name, position, value }) = self.current.take() else {
            return Err(Error::new("map value without a key"));
        };
        seed.deserialize(NodeDeserializer { node: value, state: self.state }).map_err(|error| {
            self.state.record_failure(value, error).with_position(position).with_parent(name)
        })
    }
}
