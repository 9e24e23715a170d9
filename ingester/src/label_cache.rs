//! Cache from encoded labels to the fingerprint and shard of their series. A client encodes the labels of a
//! series identically in every request, so they need to be parsed and validated only once.
//!
//! The cache is bounded. Entries that are no longer used are evicted periodically.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hashbrown::HashTable;
use parking_lot::{RwLock, RwLockReadGuard};
use prometheus_client::metrics::gauge::Gauge;
use tricord_model::{MetricMetadata, SeriesData, ShardId, Tenant};
use xxhash_rust::xxh3::xxh3_128;

use crate::decode::Sink;
use crate::outcome::Rejected;
use crate::route::Router;

/// Approximate memory use of an entry, including its hash table slot.
const SEEN_BYTES: u64 = size_of::<Seen>() as u64 + 12;
/// The cache may use the process' memory limit divided by this value.
const PART_OF_MEMORY: u64 = 8;
/// Interval for evicting entries that were not used since the previous sweep. Longer than typical scrape
/// intervals.
const SWEEP_EVERY: Duration = Duration::from_secs(6 * 60);
const MAX_LEARNT: usize = 1 << 16;

/// A 96-bit hash of the tenant and the encoded labels. Among a billion entries, the probability of any
/// collision is below 10⁻¹¹.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key([u32; 3]);

impl Key {
    /// Returns the hash for table lookups.
    #[inline]
    fn hash(self) -> u64 {
        u64::from(self.0[0]) | u64::from(self.0[1]) << 32
    }
}

/// The fingerprint and shard of a validated label set. The fingerprint is stored as two `u64`s because the
/// alignment of a `u128` would enlarge the entry.
#[derive(Debug)]
struct Seen {
    key: Key,
    fingerprint: [u64; 2],
    shard: u16,
    /// Whether the entry was used since the last sweep.
    is_used: AtomicBool,
}

fn halves(whole: u128) -> [u64; 2] {
    [whole as u64, (whole >> 64) as u64]
}

/// Cache entries in insertion order, with a hash index. Clients send series in a stable order, so the next
/// entry usually follows the previous hit and needs no index lookup.
struct Known {
    list: Vec<Seen>,
    places: HashTable<u32>,
    swept: Instant,
}

impl Known {
    /// Returns the position of the entry for `key`, checking position `hint` first.
    #[inline]
    fn find(&self, key: Key, guess: usize) -> Option<usize> {
        if self.list.get(guess).is_some_and(|seen| seen.key == key) {
            return Some(guess);
        }
        self.places
            .find(key.hash(), |place| self.at(*place).is_some_and(|seen| seen.key == key))
            .map(|p| *p as usize)
    }

    #[inline]
    fn at(&self, place: u32) -> Option<&Seen> {
        self.list.get(place as usize)
    }

    fn push(&mut self, seen: Seen) {
        let Self { list, places, .. } = self;
        places.insert_unique(seen.key.hash(), list.len() as u32, |place| {
            list.get(*place as usize).map_or(0, |seen| seen.key.hash())
        });
        list.push(seen);
    }

    fn is_to_sweep(&self, now: Instant) -> bool {
        now.duration_since(self.swept) >= SWEEP_EVERY
    }

    /// Evicts the entries that were not used since the last sweep. Eviction rebuilds the index, so it is
    /// skipped unless more than an eighth of the entries are unused or the cache is full.
    fn sweep(&mut self, now: Instant, max: usize) {
        self.swept = now;
        let is_used = |seen: &Seen| seen.is_used.load(Ordering::Relaxed);
        let used = self.list.iter().filter(|seen| is_used(seen)).count();
        let spared = if self.list.len() < max { self.list.len() / 8 } else { 0 };
        if used + spared < self.list.len() {
            self.places = HashTable::with_capacity(used);
            let all = std::mem::replace(&mut self.list, Vec::with_capacity(used));
            all.into_iter().filter(is_used).for_each(|seen| self.push(seen));
        }
        self.list.iter_mut().for_each(|seen| *seen.is_used.get_mut() = false);
    }
}

