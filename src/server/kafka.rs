//! Starts the Kafka consumer for `--kafka-brokers`, and applies changes of `--kafka-config` to it.

use std::sync::Arc;

use tokio::sync::watch;
use tricord_ingester::{Ingester, kafka_writer};
use tricord_kafka::KafkaConfig;

use crate::config::KafkaConfigFile;
use crate::server::process::ProcessContext;

/// Consumes until shutdown, if brokers are configured.
pub(super) fn start(file: Option<KafkaConfigFile>, process: &mut ProcessContext, ingester: &Arc<Ingester>) {
    if process.settings.kafka_brokers.is_empty() {
        return;
    }

    let (sender, configs) = watch::channel(KafkaConfig::default());
    if let Some(file) = file {
        file.watch(process, "tricord_ingester_kafka_config_last_reload_successful", move |config| {
            sender.send_replace(config);
        });
    }

    let brokers = process.settings.kafka_brokers.join(",");
    let writer = kafka_writer(ingester.clone());
    let shutdown = process.frontend_shutdown.clone();
    let consumer = tricord_kafka::consume(
        brokers,
        configs,
        writer,
        process.metrics.clone(),
        process.memory.clone(),
        shutdown,
    );
    process.spawn_frontend(async move {
        consumer.await;
        Ok(())
    });
}
