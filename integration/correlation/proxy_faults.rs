//! Tests causes behind a proxy, where addresses differ from service names and failures often have no error status.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, items};

use super::cause_summaries::check_cause;
use super::library_app::{CLIENT, LibraryApp, LibraryFault, SERVER, TraceBuilder, WINDOW_S, span};
use crate::BINARY;

/// What happens from the start of the window on. `edge` forwards requests to `web`, which calls the untraced `stock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProxyFault {
    None,
    /// Additional requests get a 404.
    Crawler,
    /// After a reload of `edge`, every second request gets a 404.
    WrongRoute,
    /// `web` cancels every second call, and its fallback responds with a 409.
    Fallback,
    /// `web` fails all requests, and tries only every 20th call.
    CircuitBreaker,
    /// Four times as many requests make `stock` slow.
    Surge,
    /// `stock` is slow, and a sampler that kept a quarter of the traces now keeps all.
    TailSampling,
    /// Three quarters of the requests no longer arrive.
    LostTraffic,
}

fn request(fault: ProxyFault, time_s: i64, index: i64) -> Vec<Value> {
    let status = match fault {
        ProxyFault::Crawler if index > 0 => 404,
        ProxyFault::WrongRoute if time_s % 2 == 0 => 404,
        ProxyFault::Fallback if time_s % 2 == 0 => 409,
        ProxyFault::CircuitBreaker => 503,
        _ => 200,
    };
    let response = [("http.response.status_code", json!(status))];
    let call_ms = if matches!(fault, ProxyFault::Surge | ProxyFault::TailSampling) { 400 } else { 5 };
    let route = if status == 404 { "GET /*" } else { "GET /items" };

    let mut trace = TraceBuilder::new(time_s, index, "1");
    trace.add("edge", [1, 0], [0, call_ms + 6], span("GET", SERVER, status >= 500, &response));
    trace.add("edge", [2, 1], [1, call_ms + 4], span("forward", CLIENT, status >= 400, &response));
    trace.add("web", [3, 2], [2, call_ms + 2], span(route, SERVER, status >= 500, &response));

    let mut call = vec![("server.address", json!("vm-7")), ("server.port", json!(81))];
    call.extend((status != 200).then(|| ("error.type", json!("Interrupted"))));
    if status != 404 && (status != 503 || time_s % 20 == 0) {
        trace.add("web", [4, 3], [3, call_ms], span("GET", CLIENT, false, &call));
    }
    trace.resources
}

