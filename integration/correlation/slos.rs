//! Tests the figures of SLOs against the raw data, and the edits of their definitions.

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient};

use super::causes::items;
use super::library_app::{LibraryApp, LibraryFault, WINDOW_S};
use crate::BINARY;

/// Stores an SLO, and returns its status.
async fn put(client: &TestClient, name: &str, definition: &str) -> Result<Value> {
    let response = client.request("PUT", &format!("/api/v1/slos/{name}"), definition).await?;
    Ok(response.success()?.json()?["data"]["status"].clone())
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread")]
async fn figures_equal_sql_over_the_spans_before_and_after_a_flush() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    LibraryApp::new(LibraryFault::Exception).write(&client).await?;

    let cases = [
        ("service: web", "service_name = 'web'", "false"),
        ("service: loans, endpoint: POST /loans", "service_name = 'loans'", "false"),
        ("service: web, latency_threshold: 35ms", "service_name = 'web'", "duration_ns > 35000000"),
    ];
    for _ in 0..2 {
        for (fields, selected, slow) in cases {
            let query = format!(
                "SELECT count(*), count(*) FILTER (WHERE status = 'error' OR {slow}) FROM spans \
                 WHERE time > now() - INTERVAL '1 day' AND kind = 'server' AND {selected}"
            );
            let response = client.post_form("/api/v1/sql", &[("query", &query)]).await?.success()?.json()?;
            let [total, bad] =
                [0, 1].map(|column| response["data"]["rows"][0][column].as_f64().unwrap_or_default());
            ensure!(total == 900.0 && bad >= 150.0, "{response}");

            let status = put(&client, "requests", &format!("{{objective: 50, {fields}}}")).await?;
            ensure!(status["total"] == total && status["bad"] == bad, "{fields}: {status}, but {response}");
            ensure!(status["budget_remaining"] == 1.0 - bad / (total / 2.0), "{fields}: {status}");
            ensure!(items(&status["history"]).len() >= 15, "{fields}: {status}");
        }
        client.request("POST", "/api/v1/admin/flush", "").await?.success()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_slo_from_queries_alerts_on_its_burn_rate_and_can_be_restored() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::None);
    let series = |elapsed_s: i64, faulty_s: i64| {
        vec![format!("jobs_total {}", elapsed_s * 10), format!("failed_jobs_total {}", faulty_s * 3)]
    };
    app.write_metrics(&client, series).await?;

    let definition = "objective: 99.9\nbad_query: increase(failed_jobs_total[$window])\n\
                      total_query: increase(jobs_total[$window])\n";
    let status = put(&client, "jobs", definition).await?;
    let compliance = status["compliance"].as_f64().unwrap_or_default();
    ensure!((89.0..91.0).contains(&compliance), "{status}");

    for (time_s, expected) in [(app.start_s, None), (app.start_s + WINDOW_S, Some("critical"))] {
        let report = client.api("/api/v1/inspect", &[("time", &time_s.to_string())]).await?;
        let burning = items(&report["findings"]).iter().find(|finding| finding["kind"] == "slo_burn");
        ensure!(burning.and_then(|finding| finding["severity"].as_str()) == expected, "{report}");
    }

    let create = tricord_testkit::http_client_builder().build()?.put(client.url("/api/v1/slos/jobs"));
    assert_eq!(create.header("If-None-Match", "*").body(definition).send().await?.status(), 412);
    assert_eq!(client.request("PUT", "/api/v1/slos/jobs", "objective: 0.999").await?.status, 400);

    let deleted = client.request("DELETE", "/api/v1/slos/jobs", "").await?.success()?.json()?;
    assert_eq!(client.get("/api/v1/slos/jobs", &[]).await?.status, 404);
    let restored = put(&client, "jobs", &deleted["data"]["definition"].to_string()).await?;
    ensure!(restored["total"].as_f64() > Some(0.0), "{restored}");
    Ok(())
}
