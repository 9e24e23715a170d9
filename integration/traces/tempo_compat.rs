//! Replays about 1,100 requests with responses recorded from a real Tempo. They run against a single process
//! (before and after compaction, and after a restart) and against a cluster. The cases and the script that
//! runs them are in `../shared/traceql`, next to the checkout.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use tricord_testkit::{LocalCluster, Shape, Single};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

/// The reason for each deliberate difference from Tempo, with the IDs of the affected cases.
const ON_PURPOSE: [(&str, &[&str]); 21] = [
    ("attributes of the parent may be asked for", &["type-errors-042", "type-errors-043"]),
    ("times of events compare with all other times", &["intrinsics-event-018", "arithmetic-076"]),
    (
        "lists compare with lists, and none of their elements may be equal for `!=`",
        &["comparisons-047", "comparisons-048", "arrays-028"],
    ),
    ("a span without links has no attributes of links", &["nil-021"]),
    (
        "pipelines in brackets go with sets in brackets, and sums into aggregates",
        &["spanset-logic-016", "aggregates-029"],
    ),
    (
        "spans without a value and those with the text `nil` are one group, and all are there",
        &["group-coalesce-014"],
    ),
    ("a trace has the name of its root whatever the query asks for", &["group-coalesce-023"]),
    (
        "siblings are numbered by their start, not as they came",
        &["nested-set-008", "nested-set-015", "nested-set-016", "drilldown-017"],
    ),
    ("a quantile of twelve values is not that of eleven", &["metrics-quantile-010"]),
    ("2^53 + 1 lies above 2^53", &["metrics-histogram-009"]),
    (
        "that a span lacks an attribute is no value which `compare` would list",
        &["metrics-compare-002", "metrics-compare-006", "drilldown-003", "drilldown-004"],
    ),
    (
        "a search may go over any time, to the second too, as text, and return more",
        &[
            "search-params-004",
            "search-params-008",
            "search-params-014",
            "search-params-025",
            "search-params-027",
        ],
    ),
    (
        "searches without TraceQL tell services and spans too",
        &[
            "search-params-028",
            "search-params-030",
            "search-params-031",
            "search-params-032",
            "search-params-033",
            "search-params-034",
            "search-params-037",
            "search-params-038",
            "search-params-042",
            "search-params-045",
        ],
    ),
    ("a tag without a value is a mistake that is told", &["search-params-035"]),
    (
        "lists have no empty names and no numbers that nobody chooses",
        &["tag-values-018", "tag-values-042", "tag-values-054"],
    ),
    ("the older list knows scopes", &["tag-values-060"]),
    (
        "what a query and a time narrow is narrow",
        &[
            "tag-values-filtered-016",
            "tag-values-filtered-022",
            "tag-values-filtered-023",
            "tag-values-filtered-026",
        ],
    ),
    (
        "spans come back as they were sent",
        &["trace-by-id-006", "trace-by-id-035", "trace-by-id-036", "trace-by-id-064", "trace-by-id-069"],
    ),
    ("a resource without attributes gets a service name, or Grafana drops its spans", &["trace-by-id-040"]),
    ("zeros are no trace id", &["trace-by-id-026"]),
    ("a trace that is not there is not found, in both versions", &["trace-by-id-053", "trace-by-id-070"]),
];

fn folder() -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../shared/traceql"))
}

/// Runs all cases and returns the IDs of those whose responses differ from Tempo's. If `otlp` is set, first
/// sends the test spans to that address.
fn ask(api: &str, otlp: Option<&str>) -> Result<BTreeSet<String>> {
    let tempo = format!("http://{api}/tempo");
    let otlp = otlp.map(|address| format!("http://{address}"));
    let mut command = Command::new("python3");
    command.arg(folder()?.join("check.py")).args(["--tempo", &tempo, "--show", "2000"]);
    command.args(otlp.iter().flat_map(|address| ["--otlp", address.as_str()]));
    let output = tokio::task::block_in_place(|| command.output())?;
    let (shown, told) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // The script exits with 1 if responses differ, which is expected here.
    ensure!(output.status.code().is_some_and(|code| code < 2) && told.is_empty(), "check.py: {told}");
    // Each difference starts with the case ID and the request path.
    let name = |line: &str| line.split_once("  /api/").map(|(name, _)| name.to_owned());
    Ok(shown.lines().filter_map(name).collect())
}

fn check(found: &BTreeSet<String>) -> Result<()> {
    let found: BTreeSet<&str> = found.iter().map(String::as_str).collect();
    let expected: BTreeSet<&str> = ON_PURPOSE.iter().flat_map(|(_, ids)| ids.iter().copied()).collect();
    let (new, gone): (Vec<_>, Vec<_>) =
        (found.difference(&expected).collect(), expected.difference(&found).collect());
    ensure!(new.is_empty(), "other answers than Tempo's: {new:?}");
    ensure!(gone.is_empty(), "answered as by Tempo, and still listed as different: {gone:?}");
    Ok(())
}

// scripts/test.sh selects this test by `recorded_answers` in its name.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the recorded answers in ../shared/traceql; make test runs it where they are"]
async fn recorded_answers_of_tempo_are_given_from_memory_and_from_disk() -> Result<()> {
    let mut tricord = Single::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    check(&ask(tricord.http(), Some(tricord.otlp_http()))?)?;
    tricord.client().post("/api/v1/admin/merge", &[], "").await?.success()?;
    check(&ask(tricord.http(), None)?)?;
    tricord.terminate().await?;
    tricord.restart().await?;
    check(&ask(tricord.http(), None)?)?;

    let cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let otlp = cluster.member("ingester-1")?.otlp_http.clone();
    check(&ask(&cluster.member("proxy-1")?.http, otlp.as_deref())?)
}
