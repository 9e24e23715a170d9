//! Tests of retention classes and log retention rules. Tenants have different retention periods and can
//! change their class, and a class cannot be removed while it has data. Expired log records are hidden from
//! queries and later removed from disk.

mod examples;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tricord_model::time_units::DAY_MS;
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient, TestStream, eventually};

use crate::BINARY;
use crate::faults::oracle::now_ms;

/// Writes a configuration file with the given retention classes and the class of the tenant `archive`.
fn write_settings(file: &Path, classes: &str, archive_class: &str) -> Result<()> {
    let text = format!(
        "retention: 30d\nretention_classes: {classes}\ningester:\n  limits:\n    named:\n      retention_class: short\n    \
         tenants:\n      archive:\n        retention_class: {archive_class}\n"
    );
    Ok(std::fs::write(file, text)?)
}

pub(super) async fn write_samples(client: &TestClient, days_ago: &[i64]) -> Result<()> {
    let series = RemoteSeries::new("kept", &[]);
    let add_sample = |series: RemoteSeries, days: &i64| {
        series.with_sample(now_ms() - days * DAY_MS - 40 * 60_000, *days as f64)
    };
    client.remote_write(&[days_ago.iter().fold(series, add_sample)]).await
}

/// Returns the number of samples that the client's tenant can query.
pub(crate) async fn count_samples(client: &TestClient) -> Result<f64> {
    let found = client.query("count_over_time(kept[500d])", None).await?;
    Ok(found.first().map_or(0.0, |(_, count)| count.parse().unwrap_or(f64::NAN)))
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_class_determines_tenant_retention() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    write_settings(&file, "{short: 3d, long: 400d}", "long")?;
    let flag = format!("--config={}", file.display());
    let mut tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let default = tricord.client();
    let [archive, app] = ["archive", "app"].map(|tenant| tricord.client().with_tenant(tenant));
    write_samples(&archive, &[100, 10, 0]).await?;
    write_samples(&default, &[10, 0]).await?;
    write_samples(&app, &[1, 0]).await?;
    let error = write_samples(&app, &[5])
        .await
        .expect_err("the sample is older than the retention period")
        .to_string();
    ensure!(error.contains("outside the retention period"), "{error}");
    default.flush().await?;
    let check = |expected: [f64; 3]| {
        let clients = [archive.clone(), default.clone(), app.clone()];
        async move {
            let [archive, default, app] = &clients;
            let found =
                [count_samples(archive).await?, count_samples(default).await?, count_samples(app).await?];
            ensure!(found == expected, "sample counts are {found:?}, expected {expected:?}");
            Ok(())
        }
    };
    check([3.0, 2.0, 2.0]).await?;
    for (class, expected) in [("long", 3.0), ("default", 2.0), ("short", 2.0)] {
        let name = format!("tricord_querier_class_samples{{class=\"{class}\"}}");
        ensure!(class_metric(&default, &name).await? == expected, "{name}");
    }

    // Moving a tenant to a shorter class hides its older data, but does not delete it.
    write_settings(&file, "{short: 3d, long: 400d}", "short")?;
    tricord.terminate().await?;
    tricord.restart().await?;
    check([1.0, 2.0, 2.0]).await?;
    write_settings(&file, "{short: 3d, long: 400d}", "long")?;
    tricord.kill().await?;
    tricord.restart().await?;
    check([3.0, 2.0, 2.0]).await?;

    // Expired windows are dropped only in their own class.
    write_settings(&file, "{short: 5m, long: 400d}", "long")?;
    tricord.terminate().await?;
    tricord.restart_with(&["--querier-retention-grace=1s"]).await?;
    let name = "tricord_querier_class_dropped_windows_total{class=\"short\"}";
    eventually(Duration::from_secs(30), || async {
        ensure!(class_metric(&default, name).await? == 2.0, "{name}");
        Ok(())
    })
    .await?;
    check([3.0, 2.0, 0.0]).await?;
    ensure!(default.sum_metric("tricord_querier_class_samples").await? == 5.0);

    // The node does not start if the settings omit a class that still has data.
    tricord.terminate().await?;
    write_settings(&file, "{short: 5m}", "short")?;
    let error = format!("{:#}", tricord.restart().await.expect_err("a class is missing"));
    ensure!(error.contains("retention class \"long\" has data on this node"), "{error}");
    write_settings(&file, "{short: 3d, long: 400d, new: 1d}", "new")?;
    tricord.restart().await?;
    check([1.0, 2.0, 0.0]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn omitted_class_assignment_is_kept_and_a_changed_one_is_logged() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    write_settings(&file, "{short: 3d, long: 400d}", "long")?;
    let flags = [format!("--config={}", file.display()), "--shards=1".to_owned()];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let archive = tricord.client().with_tenant("archive");

    std::fs::write(&file, "{}\n")?;
    tricord.kill().await?;
    tricord.restart().await?;
    write_samples(&archive, &[100, 0]).await?;
    client.flush().await?;
    let stored = class_metric(&client, "tricord_querier_class_samples{class=\"long\"}").await?;
    ensure!(stored == 2.0, "the stored class has {stored} samples");

    write_settings(&file, "{short: 3d, long: 400d}", "default")?;
    tricord.kill().await?;
    tricord.restart().await?;
    ensure!(count_samples(&archive).await? == 1.0, "the explicit class does not apply");

    let log = tricord.log();
    let is_warning =
        |line: &str| line.contains("retention class has changed") && line.contains("tenants.archive");
    ensure!(log.lines().any(is_warning), "{log}");
    Ok(())
}

/// Returns the value of a series in `/metrics`, given its name with labels, or 0 if it is absent.
async fn class_metric(client: &TestClient, name: &str) -> Result<f64> {
    let text = client.metrics_text().await?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    Ok(line.map_or(0.0, |value| value.trim().parse().unwrap_or(f64::NAN)))
}

#[tokio::test(flavor = "multi_thread")]
async fn log_retention_rules_hide_and_delete_expired_records() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    let rules = "retention_logs:\n- selector: '{app=~\".+\"} | detected_level=\"debug\"'\n  period: 3d\n\
                 - { selector: '{app=\"access\"}', period: 7d, tenant: default }\n";
    std::fs::write(&file, "retention: 30d\n")?;
    let flags = [
        format!("--config={}", file.display()),
        "--proxy-enable-admin-api=true".to_owned(),
        "--own-telemetry=false".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    for (app, level, days) in [
        ("shop", "debug", &[1_i64, 4, 9][..]),
        ("shop", "info", &[1, 4, 9, 20]),
        ("access", "info", &[1, 4, 9]),
        ("access", "debug", &[5]),
    ] {
        let mut stream = TestStream::new(&[("app", app)]);
        for age_days in days {
            let time_ns = (now_ms() - age_days * DAY_MS) * 1_000_000;
            stream.add_line(time_ns, &age_days.to_string(), &[("detected_level", level)]);
        }
        client.push_logs(&[stream]).await?;
    }
    ensure!(
        log_ages(&client).await? == "access debug 5, access info 1 4 9, shop debug 1 4 9, shop info 1 4 9 20"
    );

    // Expired records are hidden before and after a flush, and after they are removed from disk.
    std::fs::write(&file, format!("retention: 30d\n{rules}"))?;
    tricord.terminate().await?;
    tricord.restart().await?;
    let remaining = "access info 1 4, shop debug 1, shop info 1 4 9 20";
    ensure!(log_ages(&client).await? == remaining, "{}", log_ages(&client).await?);
    client.flush().await?;
    ensure!(log_ages(&client).await? == remaining, "{}", log_ages(&client).await?);
    client.admin("tsdb/clean_tombstones").await?;
    ensure!(log_ages(&client).await? == remaining, "{}", log_ages(&client).await?);
    ensure!(
        client.sum_metric("tricord_querier_class_log_records").await? == 7.0,
        "expired records are still on disk"
    );

    std::fs::write(&file, "retention: 30d\n")?;
    tricord.kill().await?;
    tricord.restart().await?;
    ensure!(log_ages(&client).await? == remaining, "{}", log_ages(&client).await?);
    Ok(())
}

/// Lists the ages in days of the visible log lines, grouped by app and level.
async fn log_ages(client: &TestClient) -> Result<String> {
    let start = ((now_ms() - 29 * DAY_MS) / 1_000).to_string();
    let query = [("query", "{app=~\".+\"}"), ("start", &start), ("limit", "100")];
    let response = client.get_json("/loki/api/v1/query_range", &query).await?;
    let mut found: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    for stream in response["data"]["result"].as_array().into_iter().flatten() {
        let [app, level] =
            ["app", "detected_level"].map(|name| stream["stream"][name].as_str().unwrap_or("?"));
        let days = stream["values"].as_array().into_iter().flatten().filter_map(|value| value[1].as_str());
        found
            .entry(format!("{app} {level}"))
            .or_default()
            .extend(days.filter_map(|days| days.parse::<u32>().ok()));
    }
    let text = |(key, days): (String, BTreeSet<u32>)| {
        days.into_iter().fold(key, |text, days| format!("{text} {days}"))
    };
    Ok(found.into_iter().map(text).collect::<Vec<_>>().join(", "))
}
