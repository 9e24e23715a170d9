//! Derives metrics from spans: call counts, durations, errors and the service graph.
//!
//! A shard's primary counts the spans in its WAL one period at a time, and sends the counts as deltas to the
//! primaries of the resulting series. A period is a range of WAL entries that ends with a marker entry, so
//! its counts depend only on the WAL. After a failover, the new primary recounts the periods that may not
//! have been delivered, and the receivers discard duplicates by the period's hash. The store tracks and
//! retains the entries that still have to be counted.

mod counter;
mod durations;
mod edges;
mod labels;
mod outbox;
mod roots;
mod series;
mod settings;
mod span;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tricord_metadata_client::{Cluster, PrimaryMessage, PrimaryRequest};
use tricord_model::{Epoch, Seq, ShardId, Tenant};
use tricord_replication::RoleName;
use tricord_runtime::{LogLimiter, Shutdown, blocking};
use tricord_storage as storage;
use tricord_storage::traces::SpanEntry;
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;
use xxhash_rust::xxh3::Xxh3;

pub use settings::{Histograms, SpanMetricsConfig};

use crate::replica::{ReplicaHandle, Replicas};
use crate::service::Service;
use counter::{Counter, Rules};
use outbox::{Message, Outbox, Unsent};

/// Interval between reads of new spans. Frequent reads keep each batch small.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Maximum size of the WAL entries read in one batch.
const READ_BYTES: u64 = 16 << 20;
/// Timeout for writing the counts. Failed writes are retried in the next iteration.
const SEND_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of undelivered periods per shard. At this limit, the current period is extended.
const MAX_UNSENT: usize = 4;

/// A shard for which this node is primary and counts spans.
struct Source {
    handle: Arc<ReplicaHandle>,
    tenure: u64,
    counter: Counter,
    /// The last entry that was counted.
    read: Seq,
    /// The counts of all periods that end at or before this entry were delivered.
    sent: Seq,
    /// The end entries of later periods, each with the number of tenants whose counts are undelivered.
    ends: BTreeMap<Seq, usize>,
}

/// Counts the spans of all source shards and delivers the results.
struct State {
    rules: Arc<Rules>,
    sources: BTreeMap<ShardId, Source>,
    outbox: Outbox,
    told: LogLimiter,
}

/// Generates span metrics for the shards for which this node is primary, until shutdown.
pub(crate) async fn run(
    service: Arc<Service>,
    cluster: Cluster,
    config: SpanMetricsConfig,
    shutdown: Shutdown,
) {
    tokio::select! {
        () = shutdown.cancelled() => {}
        // The next primary of each shard resends any counts that were in flight.
        () = count(service, cluster, config) => {}
    }
}

async fn count(service: Arc<Service>, cluster: Cluster, config: SpanMetricsConfig) {
    let interval = Duration::from(config.interval);
    let mut state = State {
        rules: Arc::new(Rules::new(&config)),
        sources: BTreeMap::new(),
        outbox: Outbox::new(&config),
        told: LogLimiter::new(Duration::from_secs(600)),
    };
    let mut began = Instant::now();
    loop {
        tokio::time::sleep(READ_EVERY.min(interval)).await;
        if !service.replicas.store.is_replayed() {
            continue;
        }
        let is_over = began.elapsed() >= interval;
        if is_over {
            began = Instant::now();
            service.writer.end_span_periods(state.to_end(&service.replicas)).await;
        }
        let replicas = Arc::clone(&service.replicas);
        let (shards, over_ms) = (cluster.map().shard_count(), config.interval.as_millis());
        let messages;
        (state, messages) = blocking(move || {
            state.read(&replicas);
            let messages = state.messages(shards, over_ms, is_over);
            (state, messages)
        })
        .await;
        if !messages.is_empty() {
            state.send(&cluster, messages).await;
            service.metrics.spans_over_limit.inc_by(state.take_over_limit());
        }
    }
}

impl State {
    /// Returns the shards whose current period should end, each with its `delivered_seq`.
    fn to_end(&self, replicas: &Replicas) -> Vec<(Arc<ReplicaHandle>, Seq)> {
        let has_some = |source: &&Source| {
            source.ends.len() < MAX_UNSENT && replicas.store.has_spans_to_count(source.handle.id)
        };
        let sources = self.sources.values().filter(has_some);
        sources.map(|source| (Arc::clone(&source.handle), source.sent)).collect()
    }

    /// Updates the set of source shards and counts their new spans.
    fn read(&mut self, replicas: &Replicas) {
        let now_ms = replicas.now_ms();
        let all = replicas.all();
        let leads = |handle: &&Arc<ReplicaHandle>| {
            handle.peek(|machine| machine.status(now_ms).role == RoleName::Primary)
        };
        let led: BTreeMap<ShardId, &Arc<ReplicaHandle>> =
            all.iter().filter(leads).map(|handle| (handle.id, handle)).collect();
        let is_same = |source: &Source| {
            let tenure = source.handle.acknowledged.borrow().tenure;
            led.get(&source.handle.id).is_some_and(|now| Arc::ptr_eq(now, &source.handle))
                && tenure == source.tenure
        };
        // Drop the state of shards whose primary changed. The new primary recounts from the WAL, even if it
        // is this node again.
        self.sources.retain(|_, source| is_same(source));
        self.outbox.unsent.retain(|one| self.sources.contains_key(&one.source));
        for (shard, handle) in led {
            let source = self.sources.entry(shard).or_insert_with(|| Source {
                handle: Arc::clone(handle),
                tenure: handle.acknowledged.borrow().tenure,
                counter: Counter::new(Arc::clone(&self.rules)),
                read: Seq(0),
                sent: replicas.store.spans_sent(shard),
                ends: BTreeMap::new(),
            });
            if let Err(error) = source.read(&replicas.store, &mut self.outbox.unsent) {
                tracing::warn!(shard = shard.0, %error, "spans could not be read to make metrics of them");
            }
        }
    }

