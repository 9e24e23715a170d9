//! Runs recorded LogQL queries over in-memory data and compares the results with the responses of a Loki
//! server.

mod answer;
mod compare;
mod data;
mod level;
mod needles;
mod params;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;
use tricord_logql::ast::Expr;
use tricord_logql::metric;
use tricord_series::StepGrid;

use answer::{Failure, answer, evaluate};
use compare::{comparable, equal};
use data::{Stream, cases, streams, streams_of_answers};
use params::Params;

/// Cases in which Tricord deliberately differs from Loki, with the reason.
const DIFFERENT: [(&str, &str); 9] = [
    ("a-sort-001", "equal values come in an order of hashes; ours goes by labels"),
    ("a-drop-021", "so do lines of one time whose streams a stage makes one"),
    ("a-ip-019", "`ip(…) or …` looks for the address as a text, and finds nothing for a prefix"),
    ("a-units-018", "1KiB is rounded to 1.0kB on its way, and finds what has 1000 bytes"),
    ("a-units-027", "so is 1024B"),
    (
        "a-structured-metadata-006",
        "`=~\"a.*\"` finds an `a` anywhere, though other expressions match the whole value",
    ),
    ("a-drop-017", "a label that is gone still has to match the filters behind `drop`"),
    ("a-keep-010", "or behind `keep`"),
    ("a-regex-dialect-029", "two groups of one name are refused, as they are in selectors"),
];

/// Cases whose responses contain the streams that were sent over OTLP after all other queries had been
/// recorded.
const SENT_LATER: [&str; 3] = ["a-otlp-001", "a-otlp-006", "a-otlp-007"];

/// Calls `visit` for each case with the streams that existed when it was recorded.
fn ask_all(mut ask: impl FnMut(&Value, &[Stream])) {
    let cases = cases();
    let first = streams();
    let all: Vec<Stream> = first.iter().cloned().chain(streams_of_answers(&cases, &SENT_LATER)).collect();
    for case in &cases {
        ask(case, if case["area"] == "otlp" { &all } else { &first });
    }
}

fn cut(value: &Value) -> String {
    value.to_string().chars().take(700).collect()
}

#[test]
#[cfg_attr(not(recorded_answers), ignore = "needs the recorded answers")]
fn answers_are_as_recorded() {
    let mut areas: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut wrong = String::new();
    ask_all(|case, streams| {
        let got = answer(streams, case);
        let is_equal = equal(case, &got);
        let area = areas.entry(case["area"].as_str().unwrap().to_owned()).or_default();
        area.0 += usize::from(is_equal);
        area.1 += 1;
        let differs = DIFFERENT.iter().any(|(id, _)| case["id"] == *id);
        if is_equal == differs {
            let (want, got) = (comparable(&case["answer"], case), comparable(&got, case));
            let what = if is_equal { "is equal by now" } else { "differs" };
            let (id, params) = (&case["id"], &case["params"]);
            writeln!(wrong, "{id} {what}: {params}\n  want {}\n  got  {}", cut(&want), cut(&got)).unwrap();
        }
    });
    for (area, (equal, all)) in &areas {
        println!("{area:22} {equal:4} of {all:4}");
    }
    let equal: usize = areas.values().map(|(equal, _)| equal).sum();
    println!("{equal} answers are equal");
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
#[cfg_attr(not(recorded_answers), ignore = "needs the recorded answers")]
fn shards_give_the_same_bits_as_one_store() {
    let mut evaluated = 0;
    ask_all(|case, streams| {
        let is_instant = case["kind"] == "instant";
        let params =
            if is_instant { Params::of_instant(&case["params"]) } else { Params::of_range(&case["params"]) };
        let Ok(params) = params else { return };
        let Ok(Expr::Metric(expr)) = tricord_logql::parse(&params.query) else { return };
        let steps = if is_instant { StepGrid::instant(params.start_ns) } else { params.steps() };
        let bits = |shards: usize| match evaluate(streams, &expr, steps, shards) {
            Ok(metric::Value::Scalar(number)) => Ok(vec![(Vec::new(), vec![(0, number.to_bits())])]),
            Ok(metric::Value::Series(series)) => Ok(series
                .into_iter()
                .map(|one| (one.labels, one.points.iter().map(|(time, x)| (*time, x.to_bits())).collect()))
                .collect::<Vec<(_, Vec<_>)>>()),
            Err(Failure((status, _))) => Err(status),
        };
        assert_eq!(bits(1), bits(3), "{}", case["id"]);
        evaluated += 1;
    });
    assert!(evaluated > 300, "only {evaluated} queries");
}
