//! Computes the origin of a data point: a hash of its resource, scope and metric before translation.
//!
//! The hash must be the same on all ingesters, and depend neither on the order of attributes nor on their encoding.

use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::labels::attribute_to_string;

/// Extends `seed` with a sequence of strings.
pub(super) fn hash_texts(seed: u64, texts: [&str; 2]) -> u64 {
    texts.iter().fold(seed, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash))
}

/// Extends `seed` with a set of attributes.
pub(super) fn hash_attributes(seed: u64, attributes: &[KeyValue]) -> u64 {
    attributes.iter().fold(seed, |sum, attribute| {
        let value = attribute_to_string(attribute.value.as_ref());
        sum.wrapping_add(hash_texts(seed, [&attribute.key, &value]))
    })
}

/// Extends the hash of a resource with a scope. A missing scope equals an empty one.
pub(super) fn hash_scope(resource: u64, scope: Option<&InstrumentationScope>) -> u64 {
    let empty = InstrumentationScope::default();
    let scope = scope.unwrap_or(&empty);
    hash_attributes(hash_texts(resource, [&scope.name, &scope.version]), &scope.attributes)
}
