//! One membership in the consumer group. It runs in rounds: poll for messages, commit, and write one batch per
//! partition concurrently. A rebalance takes effect only during a poll, when no write is running.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use rdkafka::Offset;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message as _};
use tokio::runtime::Handle;
use tricord_ingest_types::Error as WriteError;
use tricord_runtime::{MemoryBudget, Shutdown};

use crate::config::KafkaConfig;
use crate::group_context::{AssignedPartition, GroupConsumer, GroupContext, PartitionId, REQUEST_TIMEOUT};
use crate::metrics::ConsumerMetrics;
use crate::partition::{Batch, Message, PartitionBuffer};

/// A round polls for this long, unless a batch is full.
const POLL_DURATION: Duration = Duration::from_millis(100);
/// A round stops polling when the messages of all partitions have this size.
const MAX_ROUND_BYTES: usize = 8 << 20;
/// Fetched messages may use the memory budget divided by this value.
const MEMORY_SHARE_DIVISOR: u64 = 4;
/// The shortest pause after a failure. Each retry fetches its messages again.
const MIN_RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The longest pause after a failure. The lag of a paused partition is not updated.
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// A partition that has been rate-limited for this long takes precedence over the other partitions of its tenant.
/// Otherwise their small batches could keep the token bucket too low for its batch.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(10);
/// librdkafka reports a denied topic only once, so a new session checks it again after this time.
const DENIED_TOPIC_BACKOFF: Duration = Duration::from_secs(120);
/// Interval between checks that the group still has its offsets.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// Writes a batch durably.
pub type BatchWriter = Arc<dyn Fn(Batch) -> BoxFuture<'static, BatchOutcome> + Send + Sync>;

/// The result of writing a batch.
#[derive(Debug, Default)]
pub struct BatchOutcome {
    /// The number of messages that are durable or were skipped.
    pub messages: u64,
    /// The number of skipped messages.
    pub invalid_messages: u64,
    /// The offset of the first group that must be written again, and the reason.
    pub failure: Option<(i64, WriteError)>,
}

pub(crate) struct ConsumerSession {
    pub(crate) brokers: String,
    pub(crate) config: KafkaConfig,
    pub(crate) writer: BatchWriter,
    pub(crate) metrics: ConsumerMetrics,
    pub(crate) memory: MemoryBudget,
    pub(crate) runtime: Handle,
    pub(crate) stop: Shutdown,
}

impl ConsumerSession {
    /// Consumes until it is stopped. Dropping the consumer then revokes its partitions, which commits their offsets.
    pub(crate) fn run(mut self) -> KafkaResult<()> {
        self.config.limit_fetches(self.memory.limit() / MEMORY_SHARE_DIVISOR);

        let context = GroupContext::new(self.config.topics.clone(), self.metrics.clone());
        let mut client_config = self.config.client_config();
        client_config.set("bootstrap.servers", &self.brokers);
        let consumer: GroupConsumer = client_config.create_with_context(context)?;

        let topics: Vec<&str> = self.config.topics.iter().map(|topic| topic.name.as_str()).collect();
        consumer.subscribe(&topics)?;
        topics.iter().for_each(|topic| self.metrics.record_messages(topic, 0, 0));
        tracing::info!(brokers = self.brokers, topics = topics.join(","), "starting the Kafka consumer");

        let context = consumer.context();
        let mut reservation = self.memory.empty_reservation();
        let mut verified = Instant::now();
        let mut end = None;
        while !self.stop.is_triggered() && end.is_none_or(|end| Instant::now() < end) {
            let started = Instant::now();
            resume_partitions(&consumer)?;
            poll_messages(&consumer, &mut end)?;

            // If the process is out of memory, the writes fail too, which pauses their partitions and frees the buffers.
            let _ = reservation.try_resize(self.buffer_bytes(context));
            self.write_batches(&consumer)?;

            // Each commit verifies the offsets, but a partition whose position is too high may have nothing to commit.
            if verified.elapsed() >= VERIFY_INTERVAL {
                let _ = context.verify_offsets(&consumer, VERIFY_INTERVAL);
                verified = Instant::now();
            }
            if context.has_lost_offsets.load(Ordering::Relaxed) {
                break;
            }

            std::thread::sleep(self.config.commit_interval.saturating_sub(started.elapsed()));
        }
        Ok(())
    }

