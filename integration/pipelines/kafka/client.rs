//! A Kafka client for tests: it produces messages, and reads and sets the offsets of Tricord's consumer group.

use std::time::Duration;

use anyhow::{Result, anyhow};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct KafkaClient {
    producer: FutureProducer,
    config: ClientConfig,
}

impl KafkaClient {
    /// Creates a client whose messages are stored exactly once, even if a broker restarts.
    pub(super) fn new(brokers: &str, compression: &str) -> Result<Self> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", brokers).set("reconnect.backoff.max.ms", "500");

        let mut producer_config = config.clone();
        producer_config.set("enable.idempotence", "true").set("compression.type", compression);
        config.set("group.id", "tricord").set("enable.auto.commit", "false");
        Ok(Self { producer: producer_config.create()?, config })
    }

    /// Appends messages to a partition, and waits until they are acknowledged.
    pub(super) async fn send<P: AsRef<[u8]>>(
        &self,
        topic: &str,
        partition: i32,
        timestamp_ms: i64,
        payloads: impl IntoIterator<Item = P>,
    ) -> Result<()> {
        let mut deliveries = Vec::new();
        for payload in payloads {
            let record = FutureRecord::<(), _>::to(topic).partition(partition).timestamp(timestamp_ms);
            let delivery = self.producer.send_result(record.payload(payload.as_ref()));
            deliveries.push(delivery.map_err(|(error, _)| error)?);
        }

        for delivery in deliveries {
            delivery.await?.map_err(|(error, _)| anyhow!(error))?;
        }
        Ok(())
    }

    /// Returns the group's committed offset in partition 0.
    pub(super) fn committed_offset(&self, topic: &str) -> Result<Offset> {
        let mut list = TopicPartitionList::new();
        list.add_partition(topic, 0);

        let committed = self.config.create::<BaseConsumer>()?.committed_offsets(list, REQUEST_TIMEOUT)?;
        Ok(committed.elements()[0].offset())
    }

    pub(super) async fn delete_topic(&self, topic: &str) -> Result<()> {
        let admin: AdminClient<_> = self.config.create()?;
        for result in admin.delete_topics(&[topic], &AdminOptions::new()).await? {
            result.map_err(|(_, code)| anyhow!(code))?;
        }
        Ok(())
    }

    /// Sets the group's offset in partition 0 to the start. The group must have no members.
    pub(super) fn rewind(&self, topic: &str) -> Result<()> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, 0, Offset::Offset(0))?;

        Ok(self.config.create::<BaseConsumer>()?.commit(&list, CommitMode::Sync)?)
    }
}
