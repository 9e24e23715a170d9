//! Tests the figures of SLOs against the raw data, and the edits of their definitions.

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, items};

use super::inspection::write_minutes;
use super::library_app::{CLIENT, LibraryApp, LibraryFault, SERVER, TraceBuilder, WINDOW_S, span};
use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::rules::mock_alertmanager::MockAlertmanager;

/// Stores an SLO, and returns its status.
pub(super) async fn put(client: &TestClient, name: &str, definition: &str) -> Result<Value> {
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
        client.flush().await?;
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

/// Returns the samples of three targets with gaps, restarts and series that appear at their first event, and the numbers
/// of all events and of the bad ones.
fn generate_ledger(seed: u64, end_s: i64) -> (String, [u64; 2]) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut text = String::new();
    let mut ledger = [0, 0];

    for instance in 0..3 {
        let interval_s = [15, 60, 700][rng.random_range(0..3)];
        let mut time_s = end_s - rng.random_range(20_000..80_000);
        // The first scrape finds an old process.
        let mut counters = [(200, 1_000_000), (500, 0), (503, 0)];

        loop {
            for (code, value) in counters.iter().filter(|(_, value)| *value > 0) {
                text.push_str(&format!(
                    "calls_total{{job=\"api\",instance=\"{instance}\",code=\"{code}\"}} {value} {time_s}000\n"
                ));
            }
            time_s += if rng.random_bool(0.005) { rng.random_range(600..9_000) } else { interval_s };
            if time_s > end_s {
                break;
            }

            let has_restarted = rng.random_bool(0.01);
            for (code, value) in &mut counters {
                let events = if *code == 200 || rng.random_bool(0.03) { rng.random_range(1..200) } else { 0 };
                *value =
                    if has_restarted && (1..*value).contains(&events) { events } else { *value + events };
                ledger[0] += events;
                ledger[1] += if *code == 200 { 0 } else { events };
            }
        }
    }
    (text, ledger)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_increment_counts_exactly_once() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let end_s = LibraryApp::new(LibraryFault::None).start_s;

    for seed in 0..8 {
        let client = server.client().with_tenant(&format!("seed-{seed}"));
        let (samples, [total, bad]) = generate_ledger(seed, end_s);
        client.import(&format!("{samples}maintenance 1 {}000\n", end_s - 84_000)).await?;

        for (period, function, join) in
            [("1d", "increase", ""), ("30d", "rate", ""), ("1d", "increase", "unless on () maintenance")]
        {
            let query =
                |codes: &str| format!("sum({function}(calls_total{{code=~\"{codes}\"}}[$window]) {join})");
            let definition = json!({ "objective": 99, "period": period, "bad_query": query("5.."), "total_query": query(".+") });
            let status = put(&client, "calls", &definition.to_string()).await?;
            let counted = [&status["total"], &status["bad"]].map(Value::as_f64);
            assert_eq!(counted, [total, bad].map(|count| Some(count as f64)), "seed {seed}, {period} {join}");
        }
    }

    // A sender that was separated from a colliding one is a new target, whose first value is not an increment.
    let client = server.client().with_tenant("collision");
    let mut samples = String::new();
    for (sender, first_minute) in [("", 0), ("other", 50)] {
        for minute in first_minute..=100 {
            let (value, time_s) = (1_000_000 + minute, end_s - 7_200 + minute * 60);
            samples +=
                &format!("calls_total{{job=\"api\",otel_collision=\"{sender}\"}} {value} {time_s}000\n");
        }
    }
    client.import(&samples).await?;
    let query = "sum(increase(calls_total[$window]))";
    let definition = json!({ "objective": 99, "period": "1d", "bad_query": query, "total_query": query });
    assert_eq!(put(&client, "calls", &definition.to_string()).await?["total"], 150.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_counts_the_last_events_of_a_pod() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let start_s = LibraryApp::new(LibraryFault::None).start_s - 20 * 86_400;

    let mut samples = format!("maintenance 1 {}000\n", start_s - 3600);
    for (pod, minute) in (0..20).flat_map(|pod| (0..=100).map(move |minute| (pod, minute))) {
        let time_s = start_s + pod * 80_000 + minute * 60;
        samples += &format!("calls_total{{instance=\"{pod}\"}} {minute} {time_s}000\n");
        samples += &format!("owner{{instance=\"{pod}\"}} 1 {time_s}000\n");
    }
    client.import(&samples).await?;

    for join in
        ["* on (instance) owner", "and on () absent(maintenance)", "unless on () timestamp(maintenance)"]
    {
        let query = format!("sum(increase(calls_total[$window]) {join})");
        let definition = json!({ "objective": 99, "bad_query": query, "total_query": query });
        let status = put(&client, "calls", &definition.to_string()).await?;
        assert_eq!(status["bad"], 2000.0, "{join}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_impossible_and_partial_results_have_warnings() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let series = |elapsed_s: i64, _| vec![format!("few {elapsed_s}"), format!("many {}", 9 * elapsed_s)];
    LibraryApp::new(LibraryFault::None).write_metrics(&client, series).await?;

    for (bad, total, warning) in [
        ("none", "none", "has no events"),
        ("none", "many", "bad_query has no result"),
        ("many", "few", "8100 of 900 events"),
        ("few", "many", "the figures cover only"),
    ] {
        let definition = format!(
            "objective: 99\nbad_query: increase({bad}[$window])\ntotal_query: increase({total}[$window])"
        );
        let response = client.request("PUT", "/api/v1/slos/a", definition).await?.success()?.json()?;
        ensure!(response["warnings"].to_string().contains(warning), "{response}");
    }

    // Without `up`, a pause in regular samples may be an outage. Rare samples show nothing.
    for (tenant, interval, is_unknown) in [("regular", 1, true), ("rare", 20, false)] {
        let client = server.client().with_tenant(tenant);
        let minutes = (-180..=0).step_by(interval).filter(|minute| !(-40..-10).contains(minute));
        let series = |minute: i64| vec![format!("calls_total {}", 200 + minute), "failed_total 0".to_owned()];
        write_minutes(&client, now_ms() / 1000, minutes, &series).await?;

        let definition = "objective: 99.9\nperiod: 1d\nbad_query: increase(failed_total[$window])\n\
                          total_query: increase(calls_total[$window])";
        let status = put(&client, "calls", definition).await?;
        ensure!(status["total"].as_f64() > Some(0.0), "{tenant}: {status}");
        ensure!(status["compliance"].is_null() == is_unknown, "{tenant}: {status}");
    }
    Ok(())
}

/// Returns a call from `web` to `loans`, which also fails to connect somewhere in the background.
fn call_loans(time_s: i64, is_down: bool, is_failed: bool) -> Vec<Value> {
    let mut trace = TraceBuilder::new(time_s, 0, "1");
    trace.add("web", [1, 0], [0, 9], span("GET /", SERVER, false, &[]));
    trace.add(
        "web",
        [2, 1],
        [1, 7],
        span("GET", CLIENT, is_down || is_failed, &[("server.address", json!("10.0.0.7"))]),
    );
    if !is_down {
        trace.add("loans", [3, 2], [2, 5], span("GET /loans", SERVER, is_failed, &[]));
        trace.add("loans", [4, 0], [0, 1], span("connect", CLIENT, true, &[]));
    }
    trace.resources
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_uses_the_budget_and_background_calls_are_not_requests() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::None);
    app.write_spans(&client, |time_s| call_loans(time_s, time_s >= app.start_s, time_s % 60 == 0)).await?;

    let status = put(&client, "loans", "{objective: 99, service: loans}").await?;
    ensure!(status["total"] == 900.0 && status["bad"] == 310.0, "{status}");

    let entry = client
        .request("PUT", "/api/v1/slos/web", "{objective: 99, service: web}")
        .await?
        .success()?
        .json()?;
    ensure!(entry["warnings"].to_string().contains("no requests for 5 minutes"), "{entry}");

    // This service has stopped 5 minutes earlier. Nothing shows why, until its scrapes fail.
    let client = client.with_tenant("entry");
    let is_up = |time_s: i64| time_s < app.start_s;
    app.write_spans(
        &client,
        |time_s| if is_up(time_s) { call_loans(time_s, false, false) } else { Vec::new() },
    )
    .await?;
    let status = put(&client, "web", "{objective: 99, service: web}").await?;
    ensure!(status["total"] == 600.0 && status["compliance"].is_null(), "{status}");

    let scrape = |time_s: i64| format!("up{{job=\"web\"}} {} {time_s}000\n", u8::from(is_up(time_s)));
    client
        .import(&String::from_iter((app.start_s - 600..app.start_s + WINDOW_S).step_by(15).map(scrape)))
        .await?;
    let status = put(&client, "web", "{objective: 99, service: web}").await?;
    ensure!(status["compliance"].as_f64().is_some_and(|compliance| compliance < 99.0), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_steady_loss_of_calls_burns_the_budget_in_the_long_windows() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let end_s = LibraryApp::new(LibraryFault::None).start_s;
    let spans = (1..=1000).flat_map(|index| call_loans(end_s - 100 * index, index % 50 == 1, false));
    client.export_traces(&Vec::from_iter(spans)).await?;

    let status = put(&client, "loans", "{objective: 99, service: loans}").await?;
    ensure!(status["total"] == 1000.0 && status["bad"] == 20.0, "{status}");

    let report = client.api("/api/v1/inspect", &[("time", &end_s.to_string())]).await?;
    ensure!(report["findings"].to_string().contains("as it allows in the last 3d"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_total_outage_is_critical_for_any_objective_and_sample_interval() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let end_s = LibraryApp::new(LibraryFault::None).start_s;

    for (objective, interval_s) in [(90, 300), (2, 300), (99, 2 * 3600), (99, 86_400)] {
        let client = server.client().with_tenant(&format!("slo-{objective}-{interval_s}"));
        let scrape = |step: i64| {
            let time_s = end_s - 120 - (3 - step) * interval_s;
            format!("jobs_total {0} {time_s}000\nfailed_jobs_total {0} {time_s}000\n", step * 100)
        };
        client.import(&String::from_iter((0..=3).map(scrape))).await?;
        let definition = format!(
            "objective: {objective}\nperiod: 90d\nbad_query: increase(failed_jobs_total[$window])\n\
             total_query: increase(jobs_total[$window])\n"
        );
        put(&client, "jobs", &definition).await?;

        let report = client.api("/api/v1/inspect", &[("time", &end_s.to_string())]).await?;
        let burning = items(&report["findings"]).iter().find(|finding| finding["kind"] == "slo_burn");
        ensure!(burning.is_some_and(|finding| finding["severity"] == "critical"), "{definition}{report}");
    }

    // A counter that resumes after more than the SLO's period is not new, so its old failures do not count again.
    let client = server.client().with_tenant("slo-resumed");
    for (time_s, total) in [(end_s - 88_200, 1_000), (end_s - 120, 1_100)] {
        client
            .import(&format!("jobs_total {total} {time_s}000\nfailed_jobs_total 900 {time_s}000\n"))
            .await?;
    }
    let definition = "objective: 99\nperiod: 1d\nbad_query: increase(failed_jobs_total[$window])\n\
                      total_query: increase(jobs_total[$window])\n";
    put(&client, "jobs", definition).await?;

    let report = client.api("/api/v1/inspect", &[("time", &end_s.to_string())]).await?;
    ensure!(items(&report["findings"]).iter().all(|finding| finding["kind"] != "slo_burn"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_burn_is_sent_as_a_warning_by_default() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let flags = [
        "--rules-inspection-interval=1s".to_owned(),
        format!("--alertmanager=http://{}", alertmanager.address),
    ];
    let server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();

    // The burn rate is 4.
    let start_ms = now_ms() - 3_600_000;
    let scrape = |step: i64| {
        let time_ms = start_ms + step * 60_000;
        format!("jobs_total {} {time_ms}\nfailed_jobs_total {} {time_ms}\n", step * 1000, step * 4)
    };
    client.import(&String::from_iter((0..=60).map(scrape))).await?;
    let definition = "objective: 99.9\nbad_query: increase(failed_jobs_total[$window])\n\
                      total_query: increase(jobs_total[$window])\n";
    put(&client, "jobs", definition).await?;

    let labels = alertmanager.next_alert(START_TIMEOUT).await?["labels"].take();
    ensure!(labels["severity"] == "warning" && labels["slo_burn"] == "true", "{labels}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_of_untraced_callers_do_not_hide_missed_calls() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let end_s = LibraryApp::new(LibraryFault::None).start_s / 60 * 60;

    let mut untraced = TraceBuilder::new(end_s - 1, 0, "1");
    untraced.add("loans", [1, 0], [0, 5], span("GET /loans", SERVER, true, &[]));
    let calls = (2..=20).flat_map(|index| call_loans(end_s - index, index == 2, false));
    let spans = Vec::from_iter(calls.chain(untraced.resources));
    client.export_traces(&spans).await?;

    let status = put(&client, "loans", "{objective: 99, service: loans}").await?;
    ensure!(status["total"] == 20.0 && status["bad"] == 2.0, "{status}");
    Ok(())
}
