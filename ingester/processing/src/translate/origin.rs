//! Computes the [`Origin`] of a data point: hashes of its resource, scope, metric and attributes before translation.
//!
//! The hashes must be the same on all ingesters, and depend neither on the order of attributes nor on their encoding.

use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use tricord_model::Origin;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::labels::{LabelPairs, attribute_to_string};
use super::names::is_valid_label_name;

/// Extends `seed` with a sequence of strings.
fn hash_texts<const N: usize>(seed: u64, texts: [&str; N]) -> u64 {
    texts.iter().fold(seed, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash))
}

/// Extends `seed` with a set of attributes.
pub(super) fn hash_attributes(seed: u64, attributes: &[KeyValue]) -> u64 {
    attributes.iter().fold(seed, |sum, attribute| {
        let value = attribute_to_string(attribute.value.as_ref());
        sum.wrapping_add(hash_texts(seed, [&attribute.key, &value]))
    })
}

/// Returns the origin of a resource's scope. A missing scope equals an empty one.
pub(super) fn scope_origin(resource: u64, scope: Option<&InstrumentationScope>) -> Origin {
    let empty = InstrumentationScope::default();
    let scope = scope.unwrap_or(&empty);
    let details = hash_attributes(hash_texts(0, [&scope.version]), &scope.attributes);
    Origin { resource, names: hash_texts(0, [&scope.name]) as u32, details: details as u32, start_ms: 0 }
}

/// Extends the origin of a scope with a metric. `metric_type` distinguishes the types and temporalities.
pub(super) fn metric_origin(scope: Origin, name: &str, unit: &str, metric_type: u32) -> Origin {
    Origin {
        names: hash_texts(scope.names.into(), [name]) as u32,
        details: hash_texts((scope.details ^ metric_type).into(), [unit]) as u32,
        ..scope
    }
}

/// Hashes an attribute key that the default translation changes. The hashes of a point's attributes are added.
#[inline]
pub(super) fn hash_changed_key(key: &[u8]) -> u32 {
    xxh3_64(key) as u32
}

/// Hashes what the labels of a point lose: the spelling of translated keys, and a `job` or `instance` that the resource
/// overrides. A point with an overridden attribute never takes the fast path of the `label_key` module.
pub(super) fn hash_lost_attributes(attributes: &[KeyValue], labels: &LabelPairs<'_>) -> u32 {
    let hashes = attributes.iter().filter_map(|attribute| {
        let key = attribute.key.as_str();
        let is_changed = !is_valid_label_name(key.as_bytes());
        if !is_changed && !matches!(key, "job" | "instance") {
            return None;
        }

        let value = attribute_to_string(attribute.value.as_ref());
        if value.is_empty() {
            None
        } else if is_changed {
            Some(hash_changed_key(key.as_bytes()))
        } else {
            (labels.get(key) != Some(&value)).then(|| hash_texts(0, [key, &value]) as u32)
        }
    });
    hashes.fold(0, u32::wrapping_add)
}
