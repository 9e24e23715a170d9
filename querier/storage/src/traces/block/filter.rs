//! Per-block Bloom filter on attributes, so that a search for a value such as an order ID opens few blocks.
//!
//! The filter contains the key-value pairs of span and resource attributes. With 20 bits and 10 probes per
//! entry, the false positive rate is about 1 in 10,000. An empty filter, which older releases wrote for
//! some blocks, matches everything.
//!
//! For Jaeger's tag search, the filter also contains the *secondary keys*: the attribute keys of events, links and
//! instrumentation scopes. Older releases omitted them; see [`has_secondary_keys`].

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::{TraceId, protobuf};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::super::rollup::RollupResolution;
use super::AttributeScope;
use super::context::{ServiceTag, SpanContext};

const BITS_PER_ENTRY: usize = 20;
const PROBES_PER_ENTRY: u64 = 10;
/// Field number of `AnyValue.string_value`.
const STRING_VALUE_FIELD: u32 = 1;
/// Distinguishes the hash of a secondary key from the hash of a span or resource attribute.
const SECONDARY_KEY_SEED: u64 = 1;

/// Describes what a query needs from span blocks, so that the reader can skip blocks or read smaller data
/// instead.
#[derive(Clone, Debug, Default)]
pub struct BlockPredicate {
    /// For each required attribute, the hashes of which a block must have at least one.
    attribute_hashes: Vec<Vec<u64>>,
    /// Like `attribute_hashes`, but valid only for filters with secondary keys.
    tag_hashes: Vec<Vec<u64>>,
    windows_ns: Option<Range<u64>>,
    trace_ids: Option<BTreeSet<TraceId>>,
    pub(super) service: Option<ServiceTag>,
    is_span_local: bool,
    errors_only: bool,
    rollup_resolution: Option<RollupResolution>,
    /// Minimum start time in nanoseconds. Shared between clones, so that a visitor can raise it during a
    /// scan.
    min_start_ns: Arc<AtomicU64>,
}

