//! Parses rule test files. Unknown fields are errors.

use std::collections::BTreeMap;

use tricord_yaml::{Document, Fields, Node, Reader};

const MINUTE_MS: i64 = 60_000;

/// A parsed test file.
#[derive(Debug)]
pub(super) struct TestFile {
    /// Glob patterns of the rule files, relative to the test file.
    pub(super) rule_files: Vec<String>,
    /// The evaluation interval of all groups.
    pub(super) interval_ms: i64,
    /// Group names in evaluation order.
    pub(super) group_order: Vec<String>,
    /// Whether floats may differ by their last bit.
    pub(super) is_fuzzy: bool,
    pub(super) tests: Vec<TestGroup>,
}

/// Input series and the results expected for them.
#[derive(Debug)]
pub(super) struct TestGroup {
    pub(super) name: String,
    /// The interval between input samples.
    pub(super) interval_ms: i64,
    pub(super) start_ms: i64,
    /// Series and their values, in the notation of promtool.
    pub(super) input: Vec<(String, String)>,
    pub(super) alerts: Vec<AlertTest>,
    pub(super) queries: Vec<QueryTest>,
    pub(super) external_labels: BTreeMap<String, String>,
    pub(super) external_url: String,
}

/// The alerts with a given name that are expected to fire at a given time.
#[derive(Debug)]
pub(super) struct AlertTest {
    pub(super) at_ms: i64,
    pub(super) name: String,
    /// The labels and annotations of each expected alert.
    pub(super) expected: Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>,
}

/// The expected result of a query at a given time.
#[derive(Debug)]
pub(super) struct QueryTest {
    pub(super) at_ms: i64,
    pub(super) query: String,
    pub(super) expected: Vec<ExpectedSample>,
}

#[derive(Debug)]
pub(super) struct ExpectedSample {
    pub(super) labels: String,
    pub(super) value: f64,
    /// Empty if a float is expected.
    pub(super) histogram: String,
}

impl TestFile {
    /// Parses a test file. On failure, returns all errors in the file.
    pub(super) fn read(text: &str) -> Result<Self, Vec<String>> {
        let Document { root, .. } = tricord_yaml::read(text).map_err(|error| vec![error.to_string()])?;
        let mut reader = Reader::default();
        let mut file = Self {
            rule_files: Vec::new(),
            interval_ms: MINUTE_MS,
            group_order: Vec::new(),
            is_fuzzy: false,
            tests: Vec::new(),
        };
        if let Some(root) = &root {
            let known = ["rule_files", "evaluation_interval", "group_eval_order", "tests", "fuzzy_compare"];
            let fields = reader.fields(root, "a file of tests", &known);
            let interval_ms = reader.duration_ms(&fields, "evaluation_interval").filter(|ms| *ms > 0);
            file = Self {
                rule_files: reader.texts(&fields, "rule_files"),
                interval_ms: interval_ms.unwrap_or(MINUTE_MS),
                group_order: reader.texts(&fields, "group_eval_order"),
                is_fuzzy: reader.boolean(&fields, "fuzzy_compare").unwrap_or_default(),
                tests: Vec::new(),
            };
            for (at, name) in file.group_order.iter().enumerate() {
                if file.group_order[..at].contains(name) {
                    reader.refuse(
                        fields.place_of("group_eval_order"),
                        format!("the group {name} stands there twice"),
                    );
                }
            }
            for node in reader.list(&fields, "tests") {
                file.tests.push(test(&mut reader, node, file.interval_ms));
            }
        }
        match reader.errors.is_empty() {
            true => Ok(file),
            false => Err(reader.errors.iter().map(ToString::to_string).collect()),
        }
    }
}

fn test(reader: &mut Reader, node: &Node, interval_ms: i64) -> TestGroup {
    let known = [
        "name",
        "interval",
        "start_timestamp",
        "input_series",
        "alert_rule_test",
        "promql_expr_test",
        "external_labels",
        "external_url",
    ];
    let fields = reader.fields(node, "a test", &known);
    let own_ms = reader.duration_ms(&fields, "interval").filter(|ms| *ms > 0);
    let mut input = Vec::new();
    for node in reader.list(&fields, "input_series") {
        let fields = reader.fields(node, "a series", &["series", "values"]);
        input.push((text(reader, &fields, "series"), text(reader, &fields, "values")));
    }
    TestGroup {
        name: text(reader, &fields, "name"),
        interval_ms: own_ms.unwrap_or(interval_ms),
        start_ms: start_ms(reader, &fields),
        input,
        alerts: reader.list(&fields, "alert_rule_test").iter().map(|node| alert(reader, node)).collect(),
        queries: reader.list(&fields, "promql_expr_test").iter().map(|node| query(reader, node)).collect(),
        external_labels: texts(reader, &fields, "external_labels"),
        external_url: text(reader, &fields, "external_url"),
    }
}

