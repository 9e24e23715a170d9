//! Tests which clusters derive `instance` for a service without `service.instance.id`.

use anyhow::Result;
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::{START_TIMEOUT, SingleProcess, eventually, otlp_attributes};

use crate::BINARY;
use crate::backup::{backup, restore};
use crate::security::exposure::wait_for_text;
use crate::storage::released::{archive_path, start_from_archive};

/// The data format of release 0.2.0, the last one whose new clusters do not derive `instance`.
const LAST_FORMAT_WITHOUT_DERIVATION: u32 = 8;

/// Sends a new metric from two alternating pods, and returns the number of its series.
async fn count_series(server: &SingleProcess, metric: &str) -> Result<f64> {
    let client = server.client();

    for (pod, age_ms) in [("a", 3_000), ("b", 2_000), ("a", 1_000)] {
        let attributes = otlp_attributes(&[("service.name", "cart"), ("k8s.pod.name", pod)]);
        let point = json!({"timeUnixNano": format!("{}000000", now_ms() - age_ms), "asDouble": 1});
        let scope = json!({"metrics": [{"name": metric, "gauge": {"dataPoints": [point]}}]});
        let request =
            json!({"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [scope]}]});
        eventually(START_TIMEOUT, || async { client.post_json("/v1/metrics", &request).await?.success() })
            .await?;
    }

    client.value(&format!("count({metric})"), None).await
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
    assert_eq!(count_series(&server, "created").await?, 2.0);

    server.kill().await?;
    server.restart().await?;
    assert_eq!(count_series(&server, "restarted").await?, 2.0);
    assert_eq!(count_series(&restore_copy(&server, &[]).await?, "restored").await?, 2.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_cluster_and_its_restore_keep_their_labels_until_the_operator_opts_in() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("tricord.yaml");
    let archive = archive_path(LAST_FORMAT_WITHOUT_DERIVATION);
    let (mut server, _) = start_from_archive(&archive, &config).await?;

    assert_eq!(count_series(&server, "upgraded").await?, 1.0);
    wait_for_text(&server.client(), "/api/v1/status/cluster", "write to the same metric series").await?;

    let restored = restore_copy(&server, &[format!("--config={}", config.display())]).await?;
    assert_eq!(count_series(&restored, "restored").await?, 1.0);

    server.kill().await?;
    server.restart_with(&["--ingester-otlp-derive-instance=always"]).await?;
    assert_eq!(count_series(&server, "opted_in").await?, 2.0);
    Ok(())
}
