//! Tests that inspection compares the requests of each service only with that service's own past.

use std::cell::Cell;

use anyhow::Result;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually};

use super::inspection::{check_problems, describe, find_problems, write_minutes};
use crate::BINARY;
use crate::faults::oracle::now_ms;

const DAY: i64 = 1440;
const HEALTHY: MinuteLoad = MinuteLoad { requests: 600.0, failed_share: 0.0, seconds: 0.1 };

/// The requests of one minute.
#[derive(Clone, Copy)]
struct MinuteLoad {
    requests: f64,
    failed_share: f64,
    seconds: f64,
}

/// Writes the request counters of services. Minute 0 is yesterday's noon.
struct RequestWriter<'a> {
    client: &'a TestClient,
    noon_s: i64,
}

impl<'a> RequestWriter<'a> {
    fn new(client: &'a TestClient) -> Self {
        Self { client, noon_s: now_ms() / 86_400_000 * 86_400 - 43_200 }
    }

    /// `name` is a service, or `CALLER>CALLEE` for calls.
    async fn write(
        &self,
        name: &str,
        minutes: impl Iterator<Item = i64>,
        load: impl Fn(i64) -> MinuteLoad,
    ) -> Result<()> {
        let (job, callee) = name.split_once('>').unwrap_or((name, ""));
        let family = if callee.is_empty() {
            "http_request_duration_seconds"
        } else {
            "http_client_request_duration_seconds"
        };
        let counters = ["count{status=\"200\"", "count{status=\"500\"", "sum{status=\"200\""]
            .map(|series| (series, Cell::new(0.0)));
        let series = |minute: i64| {
            let MinuteLoad { requests, failed_share, seconds } = load(minute);
            let lines = counters.iter().zip([1.0 - failed_share, failed_share, seconds]).map(
                |((series, total), factor)| {
                    total.set(total.get() + requests * factor);
                    format!("{family}_{series},job=\"{job}\",server_address=\"{callee}\"}} {}", total.get())
                },
            );
            lines.collect()
        };
        write_minutes(self.client, self.noon_s, minutes, &series).await
    }
}

/// Rises from 0 to 1 in the last eight hours.
fn ramp(minute: i64) -> f64 {
    (1.0 + minute as f64 / 480.0).max(0.0)
}

