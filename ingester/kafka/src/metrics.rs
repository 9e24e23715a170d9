//! The consumer's metrics.

use std::collections::HashMap;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use serde::Deserialize;
use tricord_runtime::Metrics;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: i32,
}

/// The part of librdkafka's statistics that has the lag.
#[derive(Deserialize)]
struct ClientStatistics {
    topics: HashMap<String, TopicStatistics>,
}

#[derive(Deserialize)]
struct TopicStatistics {
    partitions: HashMap<i32, PartitionStatistics>,
}

#[derive(Deserialize)]
struct PartitionStatistics {
    /// Whether the partition is assigned to this consumer.
    desired: bool,
    /// The oldest offset that the broker has. Any unknown offset is negative.
    lo_offset: i64,
    /// The end of the messages that can be consumed.
    ls_offset: i64,
    committed_offset: i64,
    /// The consumer's position. Unlike the committed offset, it also passes aborted transactions and their markers.
    app_offset: i64,
}

impl PartitionStatistics {
    fn lag(&self, is_failing: bool) -> i64 {
        let position =
            if is_failing { self.committed_offset } else { self.committed_offset.max(self.app_offset) };
        (self.ls_offset - position.max(self.lo_offset).max(0)).max(0)
    }
}

/// Clones share their values.
#[derive(Clone)]
pub(crate) struct ConsumerMetrics {
    messages: Family<TopicLabel, Counter>,
    invalid_messages: Family<TopicLabel, Counter>,
    lag: Family<PartitionLabels, Gauge>,
    pub(crate) paused_partitions: Gauge,
    pub(crate) errors: Counter,
}

impl ConsumerMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            messages: metrics.family(
                "tricord_ingester_kafka_messages_total",
                "Kafka messages that were written, or skipped as invalid, by topic",
            ),
            invalid_messages: metrics.family(
                "tricord_ingester_kafka_invalid_messages_total",
                "Kafka messages that were skipped as invalid, by topic",
            ),
            lag: metrics.family(
                "tricord_ingester_kafka_lag_messages",
                "Messages that are waiting in each Kafka partition that this ingester consumes",
            ),
            paused_partitions: metrics.gauge(
                "tricord_ingester_kafka_paused_partitions",
                "Kafka partitions whose last batch could not be written, and will be retried",
            ),
            errors: metrics.counter(
                "tricord_ingester_kafka_errors_total",
                "Failures to connect to Kafka, authenticate, fetch or commit",
            ),
        }
    }

    pub(crate) fn record_messages(&self, topic: &str, messages: u64, invalid: u64) {
        let label = TopicLabel { topic: topic.to_owned() };
        self.messages.get_or_create(&label).inc_by(messages);
        self.invalid_messages.get_or_create(&label).inc_by(invalid);
    }

    /// Sets the lag of the assigned partitions from librdkafka's statistics, and removes that of the others.
    pub(crate) fn record_lag(
        &self,
        statistics: &[u8],
        is_failing: impl Fn(&str, i32) -> bool,
    ) -> serde_json::Result<()> {
        let statistics: ClientStatistics = serde_json::from_slice(statistics)?;

        for (topic, TopicStatistics { partitions }) in statistics.topics {
            for (partition, offsets) in partitions {
                let labels = PartitionLabels { topic: topic.clone(), partition };
                if offsets.desired {
                    self.lag.get_or_create(&labels).set(offsets.lag(is_failing(&topic, partition)));
                } else {
                    self.lag.remove(&labels);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn remove_lag(&self, topic: &str, partition: i32) {
        self.lag.remove(&PartitionLabels { topic: topic.to_owned(), partition });
    }
}
