//! Tests what `/api/v1/inspect` finds apart from requests: forecasts, missing data, backlogs and new errors.

mod rare_samples;
mod removals;
mod silence;

use std::fmt::Write;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    START_TIMEOUT, SingleProcess, SpanKind, TestClient, TestSpan, TestStream, eventually, items,
    log_push_body,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const HISTORY_MINUTES: i64 = 7 * 60;

/// Returns the lines of one minute, without timestamps. The minute is 0 at the inspected time, and negative before.
type SeriesAt<'a> = &'a dyn Fn(i64) -> Vec<String>;

/// Writes the samples of some minutes around `time_s`.
pub(super) async fn write_minutes(
    client: &TestClient,
    time_s: i64,
    minutes: impl Iterator<Item = i64>,
    series: SeriesAt<'_>,
) -> Result<()> {
    let mut text = String::new();
    for minute in minutes {
        for line in series(minute) {
            writeln!(text, "{line} {}000", time_s + minute * 60)?;
        }
    }
    eventually(START_TIMEOUT, || client.import(&text)).await
}

/// Returns the findings that can open an incident.
pub(super) async fn find_problems(client: &TestClient, time_s: i64) -> Result<Vec<Value>> {
    let response = client.get_json("/api/v1/inspect", &[("time", &time_s.to_string())]).await?;
    ensure!(items(&response["warnings"]).is_empty(), "{response}");
    Ok(items(&response["data"]["findings"])
        .iter()
        .filter(|finding| finding["severity"] != "info")
        .cloned()
        .collect())
}

/// Compares the severity, the kind and the entity of those findings.
pub(super) async fn check_problems(client: &TestClient, time_s: i64, expected: &[&str]) -> Result<()> {
    let findings = find_problems(client, time_s).await?;
    ensure!(
        Vec::from_iter(findings.iter().map(describe)) == expected,
        "expected {expected:?}: {}",
        json!(findings)
    );
    Ok(())
}

/// Writes a history that ends at `time_s`, and returns the findings at that time.
async fn inspect(client: &TestClient, time_s: i64, series: SeriesAt<'_>) -> Result<Vec<Value>> {
    write_minutes(client, time_s, -HISTORY_MINUTES..=0, series).await?;

    let report = client.api("/api/v1/inspect", &[("time", &time_s.to_string())]).await?;
    Ok(items(&report["findings"]).to_vec())
}

