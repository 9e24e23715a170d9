//! Sends requests that schemathesis generates from the OpenAPI document to a server with the demo's data.

use std::process::Command;

use anyhow::{Result, ensure};
use tricord_testkit::env_number;

use crate::server::demo::LocalDemo;

/// Only status 500 is a failure. Tricord uses 501 and 503 for features that are unsupported or disabled.
const CONFIG: &str = r#"
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", "501", "503"]
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn generated_requests_cause_no_internal_error() -> Result<()> {
    let demo = LocalDemo::start(&[]).await?;
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("schemathesis.toml"), CONFIG)?;

    let output = Command::new("schemathesis")
        .current_dir(dir.path())
        .args(["run", &format!("http://{}/api/openapi.json", demo.address)])
        .args(["--checks=not_a_server_error,response_schema_conformance", "--phases=fuzzing"])
        .args(["--suppress-health-check=all", "--request-timeout=120", "--header=X-Scope-OrgID: default"])
        .arg(format!("--seed={}", env_number("OPENAPI_SEED", 1)))
        .arg(format!("--max-examples={}", env_number("OPENAPI_EXAMPLES", 20)))
        .output()?;

    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
