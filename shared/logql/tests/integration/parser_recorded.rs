//! Compares the parser with 1,400 requests and responses recorded from a Loki server.

use std::fmt::Write as _;
use std::path::Path;

use serde_json::Value;
use tricord_logql::{parse, parse_selector, pretty};

/// Prefixes that distinguish parser errors from errors caused by other parameters or by the data.
const PARSER_ERRORS: [&str; 3] =
    ["parse error", "only label matchers are supported", "multi variant queries are disabled"];

/// This query has a duplicate capture group name in a regular expression, which Tricord rejects even though
/// the names are unused.
const REFUSED_ONLY_HERE: [&str; 1] = ["a-regex-dialect-029"];

struct Case {
    id: String,
    kind: String,
    query: String,
    status: u64,
    answer: Value,
}

fn cases() -> Vec<Case> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/logql/cases.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let mut cases = Vec::new();
    for line in text.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let texts = |value: &Value| match value {
            Value::String(text) => vec![text.clone()],
            Value::Array(list) => list.iter().map(|text| text.as_str().unwrap().to_owned()).collect(),
            _ => Vec::new(),
        };
        let params = &case["params"];
        for query in texts(&params["query"]).into_iter().chain(texts(&params["match[]"])) {
            cases.push(Case {
                id: case["id"].as_str().unwrap().to_owned(),
                kind: case["kind"].as_str().unwrap().to_owned(),
                query,
                status: case["answer"]["status"].as_u64().unwrap(),
                answer: case["answer"].clone(),
            });
        }
    }
    assert!(cases.len() > 1000, "only {} queries", cases.len());
    cases
}

/// Parses the query as the case's endpoint would and returns the error, if any.
fn error(case: &Case) -> Option<String> {
    let takes_selectors = ["labels", "label_values", "series", "index_stats", "detected_labels", "patterns"]
        .contains(&&*case.kind);
    // On these endpoints an empty query selects everything.
    if takes_selectors && case.query.is_empty() {
        return None;
    }
    let result =
        if takes_selectors { parse_selector(&case.query).map(drop) } else { parse(&case.query).map(drop) };
    result.err().map(|error| error.to_string())
}

#[track_caller]
fn assert_none(differences: &str) {
    assert!(differences.is_empty(), "\n{differences}");
}

#[test]
#[cfg_attr(not(recorded_answers), ignore = "needs the recorded answers")]
fn queries_are_taken_and_refused_as_recorded() {
    let mut differences = String::new();
    let (mut refused, mut equal) = (0, 0);
    let mut unequal = String::new();
    for case in cases() {
        let recorded = case.answer["error"].as_str().unwrap_or_default();
        let recorded = serde_json::from_str::<Value>(recorded)
            .ok()
            .and_then(|body| body["error"].as_str().map(str::to_owned))
            .unwrap_or_else(|| recorded.to_owned());
        let expected = PARSER_ERRORS.iter().any(|begin| recorded.starts_with(begin));
        let found = error(&case);
        if (expected || REFUSED_ONLY_HERE.contains(&&*case.id)) != found.is_some() {
            writeln!(differences, "{} {}\n  recorded: {recorded}\n  found: {found:?}", case.id, case.query)
                .unwrap();
        }
        if let Some(found) = found.filter(|_| expected) {
            refused += 1;
            if found == recorded {
                equal += 1;
            } else {
                writeln!(unequal, "{} {}\n  recorded: {recorded}\n  found:    {found}", case.id, case.query)
                    .unwrap();
            }
        }
    }
    assert_none(&differences);
    assert!(refused > 100, "only {refused} queries are refused");
    assert!(unequal.is_empty(), "{equal} of {refused} error texts are equal; the others:\n{unequal}");
}

#[test]
#[cfg_attr(not(recorded_answers), ignore = "needs the recorded answers")]
fn printed_queries_parse_back() {
    let mut differences = String::new();
    for case in cases() {
        let Ok(tree) = parse(&case.query) else { continue };
        let printed = tree.to_string();
        let again = parse(&printed);
        if again.as_ref() != Ok(&tree) || printed.contains('\n') {
            writeln!(differences, "{} {}\n  printed: {printed}\n  again: {again:?}", case.id, case.query)
                .unwrap();
        }
        // Pretty printing folds constants, so the tree may change. Formatting it again must give the same
        // output.
        let read = pretty(&tree);
        let again = parse(&read).map(|again| pretty(&again));
        if again.as_ref() != Ok(&read) {
            writeln!(differences, "{} {}\n  read: {read}\n  again: {again:?}", case.id, case.query).unwrap();
        }
    }
    assert_none(&differences);
}

#[test]
#[cfg_attr(not(recorded_answers), ignore = "needs the recorded answers")]
fn queries_are_formatted_as_recorded() {
    let mut differences = String::new();
    let formatted: Vec<Case> =
        cases().into_iter().filter(|case| case.kind == "format_query" && case.status == 200).collect();
    assert!(!formatted.is_empty());
    for case in formatted {
        let recorded = case.answer["result"].as_str().unwrap();
        let found = pretty(&parse(&case.query).unwrap());
        if found != recorded {
            writeln!(differences, "{}\n  recorded: {recorded}\n  found:    {found}", case.id).unwrap();
        }
    }
    assert_none(&differences);
}
