//! Tests of per-tenant limits, which the metadata group stores. Ingesters keep enforcing them while the
//! metadata group is down.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a series with four labels, including its name.
async fn write_four_labels(client: &TestClient, serial: u32) -> Result<()> {
    client.import(&format!("limited{{a=\"1\",b=\"2\",c=\"3\"}} {serial}\n")).await
}

async fn ensure_label_limit_rejects(client: &TestClient) -> Result<()> {
    let error = write_four_labels(client, 1)
        .await
        .err()
        .context("a series with four labels was accepted")?
        .to_string();
    ensure!(error.contains("max_labels"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_limits_survive_metadata_outage() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let metadata = cluster.metadata_addresses();
    let limits_command = async |args: &[&str]| {
        run_tricord(&[&["cluster", "limits", "--metadata", &metadata][..], args].concat()).await
    };
    let (shop, other_tenant) =
        (cluster.ingester()?.with_tenant("shop"), cluster.ingester()?.with_tenant("other"));
    eventually(TIMEOUT, || write_four_labels(&shop, 0)).await?;
    ensure!(
        limits_command(&[]).await?.contains("no tenant has limit overrides"),
        "no tenant should have limits yet"
    );

    let output = limits_command(&["shop", "--max-labels", "3", "--rate", "500"]).await?;
    ensure!(output.contains("shop") && output.contains("500"), "{output}");
    eventually(TIMEOUT, || ensure_label_limit_rejects(&shop)).await?;
    write_four_labels(&other_tenant, 1).await.context("another tenant should keep the default limits")?;
    limits_command(&["shop", "--burst", "900"]).await?;
    let listing: serde_json::Value = serde_json::from_str(&limits_command(&["--json"]).await?)?;
    let expected = serde_json::json!({ "rate": 500, "burst": 900, "max_labels": 3 });
    ensure!(listing["tenants"]["shop"] == expected, "{listing}");
    for (invalid_args, expected_error) in [
        (&["a/b", "--rate", "1"][..], "a/b"),
        (&["tricord", "--rate", "1"], "self-monitoring tenant"),
        (&["shop", "--clear", "--rate", "7"], "omit --clear"),
    ] {
        let error =
            limits_command(invalid_args).await.err().context("invalid arguments were accepted")?.to_string();
        ensure!(error.contains(expected_error), "{error}");
    }

    // Kill and restart the entire metadata group. Ingesters keep their cached limits, and the group recovers
    // the stored ones.
    let members = ["metadata-1", "metadata-2", "metadata-3"];
    for member in members {
        cluster.kill(member).await?;
    }
    ensure_label_limit_rejects(&shop).await.context("while the metadata group is down")?;
    for member in members {
        cluster.respawn(member, &[], &[])?;
    }
    eventually(TIMEOUT, async || {
        let limits = limits_command(&["shop"]).await?;
        ensure!(limits.contains("900"), "{limits}");
        Ok(())
    })
    .await?;
    ensure_label_limit_rejects(&shop).await?;

    limits_command(&["shop", "--clear"]).await?;
    eventually(TIMEOUT, || write_four_labels(&shop, 2)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_is_shared_by_all_ingesters() -> Result<()> {
    let flags =
        ["--own-telemetry=false", "--ingester-limits-named-rate=1", "--ingester-limits-named-burst=1000"];
    let flags = flags.map(str::to_owned).to_vec();
    let cluster =
        LocalCluster::start(BINARY, &ClusterTopology { ingesters: 2, flags, ..ClusterTopology::default() })
            .await?;
    let client = |name: &str| -> Result<TestClient> {
        Ok(TestClient::new(&cluster.member(name)?.http).with_tenant("shop"))
    };
    let (first, second) = (client("ingester-1")?, client("ingester-2")?);
    eventually(TIMEOUT, || write_four_labels(&first, 0)).await?;
    eventually(TIMEOUT, || write_four_labels(&second, 1)).await?;
    let batch: String = (0..600).map(|n| format!("many{{n=\"{n}\"}} 1\n")).collect();
    first.import(&batch).await?;
    let error =
        second.import(&batch).await.err().context("the ingesters do not share the rate limit")?.to_string();
    ensure!(error.contains("tenant shop exceeded its rate limit of 1 samples"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn series_limit_rejects_only_new_series() -> Result<()> {
    let flags = vec!["--own-telemetry=false".to_owned()];
    let cluster =
        LocalCluster::start(BINARY, &ClusterTopology { flags, ..ClusterTopology::default() }).await?;
    let metadata = cluster.metadata_addresses();
    let tenant_command = async |args: &[&str]| {
        let args = [&["tenant"], args, &["--metadata", &metadata]].concat();
        run_tricord(&args).await
    };
    let (shop, other_tenant) =
        (cluster.ingester()?.with_tenant("shop"), cluster.ingester()?.with_tenant("other"));
    let series = |from: u32, to: u32, value: u32| -> String {
        (from..to).map(|n| format!("many{{job=\"a\",instance=\"{}\",n=\"{n}\"}} {value}\n", n % 7)).collect()
    };
    eventually(TIMEOUT, || async { shop.import(&series(0, 100, 1)).await }).await?;
    eventually(TIMEOUT, || async { tenant_command(&["limits", "shop", "--max-series", "120"]).await })
        .await?;

    // The ingester accepts series until it has learned the limit and the series counts of the shards, so each
    // attempt needs new series.
    let series_count = AtomicU32::new(300);
    let is_limited = async || {
        let body = series(0, series_count.fetch_add(200, Ordering::Relaxed), 2);
        let error = shop.import(&body).await.err().context("all new series were accepted")?.to_string();
        ensure!(error.contains("limit of 120 active series") && error.contains("--max-series"), "{error}");
        Ok(())
    };
    eventually(TIMEOUT, is_limited).await?;
    shop.import(&series(0, 100, 3)).await.context("existing series should still be accepted")?;
    other_tenant.import(&series(0, 300, 3)).await.context("another tenant should have no series limit")?;
    let proxy = cluster.proxy()?.with_tenant("shop");
    ensure!(proxy.value("max(many)", None).await? == 3.0, "samples of existing series were not written");

    let is_reported = async || {
        let listing: serde_json::Value = serde_json::from_str(&tenant_command(&["list", "--json"]).await?)?;
        let shop = listing["tenants"]
            .as_array()
            .and_then(|tenants| tenants.iter().find(|entry| entry["tenant"] == "shop"))
            .cloned();
        let shop = shop.context("tenant shop is not listed")?;
        ensure!(shop["limits"]["max_series"] == 120 && shop["series"].as_u64() >= Some(100), "{shop}");
        ensure!(
            shop["refused"]["series"].as_u64() > Some(0) && shop["items_per_s"].as_f64() > Some(0.0),
            "{shop}"
        );
        Ok(())
    };
    eventually(TIMEOUT, is_reported).await
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_mimir_overrides_and_enforces_query_limits() -> Result<()> {
    let tricord_process = tricord_testkit::SingleProcess::start(BINARY).await?;
    let (dir, rpc) = (tempfile::tempdir()?, format!("--rpc-listen={}", tricord_process.rpc()));
    let tenant_command = async |args: &[&str]| {
        let args = [&["tenant"], args, &[rpc.as_str()]].concat();
        run_tricord(&args).await
    };
    let file = dir.path().join("overrides.yaml");
    std::fs::write(
        &file,
        "overrides:\n  shop: {max_label_names_per_series: 3, ingestion_rate: 1e6, ruler_max_rule_groups: 2}\n",
    )?;
    let output = tenant_command(&["import", &file.to_string_lossy()]).await?;
    ensure!(output.contains("1 tenant"), "{output}");
    let exported = tenant_command(&["export"]).await?;
    ensure!(exported.contains("max_label_names_per_series: 3"), "{exported}");
    let shop = tricord_process.client().with_tenant("shop");
    eventually(TIMEOUT, || ensure_label_limit_rejects(&shop)).await?;

    let samples: String = (0..50).map(|n| format!("some{{n=\"{n}\"}} 1\n")).collect();
    shop.import(&samples).await?;
    ensure!(shop.value("count(some)", None).await? == 50.0, "the samples were not stored");
    eventually(TIMEOUT, || async { tenant_command(&["limits", "shop", "--max-query-samples", "20"]).await })
        .await?;
    let is_limited = async || {
        let error = shop
            .value("count(some)", None)
            .await
            .err()
            .context("the query limit was not enforced")?
            .to_string();
        ensure!(error.contains("too many samples") && error.contains("max-query-samples"), "{error}");
        Ok(())
    };
    eventually(TIMEOUT, is_limited).await
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_can_read_more_raw_samples_than_the_default_limit() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--proxy-max-samples=20"]).start().await?;
    let shop = server.client().with_tenant("shop");
    shop.import(&(0..50).map(|n| format!("some{{n=\"{n}\"}} 1\n")).collect::<String>()).await?;
    let read_raw_samples = async || shop.api("/api/v1/query", &[("query", "some[5m]")]).await;
    ensure!(read_raw_samples().await.is_err(), "the default limit was not enforced");

    run_tricord(&["tenant", "limits", "shop", "--max-query-samples", "100", "--metadata", server.rpc()])
        .await?;
    eventually(TIMEOUT, read_raw_samples).await?;
    Ok(())
}
