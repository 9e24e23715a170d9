//! Which labels were seen before: a sender writes the labels of a series in the same bytes each time, and those that were
//! read and checked once need not be again.
//!
//! What is remembered is bounded: what was not seen for long is forgotten, and then read once more.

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

/// About what a label set takes here.
const SEEN_BYTES: u64 = size_of::<Seen>() as u64 + 12;
/// They may take this part of what the process may hold.
const PART_OF_MEMORY: u64 = 8;
/// How often those are forgotten that were not sent since the last time: longer than between scrapes.
const SWEEP_EVERY: Duration = Duration::from_secs(6 * 60);
/// Labels learnt from one request at most.
const MAX_LEARNT: usize = 1 << 16;

/// 96 bits of the hash of what a tenant's sender wrote: that two of a billion are equal has a chance below 10⁻¹¹.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key([u32; 3]);

impl Key {
    /// What tables go by.
    #[inline]
    fn hash(self) -> u64 {
        u64::from(self.0[0]) | u64::from(self.0[1]) << 32
    }
}

/// Labels that were checked: where they belong. Halves keep the alignment small, and so the lists.
#[derive(Debug)]
struct Seen {
    key: Key,
    fingerprint: [u64; 2],
    shard: u16,
    /// Whether they were sent since the last sweep.
    is_used: AtomicBool,
}

fn halves(whole: u128) -> [u64; 2] {
    [whole as u64, (whole >> 64) as u64]
}

/// Label sets in the order in which they were learnt, which is mostly that in which they are sent again: behind the one
/// that was found last the next one lies, and the table need not be asked.
struct Known {
    list: Vec<Seen>,
    places: HashTable<u32>,
    swept: Instant,
}

impl Known {
    /// A label set's place, if it is there; `guess` is looked at first.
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

    /// Forgets what is not sent any more, where that is enough to be worth a new table, or where there are `max`.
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

/// The memory of an ingester. When it is full it keeps what it has: senders go round, so whatever made room for others would
/// be gone before it comes again.
pub(crate) struct LabelCache {
    seen: RwLock<Known>,
    max: usize,
    /// How many it has.
    shown: Gauge,
}

#[cfg(test)]
impl Default for LabelCache {
    fn default() -> Self {
        Self::new(1 << 30, Gauge::default())
    }
}

/// What goes to a data node of series whose labels were seen before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// Their fingerprint: the data node was most likely sent their labels then.
    ByFingerprint,
    /// Their labels too, after a data node did not know some fingerprint.
    ByLabels,
}

impl LabelCache {
    /// For a process that may hold so many bytes.
    pub(crate) fn new(memory_bytes: u64, shown: Gauge) -> Self {
        let seen = Known { list: Vec::new(), places: HashTable::new(), swept: Instant::now() };
        let max = (memory_bytes / PART_OF_MEMORY / SEEN_BYTES).clamp(1 << 20, u32::MAX.into());
        Self { seen: RwLock::new(seen), max: max as usize, shown }
    }

    /// Hands `work` a sink that routes a tenant's request and remembers.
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
                // Several requests may have learnt the same.
                if seen.list.len() < self.max && seen.find(one.key, usize::MAX).is_none() {
                    seen.push(one);
                }
            }
            self.shown.set(seen.list.len() as i64);
        }
        result
    }
}

/// A router with a memory.
pub(crate) struct Recalling<'a> {
    router: &'a mut Router,
    seen: RwLockReadGuard<'a, Known>,
    /// A hash of the tenant's name.
    tenant: u128,
    naming: Naming,
    /// Behind the place of the label set that was found last.
    next: usize,
    learnt: Vec<Seen>,
}

impl Recalling<'_> {
    fn key(&self, sent: &[u8]) -> Key {
        // Not as a seed, with which long inputs take several times as long.
        let hash = xxh3_128(sent) ^ self.tenant;
        Key([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }

    fn learn(&mut self, seen: Seen) {
        if self.learnt.len() < MAX_LEARNT {
            self.learnt.push(seen);
        }
    }

    /// What is remembered under a key.
    #[inline]
    fn find(&mut self, key: Key) -> Option<(u128, ShardId)> {
        let place = self.seen.find(key, self.next)?;
        self.next = place + 1;
        let Seen { fingerprint: [low, high], shard, is_used, .. } = self.seen.list.get(place)?;
        // Mostly not written, so that processors can share it.
        if !is_used.load(Ordering::Relaxed) {
            is_used.store(true, Ordering::Relaxed);
        }
        Some((u128::from(*low) | u128::from(*high) << 64, ShardId((*shard).into())))
    }
}

impl Sink for Recalling<'_> {
    fn series(&mut self, labels: &[(&str, &str)], sent: Option<&[u8]>, data: &SeriesData<'_>) {
        let placed = self.router.place(labels, data);
        // Only what is read as a whole the same way on the other side.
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
        /// Whatever is sent again gives the same, whether it is remembered, half forgotten or read again.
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

        /// By fingerprints go the same series to the same shards, in the same order.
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

        /// What was learnt by one version is the same for the other.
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
