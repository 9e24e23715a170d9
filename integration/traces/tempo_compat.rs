//! Replays about 1,100 requests with responses recorded from a real Tempo. They run against a single process
//! (before and after compaction, and after a restart) and against a cluster. The cases and the script that
//! runs them are in `../shared/traceql`, next to the checkout.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess};

use crate::BINARY;

/// The reason for each deliberate difference from Tempo, with the IDs of the affected cases.
const DELIBERATE_DIFFERENCES: [(&str, &[&str]); 22] = [
    ("queries may use attributes of the parent span", &["type-errors-042", "type-errors-043"]),
    ("event times can be compared with any other duration", &["intrinsics-event-018", "arithmetic-076"]),
    (
        "arrays can be compared with arrays, and `!=` requires that no element is equal",
        &["comparisons-047", "comparisons-048", "arrays-028"],
    ),
    ("a span without links has no link attributes", &["nil-021"]),
    (
        "parenthesized pipelines combine with parenthesized spansets, and aggregates accept arithmetic",
        &["spanset-logic-016", "aggregates-029"],
    ),
    (
        "spans without a value and spans with the string `nil` form one complete group",
        &["group-coalesce-014"],
    ),
    ("a trace always has the name of its root span, regardless of the query", &["group-coalesce-023"]),
    (
        "siblings are numbered by start time, not by arrival order",
        &["nested-set-008", "nested-set-015", "nested-set-016", "drilldown-017"],
    ),
    (
        "a server span is the child of the client span whose ID it shares, as in Tempo's lookups, and not its sibling",
        &[
            "intrinsics-span-044",
            "structural-040",
            "structural-not-016",
            "structural-not-032",
            "structural-not-040",
        ],
    ),
    ("the quantile covers all twelve values, not eleven", &["metrics-quantile-010"]),
    ("2^53 + 1 is greater than 2^53", &["metrics-histogram-009"]),
    (
        "`compare` does not list a missing attribute as a value",
        &["metrics-compare-002", "metrics-compare-006", "drilldown-003", "drilldown-004"],
    ),
    (
        "a search accepts long and empty time ranges, RFC 3339 times and more limit values",
        &[
            "search-params-004",
            "search-params-008",
            "search-params-014",
            "search-params-025",
            "search-params-027",
        ],
    ),
    (
        "searches without TraceQL also return services and spans",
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
    ("a tag without a value is an error", &["search-params-035"]),
    (
        "tag values omit empty names and internal numbers",
        &["tag-values-018", "tag-values-042", "tag-values-054"],
    ),
    ("the v1 tag values API supports scopes", &["tag-values-060"]),
    (
        "tag values are filtered exactly by query and time range",
        &[
            "tag-values-filtered-016",
            "tag-values-filtered-022",
            "tag-values-filtered-023",
            "tag-values-filtered-026",
        ],
    ),
    (
        "spans are returned as they were sent",
        &["trace-by-id-006", "trace-by-id-035", "trace-by-id-036", "trace-by-id-064", "trace-by-id-069"],
    ),
    ("a resource without attributes gets a service name, or Grafana drops its spans", &["trace-by-id-040"]),
    ("an all-zero trace ID is invalid", &["trace-by-id-026"]),
    (
        "a missing trace is reported as not found by both API versions",
        &["trace-by-id-053", "trace-by-id-070"],
    ),
];

/// The start of the test spans in seconds, which must be a whole hour. By default, each run of the script would derive
/// it from the current time, and could then query another hour than the one that was written.
static BASE_TIME: LazyLock<String> =
    LazyLock::new(|| ((tricord_runtime::now_ms() / 3_600_000 - 2) * 3600).to_string());

fn cases_dir() -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../shared/traceql"))
}

/// Runs all cases and returns the IDs of those whose responses differ from Tempo's. If `otlp` is set, first
/// sends the test spans to that address.
fn run_cases(api: &str, otlp: Option<&str>) -> Result<BTreeSet<String>> {
    let tempo = format!("http://{api}/tempo");
    let otlp = otlp.map(|address| format!("http://{address}"));
    let mut command = Command::new("python3");
    command.arg(cases_dir()?.join("check.py")).args(["--tempo", &tempo, "--show", "2000"]);
    command.args(["--base", &BASE_TIME]);
    command.args(otlp.iter().flat_map(|address| ["--otlp", address.as_str()]));
    let output = tokio::task::block_in_place(|| command.output())?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // The script exits with 1 if responses differ, which is expected here.
    ensure!(output.status.code().is_some_and(|code| code < 2) && stderr.is_empty(), "check.py: {stderr}");
    // Each difference starts with the case ID and the request path.
    let case_id = |line: &str| line.split_once("  /api/").map(|(case_id, _)| case_id.to_owned());
    Ok(stdout.lines().filter_map(case_id).collect())
}

fn check_differences(found: &BTreeSet<String>) -> Result<()> {
    let found: BTreeSet<&str> = found.iter().map(String::as_str).collect();
    let expected: BTreeSet<&str> =
        DELIBERATE_DIFFERENCES.iter().flat_map(|(_, ids)| ids.iter().copied()).collect();
    let (unexpected, obsolete): (Vec<_>, Vec<_>) =
        (found.difference(&expected).collect(), expected.difference(&found).collect());
    ensure!(unexpected.is_empty(), "responses differ from Tempo's: {unexpected:?}");
    ensure!(obsolete.is_empty(), "these cases match Tempo but are still listed as different: {obsolete:?}");
    Ok(())
}

// scripts/test.sh selects this test by `recorded_tempo_responses` in its name.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ../shared/traceql"]
async fn matches_recorded_tempo_responses() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    check_differences(&run_cases(tricord.http(), Some(tricord.otlp_http()))?)?;
    tricord.client().admin("merge").await?;
    check_differences(&run_cases(tricord.http(), None)?)?;
    tricord.terminate().await?;
    tricord.restart().await?;
    check_differences(&run_cases(tricord.http(), None)?)?;

    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let otlp = cluster.member("ingester-1")?.otlp_http.clone();
    check_differences(&run_cases(&cluster.member("proxy-1")?.http, otlp.as_deref())?)
}
