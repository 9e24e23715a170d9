//! Runs recorded LogQL queries over in-memory data and compares the results with the responses of a Loki
//! server.

mod compare;
pub(crate) mod data;
mod execute;
mod level;
mod needles;
mod params;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;
use tricord_logql::ast::Expr;
use tricord_logql::metric;
use tricord_series::StepGrid;

use compare::{matches_recording, normalize};
use data::{TestStream, load_cases, load_streams, streams_from_responses};
use execute::{QueryFailure, evaluate, execute_case};
use params::QueryParams;

/// Cases in which Tricord deliberately differs from Loki, with the reason.
const KNOWN_DIFFERENCES: [(&str, &str); 9] = [
    ("a-sort-001", "Loki orders equal values by hash; Tricord orders them by labels"),
    ("a-drop-021", "Loki orders lines with equal timestamps by hash if a stage merges their streams"),
    (
        "a-ip-019",
        "in `ip(…) or …`, Loki searches for the address as a substring, so a CIDR prefix matches nothing",
    ),
    ("a-units-018", "Loki rounds 1KiB to 1.0kB internally, so it matches 1000 bytes"),
    ("a-units-027", "Loki rounds 1024B to 1.0kB internally"),
    ("a-structured-metadata-006", "Loki does not anchor `=~\"a.*\"`, although it anchors other expressions"),
    ("a-drop-017", "Loki matches filters after `drop` against the removed label"),
    ("a-keep-010", "Loki matches filters after `keep` against the removed label"),
    ("a-regex-dialect-029", "Tricord rejects duplicate capture group names, as it does in selectors"),
];

/// Cases whose responses contain the streams that were sent over OTLP after all other queries had been
/// recorded.
const OTLP_STREAM_CASES: [&str; 3] = ["a-otlp-001", "a-otlp-006", "a-otlp-007"];

/// Calls `visit` for each case with the streams that existed when it was recorded.
fn for_each_case(mut visit: impl FnMut(&Value, &[TestStream])) {
    let cases = load_cases();
    let base_streams = load_streams();
    let all_streams: Vec<TestStream> =
        base_streams.iter().cloned().chain(streams_from_responses(&cases, &OTLP_STREAM_CASES)).collect();
    for case in &cases {
        visit(case, if case["area"] == "otlp" { &all_streams } else { &base_streams });
    }
}

fn truncate(value: &Value) -> String {
    value.to_string().chars().take(700).collect()
}

#[test]
#[ignore = "needs ../shared/logql"]
fn responses_match_recording() {
    let mut areas: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut mismatches = String::new();
    for_each_case(|case, streams| {
        let got = execute_case(streams, case);
        let is_equal = matches_recording(case, &got);
        let area = areas.entry(case["area"].as_str().unwrap().to_owned()).or_default();
        area.0 += usize::from(is_equal);
        area.1 += 1;
        let is_known_difference = KNOWN_DIFFERENCES.iter().any(|(id, _)| case["id"] == *id);
        if is_equal == is_known_difference {
            let (want, got) = (normalize(&case["answer"], case), normalize(&got, case));
            let verdict =
                if is_equal { "is listed as a known difference but now matches" } else { "differs" };
            let (id, params) = (&case["id"], &case["params"]);
            writeln!(
                mismatches,
                "{id} {verdict}: {params}\n  want {}\n  got  {}",
                truncate(&want),
                truncate(&got)
            )
            .unwrap();
        }
    });
    for (area, (equal, total)) in &areas {
        println!("{area:22} {equal:4} of {total:4}");
    }
    let equal: usize = areas.values().map(|(equal, _)| equal).sum();
    println!("{equal} responses match");
    assert!(mismatches.is_empty(), "\n{mismatches}");
}

#[test]
#[ignore = "needs ../shared/logql"]
fn sharded_results_are_bit_identical() {
    let mut evaluated = 0;
    for_each_case(|case, streams| {
        let is_instant = case["kind"] == "instant";
        let params = if is_instant {
            QueryParams::from_instant_request(&case["params"])
        } else {
            QueryParams::from_range_request(&case["params"])
        };
        let Ok(params) = params else { return };
        let Ok(Expr::Metric(expr)) = tricord_logql::parse(&params.query) else { return };
        let steps = if is_instant { StepGrid::instant(params.start_ns) } else { params.steps() };
        let bits = |shards: usize| match evaluate(streams, &expr, steps, shards) {
            Ok(metric::MetricValue::Scalar(number)) => Ok(vec![(Vec::new(), vec![(0, number.to_bits())])]),
            Ok(metric::MetricValue::Series(series)) => Ok(series
                .into_iter()
                .map(|series| {
                    (series.labels, series.points.iter().map(|(time, x)| (*time, x.to_bits())).collect())
                })
                .collect::<Vec<(_, Vec<_>)>>()),
            Err(QueryFailure((status, _))) => Err(status),
        };
        assert_eq!(bits(1), bits(3), "{}", case["id"]);
        evaluated += 1;
    });
    assert!(evaluated > 300, "only {evaluated} queries");
}
