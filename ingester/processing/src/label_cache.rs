//! Cache from encoded labels to the fingerprint and shard of their series. A client encodes the labels of a
//! series identically in every request, so they need to be parsed and validated only once.
//!
//! An entry includes the result of write relabeling, so its key depends on the revision of the tenant's rules.
//!
//! The cache is bounded. Entries that are no longer used are evicted periodically.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hashbrown::HashTable;
use parking_lot::{RwLock, RwLockReadGuard};
use prometheus_client::metrics::gauge::Gauge;
use tricord_model::{MetricMetadata, SeriesData, Tenant};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use crate::decode::SeriesSink;
use crate::outcome::Rejections;
use crate::route::{SeriesRoute, ShardRouter};

/// Approximate memory use of an entry, including its hash table slot.
const ENTRY_BYTES: u64 = size_of::<CacheEntry>() as u64 + 12;
/// The cache may use the process' memory limit divided by this value.
const MEMORY_DIVISOR: u64 = 8;
/// Interval for evicting entries that were not used since the previous sweep. Longer than typical scrape
/// intervals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 60);
const MAX_INSERTS_PER_REQUEST: usize = 1 << 16;

/// A 96-bit hash of the tenant and the encoded labels. Among a billion entries, the probability of any
/// collision is below 10⁻¹¹.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CacheKey([u32; 3]);

impl CacheKey {
    /// Returns the hash for table lookups.
    #[inline]
    fn hash(self) -> u64 {
        u64::from(self.0[0]) | u64::from(self.0[1]) << 32
    }
}

/// The route of a validated label set.
#[derive(Debug)]
struct CacheEntry {
    key: CacheKey,
    route: SeriesRoute,
    /// Whether the entry was used since the last sweep.
    is_used: AtomicBool,
}

const _: () = assert!(size_of::<CacheEntry>() == 32);

/// Cache entries in insertion order, with a hash index. Clients send series in a stable order, so the next
/// entry usually follows the previous hit and needs no index lookup.
struct EntryTable {
    entries: Vec<CacheEntry>,
    index: HashTable<u32>,
    last_sweep: Instant,
}

impl EntryTable {
    /// Returns the position of the entry for `key`, checking position `hint` first.
    #[inline]
    fn find(&self, key: CacheKey, hint: usize) -> Option<usize> {
        if self.entries.get(hint).is_some_and(|entry| entry.key == key) {
            return Some(hint);
        }
        self.index
            .find(key.hash(), |position| self.get(*position).is_some_and(|entry| entry.key == key))
            .map(|p| *p as usize)
    }

    #[inline]
    fn get(&self, position: u32) -> Option<&CacheEntry> {
        self.entries.get(position as usize)
    }

    fn push(&mut self, entry: CacheEntry) {
        let Self { entries, index, .. } = self;
        index.insert_unique(entry.key.hash(), entries.len() as u32, |position| {
            entries.get(*position as usize).map_or(0, |entry| entry.key.hash())
        });
        entries.push(entry);
    }

    fn is_sweep_due(&self, now: Instant) -> bool {
        now.duration_since(self.last_sweep) >= SWEEP_INTERVAL
    }

    /// Evicts the entries that were not used since the last sweep. Eviction rebuilds the index, so it is
    /// skipped unless more than an eighth of the entries are unused or the cache is full.
    fn sweep(&mut self, now: Instant, max_entries: usize) {
        self.last_sweep = now;
        let is_used = |entry: &CacheEntry| entry.is_used.load(Ordering::Relaxed);
        let used = self.entries.iter().filter(|entry| is_used(entry)).count();
        let tolerated_unused = if self.entries.len() < max_entries { self.entries.len() / 8 } else { 0 };
        if used + tolerated_unused < self.entries.len() {
            self.index = HashTable::with_capacity(used);
            let old_entries = std::mem::replace(&mut self.entries, Vec::with_capacity(used));
            old_entries.into_iter().filter(is_used).for_each(|entry| self.push(entry));
        }
        self.entries.iter_mut().for_each(|entry| *entry.is_used.get_mut() = false);
    }
}

