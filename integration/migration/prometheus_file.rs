//! Tests of the `--scrape-config` file: rules, alerting, warnings, validation and reloading.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::routing::get;
use tricord_testkit::SingleProcess;

use crate::BINARY;
use crate::mock_server::serve;
use crate::rules::mock_alertmanager::MockAlertmanager;

const TIMEOUT: Duration = Duration::from_secs(30);
const RELOAD_METRIC: &str = "tricord_scrape_config_last_reload_successful";
const ALERT_RULES: &str = "groups: [{name: alerts, rules: [{alert: Hot, expr: 'temperature > 20'}]}]";

/// Serves one gauge at `/metrics`, and returns the `host:port`.
async fn start_exporter() -> Result<String> {
    let router = Router::new().route("/metrics", get(|| async { "temperature 21\n" }));
    Ok(serve(router).await?.to_string())
}

fn alerting_section(alertmanager: &MockAlertmanager) -> String {
    format!(
        "alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}\n",
        alertmanager.address
    )
}

fn jobs_section(name: &str, exporter: &str) -> String {
    format!("scrape_configs: [{{job_name: {name}, static_configs: [{{targets: ['{exporter}']}}]}}]\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn applies_and_reloads_jobs_rules_and_alerting() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text);
    let exporter = start_exporter().await?;
    let (mut first, mut second) = (MockAlertmanager::start().await?, MockAlertmanager::start().await?);
    let mut from_flag = MockAlertmanager::start().await?;
    let main_file = |site: &str, rule_files: &str, alertmanager: &MockAlertmanager| {
        format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{site: {site}}}}}\n\
             rule_files: [{rule_files}]\nscrape_config_files: [jobs-*.yml]\n\
             storage: {{tsdb: {{out_of_order_time_window: 1h}}}}\nruntime: {{gogc: 50}}\n{}{}",
            alerting_section(alertmanager),
            jobs_section("main", &exporter),
        )
    };
    write("prometheus.yml", &main_file("east", "alerts.yml", &first))?;
    write("alerts.yml", ALERT_RULES)?;
    write("flag.yml", "groups: [{name: flag, interval: 1s, rules: [{record: from_flag, expr: vector(3)}]}]")?;
    let path = dir.path().display();
    let flags = [
        format!("--scrape-config=shop@{path}/prometheus.yml"),
        format!("--rule-files={path}/flag.yml"),
        format!("--alertmanager=http://{}", from_flag.address),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (default, shop) = (tricord.client(), tricord.client().with_tenant("shop"));

    // External labels are added to alerts, but not to stored series.
    shop.wait_for_value(TIMEOUT, "temperature{job='main', site=''}", 21.0).await?;
    for alertmanager in [&mut first, &mut from_flag] {
        let alert = alertmanager.next_alert(TIMEOUT).await?;
        ensure!(alert["labels"]["alertname"] == "Hot" && alert["labels"]["site"] == "east", "{alert}");
    }
    default.wait_for_value(TIMEOUT, "from_flag", 3.0).await?;
    ensure!(default.query("temperature", None).await?.is_empty(), "scraped into the wrong tenant");
    let rules = shop.get("/api/v1/rules", &[]).await?.json()?["data"].take();
    ensure!(rules["groups"][0]["interval"].as_f64() == Some(1.0), "{rules}");
    let config = shop.get("/api/v1/status/config", &[]).await?.json()?["data"]["yaml"].take();
    ensure!(config.as_str().is_some_and(|text| text.contains(r#""scrape_interval": "1s""#)), "{config}");
    let log = tricord.log();
    let warnings = log.lines().filter(|line| line.contains("ignoring a key") && line.contains("runtime"));
    ensure!(warnings.count() == 1, "{log}");

    // An invalid included file keeps the previous jobs.
    write("jobs-1.yml", "scrape_configs: [{job_name: extra, azure_sd_configs: []}]")?;
    default.wait_for_metric(TIMEOUT, RELOAD_METRIC, 0.0).await?;
    ensure!(tricord.log().contains("azure_sd_configs"), "{}", tricord.log());
    shop.wait_for_value(TIMEOUT, "up{job='main'}", 1.0).await?;

    write("jobs-1.yml", &jobs_section("extra", &exporter))?;
    write("added.yml", "groups: [{name: added, rules: [{record: added, expr: vector(7)}]}]")?;
    write("prometheus.yml", &main_file("west", "alerts.yml, added.yml", &second))?;
    default.wait_for_metric(TIMEOUT, RELOAD_METRIC, 1.0).await?;
    shop.wait_for_value(TIMEOUT, "temperature{job='extra'}", 21.0).await?;
    shop.wait_for_value(TIMEOUT, "added", 7.0).await?;
    let rules = default.get("/api/v1/rules", &[]).await?.json()?["data"].take();
    ensure!(rules["groups"][0]["name"] == "flag", "the reload removed the groups of --rule-files: {rules}");

    // A change of a rule file alone is reloaded too, and its alert uses the new alerting section.
    write("added.yml", "groups: [{name: added, rules: [{alert: New, expr: vector(1)}]}]")?;
    loop {
        let alert = second.next_alert(TIMEOUT).await?;
        if alert["labels"]["alertname"] == "New" {
            ensure!(alert["labels"]["site"] == "west", "{alert}");
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alerting_config_replaces_the_alerting_section() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text);
    let (ignored, mut used) = (MockAlertmanager::start().await?, MockAlertmanager::start().await?);
    let global =
        "global: {evaluation_interval: 1s, external_labels: {site: east}}\nrule_files: [rules.yml]\n";
    write("prometheus.yml", &format!("{global}{}", alerting_section(&ignored)))?;
    write("rules.yml", "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]")?;
    write("alerting.yml", &alerting_section(&used))?;
    let path = dir.path().display();
    let flags =
        [format!("--scrape-config={path}/prometheus.yml"), format!("--alerting-config={path}/alerting.yml")];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let alert = used.next_alert(TIMEOUT).await?;
    ensure!(alert["labels"]["site"].is_null(), "{alert}");
    let alertmanagers = tricord.client().get("/api/v1/alertmanagers", &[]).await?.success()?.text();
    ensure!(!alertmanagers.contains(&format!("{}/", ignored.address)), "{alertmanagers}");
    ensure!(tricord.log().contains("because --alerting-config is set"), "{}", tricord.log());
    Ok(())
}

fn check(path: &Path) -> Result<Output> {
    Ok(Command::new(BINARY).arg("check-scrape-config").arg(path).output()?)
}

#[tokio::test]
async fn invalid_files_are_rejected_by_the_check_and_at_startup() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("prometheus.yml");
    std::fs::write(dir.path().join("bad.yml"), "groups: [{name: g, rules: [{record: r, expr: 'up('}]}]")?;
    for (text, expected) in [
        (
            "scrape_configs:\n- job_name: j\n  lightsail_sd_configs: [{secret_key: hunter2}]\n",
            "`lightsail_sd_configs` at line 3",
        ),
        (
            "global:\n  convert_classic_histograms_to_nhcb: true\nscrape_configs: [{job_name: j}]\n",
            "convert_classic_histograms_to_nhcb",
        ),
        ("rule_files: [bad.yml]\n", "bad.yml:1:"),
        ("alerting: {alertmanagers: [{api_version: v1}]}\n", "api_version"),
        ("hunter2\n", "invalid type"),
    ] {
        std::fs::write(&path, text)?;
        let output = check(&path)?;
        let check_error = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success(), "{text}");
        let flag = format!("--scrape-config={}", path.display());
        let started = SingleProcess::builder(BINARY).flags([flag]).start().await;
        let startup_error = started.err().map(|error| format!("{error:#}")).unwrap_or_default();
        for error in [check_error, startup_error] {
            ensure!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
    Ok(())
}

#[test]
fn check_reports_counts_and_warnings() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("prometheus.yml");
    std::fs::write(dir.path().join("alerts.yml"), ALERT_RULES)?;
    let text = "rule_files: [alerts.yml, gone.yml]\nremote_read: [{url: u}]\n\
                scrape_configs: [{job_name: a}, {job_name: b}]\n";
    std::fs::write(&path, text)?;
    let output = check(&path)?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success() && stdout.contains("2 jobs, 1 rule group, no errors"), "{output:?}");
    ensure!(stderr.contains("remote_read") && stderr.contains("gone.yml"), "{stderr}");
    Ok(())
}

#[test]
#[ignore = "needs Prometheus"]
fn check_accepts_the_file_of_debians_package() -> Result<()> {
    let output = check(Path::new("/etc/prometheus/prometheus.yml"))?;
    ensure!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn alerting_section_of_a_tenant_does_not_apply_to_other_tenants() -> Result<()> {
    let mut of_shop = MockAlertmanager::start().await?;
    let mut shared = MockAlertmanager::start().await?;

    let dir = tempfile::tempdir()?;
    let rules = "groups: [{name: g, interval: 1s, rules: [\
                 {alert: Always, expr: vector(1), annotations: {summary: 'in {{ $externalLabels.site }}'}}]}]";
    let main_file = format!("global: {{external_labels: {{site: sydney}}}}\n{}", alerting_section(&of_shop));
    std::fs::write(dir.path().join("rules.yml"), rules)?;
    std::fs::write(dir.path().join("prometheus.yml"), main_file)?;

    let path = dir.path().display();
    let flags = [
        format!("--scrape-config=shop@{path}/prometheus.yml"),
        format!("--rule-files=shop@{path}/rules.yml,bank@{path}/rules.yml"),
        format!("--alertmanager=http://{}", shared.address),
        "--rules-resend-delay=1s".to_owned(),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    // An Alertmanager that served both tenants would get the same alerts as the shared one, in the same order.
    let mut has_bank_alert = false;
    for _ in 0..30 {
        let alert = of_shop.next_alert(TIMEOUT).await?;
        ensure!(alert["labels"]["tricord_tenant"] == "shop", "{alert}");
        ensure!(alert["annotations"]["summary"] == "in sydney", "{alert}");

        let alert = shared.next_alert(TIMEOUT).await?;
        has_bank_alert = alert["labels"]["tricord_tenant"] == "bank";
        if has_bank_alert {
            ensure!(!alert.to_string().contains("sydney"), "{alert}");
            break;
        }
    }
    ensure!(has_bank_alert, "the shared Alertmanager got no alert of the tenant bank");

    for (tenant, count) in [("shop", 2), ("bank", 1)] {
        let listing = tricord.client().with_tenant(tenant).get("/api/v1/alertmanagers", &[]).await?.json()?;
        ensure!(
            listing["data"]["activeAlertmanagers"].as_array().map(Vec::len) == Some(count),
            "{tenant}: {listing}"
        );
    }
    Ok(())
}