fn alert(reader: &mut Reader, node: &Node) -> AlertTest {
    let fields = reader.fields(node, "a test of an alert", &["eval_time", "alertname", "exp_alerts"]);
    let name = text(reader, &fields, "alertname");
    if name.is_empty() {
        reader.refuse(node.place, "a test of an alert needs its name in alertname");
    }
    let mut expected = Vec::new();
    for node in reader.list(&fields, "exp_alerts") {
        let fields = reader.fields(node, "an alert", &["exp_labels", "exp_annotations"]);
        let mut labels = texts(reader, &fields, "exp_labels");
        labels.insert("alertname".to_owned(), name.clone());
        expected.push((labels, texts(reader, &fields, "exp_annotations")));
    }
    AlertTest { at_ms: reader.duration_ms(&fields, "eval_time").unwrap_or_default(), name, expected }
}

fn query(reader: &mut Reader, node: &Node) -> QueryTest {
    let fields = reader.fields(node, "a test of a query", &["expr", "eval_time", "exp_samples"]);
    let mut expected = Vec::new();
    for node in reader.list(&fields, "exp_samples") {
        let fields = reader.fields(node, "a sample", &["labels", "value", "histogram"]);
        expected.push(ExpectedSample {
            labels: text(reader, &fields, "labels"),
            value: reader.float(&fields, "value").unwrap_or_default(),
            histogram: text(reader, &fields, "histogram"),
        });
    }
    QueryTest {
        at_ms: reader.duration_ms(&fields, "eval_time").unwrap_or_default(),
        query: text(reader, &fields, "expr"),
        expected,
    }
}

/// Parses `start_timestamp`, which is either Unix seconds or an RFC 3339 timestamp.
fn start_ms(reader: &mut Reader, fields: &Fields<'_>) -> i64 {
    let text = text(reader, fields, "start_timestamp");
    if text.is_empty() {
        return 0;
    }
    if let Ok(seconds) = text.parse::<f64>() {
        return (seconds * 1000.0).round() as i64;
    }
    text.parse::<jiff::Timestamp>().map(|time| time.as_millisecond()).unwrap_or_else(|_| {
        let message = format!("{text:?} is no time: write seconds since 1970, or 2026-01-31T12:00:00Z");
        reader.refuse(fields.place_of("start_timestamp"), message);
        0
    })
}

fn text(reader: &mut Reader, fields: &Fields<'_>, name: &str) -> String {
    reader.text(fields, name).unwrap_or_default()
}

fn texts(reader: &mut Reader, fields: &Fields<'_>, name: &str) -> BTreeMap<String, String> {
    reader.map(fields, name).into_iter().map(|(name, (text, _))| (name, text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_those_of_promtool() {
        let file =
            TestFile::read("tests: [{}, {interval: 5s, start_timestamp: 2024-01-01T00:00:00Z}]").unwrap();
        assert_eq!(
            (file.interval_ms, file.tests[0].interval_ms, file.tests[0].start_ms),
            (60_000, 60_000, 0)
        );
        assert_eq!((file.tests[1].interval_ms, file.tests[1].start_ms), (5_000, 1_704_067_200_000));
        let file = TestFile::read("tests: [{start_timestamp: 1.5}]").unwrap();
        assert_eq!(file.tests[0].start_ms, 1_500);
    }

    #[test]
    fn all_errors_are_found() {
        let text = "group_eval_order: [a, a]\ntests:\n- alert_rule_test: [{eval_time: 1}]\n  foo: 1\n  start_timestamp: x\n";
        let errors = TestFile::read(text).unwrap_err();
        let places: Vec<_> = errors.iter().map(|error| error.split(": ").next().unwrap()).collect();
        assert_eq!(places, ["1:19", "4:3", "5:20", "3:21", "3:33"], "{errors:#?}");
    }
}