/// The label cache that all tenants of an ingester share. A full cache drops new entries instead of evicting
/// old ones. Clients cycle through their series, so with LRU eviction each entry would be evicted before its
/// next use.
pub(crate) struct LabelCache {
    seen: RwLock<Known>,
    max: usize,
    /// Reports the number of entries.
    shown: Gauge,
}

#[cfg(test)]
impl Default for LabelCache {
    fn default() -> Self {
        Self::new(1 << 30, Gauge::default())
    }
}

/// How cached series are identified to a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// By fingerprint only. The data node most likely received the labels when they were cached.
    ByFingerprint,
    /// With full labels. Used after a data node did not recognize a fingerprint.
    ByLabels,
}

impl LabelCache {
    /// Creates a cache sized for a process memory limit of `memory_bytes`.
    pub(crate) fn new(memory_bytes: u64, shown: Gauge) -> Self {
        let seen = Known { list: Vec::new(), places: HashTable::new(), swept: Instant::now() };
        let max = (memory_bytes / PART_OF_MEMORY / SEEN_BYTES).clamp(1 << 20, u32::MAX.into());
        Self { seen: RwLock::new(seen), max: max as usize, shown }
    }

    /// Calls `work` with a sink that routes a tenant's series through the cache. New entries are inserted
    /// after `work` returns, because it runs under the read lock.
    pub(crate) fn with<R>(
        &self,
        tenant: &Tenant,
        naming: Naming,
        router: &mut Router,
        work: impl FnOnce(&mut Recalling<'_>) -> R,
    ) -> R {
        let tenant = xxh3_128(tenant.as_str().as_bytes());
        let seen = self.seen.read();
        let mut sink = Recalling { router, seen, tenant, naming, next: 0, learnt: Vec::new() };
        let result = work(&mut sink);
        let (Recalling { seen, learnt, .. }, now) = (sink, Instant::now());
        if seen.is_to_sweep(now) || !learnt.is_empty() && seen.list.len() < self.max {
            drop(seen);
            let mut seen = self.seen.write();
            if seen.is_to_sweep(now) {
                seen.sweep(now, self.max);
            }
            for one in learnt {
                // A concurrent request may have inserted the same key.
                if seen.list.len() < self.max && seen.find(one.key, usize::MAX).is_none() {
                    seen.push(one);
                }
            }
            self.shown.set(seen.list.len() as i64);
        }
        result
    }
}

/// A sink that passes series to a [`Router`], and looks up their labels in the cache.
pub(crate) struct Recalling<'a> {
    router: &'a mut Router,
    seen: RwLockReadGuard<'a, Known>,
    /// A hash of the tenant's name.
    tenant: u128,
    naming: Naming,
    /// The position after the previous cache hit.
    next: usize,
    learnt: Vec<Seen>,
}