    /// Returns the memory to reserve for prefetched and buffered messages. It always leaves room for their writes.
    fn buffer_bytes(&self, context: &GroupContext) -> u64 {
        let buffered: usize =
            context.partitions.lock().values().map(|partition| partition.buffer.memory_bytes()).sum();
        (self.config.prefetch_bytes() + buffered as u64).min(self.memory.limit() / MEMORY_SHARE_DIVISOR)
    }

    fn write_batches(&self, consumer: &GroupConsumer) -> KafkaResult<()> {
        let context = consumer.context();
        let batches = take_batches(consumer)?;
        let offsets: HashMap<_, _> = batches.iter().map(|(id, batch)| (*id, batch.offsets())).collect();

        if context.commit(consumer, &offsets).is_err() {
            for (id, partition) in context.partitions.lock().iter_mut() {
                let Some(range) = offsets.get(id) else { continue };
                pause(consumer, *id, partition, range.clone(), None)?;
            }
            return Ok(());
        }

        let start_write =
            |(id, batch): (_, Batch)| (id, batch.offsets(), self.runtime.spawn((self.writer)(batch)));
        let writes: Vec<_> = batches.into_iter().map(start_write).collect();
        for (id, range, write) in writes {
            let outcome = self.runtime.block_on(write).unwrap_or_else(|panic| BatchOutcome {
                failure: Some((*range.start(), WriteError::Internal(panic.to_string()))),
                ..BatchOutcome::default()
            });
            finish_batch(consumer, id, *range.end(), outcome)?;
        }
        Ok(())
    }
}

/// Advances a partition past its written batch, or pauses it at the part that has failed.
fn finish_batch(
    consumer: &GroupConsumer,
    id: PartitionId,
    last_offset: i64,
    outcome: BatchOutcome,
) -> KafkaResult<()> {
    let context = consumer.context();
    let topic = context.topics[id.0].name.as_str();
    context.metrics.record_messages(topic, outcome.messages, outcome.invalid_messages);

    let mut partitions = context.partitions.lock();
    let Some(partition) = partitions.get_mut(&id) else { return Ok(()) };
    let limited_since = partition.limited_since.take();
    let Some((offset, error)) = outcome.failure else {
        partition.uncommitted = Some(last_offset.saturating_add(1));
        partition.is_failing = false;
        return Ok(());
    };

    if matches!(error, WriteError::RateLimited { .. }) {
        partition.limited_since = limited_since.or(Some(Instant::now()));
    }
    if let Some(suppressed) = context.write_log_limiter.should_log() {
        tracing::warn!(%error, topic, partition = id.1, offset, suppressed, "cannot write Kafka messages; pausing the partition");
    }
    pause(consumer, id, partition, offset..=last_offset, error.retry_after())
}

/// Removes the complete batches from the buffers. Pauses the partitions that must yield to a starving partition.
fn take_batches(consumer: &GroupConsumer) -> KafkaResult<Vec<(PartitionId, Batch)>> {
    let context = consumer.context();
    let now = Instant::now();
    let mut partitions = context.partitions.lock();

    let tenant = |id: &PartitionId| &context.topics[id.0].tenant;
    let is_starving = |partition: &AssignedPartition| {
        partition.limited_since.is_some_and(|since| now - since >= STARVATION_TIMEOUT)
    };
    let starving_tenants: HashSet<_> =
        partitions.iter().filter(|(_, partition)| is_starving(partition)).map(|(id, _)| tenant(id)).collect();

    let mut batches = Vec::new();
    for (id, partition) in partitions.iter_mut() {
        let Some(batch) = partition.buffer.take_batch(now) else { continue };
        if starving_tenants.contains(tenant(id)) && !is_starving(partition) {
            partition.limited_since.get_or_insert(now);
            pause(consumer, *id, partition, batch.offsets(), None)?;
        } else {
            batches.push((*id, batch));
        }
    }
    Ok(batches)
}

