//! Metrics that are made of spans: how many, how long, how many failed, and who calls whom.
//!
//! The primary of a shard counts the spans of its log, period by period, and sends what it has counted to the primaries of
//! the series. A period is a stretch of the log, and what it comes to is a function of the log: after a failover the next
//! primary counts again what may not have arrived, and where it had arrived it is known by its hash. The store says which
//! entries are still to be counted, and keeps them.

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

/// Spans are counted soon after they come, a little at a time.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Bytes of entries that are read at once.
const READ_BYTES: u64 = 16 << 20;
/// How long shards may take to answer, before they are asked again in the next round.
const SEND_LIMIT: Duration = Duration::from_secs(5);
/// Periods of a shard that may wait to be sent; while there are as many the last one goes on.
const MAX_UNSENT: usize = 4;

/// A shard that this node leads.
struct Source {
    handle: Arc<ReplicaHandle>,
    tenure: u64,
    counter: Counter,
    /// The last entry that was counted.
    read: Seq,
    /// What was counted up to this end of a period has arrived.
    sent: Seq,
    /// Later ends, each with how many tenants' counts are still to arrive.
    ends: BTreeMap<Seq, usize>,
}

struct State {
    rules: Arc<Rules>,
    sources: BTreeMap<ShardId, Source>,
    outbox: Outbox,
    told: LogLimiter,
}

/// Counts the spans of the shards that this node leads, until shutdown.
pub(crate) async fn run(
    service: Arc<Service>,
    cluster: Cluster,
    config: SpanMetricsConfig,
    shutdown: Shutdown,
) {
    tokio::select! {
        () = shutdown.cancelled() => {}
        // What it was sending is sent again by whoever leads the shards next.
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
    /// Shards of which a period is to end, each with the end up to which everything has arrived.
    fn to_end(&self, replicas: &Replicas) -> Vec<(Arc<ReplicaHandle>, Seq)> {
        let has_some = |source: &&Source| {
            source.ends.len() < MAX_UNSENT && replicas.store.has_spans_to_count(source.handle.id)
        };
        let sources = self.sources.values().filter(has_some);
        sources.map(|source| (Arc::clone(&source.handle), source.sent)).collect()
    }

    /// Counts what is new.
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
        // Whoever leads a shard now sends what it had; this node too begins anew if it leads it again.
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

    /// How much was counted by service alone since the last call.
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

    /// Sends everything that is to be sent; what does not arrive is sent again with the next call.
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

    /// Ends a period. What is known to have arrived is only counted for what comes behind it.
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

/// What tells the period of a shard from all others. An entry that was cut off the log had another epoch than the one that
/// came in its place.
fn hash_of(shard: ShardId, epoch: Epoch, end: Seq) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(b"spans");
    hash.update(&shard.0.to_le_bytes());
    hash.update(&epoch.0.to_le_bytes());
    hash.update(&end.0.to_le_bytes());
    hash.digest()
}

/// Increments of a tenant's series, on their way to the primaries of these.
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
