//! Tests of members that are not Tricord clusters.

mod loki_and_tempo;
mod prometheus;

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

/// Returns a time between 30 and 40 minutes ago, in seconds.
fn base_time_s() -> i64 {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    now_s / 600 * 600 - 1800
}

fn member(name: &str, kind: &str, url: &str) -> Value {
    json!({ "name": name, "kind": kind, "urls": [url], "tenants": { "default": "default" } })
}
