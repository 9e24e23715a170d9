//! Tests that different OTLP inputs get their own series or a rejection, and which clusters derive `instance`.

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually, otlp_attributes};

use crate::BINARY;
use crate::backup::{backup, restore};
use crate::storage::released::{archive_path, start_from_archive};

/// The data format of release 0.2.0, the last one whose new clusters do not derive `instance`.
const LAST_FORMAT_WITHOUT_DERIVATION: u32 = 8;

/// The parts of an input in which generated senders differ. Only the first becomes a label.
const DIFFERENCES: [&str; 8] = [
    "service.instance.id",
    "faas.instance",
    "service.version",
    "worker",
    "scope",
    "scope version",
    "name",
    "unit",
];

/// Sends a request, and returns the number of rejected data points.
async fn export(client: &TestClient, request: &Value) -> Result<usize> {
    let response =
        eventually(START_TIMEOUT, || async { client.post_json("/v1/metrics", request).await?.success() })
            .await?;
    Ok(response.json()?["partialSuccess"]["rejectedDataPoints"].as_str().unwrap_or("0").parse()?)
}

/// Sends a new metric from two alternating pods. Returns the number of its series and of rejected points.
async fn count_series(server: &SingleProcess, metric: &str) -> Result<(f64, usize)> {
    let client = server.client();
    let mut rejected = 0;

    for (pod, age_ms) in [("a", 3_000), ("b", 2_000), ("a", 1_000)] {
        let attributes = otlp_attributes(&[("service.name", "cart"), ("k8s.pod.name", pod)]);
        let point = json!({"timeUnixNano": format!("{}000000", now_ms() - age_ms), "asDouble": 1});
        let scope = json!({"metrics": [{"name": metric, "gauge": {"dataPoints": [point]}}]});
        let request =
            json!({"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [scope]}]});
        rejected += export(&client, &request).await?;
    }

    Ok((client.value(&format!("count({metric})"), None).await?, rejected))
}

/// Returns a request with gauge points whose value is the number of their sender.
fn generate_request(rng: &mut StdRng, job: &str, difference: &str, sender: usize, times_ms: &[i64]) -> Value {
    let text = |part: &str| if part == difference { ["甲", "乙", "丙"][sender] } else { "同" };
    let mut attributes: Vec<_> = DIFFERENCES[..4].iter().map(|key| (*key, text(key))).collect();
    attributes.push(("service.name", job));
    attributes.shuffle(rng);

    let point = |t_ms: &i64| json!({"timeUnixNano": format!("{t_ms}000000"), "asInt": sender});
    let metric = json!({
        "name": format!("shop.{}", text("name")),
        "unit": format!("{{{}}}", text("unit")),
        "gauge": {"dataPoints": times_ms.iter().map(point).collect::<Value>()},
    });
    let scope =
        json!({"scope": {"name": text("scope"), "version": text("scope version")}, "metrics": [metric]});
    json!({"resourceMetrics": [{"resource": {"attributes": otlp_attributes(&attributes)}, "scopeMetrics": [scope]}]})
}

/// Three senders report six points each, at the same time or one after another, and their requests arrive in any order.
async fn check_generated_senders(client: &TestClient, seed: usize) -> Result<()> {
    let rng = &mut StdRng::seed_from_u64(seed as u64);
    let job = format!("seed-{seed}");
    let difference = DIFFERENCES[seed % DIFFERENCES.len()];
    let is_concurrent = seed >= DIFFERENCES.len();
    let start_ms = now_ms() - 300_000;

    let mut requests = Vec::new();
    for sender in 0..3 {
        let offset_ms =
            if is_concurrent { rng.random_range(0..3_i64) * 5_000 } else { sender as i64 * 90_000 };
        let times_ms: Vec<i64> = (0..6).map(|step| start_ms + offset_ms + step * 15_000).collect();
        for chunk in times_ms.chunks(rng.random_range(2..=6)) {
            requests.push(generate_request(rng, &job, difference, sender, chunk));
        }
    }
    requests.shuffle(rng);

    let mut rejected = 0;
    for request in &requests {
        rejected += export(client, request).await?;
    }
    let has_instances = difference == DIFFERENCES[0];
    assert_eq!(rejected > 0, is_concurrent && !has_instances, "{job}");

    let data = client.api("/api/v1/query", &[("query", &format!("shop{{job={job:?}}}[1h]"))]).await?;
    let all_series = data["result"].as_array().context("no result")?;
    assert_eq!(all_series.len(), if has_instances { 3 } else { 1 }, "{job}");

    let mut stored = 0;
    for series in all_series {
        assert_eq!(series["metric"].as_object().context("no labels")?.len(), 3, "{series}");
        let samples = series["values"].as_array().context("no samples")?;
        stored += samples.len();

        let mut senders: Vec<_> = samples.iter().map(|sample| &sample[1]).collect();
        senders.dedup();
        let has_recurred = |index: usize| senders[..index].contains(&senders[index]);
        assert!(!(0..senders.len()).any(has_recurred), "senders alternate in {series}");
    }
    assert_eq!(stored + rejected, 18, "{job}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn different_inputs_never_alternate_in_a_series_or_vanish_silently() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    for seed in 0..4 * DIFFERENCES.len() {
        check_generated_senders(&server.client(), seed).await?;
    }
    Ok(())
}

async fn restore_copy(source: &SingleProcess, flags: &[String]) -> Result<SingleProcess> {
    let location = source.dir().join("backup");
    backup(source.rpc(), &location, &[]).await?;

    let target = SingleProcess::builder(BINARY).flags(flags).start().await?;
    restore(target.rpc(), &location).await?;
    Ok(target)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_and_its_restore_separate_the_pods() -> Result<()> {
    let mut server = SingleProcess::start(BINARY).await?;
    assert_eq!(count_series(&server, "created").await?, (2.0, 0));

    server.kill().await?;
    server.restart().await?;
    assert_eq!(count_series(&server, "restarted").await?, (2.0, 0));
    assert_eq!(count_series(&restore_copy(&server, &[]).await?, "restored").await?, (2.0, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_cluster_and_its_restore_keep_their_labels_and_reject_collisions() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("tricord.yaml");
    let archive = archive_path(LAST_FORMAT_WITHOUT_DERIVATION);
    let (mut server, _) = start_from_archive(&archive, &config).await?;

    assert_eq!(count_series(&server, "upgraded").await?, (1.0, 1));

    let restored = restore_copy(&server, &[format!("--config={}", config.display())]).await?;
    assert_eq!(count_series(&restored, "restored").await?, (1.0, 1));

    server.kill().await?;
    server.restart_with(&["--ingester-otlp-derive-instance=always"]).await?;
    assert_eq!(count_series(&server, "opted_in").await?, (2.0, 0));
    Ok(())
}