    fn messages(&mut self, shards: u32, over_ms: u64, is_over: bool) -> Vec<Message> {
        if is_over {
            self.outbox.begin_period();
        }
        if self.outbox.unsent.is_empty() && !is_over {
            return Vec::new();
        }
        self.outbox.messages(shards, over_ms, is_over.then(rand::random))
    }

    /// Returns the number of spans and calls that exceeded the label set limit since the last call.
    fn take_over_limit(&mut self) -> u64 {
        let count = std::mem::take(&mut self.outbox.over_limit);
        if count > 0 && self.told.should_log().is_some() {
            tracing::warn!(
                spans = count,
                "a tenant's spans have more sets of labels than querier.span_metrics.max_label_sets: new ones are \
                 counted by service alone"
            );
        }
        count
    }

    /// Sends the messages. Undelivered periods stay in the outbox for the next call.
    async fn send(&mut self, cluster: &Cluster, messages: Vec<Message>) {
        let mut sent = Vec::with_capacity(messages.len());
        for mut message in messages {
            let deadline = Instant::now() + SEND_LIMIT;
            let batches = std::mem::take(&mut message.batches);
            let answers = cluster.call_primaries(&Write(&message.tenant), batches, deadline).await;
            let failed = answers.into_iter().filter_map(|(shard, answer)| Some((shard, answer.err()?)));
            let failed: BTreeSet<ShardId> = failed
                .inspect(|(shard, error)| {
                    tracing::debug!(shard = shard.0, %error, "metrics of spans were not written");
                })
                .map(|(shard, _)| shard)
                .collect();
            sent.push((message, failed));
        }
        for (shard, end) in self.outbox.arrived(&sent) {
            if let Some(source) = self.sources.get_mut(&shard) {
                source.arrived(end);
            }
        }
    }
}

impl Source {
    fn read(&mut self, store: &storage::Store, unsent: &mut Vec<Unsent>) -> Result<(), storage::Error> {
        let shard = self.handle.id;
        loop {
            let entries = store.spans_to_count(shard, self.read, READ_BYTES)?;
            if entries.is_empty() {
                return Ok(());
            }
            for (seq, entry) in entries {
                self.read = seq;
                match entry {
                    SpanEntry::Spans(tenant, spans) => self.counter.add(&tenant, &spans)?,
                    SpanEntry::End(epoch) => self.end(seq, epoch, unsent),
                }
            }
        }
    }

    /// Ends a period. A period that was already delivered is not sent again; it is counted only to rebuild
    /// the state for later periods.
    fn end(&mut self, end: Seq, epoch: Epoch, unsent: &mut Vec<Unsent>) {
        let counted = self.counter.end();
        if end <= self.sent {
            return;
        }
        let (source, hash) = (self.handle.id, hash_of(self.handle.id, epoch, end));
        self.ends.insert(end, counted.len());
        unsent.extend(counted.into_iter().map(|(tenant, counted)| Unsent {
            hash,
            source,
            end,
            tenant,
            counted,
        }));
        self.note_sent();
    }

    fn arrived(&mut self, end: Seq) {
        if let Some(left) = self.ends.get_mut(&end) {
            *left = left.saturating_sub(1);
        }
        self.note_sent();
    }

    fn note_sent(&mut self) {
        while let Some(first) = self.ends.first_entry().filter(|first| *first.get() == 0) {
            self.sent = *first.key();
            first.remove();
        }
    }
}

/// Returns the unique ID of a shard's period. It includes the epoch, because a truncated entry and its
/// replacement have the same sequence number but different epochs.
fn hash_of(shard: ShardId, epoch: Epoch, end: Seq) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(b"spans");
    hash.update(&shard.0.to_le_bytes());
    hash.update(&epoch.0.to_le_bytes());
    hash.update(&end.0.to_le_bytes());
    hash.digest()
}

/// A request that writes a tenant's delta samples to the primaries of their series.
struct Write<'a>(&'a Tenant);

impl PrimaryRequest for Write<'_> {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, Error> {
        let shards = message.parts.iter().map(|part| pb::ShardWrite {
            shard: part.shard.0,
            epoch: part.epoch.0,
            batch: part.body.clone(),
            series: None,
        });
        let request = pb::WriteRequest {
            cluster_id: message.map.cluster_id.clone(),
            tenant: self.0.as_str().to_owned(),
            shards: shards.collect(),
            timeout_ms: message.timeout_ms(),
            internal: true,
        };
        message.answer(message.service.write(request)).await
    }
}
