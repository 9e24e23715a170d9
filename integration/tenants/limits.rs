//! Tests of per-tenant limits, which the metadata group stores. Ingesters keep enforcing them while the
//! metadata group is down.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use crate::faults::tricord;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Writes a series with four labels, including its name.
async fn write(client: &Client, serial: u32) -> Result<()> {
    client.import(&format!("limited{{a=\"1\",b=\"2\",c=\"3\"}} {serial}\n")).await
}

async fn refused(client: &Client) -> Result<()> {
    let error = write(client, 1).await.err().context("four labels are taken")?.to_string();
    ensure!(error.contains("max_labels"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_limits_are_kept_by_metadata() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let metadata = cluster.metadata_addresses();
    let limits = async |args: &[&str]| {
        tricord(&[&["cluster", "limits", "--metadata", &metadata][..], args].concat()).await
    };
    let (shop, other) = (cluster.ingester()?.tenant("shop"), cluster.ingester()?.tenant("other"));
    eventually(LIMIT, || write(&shop, 0)).await?;
    ensure!(limits(&[]).await?.contains("no tenant has limits of its own"), "nothing is said yet");

    let said = limits(&["shop", "--max-labels", "3", "--rate", "500"]).await?;
    ensure!(said.contains("shop") && said.contains("500"), "{said}");
    eventually(LIMIT, || refused(&shop)).await?;
    write(&other, 1).await.context("another tenant is as the settings say")?;
    limits(&["shop", "--burst", "900"]).await?;
    let all: serde_json::Value = serde_json::from_str(&limits(&["--json"]).await?)?;
    let expected = serde_json::json!({ "rate": 500, "burst": 900, "max_labels": 3 });
    ensure!(all["tenants"]["shop"] == expected, "{all}");
    for (wrong, text) in [
        (&["a/b", "--rate", "1"][..], "a/b"),
        (&["tricord", "--rate", "1"], "own tenant"),
        (&["shop", "--clear", "--rate", "7"], "leave --clear out"),
    ] {
        let error = limits(wrong).await.err().context("it cannot be")?.to_string();
        ensure!(error.contains(text), "{error}");
    }

    // Kill and restart the entire metadata group. Ingesters keep their cached limits, and the group recovers
    // the stored ones.
    let members = ["metadata-1", "metadata-2", "metadata-3"];
    for member in members {
        cluster.kill(member).await?;
    }
    refused(&shop).await.context("metadata is away")?;
    for member in members {
        cluster.start_again(member, &[], &[])?;
    }
    eventually(LIMIT, async || {
        let limits = limits(&["shop"]).await?;
        ensure!(limits.contains("900"), "{limits}");
        Ok(())
    })
    .await?;
    refused(&shop).await?;

    limits(&["shop", "--clear"]).await?;
    eventually(LIMIT, || write(&shop, 2)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_rate_is_that_of_all_ingesters_together() -> Result<()> {
    let flags =
        ["--own-telemetry=false", "--ingester-limits-named-rate=1", "--ingester-limits-named-burst=1000"];
    let flags = flags.map(str::to_owned).to_vec();
    let cluster = LocalCluster::start(BINARY, &Shape { ingesters: 2, flags, ..Shape::default() }).await?;
    let client =
        |name: &str| -> Result<Client> { Ok(Client::new(&cluster.member(name)?.http).tenant("shop")) };
    let (first, second) = (client("ingester-1")?, client("ingester-2")?);
    eventually(LIMIT, || write(&first, 0)).await?;
    eventually(LIMIT, || write(&second, 1)).await?;
    let many: String = (0..600).map(|n| format!("many{{n=\"{n}\"}} 1\n")).collect();
    first.import(&many).await?;
    let error = second.import(&many).await.err().context("each ingester counts for itself")?.to_string();
    ensure!(error.contains("tenant shop sends more than 1 samples"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn known_series_go_on_when_new_ones_are_too_many() -> Result<()> {
    let flags = vec!["--own-telemetry=false".to_owned()];
    let cluster = LocalCluster::start(BINARY, &Shape { flags, ..Shape::default() }).await?;
    let metadata = cluster.metadata_addresses();
    let tenant = async |args: &[&str]| {
        let args = [&["tenant"], args, &["--metadata", &metadata]].concat();
        tricord(&args).await
    };
    let (shop, other) = (cluster.ingester()?.tenant("shop"), cluster.ingester()?.tenant("other"));
    let series = |from: u32, to: u32, value: u32| -> String {
        (from..to).map(|n| format!("many{{job=\"a\",instance=\"{}\",n=\"{n}\"}} {value}\n", n % 7)).collect()
    };
    eventually(LIMIT, || async { shop.import(&series(0, 100, 1)).await }).await?;
    eventually(LIMIT, || async { tenant(&["limits", "shop", "--max-series", "120"]).await }).await?;
    // The ingester learns the series counts of the shards from its first write responses.
    let is_full = async || {
        let error = shop.import(&series(0, 300, 2)).await.err().context("it takes them all")?.to_string();
        ensure!(error.contains("limit of 120 series in use") && error.contains("--max-series"), "{error}");
        Ok(())
    };
    eventually(LIMIT, is_full).await?;
    shop.import(&series(0, 100, 3)).await.context("known series go on")?;
    other.import(&series(0, 300, 3)).await.context("another tenant has no limit")?;
    let proxy = cluster.proxy()?.tenant("shop");
    ensure!(proxy.value("max(many)", None).await? == 3.0, "what is known was not written");

    let is_told = async || {
        let told: serde_json::Value = serde_json::from_str(&tenant(&["list", "--json"]).await?)?;
        let shop =
            told["tenants"].as_array().and_then(|all| all.iter().find(|of| of["tenant"] == "shop")).cloned();
        let shop = shop.context("no shop")?;
        ensure!(shop["limits"]["max_series"] == 120 && shop["series"].as_u64() >= Some(100), "{shop}");
        ensure!(
            shop["refused"]["series"].as_u64() > Some(0) && shop["items_per_s"].as_f64() > Some(0.0),
            "{shop}"
        );
        Ok(())
    };
    eventually(LIMIT, is_told).await
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_come_from_mimir_and_hold_for_queries() -> Result<()> {
    let tricord_process = tricord_testkit::Single::start(BINARY).await?;
    let (dir, rpc) = (tempfile::tempdir()?, format!("--rpc-listen={}", tricord_process.rpc()));
    let tenant = async |args: &[&str]| {
        let args = [&["tenant"], args, &[rpc.as_str()]].concat();
        tricord(&args).await
    };
    let file = dir.path().join("overrides.yaml");
    std::fs::write(
        &file,
        "overrides:\n  shop: {max_label_names_per_series: 3, ingestion_rate: 1e6, ruler_max_rule_groups: 2}\n",
    )?;
    let said = tenant(&["import", &file.to_string_lossy()]).await?;
    ensure!(said.contains("1 tenant"), "{said}");
    let exported = tenant(&["export"]).await?;
    ensure!(exported.contains("max_label_names_per_series: 3"), "{exported}");
    let shop = tricord_process.client().tenant("shop");
    eventually(LIMIT, || refused(&shop)).await?;

    let samples: String = (0..50).map(|n| format!("some{{n=\"{n}\"}} 1\n")).collect();
    shop.import(&samples).await?;
    ensure!(shop.value("count(some)", None).await? == 50.0, "it is not there");
    eventually(LIMIT, || async { tenant(&["limits", "shop", "--max-query-samples", "20"]).await }).await?;
    let is_bounded = async || {
        let error = shop.value("count(some)", None).await.err().context("it reads them all")?.to_string();
        ensure!(error.contains("too many samples") && error.contains("max-query-samples"), "{error}");
        Ok(())
    };
    eventually(LIMIT, is_bounded).await
}
