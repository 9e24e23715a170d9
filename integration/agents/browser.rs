//! Runs the setup script and the queries of `docs/reference/browser-monitoring.md` with OpenTelemetry's
//! web SDK in Chromium. The client script has the assertions, because the browser must keep running until its
//! data arrives.

use anyhow::Result;
use sha2::{Digest, Sha256};
use tricord_testkit::eventually;

use super::fixture::{TIMEOUT, free_address, start_server};
use crate::client_scripts::{node_script, run};
use crate::faults::run_tricord;
use crate::security::access::TOKEN_SHA256;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js clients"]
async fn documented_setup_monitors_a_page_with_a_browser_token() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let access = dir.path().join("access.yaml");
    let backend_token = "backend-secret";
    let hash = hex::encode(Sha256::digest(backend_token));
    let backend = format!("backend: {{sha256: [{hash}], tenants: [shop], rights: [read, write]}}");
    let operator = format!("operator: {{sha256: [{TOKEN_SHA256}], tenants: ['*'], rights: [admin]}}");
    std::fs::write(&access, format!("tokens: {{{backend}, {operator}}}"))?;
    let access_flag = format!("--access={}", access.display());
    let server = start_server(&[access_flag.as_str()]).await?;

    let origin = format!("http://{}", free_address()?);
    let create =
        ["tenant", "token", "storefront", "--tenants=shop", "--origins", &origin, "--metadata", server.rpc()];
    let browser_token = eventually(TIMEOUT, || run_tricord(&create)).await?;

    let arguments = [server.http(), server.otlp_http(), &origin, browser_token.trim(), backend_token];
    run(node_script("browser_monitoring.cjs")?.args(arguments))?;
    server.client().with_bearer_token("abc").ensure_no_slow_paths().await
}
