//! Divides the messages of one partition into groups and batches.
//!
//! A batch is one write. A group is the unit in which shards detect repeated log records: an OTLP message, or a run
//! of messages with one record each. A run's boundaries depend only on its messages, unless the partition is idle, so
//! most runs are also recognized if an operator rewinds the offsets.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::config::{MessageFormat, TopicConfig};

/// A batch is written as soon as it has this size.
const TARGET_BATCH_BYTES: usize = 2 << 20;
/// Limits the number of writes that isolating a batch's invalid messages can take.
const MAX_BATCH_GROUPS: usize = 1_000;
const MAX_GROUP_BYTES: usize = 512 << 10;
const MESSAGE_OVERHEAD_BYTES: usize = 64;
/// A message with a timestamp in a later interval of this length starts a new group.
const GROUP_INTERVAL_MS: i64 = 500;
/// A group is closed after this time, even if no later message has arrived. It exceeds the interval by the time that
/// a message may take from the producer.
const GROUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A Kafka message.
#[derive(Debug)]
pub struct Message {
    /// The position in the partition.
    pub offset: i64,
    /// The Unix time that the producer or the broker assigned.
    pub timestamp_ms: Option<i64>,
    /// The message's value. It is empty for a tombstone.
    pub payload: Bytes,
}

impl Message {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.payload.len() + MESSAGE_OVERHEAD_BYTES
    }

    fn interval(&self) -> Option<i64> {
        self.timestamp_ms.map(|timestamp_ms| timestamp_ms.div_euclid(GROUP_INTERVAL_MS))
    }
}

/// One or more consecutive messages that are grouped in the same way when they are consumed again.
pub type MessageGroup = Vec<Message>;

/// Consecutive messages of one partition.
#[derive(Debug)]
pub struct Batch {
    /// The partition's topic.
    pub topic: Arc<TopicConfig>,
    /// The partition's number.
    pub partition: i32,
    /// At least one group. With OTLP, each group has one message.
    pub groups: Vec<MessageGroup>,
}

impl Batch {
    /// Returns the offsets of the first and the last message.
    pub(crate) fn offsets(&self) -> RangeInclusive<i64> {
        let mut offsets = self.groups.iter().flatten().map(|message| message.offset);
        let first = offsets.next().unwrap_or_default();
        first..=offsets.next_back().unwrap_or(first)
    }
}

/// The group that can still receive messages.
struct OpenGroup {
    messages: MessageGroup,
    bytes: usize,
    interval: Option<i64>,
    opened: Instant,
}

/// The messages of a partition that have not been written yet.
pub(crate) struct PartitionBuffer {
    topic: Arc<TopicConfig>,
    partition: i32,
    closed: Vec<MessageGroup>,
    closed_bytes: usize,
    open: Option<OpenGroup>,
    /// The offsets of a batch that may already be stored, and must be the next batch.
    replay: Option<RangeInclusive<i64>>,
}

impl PartitionBuffer {
    pub(crate) fn new(topic: Arc<TopicConfig>, partition: i32, replay: Option<RangeInclusive<i64>>) -> Self {
        Self { topic, partition, closed: Vec::new(), closed_bytes: 0, open: None, replay }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.closed_bytes + self.open.as_ref().map_or(0, |open| open.bytes)
    }

    /// Discards all messages, and expects those of a failed batch next.
    pub(crate) fn rewind(&mut self, offsets: RangeInclusive<i64>) {
        *self = Self::new(self.topic.clone(), self.partition, Some(offsets));
    }

    /// Adds the next message. Returns `true` if the caller must take a batch before it adds another.
    pub(crate) fn push(&mut self, message: Message, now: Instant) -> bool {
        let offset = message.offset;
        let is_first = self.closed.is_empty() && self.open.is_none();
        if is_first {
            // Kafka may have deleted the batch.
            self.replay.take_if(|replay| *replay.start() != offset);
        }

        self.add_to_group(message, now);

        let Some(replay) = &self.replay else { return self.has_batches(1) };
        // The size limit applies only to a wrong range, or after a change of the topic's encoding.
        let is_complete = offset >= *replay.end() || self.has_batches(2);
        if is_complete {
            self.close_group();
            self.replay = None;
        }
        is_complete
    }

    /// Removes and returns the complete groups, unless a replayed batch is still incomplete.
    pub(crate) fn take_batch(&mut self, now: Instant) -> Option<Batch> {
        if self.replay.is_some() {
            return None;
        }

        // During a backlog, later messages are waiting, and they determine the end of the group.
        let is_idle = self.open.as_ref().is_some_and(|open| now - open.opened >= GROUP_TIMEOUT);
        if is_idle && self.closed.is_empty() {
            self.close_group();
        }

        self.closed_bytes = 0;
        let groups = std::mem::take(&mut self.closed);
        (!groups.is_empty()).then(|| Batch { topic: self.topic.clone(), partition: self.partition, groups })
    }

