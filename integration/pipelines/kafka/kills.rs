//! The Java agent sends through a Collector and Kafka to a cluster, while ingesters and the broker are killed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::Rng;
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, env_number, eventually, free_ports,
};

use super::broker::{KafkaBroker, PARTITIONS};
use super::client::KafkaClient;
use super::{TIMEOUT, count_lines, wait_for_lines, wait_for_metric};
use crate::BINARY;
use crate::pipelines::collector_process::CollectorProcess;
use crate::pipelines::java_service::{JavaService, JavaWorkload};
use crate::pipelines::telemetry::StoredCounts;

const INGESTERS: u32 = 3;
const ORDERS_PER_SECOND: u32 = 20;
/// The Java service runs for this many seconds per kill, which is about the time that the group needs to recover.
const SECONDS_PER_KILL: u32 = 15;
const EVENTS_PER_SEND: u64 = 100;
const EVENTS_CONSUMED: &str = r#"messages_total{topic="events"}"#;

/// The Collector also sends everything directly to a reference server, which is never killed.
const COLLECTOR_CONFIG: &str = "
receivers:
  otlp: {protocols: {grpc: {endpoint: '${env:LISTEN}'}}}
exporters:
  otlp_grpc: {endpoint: '${env:REFERENCE}', tls: {insecure: true}}
