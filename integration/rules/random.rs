//! Differential test of the ruler. Tricord and Debian's Prometheus evaluate the same random rules over data
//! that changes in phases, and each notifies its own real Alertmanager. Rule states, recorded series and
//! notifications must match.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tricord_model::STALE_NAN;
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient, TestProcess, eventually, free_ports};

use super::real_alertmanager::RealAlertmanager;
use super::{BINARY, TIMEOUT, write_file};
use crate::prometheus_process::spawn_prometheus;
use crate::webhook_receiver::WebhookReceiver;

const GROUP_COUNT: usize = 6;
const POD_COUNT: usize = 6;
const PHASE_COUNT: usize = 6;
/// Query that returns the current phase once it has lasted longer than any `for` or `keep_firing_for`
/// duration.
const SETTLED_PHASE_QUERY: &str = "min_over_time(phase[7s])";
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

fn pick<'a>(rng: &mut StdRng, choices: &[&'a str]) -> &'a str {
    choices[rng.random_range(0..choices.len())]
}

/// Returns a group whose rules read the `load` series or the output of earlier rules.
fn random_group(rng: &mut StdRng, group_index: usize) -> String {
    let mut text = format!("- name: g{group_index}\n  interval: 1s\n  rules:\n");
    let mut recorded = vec!["load".to_owned()];
    for rule in 0..6 {
        let input = recorded[rng.random_range(0..recorded.len())].clone();
        let n = rng.random_range(0..5);
        if rule < 2 || rng.random_bool(0.3) {
            let expr = match rng.random_range(0..6) {
                0 => format!("sum by (zone) ({input})"),
                1 => format!("count({input} > {n}) or vector(0)"),
                2 => format!("max without (pod) ({input}) - min without (pod) ({input})"),
                3 => format!("{input} * {n}"),
                4 => format!("{input} == scalar(max({input}))"),
                _ => format!("{input} unless on (zone) (load == {n})"),
            };
            let name = format!("g{group_index}:r{rule}");
            let labels = pick(rng, &["", ", labels: { team: shop }", ", labels: { zone: all }"]);
            let _ = writeln!(text, "  - {{ record: '{name}', expr: '{expr}'{labels} }}");
            recorded.push(name);
            continue;
        }
        let expr = match rng.random_range(0..4) {
            0 => format!("{input} > {n}"),
            1 => format!("absent({input}{{pod=\"{n}\"}})"),
            2 => format!("sum({input}) >= bool {n}"),
            _ => format!("{input} == {n} or {input} > 7"),
        };
        let severity = pick(rng, &["page", "{{ if gt $value 2.0 }}page{{ else }}ticket{{ end }}"]);
        let (pending, keep_firing) = (rng.random_range(0..3), rng.random_range(0..3));
        let _ = writeln!(
            text,
            "  - alert: A{group_index}{rule}\n    expr: '{expr}'\n    for: {pending}s\n    keep_firing_for: {keep_firing}s\n    \
             labels: {{ severity: '{severity}' }}\n    \
             annotations: {{ text: '{{{{ $labels.zone | title }}}} has {{{{ printf \"%.1f\" $value }}}}' }}"
        );
    }
    text
}

/// Returns each pod's value for one phase. `None` marks the series as stale.
fn random_values(rng: &mut StdRng) -> Vec<Option<f64>> {
    (0..POD_COUNT).map(|_| rng.random_bool(0.8).then(|| f64::from(rng.random_range(0..5)))).collect()
}

/// Writes the same samples to both servers at every `WRITE_INTERVAL`.
async fn write_continuously(clients: [TestClient; 2], phase: usize, values: Vec<Option<f64>>) -> Result<()> {
    let mut ticker = tokio::time::interval(WRITE_INTERVAL);
    loop {
        ticker.tick().await;
        let now_ms = Timestamp::now().as_millisecond();
        let load = values.iter().enumerate().map(|(pod, value)| {
            let (pod, zone) = (pod.to_string(), ["north", "south"][pod % 2]);
            RemoteSeries::new("load", &[("pod", &pod), ("zone", zone)])
                .with_sample(now_ms, value.unwrap_or(STALE_NAN))
        });
        let phase = RemoteSeries::new("phase", &[]).with_sample(now_ms, phase as f64);
        let series: Vec<_> = load.chain([phase]).collect();
        for client in &clients {
            client.remote_write(&series).await?;
        }
    }
}

/// Removes timestamps, paths and error messages from a response, and sorts its arrays.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for field in
                ["evaluationTime", "lastEvaluation", "activeAt", "keepFiringSince", "file", "lastError"]
            {
                fields.remove(field);
            }
            // Prometheus 2 omits empty label sets, but Prometheus 3 includes them.
            fields.retain(|_, field| field.as_object().is_none_or(|inner| !inner.is_empty()));
            fields.values_mut().for_each(normalize);
        }
        Value::Array(values) => {
            values.iter_mut().for_each(normalize);
            values.sort_by_key(Value::to_string);
        }
        _ => {}
    }
}

