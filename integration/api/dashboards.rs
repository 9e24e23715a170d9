//! Tests the storage of dashboards and saved views: conflicts, versions, tenants, files, kills and restores.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::backup::{backup, restore};

const SHOP: &str = "/grafana/api/dashboards/uid/shop";

async fn save(client: &TestClient, request: Value) -> Result<u16> {
    Ok(client.request("POST", "/grafana/api/dashboards/db", request.to_string()).await?.status)
}

async fn list_titles(client: &TestClient, params: &[(&str, &str)]) -> Result<Vec<Value>> {
    let hits = client.get_json("/grafana/api/search", params).await?;
    Ok(hits.as_array().into_iter().flatten().map(|hit| hit["title"].clone()).collect())
}

fn shop(title: &str, version: u64) -> Value {
    json!({"uid": "shop", "title": title, "version": version, "panels": [{"type": "future", "unknown": [1, null]}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_versioned_and_survive_a_kill_and_a_restore() -> Result<()> {
    let mut server = SingleProcess::builder(BINARY).start().await?;
    let client = server.client();

    let create = || async {
        ensure!(
            save(&client, json!({"dashboard": shop("First", 7)})).await? == 200,
            "the store is not ready"
        );
        Ok(())
    };
    eventually(START_TIMEOUT, create).await?;
    assert_eq!(save(&client, json!({"dashboard": shop("Second", 1)})).await?, 200);
    assert_eq!(save(&client, json!({"dashboard": shop("Lost", 1)})).await?, 412);
    assert_eq!(save(&client, json!({"dashboard": shop("Third", 1), "overwrite": true})).await?, 200);
    assert_eq!(save(&client, shop("No envelope", 3)).await?, 400);

    let view = r#"{"screen": "logs", "query": "q=timeout"}"#;
    client.request("PUT", "/api/v1/views/Slow%20orders", view).await?.success()?;
    let other = server.client().with_tenant("other");
    assert_eq!(other.get(SHOP, &[]).await?.status, 404);
    assert_eq!(other.get_json("/api/v1/views", &[]).await?["data"]["views"], json!([]));

    server.kill().await?;
    server.restart().await?;
    eventually(START_TIMEOUT, || client.get_json(SHOP, &[])).await?;

    eventually(START_TIMEOUT, || client.import("orders 1\n")).await?;
    let location = server.dir().join("backup");
    backup(server.rpc(), &location, &[]).await?;
    let target = SingleProcess::builder(BINARY).start().await?;
    restore(target.rpc(), &location).await?;

    let client = target.client();
    let mut stored = client.get_json(SHOP, &[]).await?["dashboard"].take();
    ensure!(stored.as_object_mut().and_then(|fields| fields.remove("id")).is_some());
    assert_eq!(stored, shop("Third", 3));
    assert_eq!(client.get_json("/api/v1/views", &[]).await?["data"]["views"][0]["name"], "Slow orders");

    client.request("DELETE", SHOP, "").await?.success()?;
    assert_eq!(client.get(SHOP, &[]).await?.status, 404);
    assert_eq!(list_titles(&client, &[("deleted", "true")]).await?, ["Third"]);

    let first = client.get_json(&format!("{SHOP}/versions/1"), &[]).await?["data"].take();
    assert_eq!(save(&client, json!({"dashboard": first})).await?, 200);
    assert_eq!(list_titles(&client, &[]).await?, ["First"]);
    ensure!(list_titles(&client, &[("limit", "1"), ("page", "2")]).await?.is_empty());
    assert_eq!(client.get_json(&format!("{SHOP}/versions"), &[]).await?["versions"][0]["version"], 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_directory_are_read_only_dashboards() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text);
    for name in ["team", "..data"] {
        std::fs::create_dir(dir.path().join(name))?;
    }
    write("team/shop.json", &format!("\u{feff}{}", shop("Shop", 1)))?;
    write("..data/hidden.json", r#"{"title": "Hidden"}"#)?;
    write("invalid.json", "{")?;

    let flag = format!("--dashboards=shop@{}", dir.path().display());
    let server = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let client = server.client().with_tenant("shop");
    assert_eq!(eventually(START_TIMEOUT, || list_titles(&client, &[])).await?, ["Shop"]);
    assert_eq!(client.get_json(SHOP, &[]).await?["meta"]["folderTitle"], "team");
    assert_eq!(save(&client, json!({"dashboard": shop("Changed", 1)})).await?, 400);
    assert_eq!(server.client().get(SHOP, &[]).await?.status, 404);

    std::fs::remove_file(dir.path().join("team/shop.json"))?;
    write("invalid.json", r#"{"title": "Repaired"}"#)?;
    let is_reloaded = || async {
        let titles = list_titles(&client, &[]).await?;
        ensure!(titles == ["Repaired"], "{titles:?}");
        Ok(())
    };
    eventually(START_TIMEOUT, is_reloaded).await
}
