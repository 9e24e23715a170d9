//! Tests of members that are not Tricord clusters.

mod loki_and_tempo;
mod prometheus;

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::SingleProcess;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

/// Returns a time between 30 and 40 minutes ago, in seconds.
fn base_time_s() -> i64 {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    now_s / 600 * 600 - 1800
}

fn member(name: &str, kind: &str, url: &str) -> Value {
    json!({ "name": name, "kind": kind, "urls": [url], "tenants": { "default": "default" } })
}

/// Starts a server with a federation of `members`. The directory holds its federation file.
async fn start_entry_point(members: &[Value]) -> Result<(SingleProcess, TempDir)> {
    let dir = TempDir::new()?;
    let file = dir.path().join("federation.yml");
    std::fs::write(&file, serde_yaml_ng::to_string(&json!({ "members": members }))?)?;
    let flag = format!("--federation={}", file.display());
    Ok((SingleProcess::builder(BINARY).flags([flag]).start().await?, dir))
}
