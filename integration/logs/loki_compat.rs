//! Compares responses with those that a real Loki returned for 1,400 recorded queries: on a single process
//! before and after a compaction and a restart, and on a cluster. The cases and the scripts that run them are
//! in `../shared/logql`, outside the repository.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess};

use crate::BINARY;

/// The reason for each intentional difference from Loki, and the IDs of the affected cases.
const INTENTIONAL_DIFFERENCES: [(&str, &[&str]); 11] = [
    (
        "ties between equal values, and between lines with one timestamp from streams that a stage \
         merges, are ordered by labels instead of hashes",
        &["a-sort-001", "a-drop-021"],
    ),
    ("`ip(…) or …` matches both operands of `or` as IP addresses, not as text", &["a-ip-019"]),
    ("1KiB is 1024 bytes and is not rounded to 1.0kB", &["a-units-018", "a-units-027"]),
    (
        "`=~\"a.*\"` matches the entire value, like all other regular expressions",
        &["a-structured-metadata-006"],
    ),
    ("the query time range is not limited", &["a-parameters-026"]),
    (
        "an absent label does not have to match the matchers of `drop` and `keep`",
        &["a-drop-017", "a-keep-010"],
    ),
    (
        "values are listed verbatim, and the limit keeps the first ones in alphabetical order",
        &["a-detected-field-values-013", "a-detected-field-values-017"],
    ),
    (
        "sizes count only the bytes that were sent, without the eight bytes per record that Loki adds \
         for the detected level",
        &["a-index-stats-001"],
    ),
    ("duplicate capture group names are rejected, as they are in selectors", &["a-regex-dialect-029"]),
    (
        "three lines with color codes around their level get that level, where Loki reports `unknown`",
        &[
            "a-decolorize-001",
            "a-decolorize-005",
            "a-decolorize-011",
            "a-decolorize-013",
            "a-detected-level-013",
            "a-log-volume-009",
        ],
    ),
    (
        "the line `level=notice` is `info`, where Loki reports `unknown`",
        &["a-detected-level-001", "a-detected-level-006", "a-detected-level-009"],
    ),
];

/// The day of the test data. By default, each script would derive it from the current time, which can pass midnight.
static BASE_DATE: LazyLock<String> =
    LazyLock::new(|| (jiff::Timestamp::now() - jiff::SignedDuration::from_hours(24)).to_string());

fn corpus_dir() -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../shared/logql"))
}

fn run_script(script: &str, args: &[&str]) -> Result<()> {
    let mut command = Command::new("python3");
    command.arg(corpus_dir()?.join(script)).args(args).args(["--base", &BASE_DATE]);
    let output = tokio::task::block_in_place(|| command.output())?;
    // Exit code 1 means that some responses differ, which the caller checks.
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code().is_some_and(|code| code < 2) && stderr.is_empty(), "{script}: {stderr}");
    Ok(())
}

/// Runs all cases except those that write. Returns the responses that differ from Loki's, by case ID.
fn find_differences(address: &str, dir: &Path) -> Result<BTreeMap<String, Value>> {
    let cases = std::fs::read_to_string(corpus_dir()?.join("cases.jsonl"))?;
    let mut areas = BTreeSet::new();
    for case in cases.lines() {
        let case: Value = serde_json::from_str(case)?;
        areas.insert(case["area"].as_str().context("a case has no area")?.to_owned());
    }
    let (url, differences) = (format!("http://{address}"), dir.join("differences.jsonl"));
    let mut args = vec![
        url.as_str(),
        "--no-load",
        "--show",
        "0",
        "--json",
        differences.to_str().context("the path is not UTF-8")?,
    ];
    for area in areas.iter().filter(|area| !["push", "otlp"].contains(&area.as_str())) {
        args.extend(["--area", area]);
    }
    run_script("check.py", &args)?;
    let mut found = BTreeMap::new();
    for line in std::fs::read_to_string(&differences)?.lines() {
        let difference: Value = serde_json::from_str(line)?;
        let id = difference["case"]["id"].as_str().context("a case has no ID")?.to_owned();
        found.insert(id, difference["came"].clone());
    }
    Ok(found)
}

fn check_only_intentional(found: &BTreeMap<String, Value>) -> Result<()> {
    let found: BTreeSet<&str> = found.keys().map(String::as_str).collect();
    let expected: BTreeSet<&str> =
        INTENTIONAL_DIFFERENCES.iter().flat_map(|(_, ids)| ids.iter().copied()).collect();
    let (unexpected, resolved): (Vec<_>, Vec<_>) =
        (found.difference(&expected).collect(), expected.difference(&found).collect());
    ensure!(unexpected.is_empty(), "responses differ from Loki's: {unexpected:?}");
    ensure!(resolved.is_empty(), "cases now match Loki but are still listed as different: {resolved:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ../shared/logql"]
async fn matches_recorded_loki_responses() -> Result<()> {
    let flags = ["--proxy-enable-admin-api=true"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    run_script("load.py", &[&format!("http://{}", tricord.http())])?;
    let before = find_differences(tricord.http(), tricord.dir())?;
    check_only_intentional(&before)?;
    tricord.client().admin("merge").await?;
    ensure!(find_differences(tricord.http(), tricord.dir())? == before, "responses changed after compaction");
    tricord.terminate().await?;
    tricord.restart().await?;
    ensure!(find_differences(tricord.http(), tricord.dir())? == before, "responses changed after a restart");

    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    run_script("load.py", &[&format!("http://{}", cluster.member("ingester-1")?.http)])?;
    let proxy = cluster.member("proxy-1")?.http.clone();
    ensure!(find_differences(&proxy, tricord.dir())? == before, "a cluster returns different responses");
    Ok(())
}
