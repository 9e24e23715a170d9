//! Per-block Bloom filter on attributes, so that a search for a value such as an order ID opens few blocks.
//!
//! The filter contains the key-value pairs of span and resource attributes. With 20 bits and 10 probes per
//! entry, the false positive rate is about 1 in 10,000. An empty filter matches everything. It is written if
//! a block has a span that is stored verbatim, because the attributes of that span are not in any column.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::protobuf;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::super::rollup::Detail;

const BITS: usize = 20;
const PLACES: u64 = 10;
/// Field number of `AnyValue.string_value`.
const STRING_VALUE: u32 = 1;

/// Describes what a query needs from span blocks, so that the reader can skip blocks or read smaller data
/// instead.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    texts: Vec<[u64; 2]>,
    only_failed: bool,
    rollups: Option<Detail>,
    /// Minimum start time in nanoseconds. Shared between clones, so that a visitor can raise it during a
    /// scan.
    since_ns: Arc<AtomicU64>,
}

impl Wanted {
    /// Creates a predicate that requires all of the key-value pairs, each as a span or resource attribute.
    pub fn new<'a>(texts: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let texts = texts.into_iter().map(|(key, text)| [hash(key, Some(text)), hash(key, None)]).collect();
        Self { texts, ..Self::default() }
    }

    /// Skips subsequent blocks whose spans all start before `start_ns`. The bound never decreases.
    pub fn only_since(&self, start_ns: u64) {
        self.since_ns.fetch_max(start_ns, Ordering::Relaxed);
    }

    pub(crate) fn since_ns(&self) -> u64 {
        self.since_ns.load(Ordering::Relaxed)
    }

    /// Allows the reader to return roll-ups instead of spans if they have the given resolution.
    #[must_use]
    pub fn or_rollups(self, detail: Option<Detail>) -> Self {
        Self { rollups: detail, ..self }
    }

    /// Sets whether the query needs only error spans. If so, batches may omit other spans and contain
    /// incomplete traces.
    #[must_use]
    pub fn only_failed(self, only_failed: bool) -> Self {
        Self { only_failed, ..self }
    }

    /// Returns whether the query needs only error spans.
    pub(crate) fn is_of_failed(&self) -> bool {
        self.only_failed
    }

    /// Returns the resolution at which roll-ups can replace spans, if the query allows that.
    pub(crate) fn rollups(&self) -> Option<&Detail> {
        self.rollups.as_ref()
    }

    /// Returns whether the predicate requires any attributes.
    pub(crate) fn has_texts(&self) -> bool {
        !self.texts.is_empty()
    }

    /// Returns whether a block with this Bloom filter may contain all required attributes.
    pub(crate) fn may_be_in(&self, filter: &[u8]) -> bool {
        let has = |hash: u64| places(hash, filter.len()).all(|at| filter[at / 8] >> (at % 8) & 1 == 1);
        filter.is_empty() || self.texts.iter().all(|either| either.iter().any(|hash| has(*hash)))
    }
}

/// Hashes an attribute. `None` hashes only the key, for a value such as an array that may contain any string.
fn hash(key: &str, text: Option<&str>) -> u64 {
    let key = xxh3_64(key.as_bytes());
    text.map_or(key, |text| hash_text(key, text))
}

fn hash_text(key: u64, text: &str) -> u64 {
    xxh3_64_with_seed(text.as_bytes(), key)
}

fn places(hash: u64, bytes: usize) -> impl Iterator<Item = usize> {
    let (bits, step) = (bytes as u64 * 8, hash.rotate_left(32) | 1);
    (0..PLACES).map(move |place| {
        let at = hash.wrapping_add(step.wrapping_mul(place));
        ((u128::from(at) * u128::from(bits)) >> 64) as usize
    })
}

/// Builds the Bloom filter of a block.
#[derive(Debug, Default)]
pub(super) struct Builder {
    hashes: HashSet<u64, foldhash::fast::RandomState>,
    says_nothing: bool,
}

impl Builder {
    pub(super) fn add(&mut self, key: &str, text: Option<&str>) {
        self.hashes.insert(hash(key, text));
    }

    /// Adds several string values for one key.
    pub(super) fn add_texts(&mut self, key: &str, texts: &[&str]) {
        let key = xxh3_64(key.as_bytes());
        self.hashes.extend(texts.iter().map(|text| hash_text(key, text)));
    }

    /// Adds the attributes of an encoded OTLP resource.
    pub(super) fn add_resource(&mut self, resource: &[u8]) {
        for attribute in protobuf::messages(resource, 1) {
            let (key, value) = (protobuf::text(attribute, 1), protobuf::bytes(attribute, 2));
            let text = protobuf::text(value, STRING_VALUE);
            self.add(key, (!text.is_empty()).then_some(text));
        }
    }

    /// Makes the filter match everything, because the block has attributes that were not added.
    pub(super) fn give_up(&mut self) {
        self.says_nothing = true;
    }

    pub(super) fn finish(self) -> Vec<u8> {
        if self.says_nothing {
            return Vec::new();
        }
        let mut filter = vec![0u8; (self.hashes.len() * BITS).div_ceil(8).max(1)];
        for hash in &self.hashes {
            places(*hash, filter.len()).for_each(|at| filter[at / 8] |= 1 << (at % 8));
        }
        filter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_there_is_found_and_little_else() {
        let mut filter = Builder::default();
        (0..5_000).for_each(|user| filter.add("user.id", Some(&format!("user-{user}"))));
        filter.add("tags", None);
        let filter = filter.finish();
        let is_found = |key: &str, text: &str| Wanted::new([(key, text)]).may_be_in(&filter);
        assert!((0..5_000).all(|user| is_found("user.id", &format!("user-{user}"))));
        assert!(is_found("tags", "any of a list"));
        let wrong = (5_000..15_000).filter(|user| is_found("user.id", &format!("user-{user}"))).count();
        assert!(wrong < 50, "{wrong}");
        assert!(!Wanted::new([("user.id", "user-1"), ("order.id", "user-1")]).may_be_in(&filter));
        assert!(Wanted::default().may_be_in(&filter));
    }

    #[test]
    fn an_empty_filter_denies_nothing() {
        let mut filter = Builder::default();
        filter.add("a", Some("b"));
        filter.give_up();
        assert!(Wanted::new([("c", "d")]).may_be_in(&filter.finish()));
        assert!(!Wanted::new([("c", "d")]).may_be_in(&Builder::default().finish()));
    }
}