/// Buffers the messages of one round. Sets `session_end` if a topic is denied.
fn poll_messages(consumer: &GroupConsumer, session_end: &mut Option<Instant>) -> KafkaResult<()> {
    let mut now = Instant::now();
    let deadline = now + POLL_DURATION;
    let mut bytes = 0;

    while now < deadline && bytes < MAX_ROUND_BYTES {
        let event = consumer.poll(deadline - now);
        now = Instant::now();

        let received = match event {
            Some(Ok(received)) => received,
            Some(Err(error @ KafkaError::MessageConsumptionFatal(_))) => return Err(error),
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::TopicAuthorizationFailed))) => {
                session_end.get_or_insert(now + DENIED_TOPIC_BACKOFF);
                continue;
            }
            // The context has reported the error, and the client recovers by itself.
            Some(Err(_)) | None => continue,
        };
        let Some(id) = consumer.context().partition_id(received.topic(), received.partition()) else {
            continue;
        };

        let message = copy_message(&received);
        bytes += message.memory_bytes();
        if buffer_message(consumer, id, message, now)? {
            break;
        }
    }
    Ok(())
}

/// Copies a message, which would otherwise keep its whole fetch response in memory.
fn copy_message(message: &BorrowedMessage<'_>) -> Message {
    Message {
        offset: message.offset(),
        timestamp_ms: message.timestamp().to_millis().filter(|timestamp_ms| *timestamp_ms > 0),
        payload: Bytes::copy_from_slice(message.payload().unwrap_or_default()),
    }
}

/// Adds a message to its partition's buffer, and returns whether that completes a batch.
fn buffer_message(
    consumer: &GroupConsumer,
    id: PartitionId,
    message: Message,
    now: Instant,
) -> KafkaResult<bool> {
    let context = consumer.context();
    let mut partitions = context.partitions.lock();
    let partition = match partitions.entry(id) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => {
            let replay = context.fetch_started_batch(consumer, id)?;
            let buffer = PartitionBuffer::new(context.topics[id.0].clone(), id.1, replay);
            entry.insert(AssignedPartition {
                buffer,
                uncommitted: None,
                retry: None,
                is_failing: false,
                limited_since: None,
            })
        }
    };

    Ok(partition.retry.is_none() && partition.buffer.push(message, now))
}

/// Pauses a partition whose batch has failed. Polling continues, so the consumer stays in the group.
fn pause(
    consumer: &GroupConsumer,
    id: PartitionId,
    partition: &mut AssignedPartition,
    offsets: RangeInclusive<i64>,
    retry_after: Option<Duration>,
) -> KafkaResult<()> {
    let backoff = retry_after.unwrap_or_default().clamp(MIN_RETRY_BACKOFF, MAX_RETRY_BACKOFF);
    partition.retry = Some((Instant::now() + backoff, *offsets.start()));
    partition.is_failing = true;
    partition.buffer.rewind(offsets);

    consumer.pause(&consumer.context().partition_list(id))
}

/// Resumes the partitions whose backoff has ended, at the start of their failed batch.
fn resume_partitions(consumer: &GroupConsumer) -> KafkaResult<()> {
    let context = consumer.context();
    let now = Instant::now();
    let mut partitions = context.partitions.lock();

    for (id, partition) in partitions.iter_mut() {
        let Some((_, offset)) = partition.retry.take_if(|(resume_at, _)| *resume_at <= now) else { continue };
        consumer.seek(&context.topics[id.0].name, id.1, Offset::Offset(offset), REQUEST_TIMEOUT)?;
        consumer.resume(&context.partition_list(*id))?;
    }

    let failing = partitions.values().filter(|partition| partition.is_failing).count();
    context.metrics.paused_partitions.set(failing as i64);
    Ok(())
}
