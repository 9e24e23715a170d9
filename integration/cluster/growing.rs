//! Grows a single process into a cluster under load, with the commands in `docs/operate/growing.md`.
//!
//! `growing/release-5cf9484.tar.gz` has a data directory and cold objects that release 5cf9484 left after a
//! kill. Its `responses.json` lists requests with the results of that release.

mod guide;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;
use tricord_testkit::{TestClient, eventually};

use self::guide::GuideMachines;
use crate::faults::oracle::{OracleWriter, write_probe};
use crate::faults::{check_healthy, cluster_status};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A request, and what the release returned for it.
#[derive(Deserialize)]
struct RecordedResponse {
    tenant: String,
    path: String,
    parameters: BTreeMap<String, String>,
    /// The series or streams of a query, in any order.
    result: Option<Vec<Value>>,
    /// Substrings of the response of another request.
    contains: Vec<String>,
}

impl RecordedResponse {
    async fn check(&self, client: &TestClient) -> Result<()> {
        let parameters: Vec<_> =
            self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let client = client.clone().with_tenant(&self.tenant);
        let response = client.get(&self.path, &parameters).await?.success()?;

        let text = response.text();
        ensure!(self.contains.iter().all(|expected| text.contains(expected.as_str())), "{text}");
        if let Some(expected) = &self.result {
            let body = response.json()?;
            let found = body["data"]["result"].as_array().context("no result")?;
            let is_equal = found.len() == expected.len() && expected.iter().all(|item| found.contains(item));
            ensure!(is_equal, "{text}");
        }
        Ok(())
    }
}

/// Starts writing samples, log lines and spans to `tenant`.
async fn start_load(client: TestClient, tenant: &str) -> Result<OracleWriter> {
    OracleWriter::with_rates(client.with_tenant(tenant), 200.0, 20.0, 20.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn released_data_and_live_writes_survive_the_loss_of_the_original_disk() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("integration/cluster/growing/release-5cf9484.tar.gz");
    ensure!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()).status()?.success());
    let recorded: Vec<RecordedResponse> =
        serde_json::from_slice(&std::fs::read(dir.path().join("responses.json"))?)?;

    let cold_storage = format!("--cold-storage={}", dir.path().join("cold").display());
    let mut machines = GuideMachines::new(&["--retention=0", "--cold-after=1000d", &cold_storage])?;
    std::fs::rename(dir.path().join("data"), machines.data_dir(1))?;

    machines.run_step(1).await?;
    let original_load = start_load(machines.client(1), "original").await?;
    machines.run_step(2).await?;
    let new_load = start_load(machines.client(2), "new").await?;
    machines.run_step(3).await?;
    let output = machines.run_step(4).await?;
    ensure!(output.contains("replicas is 3 and min_insync is 2"), "{output}");

    machines.destroy(1).await?;
    let original_writes = original_load.finish().await?;
    let client = machines.client(3);
    let probe_client = client.clone().with_tenant("probe");
    eventually(TIMEOUT, || write_probe(&probe_client)).await?;
    let new_writes = new_load.finish().await?;

    original_writes.check_stored_when_leased(&client.clone().with_tenant("original")).await?;
    new_writes.check_stored_when_leased(&client.clone().with_tenant("new")).await?;
    for response in &recorded {
        let result = eventually(TIMEOUT, || response.check(&client)).await;
        result.with_context(|| format!("{} {:?}", response.path, response.parameters))?;
    }

    let tokens = machines.run("tricord tenant tokens --metadata METADATA").await?;
    ensure!(tokens.contains("collector"), "{tokens}");
    Ok(())
}