service:
  pipelines:
    metrics: {receivers: [otlp], exporters: [kafka, otlp_grpc]}
    logs: {receivers: [otlp], exporters: [kafka, otlp_grpc]}
    traces: {receivers: [otlp], exporters: [kafka, otlp_grpc]}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn pipeline_survives_a_kill_of_an_ingester_and_of_the_broker() -> Result<()> {
    run_pipeline_with_kills(2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test; needs the pipeline programs"]
async fn pipeline_survives_many_kills() -> Result<()> {
    run_pipeline_with_kills(env_number("SOAK_KAFKA_KILLS", 20)).await
}

async fn run_pipeline_with_kills(kills: u32) -> Result<()> {
    let mut broker = KafkaBroker::start().await?;
    let kafka = KafkaClient::new(&broker.address, "lz4")?;
    let mut cluster = start_cluster(&broker).await?;
    let reference = SingleProcess::start(BINARY).await?;

    let [port] = free_ports()?;
    let address = format!("127.0.0.1:{port}");
    let exporter = documented_exporter()?.replace("kafka-1:9092", &broker.address);
    let variables = [("LISTEN", address.as_str()), ("REFERENCE", reference.otlp_grpc())];
    let _collector = CollectorProcess::start_with(&[&exporter, COLLECTOR_CONFIG], &variables).await?;

    let orders = kills * SECONDS_PER_KILL * ORDERS_PER_SECOND;
    let workload = JavaWorkload {
        service: "orders",
        protocol: "grpc",
        address: &address,
        orders,
        orders_per_second: ORDERS_PER_SECOND,
    };
    let service = JavaService::start(workload)?;

    let is_finished = AtomicBool::new(false);
    let killing = async {
        kill_repeatedly(&mut cluster, &mut broker, kills).await?;
        is_finished.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let (events, ()) = tokio::try_join!(produce_events(&kafka, &is_finished), killing)?;
    service.finish().await?;

    let orders = u64::from(orders);
    let expected = StoredCounts { spans: 2 * orders, log_records: orders, orders };
    let proxy = cluster.proxy()?;
    expected.wait_until_stored(&reference.client(), "orders").await?;
    expected.wait_until_stored(&proxy, "orders").await?;
    wait_for_equal_samples(&proxy, &reference.client()).await?;
    check_events(&proxy, events).await?;

    reference.client().ensure_no_slow_paths().await?;
    cluster.ensure_no_slow_paths().await
}

/// Returns the configuration of the Kafka exporter in the manual.
fn documented_exporter() -> Result<&'static str> {
    let page = include_str!("../../../docs/send/kafka.md");
    let block = page
        .split("```")
        .find_map(|block| block.strip_prefix("yaml\n").filter(|yaml| yaml.contains("exporters:")));
    block.ok_or_else(|| anyhow::anyhow!("the manual has no Collector configuration"))
}

async fn start_cluster(broker: &KafkaBroker) -> Result<LocalCluster> {
    let file = broker.dir.path().join("kafka.yaml");
    let topics =
        "[{name: otlp_metrics}, {name: otlp_logs}, {name: otlp_spans}, {name: events, encoding: json}]";
    std::fs::write(&file, format!("topics: {topics}"))?;

    let mut topology =
        ClusterTopology { metadata: 1, ingesters: INGESTERS as u16, ..ClusterTopology::default() };
    topology.flags.push(format!("--kafka-brokers={}", broker.address));
    topology.flags.push(format!("--kafka-config={}", file.display()));
    LocalCluster::start(BINARY, &topology).await
}

/// Kills the ingesters in turn, and the broker as every fourth victim. Each kill waits until its victim is busy.
async fn kill_repeatedly(cluster: &mut LocalCluster, broker: &mut KafkaBroker, kills: u32) -> Result<()> {
    for kill in 0..kills {
        let name = format!("ingester-{}", kill % INGESTERS + 1);
        let ingester = TestClient::new(&cluster.member(&name)?.http);
        let consumed = ingester.metric_value(&format!("tricord_ingester_kafka_{EVENTS_CONSUMED}")).await?;
        wait_for_metric(&ingester, EVENTS_CONSUMED, |count| count > consumed).await?;

        // This is not a wait: it varies the step of the consumer that the kill interrupts.
        let delay = Duration::from_millis(rand::rng().random_range(0..500));
        tokio::time::sleep(delay).await;

        if kill % 4 == 1 {
            broker.kill_and_restart().await?;
        } else {
            cluster.kill(&name).await?;
            cluster.restart(&name).await?;
        }
    }
    Ok(())
}

/// Sends numbered JSON events without timestamps to all partitions, and returns their number.
async fn produce_events(kafka: &KafkaClient, is_finished: &AtomicBool) -> Result<u64> {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sent = 0;

    for partition in (0..PARTITIONS).cycle().take_while(|_| !is_finished.load(Ordering::Relaxed)) {
        let event =
            |number| format!(r#"{{"app": "events-{}", "message": "event", "number": {number}}}"#, number % 5);
        kafka.send("events", partition, now_ms(), (sent..sent + EVENTS_PER_SEND).map(event)).await?;
        sent += EVENTS_PER_SEND;
        ticks.tick().await;
    }
    Ok(sent)
}

/// Checks the number of events and the sum of their numbers, so that a duplicate cannot hide a loss.
async fn check_events(proxy: &TestClient, events: u64) -> Result<()> {
    let selector = r#"{app=~"events-.*"}"#;
    wait_for_lines(proxy, selector, events).await?;

    let logql = format!("sum(sum_over_time({selector} | unwrap number [1h]))");
    let data = proxy.api("/loki/api/v1/query", &[("query", logql.as_str())]).await?;
    let sum = data["result"][0]["value"][1].as_str().unwrap_or_default().parse::<f64>()?;
    ensure!(sum == (events * (events - 1) / 2) as f64, "the numbers of {events} events add up to {sum}");
    ensure!(count_lines(proxy, selector).await? == events);
    Ok(())
}

async fn wait_for_equal_samples(proxy: &TestClient, reference: &TestClient) -> Result<()> {
    eventually(TIMEOUT, async || {
        for metric in ["orders_placed_total", "jvm_memory_used_bytes"] {
            let query = format!("sum(count_over_time({metric}[1h]))");
            let stored = proxy.value(&query, None).await?;
            let expected = reference.value(&query, None).await?;
            ensure!(stored == expected, "{metric} has {stored} samples instead of {expected}");
        }
        Ok(())
    })
    .await
}
