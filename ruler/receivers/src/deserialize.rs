//! Serde adapters for reading Alertmanager files the way Alertmanager does.

use std::convert::Infallible;
use std::fmt::{self, Display, Formatter};
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Deserializes null as the zero value, as Go does. Generated files have null for unset values.
pub(crate) fn nullable<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads the keys of a map that are not fields of a struct.
pub(crate) trait ExtraFields: Default {
    /// Reads the value of `key` from `entries` and returns true, or returns false to leave it to the struct.
    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, entries: &mut A) -> Result<bool, A::Error>;
}

/// Deserializes a map into `T`, except for the keys that `E` reads.
///
/// `#[serde(flatten)]` would disable `deny_unknown_fields` and lose the positions of errors.
pub(crate) fn deserialize_with_extra<'de, T: Deserialize<'de>, E: ExtraFields, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<(T, E), D::Error> {
    deserializer.deserialize_map(FilterVisitor(PhantomData))
}

struct FilterVisitor<T, E>(PhantomData<(T, E)>);

impl<'de, T: Deserialize<'de>, E: ExtraFields> Visitor<'de> for FilterVisitor<T, E> {
    type Value = (T, E);

    fn expecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        let mut map = FilteredMap { entries, extra: E::default() };
        let value = T::deserialize(MapAccessDeserializer::new(&mut map))?;
        Ok((value, map.extra))
    }
}

struct FilteredMap<A, E> {
    entries: A,
    extra: E,
}

impl<'de, A: MapAccess<'de>, E: ExtraFields> MapAccess<'de> for FilteredMap<A, E> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        while let Some(key) = self.entries.next_key::<String>()? {
            if self.extra.read(&key, &mut self.entries)? {
                continue;
            }
            let field: Result<S::Value, A::Error> = seed.deserialize(key.into_deserializer());
            return match field {
                Ok(field) => Ok(Some(field)),
                Err(error) => Err(reject_entry(&mut self.entries, error)),
            };
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.entries.next_value_seed(seed)
    }
}

/// Returns an error with the position of the entry whose key was just read, instead of that of the whole map.
pub(crate) fn reject_entry<'de, A: MapAccess<'de>>(entries: &mut A, message: impl Display) -> A::Error {
    match entries.next_value_seed(RejectingSeed(message.to_string())) {
        Ok(never) => match never {},
        Err(error) => error,
    }
}

/// Fails with a message.
struct RejectingSeed(String);

impl<'de> DeserializeSeed<'de> for RejectingSeed {
    type Value = Infallible;

    fn deserialize<D: Deserializer<'de>>(self, _deserializer: D) -> Result<Infallible, D::Error> {
        Err(de::Error::custom(self.0))
    }
}
