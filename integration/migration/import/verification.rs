//! An import stores what it reports, or fails: with HA pairs, write relabeling, lost writes and old checkpoints.

use std::path::Path;

use anyhow::{Result, ensure};
use axum::http::StatusCode;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::{RemoteSeries, SingleProcess, free_ports};

use super::{check_import, read, run};
use crate::BINARY;
use crate::faults::oracle::now_ms;

/// Returns a line of an export, with a sample every 10 ms.
fn export_line(metric: &Value, start_ms: i64, values: &[Option<u8>]) -> String {
    let timestamps: Vec<i64> = (0..values.len() as i64).map(|index| start_ms + 10 * index).collect();
    format!("{}\n", json!({"metric": metric, "values": values, "timestamps": timestamps}))
}

#[tokio::test]
async fn import_proves_what_it_stored() -> Result<()> {
    let temp = TempDir::new()?;
    let flags = ["--ingester-ha-replica-label=__replica__", "--proxy-enable-admin-api=true"];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;

    check_standby(&server, temp.path()).await?;
    check_read_back(&server, temp.path()).await?;
    check_resume(&mut server, temp.path()).await
}

async fn check_standby(server: &SingleProcess, dir: &Path) -> Result<()> {
    let start_ms = now_ms() - 60_000;
    let elected = RemoteSeries::new("up", &[("cluster", "eu"), ("__replica__", "a")]);
    let elected = elected.with_sample(start_ms - 10, 1.0).with_sample(start_ms + 20, 1.0);
    server.client().with_tenant("pair").remote_write(&[elected]).await?;

    let line = |replica: &str| {
        let metric = json!({"__name__": "up", "cluster": "eu", "__replica__": replica});
        export_line(&metric, start_ms, &[Some(1), None])
    };
    std::fs::write(dir.join("standby"), line("b"))?;
    check_import(server, dir, "victoriametrics standby --tenant pair", true, "2 samples checked, 2 found")
        .await?;
    let series = read(server, "pair", "up").await?;
    ensure!(series.len() == 1 && series[0].floats.len() == 4, "{series:?}");
    ensure!(tricord_model::is_stale(series[0].floats[2].1), "{series:?}");

    std::fs::write(dir.join("both"), line("a") + &line("b"))?;
    check_import(server, dir, "victoriametrics both --tenant pair", false, r#"'{__replica__!="b"}'"#).await
}

async fn check_read_back(server: &SingleProcess, dir: &Path) -> Result<()> {
    let line =
        |name: &str| export_line(&json!({"__name__": name, "build": "1"}), now_ms() - 1000, &[Some(1)]);
    std::fs::write(dir.join("export"), line("ovens") + &line("go_threads"))?;

    let rules =
        "[{source_labels: [__name__], regex: go_.*, action: drop}, {regex: build, action: labeldrop}]";
    server
        .client()
        .with_tenant("rules")
        .request("PUT", "/api/v1/write_relabel_configs", rules)
        .await?
        .success()?;
    // Ingesters learn of new rules with a delay, and a series that was written without them counts as found.
    let summary = "1 found, 1 dropped by write relabeling";
    check_import(server, dir, "victoriametrics export --tenant rules", true, summary).await?;

    check_import(server, dir, "victoriametrics export --match stoves", true, "--match 'stoves'").await?;

    // This server acknowledges writes and discards them.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let sink = listener.local_addr()?.to_string();
    let args = format!("victoriametrics export --tenant lost --write-url {sink}");
    let discard = axum::routing::post(async |_: axum::body::Bytes| StatusCode::NO_CONTENT);
    let router = axum::Router::new().route("/api/v1/write", discard);
    let task = tokio::spawn(async move { axum::serve(listener, router).await });
    check_import(server, dir, &args, false, "imported samples are missing").await?;

    let [closed_port] = free_ports::<1>()?;
    for urls in [sink, format!("127.0.0.1:{closed_port} --write-url {}", server.http())] {
        let (is_success, output) =
            run(BINARY, &format!("import victoriametrics export --url {urls}"), dir).await?;
        ensure!(!is_success && output.contains("cannot be read back"), "{urls}: {output}");
    }
    task.abort();
    Ok(())
}

async fn check_resume(server: &mut SingleProcess, dir: &Path) -> Result<()> {
    // The first line fills a request, and the import fails after the server has acknowledged it.
    let start_ms = now_ms() - 3 * 86_400_000;
    let line = export_line(&json!({"__name__": "ovens"}), start_ms, &vec![Some(4); 100_000]);
    std::fs::write(dir.join("broken"), line + "{")?;
    let args = "victoriametrics broken --tenant shop --checkpoint checkpoint";
    check_import(server, dir, args, false, "100000 samples imported").await?;

    let mut checkpoint: Value = serde_json::from_slice(&std::fs::read(dir.join("checkpoint"))?)?;
    let hash = checkpoint["state"]["cluster_hash"].as_u64();
    checkpoint["state"]["cluster_hash"] = json!(hash.map(|hash| hash ^ 1));
    std::fs::write(dir.join("checkpoint"), checkpoint.to_string())?;
    check_import(server, dir, args, false, "belongs to another cluster").await?;

    checkpoint["state"]["cluster_hash"] = json!(hash);
    checkpoint["state"]["probes"] = json!({});
    std::fs::write(dir.join("checkpoint"), checkpoint.to_string())?;
    check_import(server, dir, args, false, "none of its samples can be read back").await?;

    let shop = server.client().with_tenant("shop");
    shop.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "ovens")]).await?.success()?;
    check_import(server, dir, args, false, "imported samples are missing").await?;

    // Samples that downsampling has removed are no reason to start over.
    server.terminate().await?;
    server.restart_with(&["--downsampling=[{selector: ovens, after: 1d, interval: 5m}]"]).await?;
    check_import(server, dir, args, false, "resuming from the checkpoint").await?;
    let series = read(server, "shop", "ovens").await?;
    ensure!(series.len() == 1 && series[0].floats.len() < 100, "the series is not downsampled");
    Ok(())
}
