//! An untyped value that keeps the order of keys.

use std::fmt;

use indexmap::IndexMap;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// Any value. Use [`serde_json::Value`] unless the order of keys matters.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum OrderedValue {
    /// A map, in the order in which its entries were read.
    Map(IndexMap<String, OrderedValue>),
    /// A list.
    List(Vec<OrderedValue>),
    /// A string, a number, a boolean or null.
    Scalar(serde_json::Value),
}

// The derived implementation would copy the content of a value once for each level of nesting.
impl<'de> Deserialize<'de> for OrderedValue {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(OrderedValueVisitor)
    }
}

struct OrderedValueVisitor;

macro_rules! visit_scalars {
    ($($method:ident: $scalar:ty),*) => {$(
        fn $method<E: Error>(self, value: $scalar) -> Result<OrderedValue, E> {
            Ok(OrderedValue::Scalar(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for OrderedValueVisitor {
    type Value = OrderedValue;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("any value")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E: Error>(self) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Scalar(serde_json::Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<OrderedValue, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(items)).map(OrderedValue::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<OrderedValue, A::Error> {
        IndexMap::deserialize(MapAccessDeserializer::new(entries)).map(OrderedValue::Map)
    }
}
