//! TLS, SASL and rewound offsets, with a real broker.

use anyhow::{Result, ensure};
use tricord_runtime::now_ms;
use tricord_testkit::eventually;

use super::broker::KafkaBroker;
use super::client::KafkaClient;
use super::{TIMEOUT, count_lines, numbered_lines, start_consumer, wait_for_lines, wait_for_metric};

const LINES_QUERY: &str = r#"{service_name="lines"}"#;

fn secure_config(mechanism: &str) -> String {
    format!(
        "topics: [{{name: lines, encoding: text}}]
tls: {{ca_file: ca.pem, cert_file: cert.pem, key_file: key.pem}}
sasl: {{mechanism: {mechanism}, username: tricord, password_file: password}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn authenticates_after_the_password_is_corrected() -> Result<()> {
    let broker = KafkaBroker::start().await?;
    let kafka = KafkaClient::new(&broker.address, "none")?;
    let dir = broker.dir.path();
    kafka.send("lines", 0, now_ms(), numbered_lines(0..10)).await?;

    std::fs::write(dir.join("password"), "wrong\n")?;
    let tricord = start_consumer(&broker.secure_address, dir, &secure_config("SCRAM-SHA-512")).await?;
    let client = tricord.client();
    wait_for_metric(&client, "errors_total", |count| count > 0.0).await?;
    ensure!(tricord.log().contains("SASL authentication error"), "{}", tricord.log());

    std::fs::write(dir.join("password"), "secret\n")?;
    wait_for_lines(&client, LINES_QUERY, 10).await?;

    std::fs::write(dir.join("kafka.yaml"), secure_config("PLAIN"))?;
    eventually(TIMEOUT, async || {
        ensure!(
            tricord.log().matches("starting the Kafka consumer").count() >= 3,
            "the file was not reloaded"
        );
        Ok(())
    })
    .await?;
    kafka.send("lines", 1, now_ms(), numbered_lines(10..20)).await?;
    wait_for_lines(&client, LINES_QUERY, 20).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn rewinding_the_offsets_duplicates_no_lines() -> Result<()> {
    let broker = KafkaBroker::start().await?;
    let kafka = KafkaClient::new(&broker.address, "zstd")?;

    // The topic does not exist yet. Each round of lines is a separate batch, and the replay combines them.
    let config = "topics: [{name: lines, encoding: text}]";
    let mut tricord = start_consumer(&broker.address, broker.dir.path(), config).await?;
    for round in 0..3 {
        kafka.send("lines", 0, now_ms(), numbered_lines(round * 100..(round + 1) * 100)).await?;
        wait_for_lines(&tricord.client(), LINES_QUERY, (round + 1) * 100).await?;
    }
    wait_for_metric(&tricord.client(), "errors_total", |count| count == 0.0).await?;

    tricord.terminate().await?;
    kafka.rewind("lines")?;
    tricord.restart().await?;
    wait_for_metric(&tricord.client(), r#"messages_total{topic="lines"}"#, |count| count == 300.0).await?;
    ensure!(count_lines(&tricord.client(), LINES_QUERY).await? == 300);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn recreated_topic_is_consumed_from_its_start() -> Result<()> {
    let broker = KafkaBroker::start().await?;
    let connect = || KafkaClient::new(&broker.address, "none");
    connect()?.send("lines", 0, now_ms(), numbered_lines(0..100)).await?;

    let mut tricord =
        start_consumer(&broker.address, broker.dir.path(), "topics: [{name: lines, encoding: text}]").await?;
    wait_for_lines(&tricord.client(), LINES_QUERY, 100).await?;

    // The new topic has more messages than the previous one, then as many, and then fewer.
    for lines in [100..250, 250..400, 400..410] {
        let kafka = connect()?;
        tricord.process().pause()?;
        kafka.delete_topic("lines").await?;
        kafka.send("lines", 0, now_ms(), numbered_lines(lines.clone())).await?;
        tricord.process().resume()?;

        wait_for_lines(&tricord.client(), LINES_QUERY, lines.end).await?;
    }
    Ok(())
}
