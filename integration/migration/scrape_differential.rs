//! Differential test of the scraper. Tricord and Debian's Prometheus get the same random jobs and the same
//! changes of file discovery, and must have the same targets and series.
//!
//! No generated rule changes an address, so both servers contact only the test's exporter.

use std::path::Path;

use anyhow::{Result, ensure};
use axum::http::Uri;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;
use tempfile::TempDir;
use tricord_testkit::SingleProcess;

use super::scraping::{start_prometheus, wait_until_equal};
use crate::BINARY;
use crate::mock_server::serve;

const SEED: u64 = 1;
const JOB_COUNT: usize = 40;
/// Prometheus 2.42 overwrites `discoveredLabels` during relabeling. The series `request` covers the URL.
const TARGET_FIELDS: &[&str] = &["scrapePool", "labels", "health", "scrapeTimeout"];

/// Optional keys with their possible values in YAML.
type KeyChoices = &'static [(&'static str, &'static [&'static str])];

const JOB_KEYS: KeyChoices = &[
    ("honor_labels", &["true", "false", "yes", ""]),
    ("honor_timestamps", &["false", ""]),
    ("metrics_path", &["/probe", "/a b", "''", "null"]),
    (
        "params",
        &["{module: [a, b]}", "{module: [''], target: []}", "{module: null}", "{module: [null, 'x y']}", ""],
    ),
    ("scrape_timeout", &["900ms", "0s", ""]),
    ("sample_limit", &["0", "3", "4", ""]),
    ("label_limit", &["0", "8", "12", ""]),
    ("label_value_length_limit", &["0", "20", ""]),
    ("target_limit", &["0", "2", "3", ""]),
    ("file_sd_configs", &["[{files: [targets.json]}]"]),
];
const REGEXES: &[&str] = &["'(.+)'", "'(.)(.*)'", "'b;.*|a'", "'(?P<head>[^;]*);(.*)'", "''", ""];
const REPLACE_KEYS: KeyChoices = &[
    ("regex", REGEXES),
    ("separator", &["'-'", "''", "~"]),
    ("replacement", &["fixed", "'${1}x'", "'$2$1'", "'$head'", "'$1x'", "''", "null"]),
    ("modulus", &["0", ""]),
];
const SOURCE_LABELS: &[&str] = &["[zone]", "[hall, zone]", "[team, missing]", "[job]", "[]", "null"];
const LABEL_NAME_RULES: &[&str] = &[
    "action: labelmap, regex: '__meta_(team)'",
    "action: labelmap, regex: '(zone|hall)', replacement: 'old_$1'",
    "action: labeldrop, regex: 'zone|exported_.*'",
    "action: labelkeep, regex: '__.*|job|instance|hall|case|replica'",
];
const STATIC_LABELS: &[&str] = &[
    "{zone: a}",
    "{zone: '', team: Red}",
    "{zone: null, hall: ~}",
    "{job: other, __param_extra: own}",
    "{__meta_team: blue, instance: named}",
];

fn pick<'a>(rng: &mut StdRng, choices: &[&'a str]) -> &'a str {
    choices[rng.random_range(0..choices.len())]
}

/// Returns about half of the keys, each preceded by a comma.
fn random_keys(rng: &mut StdRng, keys: KeyChoices) -> String {
    let mut text = String::new();
    for (key, values) in keys {
        if rng.random_bool(0.5) {
            text.push_str(&format!(", {key}: {} ", pick(rng, values)));
        }
    }
    text
}

