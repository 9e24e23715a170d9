//! Holds counts until they are delivered, and batches them by the shards of their series.
//!
//! The periods of all source shards on this node are sent together, so that each series gets one sample.
//! Within a batch, each period is a separate part with its own hash.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use foldhash::HashMap;
use tricord_model::{BatchWriter, IdempotencyKeys, ROOT_SAMPLED_METRIC, Seq, ShardId, Tenant};
use tricord_routing::ShardResolver;

use super::counter::{CallStats, PeriodCounts};
use super::edges::EdgeStats;
use super::labels::{KeyBuffer, LabelKey, key_values};
use super::series::{COLD_WRITES, LabelSet, PartValues, SeriesNames, SeriesWriter, write_metadata};
use super::settings::SpanMetricsConfig;

/// Number of periods for which an idle series still gets samples, so that its rate is 0 instead of absent.
const IDLE_EMIT_PERIODS: u64 = 20;
/// Number of periods without a span after which a label set no longer counts toward the limit.
const EVICT_AFTER_PERIODS: u64 = 240;
/// An edge to a network address is added only while the tenant's edges are below the label set limit divided by
/// this value. A client that calls arbitrary hosts therefore cannot displace the edges between services.
const ADDRESS_EDGE_LIMIT_DIVISOR: usize = 4;
/// Services below their share may raise a tenant's label sets to this multiple of the limit.
const MAX_LIMIT_FACTOR: usize = 2;
/// A service leaves memory for one label set of other services per this many of its own.
const LABEL_SETS_PER_RESERVED_SET: usize = 8;
/// Approximate memory of a label set's series, times three because a node also holds replicas of the label sets
/// that other nodes create.
const LABEL_SET_BYTES: u64 = 3 * 10_000;
/// Approximate size of a label set's series in a batch, with the default buckets.
const ENCODED_LABEL_SET_BYTES: usize = 6 << 10;
/// The label of the outage series. Its value only selects the series' shard.
const SLOT_LABEL: &str = "slot";
/// Number of values of [`SLOT_LABEL`] to try for each shard of the cluster.
const SLOTS_PER_SHARD: u32 = 16;
/// A group of messages that are sent concurrently is complete when it reaches this size.
pub const TARGET_GROUP_BYTES: usize = 1 << 20;

/// One tenant's undelivered counts for one period of a source shard.
#[derive(Debug)]
pub struct PendingPeriod {
    /// Unique ID of the period, which receivers use to discard duplicates.
    pub hash: u64,
    /// The shard that stores the spans.
    pub source: ShardId,
    /// The entry that ends the period.
    pub end: Seq,
    /// The tenant that sent the spans.
    pub tenant: Tenant,
    /// The counts of calls and edges.
    pub counts: PeriodCounts,
}

/// The destination shards of each part, by the part's index.
type ShardsByPart = BTreeMap<usize, BTreeSet<ShardId>>;

/// The tenants whose messages are still to be built, each with the indexes of its periods in the outbox.
pub(super) type TenantQueue = BTreeMap<Tenant, Vec<usize>>;

/// The batches to send for one tenant.
#[derive(Debug)]
pub struct TenantMessage {
    /// The tenant that receives the series.
    pub tenant: Tenant,
    /// A batch for each shard.
    pub batches: Vec<(ShardId, Bytes)>,
    /// The destination shards of each included period, by its index in the outbox.
    shards_by_part: ShardsByPart,
    /// Number of included spans and calls that exceeded the label set limit.
    over_limit: u64,
}

/// The undelivered counts of all tenants.
#[derive(Debug)]
pub struct PeriodOutbox {
    names: SeriesNames,
    interval_ms: u64,
    max_label_sets: usize,
    /// The number of new label sets that fit in memory, for all tenants together.
    new_label_sets: u64,
    /// The names of the tenants that get none of `new_label_sets`.
    rejected_tenants: BTreeSet<String>,
    /// The periods that are not yet delivered to every destination shard.
    pub pending: Vec<PendingPeriod>,
    active: BTreeMap<Tenant, ActiveLabelSets>,
    period: u64,
    /// Number of delivered spans and calls that exceeded the label set limit.
    pub over_limit: u64,
    /// If set, the messages with idle series also record an outage, preferably on one of these available shards.
    pub outage_shards: Option<BTreeSet<ShardId>>,
}

