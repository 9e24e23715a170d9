//! Builds the maps of a scrape job.

use serde_json::{Map, Value};

/// A map in the format of `prometheus.yml`.
pub(super) type Section = Map<String, Value>;

/// Returns the entries of a JSON object, without those that are null or the empty string.
pub(super) fn section(object: Value) -> Section {
    let Value::Object(mut entries) = object else { return Section::new() };
    entries.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
    entries
}