impl BlockPredicate {
    /// Creates a predicate that requires all of the key-value pairs, each as a span or resource attribute.
    pub fn new<'a>(attributes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let attribute_hashes = attributes
            .into_iter()
            .map(|(key, value)| vec![hash_attribute(key, Some(value)), hash_attribute(key, None)])
            .collect();
        Self { attribute_hashes, ..Self::default() }
    }

    /// Also requires a span or resource attribute that has one of the string `values`, or is an array, a map
    /// or bytes. Numbers and booleans do not satisfy the predicate.
    #[must_use]
    pub fn with_any_value<'a>(mut self, key: &str, values: impl IntoIterator<Item = &'a str>) -> Self {
        let values = values.into_iter().map(Some).chain([None]);
        self.attribute_hashes.push(values.map(|value| hash_attribute(key, value)).collect());
        self
    }

    /// Like [`BlockPredicate::with_any_value`] with one value, but an attribute of an event, a link or a scope also
    /// satisfies the predicate.
    #[must_use]
    pub fn with_tag(mut self, key: &str, value: &str) -> Self {
        let secondary_key = xxh3_64_with_seed(key.as_bytes(), SECONDARY_KEY_SEED);
        self.tag_hashes.push(vec![
            hash_attribute(key, Some(value)),
            hash_attribute(key, None),
            secondary_key,
        ]);
        self
    }

    /// Lets a scan skip the windows whose last nanosecond is outside `range_ns`. Unlike a shorter scan range, this
    /// does not limit the search for the other spans of a trace.
    #[must_use]
    pub fn with_windows(self, range_ns: Range<u64>) -> Self {
        Self { windows_ns: Some(range_ns), ..self }
    }

    /// Returns whether the query needs the window with the exclusive end `end_ms`.
    pub(crate) fn includes_window(&self, end_ms: i64) -> bool {
        let end_ns = u64::try_from(end_ms).unwrap_or(0).saturating_mul(1_000_000);
        self.windows_ns.as_ref().is_none_or(|range| range.contains(&end_ns.saturating_sub(1)))
    }

    /// Sets the only traces that the query needs.
    #[must_use]
    pub fn with_trace_ids(self, trace_ids: Option<BTreeSet<TraceId>>) -> Self {
        Self { trace_ids, ..self }
    }

    pub(crate) fn trace_ids(&self) -> Option<&BTreeSet<TraceId>> {
        self.trace_ids.as_ref()
    }

    /// Sets the `service.name` of all spans that can match. Batches may then omit the traces without such a span.
    #[must_use]
    pub fn with_service(self, service: Option<&str>) -> Self {
        Self { service: service.map(ServiceTag::new), ..self }
    }

    /// Sets whether the query evaluates each span without the rest of its trace. If so, batches may also omit the
    /// spans of other services and contain incomplete traces.
    #[must_use]
    pub fn span_local(self, is_span_local: bool) -> Self {
        Self { is_span_local, ..self }
    }

    /// Returns the service if the query needs no spans of other services.
    pub(super) fn only_service(&self) -> Option<ServiceTag> {
        self.service.filter(|_| self.is_span_local)
    }

    /// Returns whether the query may need spans with this context.
    pub(crate) fn may_need(&self, context: &SpanContext) -> bool {
        self.only_service().is_none_or(|service| context.service_tag.may_be(service))
    }

    /// Shares the bound of [`BlockPredicate::raise_min_start`] with the scans of other shards.
    #[must_use]
    pub fn with_min_start(self, min_start_ns: Arc<AtomicU64>) -> Self {
        Self { min_start_ns, ..self }
    }

    /// Lets subsequent batches omit the traces whose spans all start before `start_ns`. The bound never decreases.
    pub fn raise_min_start(&self, start_ns: u64) {
        self.min_start_ns.fetch_max(start_ns, Ordering::Relaxed);
    }

    pub(crate) fn min_start_ns(&self) -> u64 {
        self.min_start_ns.load(Ordering::Relaxed)
    }

    /// Allows the reader to return roll-ups instead of spans if they have the given resolution.
    #[must_use]
    pub fn with_rollups(self, resolution: Option<RollupResolution>) -> Self {
        Self { rollup_resolution: resolution, ..self }
    }

    /// Sets whether the query needs only error spans. If so, batches may omit other spans and contain
    /// incomplete traces.
    #[must_use]
    pub fn errors_only(self, errors_only: bool) -> Self {
        Self { errors_only, ..self }
    }

    /// Returns whether the query needs only error spans.
    pub(crate) fn is_errors_only(&self) -> bool {
        self.errors_only
    }

    /// Returns the resolution at which roll-ups can replace spans, if the query allows that.
    pub(crate) fn rollup_resolution(&self) -> Option<&RollupResolution> {
        self.rollup_resolution.as_ref()
    }

    /// Returns whether the predicate requires any attributes.
    pub(crate) fn has_attributes(&self) -> bool {
        !self.attribute_hashes.is_empty() || !self.tag_hashes.is_empty()
    }

    /// Returns whether a block with this Bloom filter may contain all required attributes.
    pub(crate) fn may_match(&self, filter: &[u8]) -> bool {
        let contains =
            |hash: u64| bit_positions(hash, filter.len()).all(|bit| filter[bit / 8] >> (bit % 8) & 1 == 1);
        let tags = self.tag_hashes.iter().filter(|_| has_secondary_keys(filter));
        let mut required = self.attribute_hashes.iter().chain(tags);
        filter.is_empty() || required.all(|alternatives| alternatives.iter().any(|hash| contains(*hash)))
    }
}

/// Returns whether a filter contains the secondary keys. Every bit of a filter is in use, so its length is the
/// marker. Older releases wrote 2.5 bytes per entry, rounded up, or a single byte. Newer filters have one more byte.
fn has_secondary_keys(filter: &[u8]) -> bool {
    filter.len() > 1 && matches!(filter.len() % 5, 1 | 4)
}

/// Hashes an attribute. `None` hashes only the key, for a value such as an array that may contain any string.
fn hash_attribute(key: &str, value: Option<&str>) -> u64 {
    let key_hash = xxh3_64(key.as_bytes());
    value.map_or(key_hash, |value| hash_string_value(key_hash, value))
}

/// Hashes the attributes of an encoded OTLP resource or span.
pub(super) fn attribute_hashes(scope: AttributeScope, message: &[u8]) -> impl Iterator<Item = u64> {
    scope.attributes(message).map(|(key, value)| {
        let value = protobuf::text(value, STRING_VALUE_FIELD);
        hash_attribute(std::str::from_utf8(key).unwrap_or_default(), (!value.is_empty()).then_some(value))
    })
}