/// The label cache that all tenants of an ingester share. A full cache drops new entries instead of evicting
/// old ones. Clients cycle through their series, so with LRU eviction each entry would be evicted before its
/// next use.
pub struct LabelCache {
    table: RwLock<EntryTable>,
    max_entries: usize,
    /// Reports the number of entries.
    size_gauge: Gauge,
}

#[cfg(test)]
impl Default for LabelCache {
    fn default() -> Self {
        Self::new(1 << 30, Gauge::default())
    }
}

/// How cached series are identified to a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesKeyMode {
    /// By fingerprint only. The data node most likely received the labels when they were cached.
    ByFingerprint,
    /// With full labels. Used after a data node did not recognize a fingerprint.
    ByLabels,
}

impl LabelCache {
    /// Creates a cache sized for a process memory limit of `memory_bytes`.
    pub fn new(memory_bytes: u64, size_gauge: Gauge) -> Self {
        let table = EntryTable { entries: Vec::new(), index: HashTable::new(), last_sweep: Instant::now() };
        let max_entries = (memory_bytes / MEMORY_DIVISOR / ENTRY_BYTES).clamp(1 << 20, u32::MAX.into());
        Self { table: RwLock::new(table), max_entries: max_entries as usize, size_gauge }
    }

    /// Calls `work` with a sink that routes a tenant's series through the cache. New entries are inserted
    /// after `work` returns, because it runs under the read lock.
    pub fn with_sink<R>(
        &self,
        tenant: &Tenant,
        key_mode: SeriesKeyMode,
        router: &mut ShardRouter,
        work: impl FnOnce(&mut CachingRouter<'_>) -> R,
    ) -> R {
        let tenant_hash = xxh3_128_with_seed(tenant.as_str().as_bytes(), router.rules_revision());
        let table = self.table.read();
        let mut sink =
            CachingRouter { router, table, tenant_hash, key_mode, next_position: 0, pending: Vec::new() };
        let result = work(&mut sink);

        let CachingRouter { table, pending, .. } = sink;
        let now = Instant::now();
        let should_insert = !pending.is_empty() && table.entries.len() < self.max_entries;
        if table.is_sweep_due(now) || should_insert {
            drop(table);
            let mut table = self.table.write();
            if table.is_sweep_due(now) {
                table.sweep(now, self.max_entries);
            }

            for entry in pending {
                // A concurrent request may have inserted the same key.
                if table.entries.len() < self.max_entries && table.find(entry.key, usize::MAX).is_none() {
                    table.push(entry);
                }
            }
            self.size_gauge.set(table.entries.len() as i64);
        }

        result
    }
}

/// A sink that passes series to a [`ShardRouter`], and looks up their labels in the cache.
pub struct CachingRouter<'a> {
    router: &'a mut ShardRouter,
    table: RwLockReadGuard<'a, EntryTable>,
    /// A hash of the tenant's name and the revision of its write relabeling rules.
    tenant_hash: u128,
    key_mode: SeriesKeyMode,
    /// The position after the previous cache hit.
    next_position: usize,
    pending: Vec<CacheEntry>,
}