/// The original process has no `--metadata`, and the others know only its address.
#[tokio::test(flavor = "multi_thread")]
async fn growth_survives_kills_and_the_original_process_can_be_retired() -> Result<()> {
    let mut machines = GuideMachines::new(&["--shards=4"])?;
    machines.metadata = machines.rpc(1).to_owned();
    let original =
        "tricord --data-dir /var/lib/tricord --http-listen 10.0.0.1:7300 --rpc-listen 10.0.0.1:7301";
    machines.run(original).await?;
    let original_load = start_load(machines.client(1), "original").await?;

    let set = "tricord cluster set --replicas 3 --min-insync 2 --no-wait --metadata METADATA";
    let error = machines.run(set).await.err().context("three replicas fit on one node")?;
    ensure!(format!("{error:#}").contains("start more data nodes"), "{error:#}");

    machines.run_step(2).await?;
    let init = "tricord cluster init --metadata 10.0.0.2:7301,10.0.0.3:7301";
    let error = machines.run(init).await.err().context("the new nodes created a second cluster")?;
    ensure!(format!("{error:#}").contains("already exists"), "{error:#}");
    machines.run_step(3).await?;

    // A new replica must keep up for a second before it is in sync, so the kills interrupt the change.
    machines.run(set).await?;
    machines.kill(3).await?;
    machines.kill(1).await?;
    let copy = machines.data_dir(1).with_extension("copy");
    ensure!(Command::new("cp").arg("-R").arg(machines.data_dir(1)).arg(&copy).status()?.success());
    machines.run(&format!("{original} --replicas 2")).await?;
    machines.restart(3).await?;
    machines.run_step(4).await?;
    let log = machines.log(1)?;
    ensure!(log.contains("tricord cluster set --replicas 2"), "{log}");

    let start_copy = format!(
        "tricord all --metadata METADATA --data-dir {} --http-listen 10.0.0.4:7300 --rpc-listen 10.0.0.4:7301 \
         --otlp-grpc-listen 127.0.0.1:0 --otlp-http-listen 127.0.0.1:0 --parent-pid {}",
        copy.display(),
        std::process::id()
    );
    let error = machines.run_command(&start_copy).await.err().context("the copy exited without an error")?;
    ensure!(format!("{error:#}").contains("not a copy"), "{error:#}");

    // The original process keeps serving after its member has been removed.
    machines.run_step(5).await?;
    let probe_client = machines.client(1).with_tenant("probe");
    eventually(TIMEOUT, || write_probe(&probe_client)).await?;
    let writes = original_load.finish().await?;
    machines.destroy(1).await?;

    machines.metadata = machines.rpc(2).to_owned();
    eventually(TIMEOUT, || async {
        machines.run_command("tricord cluster gone 1 --metadata METADATA").await
    })
    .await?;
    eventually(TIMEOUT, || check_healthy(&machines.metadata)).await?;

    machines
        .run("tricord cluster set --replicas 1 --min-insync 1 --allow-fewer-copies --metadata METADATA")
        .await?;
    let status = cluster_status(&machines.metadata).await?;
    ensure!(status["replicas"] == 1 && status["min_insync"] == 1, "{status}");
    eventually(TIMEOUT, || check_healthy(&machines.metadata)).await?;

    let client = machines.client(2).with_tenant("original");
    eventually(TIMEOUT, || writes.check_stored(&client)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_without_cold_storage_logs_why_it_gets_no_replica() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let cold_storage = format!("--cold-storage={}", cold.path().display());
    let mut machines = GuideMachines::new(&["--shards=1", "--retention=0", &cold_storage])?;
    let original =
        "tricord --data-dir /var/lib/tricord --http-listen 10.0.0.1:7300 --rpc-listen 10.0.0.1:7301";
    machines.run(original).await?;

    // A replica that catches up from the start of the WAL needs no cold storage.
    let client = machines.client(1);
    let first_segment = machines.data_dir(1).join("store/log/00000000000000000001.log");
    eventually(TIMEOUT, || client.import("old 1 1700000000000\n")).await?;
    eventually(TIMEOUT, || async {
        client.post_form("/api/v1/admin/merge", &[]).await?.success()?;
        ensure!(client.sum_metric("tricord_cold_objects").await? > 0.0, "no day has moved");
        ensure!(!first_segment.exists(), "the WAL is not trimmed");
        Ok(())
    })
    .await?;

    machines.flags.retain(|flag| *flag != cold_storage);
    machines.run(&format!("{} --metadata METADATA", original.replace("10.0.0.1", "10.0.0.2"))).await?;
    let set = "tricord cluster set --replicas 2 --no-wait --metadata METADATA";
    eventually(TIMEOUT, || machines.run_command(set)).await?;

    eventually(TIMEOUT, || async {
        let log = machines.log(2)?;
        ensure!(log.contains("set --cold-storage"), "{log}");
        Ok(())
    })
    .await
}
