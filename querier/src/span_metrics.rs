//! Derives metrics from spans: call counts, durations, errors and the service graph.
//!
//! A shard's primary counts the spans in its WAL one period at a time, and sends the counts as deltas to the
//! primaries of the resulting series. A period is a range of WAL entries that ends with a marker entry, so
//! its counts depend only on the WAL. After a failover, the new primary recounts the periods that may not
//! have been delivered, and the receivers discard duplicates by the period's hash. The store tracks and
//! retains the entries that still have to be counted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use tricord_metadata_client::{ClusterHandle, WriteCommand};
use tricord_model::{Epoch, Seq, ShardId};
use tricord_querier_span_metrics::{
    CounterConfig, PendingPeriod, PeriodOutbox, ServiceDirectory, SpanCounter, SpanMetricsConfig,
    TARGET_GROUP_BYTES, TenantMessage, remove_scopes,
};
use tricord_replication::ReplicaRole;
use tricord_runtime::{LogLimiter, Shutdown, blocking};
use tricord_storage as storage;
use tricord_storage::traces::{PeriodOptions, SpanEntry};
use xxhash_rust::xxh3::Xxh3;

use crate::replica::{ReplicaHandle, ReplicaManager};
use crate::service::QuerierService;
use crate::write::SpanPeriodEnd;

/// Interval between reads of new spans. Frequent reads keep each batch small.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of the WAL entries read in one batch.
const MAX_READ_BYTES: u64 = 16 << 20;
/// Timeout for writing the counts. Failed writes are retried in the next iteration.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Failed writes count as an outage after this time, which exceeds that of a failover. Only an outage drops counts.
const MIN_OUTAGE: Duration = Duration::from_secs(60);
/// Maximum number of undelivered periods per shard. At this limit, further periods wait in the WAL.
const MAX_PENDING_PERIODS: usize = 4;
/// The span metrics of all nodes together may use a node's `max_concurrent_writes` divided by this value.
const CONCURRENCY_DIVISOR: usize = 16;

/// A shard for which this node is primary and counts spans.
struct SourceShard {
    handle: Arc<ReplicaHandle>,
    /// The replica's tenure as primary when counting started. If the tenure changes, this state is dropped.
    tenure: u64,
    counter: SpanCounter,
    /// The last period end when counting started. An earlier primary may have delivered the periods up to it.
    inherited_seq: Seq,
    /// The last entry that was counted.
    read_seq: Seq,
    /// The counts of all periods that end at or before this entry have been delivered.
    delivered_seq: Seq,
    /// The end entry of each period after `delivered_seq`, with the number of tenants whose counts are still
    /// undelivered.
    pending_ends: BTreeMap<Seq, usize>,
}

/// Counts the spans of all source shards and delivers the results.
struct SpanMetricsGenerator {
    counter_config: Arc<CounterConfig>,
    sources: BTreeMap<ShardId, SourceShard>,
    directory: ServiceDirectory,
    outbox: PeriodOutbox,
    overflow_log_limiter: LogLimiter,
    /// The time since which every attempt to deliver the outbox has failed for some shard.
    failing_since: Option<Instant>,
}

/// Generates span metrics for the shards for which this node is primary, until shutdown.
pub(crate) async fn run(
    service: Arc<QuerierService>,
    cluster: ClusterHandle,
    config: SpanMetricsConfig,
    max_concurrent_writes: usize,
    shutdown: Shutdown,
) {
    tokio::select! {
        () = shutdown.cancelled() => {}
        // The next primary of each shard resends any counts that were in flight.
        () = run_generator(service, cluster, config, max_concurrent_writes) => {}
    }
}