pub(super) fn describe(finding: &Value) -> String {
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
async fn hosts_that_were_always_saturated_have_findings() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;

    let series = |minute: i64| {
        let waiting_s = (HISTORY_MINUTES + minute) * 54;
        let others = vec![
            r#"node_cpu_seconds_total{job="node",instance="busy:9100",cpu="0",mode="idle"} 1"#.to_owned(),
            format!(
                r#"node_pressure_cpu_waiting_seconds_total{{job="node",instance="busy:9100"}} {waiting_s}"#
            ),
            r#"node_filesystem_readonly{job="node",instance="image:9100",mountpoint="/",fstype="ext4"} 1"#
                .to_owned(),
        ];
        [disk("full", 1.0), disk("image", 1.0), others].concat()
    };
    let findings = inspect(&server.client(), time_s, &series).await?;

    let mut described: Vec<String> = findings.iter().map(describe).collect();
    described.sort();
    let expected = ["critical saturation full", "warning saturation busy", "warning saturation image"];
    ensure!(described == expected, "{findings:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_lived_certificate_is_a_problem_only_if_its_renewal_is_late() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;

    // It is valid for 24 hours, and was renewed once, 22 hours ago.
    let series = |minute: i64| {
        let expiry_s = time_s + 3600 * if minute < -22 * 60 { -14 } else { 2 };
        vec![format!(r#"probe_ssl_earliest_cert_expiry{{job="probe",instance="shop.example"}} {expiry_s}"#)]
    };
    write_minutes(&client, time_s, -24 * 60..=0, &series).await?;

    check_problems(&client, time_s - 6 * 3600, &[]).await?;
    check_problems(&client, time_s, &["critical forecast probe"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_probe_is_critical_unless_the_same_probe_succeeds_elsewhere() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;

    let series = |minute: i64| {
        let is_early = minute < -10;
        let probes = [
            (r#"job="web",instance="https://shop.example.com/pay""#, is_early),
            (r#"job="web",instance="https://shop.example.com/""#, true),
            (r#"job="tls",instance="tls://shop.example.com:443""#, true),
            (r#"job="tcp",instance="tcp://db.example.com:5432""#, false),
            (r#"job="regions",instance="east:9115",target="https://cdn.example.com/""#, is_early),
            (r#"job="regions",instance="west:9115",target="https://cdn.example.com/""#, true),
        ];
        let results = probes.map(|(labels, is_up)| format!("probe_success{{{labels}}} {}", u8::from(is_up)));
        let expired = format!("probe_ssl_earliest_cert_expiry{{{}}} {}", probes[2].0, time_s - 86_400);
        Vec::from_iter(results.into_iter().chain([expired]))
    };
    write_minutes(&client, time_s, -30..=0, &series).await?;

    let findings = find_problems(&client, time_s).await?;
    let summaries = Vec::from_iter(findings.iter().map(|finding| finding["summary"].to_string())).concat();
    for address in ["https://shop.example.com/pay", "tcp://db.example.com:5432", "https://cdn.example.com/"] {
        ensure!(summaries.contains(&format!("{address} is down")), "{summaries}");
        ensure!(summaries.contains(&format!("check that {address} is running")), "{summaries}");
    }

    let mut problems = Vec::from_iter(findings.iter().map(describe));
    problems.sort();
    let expected = [
        "critical saturation tls",
        "critical unavailable db.example.com",
        "critical unavailable shop.example.com",
        "warning unavailable cdn.example.com",
    ];
    ensure!(problems == expected, "{problems:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_samples_of_a_steadily_full_heap_are_no_problem() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;

    let series = |minute: i64| {
        let labels = r#"{job="cadvisor",namespace="shop",pod="cart-0",container="cart",image="cart"}"#;
        let used_mib = match minute {
            -30 => 940,
            0.. => 999,
            _ => 970,
        };
        vec![
            format!("container_memory_working_set_bytes{labels} {}", used_mib << 20),
            format!("container_spec_memory_limit_bytes{labels} {}", 1000 << 20),
        ]
    };
    write_minutes(&client, time_s, -120..=3, &series).await?;

    check_problems(&client, time_s, &[]).await?;
    check_problems(&client, time_s + 180, &["critical saturation cart"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_in_hourly_steps_keeps_its_forecast() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 7200;
    let series = |minute: i64| disk("batch", 0.75 + 0.02 * minute.div_euclid(60) as f64);
    write_minutes(&client, time_s, -HISTORY_MINUTES..=55, &series).await?;

    client.request("POST", &format!("/api/v1/incidents?time={}", time_s + 25 * 60), "").await?.success()?;
    check_problems(&client, time_s + 50 * 60, &["warning forecast batch"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_service_differs_from_an_outage_of_ingestion() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;
    let services = ["bank", "cart", "mail", "web"];

    let cases: [(&str, &[&str], &[&str]); 3] = [
        ("healthy", &[], &[]),
        ("dead", &["mail"], &["critical silence mail"]),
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

#[tokio::test(flavor = "multi_thread")]
async fn staggered_instances_with_a_long_interval_are_silent_only_after_it() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let boundary_s = (now_ms() / 1000 - 7200) / 600 * 600;

    // Every 10 minutes, `mail` sends from one instance just before the catalog's boundary, and from one at it.
    let series = |minute: i64| {
        let mut lines = vec![r#"queue_length{job="web",instance="web:80"} 1"#.to_owned()];
        if minute <= 0 && (minute + 1).rem_euclid(10) < 2 {
            lines.push(format!(r#"queue_length{{job="mail",instance="mail-{}:80"}} 1"#, minute & 1));
        }
        lines
    };
    write_minutes(&client, boundary_s, -HISTORY_MINUTES..=12, &series).await?;

    check_problems(&client, boundary_s + 8 * 60, &[]).await?;
    check_problems(&client, boundary_s + 12 * 60, &["critical silence mail"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_burst_of_requests_is_no_usual_traffic() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let burst_s = now_ms() / 1000 - 1800;

    for (service, first_trace, times_s) in
        [("once", 1, vec![burst_s; 50]), ("web", 100, Vec::from_iter(burst_s - 200..burst_s + 900))]
    {
        let spans = times_s.iter().zip(first_trace..).map(|(time_s, trace): (_, u64)| {
            let start_ns = time_s * 1_000_000_000;
            TestSpan::new(trace, 1_u64, "work", start_ns, start_ns + 1_000_000).with_kind(SpanKind::Server)
        });
        client.export_spans(&[("service.name", service)], &Vec::from_iter(spans)).await?;
    }
    check_problems(&client, burst_s + 420, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn results_of_rules_do_not_hide_missing_data() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;
    let outage: &[&str] = &["critical ingestion_outage all signals"];

    // Each case has the metric that stops, the minute in which it stops, and the metric that continues.
    let cases = [
        ("recorded", "queue_length", -10, "job:queue_length:avg1h", outage),
        ("firing", "queue_length", -180, "ALERTS", outage),
        ("scraped", "queue_length", -10, "up", &[]),
        ("aggregated", "job:queue_length:avg1h", -10, "", outage),
    ];
    for (tenant, stopped, last_minute, continuing, expected) in cases {
        let series = |minute: i64| {
            let metrics = [if minute <= last_minute { stopped } else { "" }, continuing];
            let metrics = metrics.into_iter().filter(|metric| !metric.is_empty());
            metrics
                .flat_map(|metric| ["bank", "cart"].map(|job| format!(r#"{metric}{{job="{job}"}} 1"#)))
                .collect()
        };
        let findings = inspect(&server.client().with_tenant(tenant), time_s, &series).await?;
        ensure!(findings.iter().map(describe).collect::<Vec<_>>() == expected, "{tenant}: {findings:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latency_of_envoy_is_in_milliseconds() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;

    let series = |minute: i64| {
        let labels = r#"job="envoy",envoy_cluster_name="cart""#;
        let requests = 600 * (minute + 60);
        let total_ms = 20 * requests + 500 * 600 * (minute + 5).max(0);
        vec![
            format!(r#"envoy_cluster_upstream_rq{{{labels},envoy_response_code="200"}} {requests}"#),
            format!("envoy_cluster_upstream_rq_time_count{{{labels}}} {requests}"),
            format!("envoy_cluster_upstream_rq_time_sum{{{labels}}} {total_ms}"),
        ]
    };
    write_minutes(&server.client(), time_s, -60..=0, &series).await?;

    let findings = find_problems(&server.client(), time_s).await?;
    ensure!(findings.len() == 1 && findings[0]["summary"].to_string().contains("520 ms"), "{findings:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnect_in_istio_is_a_failure_only_without_a_response() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;

    for (tenant, status, is_failure) in [
        ("abandoned", r#"response_code="0""#, true),
        ("http", r#"response_code="200""#, false),
        ("grpc", r#"response_code="200",grpc_response_status="0""#, false),
    ] {
        let series = |minute: i64| {
            let labels = r#"job="mesh",reporter="destination",destination_workload="cart""#;
            let disconnected = 300 * (minute + 5).max(0);
            let completed = 600 * (minute + 60) - disconnected;
            vec![
                format!(r#"istio_requests_total{{{labels},response_code="200"}} {completed}"#),
                format!(r#"istio_requests_total{{{labels},{status},response_flags="DC"}} {disconnected}"#),
            ]
        };
        let client = server.client().with_tenant(tenant);
        write_minutes(&client, time_s, -60..=0, &series).await?;

        let findings = find_problems(&client, time_s).await?;
        ensure!(findings.len() == usize::from(is_failure), "{tenant}: {findings:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_compared_with_itself_and_its_check_can_be_disabled() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;
    let series = |minute: i64| {
        let lengths = [("always-long", 9000), ("mail", if minute < -25 || minute == -10 { 10 } else { 900 })];
        lengths.map(|(key, length)| format!(r#"redis_key_size{{job="redis",key="{key}"}} {length}"#)).into()
    };
    write_minutes(&client, time_s, -180..=0, &series).await?;

    let entity = "kind=queue&name=mail";
    for (method, expected) in
        [("DELETE", &["warning anomaly mail"][..]), ("PUT", &[]), ("DELETE", &["warning anomaly mail"])]
    {
        client
            .request(method, &format!("/api/v1/checks/disabled?{entity}&check=length"), "")
            .await?
            .success()?;
        check_problems(&client, time_s, expected).await?;

        let listed = client
            .request("GET", &format!("/api/v1/checks?{entity}&time={time_s}"), "")
            .await?
            .success()?
            .json()?;
        let fields =
            ["name", "value", "usual", "max", "is_disabled"].map(|field| &listed["data"]["checks"][0][field]);
        assert_eq!(json!(fields), json!(["length", 900.0, 10.0, 60.0, method == "PUT"]));
    }
    assert_eq!(client.request("PUT", &format!("/api/v1/checks/disabled?{entity}"), "").await?.status, 400);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_error_message_is_found_among_the_usual_ones() -> Result<()> {
    check_new_error_message(5_000).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_error_message_is_found_among_sixty_times_as_many_usual_ones() -> Result<()> {
    check_new_error_message(250).await
}

async fn check_new_error_message(interval_ms: usize) -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;

    let lines = (-7_200_000..0).step_by(interval_ms).map(|offset_ms| {
        let problem =
            if offset_ms > -900_000 && offset_ms % 15_000 == 0 { "has no currency" } else { "was canceled" };
        ((time_s * 1000 + offset_ms) * 1_000_000, format!("level=error msg=\"order {offset_ms} {problem}\""))
    });
    let body = log_push_body(&[TestStream::new(&[("service_name", "billing")]).with_lines(lines)]);
    let request = tricord_testkit::http_client_builder().build()?.post(client.url("/loki/api/v1/push"));
    request.header("Content-Type", "application/json").body(body).send().await?.error_for_status()?;

    check_problems(&client, time_s - 900, &[]).await?;
    let findings = find_problems(&client, time_s).await?;
    ensure!(
        findings.len() == 1 && findings[0]["summary"].to_string().contains("has no currency"),
        "{findings:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_host_is_not_compared_with_zero() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let start_s = now_ms() / 60_000 * 60 - 900;

    let mut text = String::new();
    for age_s in (0..600).step_by(15) {
        let labels = r#"{job="node",instance="web-1:9100"}"#;
        let time_ms = (start_s + age_s) * 1000;
        writeln!(text, "node_memory_MemAvailable_bytes{labels} 900 {time_ms}")?;
        writeln!(text, "node_memory_MemTotal_bytes{labels} 1000 {time_ms}")?;
        writeln!(text, "node_pressure_cpu_waiting_seconds_total{labels} {} {time_ms}", 1000 + age_s)?;
    }
    eventually(START_TIMEOUT, || client.import(&text)).await?;

    for age_s in (60..300).step_by(5) {
        let report = client.api("/api/v1/inspect", &[("time", &(start_s + age_s).to_string())]).await?;
        ensure!(!report.to_string().contains("instead of 0%"), "after {age_s} s: {report}");
    }
    Ok(())
}
