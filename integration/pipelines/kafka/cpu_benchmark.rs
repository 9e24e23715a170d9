//! Compares the CPU time of consuming OTLP from Kafka with that of receiving the same requests over HTTP.

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use tricord_demo::{Scenario, Telemetry, generate};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, env_number};

use super::broker::{KafkaBroker, PARTITIONS};
use super::client::KafkaClient;
use super::{start_consumer, wait_for_metric};
use crate::BINARY;

const ROUNDS: usize = 5;

type EncodeRequest = fn(&Telemetry) -> Vec<u8>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "benchmark; run with --release and --nocapture"]
async fn compares_cpu_time_with_http() -> Result<()> {
    let request_ms: i64 = env_number("BENCH_REQUEST_MS", 10_000);
    let request_count: i64 = env_number("BENCH_REQUESTS", 1_000);
    let broker = KafkaBroker::start().await?;
    let kafka = KafkaClient::new(&broker.address, "none")?;

    let start_ms = now_ms() - request_count * request_ms;
    let scenario = Scenario::new(1, "benchmark", start_ms, None);
    let signals: [(&str, EncodeRequest); 3] = [
        ("traces", |telemetry| telemetry.traces.encode_to_vec()),
        ("logs", |telemetry| telemetry.logs.encode_to_vec()),
        ("metrics", |telemetry| telemetry.metrics.encode_to_vec()),
    ];

    for (signal, encode) in signals {
        let starts = (0..request_count).map(|index| start_ms + index * request_ms);
        let requests: Vec<_> =
            starts.map(|start| encode(&generate(&scenario, start..start + request_ms))).collect();

        let mut ratios = Vec::new();
        for round in 0..ROUNDS {
            let http_seconds = measure_http(signal, &requests).await?;
            let kafka_seconds = measure_kafka(&broker, &kafka, signal, round, &requests).await?;
            println!("{signal}: {kafka_seconds:.2} CPU-seconds from Kafka, {http_seconds:.2} over HTTP");
            ratios.push(kafka_seconds / http_seconds);
        }

        ratios.sort_by(f64::total_cmp);
        let request_kib = requests.iter().map(Vec::len).sum::<usize>() / requests.len() / 1024;
        println!("{signal}: median ratio {:.2} with requests of {request_kib} KiB", ratios[ROUNDS / 2]);
    }
    Ok(())
}

async fn cpu_seconds(client: &TestClient) -> Result<f64> {
    client.metric_value("process_cpu_seconds_total").await
}

async fn measure_http(signal: &str, requests: &[Vec<u8>]) -> Result<f64> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let path = format!("/v1/{signal}");
    let before = cpu_seconds(&client).await?;

    let send = async |request: &Vec<u8>| {
        let headers = [("content-type", "application/x-protobuf")];
        client.post(&path, &headers, request.clone()).await?.success().map(drop)
    };
    stream::iter(requests).map(send).buffered(PARTITIONS as usize).try_collect::<()>().await?;
    Ok(cpu_seconds(&client).await? - before)
}

async fn measure_kafka(
    broker: &KafkaBroker,
    kafka: &KafkaClient,
    signal: &str,
    round: usize,
    requests: &[Vec<u8>],
) -> Result<f64> {
    let topic = format!("{signal}-{round}");
    let consumed = format!("messages_total{{topic=\"{topic}\"}}");
    kafka.send(&topic, 0, now_ms(), [""]).await?;
    let config = format!("{{group: {topic}, topics: [{{name: {topic}, signal: {signal}}}]}}");
    let tricord = start_consumer(&broker.address, broker.dir.path(), &config).await?;
    let client = tricord.client();
    wait_for_metric(&client, &consumed, |count| count == 1.0).await?;
    let before = cpu_seconds(&client).await?;

    let messages = stream::iter(requests.iter().zip((0..PARTITIONS).cycle()));
    let sends = messages.map(|(request, partition)| kafka.send(&topic, partition, now_ms(), [request]));
    sends.buffered(PARTITIONS as usize).try_collect::<()>().await?;
    wait_for_metric(&client, &consumed, |count| count > requests.len() as f64).await?;
    let seconds = cpu_seconds(&client).await? - before;

    let invalid = client.metric_value(&format!("tricord_ingester_kafka_invalid_{consumed}")).await?;
    ensure!(invalid == 0.0, "{invalid} messages were skipped");
    Ok(seconds)
}
