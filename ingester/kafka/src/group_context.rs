//! The state of the assigned partitions, and librdkafka's callbacks, which run inside a poll.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use tricord_runtime::LogLimiter;

use crate::config::TopicConfig;
use crate::metrics::ConsumerMetrics;
use crate::partition::PartitionBuffer;

/// Precedes the last offset of a batch in the metadata of a commit.
const LAST_OFFSET_PREFIX: &str = "tricord-batch-through=";
/// Minimum interval between warnings of one kind.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for reading a committed offset, and for a seek.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type GroupConsumer = BaseConsumer<GroupContext>;

/// A topic's index in the configuration, and a partition's number.
pub(crate) type PartitionId = (usize, i32);

/// An assigned partition from which a message has arrived.
pub(crate) struct AssignedPartition {
    pub(crate) buffer: PartitionBuffer,
    /// The offset after the last written batch, until it is committed.
    pub(crate) uncommitted: Option<i64>,
    /// If the partition is paused, when to resume it, and from which offset.
    pub(crate) retry: Option<(Instant, i64)>,
    /// Whether the last batch failed. It stays set during the retry.
    pub(crate) is_failing: bool,
    /// Since when the tenant's rate limit has blocked the partition.
    pub(crate) limited_since: Option<Instant>,
}

pub(crate) struct GroupContext {
    pub(crate) topics: Vec<Arc<TopicConfig>>,
    /// Only the session's thread locks this, and never across a poll.
    pub(crate) partitions: Mutex<HashMap<PartitionId, AssignedPartition>>,
    /// The assigned partitions for which the group is known to have an offset.
    committed: Mutex<HashSet<PartitionId>>,
    /// Whether one of those offsets has disappeared. The session must then end without another commit.
    pub(crate) has_lost_offsets: AtomicBool,
    pub(crate) metrics: ConsumerMetrics,
    pub(crate) write_log_limiter: LogLimiter,
    error_log_limiter: LogLimiter,
}