async fn run_generator(
    service: Arc<QuerierService>,
    cluster: ClusterHandle,
    config: SpanMetricsConfig,
    max_concurrent_writes: usize,
) {
    let interval = Duration::from(config.interval);
    let mut generator = SpanMetricsGenerator {
        counter_config: Arc::new(CounterConfig::new(&config)),
        sources: BTreeMap::new(),
        directory: ServiceDirectory::default(),
        outbox: PeriodOutbox::new(&config),
        overflow_log_limiter: LogLimiter::new(Duration::from_secs(600)),
        failing_since: None,
    };

    let started = Instant::now();
    let mut period_start = started;
    let mut interval_start = started;
    let span_load = &service.writer.memory.spans;
    loop {
        tokio::select! {
            () = tokio::time::sleep(READ_INTERVAL.min(interval)) => {}
            () = span_load.wait_until_due() => {}
        }
        if !service.replicas.store.is_replayed() {
            continue;
        }

        let now = Instant::now();
        let ends_period = now - period_start >= interval || span_load.is_period_full();
        span_load.mark_read(ends_period);
        // Idle label sets age and get their samples once per interval, even if periods end early.
        let ends_interval = ends_period && now - interval_start >= interval;
        if ends_interval {
            interval_start = now;
        }

        if ends_period {
            period_start = now;
            let shared_service = Arc::clone(&service);
            let periods;
            (periods, generator) =
                blocking(move || (generator.periods_to_end(&shared_service), generator)).await;
            service.writer.end_span_periods(periods).await;
        }

        let (headroom_bytes, rejected_tenants) = service.replicas.series_guard.headroom();
        generator.outbox.set_series_headroom(headroom_bytes, rejected_tenants);
        let replicas = Arc::clone(&service.replicas);
        generator = blocking(move || {
            generator.count_new_spans(&replicas);
            if ends_interval {
                generator.directory.end_interval();
                generator.outbox.begin_period();
            }
            generator
        })
        .await;

        generator = generator.send(&service, &cluster, max_concurrent_writes, ends_interval).await;
        service.metrics.spans_over_limit.inc_by(generator.take_over_limit());
    }
}

impl SpanMetricsGenerator {
    /// Returns the period ends of the shards that have spans to count.
    fn periods_to_end(&mut self, service: &QuerierService) -> Vec<SpanPeriodEnd> {
        let store = &service.replicas.store;
        let producer_count: usize = self.sources.values().map(|source| source.counter.producer_count()).sum();
        let late_periods = service.writer.memory.spans.late_periods(producer_count);

        let to_period_end = |source: &SourceShard| {
            // Late periods keep the WAL from being trimmed, so only a shard that may have producers gets them.
            let has_unread_periods = store.last_span_period_end(source.handle.id) > source.read_seq;
            let may_have_producers = has_unread_periods || source.counter.producer_count() > 0;
            let options = PeriodOptions {
                has_edge_scopes: true,
                late_periods: if may_have_producers { late_periods } else { 0 },
                callees: source.counter.encode_callees(&mut self.directory),
            };
            SpanPeriodEnd { handle: Arc::clone(&source.handle), delivered_seq: source.delivered_seq, options }
        };
        let sources = self.sources.values().filter(|source| store.has_spans_to_count(source.handle.id));
        sources.map(to_period_end).collect()
    }

    /// Updates the set of source shards and counts their new spans.
    fn count_new_spans(&mut self, replicas: &ReplicaManager) {
        let now_ms = replicas.now_ms();
        let handles = replicas.handles();
        let is_primary = |handle: &&Arc<ReplicaHandle>| {
            handle.inspect_machine(|machine| machine.status(now_ms).role == ReplicaRole::Primary)
        };
        let primaries: BTreeMap<ShardId, &Arc<ReplicaHandle>> =
            handles.iter().filter(is_primary).map(|handle| (handle.id, handle)).collect();

        let is_current = |source: &SourceShard| {
            let tenure = source.handle.acknowledged.borrow().tenure;
            primaries.get(&source.handle.id).is_some_and(|current| Arc::ptr_eq(current, &source.handle))
                && tenure == source.tenure
        };
        // Drop the state of shards whose primary changed. The new primary recounts from the WAL, even if it
        // is this node again.
        self.sources.retain(|_, source| is_current(source));
        self.outbox.pending.retain(|period| self.sources.contains_key(&period.source));

        for (shard, handle) in primaries {
            let source = self.sources.entry(shard).or_insert_with(|| SourceShard {
                handle: Arc::clone(handle),
                tenure: handle.acknowledged.borrow().tenure,
                counter: SpanCounter::new(Arc::clone(&self.counter_config)),
                inherited_seq: replicas.store.last_span_period_end(shard),
                read_seq: Seq(0),
                delivered_seq: replicas.store.span_metrics_delivered(shard),
                pending_ends: BTreeMap::new(),
            });
            if let Err(error) =
                source.count_new_spans(&replicas.store, &mut self.directory, &mut self.outbox.pending)
            {
                tracing::warn!(shard = shard.0, %error, "cannot read spans for span metrics");
            }
        }
    }

