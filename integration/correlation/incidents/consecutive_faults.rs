//! Tests faults of one service that follow each other within the interval of inspection.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient};

use super::replay;
use crate::BINARY;
use crate::correlation::causes::items;
use crate::correlation::library_app::{
    LibraryApp, LibraryFault, SERVER, TraceBuilder, WINDOW_S, attributes, span,
};

/// The second of the window from which requests fail with another exception.
const SECOND_ONSET_S: i64 = 150;

/// Writes one request per second to each route. The first fault throws `KeyError`, and the second one `MemoryError`.
async fn write_faults(client: &TestClient, first_end_s: i64, second_route: &str) -> Result<LibraryApp> {
    let app = LibraryApp::new(LibraryFault::None);
    let faults =
        [("/borrow", 0..first_end_s, "KeyError"), (second_route, SECOND_ONSET_S..WINDOW_S, "MemoryError")];

    let request = |time_s: i64, index: i64, route: &str| {
        let fault =
            faults.iter().find(|(own, period, _)| *own == route && period.contains(&(time_s - app.start_s)));
        let status = if fault.is_some() { 500 } else { 200 };
        let pairs = [("http.route", json!(route)), ("http.response.status_code", json!(status))];

        let mut served = span("POST", SERVER, fault.is_some(), &pairs);
        if let Some((.., exception)) = fault {
            let details = attributes(&[("exception.type", json!(exception))]);
            served["events"] = json!([{ "name": "exception", "attributes": details }]);
        }

        let mut trace = TraceBuilder::new(time_s, index, "1");
        trace.add("web", [1, 0], [0, 20], served);
        trace.resources
    };

    app.write_spans(client, |time_s| [request(time_s, 0, "/borrow"), request(time_s, 1, "/return")].concat())
        .await?;
    Ok(app)
}

fn list_status_changes(incident: &Value) -> String {
    let kinds = items(&incident["timeline"]).iter().filter_map(|event| event["kind"].as_str());
    Vec::from_iter(kinds.filter(|kind| ["opened", "recovered", "reopened"].contains(kind))).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_between_two_inspections_is_a_recovery() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let cases: [(&str, i64, &[&str]); 2] =
        [("paused", 120, &["opened", "opened recovered"]), ("spreading", WINDOW_S, &["opened"])];

    for (tenant, first_end_s, expected) in cases {
        let client = server.client().with_tenant(tenant);
        let app = write_faults(&client, first_end_s, "/return").await?;

        // A second replay must change nothing.
        replay(&client, &app).await?;
        let open = replay(&client, &app).await?;
        ensure!(
            open.iter().map(list_status_changes).eq(expected.iter().copied()),
            "{tenant}: {}",
            json!(open)
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_describes_the_failures_since_its_onset() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    for (tenant, route) in [("same-route", "/borrow"), ("other-route", "/return")] {
        let client = server.client().with_tenant(tenant);
        let app = write_faults(&client, 120, route).await?;

        // Most failures of this window are those of the first fault.
        let report = client.api("/api/v1/inspect", &[("time", &(app.start_s + 180).to_string())]).await?;
        let summary = report["findings"][0]["summary"].as_str().unwrap_or_default();
        ensure!(summary.contains("with MemoryError"), "{tenant}: {summary}");
    }
    Ok(())
}
