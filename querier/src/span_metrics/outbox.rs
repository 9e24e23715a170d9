//! Holds counts until they are delivered, and batches them by the shards of their series.
//!
//! The periods of all source shards on this node are sent together, so that each series gets one sample.
//! Within a batch, each period is a separate part with its own hash.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use foldhash::HashMap;
use tricord_model::{BatchWriter, Parts, Seq, ShardId, Tenant};
use tricord_routing::Sharder;

use super::counter::{Calls, Counted};
use super::edges::Edge;
use super::labels::{Key, values};
use super::series::{Names, OfParts, Set, Writer, describe};
use super::settings::SpanMetricsConfig;

/// Number of periods for which an idle series still gets samples, so that its rate is 0 instead of absent.
const GOES_ON: u64 = 20;
/// Number of periods without a span after which a label set no longer counts toward the limit.
const FORGOTTEN: u64 = 240;

/// One tenant's undelivered counts for one period of a source shard.
#[derive(Debug)]
pub(super) struct Unsent {
    /// Unique ID of the period, which receivers use to discard duplicates.
    pub(super) hash: u64,
    pub(super) source: ShardId,
    /// The entry that ends the period.
    pub(super) end: Seq,
    pub(super) tenant: Tenant,
    pub(super) counted: Counted,
}

/// The destination shards of each part, by the part's index.
type ShardsOf = BTreeMap<usize, BTreeSet<ShardId>>;

/// The batches to send for one tenant.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) tenant: Tenant,
    /// A batch for each shard.
    pub(super) batches: Vec<(ShardId, Bytes)>,
    /// The destination shards of each included period, by its index in the outbox.
    shards_of: ShardsOf,
    /// Number of included spans and calls that exceeded the label set limit.
    over_limit: u64,
}

/// The undelivered counts of all tenants.
#[derive(Debug)]
pub(super) struct Outbox {
    names: Names,
    max_sets: usize,
    pub(super) unsent: Vec<Unsent>,
    known: BTreeMap<Tenant, Known>,
    period: u64,
    /// Number of delivered spans and calls that exceeded the label set limit.
    pub(super) over_limit: u64,
}

/// A tenant's active label sets, each with the last period in which it had a span.
#[derive(Debug, Default)]
struct Known {
    calls: HashMap<Key, u64>,
    edges: HashMap<Key, u64>,
}

/// Builds one batch for each destination shard.
struct Batches<'a> {
    sharder: Sharder,
    parts: &'a Parts,
    by_shard: BTreeMap<ShardId, BatchWriter>,
    shards_of: ShardsOf,
}

impl<'a> Batches<'a> {
    fn new(sharder: Sharder, parts: &'a Parts) -> Self {
        Self { sharder, parts, by_shard: BTreeMap::new(), shards_of: BTreeMap::new() }
    }

    /// Returns the batch for the shard of a label set, and records that `parts` write to this shard.
    fn of<T>(&mut self, set: &Set<'_>, parts: &OfParts<'_, T>) -> &mut BatchWriter {
        let pairs: Vec<(&str, &str)> = set.iter().map(|(name, value)| (*name, &**value)).collect();
        let shard = self.sharder.series(&pairs);
        for (part, _) in parts {
            self.shards_of.entry(*part).or_default().insert(shard);
        }
        self.by_shard.entry(shard).or_insert_with(|| {
            let mut batch = BatchWriter::default();
            batch.parts(self.parts);
            batch
        })
    }

    /// Returns the finished batches, and the destination shards of each part by its index in the outbox.
    fn finish(mut self, places: &[usize]) -> (Vec<(ShardId, Bytes)>, ShardsOf) {
        // Metric metadata is not routed by shard, so any batch can carry it.
        if let Some(first) = self.by_shard.values_mut().next() {
            describe(first);
        }
        let batches = self.by_shard.into_iter().map(|(shard, batch)| (shard, batch.finish().into()));
        let in_outbox = |(part, shards): (usize, _)| Some((*places.get(part)?, shards));
        (batches.collect(), self.shards_of.into_iter().filter_map(in_outbox).collect())
    }
}

