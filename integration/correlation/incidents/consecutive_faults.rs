//! Tests faults of one database that follow each other within the interval of inspection.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, items};

use super::replay;
use crate::BINARY;
use crate::correlation::library_app::{CLIENT, LibraryApp, LibraryFault, SERVER, TraceBuilder, span};

const FIRST_ERROR: &str = "LockTimeout";

/// Writes one request per second for each of two tables. The statement on `books` fails for two minutes, and then in
/// every fifth request if it `lingers`. That on `loans` fails from 30 seconds after those minutes.
async fn write_faults(client: &TestClient, lingers: bool, second_error: &str) -> Result<LibraryApp> {
    let app = LibraryApp::new(LibraryFault::None);
    let requests = |time_s: i64| {
        let offset_s = time_s - app.start_s;
        let has_first_fault = offset_s >= 0 && (offset_s < 120 || (lingers && offset_s % 5 == 0));
        let statements = [("books", has_first_fault, FIRST_ERROR), ("loans", offset_s >= 150, second_error)];

        let mut resources = Vec::new();
        for (index, (table, is_failed, error)) in (0..).zip(statements) {
            let mut pairs = vec![
                ("db.system", json!("postgresql")),
                ("db.statement", json!(format!("DELETE FROM {table}"))),
                ("server.address", json!("db")),
            ];
            pairs.extend(is_failed.then(|| ("error.type", json!(error))));

            let mut trace = TraceBuilder::new(time_s, index, "1");
            trace.add("web", [1, 0], [0, 20], span("POST /return", SERVER, is_failed, &[]));
            trace.add("web", [2, 1], [1, 5], span("DELETE", CLIENT, is_failed, &pairs));
            resources.extend(trace.resources);
        }
        resources
    };

    app.write_spans(client, requests).await?;
    Ok(app)
}

fn list_status_changes(incident: &Value) -> String {
    let kinds = items(&incident["timeline"]).iter().filter_map(|event| event["kind"].as_str());
    Vec::from_iter(kinds.filter(|kind| ["opened", "recovered", "reopened"].contains(kind))).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_between_two_inspections_is_a_recovery() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let cases: [(&str, bool, &str, &[&str]); 3] = [
        ("same-error", false, FIRST_ERROR, &["opened recovered reopened"]),
        ("other-error", false, "DiskFull", &["opened", "opened recovered"]),
        ("no-pause", true, FIRST_ERROR, &["opened"]),
    ];

    for (tenant, lingers, second_error, expected) in cases {
        let client = server.client().with_tenant(tenant);
        let app = write_faults(&client, lingers, second_error).await?;

        // A second replay must change nothing.
        replay(&client, &app).await?;
        let open = replay(&client, &app).await?;

        let changes = Vec::from_iter(open.iter().map(list_status_changes));
        ensure!(changes == expected, "{tenant}: {changes:?} in {}", json!(open));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_describes_the_failures_since_its_onset() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let app = write_faults(&client, false, FIRST_ERROR).await?;

    // Most failures of this window are those of the first fault.
    let report = client.api("/api/v1/inspect", &[("time", &(app.start_s + 180).to_string())]).await?;
    let summary = report["findings"][0]["summary"].as_str().unwrap_or_default();
    ensure!(summary.contains(r#"100% of the calls from web for "DELETE FROM loans""#), "{summary}");
    Ok(())
}
