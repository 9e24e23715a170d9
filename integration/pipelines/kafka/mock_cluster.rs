//! Encodings, invalid messages, overload and replays.

use anyhow::{Result, ensure};
use rdkafka::Offset;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_ingester::decode::otlp::{OtlpSignal, to_protobuf};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::client::KafkaClient;
use super::{TIMEOUT, count_lines, numbered_lines, start_consumer, wait_for_lines, wait_for_metric};
use crate::BINARY;
use crate::faults::run_tricord;

type MockBrokers = MockCluster<'static, DefaultProducerContext>;

/// Starts a broker with one partition per topic, and a client of it.
fn start_brokers(topics: &[&str], compression: &str) -> Result<(MockBrokers, KafkaClient)> {
    let brokers = MockCluster::new(1)?;
    for topic in topics {
        brokers.create_topic(topic, 1, 1)?;
    }

    let client = KafkaClient::new(&brokers.bootstrap_servers(), compression)?;
    Ok((brokers, client))
}

/// Returns an OTLP request of the service `shop` in JSON. `suffix` is the signal's name in the request's fields.
fn otlp_json(suffix: &str, scope: &Value) -> String {
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]});
    json!({format!("resource{suffix}"): [{"resource": resource, format!("scope{suffix}"): [scope]}]})
        .to_string()
}

/// Returns a request with one log record that has no timestamp.
fn log_request(line: &str) -> String {
    otlp_json("Logs", &json!({"logRecords": [{"body": {"stringValue": line}}]}))
}

fn span_request(id: u64) -> Result<Vec<u8>> {
    let time = format!("{}000000", now_ms() - 1_000);
    let span = json!({
        "traceId": format!("{:032x}", 1), "spanId": format!("{id:016x}"), "name": "order",
        "startTimeUnixNano": time, "endTimeUnixNano": time,
    });
    Ok(to_protobuf(OtlpSignal::Traces, otlp_json("Spans", &json!({"spans": [span]})).as_bytes())?)
}

/// Waits until the tenant's rejected data has `count` Kafka messages, and returns the description of the last one.
async fn wait_for_rejection(client: &TestClient, count: u64) -> Result<String> {
    eventually(TIMEOUT, async || {
        let usage = client.get_json("/api/v1/status/usage", &[]).await?;
        let rejected = &usage["data"]["rejected"][0];
        ensure!(rejected["reason"] == "kafka" && rejected["items"] == count, "{usage}");
        Ok(rejected["message"].to_string())
    })
    .await
}