fn hash_string_value(key_hash: u64, value: &str) -> u64 {
    xxh3_64_with_seed(value.as_bytes(), key_hash)
}

fn bit_positions(hash: u64, bytes: usize) -> impl Iterator<Item = usize> {
    let bits = bytes as u64 * 8;
    let step = hash.rotate_left(32) | 1;
    (0..PROBES_PER_ENTRY).map(move |probe| {
        let probe_hash = hash.wrapping_add(step.wrapping_mul(probe));
        ((u128::from(probe_hash) * u128::from(bits)) >> 64) as usize
    })
}

/// Builds the Bloom filter of a block.
#[derive(Debug, Default)]
pub(super) struct BloomFilterBuilder {
    hashes: HashSet<u64, foldhash::fast::RandomState>,
}

impl BloomFilterBuilder {
    pub(super) fn add(&mut self, key: &str, value: Option<&str>) {
        self.hashes.insert(hash_attribute(key, value));
    }

    /// Adds several string values for one key.
    pub(super) fn add_strings(&mut self, key: &str, values: &[&str]) {
        let key_hash = xxh3_64(key.as_bytes());
        self.hashes.extend(values.iter().map(|value| hash_string_value(key_hash, value)));
    }

    /// Adds the attributes of a resource and the attribute keys of its scope.
    pub(super) fn add_context(&mut self, context: &SpanContext) {
        self.hashes.extend(context.filter_hashes());
        self.add_secondary_keys(AttributeScope::Instrumentation, &context.scope);
    }

    /// Adds the attribute keys of the events and links in a span's remainder, and the attributes of a verbatim span.
    pub(super) fn add_remainder(&mut self, remainder: &[u8]) {
        self.hashes.extend(attribute_hashes(AttributeScope::Span, remainder));
        self.add_secondary_keys(AttributeScope::Event, remainder);
        self.add_secondary_keys(AttributeScope::Link, remainder);
    }

    fn add_secondary_keys(&mut self, scope: AttributeScope, message: &[u8]) {
        let attributes = scope.messages(message).flat_map(|message| scope.attributes(message));
        self.hashes.extend(attributes.map(|(key, _)| xxh3_64_with_seed(key, SECONDARY_KEY_SEED)));
    }

    pub(super) fn finish(self) -> Vec<u8> {
        // The additional byte is the marker for `has_secondary_keys`.
        let mut filter = vec![0u8; (self.hashes.len() * BITS_PER_ENTRY).div_ceil(8) + 1];
        for hash in &self.hashes {
            bit_positions(*hash, filter.len()).for_each(|bit| filter[bit / 8] |= 1 << (bit % 8));
        }
        filter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_all_entries_with_few_false_positives() {
        let mut filter = BloomFilterBuilder::default();
        (0..5_000).for_each(|user| filter.add("user.id", Some(&format!("user-{user}"))));
        filter.add("tags", None);
        let filter = filter.finish();
        let is_found = |key: &str, text: &str| BlockPredicate::new([(key, text)]).may_match(&filter);
        assert!((0..5_000).all(|user| is_found("user.id", &format!("user-{user}"))));
        assert!(is_found("tags", "any of a list"));
        let false_positives =
            (5_000..15_000).filter(|user| is_found("user.id", &format!("user-{user}"))).count();
        assert!(false_positives < 50, "{false_positives}");
        assert!(!BlockPredicate::new([("user.id", "user-1"), ("order.id", "user-1")]).may_match(&filter));
        assert!(BlockPredicate::default().may_match(&filter));
    }

    #[test]
    fn only_filters_with_secondary_keys_rule_out_a_tag() {
        let predicate = BlockPredicate::default().with_tag("level", "warn");
        for entries in 1..50usize {
            let older_filter = vec![0; (entries * 20).div_ceil(8)];
            assert!(predicate.may_match(&older_filter), "{entries} entries");

            let mut filter = BloomFilterBuilder::default();
            (0..entries).for_each(|entry| filter.add(&entry.to_string(), None));
            assert!(!predicate.may_match(&vec![0; filter.finish().len()]), "{entries} entries");
        }
    }

    #[test]
    fn empty_filter_matches_everything() {
        assert!(BlockPredicate::new([("c", "d")]).may_match(&[]));
        assert!(!BlockPredicate::new([("c", "d")]).may_match(&BloomFilterBuilder::default().finish()));
    }
}
