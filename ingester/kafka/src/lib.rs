//! The Kafka consumer: reads batches of messages as a member of a consumer group, and passes them to the ingester.
//!
//! An offset is committed only after the messages before it are durable, so a crash repeats the last batch of each
//! partition. Shards drop a repeated write only if it has the same records, so the repeated batch must have the same
//! boundaries. The consumer therefore commits a batch's first offset, with its last offset as the commit's metadata,
//! before it writes the batch. The next owner of the partition reads both, and needs no other state.
//!
//! `partition` divides a partition's messages into batches. `session` polls, commits and writes on its own thread.
//! If a write fails, it discards the batch, pauses the partition and later fetches the batch again.

mod config;
mod group_context;
mod metrics;
mod partition;
mod session;

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tricord_runtime::{MemoryBudget, Metrics, Shutdown};

pub use config::{ConfigError, FieldNames, KafkaConfig, MessageFormat, TopicConfig};
pub use partition::{Batch, Message, MessageGroup};
pub use session::{BatchOutcome, BatchWriter};

use crate::metrics::ConsumerMetrics;
use crate::session::ConsumerSession;

/// Delay before a failed session is replaced.
const RESTART_BACKOFF: Duration = Duration::from_secs(1);
/// Time that a session gets to finish its writes and leave the group.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Consumes the configured topics from `brokers` until shutdown. Rejoins the group after a change of the
/// configuration, and after an unexpected error.
pub async fn consume(
    brokers: String,
    mut configs: watch::Receiver<KafkaConfig>,
    writer: BatchWriter,
    metrics: Metrics,
    memory: MemoryBudget,
    shutdown: Shutdown,
) {
    let metrics = ConsumerMetrics::new(&metrics);

    while !shutdown.is_triggered() {
        let stop = shutdown.child();
        let session = ConsumerSession {
            brokers: brokers.clone(),
            config: configs.borrow_and_update().clone(),
            writer: writer.clone(),
            metrics: metrics.clone(),
            memory: memory.clone(),
            runtime: Handle::current(),
            stop: stop.clone(),
        };

        // The runtime would wait for a blocking task at exit, and leaving the group blocks while the brokers are down.
        let (sender, mut finished) = oneshot::channel();
        let _ =
            std::thread::Builder::new().name("kafka".to_owned()).spawn(move || sender.send(session.run()));

        let error = tokio::select! {
            result = &mut finished => match result {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(_) => Some("the consumer's thread panicked or could not start".to_owned()),
            },
            () = changed_or_cancelled(&mut configs, &shutdown) => {
                stop.trigger();
                let _ = tokio::time::timeout(STOP_TIMEOUT, finished).await;
                None
            }
        };

        if let Some(error) = error {
            metrics.errors.inc();
            tracing::error!(error, "the Kafka consumer failed; restarting it");
            let _ = tokio::time::timeout(RESTART_BACKOFF, shutdown.cancelled()).await;
        }
    }
}

async fn changed_or_cancelled(configs: &mut watch::Receiver<KafkaConfig>, shutdown: &Shutdown) {
    tokio::select! {
        Ok(()) = configs.changed() => {}
        () = shutdown.cancelled() => {}
    }
}
