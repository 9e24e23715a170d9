//! One membership in the consumer group. It runs in rounds: poll for messages, commit, and write one batch per
//! partition concurrently. A rebalance takes effect only during a poll, when no write is running.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rdkafka::Offset;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Message as _};
use tokio::runtime::Handle;
use tricord_ingest_types::Error as WriteError;
use tricord_runtime::Shutdown;

use crate::BatchWriter;
use crate::config::KafkaConfig;
use crate::group_context::{AssignedPartition, GroupConsumer, GroupContext, PartitionId, REQUEST_TIMEOUT};
use crate::metrics::ConsumerMetrics;
use crate::partition::{Message, PartitionBuffer};

/// A round polls for this long, unless a batch is full.
const POLL_DURATION: Duration = Duration::from_millis(100);
/// A round stops polling when the messages of all partitions have this size.
const MAX_ROUND_BYTES: usize = 8 << 20;
/// The shortest pause after a failure. Each retry fetches its messages again.
const MIN_RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The longest pause after a failure. The lag of a paused partition is not updated.
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(10);

pub(crate) struct ConsumerSession {
    pub(crate) brokers: String,
    pub(crate) config: KafkaConfig,
    pub(crate) writer: BatchWriter,
    pub(crate) metrics: ConsumerMetrics,
    pub(crate) runtime: Handle,
    pub(crate) stop: Shutdown,
}

impl ConsumerSession {
    /// Consumes until it is stopped. Dropping the consumer then revokes its partitions, which commits their offsets.
    pub(crate) fn run(self) -> KafkaResult<()> {
        let context = GroupContext::new(self.config.topics.clone(), self.metrics.clone());
        let mut client_config = self.config.client_config();
        client_config.set("bootstrap.servers", &self.brokers);
        let consumer: GroupConsumer = client_config.create_with_context(context)?;

        let topics: Vec<&str> = self.config.topics.iter().map(|topic| topic.name.as_str()).collect();
        consumer.subscribe(&topics)?;
        topics.iter().for_each(|topic| self.metrics.record_messages(topic, 0, 0));
        tracing::info!(brokers = self.brokers, topics = topics.join(","), "starting the Kafka consumer");

        while !self.stop.is_triggered() {
            resume_partitions(&consumer)?;
            poll_messages(&consumer)?;
            self.write_batches(&consumer)?;
        }
        Ok(())
    }

    fn write_batches(&self, consumer: &GroupConsumer) -> KafkaResult<()> {
        let context = consumer.context();
        let now = Instant::now();
        let mut batches = Vec::new();
        let mut offsets = HashMap::new();
        for (id, partition) in context.partitions.lock().iter_mut() {
            let Some(batch) = partition.buffer.take_batch(now) else { continue };
            offsets.extend(batch.offsets().map(|range| (*id, range)));
            batches.push((*id, batch));
        }

        if context.commit(consumer, &offsets).is_err() {
            return offsets.into_iter().try_for_each(|(id, range)| pause(consumer, id, range, None));
        }

        let writes: Vec<_> = batches
            .into_iter()
            .map(|(id, batch)| (id, batch.message_count(), self.runtime.spawn((self.writer)(batch))))
            .collect();
        for (id, messages, write) in writes {
            let result = self.runtime.block_on(write);
            let result = result.unwrap_or_else(|error| Err(WriteError::Internal(error.to_string())));
            let topic = context.topics[id.0].name.as_str();
            let Some(range) = offsets.remove(&id) else { continue };

            match result {
                Ok(invalid) => {
                    self.metrics.record_messages(topic, messages, invalid);
                    if let Some(partition) = context.partitions.lock().get_mut(&id) {
                        partition.uncommitted = Some(range.end().saturating_add(1));
                        partition.is_failing = false;
                    }
                }
                Err(error) => {
                    if let Some(suppressed) = context.write_log_limiter.should_log() {
                        let offset = range.start();
                        tracing::warn!(%error, topic, partition = id.1, offset, suppressed, "cannot write Kafka messages; pausing the partition");
                    }
                    pause(consumer, id, range, error.retry_after())?;
                }
            }
        }
        Ok(())
    }
}

/// Buffers the messages of one round.
fn poll_messages(consumer: &GroupConsumer) -> KafkaResult<()> {
    let mut now = Instant::now();
    let deadline = now + POLL_DURATION;
    let mut bytes = 0;

    while now < deadline && bytes < MAX_ROUND_BYTES {
        let event = consumer.poll(deadline - now);
        now = Instant::now();

        let received = match event {
            Some(Ok(received)) => received,
            Some(Err(error @ KafkaError::MessageConsumptionFatal(_))) => return Err(error),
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
            entry.insert(AssignedPartition { buffer, uncommitted: None, retry: None, is_failing: false })
        }
    };

    Ok(partition.retry.is_none() && partition.buffer.push(message, now))
}

/// Pauses a partition whose batch has failed. Polling continues, so the consumer stays in the group.
fn pause(
    consumer: &GroupConsumer,
    id: PartitionId,
    offsets: RangeInclusive<i64>,
    retry_after: Option<Duration>,
) -> KafkaResult<()> {
    let context = consumer.context();
    let backoff = retry_after.unwrap_or_default().clamp(MIN_RETRY_BACKOFF, MAX_RETRY_BACKOFF);
    if let Some(partition) = context.partitions.lock().get_mut(&id) {
        partition.retry = Some((Instant::now() + backoff, *offsets.start()));
        partition.is_failing = true;
        partition.buffer.rewind(offsets);
    }

    consumer.pause(&context.partition_list(id))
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
