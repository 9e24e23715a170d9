//! Tests what `/api/v1/causes` blames and states, with spans, with only metrics and with only logs.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, TestStream, items};

use super::causes::check_evidence;
use super::library_app::{BASELINE_S, LibraryApp, LibraryFault, WINDOW_S};
use crate::BINARY;

/// A tenant, its series by elapsed and faulty seconds, and the expected entity and phrase.
type ResourceCase<'a> = (&'a str, &'a dyn Fn(f64, f64) -> Vec<String>, Option<(&'a str, &'a str)>);

/// Checks that there is one cause, which has the `expected` fields and whose summary contains all `phrases`.
pub(super) async fn check_cause(
    client: &TestClient,
    app: &LibraryApp,
    expected: Value,
    phrases: &[&str],
) -> Result<Value> {
    let report = app.get(client, "/api/v1/causes", &[]).await?;
    check_evidence(client, &report).await?;
    let [cause] = items(&report["causes"]) else { anyhow::bail!("expected one cause: {report}") };

    for (field, value) in expected.as_object().into_iter().flatten() {
        ensure!(cause[field] == *value, "expected {field} = {value}: {report}");
    }
    let summary = cause["summary"].as_str().unwrap_or_default();
    ensure!(phrases.iter().all(|phrase| summary.contains(phrase)), "expected {phrases:?}: {summary}");

    let onset_error_s = cause["onset"].as_f64().map(|onset| (onset - app.start_s as f64).abs());
    ensure!(
        onset_error_s.is_some_and(|error| error <= 45.0),
        "the fault started at {}: {report}",
        app.start_s
    );
    Ok(cause.clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_is_blamed_only_for_its_own_faults() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let cases: [(LibraryFault, Value, &[&str]); 4] = [
        (
            LibraryFault::RateLimit,
            json!({ "kind": "call", "service": "loans", "peer": "isbn.example", "change": null }),
            &[
                "returns status 429 to 50% of the calls from loans",
                "50% of the requests of web fail",
                "rate limit",
            ],
        ),
        (
            LibraryFault::LockedTable,
            json!({ "kind": "call", "entity": { "kind": "database", "name": "db" }, "change": null }),
            &["SELECT title FROM books WHERE id = ?", "take 2 s instead of 6.0 ms"],
        ),
        (
            LibraryFault::Exception,
            json!({ "kind": "change", "service": "loans", "version": "2", "next_step": "roll back loans to 1" }),
            &["KeyError \"'due_date'\" at lend (loans.py:42)", "50% of its POST /loans requests"],
        ),
        (
            LibraryFault::RepeatedQueries,
            json!({ "kind": "change", "service": "loans", "version": "2" }),
            &["makes 20 calls instead of 1 to database db"],
        ),
    ];

    for (fault, expected, phrases) in cases {
        let client = server.client().with_tenant(&format!("{fault:?}"));
        let app = LibraryApp::new(fault);
        app.write(&client).await?;

        let cause = check_cause(&client, &app, expected, phrases).await?;
        ensure!(
            cause["path"][0]["name"] == "web" && cause["affected"][0]["endpoint"] == "POST /borrow",
            "{cause}"
        );
        ensure!(cause["evidence"][0]["count"].as_u64() >= Some(150), "{cause}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_harmless_deployment_is_inconclusive_and_repeated_queries_get_a_bad_verdict() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let healthy = LibraryApp::new(LibraryFault::None);
    for (app, verdict) in [(&healthy, "good"), (&LibraryApp::new(LibraryFault::RepeatedQueries), "bad")] {
        let client = server.client().with_tenant(verdict);
        app.write(&client).await?;

        let report = client.api("/api/v1/changes/verdict", &[("service", "loans")]).await?;
        let calls = items(&report["measurements"]).iter().find(|measurement| measurement["kind"] == "calls");
        let is_regression = calls.map(|calls| &calls["regression"]);
        ensure!(report["verdict"] == verdict && is_regression == Some(&json!(verdict == "bad")), "{report}");
    }

    let report = healthy.get(&server.client().with_tenant("good"), "/api/v1/causes", &[]).await?;
    ensure!(report["verdict"] == "inconclusive" && report["checked"][0] == "spans of 3 services", "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_stops_is_found_although_nothing_fails() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::StuckConsumer);
    app.write(&server.client()).await?;

    let phrases = ["does not consume 100% of the messages of queue reminders"];
    check_cause(&server.client(), &app, json!({ "service": "mailer" }), &phrases).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn request_metrics_lead_from_the_entry_to_the_failing_api() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let series = |elapsed_s: i64, faulty_s: i64| {
        let mut lines = Vec::new();
        for (side, labels, failure) in [
            ("server", r#"job="web""#, 502),
            ("client", r#"job="web",server_address="loans""#, 500),
            ("server", r#"job="loans""#, 500),
            ("client", r#"job="loans",server_address="isbn.example""#, 503),
        ] {
            // The series of the failures does not exist before the first failure.
            for (status, count) in [(200, 4 * elapsed_s - faulty_s), (failure, faulty_s)] {
                let labels = format!("{{{labels},http_response_status_code=\"{status}\"}}");
                let family = format!("http_{side}_request_duration_seconds");
                let samples = [
                    format!("{family}_count{labels} {count}"),
                    format!("{family}_sum{labels} {}", count as f64 / 10.0),
                ];
                lines.extend(samples.into_iter().filter(|_| status == 200 || count > 0));
            }
        }
        lines
    };
    app.write_metrics(&server.client(), series).await?;

    let phrases = ["isbn.example returns status 503", "25% of the requests of web fail"];
    check_cause(&server.client(), &app, json!({ "service": "loans", "peer": "isbn.example" }), &phrases)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn request_metrics_that_exist_only_in_the_baseline_are_read() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::None);
    let series = |elapsed_s: i64, faulty_s: i64| {
        let parts = ["count", "sum"].into_iter().filter(|_| faulty_s == 0);
        let format_sample =
            |part| format!(r#"http_server_request_duration_seconds_{part}{{job="loans"}} {}"#, 4 * elapsed_s);
        parts.map(format_sample).collect()
    };
    app.write_metrics(&client, series).await?;

    // The window starts after the lookback of the last sample has ended.
    let times = [-BASELINE_S, 0, 2 * WINDOW_S].map(|offset_s| (app.start_s + offset_s).to_string());
    let [baseline_start, baseline_end, time] = times.each_ref().map(String::as_str);
    let parameters = [
        ("baseline_start", baseline_start),
        ("baseline_end", baseline_end),
        ("time", time),
        ("window", "4m"),
    ];
    let report = client.api("/api/v1/causes", &parameters).await?;

    let cause = &report["causes"][0];
    ensure!(cause["service"] == "loans" && cause["symptom"] == "missing requests", "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_resource_series_is_compared_with_itself() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let container = |pod: &str, cpu_s: f64| {
        format!(
            r#"container_cpu_usage_seconds_total{{job="cadvisor",namespace="shop",pod="{pod}-7c9f8d6b5d-x2lqz"}} {cpu_s}"#
        )
    };
    let pool = |name: &str, mib: i64| {
        format!(r#"jvm_memory_used_bytes{{job="cart",jvm_memory_pool_name="{name}"}} {}"#, mib << 20)
    };
    let host = |mode: &str, cpu_s: f64| {
        format!(r#"system_cpu_time_seconds_total{{instance="n1:9100",state="{mode}"}} {cpu_s}"#)
    };
    let restarts = |count: i64| format!(r#"k8s_container_restart_count{{k8s_pod_name="cart-0"}} {count}"#);

    let cases: [ResourceCase<'_>; 6] = [
        (
            "container",
            &|elapsed_s, faulty_s| {
                vec![container("cart", 0.05 * elapsed_s + faulty_s), container("web", 2.0 * elapsed_s)]
            },
            Some(("cart", "CPU usage of shop/cart is 1.05 cores instead of 0.05 cores")),
        ),
        (
            "leak",
            &|_, faulty_s| {
                vec![pool("G1 Eden Space", 900), pool("G1 Old Gen", if faulty_s > 0.0 { 700 } else { 100 })]
            },
            Some(("cart", "is 700 MiB instead of 100 MiB")),
        ),
        (
            // The process leaks shortly before it stops, and its last value is then repeated by the lookback.
            "stopped",
            &|_, faulty_s| match faulty_s {
                0.0 => vec![pool("G1 Old Gen", 100)],
                ..=30.0 => vec![pool("G1 Old Gen", 700)],
                _ => Vec::new(),
            },
            None,
        ),
        (
            "busy",
            &|elapsed_s, faulty_s| {
                vec![
                    host("user", 0.1 * elapsed_s + 0.89 * faulty_s),
                    host("idle", 0.9 * elapsed_s - 0.89 * faulty_s),
                ]
            },
            Some(("n1", "CPU utilization of host n1 is 99% instead of 10%")),
        ),
        (
            "idle",
            &|elapsed_s, faulty_s| {
                vec![
                    host("user", 0.6 * elapsed_s - 0.58 * faulty_s),
                    host("idle", 0.4 * elapsed_s + 0.58 * faulty_s),
                ]
            },
            None,
        ),
        (
            "restarts",
            &|_, faulty_s| vec![restarts(faulty_s as i64 / 30)],
            Some(("cart", "number of restarts")),
        ),
    ];

    for (tenant, series, expected) in cases {
        let client = server.client().with_tenant(tenant);
        app.write_metrics(&client, |elapsed_s, faulty_s| series(elapsed_s as f64, faulty_s as f64)).await?;
        match expected {
            Some((name, phrase)) => {
                let cause = check_cause(
                    &client,
                    &app,
                    json!({ "harm": null }),
                    &[phrase, "no harm to requests was measured"],
                )
                .await?;
                ensure!(cause["entity"]["name"] == name, "{cause}");
            }
            None => {
                let report = app.get(&client, "/api/v1/causes", &[]).await?;
                ensure!(
                    report["verdict"] == "inconclusive"
                        && report["checked"][0] == "1 series of health metrics",
                    "{report}"
                );
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn analysis_of_an_exporter_finds_the_fault_of_its_own_system() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();

    // The traced services call none of these systems.
    let app = LibraryApp::new(LibraryFault::None);
    let series = |_: i64, faulty_s: i64| {
        let up = u8::from(faulty_s == 0);
        vec![
            format!(r#"redis_up{{job="sessions",instance="kv:9121"}} {up}"#),
            format!(r#"pg_up{{job="archives",instance="archive-1:9187"}} {up}"#),
            r#"pg_up{job="archives",instance="archive-2:9187"} 1"#.to_owned(),
        ]
    };
    app.write(&client).await?;
    app.write_metrics(&client, series).await?;

    for (service, expected) in [("sessions", Some("kv")), ("archives", None), ("web", None)] {
        let report = app.get(&client, "/api/v1/causes", &[("service", service)]).await?;
        let causes = items(&report["causes"]).iter();
        let names: Vec<&str> = causes.filter_map(|cause| cause["entity"]["name"].as_str()).collect();
        ensure!(names == Vec::from_iter(expected), "{service}: {report}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn error_lines_alone_name_a_service_and_its_message() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let stream = |service: &str| {
        let lines = (app.start_s - BASELINE_S..app.start_s + WINDOW_S).map(|time_s| {
            let is_failed = service == "loans" && time_s >= app.start_s && time_s % 2 == 0;
            let line =
                if is_failed { "level=error msg=\"disk is read-only\"" } else { "level=info msg=done" };
            (format!("{time_s}500000000"), line)
        });
        TestStream::new(&[("app", service)]).with_lines(lines)
    };
    server.client().push_logs(&[stream("web"), stream("loans")]).await?;

    let phrases = ["loans logs 150 error lines", "disk is read-only"];
    check_cause(&server.client(), &app, json!({ "service": "loans" }), &phrases).await.map(drop)
}
