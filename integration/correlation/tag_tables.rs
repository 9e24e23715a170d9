//! The tag table API, and the durability of the archives that store the tables.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::backup::{backup, restore};

const TIMEOUT: Duration = Duration::from_secs(60);
const OWNERS: &str = "/api/v1/tags/owners";
/// A file as Excel saves it in a German locale, with a title and a totals row.
const SPREADSHEET: &str = "\u{feff}Service owners;;;\r\n;;;\r\nService;Team;Valid From;Valid To\r\n\
    cart;shop;;01.11.2026\r\ncart;payments;01.11.2026;\r\nweb;=front;;\r\nTotal;3;;\r\n";
const EXPORTED: &str = r#""service","team","valid_from","valid_to"
"cart","shop","","2026-11-01T00:00:00Z"
"cart","payments","2026-11-01T00:00:00Z",""
"web","'=front","",""
"#;

async fn put(client: &TestClient, path: &str, file: &str) -> Result<Value> {
    client.request("PUT", path, file).await?.success()?.json()
}

async fn check_rejected(client: &TestClient, path: &str, file: &str, expected: &str) -> Result<()> {
    let response = client.request("PUT", path, file).await?;
    ensure!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    Ok(())
}

/// Checks that the table `owners` has the content of [`SPREADSHEET`].
async fn check_owners(client: &TestClient) -> Result<()> {
    let exported = client.get(OWNERS, &[("format", "csv")]).await?.success()?.text();
    ensure!(exported == EXPORTED, "{exported}");
    Ok(())
}

async fn list_tables(client: &TestClient) -> Result<Value> {
    Ok(client.get_json("/api/v1/tags", &[]).await?["data"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_validated_exported_and_isolated() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, other) = (tricord.client(), tricord.client().with_tenant("other"));
    let response = put(&client, OWNERS, SPREADSHEET).await?;
    let summary = json!({ "name": "owners", "key": ["service"], "tags": ["tag_team"], "row_count": 3 });
    ensure!(response["data"] == summary, "{response}");
    ensure!(response["warnings"].to_string().contains("line 7: skipped as a totals row"), "{response}");
    ensure!(list_tables(&client).await? == json!([summary]));
    check_owners(&client).await?;

    // A rejected upload leaves the table unchanged.
    let dated = "service,tier,valid_from\ncart,1,01/02/2026\n";
    check_rejected(&client, OWNERS, dated, "date_order").await?;
    check_rejected(&client, OWNERS, "service,team\ncart,a\ncart,b\n", "overlapping").await?;
    check_rejected(&client, "/api/v1/tags/teams", "pod,team\na,b\n", "already defined").await?;
    check_rejected(&client, "/api/v1/tags/a-b", dated, "invalid table name").await?;
    check_rejected(&tricord.client().with_tenant("default|other"), OWNERS, SPREADSHEET, "single tenant")
        .await?;
    check_owners(&client).await?;
    put(&client, "/api/v1/tags/tiers?date_order=dmy&timezone=Europe/Berlin", dated).await?;
    let tiers = client.get_json("/api/v1/tags/tiers", &[]).await?;
    ensure!(tiers["data"]["rows"][0]["valid_from"] == "2026-01-31T23:00:00Z", "{tiers}");

    // Another tenant does not see the tables, and both exports reproduce one.
    ensure!(list_tables(&other).await? == json!([]) && other.get(OWNERS, &[]).await?.status == 404);
    for file in [EXPORTED.to_owned(), client.get(OWNERS, &[]).await?.success()?.text()] {
        put(&other, OWNERS, &file).await?;
        check_owners(&other).await?;
        other.request("DELETE", OWNERS, "").await?.success()?;
        ensure!(other.request("DELETE", OWNERS, "").await?.status == 404);
    }
    check_owners(&client).await?;

    // The archive can be neither read nor written through a header.
    let archive = tricord.client().with_tenant("default/documents");
    ensure!(archive.get("/loki/api/v1/labels", &[]).await?.status == 400);
    ensure!(archive.import("up 1\n").await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_outlive_retention_and_old_versions_are_deleted() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags(["--retention=1h"]).start().await?;
    let client = tricord.client();
    for version in 0..20 {
        put(&client, OWNERS, &format!("service,team\ncart,team{version}\n")).await?;
    }
    put(&client, OWNERS, SPREADSHEET).await?;
    put(&client, "/api/v1/tags/tiers", "service,tier\ncart,1\n").await?;

    // The first restart replays the WAL.
    tricord.kill().await?;
    tricord.restart().await?;
    eventually(TIMEOUT, || check_owners(&client)).await?;
    client.flush().await?;
    let versions = client.sum_metric("tricord_querier_class_log_records").await?;
    ensure!((2.0..=9.0).contains(&versions), "{versions} versions are on disk");

    // The second restart reads the flushed records, whose timestamps are far older than the retention period.
    client.request("DELETE", "/api/v1/tags/tiers", "").await?.success()?;
    tricord.kill().await?;
    tricord.restart().await?;
    eventually(TIMEOUT, || check_owners(&client)).await?;
    ensure!(client.get("/api/v1/tags/tiers", &[]).await?.status == 404);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_shared_by_proxies_and_survive_failover() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, proxies: 2, shards: 4, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (first, second) = (cluster.proxy()?, TestClient::new(&cluster.member("proxy-2")?.http));
    eventually(TIMEOUT, || put(&first, OWNERS, "service,team\ncart,old\n")).await?;
    // The second proxy caches the old version.
    eventually(TIMEOUT, || async { second.get(OWNERS, &[]).await?.success() }).await?;
    put(&first, OWNERS, SPREADSHEET).await?;
    check_owners(&second).await?;

    // One of the nodes is the primary of the shard with the tables.
    for node in ["querier-1", "querier-2", "querier-3"] {
        cluster.kill(node).await?;
        eventually(TIMEOUT, || check_owners(&first)).await?;
        eventually(TIMEOUT, || put(&second, OWNERS, EXPORTED)).await?;
        cluster.restart(node).await?;
    }
    eventually(TIMEOUT, || async { second.request("DELETE", OWNERS, "").await?.success() }).await?;
    ensure!(list_tables(&first).await? == json!([]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_restores_flushed_and_unflushed_tables() -> Result<()> {
    let (original, dir) = (SingleProcess::start(BINARY).await?, tempfile::tempdir()?);
    let location = dir.path().join("backup");
    put(&original.client(), OWNERS, SPREADSHEET).await?;
    original.client().flush().await?;
    put(&original.client().with_tenant("other"), OWNERS, EXPORTED).await?;
    backup(original.rpc(), &location, &[]).await?;

    for shards in ["--shards=64", "--shards=5"] {
        let restored = SingleProcess::builder(BINARY).flags([shards]).start().await?;
        restore(restored.rpc(), &location).await?;
        for client in [restored.client(), restored.client().with_tenant("other")] {
            eventually(TIMEOUT, || check_owners(&client)).await?;
        }
    }
    Ok(())
}