async fn start() -> Result<SingleProcess> {
    SingleProcess::builder(BINARY)
        .flags(["--rules-inspection-interval=0s", "--proxy-enable-admin-api"])
        .start()
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_changes_are_problems_and_habits_are_not() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);
    let week = || -8 * DAY..=0;

    services
        .write("failing", week(), |minute| MinuteLoad { failed_share: 0.03 + 0.4 * ramp(minute), ..HEALTHY })
        .await?;
    services
        .write("slow", week(), |minute| MinuteLoad { seconds: 0.1 + 0.08 * ramp(minute), ..HEALTHY })
        .await?;
    services
        .write("deserted", week(), |minute| MinuteLoad { requests: 600.0 - 360.0 * ramp(minute), ..HEALTHY })
        .await?;

    // Today's run of the job starts earlier than the others.
    let is_job = |minute: i64| minute > -6 || (10..35).contains(&minute.rem_euclid(DAY));
    services
        .write("batch", week(), |minute| MinuteLoad {
            seconds: if is_job(minute) { 0.4 } else { 0.1 },
            ..HEALTHY
        })
        .await?;
    let is_weekend = |minute: i64| (minute + DAY / 2).rem_euclid(7 * DAY) < 2 * DAY;
    services
        .write("office", week(), |minute| MinuteLoad {
            requests: if is_weekend(minute) { 60.0 } else { 600.0 },
            ..HEALTHY
        })
        .await?;
    services
        .write("quiet", week(), |minute| MinuteLoad { requests: 12.0 - 7.0 * ramp(minute), ..HEALTHY })
        .await?;
    services
        .write("rare", week(), |minute| MinuteLoad {
            requests: 1.0,
            seconds: if minute > -3 { 9.0 } else { 2.0 },
            ..HEALTHY
        })
        .await?;

    check_problems(
        &client,
        services.noon_s,
        &["critical harm failing", "warning harm slow", "warning harm deserted"],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn peaks_of_several_earlier_days_excuse_only_moderate_harm() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);

    let failing = |failed_share| MinuteLoad { failed_share, ..HEALTHY };
    let slow = |seconds| MinuteLoad { seconds, ..HEALTHY };
    let cases = [
        ("broken", 2, failing(0.08), failing(0.15)),
        ("flaky", 2, failing(0.03), failing(0.03)),
        ("glitchy", 2, failing(0.008), failing(0.008)),
        ("relapsed", 1, failing(0.03), failing(0.03)),
        ("sluggish", 2, slow(0.4), slow(0.4)),
    ];
    for (name, days, earlier, current) in cases {
        let is_peak = |minute: i64| (1..=days).any(|day| (300..330).contains(&(minute + 2 * day * DAY)));
        let load = |minute: i64| match minute {
            -7.. => current,
            _ if is_peak(minute) => earlier,
            _ => HEALTHY,
        };
        services.write(name, -6 * DAY..=0, load).await?;
    }

    let findings = find_problems(&client, services.noon_s).await?;
    let mut described = Vec::from_iter(findings.iter().map(describe));
    described.sort();
    assert_eq!(
        described,
        ["critical harm broken", "critical harm relapsed", "warning harm flaky", "warning harm sluggish"],
        "{findings:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_follows_late_writes_restarts_and_deletes() -> Result<()> {
    let mut server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);
    let noon_s = services.noon_s;

    services.write("cart", -300..=0, |_| MinuteLoad { failed_share: 0.2, ..HEALTHY }).await?;
    check_problems(&client, noon_s, &[]).await?;

    services.write("cart", -3 * DAY..-300, |_| HEALTHY).await?;
    check_problems(&client, noon_s, &["critical harm cart"]).await?;

    let cached = find_problems(&client, noon_s).await?;
    server.terminate().await?;
    server.restart_with(&[]).await?;
    assert_eq!(eventually(START_TIMEOUT, || find_problems(&client, noon_s)).await?, cached);

    let end = (noon_s - 300 * 60).to_string();
    client
        .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "{job=\"cart\"}"), ("end", &end)])
        .await?
        .success()?;
    check_problems(&client, noon_s, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_failing_service_is_critical_beside_a_much_busier_one() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);

    services.write("busy", -100..=0, |_| MinuteLoad { requests: 1e6, ..HEALTHY }).await?;
    for index in 0..15 {
        let fault = if index == 0 {
            MinuteLoad { seconds: 6.0, ..HEALTHY }
        } else {
            MinuteLoad { failed_share: 0.06, ..HEALTHY }
        };
        services
            .write(&format!("small{index}"), -100..=0, |minute| if minute > -5 { fault } else { HEALTHY })
            .await?;
    }

    let findings = find_problems(&client, services.noon_s).await?;
    assert_eq!(
        Vec::from_iter(findings.iter().map(|finding| &finding["severity"])),
        ["critical"; 15],
        "{findings:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_incident_keeps_the_baseline_of_only_its_own_service() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);

    services
        .write("failing", -600..=0, |minute| MinuteLoad {
            failed_share: if minute > -480 { 0.5 } else { 0.0 },
            ..HEALTHY
        })
        .await?;
    services
        .write("cyclic", -600..=0, |minute| MinuteLoad { seconds: 0.1 + 0.1 * ramp(minute), ..HEALTHY })
        .await?;

    for minute in [-475, 0] {
        let time = (services.noon_s + minute * 60).to_string();
        let updated = client.post_form("/api/v1/incidents", &[("time", &time)]).await?.success()?.json()?;
        assert_eq!(updated["data"]["incidents"].as_array().map(Vec::len), Some(1), "{updated}");
    }
    check_problems(&client, services.noon_s, &["critical harm failing"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_change_in_a_large_tenant_has_one_cause_with_its_evidence() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);
    let days = || -3 * DAY..=0;

    for name in ["web", "web>cart", "cart"] {
        services
            .write(name, days(), |minute| MinuteLoad { seconds: 0.1 + 0.4 * ramp(minute), ..HEALTHY })
            .await?;
    }
    let goroutines =
        |minute| vec![format!("go_goroutines{{job=\"cart\"}} {}", 100.0 + 9000.0 * ramp(minute))];
    write_minutes(&client, services.noon_s, days(), &goroutines).await?;
    let others = |_| Vec::from_iter((0..250).map(|index| format!("up{{job=\"other{index}\"}} 1")));
    write_minutes(&client, services.noon_s, -5..=0, &others).await?;

    check_problems(&client, services.noon_s, &["critical harm cart"]).await?;
    let finding = &find_problems(&client, services.noon_s).await?[0];
    assert!(finding["evidence"].to_string().contains("number of goroutines"), "{finding}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_that_does_not_return_is_a_problem_unless_the_service_is_gone() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);

    let load = |minute| MinuteLoad { requests: if minute > -240 { 0.0 } else { 600.0 }, ..HEALTHY };
    services.write("unreachable", -3 * DAY..=0, load).await?;
    services.write("removed", -3 * DAY..=-240, load).await?;
    check_problems(&client, services.noon_s, &["warning harm unreachable"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn daily_failures_do_not_excuse_a_rare_endpoint_that_is_down() -> Result<()> {
    let server = start().await?;
    let client = server.client();
    let services = RequestWriter::new(&client);

    let is_peak = |minute: i64| (600..630).contains(&minute.rem_euclid(DAY));
    let load = |minute| MinuteLoad { failed_share: if is_peak(minute) { 0.05 } else { 0.0 }, ..HEALTHY };
    services.write("shop", -3 * DAY..=0, load).await?;

    let refunds = |minute: i64| {
        let counts = [(200, 200 + minute.min(-6)), (500, (minute + 6).max(0))];
        let family = "http_request_duration_seconds_count";
        counts
            .map(|(status, count)| {
                format!(r#"{family}{{job="shop",handler="/refund",status="{status}"}} {}"#, 12 * count)
            })
            .into()
    };
    write_minutes(&client, services.noon_s, -200..=0, &refunds).await?;
    check_problems(&client, services.noon_s, &["critical harm shop"]).await
}
