//! Compares responses with those that a real Loki returned for 1,400 recorded queries: on a single process
//! before and after a compaction and a restart, and on a cluster. The cases and the scripts that run them are
//! in `../shared/logql`, outside the repository.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{LocalCluster, Shape, Single};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

/// The reason for each intentional difference from Loki, and the IDs of the affected cases.
const ON_PURPOSE: [(&str, &[&str]); 10] = [
    (
        "the order of equal values, and of lines of one time whose streams a stage makes one, goes by labels, not by hashes",
        &["a-sort-001", "a-drop-021"],
    ),
    ("`ip(…) or …` looks for addresses on both sides of `or`, not for their text", &["a-ip-019"]),
    ("1KiB is 1024 bytes, and not rounded to 1.0kB on its way", &["a-units-018", "a-units-027"]),
    ("`=~\"a.*\"` matches the whole value, as all other expressions do", &["a-structured-metadata-006"]),
    ("a query may go over any time", &["a-parameters-026"]),
    (
        "a label that is gone does not have to match what stands behind `drop` and `keep`",
        &["a-drop-017", "a-keep-010"],
    ),
    (
        "values are listed as they are written, and the first ones by the alphabet",
        &["a-detected-field-values-013", "a-detected-field-values-017"],
    ),
    (
        "sizes are those of what was sent, without the eight bytes that Loki adds to a record for its detected level",
        &["a-index-stats-001"],
    ),
    ("two groups of one name are refused, as they are in selectors", &["a-regex-dialect-029"]),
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
];

fn folder() -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../shared/logql"))
}

fn run(script: &str, args: &[&str]) -> Result<()> {
    let mut command = Command::new("python3");
    command.arg(folder()?.join(script)).args(args);
    let output = tokio::task::block_in_place(|| command.output())?;
    // Exit code 1 means that some responses differ, which the caller checks.
    let told = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code().is_some_and(|code| code < 2) && told.is_empty(), "{script}: {told}");
    Ok(())
}

/// Runs all cases except those that write. Returns the responses that differ from Loki's, by case ID.
fn ask(address: &str, dir: &Path) -> Result<BTreeMap<String, Value>> {
    let cases = std::fs::read_to_string(folder()?.join("cases.jsonl"))?;
    let mut areas = BTreeSet::new();
    for case in cases.lines() {
        let case: Value = serde_json::from_str(case)?;
        areas.insert(case["area"].as_str().context("a question without an area")?.to_owned());
    }
    let (url, differences) = (format!("http://{address}"), dir.join("differences.jsonl"));
    let mut args =
        vec![url.as_str(), "--no-load", "--show", "0", "--json", differences.to_str().context("a path")?];
    for area in areas.iter().filter(|area| !["push", "otlp"].contains(&area.as_str())) {
        args.extend(["--area", area]);
    }
    run("check.py", &args)?;
    let mut found = BTreeMap::new();
    for line in std::fs::read_to_string(&differences)?.lines() {
        let difference: Value = serde_json::from_str(line)?;
        let id = difference["case"]["id"].as_str().context("a question without a name")?.to_owned();
        found.insert(id, difference["came"].clone());
    }
    Ok(found)
}

fn check(found: &BTreeMap<String, Value>) -> Result<()> {
    let found: BTreeSet<&str> = found.keys().map(String::as_str).collect();
    let expected: BTreeSet<&str> = ON_PURPOSE.iter().flat_map(|(_, ids)| ids.iter().copied()).collect();
    let (new, gone): (Vec<_>, Vec<_>) =
        (found.difference(&expected).collect(), expected.difference(&found).collect());
    ensure!(new.is_empty(), "other answers than Loki's: {new:?}");
    ensure!(gone.is_empty(), "answered as by Loki, and still listed as different: {gone:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded answers in ../shared/logql; make test runs it where they are"]
async fn recorded_answers_of_loki_are_given_from_memory_and_from_disk() -> Result<()> {
    let flags = ["--proxy-enable-admin-api=true"];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    run("load.py", &[&format!("http://{}", tricord.http())])?;
    let before = ask(tricord.http(), tricord.dir())?;
    check(&before)?;
    tricord.client().post("/api/v1/admin/merge", &[], "").await?.success()?;
    ensure!(ask(tricord.http(), tricord.dir())? == before, "other answers once it is merged");
    tricord.terminate().await?;
    tricord.restart().await?;
    ensure!(ask(tricord.http(), tricord.dir())? == before, "other answers after a restart");

    let cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    run("load.py", &[&format!("http://{}", cluster.member("ingester-1")?.http)])?;
    let proxy = cluster.member("proxy-1")?.http.clone();
    ensure!(ask(&proxy, tricord.dir())? == before, "other answers from a cluster");
    Ok(())
}
