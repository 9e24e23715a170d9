//! Tests what `/api/v1/inspect` finds in metrics alone: forecasts, dead sources and outages of ingestion.

use std::fmt::Write;

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually};

use super::causes::items;
use crate::BINARY;
use crate::faults::oracle::now_ms;

const HISTORY_MINUTES: i64 = 7 * 60;

/// Returns the lines of one minute, without timestamps. The minute is 0 at the inspected time, and negative before.
type SeriesAt<'a> = &'a dyn Fn(i64) -> Vec<String>;

/// Writes a history that ends at `time_s`, and returns the findings at that time.
async fn inspect(client: &TestClient, time_s: i64, series: SeriesAt<'_>) -> Result<Vec<Value>> {
    let mut text = String::new();
    for minute in -HISTORY_MINUTES..=0 {
        for line in series(minute) {
            writeln!(text, "{line} {}000", time_s + minute * 60)?;
        }
    }
    eventually(START_TIMEOUT, || client.import(&text)).await?;

    let report = client.api("/api/v1/inspect", &[("time", &time_s.to_string())]).await?;
    Ok(items(&report["findings"]).to_vec())
}

fn describe(finding: &Value) -> String {
    let fields = [&finding["severity"], &finding["kind"], &finding["entity"]["name"]];
    fields.map(|field| field.as_str().unwrap_or_default()).join(" ")
}

fn disk(host: &str, used_share: f64) -> Vec<String> {
    let labels = format!(r#"{{job="node",instance="{host}:9100",mountpoint="/",fstype="ext4"}}"#);
    let free_bytes = 1e11 * (1.0 - used_share);
    vec![
        format!("node_filesystem_avail_bytes{labels} {free_bytes}"),
        format!("node_filesystem_size_bytes{labels} 1e11"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filling_disk_and_an_expiring_certificate_have_predicted_times() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;
    let expiry_s = time_s + 10 * 86_400;

    let series = |minute: i64| {
        let hours = minute as f64 / 60.0;
        let certificate =
            format!(r#"probe_ssl_earliest_cert_expiry{{job="probe",instance="shop.example"}} {expiry_s}"#);
        let rotated = disk("rotated", 0.5 + 0.2 * (hours - 0.2).rem_euclid(2.0));
        [disk("filling", 0.85 + 0.05 * hours), disk("steady", 0.9), rotated, vec![certificate]].concat()
    };
    let findings = inspect(&server.client(), time_s, &series).await?;
    let described: Vec<String> = findings.iter().map(describe).collect();
    ensure!(described == ["critical forecast filling", "warning forecast probe"], "{findings:?}");

    for (finding, expected_s) in findings.iter().zip([time_s + 3 * 3600, expiry_s]) {
        let error_s = finding["predicted_time"].as_i64().map(|predicted_s| (predicted_s - expected_s).abs());
        ensure!(error_s.is_some_and(|error_s| error_s <= 300), "expected {expected_s}: {finding}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_service_differs_from_an_outage_of_ingestion() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;
    let services = ["bank", "cart", "mail", "web"];

    let cases: [(&str, &[&str], &[&str]); 3] = [
        ("healthy", &[], &[]),
        ("dead", &["mail"], &["warning silence mail"]),
        ("outage", &services, &["critical ingestion_outage all signals"]),
    ];
    for (tenant, stopped, expected) in cases {
        let series = |minute: i64| {
            let running = services.iter().filter(|service| minute < -35 || !stopped.contains(service));
            running
                .map(|service| format!(r#"queue_length{{job="{service}",instance="{service}:80"}} 1"#))
                .collect()
        };
        let findings = inspect(&server.client().with_tenant(tenant), time_s, &series).await?;
        ensure!(findings.iter().map(describe).collect::<Vec<_>>() == expected, "{tenant}: {findings:?}");
    }

    let empty = server.client().api("/api/v1/inspect", &[]).await?;
    ensure!(items(&empty["checked"]).is_empty(), "an empty tenant must not seem healthy: {empty}");
    Ok(())
}
