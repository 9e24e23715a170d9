//! Compares the parser with 1,400 requests and responses recorded from a Loki server.

use std::fmt::Write as _;
use std::path::Path;

use serde_json::Value;
use tricord_logql::{parse, parse_selector, pretty};

/// Prefixes that distinguish parser errors from errors caused by other parameters or by the data.
const PARSER_ERROR_PREFIXES: [&str; 3] =
    ["parse error", "only label matchers are supported", "multi variant queries are disabled"];

/// Cases that Loki accepts and Tricord rejects. The only such query has a duplicate capture group name, which
/// Tricord rejects even if the names are unused.
const REJECTED_ONLY_BY_TRICORD: [&str; 1] = ["a-regex-dialect-029"];

struct RecordedCase {
    id: String,
    kind: String,
    query: String,
    status: u64,
    response: Value,
}

fn load_cases() -> Vec<RecordedCase> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/logql/cases.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let mut cases = Vec::new();
    for line in text.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let strings = |value: &Value| match value {
            Value::String(text) => vec![text.clone()],
            Value::Array(list) => list.iter().map(|text| text.as_str().unwrap().to_owned()).collect(),
            _ => Vec::new(),
        };
        let params = &case["params"];
        for query in strings(&params["query"]).into_iter().chain(strings(&params["match[]"])) {
            cases.push(RecordedCase {
                id: case["id"].as_str().unwrap().to_owned(),
                kind: case["kind"].as_str().unwrap().to_owned(),
                query,
                status: case["answer"]["status"].as_u64().unwrap(),
                response: case["answer"].clone(),
            });
        }
    }
    assert!(cases.len() > 1000, "only {} queries", cases.len());
    cases
}

/// Parses the query as the case's endpoint would and returns the error, if any.
fn parse_error(case: &RecordedCase) -> Option<String> {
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
fn assert_no_differences(differences: &str) {
    assert!(differences.is_empty(), "\n{differences}");
}

#[test]
#[ignore = "needs ../shared/logql"]
fn accepts_and_rejects_queries_as_recorded() {
    let mut differences = String::new();
    let (mut rejected, mut equal) = (0, 0);
    let mut message_mismatches = String::new();
    for case in load_cases() {
        let recorded = case.response["error"].as_str().unwrap_or_default();
        let recorded = serde_json::from_str::<Value>(recorded)
            .ok()
            .and_then(|body| body["error"].as_str().map(str::to_owned))
            .unwrap_or_else(|| recorded.to_owned());
        let is_parser_error = PARSER_ERROR_PREFIXES.iter().any(|prefix| recorded.starts_with(prefix));
        let found = parse_error(&case);
        if (is_parser_error || REJECTED_ONLY_BY_TRICORD.contains(&&*case.id)) != found.is_some() {
            writeln!(differences, "{} {}\n  recorded: {recorded}\n  found: {found:?}", case.id, case.query)
                .unwrap();
        }
        if let Some(found) = found.filter(|_| is_parser_error) {
            rejected += 1;
            if found == recorded {
                equal += 1;
            } else {
                writeln!(
                    message_mismatches,
                    "{} {}\n  recorded: {recorded}\n  found:    {found}",
                    case.id, case.query
                )
                .unwrap();
            }
        }
    }
    assert_no_differences(&differences);
    assert!(rejected > 100, "only {rejected} queries were rejected");
    assert!(
        message_mismatches.is_empty(),
        "{equal} of {rejected} error messages match; mismatches:\n{message_mismatches}"
    );
}

#[test]
#[ignore = "needs ../shared/logql"]
fn printed_queries_round_trip() {
    let mut differences = String::new();
    for case in load_cases() {
        let Ok(tree) = parse(&case.query) else { continue };
        let printed = tree.to_string();
        let reparsed = parse(&printed);
        if reparsed.as_ref() != Ok(&tree) || printed.contains('\n') {
            writeln!(
                differences,
                "{} {}\n  printed: {printed}\n  reparsed: {reparsed:?}",
                case.id, case.query
            )
            .unwrap();
        }
        // Pretty printing folds constants, so the tree may change. Formatting it again must give the same
        // output.
        let formatted = pretty(&tree);
        let reparsed = parse(&formatted).map(|reparsed| pretty(&reparsed));
        if reparsed.as_ref() != Ok(&formatted) {
            writeln!(
                differences,
                "{} {}\n  formatted: {formatted}\n  reparsed: {reparsed:?}",
                case.id, case.query
            )
            .unwrap();
        }
    }
    assert_no_differences(&differences);
}

#[test]
#[ignore = "needs ../shared/logql"]
fn queries_are_formatted_as_recorded() {
    let mut differences = String::new();
    let formatted: Vec<RecordedCase> =
        load_cases().into_iter().filter(|case| case.kind == "format_query" && case.status == 200).collect();
    assert!(!formatted.is_empty());
    for case in formatted {
        let recorded = case.response["result"].as_str().unwrap();
        let found = pretty(&parse(&case.query).unwrap());
        if found != recorded {
            writeln!(differences, "{}\n  recorded: {recorded}\n  found:    {found}", case.id).unwrap();
        }
    }
    assert_no_differences(&differences);
}
