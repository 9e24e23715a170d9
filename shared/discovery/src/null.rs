//! Deserializers that read `null` as Prometheus does: as an empty string, list or map.
//!
//! Go programs write `null` for an empty list or map, and templates leave a key without a value.

use std::collections::BTreeMap;

use serde::Deserializer;
use tricord_yaml::null_as_default;

/// Returns `None` for an empty string, which Prometheus treats like a missing setting.
pub(crate) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Reads a list of strings in which the list and any item may be `null`.
pub(crate) fn string_list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let items: Vec<Option<String>> = null_as_default(input)?;
    Ok(items.into_iter().map(Option::unwrap_or_default).collect())
}

/// Reads a map of strings in which the map and any value may be `null`.
pub(crate) fn string_map<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let entries: BTreeMap<String, Option<String>> = null_as_default(input)?;
    Ok(entries.into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect())
}