impl Recalling<'_> {
    fn key(&self, sent: &[u8]) -> Key {
        // Combine the tenant by XOR instead of as a seed, because seeded hashing is several times slower for
        // long inputs.
        let hash = xxh3_128(sent) ^ self.tenant;
        Key([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }

    fn learn(&mut self, seen: Seen) {
        if self.learnt.len() < MAX_LEARNT {
            self.learnt.push(seen);
        }
    }

    /// Returns the cached fingerprint and shard for `key`, and marks the entry as used.
    #[inline]
    fn find(&mut self, key: Key) -> Option<(u128, ShardId)> {
        let place = self.seen.find(key, self.next)?;
        self.next = place + 1;
        let Seen { fingerprint: [low, high], shard, is_used, .. } = self.seen.list.get(place)?;
        // Write only if the flag changes, so that cores can share the cache line.
        if !is_used.load(Ordering::Relaxed) {
            is_used.store(true, Ordering::Relaxed);
        }
        Some((u128::from(*low) | u128::from(*high) << 64, ShardId((*shard).into())))
    }
}

impl Sink for Recalling<'_> {
    fn series(&mut self, labels: &[(&str, &str)], sent: Option<&[u8]>, data: &SeriesData<'_>) {
        let placed = self.router.place(labels, data);
        // Cache the labels only if the data node can parse their entire encoding, because a resend forwards
        // these bytes.
        let is_whole = |sent: &&[u8]| tricord_model::read_sent_labels(sent, &mut Vec::new()) == sent.len();
        if let (Some((fingerprint, shard)), Some(sent)) = (placed, sent.filter(is_whole))
            && let Ok(shard) = u16::try_from(shard.0)
        {
            self.learn(Seen {
                key: self.key(sent),
                fingerprint: halves(fingerprint),
                shard,
                is_used: true.into(),
            });
        }
    }

    fn recall(&mut self, sent: &[u8], data: &SeriesData<'_>) -> bool {
        let Some((fingerprint, shard)) = self.find(self.key(sent)) else { return false };
        let labels = (self.naming == Naming::ByLabels).then_some(sent);
        self.router.place_known(fingerprint, shard, labels, data)
    }

    fn sides(&mut self, follow: bool) {
        self.router.sides(follow);
    }

    fn metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.router.metadata(family, metadata);
    }

    fn rejected(&mut self) -> &mut Rejected {
        self.router.rejected()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use tricord_model::{Batch, BatchView, ByteSize, Labels, Sample, SeriesView};

    use super::*;
    use crate::TenantLimits;
    use crate::decode::oracle::{any_series, in_both_versions};
    use crate::decode::tests::pb;
    use crate::decode::{Allowance, remote_write, remote_write_v2};
    use crate::route::Routed;

    fn routed(memory: &LabelCache, tenant: &Tenant, request: &pb::WriteRequest) -> Routed {
        let bytes = request.encode_to_vec();
        decoded(memory, tenant, |sink| {
            remote_write::decode(&bytes, &mut Allowance::new(1 << 20), sink).unwrap()
        })
    }

    fn routed_v2(memory: &LabelCache, request: &pb::Request) -> Routed {
        let bytes = request.encode_to_vec();
        let allowance = &mut Allowance::new(1 << 20);
        decoded(memory, &Tenant::default(), |sink| remote_write_v2::decode(&bytes, allowance, sink).unwrap())
    }

    fn decoded(memory: &LabelCache, tenant: &Tenant, decode: impl FnOnce(&mut Recalling<'_>)) -> Routed {
        let mut router = Router::new(tenant.clone(), 8, limits(), 1 << 10);
        memory.with(tenant, Naming::ByLabels, &mut router, decode);
        router.finish()
    }

    fn limits() -> TenantLimits {
        TenantLimits { max_label_value_bytes: ByteSize::new(127), ..TenantLimits::default() }
    }

    type Content = Vec<(ShardId, Labels, Vec<(i64, i64, bool)>)>;

    fn content(routed: &Routed) -> Content {
        let of_sample = |sample: &Sample| {
            let is_float = matches!(sample.value, tricord_model::Value::Float(_));
            (sample.t_ms, sample.start_ms, is_float)
        };
        let mut all = Vec::new();
        for piece in routed.rounds.iter().flatten() {
            for series in Batch::decode(&piece.batch).unwrap().series {
                let samples = series.samples.iter().map(of_sample).collect();
                all.push((piece.shard, series.labels, samples));
            }
        }
        all
    }

    proptest! {
        /// A repeated request is routed identically, whether all, some or none of its labels are cached.
        #[test]
        fn memory_changes_nothing(timeseries in prop::collection::vec(any_series(), 0..8), max in 1usize..9) {
            let request = pb::WriteRequest { timeseries, metadata: vec![] };
            let fresh = routed(&LabelCache::default(), &Tenant::default(), &request);
            let memory = LabelCache { max, ..LabelCache::default() };
            for _ in 0..4 {
                let again = routed(&memory, &Tenant::default(), &request);
                prop_assert_eq!(content(&again), content(&fresh));
                prop_assert_eq!(again.items, fresh.items);
                prop_assert_eq!(&again.invalid, &fresh.invalid);
                prop_assert_eq!(&again.misshapen, &fresh.misshapen);
                prop_assert!(memory.seen.read().list.len() <= max);
            }
        }

        /// Routing by fingerprint sends the same series to the same shards in the same order.
        #[test]
        fn fingerprints_stand_for_labels(timeseries in prop::collection::vec(any_series(), 0..8)) {
            let request = pb::WriteRequest { timeseries, metadata: vec![] };
            let bytes = request.encode_to_vec();
            let memory = LabelCache::default();
            let named = routed(&memory, &Tenant::default(), &request);
            let mut router = Router::new(Tenant::default(), 8, limits(), 1 << 10);
            memory.with(&Tenant::default(), Naming::ByFingerprint, &mut router, |sink| {
                remote_write::decode(&bytes, &mut Allowance::new(1 << 20), sink).unwrap();
            });
            let known = router.finish();
            prop_assert_eq!(known.items, named.items);
            let prints = |routed: &Routed| -> Vec<_> {
                let pieces = routed.rounds.iter().flatten();
                let of = |piece: &crate::route::Piece| {
                    let series = BatchView::read(&piece.batch).unwrap().series;
                    let one = |one: &SeriesView<'_>| (piece.shard, one.fingerprint, one.samples().len());
                    series.iter().map(one).collect::<Vec<_>>()
                };
                pieces.flat_map(of).collect()
            };
            prop_assert_eq!(prints(&known), prints(&named));
            prop_assert!(known.bytes() <= named.bytes());
        }

        /// Entries cached by one remote write version are valid for the other.
        #[test]
        fn versions_share_what_is_remembered(timeseries in prop::collection::vec(any_series(), 0..8), max in 1usize..9) {
            let (of_one, of_two) = in_both_versions(timeseries);
            let fresh = routed_v2(&LabelCache::default(), &of_two);
            let memory = LabelCache { max, ..LabelCache::default() };
            for _ in 0..2 {
                let again = routed_v2(&memory, &of_two);
                prop_assert_eq!(content(&again), content(&fresh));
                prop_assert_eq!((again.items, &again.invalid, &again.misshapen), (fresh.items, &fresh.invalid, &fresh.misshapen));
                prop_assert_eq!(content(&routed(&memory, &Tenant::default(), &of_one)), content(&fresh));
            }
        }
    }

    #[test]
    fn tenants_share_nothing_and_what_is_not_sent_is_forgotten() {
        let label = |name: &str, value: &str| pb::Label { name: name.into(), value: value.into() };
        let labels = vec![label("__name__", "up"), label("instance", "i"), label("job", "j")];
        let samples = vec![pb::Sample { value: 1.0, timestamp: 5, start_timestamp: 0 }];
        let series = pb::TimeSeries { labels, samples, ..Default::default() };
        let request = pb::WriteRequest { timeseries: vec![series], metadata: vec![] };
        let memory = LabelCache::default();
        for tenant in ["a", "b", "c", "d", "a"] {
            let tenant = Tenant::new(tenant).unwrap();
            let fresh = content(&routed(&LabelCache::default(), &tenant, &request));
            assert_eq!(content(&routed(&memory, &tenant, &request)), fresh);
        }
        assert_eq!(memory.seen.read().list.len(), 4);
        let tenant = Tenant::new("c").unwrap();
        let fresh = content(&routed(&LabelCache::default(), &tenant, &request));
        for left in [4, 1, 1] {
            memory.seen.write().sweep(Instant::now(), memory.max);
            assert_eq!(memory.seen.read().list.len(), left);
            assert_eq!(content(&routed(&memory, &tenant, &request)), fresh);
        }
    }
}