async fn wait_for_commit(kafka: &KafkaClient, topic: &str, offset: i64) -> Result<()> {
    eventually(TIMEOUT, async || {
        let committed = kafka.committed_offset(topic)?;
        ensure!(committed == Offset::Offset(offset), "{topic} is committed at {committed:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn consumes_the_default_topics_and_skips_invalid_messages() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["otlp_metrics", "otlp_logs", "otlp_spans"], "zstd")?;
    let now = now_ms();

    let point = json!({"timeUnixNano": format!("{now}000000"), "asDouble": 7.0});
    let gauge = json!({"metrics": [{"name": "stock", "gauge": {"dataPoints": [point]}}]});
    let metrics = to_protobuf(OtlpSignal::Metrics, otlp_json("Metrics", &gauge).as_bytes())?;
    kafka.send("otlp_metrics", 0, now, [metrics]).await?;

    // A producer's retry repeats each message. The second message has invalid UTF-8, which is repaired.
    let log = to_protobuf(OtlpSignal::Logs, log_request("paid ~").as_bytes())?;
    let invalid_text: Vec<u8> = log.iter().map(|byte| if *byte == b'~' { 0xff } else { *byte }).collect();
    kafka.send("otlp_logs", 0, now, [log.clone(), log, invalid_text.clone(), invalid_text]).await?;

    // The truncated message announces as many bytes as the next message has, and must not consume them.
    let second = span_request(2)?;
    let truncated = vec![0x7a, u8::try_from(second.len())?];
    ensure!(second.len() < 128);
    let spans = [span_request(1)?, truncated, second, Vec::new(), b"{}".to_vec(), span_request(3)?];
    kafka.send("otlp_spans", 0, now, spans).await?;

    let flags = [format!("--kafka-brokers={}", brokers.bootstrap_servers())];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    for (topic, offset) in [("otlp_metrics", 1), ("otlp_logs", 4), ("otlp_spans", 6)] {
        wait_for_commit(&kafka, topic, offset).await?;
    }

    ensure!(client.value("stock", None).await? == 7.0);
    ensure!(count_lines(&client, r#"{service_name="shop"}"#).await? == 2);
    let trace = client.get(&format!("/tempo/api/traces/{:032x}", 1), &[]).await?.success()?.text();
    ensure!(trace.matches("\"order\"").count() == 3, "{trace}");

    let rejection = wait_for_rejection(&client, 2).await?;
    ensure!(
        rejection.contains("topic otlp_spans, partition 0, offset 4: the message is JSON"),
        "{rejection}"
    );
    wait_for_metric(&client, r#"invalid_messages_total{topic="otlp_spans"}"#, |count| count == 2.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn file_assigns_encodings_and_tenants_and_is_reloaded() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["events", "lines", "otlp"], "gzip")?;
    let now = now_ms();
    let seconds = now / 1_000 - 60;
    let events = [
        json!({"log": "from Fluent Bit", "@timestamp": seconds as f64 + 0.5, "team": "a"}).to_string(),
        "{\"message\": ".to_owned(),
        json!({"message": "from Vector", "kubernetes": {"pod_namespace": "web"}, "token": "x"}).to_string(),
    ];
    kafka.send("events", 0, now, events).await?;
    kafka.send("lines", 0, now, ["same\r\n", "same", "panic\n  at main"]).await?;
    kafka.send("otlp", 0, now, [log_request("paid")]).await?;

    let dir = TempDir::new()?;
    let config = "properties: {session.timeout.ms: 6000}
topics:
- {name: events, encoding: json, tenant: shop, labels: {source: kafka}, fields: {ignore: [token]}}
- {name: lines, encoding: text}
";
    let tricord = start_consumer(&brokers.bootstrap_servers(), dir.path(), config).await?;
    let client = tricord.client();
    let shop = tricord.client().with_tenant("shop");

    wait_for_lines(&shop, r#"{source="kafka"}"#, 2).await?;
    ensure!(count_lines(&shop, r#"{kubernetes_pod_namespace="web"} | token="""#).await? == 1);
    let parameters = [("query", r#"{source="kafka"} | team="a""#)];
    let record = &shop.api("/loki/api/v1/query_range", &parameters).await?["result"][0]["values"][0];
    ensure!(record[0] == format!("{seconds}500000000") && record[1] == "from Fluent Bit", "{record}");
    let rejection = wait_for_rejection(&shop, 1).await?;
    ensure!(rejection.contains("offset 1: document is not valid JSON"), "{rejection}");

    wait_for_lines(&client, r#"{service_name=~".+"}"#, 3).await?;
    ensure!(count_lines(&client, r#"{service_name="lines"} |~ "^same$""#).await? == 2);

    let added = "- {name: otlp, signal: logs, encoding: otlp_json}\n";
    std::fs::write(dir.path().join("kafka.yaml"), format!("{config}{added}"))?;
    client.post("/-/reload", &[], "").await?.success()?;
    wait_for_lines(&client, r#"{service_name="shop"} |= "paid""#, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_before_the_commit_duplicates_nothing() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["lines"], "lz4")?;
    let now = now_ms();
    kafka.send("lines", 0, now, numbered_lines(0..100)).await?;

    // Only the commit before the first write succeeds.
    let mut errors = vec![RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE; 10_000];
    errors[0] = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
    brokers.request_errors(RDKafkaApiKey::OffsetCommit, &errors);

    let dir = TempDir::new()?;
    let config = "{topics: [{name: lines, encoding: text}], properties: {session.timeout.ms: 6000}}";
    let mut tricord = start_consumer(&brokers.bootstrap_servers(), dir.path(), config).await?;
    wait_for_lines(&tricord.client(), r#"{service_name="lines"}"#, 100).await?;
    tricord.kill().await?;
    ensure!(kafka.committed_offset("lines")? == Offset::Offset(0));

    // With the same timestamp, these lines would be grouped with the first lines.
    kafka.send("lines", 0, now, numbered_lines(100..150)).await?;
    brokers.clear_request_errors(RDKafkaApiKey::OffsetCommit);
    tricord.restart().await?;

    wait_for_commit(&kafka, "lines", 150).await?;
    ensure!(count_lines(&tricord.client(), r#"{service_name="lines"}"#).await? == 150);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limited_batch_resumes_after_its_written_part() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["otlp_logs"], "none")?;
    let dir = TempDir::new()?;
    let config = "topics: [{name: otlp_logs, encoding: otlp_json}]";
    let tricord = start_consumer(&brokers.bootstrap_servers(), dir.path(), config).await?;
    run_tricord(&["tenant", "limits", "default", "--rate=2", "--burst=4", "--metadata", tricord.rpc()])
        .await?;

    // The invalid message splits the batch, and the first half uses the whole burst.
    let mut messages: Vec<String> = numbered_lines(0..8).map(|line| log_request(&line)).collect();
    messages[6] = "invalid".to_owned();
    kafka.send("otlp_logs", 0, now_ms(), messages).await?;

    wait_for_commit(&kafka, "otlp_logs", 8).await?;
    ensure!(count_lines(&tricord.client(), r#"{service_name="shop"}"#).await? == 7);
    wait_for_metric(&tricord.client(), r#"invalid_messages_total{topic="otlp_logs"}"#, |count| count == 1.0)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_pauses_only_its_tenant_and_loses_nothing() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["limited", "free"], "snappy")?;
    let dir = TempDir::new()?;
    let config = "topics: [{name: limited, encoding: text, tenant: limited}, {name: free, encoding: text}]";
    let tricord = start_consumer(&brokers.bootstrap_servers(), dir.path(), config).await?;
    let client = tricord.client();
    let limited = tricord.client().with_tenant("limited");
    let set_rate = async |rate: &str| {
        run_tricord(&[
            "tenant",
            "limits",
            "limited",
            "--rate",
            rate,
            "--burst",
            rate,
            "--metadata",
            tricord.rpc(),
        ])
        .await
    };

    // A request above the burst is accepted, and uses up the limit for many minutes.
    set_rate("1").await?;
    let samples: String = (0..1_000).map(|number| format!("filler{{n=\"{number}\"}} 1\n")).collect();
    eventually(TIMEOUT, async || {
        let is_rejected =
            limited.import(&samples).await.is_err_and(|error| error.to_string().contains("rate limit"));
        ensure!(is_rejected, "the tenant has not reached its rate limit");
        Ok(())
    })
    .await?;

    kafka.send("limited", 0, now_ms(), numbered_lines(0..200)).await?;
    wait_for_metric(&client, "paused_partitions", |count| count == 1.0).await?;
    wait_for_metric(&client, r#"lag_messages{topic="limited",partition="0"}"#, |lag| lag == 200.0).await?;
    kafka.send("free", 0, now_ms(), numbered_lines(0..10)).await?;
    wait_for_lines(&client, r#"{service_name="free"}"#, 10).await?;
    ensure!(kafka.committed_offset("limited")? == Offset::Offset(0));

    set_rate("100000").await?;
    wait_for_metric(&client, r#"lag_messages{topic="limited",partition="0"}"#, |lag| lag == 0.0).await?;
    wait_for_metric(&client, "paused_partitions", |count| count == 0.0).await?;
    ensure!(count_lines(&limited, r#"{service_name="limited"}"#).await? == 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn decodes_event_hubs_records_and_raw_bodies_within_the_memory_limit() -> Result<()> {
    let (brokers, kafka) = start_brokers(&["azure", "raw"], "none")?;
    let envelopes =
        [r#"{"records": [{"message": "a"}, {"message": "b"}]}"#, r#"{"records": [{}, {}], "message": "c"}"#];
    kafka.send("azure", 0, now_ms(), envelopes).await?;
    kafka.send("raw", 0, now_ms(), [r#""d \"1\"""#, r#""e" 2"#]).await?;

    let dir = TempDir::new()?;
    let config =
        "{commit_interval: 300ms, topics: [{name: azure, encoding: json}, {name: raw, encoding: raw}]}";
    let tricord = start_consumer(&brokers.bootstrap_servers(), dir.path(), config).await?;
    wait_for_lines(&tricord.client(), r#"{service_name=~".+"} |~ `^(a|b|c|d "1"|"e" 2)$`"#, 5).await?;

    let reserved = tricord.client().metric_value("tricord_memory_reserved_bytes").await?;
    // The queue has 16 MiB. The size of a fetch depends on the memory limit.
    ensure!(reserved > f64::from(16 << 20), "{reserved}");
    Ok(())
}