    /// Returns the number of spans and calls that exceeded the label set limit since the last call.
    fn take_over_limit(&mut self) -> u64 {
        let count = std::mem::take(&mut self.outbox.over_limit);
        if count > 0 && self.overflow_log_limiter.should_log().is_some() {
            tracing::warn!(
                spans = count,
                "a tenant's spans have more label sets than querier.span_metrics.max_label_sets or the memory \
                 limit allows; additional label sets are counted by service, kind and status only"
            );
        }
        count
    }

    /// Sends the pending counts and, if `includes_idle` is set, zero samples for idle series. The messages of
    /// small tenants are sent concurrently, so that they share WAL syncs and thread wakeups. Undelivered periods
    /// stay in the outbox for the next call.
    async fn send(
        mut self,
        service: &QuerierService,
        cluster: &ClusterHandle,
        max_concurrent_writes: usize,
        includes_idle: bool,
    ) -> Self {
        // Every node sends to every other node, so each takes the share that corresponds to its shards.
        let shard_count = cluster.map().shard_count();
        let cluster_limit = max_concurrent_writes / CONCURRENCY_DIVISOR;
        let max_messages =
            (cluster_limit.saturating_mul(self.sources.len()) / shard_count.max(1) as usize).max(1);

        self.outbox.retain_active_tenants(|tenant| cluster.map().check_not_deleted(tenant).is_ok());

        let mut sent: Vec<(TenantMessage, BTreeSet<ShardId>)> = Vec::new();
        let mut tenants = self.outbox.tenants_to_send(includes_idle);
        while !tenants.is_empty() {
            let (generator, remaining, messages) = blocking(move || {
                let messages =
                    self.outbox.build_group(&mut tenants, max_messages, shard_count, includes_idle);
                (self, tenants, messages)
            })
            .await;
            self = generator;
            tenants = remaining;

            let writes = join_all(messages.into_iter().map(|message| send_message(cluster, message)));
            sent.extend(writes.await);
        }

        if includes_idle {
            self.outbox.outage_shards = None;
        }

        // The shards share the WAL, so a backlog without a limit would fill the disk and stop all writes.
        let failures: usize = sent.iter().map(|(_, failed)| failed.len()).sum();
        self.failing_since = (failures > 0).then(|| self.failing_since.unwrap_or_else(Instant::now));
        if self.failing_since.is_some_and(|since| since.elapsed() >= MIN_OUTAGE) {
            // The outage is recorded while it lasts, so that queries of that time warn even if counts are dropped later.
            let is_available = |shard: &ShardId| !sent.iter().any(|(_, failed)| failed.contains(shard));
            self.outbox.outage_shards = Some(self.sources.keys().copied().filter(is_available).collect());

            let replicas = Arc::clone(&service.replicas);
            if blocking(move || replicas.store.is_span_backlog_full()).await {
                tracing::warn!(
                    batches = failures,
                    "backlog is full; dropping span metrics for unavailable shards"
                );
                service.metrics.dropped_span_metrics.inc_by(failures as u64);
                sent.iter_mut().for_each(|(_, failed)| failed.clear());
            }
        }

        for (shard, end) in self.outbox.remove_delivered(&sent) {
            if let Some(source) = self.sources.get_mut(&shard) {
                source.mark_delivered(end);
            }
        }
        self
    }
}