/// A tenant's active label sets, each with the last period in which it had a span.
#[derive(Debug, Default)]
struct ActiveLabelSets {
    calls: HashMap<LabelKey, u64>,
    edges: HashMap<LabelKey, u64>,
    unpaired: HashMap<LabelKey, u64>,
}

/// Builds one batch for each destination shard.
struct ShardBatches<'a> {
    shard_resolver: ShardResolver,
    parts: &'a IdempotencyKeys,
    /// The initial capacity of each batch.
    capacity_bytes: usize,
    by_shard: BTreeMap<ShardId, BatchWriter>,
    shards_by_part: ShardsByPart,
}

impl<'a> ShardBatches<'a> {
    fn new(shard_resolver: ShardResolver, parts: &'a IdempotencyKeys, capacity_bytes: usize) -> Self {
        Self {
            shard_resolver,
            parts,
            capacity_bytes,
            by_shard: BTreeMap::new(),
            shards_by_part: BTreeMap::new(),
        }
    }

    /// Returns the batch for the shard of a label set, and records that `parts` write to this shard.
    fn batch_for<T>(&mut self, set: &LabelSet<'_>, parts: &PartValues<'_, T>) -> &mut BatchWriter {
        let pairs: Vec<(&str, &str)> = set.iter().map(|(name, value)| (*name, &**value)).collect();
        let shard = self.shard_resolver.series(&pairs);
        for (part, _) in parts {
            self.shards_by_part.entry(*part).or_default().insert(shard);
        }
        self.by_shard.entry(shard).or_insert_with(|| {
            let mut batch = BatchWriter::with_capacity(self.capacity_bytes);
            batch.push_idempotency_keys(self.parts);
            batch
        })
    }

    /// Returns the finished batches, and the destination shards of each part by its index in the outbox.
    fn finish(mut self, outbox_indexes: &[usize]) -> (Vec<(ShardId, Bytes)>, ShardsByPart) {
        // Metric metadata is not routed by shard, so any batch can carry it.
        if let Some(first) = self.by_shard.values_mut().next() {
            write_metadata(first);
        }
        let batches = self.by_shard.into_iter().map(|(shard, batch)| (shard, batch.finish().into()));
        let to_outbox_index = |(part, shards): (usize, _)| Some((*outbox_indexes.get(part)?, shards));
        (batches.collect(), self.shards_by_part.into_iter().filter_map(to_outbox_index).collect())
    }
}