fn requests_in_second(fault: ProxyFault, time_s: i64) -> Vec<Value> {
    let count = match fault {
        ProxyFault::Crawler => 2,
        ProxyFault::Surge | ProxyFault::TailSampling => 4,
        ProxyFault::LostTraffic => i64::from(time_s % 4 == 0),
        _ => 1,
    };
    (0..count).flat_map(|index| request(fault, time_s, index)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_successes_are_followed_to_their_cause() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let cases: [(ProxyFault, &str, &str, &[&str]); 7] = [
        (ProxyFault::Crawler, "", "", &[]),
        (
            ProxyFault::WrongRoute,
            "edge",
            "high",
            &["50% of the requests of edge fail", "reloaded", "status 404"],
        ),
        (ProxyFault::Fallback, "stock", "high", &["50% of the requests of edge fail", "Interrupted"]),
        (ProxyFault::CircuitBreaker, "stock", "high", &["100% of the requests of edge fail"]),
        (ProxyFault::Surge, "edge", "low", &["has surged to 4", "add capacity to stock"]),
        (ProxyFault::TailSampling, "stock", "high", &["stock is slow"]),
        (ProxyFault::LostTraffic, "edge", "low", &["75% fewer requests", "its clients"]),
    ];

    for (fault, service, confidence, phrases) in cases {
        let client = server.client().with_tenant(&format!("{fault:?}"));
        let spans =
            |time_s| requests_in_second(if time_s < app.start_s { ProxyFault::None } else { fault }, time_s);
        let series = |_, faulty_s| {
            let reloads = 1 + u8::from(fault == ProxyFault::WrongRoute && faulty_s > 0);
            vec![
                r#"up{job="stock",instance="vm-7:81"} 1"#.to_owned(),
                format!(r#"traefik_config_reloads_total{{job="edge"}} {reloads}"#),
            ]
        };
        app.write_spans(&client, spans).await?;
        app.write_metrics(&client, series).await?;
        if fault == ProxyFault::TailSampling {
            app.write_metrics(&client, |elapsed_s, _| {
                vec![format!(r#"http_requests_total{{job="edge"}} {}"#, 4 * elapsed_s)]
            })
            .await?;

            // The spans are a sample only before the fault.
            for (time_s, is_scaled) in [(app.start_s, true), (app.start_s + WINDOW_S, false)] {
                let time = time_s.to_string();
                let body = client.get_json("/api/v1/causes", &[("time", time.as_str())]).await?;
                ensure!(body["warnings"].to_string().contains("are scaled") == is_scaled, "{body}");
            }
        }

        if fault == ProxyFault::Crawler {
            let report = app.get(&client, "/api/v1/causes", &[]).await?;
            ensure!(
                report["verdict"] == "inconclusive" && report["checked"].to_string().contains("status 404"),
                "{report}"
            );
        } else {
            let expected = json!({ "service": service, "confidence": confidence });
            let cause = check_cause(&client, &app, expected, phrases).await?;

            let affected = &cause["affected"][0];
            let is_missing = affected["missing_share"].as_f64().is_some_and(|share| share > 0.5);
            ensure!(is_missing == (fault == ProxyFault::LostTraffic), "{fault:?}: {affected}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_name_and_a_second_scrape_job_are_the_same_service() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let series = |elapsed_s: i64, faulty_s: i64| {
        let mut lines = vec![r#"target_info{job="web",instance="a1",host_name="vm-3"} 1"#.to_owned()];
        for (metric, labels) in [
            ("traefik_entrypoint_requests_total", r#"job="edge""#),
            ("traefik_service_requests_total", r#"job="edge",service="site@file""#),
            ("http_requests_total", r#"job="web",instance="a1""#),
            ("http_requests_total", r#"job="legacy",instance="vm-3:8080""#),
        ] {
            for (code, count) in [(200, 4 * elapsed_s - faulty_s), (403, faulty_s)] {
                lines.push(format!("{metric}{{{labels},code=\"{code}\"}} {count}"));
            }
        }
        lines
    };
    app.write_metrics(&server.client(), series).await?;

    let expected = json!({ "service": "web", "confidence": "low" });
    let phrases = ["25% of the requests of edge fail", "status 403", "may also be edge"];
    check_cause(&server.client(), &app, expected, &phrases).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_without_durations_shows_its_own_faults_and_hides_no_slow_backend() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);

    for (is_lost, has_reload, expected, phrase) in [
        (false, false, json!({ "service": "web" }), "longer"),
        (true, false, json!({ "service": "web", "confidence": "low" }), "timeouts of lb"),
        (true, true, json!({ "service": "lb", "confidence": "high" }), "reloaded"),
    ] {
        let spans = |time_s| {
            let is_faulty = time_s >= app.start_s;
            let mut trace = TraceBuilder::new(time_s, 0, "1");
            if !(is_faulty && is_lost && time_s % 2 == 0) {
                trace.add(
                    "web",
                    [1, 0],
                    [0, if is_faulty && !is_lost { 900 } else { 9 }],
                    span("GET /", SERVER, false, &[]),
                );
            }
            trace.resources
        };
        let series = |elapsed_s: i64, faulty_s: i64| {
            let lost = if is_lost { faulty_s / 2 } else { 0 };
            let mut lines = vec![format!(
                r#"haproxy_process_start_time_seconds{{job="lb"}} {}"#,
                u8::from(has_reload && faulty_s > 0)
            )];
            let failure = if has_reload { "4xx" } else { "5xx" };
            for (side, proxy, code, count) in [
                ("frontend", "site", "2xx", elapsed_s - lost),
                ("frontend", "site", failure, lost),
                ("backend", "pages", "2xx", elapsed_s / 2),
                ("backend", "forms", "2xx", elapsed_s / 2 - lost),
                ("backend", "forms", failure, lost),
            ] {
                lines.push(format!(
                    r#"haproxy_{side}_http_responses_total{{job="lb",proxy="{proxy}",code="{code}"}} {count}"#
                ));
            }
            lines
        };
        let client = server.client().with_tenant(&format!("{is_lost}-{has_reload}"));
        app.write_spans(&client, spans).await?;
        app.write_metrics(&client, series).await?;
        check_cause(&client, &app, expected, &[phrase]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_that_is_too_short_is_the_only_cause_behind_an_unidentified_backend() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let spans = |time_s| {
        let is_failed = time_s >= app.start_s;
        let error = Vec::from_iter(is_failed.then(|| ("error.type", json!("ReadTimeout"))));
        let call_ms = if is_failed { 20 } else { 52 };
        let mut trace = TraceBuilder::new(time_s, 0, "1");
        trace.add("web", [1, 0], [0, call_ms + 2], span("GET /", SERVER, is_failed, &[]));
        trace.add("web", [2, 1], [1, call_ms], span("GET", CLIENT, is_failed, &error));
        trace.add("loans", [3, 2], [2, 50], span("GET /loans", SERVER, false, &[]));
        trace.resources
    };
    let series = |elapsed_s: i64, faulty_s: i64| {
        let counts = [("2xx", (elapsed_s - faulty_s) / 2), ("5xx", faulty_s / 2)];
        counts
            .map(|(code, count)| {
                format!(
                    r#"haproxy_backend_http_responses_total{{job="lb",proxy="site",code="{code}"}} {count}"#
                )
            })
            .into()
    };
    app.write_spans(&server.client(), spans).await?;
    app.write_metrics(&server.client(), series).await?;

    let phrases = ["abandons 100% of its calls to loans", "check the timeouts of web"];
    check_cause(&server.client(), &app, json!({ "service": "web" }), &phrases).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_is_bad_if_it_rejects_requests_but_not_if_its_database_fails() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);

    for (column, status, verdict) in [
        ("title", 500, "not_enough_data"),
        ("renamed", 500, "bad"),
        ("title", 401, "bad"),
        ("title", 200, "good"),
    ] {
        let spans = |time_s| {
            let (version, column, status) =
                if time_s < app.start_s { ("1", "title", 200) } else { ("2", column, status) };
            let database = [
                ("db.system", json!("postgresql")),
                ("db.statement", json!(format!("SELECT {column} FROM books"))),
                ("server.address", json!("db")),
            ];
            let mut trace = TraceBuilder::new(time_s, 0, version);
            trace.add(
                "loans",
                [1, 0],
                [0, 9],
                span("GET /", SERVER, status == 500, &[("http.response.status_code", json!(status))]),
            );
            trace.add("loans", [2, 1], [1, 5], span("SELECT", CLIENT, status == 500, &database));
            trace.resources
        };
        let client = server.client().with_tenant(&format!("{column}-{status}"));
        app.write_spans(&client, spans).await?;

        let report = client.api("/api/v1/changes/verdict", &[("service", "loans"), ("window", "4m")]).await?;
        ensure!(report["verdict"] == verdict, "{column}, {status}: {report}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_fault_keeps_its_onset_and_its_deployment() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let onset_s = LibraryApp::new(LibraryFault::None).start_s - 3 * 3600;
    let spans = (-3600..3 * 3600).step_by(5).flat_map(|offset_s| {
        let mut trace = TraceBuilder::new(onset_s + offset_s, 0, if offset_s < 0 { "1" } else { "2" });
        trace.add("loans", [1, 0], [0, 9], span("GET /", SERVER, offset_s >= 0 && offset_s % 2 == 0, &[]));
        trace.resources
    });
    client.export_traces(&Vec::from_iter(spans)).await?;

    // After three hours, the default baseline has the fault too, and only the incident knows its onset.
    for age_s in [2700, 3 * 3600] {
        let report = client.api("/api/v1/causes", &[("time", &(onset_s + age_s).to_string())]).await?;
        let [cause] = items(&report["causes"]) else { anyhow::bail!("expected one cause: {report}") };
        ensure!(cause["kind"] == "change" && cause["onset"] == onset_s as f64, "{report}");

        client
            .post_form("/api/v1/incidents", &[("time", &(onset_s + WINDOW_S).to_string())])
            .await?
            .success()?;
    }
    Ok(())
}
