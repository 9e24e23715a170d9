//! Deserializers that read `null` as Prometheus does: as zero, false, or an empty string, list or map.
//!
//! Go programs write `null` for an empty list or map, and templates leave a key without a value.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

/// Reads `null` as `T::default()`.
pub(crate) fn as_zero<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}

/// Returns `None` for an empty string, which Prometheus treats like a missing setting.
pub(crate) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Reads a list of strings in which the list and any item may be `null`.
pub(crate) fn string_list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let items: Vec<Option<String>> = as_zero(input)?;
    Ok(items.into_iter().map(Option::unwrap_or_default).collect())
}

/// Reads a map of strings in which the map and any value may be `null`.
pub(crate) fn string_map<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let entries: BTreeMap<String, Option<String>> = as_zero(input)?;
    Ok(entries.into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect())
}