/// For each label set, the counts of the parts that contain it, with their part indexes.
type Sets<'a, T> = BTreeMap<Cow<'a, [u8]>, Vec<(usize, &'a T)>>;

/// The current period and the maximum number of label sets per tenant.
#[derive(Clone, Copy)]
struct Limits {
    period: u64,
    max_sets: usize,
}

/// Groups the counts of `parts` by label set. Label sets beyond the limit are grouped by service only, and
/// the sum of their `count` is returned as the second value. If `idle_part` is set, it supplies zero counts
/// for recently active label sets that have no new spans.
fn collect<'a, T>(
    parts: impl Iterator<Item = (usize, &'a HashMap<Key, T>)>,
    known: &'a mut HashMap<Key, u64>,
    limits: Limits,
    count: fn(&T) -> u64,
    nothing: Option<(usize, &'a T)>,
) -> (Sets<'a, T>, u64) {
    let (mut sets, mut over_limit) = (Sets::new(), 0);
    for (part, counted) in parts {
        for (key, one) in counted {
            let is_known = known.get_mut(key).map(|last| *last = limits.period).is_some();
            let has_room = !is_known && known.len() < limits.max_sets;
            if has_room {
                known.insert(key.clone(), limits.period);
            }
            let key = if is_known || has_room {
                Cow::Borrowed(&**key)
            } else {
                over_limit += count(one);
                Cow::Owned(values(key).next().unwrap_or_default().as_bytes().to_vec())
            };
            sets.entry(key).or_default().push((part, one));
        }
    }
    if let Some(nothing) = nothing {
        for (key, _) in known.iter().filter(|(_, last)| **last + GOES_ON > limits.period) {
            sets.entry(Cow::Borrowed(key)).or_insert_with(|| vec![nothing]);
        }
    }
    (sets, over_limit)
}

impl Outbox {
    pub(super) fn new(config: &SpanMetricsConfig) -> Self {
        Self {
            names: Names::new(config),
            max_sets: config.max_label_sets,
            unsent: Vec::new(),
            known: BTreeMap::new(),
            period: 0,
            over_limit: 0,
        }
    }

    /// Starts a new period and evicts the label sets that have been idle for [`EVICT_AFTER_PERIODS`].
    pub(super) fn begin_period(&mut self) {
        self.period += 1;
        let period = self.period;
        self.known.retain(|_, known| {
            known.calls.retain(|_, last| *last + FORGOTTEN > period);
            known.edges.retain(|_, last| *last + FORGOTTEN > period);
            !(known.calls.is_empty() && known.edges.is_empty())
        });
    }

    /// Builds one message per tenant. If `idle_hash` is set, idle series get zero samples in a part with that
    /// hash, which must be unique for each call.
    pub(super) fn messages(&mut self, shards: u32, over_ms: u64, nothing: Option<u64>) -> Vec<Message> {
        let mut tenants: BTreeSet<Tenant> = self.unsent.iter().map(|one| one.tenant.clone()).collect();
        if nothing.is_some() {
            tenants.extend(self.known.keys().cloned());
        }
        let messages = tenants.into_iter().map(|tenant| self.message(tenant, shards, over_ms, nothing));
        messages.filter(|message| !message.batches.is_empty()).collect()
    }

    fn message(&mut self, tenant: Tenant, shards: u32, over_ms: u64, nothing: Option<u64>) -> Message {
        let (places, unsent): (Vec<usize>, Vec<&Unsent>) =
            self.unsent.iter().enumerate().filter(|(_, one)| one.tenant == tenant).unzip();
        let hashes = unsent.iter().map(|one| one.hash).chain(nothing).collect();
        let parts = Parts { hashes, over_ms };
        let known = self.known.entry(tenant.clone()).or_default();
        let limits = Limits { period: self.period, max_sets: self.max_sets };
        let (no_calls, no_edge) = (Calls::default(), Edge::default());
        let (calls, many_calls) = collect(
            unsent.iter().map(|one| &one.counted.calls).enumerate(),
            &mut known.calls,
            limits,
            |calls| calls.durations.count,
            nothing.map(|_| (unsent.len(), &no_calls)),
        );
        let (edges, many_edges) = collect(
            unsent.iter().map(|one| &one.counted.edges).enumerate(),
            &mut known.edges,
            limits,
            |edge| edge.count,
            nothing.map(|_| (unsent.len(), &no_edge)),
        );
        let mut batches = Batches::new(Sharder::new(tenant.clone(), shards), &parts);
        for (key, of) in &calls {
            let set = self.names.of_calls(key);
            Writer { names: &self.names, to: batches.of(&set, of) }.calls(&set, of);
        }
        for (key, of) in &edges {
            let set = self.names.of_edge(key);
            Writer { names: &self.names, to: batches.of(&set, of) }.edge(&set, of);
        }
        let (batches, shards_of) = batches.finish(&places);
        Message { tenant, batches, shards_of, over_limit: many_calls + many_edges }
    }

    /// Removes the periods that all their destination shards have accepted. Each message comes with the
    /// shards that failed. Returns the source shard and end entry of each removed period.
    pub(super) fn arrived(&mut self, messages: &[(Message, BTreeSet<ShardId>)]) -> Vec<(ShardId, Seq)> {
        let mut left = BTreeSet::new();
        for (message, failed) in messages {
            let is_left = |(_, shards): &(&usize, &BTreeSet<ShardId>)| !shards.is_disjoint(failed);
            if failed.is_empty() {
                self.over_limit += message.over_limit;
            }
            left.extend(message.shards_of.iter().filter(is_left).map(|(place, _)| *place));
        }
        let (mut place, mut arrived) = (0, Vec::new());
        self.unsent.retain(|one| {
            let is_left = left.contains(&place);
            place += 1;
            if !is_left {
                arrived.push((one.source, one.end));
            }
            is_left
        });
        arrived
    }
}