/// Returns up to three relabeling rules that write one of `target_labels`, each followed by a comma.
fn random_rules(rng: &mut StdRng, target_labels: &[&str]) -> String {
    let mut text = String::new();
    for _ in 0..rng.random_range(0..4) {
        let source = format!("source_labels: {}", pick(rng, SOURCE_LABELS));
        let labels = format!("{source}, target_label: {}", pick(rng, target_labels));
        let rule = match rng.random_range(0..8) {
            0..=2 => format!("{labels}{}", random_keys(rng, REPLACE_KEYS)),
            3 => {
                format!("{source}, action: {}, regex: {} ", pick(rng, &["keep", "Drop"]), pick(rng, REGEXES))
            }
            4 => format!(
                "{labels}, action: {}",
                pick(rng, &["lowercase", "uppercase", "dropequal", "keepequal"])
            ),
            5 => format!("{labels}, action: hashmod, modulus: 7"),
            _ => pick(rng, LABEL_NAME_RULES).to_owned(),
        };
        text.push_str(&format!("{{{rule}}}, "));
    }
    text
}

/// Returns a `prometheus.yml`. The label `case` keeps the series of its jobs apart.
fn random_config(rng: &mut StdRng, address: &str) -> String {
    let mut text = "global: {scrape_interval: 1s}\nscrape_configs:\n".to_owned();
    text.push_str("- {job_name: plain, file_sd_configs: [{files: [targets.json]}]}\n");
    for index in 0..JOB_COUNT {
        let keys = random_keys(rng, JOB_KEYS);
        let labels = pick(rng, STATIC_LABELS);
        let target_rules = random_rules(rng, &["zone", "team", "__param_module", "__tmp"]);
        let metric_rules = random_rules(rng, &["zone", "team", "hall", "__tmp"]);
        text.push_str(&format!(
            "- {{job_name: j{index}{keys}, static_configs: [{{targets: ['{address}'], labels: {labels}}}], \
             relabel_configs: [{target_rules}{{target_label: case, replacement: c{index}}}], \
             metric_relabel_configs: [{metric_rules}]}}\n"
        ));
    }
    text
}

/// Starts an exporter whose labels conflict with those of its targets. Returns its `host:port`.
async fn start_exporter() -> Result<String> {
    let respond = |uri: Uri| async move {
        format!(
            "doors{{hall=\"b\",zone=\"own\",job=\"own\",exported_job=\"older\",}} 1\n\
             lamps{{hall=\"Ünï-7\" team=\"\"}} 2\nnote{{text=\"a\nb\"}} 3\nrequest{{uri=\"{uri}\"}} 4\n"
        )
    };
    let router = axum::Router::new().fallback(respond);
    Ok(serve(router).await?.to_string())
}

/// Replaces the discovered targets with one for each pair of `replica` and `zone` values.
fn write_targets(dir: &Path, address: &str, replicas: &[(&str, &str)]) -> Result<()> {
    let groups: Vec<_> = replicas
        .iter()
        .map(|(replica, zone)| json!({"targets": [address], "labels": {"replica": replica, "zone": zone}}))
        .collect();
    std::fs::write(dir.join("next"), serde_json::to_string(&groups)?)?;
    Ok(std::fs::rename(dir.join("next"), dir.join("targets.json"))?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn random_jobs_have_the_targets_and_series_of_prometheus() -> Result<()> {
    let dir = TempDir::new()?;
    let address = start_exporter().await?;
    let config = dir.path().join("prometheus.yml");
    std::fs::write(&config, random_config(&mut StdRng::seed_from_u64(SEED), &address))?;
    write_targets(dir.path(), &address, &[("1", "a"), ("2", "")])?;

    let (_prometheus, theirs) = start_prometheus(&config)?;
    let flag = format!("--scrape-config={}", config.display());
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let ours = tricord.client();
    wait_until_equal(&ours, &theirs, TARGET_FIELDS, "sum(up{job='plain'})", 2.0).await?;

    let healthy = ours.value("sum(up)", None).await?;
    ensure!(healthy >= (JOB_COUNT / 4) as f64, "only {healthy} targets are up, so the test compares little");

    // One target disappears, one changes its labels, and two are new.
    write_targets(dir.path(), &address, &[("2", "b"), ("3", "a"), ("4", "a")])?;
    wait_until_equal(&ours, &theirs, TARGET_FIELDS, "sum(up{job='plain'})", 3.0).await
}