/// For each label set, the counts of the parts that contain it, with their part indexes.
type PartsByKey<'a, T> = BTreeMap<Cow<'a, [u8]>, Vec<(usize, &'a T)>>;

/// The current period, the maximum number of label sets per tenant, and how many more fit in memory.
struct LabelSetLimit {
    period: u64,
    max_label_sets: usize,
    new_label_sets: u64,
}

impl LabelSetLimit {
    /// Counts a new label set if it fits. If `total` has reached the limit, a service can still get an equal share of
    /// the limit, so that another service's flood of span names does not hide its errors.
    fn try_add(
        &mut self,
        service: &str,
        by_service: &mut HashMap<String, usize>,
        total: usize,
        limit_divisor: usize,
    ) -> bool {
        let own = by_service.get(service).copied().unwrap_or(0);
        let services = by_service.len() + usize::from(own == 0);
        let limit = self.max_label_sets / limit_divisor;
        let is_below_share = own < limit / services && total < limit * MAX_LIMIT_FACTOR;
        let has_memory = self.new_label_sets > (own / LABEL_SETS_PER_RESERVED_SET) as u64;

        let fits = has_memory && (total < limit || is_below_share);
        if fits {
            self.new_label_sets -= 1;
            by_service.insert(service.to_owned(), own + 1);
        }
        fits
    }
}

/// Returns the service of a call, or the client of an edge.
fn service(key: &[u8]) -> &str {
    key_values(key).next().unwrap_or_default()
}

fn count_by_service(active: &HashMap<LabelKey, u64>) -> HashMap<String, usize> {
    let mut counts = HashMap::default();
    for key in active.keys() {
        *counts.entry(service(key).to_owned()).or_default() += 1;
    }
    counts
}

/// Reduces the key of a call to its service, and its kind and status.
fn call_overflow_key(key: &[u8]) -> Vec<u8> {
    let kind_and_status = key_values(key).nth(2).unwrap_or_default();
    KeyBuffer::default().begin(service(key).as_bytes()).push(kind_and_status.as_bytes()).key().to_vec()
}

/// Groups the counts of `parts` by label set. Label sets beyond the limit are grouped by `overflow_key`. Also
/// returns the number of spans or calls in the label sets beyond the limit, as given by `count`. The limit
/// for a new label set is divided by its `limit_divisor`. If `idle_part` is set, it supplies zero counts for
/// recently active label sets that have no new spans.
fn group_by_label_set<'a, T>(
    parts: impl Iterator<Item = (usize, &'a HashMap<LabelKey, T>)>,
    active: &'a mut HashMap<LabelKey, u64>,
    limits: &mut LabelSetLimit,
    count: fn(&T) -> u64,
    limit_divisor: fn(&T) -> usize,
    overflow_key: fn(&[u8]) -> Vec<u8>,
    idle_part: Option<(usize, &'a T)>,
) -> (PartsByKey<'a, T>, u64) {
    let mut sets = PartsByKey::new();
    let mut over_limit = 0;
    let mut by_service = None;
    for (part, counts) in parts {
        for (key, stats) in counts {
            let is_active =
                active.get_mut(key).map(|last_active_period| *last_active_period = limits.period).is_some();
            let has_capacity = !is_active && {
                let by_service = by_service.get_or_insert_with(|| count_by_service(active));
                limits.try_add(service(key), by_service, active.len(), limit_divisor(stats))
            };
            if has_capacity {
                active.insert(key.clone(), limits.period);
            }

            let key = if is_active || has_capacity {
                Cow::Borrowed(&**key)
            } else {
                over_limit += count(stats);
                Cow::Owned(overflow_key(key))
            };
            sets.entry(key).or_default().push((part, stats));
        }
    }

    if let Some(idle_part) = idle_part {
        for (key, _) in active
            .iter()
            .filter(|(_, last_active_period)| **last_active_period + IDLE_EMIT_PERIODS > limits.period)
        {
            sets.entry(Cow::Borrowed(key)).or_insert_with(|| vec![idle_part]);
        }
    }

    (sets, over_limit)
}

impl PeriodOutbox {
    /// Creates an empty outbox.
    pub fn new(config: &SpanMetricsConfig) -> Self {
        Self {
            names: SeriesNames::new(config),
            interval_ms: config.interval.as_millis(),
            max_label_sets: config.max_label_sets,
            new_label_sets: u64::MAX,
            rejected_tenants: BTreeSet::new(),
            pending: Vec::new(),
            active: BTreeMap::new(),
            period: 0,
            over_limit: 0,
            outage_shards: None,
        }
    }

    /// Limits new label sets to those that fit in `bytes`, and allows none for `rejected_tenants`. The limit is
    /// unchanged while counts are undelivered, because a retry must assign them to the same series.
    pub fn set_series_headroom(&mut self, bytes: u64, rejected_tenants: BTreeSet<String>) {
        if self.pending.is_empty() {
            self.new_label_sets = bytes / LABEL_SET_BYTES;
            self.rejected_tenants = rejected_tenants;
        }
    }

    /// Starts a new period and evicts the label sets that have been idle for [`EVICT_AFTER_PERIODS`].
    pub fn begin_period(&mut self) {
        self.period += 1;
        let period = self.period;
        self.active.retain(|_, active| {
            let mut is_active = false;
            for sets in [&mut active.calls, &mut active.edges, &mut active.unpaired] {
                sets.retain(|_, last_active_period| *last_active_period + EVICT_AFTER_PERIODS > period);
                is_active |= !sets.is_empty();
            }
            is_active
        });
    }

    /// Forgets the active label sets of the tenants that `should_keep` rejects.
    pub fn retain_active_tenants(&mut self, should_keep: impl Fn(&Tenant) -> bool) {
        self.active.retain(|tenant, _| should_keep(tenant));
    }

    /// Returns the tenants with undelivered counts and, if `includes_idle` is set, those with active label
    /// sets.
    pub fn tenants_to_send(&self, includes_idle: bool) -> TenantQueue {
        let mut tenants = TenantQueue::new();
        if includes_idle {
            tenants.extend(self.active.keys().map(|tenant| (tenant.clone(), Vec::new())));
        }

        for (index, period) in self.pending.iter().enumerate() {
            tenants.entry(period.tenant.clone()).or_default().push(index);
        }
        tenants
    }

    /// Removes tenants from the queue and builds their messages, until there are `max_messages` or they reach
    /// [`TARGET_GROUP_BYTES`]. If `includes_idle` is set, idle series get zero samples.
    pub fn build_group(
        &mut self,
        tenants: &mut TenantQueue,
        max_messages: usize,
        shard_count: u32,
        includes_idle: bool,
    ) -> Vec<TenantMessage> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        while let Some((tenant, outbox_indexes)) = tenants.pop_first() {
            let idle_hash: Option<u64> = includes_idle.then(rand::random);
            let message = self.build_message(tenant, &outbox_indexes, shard_count, idle_hash);
            if message.batches.is_empty() {
                continue;
            }

            bytes += message.batches.iter().map(|(_, batch)| batch.len()).sum::<usize>();
            messages.push(message);
            if messages.len() >= max_messages || bytes >= TARGET_GROUP_BYTES {
                break;
            }
        }
        messages
    }

    /// Builds a tenant's message. If `idle_hash` is set, idle series get zero samples in a part with that
    /// hash, which must be unique for each call.
    fn build_message(
        &mut self,
        tenant: Tenant,
        outbox_indexes: &[usize],
        shard_count: u32,
        idle_hash: Option<u64>,
    ) -> TenantMessage {
        let pending: Vec<&PendingPeriod> = outbox_indexes.iter().map(|index| &self.pending[*index]).collect();
        let hashes = pending.iter().map(|period| period.hash).chain(idle_hash).collect();
        let parts = IdempotencyKeys { hashes, interval_ms: self.interval_ms };

        let active = self.active.entry(tenant.clone()).or_default();
        let new_label_sets =
            if self.rejected_tenants.contains(tenant.as_str()) { 0 } else { self.new_label_sets };
        let mut limits =
            LabelSetLimit { period: self.period, max_label_sets: self.max_label_sets, new_label_sets };

        let no_calls = CallStats::default();
        let no_edge = EdgeStats::default();
        let (calls, overflow_calls) = group_by_label_set(
            pending.iter().map(|period| &period.counts.calls).enumerate(),
            &mut active.calls,
            &mut limits,
            |calls| calls.durations.count,
            |_| 1,
            call_overflow_key,
            idle_hash.map(|_| (pending.len(), &no_calls)),
        );
        let (edges, overflow_edges) = group_by_label_set(
            pending.iter().map(|period| &period.counts.edges).enumerate(),
            &mut active.edges,
            &mut limits,
            |edge| edge.count,
            |edge| if edge.is_named_by_address { ADDRESS_EDGE_LIMIT_DIVISOR } else { 1 },
            |key| service(key).into(),
            idle_hash.map(|_| (pending.len(), &no_edge)),
        );
        let (unpaired, overflow_unpaired) = group_by_label_set(
            pending.iter().map(|period| &period.counts.unpaired).enumerate(),
            &mut active.unpaired,
            &mut limits,
            |count| *count,
            |_| 1,
            |key| service(key).into(),
            idle_hash.map(|_| (pending.len(), &0_u64)),
        );
        self.new_label_sets -= new_label_sets - limits.new_label_sets;

        let sets_per_shard = (calls.len() + edges.len()).div_ceil(shard_count.max(1) as usize);
        let shard_resolver = ShardResolver::new(tenant.clone(), shard_count);
        let mut batches = ShardBatches::new(shard_resolver, &parts, sets_per_shard * ENCODED_LABEL_SET_BYTES);
        for (key, part_values) in &calls {
            let set = self.names.call_labels(key);
            let batch = batches.batch_for(&set, part_values);
            SeriesWriter::new(&self.names, &set, batch).write_calls(part_values);
        }
        for (key, part_values) in &edges {
            let set = self.names.edge_labels(key);
            let batch = batches.batch_for(&set, part_values);
            SeriesWriter::new(&self.names, &set, batch).write_edge(part_values);
        }
        for (key, part_values) in &unpaired {
            let set = self.names.edge_labels(key);
            let batch = batches.batch_for(&set, part_values);
            SeriesWriter::new(&self.names, &set, batch).write_unpaired(part_values);
        }

        for (name, field) in [
            (ROOT_SAMPLED_METRIC, (|counts| &counts.root_sampled) as fn(&PeriodCounts) -> &u64),
            (COLD_WRITES, |counts| &counts.cold_writes),
        ] {
            let counts = pending.iter().map(|period| field(&period.counts)).enumerate();
            let counts: Vec<(usize, &u64)> = counts.filter(|(_, count)| **count > 0).collect();
            if !counts.is_empty() {
                let set = LabelSet::new();
                let batch = batches.batch_for(&set, &counts);
                SeriesWriter::new(&self.names, &set, batch).write_warning(name, &counts);
            }
        }

        if let Some(available) = self.outage_shards.as_ref().filter(|_| idle_hash.is_some()) {
            let slot = (0..shard_count.saturating_mul(SLOTS_PER_SHARD)).find(|slot| {
                let value = slot.to_string();
                available.contains(&batches.shard_resolver.series(&[(SLOT_LABEL, value.as_str())]))
            });
            let set: LabelSet<'_> = vec![(SLOT_LABEL, slot.unwrap_or(0).to_string().into())];
            let outage = [(pending.len(), &1_u64)];
            let batch = batches.batch_for(&set, &outage);
            SeriesWriter::new(&self.names, &set, batch).write_outages(&outage);
        }

        // These shards may get no series, but they record the period's hash.
        for (part, period) in pending.iter().enumerate() {
            for key in &period.counts.replaced_edges {
                batches.batch_for(&self.names.edge_labels(key), &[(part, &no_edge)]);
            }
        }

        let (batches, shards_by_part) = batches.finish(outbox_indexes);
        let over_limit = overflow_calls + overflow_edges + overflow_unpaired;
        TenantMessage { tenant, batches, shards_by_part, over_limit }
    }

    /// Removes the periods that all their destination shards have accepted. Each message comes with the
    /// shards that failed. Returns the source shard and end entry of each removed period.
    pub fn remove_delivered(
        &mut self,
        messages: &[(TenantMessage, BTreeSet<ShardId>)],
    ) -> Vec<(ShardId, Seq)> {
        let mut undelivered = BTreeSet::new();
        for (message, failed) in messages {
            let is_undelivered = |(_, shards): &(&usize, &BTreeSet<ShardId>)| !shards.is_disjoint(failed);
            if failed.is_empty() {
                self.over_limit += message.over_limit;
            }
            undelivered.extend(message.shards_by_part.iter().filter(is_undelivered).map(|(index, _)| *index));
        }

        let mut index = 0;
        let mut delivered = Vec::new();
        self.pending.retain(|period| {
            let is_undelivered = undelivered.contains(&index);
            index += 1;
            if !is_undelivered {
                delivered.push((period.source, period.end));
            }
            is_undelivered
        });
        self.pending.shrink_to_fit();
        delivered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_to_addresses_leave_room_for_edges_between_services() {
        let config = SpanMetricsConfig { max_label_sets: 8, ..SpanMetricsConfig::default() };
        let mut outbox = PeriodOutbox::new(&config);
        for (hash, is_named_by_address) in [(1, true), (2, false)] {
            let mut counts = PeriodCounts::default();
            for number in 0..6 {
                let edge = EdgeStats { count: 1, is_named_by_address, ..EdgeStats::default() };
                counts.edges.insert(format!("{hash}-{number}").as_bytes().into(), edge);
            }
            let tenant = Tenant::default();
            outbox.pending.push(PendingPeriod { hash, source: ShardId(0), end: Seq(hash), tenant, counts });
        }

        let message = outbox.build_message(Tenant::default(), &[0, 1], 1, None);
        let edges = &outbox.active[&Tenant::default()].edges;
        assert_eq!(edges.keys().filter(|key| key.starts_with(b"2")).count(), 6);
        assert_eq!(message.over_limit, 4);
    }

    #[test]
    fn shard_of_a_replaced_edge_receives_the_period() {
        let shards = |counts: PeriodCounts| {
            let mut outbox = PeriodOutbox::new(&SpanMetricsConfig::default());
            let tenant = Tenant::default();
            outbox.pending.push(PendingPeriod { hash: 1, source: ShardId(0), end: Seq(1), tenant, counts });
            let message = outbox.build_message(Tenant::default(), &[0], 64, None);
            (message.batches.len(), message.shards_by_part)
        };

        let (mut replaced, mut recounted) = (PeriodCounts::default(), PeriodCounts::default());
        replaced.replaced_edges.insert("web".as_bytes().into());
        recounted.edges.insert("web".as_bytes().into(), EdgeStats::default());
        assert_eq!(shards(replaced), shards(recounted));
    }

    #[test]
    fn outage_is_recorded_on_an_available_shard() {
        let mut outbox = PeriodOutbox::new(&SpanMetricsConfig::default());
        assert!(outbox.build_message(Tenant::default(), &[], 64, Some(1)).batches.is_empty());

        for shard in [ShardId(7), ShardId(40)] {
            outbox.outage_shards = Some(BTreeSet::from([shard]));
            let message = outbox.build_message(Tenant::default(), &[], 64, Some(1));
            let shards: Vec<ShardId> = message.batches.iter().map(|(shard, _)| *shard).collect();
            assert_eq!(shards, [shard]);
        }
    }

    #[test]
    fn failure_in_a_group_keeps_only_the_periods_of_that_tenant() {
        let mut outbox = PeriodOutbox::new(&SpanMetricsConfig::default());
        for (hash, name) in [(1, "b"), (2, "c"), (3, "a"), (4, "b")] {
            let mut counts = PeriodCounts::default();
            counts.calls.insert(name.as_bytes().into(), CallStats::default());
            let tenant = Tenant::new(name).unwrap();
            outbox.pending.push(PendingPeriod { hash, source: ShardId(0), end: Seq(hash), tenant, counts });
        }

        let mut tenants = outbox.tenants_to_send(false);
        let first = outbox.build_group(&mut tenants, 2, 1, false);
        let second = outbox.build_group(&mut tenants, 2, 1, false);
        assert_eq!((first.len(), second.len(), tenants.len()), (2, 1, 0));

        let failed = [BTreeSet::new(), BTreeSet::from([ShardId(0)]), BTreeSet::new()];
        let sent: Vec<_> = first.into_iter().chain(second).zip(failed).collect();
        assert_eq!(outbox.remove_delivered(&sent), [(ShardId(0), Seq(2)), (ShardId(0), Seq(3))]);
        assert_eq!(outbox.pending.len(), 2);
    }
}
