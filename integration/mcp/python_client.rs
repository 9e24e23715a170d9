//! Tests that the official Python client solves the demo's incident, over both transports and protocol revisions.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::BINARY;
use crate::api::otel_sdk::run_script;
use crate::server::demo::LocalDemo;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn solves_the_demo_incident_in_five_calls() -> Result<()> {
    let demo = LocalDemo::start(&[]).await?;
    let address = &demo.address;
    let url = format!("http://{address}/mcp");
    for (mode, protocol) in [("auto", "2026-07-28"), ("legacy", "2025-11-25")] {
        for arguments in [vec![mode, url.as_str()], vec![mode, BINARY, "mcp", "--url", address.as_str()]] {
            let report =
                run_script("mcp_incident.py", &arguments).with_context(|| format!("{arguments:?}"))?;
            ensure!(report["protocol"] == protocol && report["read_only_tools"] == 10, "{report}");
            let sizes = report["result_bytes"].as_array().context("no result sizes")?;
            ensure!(sizes.len() <= 5 && sizes.iter().all(|size| size.as_u64() <= Some(8192)), "{report}");
            ensure!(report["firing_alerts"].as_u64() > Some(0), "{report}");
            ensure!(report["service"] == "payment" && report["version"] == "2.4.0", "{report}");
            let common_values = report["common_values"].as_array().context("no common values")?;
            ensure!(common_values.contains(&json!("amex")) && report["log"]["level"] == "error", "{report}");
        }
    }
    Ok(())
}