/// Sends the batches of a message. Returns the message without its batches, and the shards that failed.
async fn send_message(
    cluster: &ClusterHandle,
    mut message: TenantMessage,
) -> (TenantMessage, BTreeSet<ShardId>) {
    let mut batches = std::mem::take(&mut message.batches);
    // The counts of a deleted tenant are dropped. Otherwise they would keep the WAL from being trimmed.
    if cluster.map().check_not_deleted(&message.tenant).is_err() {
        return (message, BTreeSet::new());
    }

    let command = WriteCommand { tenant: &message.tenant, is_internal: true };
    let mut failed = BTreeSet::new();
    while !batches.is_empty() {
        // Small rounds let the writes of clients pass. After a failure, each round might wait for the timeout.
        let bytes: usize = batches.iter().map(|(_, batch)| batch.len()).sum();
        let rounds = if failed.is_empty() { bytes / TARGET_GROUP_BYTES + 1 } else { 1 };
        let round = batches.drain(..batches.len().div_ceil(rounds)).collect();

        for (shard, result) in cluster.call_primaries(&command, round, Instant::now() + SEND_TIMEOUT).await {
            if let Err(error) = result {
                tracing::debug!(shard = shard.0, %error, "cannot write span metrics");
                failed.insert(shard);
            }
        }
    }
    (message, failed)
}

impl SourceShard {
    fn count_new_spans(
        &mut self,
        store: &storage::Store,
        directory: &mut ServiceDirectory,
        pending: &mut Vec<PendingPeriod>,
    ) -> Result<(), storage::Error> {
        let shard = self.handle.id;
        while self.pending_ends.len() < MAX_PENDING_PERIODS {
            let entries = store.spans_to_count(shard, self.read_seq, MAX_READ_BYTES)?;
            if entries.is_empty() {
                break;
            }

            for (seq, entry) in entries {
                if self.pending_ends.len() >= MAX_PENDING_PERIODS {
                    break;
                }

                self.read_seq = seq;
                match entry {
                    SpanEntry::Spans(tenant, spans) => self.counter.add(&tenant, &spans)?,
                    SpanEntry::PeriodEnd { epoch, options } => {
                        self.end_period(seq, epoch, &options, directory, pending)
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends a period. A period that was already delivered is not sent again; it is counted only to rebuild
    /// the state for later periods.
    fn end_period(
        &mut self,
        end: Seq,
        epoch: Epoch,
        options: &PeriodOptions,
        directory: &mut ServiceDirectory,
        pending: &mut Vec<PendingPeriod>,
    ) {
        // A service that the earlier primary did not know would move calls to a series whose shard does not
        // recognize the period as a duplicate.
        let mut inherited = (end <= self.inherited_seq).then(|| ServiceDirectory::decode(&options.callees));
        let mut counts =
            self.counter.end_period(options.late_periods, inherited.as_mut().unwrap_or(directory));
        if let Some(inherited) = inherited {
            directory.merge(inherited);
        }
        if end <= self.delivered_seq {
            return;
        }

        if !options.has_edge_scopes {
            // The release that ended this period may have delivered it already. Both deliveries must use the same
            // series, because only the shards of those series recognize the duplicate.
            for (_, counts) in &mut counts {
                counts.edges = remove_scopes(std::mem::take(&mut counts.edges));
            }
        }

        let source = self.handle.id;
        let hash = period_hash(self.handle.id, epoch, end);
        self.pending_ends.insert(end, counts.len());
        pending.extend(counts.into_iter().map(|(tenant, counts)| PendingPeriod {
            hash,
            source,
            end,
            tenant,
            counts,
        }));
        self.advance_delivered();
    }

    fn mark_delivered(&mut self, end: Seq) {
        if let Some(remaining) = self.pending_ends.get_mut(&end) {
            *remaining = remaining.saturating_sub(1);
        }
        self.advance_delivered();
    }

    fn advance_delivered(&mut self) {
        while let Some(first) = self.pending_ends.first_entry().filter(|first| *first.get() == 0) {
            self.delivered_seq = *first.key();
            first.remove();
        }
    }
}

/// Returns the unique ID of a shard's period. It includes the epoch, because a truncated entry and its
/// replacement have the same sequence number but different epochs.
pub(crate) fn period_hash(shard: ShardId, epoch: Epoch, end: Seq) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(b"spans");
    hash.update(&shard.0.to_le_bytes());
    hash.update(&epoch.0.to_le_bytes());
    hash.update(&end.0.to_le_bytes());
    hash.digest()
}