/// Returns the rules with their alerts, the recorded series, and the active alerts in Alertmanager.
async fn fetch_state(client: &TestClient, alertmanager: &TestClient) -> Result<[Value; 3]> {
    let mut rules = client.get_json("/api/v1/rules", &[]).await?;
    let mut recorded = client.query(r#"{__name__=~"g.+:r.+"}"#, None).await?;
    recorded.sort();
    let mut active_alerts = alertmanager.get_json("/api/v2/alerts", &[("active", "true")]).await?;
    for alert in active_alerts.as_array_mut().context("response is not an array")? {
        *alert = serde_json::json!([alert["labels"], alert["annotations"]]);
    }
    normalize(&mut rules);
    normalize(&mut active_alerts);
    Ok([rules, serde_json::to_value(recorded)?, active_alerts])
}

fn start_prometheus(dir: &Path, rules: &Path, alertmanager: &str) -> Result<(TestProcess, TestClient)> {
    let config = format!(
        "rule_files: ['{}']\nalerting: {{ alertmanagers: [{{ static_configs: [{{ targets: ['{alertmanager}'] }}] }}] }}\n",
        rules.display()
    );
    let config = write_file(dir, "prometheus.yml", &config)?;
    let [port] = free_ports::<1>()?;
    spawn_prometheus(&config, port, &["--rules.alert.resend-delay=4s", "--web.enable-remote-write-receiver"])
}

/// Returns the status (firing or resolved) and labels of each alert received so far.
fn notified_alerts(receiver: &WebhookReceiver) -> BTreeSet<String> {
    let requests = receiver.requests();
    let alerts = requests.iter().flat_map(|request| request.alerts());
    alerts.map(|alert| format!("{} {}", alert["status"], alert["labels"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager and Prometheus"]
async fn random_rules_send_same_alerts_as_prometheus() -> Result<()> {
    let seed = tricord_testkit::env_number("FUZZ_SEEDS", 1);
    let rng = &mut StdRng::seed_from_u64(seed);
    let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
    let groups: String = (0..GROUP_COUNT).map(|group_index| random_group(rng, group_index)).collect();
    let rules = write_file(dirs[0].path(), "rules.yaml", &format!("groups:\n{groups}"))?;
    let receivers = [WebhookReceiver::start().await?, WebhookReceiver::start().await?];
    let route = "{ receiver: all, group_by: ['...'], group_wait: 100ms, group_interval: 1s }";
    let mut alertmanagers = Vec::new();
    for (dir, receiver) in dirs.iter().zip(&receivers) {
        let hooks = format!("webhook_configs: [{{ url: '{}' }}]", receiver.url);
        let config = format!("route: {route}\nreceivers: [{{ name: all, {hooks} }}]\n");
        alertmanagers.push(RealAlertmanager::start(dir.path(), &config)?);
    }
    // The query offset is needed because the samples of one request reach their shards at different times.
    let flags = [
        format!("--rule-files={}", rules.display()),
        format!("--alertmanager=http://{}", alertmanagers[0].address),
        "--rules-query-offset=2s".to_owned(),
        "--rules-resend-delay=4s".to_owned(),
        "--rules-hints=false".to_owned(),
        "--own-telemetry=false".to_owned(),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (_prometheus, theirs) = start_prometheus(dirs[1].path(), &rules, &alertmanagers[1].address)?;
    let ours = tricord.client();
    eventually(TIMEOUT, || async { theirs.get("/-/ready", &[]).await?.success() }).await?;
    for phase in 0..=PHASE_COUNT {
        // The servers start at different times. The first phases have no data, so that alerts on absent
        // series fire in both.
        let values = if phase < 2 { vec![None; POD_COUNT] } else { random_values(rng) };
        let clients = [ours.clone(), theirs.clone()];
        let writer = tokio::spawn(write_continuously(clients, phase, values.clone()));
        let settled = eventually(TIMEOUT, || async {
            for client in [&ours, &theirs] {
                ensure!(
                    client.value(SETTLED_PHASE_QUERY, None).await? == phase as f64,
                    "the previous phase has not settled"
                );
            }
            let ours = fetch_state(&ours, &alertmanagers[0].client).await?;
            let theirs = fetch_state(&theirs, &alertmanagers[1].client).await?;
            for (ours, theirs) in ours.iter().zip(&theirs) {
                ensure!(ours == theirs, "Tricord:\n{ours:#}\nPrometheus:\n{theirs:#}");
            }
            ensure!(
                phase < 2 || !theirs[1].as_array().context("no series")?.is_empty(),
                "nothing was recorded"
            );
            Ok(())
        });
        let settled = settled.await;
        writer.abort();
        settled.with_context(|| format!("seed {seed}, phase {phase}, {values:?}\n{groups}"))?;
    }
    // Both receivers must have been notified of the same firing and resolved alerts.
    eventually(TIMEOUT, || async {
        let [ours, theirs] = receivers.each_ref().map(notified_alerts);
        let differences: BTreeSet<_> = ours.symmetric_difference(&theirs).collect();
        ensure!(
            differences.is_empty() && ours.len() > GROUP_COUNT,
            "Tricord notified {} alerts, Prometheus {}; differences: {differences:?}",
            ours.len(),
            theirs.len()
        );
        Ok(())
    })
    .await
}
