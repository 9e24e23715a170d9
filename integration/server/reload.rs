//! Tests of SIGHUP and of the management endpoints that scripts for Prometheus and Alertmanager use.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tricord_testkit::SingleProcess;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
const RELOAD_SUCCESSFUL: &str = "tricord_trace_rules_last_reload_successful";
const VALID_RULES: &str = "rules: [{name: rest, keep: 0.5}]";

#[tokio::test(flavor = "multi_thread")]
async fn reload_reports_an_invalid_file_and_sighup_does_not_stop_the_server() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("sampling.yaml");
    std::fs::write(&file, VALID_RULES)?;
    let flags = ["--shards=1".to_owned(), format!("--trace-rules={}", file.display())];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();

    for path in ["/-/healthy", "/-/ready", "/prometheus/-/healthy", "/prometheus/-/ready"] {
        client.get(path, &[]).await?.success()?;
    }

    std::fs::write(&file, "rules: 1")?;
    for path in ["/-/reload", "/prometheus/-/reload", "/alertmanager/-/reload"] {
        let response = client.request("POST", path, "").await?;
        ensure!(response.status == 500 && response.text().contains("sampling.yaml"), "{}", response.text());
    }
    ensure!(client.sum_metric(RELOAD_SUCCESSFUL).await? == 0.0);

    std::fs::write(&file, VALID_RULES)?;
    client.request("PUT", "/-/reload", "").await?.success()?;
    ensure!(client.sum_metric(RELOAD_SUCCESSFUL).await? == 1.0);

    server.process().signal(Signal::HUP)?;
    server.wait_for_log(TIMEOUT, "received SIGHUP").await?;
    client.ready().await
}