impl CachingRouter<'_> {
    fn key(&self, wire_labels: &[u8]) -> CacheKey {
        // Combine the tenant by XOR instead of as a seed, because seeded hashing is several times slower for
        // long inputs.
        let hash = xxh3_128(wire_labels) ^ self.tenant_hash;
        CacheKey([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }

    fn queue_insert(&mut self, entry: CacheEntry) {
        if self.pending.len() < MAX_INSERTS_PER_REQUEST {
            self.pending.push(entry);
        }
    }

    /// Returns the cached route for `key`, and marks the entry as used.
    #[inline]
    fn find(&mut self, key: CacheKey) -> Option<SeriesRoute> {
        let position = self.table.find(key, self.next_position)?;
        self.next_position = position + 1;
        let CacheEntry { route, is_used, .. } = self.table.entries.get(position)?;
        // Write only if the flag changes, so that cores can share the cache line.
        if !is_used.load(Ordering::Relaxed) {
            is_used.store(true, Ordering::Relaxed);
        }
        Some(*route)
    }
}

impl SeriesSink for CachingRouter<'_> {
    fn push_series(&mut self, labels: &[(&str, &str)], wire_labels: Option<&[u8]>, data: &SeriesData<'_>) {
        let routed = self.router.add_series(labels, data);
        if let (Some(route), Some(wire_labels)) = (routed, wire_labels) {
            self.queue_insert(CacheEntry { key: self.key(wire_labels), route, is_used: true.into() });
        }
    }

    fn try_push_cached(&mut self, wire_labels: &[u8], data: &SeriesData<'_>) -> bool {
        let Some(route) = self.find(self.key(wire_labels)) else { return false };
        let labels = (self.key_mode == SeriesKeyMode::ByLabels).then_some(wire_labels);

        // A resend forwards these bytes, so the data node must be able to parse all of them.
        let is_readable =
            |labels| tricord_model::parse_wire_labels(labels, &mut Vec::new()) == wire_labels.len();
        labels.is_none_or(is_readable) && self.router.add_cached_series(route, labels, data)
    }

    fn set_auxiliary(&mut self, is_auxiliary: bool) {
        self.router.set_auxiliary(is_auxiliary);
    }

    fn set_origin(&mut self, origin: tricord_model::Origin) {
        self.router.set_origin(origin);
    }

    fn push_metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.router.push_metadata(family, metadata);
    }

    fn rejected(&mut self) -> &mut Rejections {
        self.router.rejected()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use tricord_model::{Batch, BatchView, ByteSize, Labels, Sample, SeriesView, ShardId};
    use tricord_testkit::RawMessage;
    use tricord_testkit::decoder_fixtures::remote_write as pb;

    use super::*;
    use crate::TenantLimits;
    use crate::decode::differential_tests::{any_series, in_both_versions};
    use crate::decode::{DecodeBudget, remote_write, remote_write_v2};
    use crate::route::RoutedRequest;

    fn route_v1(cache: &LabelCache, tenant: &Tenant, request: &pb::WriteRequest) -> RoutedRequest {
        let bytes = request.encode_to_vec();
        route_with(cache, tenant, |sink| {
            remote_write::decode(&bytes, &mut DecodeBudget::new(1 << 20), sink).unwrap()
        })
    }

    fn route_v2(cache: &LabelCache, request: &pb::WriteRequestV2) -> RoutedRequest {
        let bytes = request.encode_to_vec();
        let budget = &mut DecodeBudget::new(1 << 20);
        route_with(cache, &Tenant::default(), |sink| remote_write_v2::decode(&bytes, budget, sink).unwrap())
    }

    fn route_with(
        cache: &LabelCache,
        tenant: &Tenant,
        decode: impl FnOnce(&mut CachingRouter<'_>),
    ) -> RoutedRequest {
        let mut router = ShardRouter::new(tenant.clone(), 8, limits(), 1 << 10);
        cache.with_sink(tenant, SeriesKeyMode::ByLabels, &mut router, decode);
        router.finish()
    }

    fn limits() -> TenantLimits {
        TenantLimits { max_label_value_bytes: ByteSize::new(127), ..TenantLimits::default() }
    }

    type RoutedSeries = Vec<(ShardId, Labels, Vec<(i64, i64, bool)>)>;

    fn routed_series(routed: &RoutedRequest) -> RoutedSeries {
        let summarize = |sample: &Sample| {
            let is_float = matches!(sample.value, tricord_model::SampleValue::Float(_));
            (sample.t_ms, sample.start_ms, is_float)
        };
        let mut result = Vec::new();
        for shard_batch in routed.rounds.iter().flatten() {
            for series in Batch::decode(&shard_batch.batch).unwrap().series {
                let samples = series.samples.iter().map(summarize).collect();
                result.push((shard_batch.shard, series.labels, samples));
            }
        }
        result
    }

    proptest! {
        /// A repeated request is routed identically, whether all, some or none of its labels are cached.
        #[test]
        fn cache_does_not_change_routing(timeseries in prop::collection::vec(any_series(), 0..8), max_entries in 1usize..9) {
            let request = pb::WriteRequest { timeseries, metadata: vec![] };
            let fresh = route_v1(&LabelCache::default(), &Tenant::default(), &request);
            let cache = LabelCache { max_entries, ..LabelCache::default() };
            for _ in 0..4 {
                let again = route_v1(&cache, &Tenant::default(), &request);
                prop_assert_eq!(routed_series(&again), routed_series(&fresh));
                prop_assert_eq!(again.items, fresh.items);
                prop_assert_eq!(&again.invalid, &fresh.invalid);
                prop_assert_eq!(&again.over_limit, &fresh.over_limit);
                prop_assert!(cache.table.read().entries.len() <= max_entries);
            }
        }

        /// Routing by fingerprint sends the same series to the same shards in the same order.
        #[test]
        fn fingerprints_route_like_labels(timeseries in prop::collection::vec(any_series(), 0..8)) {
            let request = pb::WriteRequest { timeseries, metadata: vec![] };
            let bytes = request.encode_to_vec();
            let cache = LabelCache::default();
            let by_labels = route_v1(&cache, &Tenant::default(), &request);
            let mut router = ShardRouter::new(Tenant::default(), 8, limits(), 1 << 10);
            cache.with_sink(&Tenant::default(), SeriesKeyMode::ByFingerprint, &mut router, |sink| {
                remote_write::decode(&bytes, &mut DecodeBudget::new(1 << 20), sink).unwrap();
            });
            let by_fingerprint = router.finish();
            prop_assert_eq!(by_fingerprint.items, by_labels.items);
            let fingerprints = |routed: &RoutedRequest| -> Vec<_> {
                let batches = routed.rounds.iter().flatten();
                let summarize_batch = |shard_batch: &crate::route::ShardBatch| {
                    let series = BatchView::read(&shard_batch.batch).unwrap().series;
                    let summarize = |view: &SeriesView<'_>| (shard_batch.shard, view.fingerprint, view.samples().len());
                    series.iter().map(summarize).collect::<Vec<_>>()
                };
                batches.flat_map(summarize_batch).collect()
            };
            prop_assert_eq!(fingerprints(&by_fingerprint), fingerprints(&by_labels));
            prop_assert!(by_fingerprint.bytes() <= by_labels.bytes());
        }

        /// Entries cached by one remote write version are valid for the other.
        #[test]
        fn v1_and_v2_share_cache_entries(timeseries in prop::collection::vec(any_series(), 0..8), max_entries in 1usize..9) {
            let (v1_request, v2_request) = in_both_versions(timeseries);
            let fresh = route_v2(&LabelCache::default(), &v2_request);
            let cache = LabelCache { max_entries, ..LabelCache::default() };
            for _ in 0..2 {
                let again = route_v2(&cache, &v2_request);
                prop_assert_eq!(routed_series(&again), routed_series(&fresh));
                prop_assert_eq!((again.items, &again.invalid, &again.over_limit), (fresh.items, &fresh.invalid, &fresh.over_limit));
                prop_assert_eq!(routed_series(&route_v1(&cache, &Tenant::default(), &v1_request)), routed_series(&fresh));
            }
        }
    }

    #[test]
    fn a_long_label_is_cached_and_can_be_resent() {
        let id = "x".repeat(127);
        let pairs = [("__name__", "up"), ("id", id.as_str()), ("pod", "a")];
        let labels = pairs.map(|(name, value)| pb::Label { name: name.into(), value: value.into() }).into();
        let series = pb::TimeSeries { labels, samples: vec![pb::Sample::default()], ..Default::default() };
        let request = pb::WriteRequest { timeseries: vec![series], metadata: vec![] };

        let cache = LabelCache::default();
        for _ in 0..2 {
            let routed = route_v1(&cache, &Tenant::default(), &request);
            assert_eq!(routed_series(&routed)[0].1, Labels::from_pairs(pairs));
            assert_eq!(cache.table.read().entries.len(), 1);
        }
    }

    #[test]
    fn trailing_labels_and_unpacked_references_are_cached() {
        let message = RawMessage::default;
        let sample = || message().int(2, 5);
        let label = message().text(1, "__name__").text(2, "v1");
        let v1 = message().nested(1, message().nested(2, sample()).nested(1, label));
        let symbols = message().text(4, "").text(4, "__name__").text(4, "v2");
        let v2 = symbols.nested(5, message().int(1, 1).int(1, 2).nested(2, sample()));

        let cache = LabelCache::default();
        for _ in 0..2 {
            let routed = route_with(&cache, &Tenant::default(), |sink| {
                remote_write::decode(&v1.0, &mut DecodeBudget::new(1 << 20), sink).unwrap();
                remote_write_v2::decode(&v2.0, &mut DecodeBudget::new(1 << 20), sink).unwrap();
            });
            assert_eq!(routed_series(&routed).len(), 2);
            assert_eq!(cache.table.read().entries.len(), 2);
        }
    }

    #[test]
    fn cached_routes_follow_the_rules_and_resends_have_rewritten_labels() {
        let label = |name: &str, value: &str| pb::Label { name: name.into(), value: value.into() };
        let labels = vec![label("__name__", "up"), label("pod", "a")];
        let samples = vec![pb::Sample::new(5, 1.0)];
        let series = pb::TimeSeries { labels, samples, ..Default::default() };
        let bytes = pb::WriteRequest { timeseries: vec![series], metadata: vec![] }.encode_to_vec();
        let (cache, tenant) = (LabelCache::default(), Tenant::default());
        for (revision, text, expected) in [
            (1, "[]", vec![Labels::from_pairs([("__name__", "up"), ("pod", "a")])]),
            (2, "[{action: labeldrop, regex: pod}]", vec![Labels::from_pairs([("__name__", "up")])]),
            (3, "[{action: drop, source_labels: [pod], regex: a}]", vec![]),
        ] {
            for _ in 0..2 {
                let rules = crate::write_rules::RequestRules::for_test(revision, text);
                let mut router =
                    ShardRouter::new(tenant.clone(), 8, limits(), 1 << 10).with_write_rules(Some(rules));
                cache.with_sink(&tenant, SeriesKeyMode::ByLabels, &mut router, |sink| {
                    remote_write::decode(&bytes, &mut DecodeBudget::new(1 << 20), sink).unwrap();
                });
                let routed = routed_series(&router.finish());
                let labels: Vec<Labels> = routed.into_iter().map(|(_, labels, _)| labels).collect();
                assert_eq!(labels, expected, "{text}");
            }
            assert_eq!(cache.table.read().entries.len() as u64, revision);
        }
    }

    #[test]
    fn isolates_tenants_and_evicts_unused_entries() {
        let label = |name: &str, value: &str| pb::Label { name: name.into(), value: value.into() };
        let labels = vec![label("__name__", "up"), label("instance", "i"), label("job", "j")];
        let samples = vec![pb::Sample::new(5, 1.0)];
        let series = pb::TimeSeries { labels, samples, ..Default::default() };
        let request = pb::WriteRequest { timeseries: vec![series], metadata: vec![] };
        let cache = LabelCache::default();
        for tenant in ["a", "b", "c", "d", "a"] {
            let tenant = Tenant::new(tenant).unwrap();
            let fresh = routed_series(&route_v1(&LabelCache::default(), &tenant, &request));
            assert_eq!(routed_series(&route_v1(&cache, &tenant, &request)), fresh);
        }
        assert_eq!(cache.table.read().entries.len(), 4);
        let tenant = Tenant::new("c").unwrap();
        let fresh = routed_series(&route_v1(&LabelCache::default(), &tenant, &request));
        for remaining in [4, 1, 1] {
            cache.table.write().sweep(Instant::now(), cache.max_entries);
            assert_eq!(cache.table.read().entries.len(), remaining);
            assert_eq!(routed_series(&route_v1(&cache, &tenant, &request)), fresh);
        }
    }
}