impl GroupContext {
    pub(crate) fn new(topics: Vec<Arc<TopicConfig>>, metrics: ConsumerMetrics) -> Self {
        Self {
            topics,
            partitions: Mutex::default(),
            committed: Mutex::default(),
            has_lost_offsets: AtomicBool::new(false),
            metrics,
            write_log_limiter: LogLimiter::new(LOG_INTERVAL),
            error_log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    pub(crate) fn partition_id(&self, topic: &str, partition: i32) -> Option<PartitionId> {
        let index = self.topics.iter().position(|candidate| candidate.name == topic)?;
        Some((index, partition))
    }

    /// Returns the argument for librdkafka's functions that select a partition.
    pub(crate) fn partition_list(&self, (topic, partition): PartitionId) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        list.add_partition(&self.topics[topic].name, partition);
        list
    }

    /// Returns the offsets of the batch that the partition's previous owner has started but not finished.
    pub(crate) fn fetch_started_batch(
        &self,
        consumer: &GroupConsumer,
        id: PartitionId,
    ) -> KafkaResult<Option<RangeInclusive<i64>>> {
        let committed = consumer.committed_offsets(self.partition_list(id), REQUEST_TIMEOUT)?;
        let Some(entry) = committed.elements().pop() else { return Ok(None) };
        entry.error()?;

        let Offset::Offset(first) = entry.offset() else { return Ok(None) };
        let last = entry.metadata().strip_prefix(LAST_OFFSET_PREFIX).and_then(|last| last.parse().ok());
        Ok(last.map(|last| first..=last))
    }

    /// Fails if the group has lost the offset of an assigned partition, which Kafka deletes together with its topic.
    /// If the topic is created again, librdkafka keeps its position, and would skip the messages before it.
    pub(crate) fn verify_offsets(&self, consumer: &GroupConsumer, timeout: Duration) -> KafkaResult<()> {
        let offsets = consumer.committed(timeout)?;
        let mut committed = self.committed.lock();

        for entry in offsets.elements().iter().filter(|entry| entry.error().is_ok()) {
            let Some(id) = self.partition_id(entry.topic(), entry.partition()) else { continue };
            if matches!(entry.offset(), Offset::Offset(_)) {
                committed.insert(id);
            } else if committed.remove(&id) {
                tracing::warn!(
                    topic = entry.topic(),
                    partition = id.1,
                    "Kafka has deleted the group's offset; starting again at the oldest message"
                );
                self.has_lost_offsets.store(true, Ordering::Relaxed);
            }
        }

        if self.has_lost_offsets.load(Ordering::Relaxed) {
            Err(KafkaError::OffsetFetch(RDKafkaErrorCode::NoOffset))
        } else {
            Ok(())
        }
    }

    /// Commits the offsets of the written batches, and the boundaries of the batches that are about to be written.
    /// The broker rejects the commit if the partitions have moved to another consumer.
    pub(crate) fn commit(
        &self,
        consumer: &GroupConsumer,
        starting: &HashMap<PartitionId, RangeInclusive<i64>>,
    ) -> KafkaResult<()> {
        let mut partitions = self.partitions.lock();
        let mut list = TopicPartitionList::new();
        for (id @ (topic, partition), state) in partitions.iter() {
            let batch = starting.get(id);
            let Some(offset) = batch.map(|batch| *batch.start()).or(state.uncommitted) else { continue };

            let mut entry = list.add_partition(&self.topics[*topic].name, *partition);
            entry.set_offset(Offset::Offset(offset))?;
            if let Some(batch) = batch {
                entry.set_metadata(format!("{LAST_OFFSET_PREFIX}{}", batch.end()));
            }
        }

        if list.count() > 0 {
            let result = self
                .verify_offsets(consumer, REQUEST_TIMEOUT)
                .and_then(|()| consumer.commit(&list, CommitMode::Sync));
            result.inspect_err(|error| self.record_commit_error(error))?;

            self.committed.lock().extend(starting.keys());
            partitions.values_mut().for_each(|state| state.uncommitted = None);
        }
        Ok(())
    }

    fn record_commit_error(&self, error: &KafkaError) {
        let is_rebalancing = matches!(
            error.rdkafka_error_code(),
            Some(RDKafkaErrorCode::RebalanceInProgress | RDKafkaErrorCode::IllegalGeneration)
        );
        if !is_rebalancing {
            self.record_error(&error.to_string());
        }
    }

    fn record_error(&self, error: &str) {
        self.metrics.errors.inc();
        if let Some(suppressed) = self.error_log_limiter.should_log() {
            tracing::warn!(error, suppressed, "Kafka request failed");
        }
    }
}

impl ClientContext for GroupContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        match (facility, level) {
            // A failed connection is also reported as an error.
            ("FAIL", _) | (_, RDKafkaLogLevel::Debug) => {
                tracing::debug!(facility, detail = message, "Kafka client event")
            }
            ("OFFSET", _) => {
                self.metrics.errors.inc();
                tracing::warn!(detail = message, "Kafka has deleted messages that were not consumed");
            }
            _ => tracing::info!(facility, detail = message, "Kafka client event"),
        }
    }

    fn stats_raw(&self, statistics: &[u8]) {
        let partitions = self.partitions.lock();
        let is_failing = |topic: &str, partition: i32| {
            let state = self.partition_id(topic, partition).and_then(|id| partitions.get(&id));
            state.is_some_and(|state| state.is_failing)
        };

        if let Err(error) = self.metrics.record_lag(statistics, is_failing) {
            self.record_error(&format!("cannot read the lag: {error}"));
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if error.rdkafka_error_code() == Some(RDKafkaErrorCode::UnknownTopicOrPartition) {
            // Many users send only one or two of the default topics' signals.
            tracing::info!(reason, "waiting for a Kafka topic to be created");
        } else {
            self.record_error(reason);
        }
    }
}

impl ConsumerContext for GroupContext {
    fn pre_rebalance(&self, consumer: &GroupConsumer, rebalance: &Rebalance<'_>) {
        let Rebalance::Revoke(revoked) = rebalance else { return };
        if !consumer.assignment_lost() {
            // Without this commit, the next owner repeats the last batch, which is harmless.
            let _ = self.commit(consumer, &HashMap::new());
        }

        let mut partitions = self.partitions.lock();
        for entry in revoked.elements() {
            self.metrics.remove_lag(entry.topic(), entry.partition());
            if let Some(id) = self.partition_id(entry.topic(), entry.partition()) {
                partitions.remove(&id);
                self.committed.lock().remove(&id);
            }
        }
    }

    fn post_rebalance(&self, consumer: &GroupConsumer, rebalance: &Rebalance<'_>) {
        let Rebalance::Assign(assigned) = rebalance else { return };
        if assigned.count() > 0 {
            tracing::info!(partitions = assigned.count(), "consuming newly assigned Kafka partitions");

            // A partition that was paused when it was revoked would stay paused.
            if let Err(error) = consumer.resume(assigned) {
                self.record_error(&error.to_string());
            }
        }
    }
}