    fn add_to_group(&mut self, message: Message, now: Instant) {
        let bytes = message.memory_bytes();
        let interval = message.interval();
        let ends_group = |open: &OpenGroup| interval > open.interval || open.bytes + bytes > MAX_GROUP_BYTES;
        if self.open.as_ref().is_some_and(ends_group) {
            self.close_group();
        }

        let new_group = || OpenGroup { messages: Vec::new(), bytes: 0, interval, opened: now };
        let open = self.open.get_or_insert_with(new_group);
        open.messages.push(message);
        open.bytes += bytes;

        let is_otlp =
            matches!(self.topic.format, MessageFormat::OtlpProtobuf(_) | MessageFormat::OtlpJson(_));
        if is_otlp {
            self.close_group();
        }
    }

    fn close_group(&mut self) {
        if let Some(open) = self.open.take() {
            self.closed_bytes += open.bytes;
            self.closed.push(open.messages);
        }
    }

    /// Returns whether the closed groups would fill `count` batches.
    fn has_batches(&self, count: usize) -> bool {
        self.closed_bytes >= count * TARGET_BATCH_BYTES || self.closed.len() >= count * MAX_BATCH_GROUPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KafkaConfig;

    fn buffer(encoding: &str, replay: Option<RangeInclusive<i64>>) -> PartitionBuffer {
        let text = format!("topics: [{{name: a, signal: logs, encoding: {encoding}}}]");
        let config = KafkaConfig::parse(&text, &|_| unreachable!()).unwrap();
        PartitionBuffer::new(config.topics[0].clone(), 0, replay)
    }

    fn message(offset: i64, timestamp_ms: i64, bytes: usize) -> Message {
        Message { offset, timestamp_ms: Some(timestamp_ms), payload: vec![b'x'; bytes].into() }
    }

    fn offsets(batch: Option<Batch>) -> Vec<Vec<i64>> {
        let groups = batch.map(|batch| batch.groups).unwrap_or_default();
        groups.iter().map(|group| group.iter().map(|message| message.offset).collect()).collect()
    }

    #[test]
    fn lines_are_grouped_by_timestamp_and_size() {
        let mut buffer = buffer("text", None);
        let now = Instant::now();
        let messages = [(0, 1), (499, 1), (500, 1), (20, 1), (600, MAX_GROUP_BYTES), (600, 1)];
        for (offset, (timestamp_ms, bytes)) in (0..).zip(messages) {
            assert!(!buffer.push(message(offset, timestamp_ms, bytes), now));
        }

        assert_eq!(offsets(buffer.take_batch(now)), [vec![0, 1], vec![2, 3], vec![4]]);
        assert!(buffer.take_batch(now).is_none());
        assert_eq!(offsets(buffer.take_batch(now + GROUP_TIMEOUT)), [[5]]);
    }

    #[test]
    fn otlp_messages_are_separate_groups_of_a_bounded_batch() {
        let mut buffer = buffer("otlp_proto", None);
        let now = Instant::now();
        let full_at = (0..).find(|offset| buffer.push(message(*offset, 0, 1), now));

        assert_eq!(full_at, Some(MAX_BATCH_GROUPS as i64 - 1));
        assert_eq!(offsets(buffer.take_batch(now)).len(), MAX_BATCH_GROUPS);
    }

    #[test]
    fn replayed_batch_ends_at_its_last_offset() {
        let mut buffer = buffer("text", Some(5..=7));
        let now = Instant::now();
        assert!(!buffer.push(message(5, 0, 1), now));
        assert!(!buffer.push(message(6, 500, 1), now));
        assert!(buffer.take_batch(now + GROUP_TIMEOUT).is_none());

        assert!(buffer.push(message(7, 500, 1), now));
        assert_eq!(offsets(buffer.take_batch(now)), [vec![5], vec![6, 7]]);
    }

    #[test]
    fn replay_is_cancelled_if_its_first_message_is_gone() {
        let mut buffer = buffer("otlp_proto", Some(5..=7));
        let now = Instant::now();
        buffer.push(message(0, 0, 1), now);

        assert_eq!(offsets(buffer.take_batch(now)), [[0]]);
    }

    #[test]
    fn replay_of_a_wrong_range_is_bounded() {
        let mut buffer = buffer("text", Some(0..=i64::MAX));
        let now = Instant::now();

        assert!((0..10).any(|offset| buffer.push(message(offset, 0, 1 << 20), now)));
    }
}
