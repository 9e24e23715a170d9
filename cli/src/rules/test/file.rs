//! Parses rule test files. Unknown fields are errors.

use std::collections::BTreeMap;

use tricord_model::time_units::MINUTE_MS;
use tricord_yaml::{FieldReader, MapFields, YamlDocument, YamlNode};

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
    pub(super) eval_time_ms: i64,
    pub(super) name: String,
    /// The labels and annotations of each expected alert.
    pub(super) expected: Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>,
}

/// The expected result of a query at a given time.
#[derive(Debug)]
pub(super) struct QueryTest {
    pub(super) eval_time_ms: i64,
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
    pub(super) fn parse(text: &str) -> Result<Self, Vec<String>> {
        let YamlDocument { root, .. } =
            tricord_yaml::parse_first_document(text).map_err(|error| vec![error.to_string()])?;
        let mut reader = FieldReader::default();
        let mut file = Self {
            rule_files: Vec::new(),
            interval_ms: MINUTE_MS,
            group_order: Vec::new(),
            is_fuzzy: false,
            tests: Vec::new(),
        };
        if let Some(root) = &root {
            let known_fields =
                ["rule_files", "evaluation_interval", "group_eval_order", "tests", "fuzzy_compare"];
            let fields = reader.fields(root, "a test file", &known_fields);
            let interval_ms = reader.duration_ms(&fields, "evaluation_interval").filter(|ms| *ms > 0);
            file = Self {
                rule_files: reader.string_list(&fields, "rule_files"),
                interval_ms: interval_ms.unwrap_or(MINUTE_MS),
                group_order: reader.string_list(&fields, "group_eval_order"),
                is_fuzzy: reader.boolean(&fields, "fuzzy_compare").unwrap_or_default(),
                tests: Vec::new(),
            };
            for (index, name) in file.group_order.iter().enumerate() {
                if file.group_order[..index].contains(name) {
                    reader.report_error(
                        fields.position_of("group_eval_order"),
                        format!("duplicate group {name} in group_eval_order"),
                    );
                }
            }
            for node in reader.list(&fields, "tests") {
                file.tests.push(parse_test(&mut reader, node, file.interval_ms));
            }
        }
        if reader.errors.is_empty() {
            Ok(file)
        } else {
            Err(reader.errors.iter().map(ToString::to_string).collect())
        }
    }
}

fn parse_test(reader: &mut FieldReader, node: &YamlNode, interval_ms: i64) -> TestGroup {
    let known_fields = [
        "name",
        "interval",
        "start_timestamp",
        "input_series",
        "alert_rule_test",
        "promql_expr_test",
        "external_labels",
        "external_url",
    ];
    let fields = reader.fields(node, "a test", &known_fields);
    let test_interval_ms = reader.duration_ms(&fields, "interval").filter(|ms| *ms > 0);
    let mut input = Vec::new();
    for node in reader.list(&fields, "input_series") {
        let fields = reader.fields(node, "a series", &["series", "values"]);
        input.push((string_field(reader, &fields, "series"), string_field(reader, &fields, "values")));
    }
    TestGroup {
        name: string_field(reader, &fields, "name"),
        interval_ms: test_interval_ms.unwrap_or(interval_ms),
        start_ms: parse_start_ms(reader, &fields),
        input,
        alerts: reader
            .list(&fields, "alert_rule_test")
            .iter()
            .map(|node| parse_alert_test(reader, node))
            .collect(),
        queries: reader
            .list(&fields, "promql_expr_test")
            .iter()
            .map(|node| parse_query_test(reader, node))
            .collect(),
        external_labels: string_map_field(reader, &fields, "external_labels"),
        external_url: string_field(reader, &fields, "external_url"),
    }
}

fn parse_alert_test(reader: &mut FieldReader, node: &YamlNode) -> AlertTest {
    let fields = reader.fields(node, "an alert test", &["eval_time", "alertname", "exp_alerts"]);
    let name = string_field(reader, &fields, "alertname");
    if name.is_empty() {
        reader.report_error(node.position, "an alert test requires alertname");
    }
    let mut expected = Vec::new();
    for node in reader.list(&fields, "exp_alerts") {
        let fields = reader.fields(node, "an alert", &["exp_labels", "exp_annotations"]);
        let mut labels = string_map_field(reader, &fields, "exp_labels");
        labels.insert("alertname".to_owned(), name.clone());
        expected.push((labels, string_map_field(reader, &fields, "exp_annotations")));
    }
    AlertTest { eval_time_ms: reader.duration_ms(&fields, "eval_time").unwrap_or_default(), name, expected }
}

fn parse_query_test(reader: &mut FieldReader, node: &YamlNode) -> QueryTest {
    let fields = reader.fields(node, "a query test", &["expr", "eval_time", "exp_samples"]);
    let mut expected = Vec::new();
    for node in reader.list(&fields, "exp_samples") {
        let fields = reader.fields(node, "a sample", &["labels", "value", "histogram"]);
        expected.push(ExpectedSample {
            labels: string_field(reader, &fields, "labels"),
            value: reader.float(&fields, "value").unwrap_or_default(),
            histogram: string_field(reader, &fields, "histogram"),
        });
    }
    QueryTest {
        eval_time_ms: reader.duration_ms(&fields, "eval_time").unwrap_or_default(),
        query: string_field(reader, &fields, "expr"),
        expected,
    }
}

/// Parses `start_timestamp`, which is either Unix seconds or an RFC 3339 timestamp.
fn parse_start_ms(reader: &mut FieldReader, fields: &MapFields<'_>) -> i64 {
    let text = string_field(reader, fields, "start_timestamp");
    if text.is_empty() {
        return 0;
    }
    if let Ok(seconds) = text.parse::<f64>() {
        return (seconds * 1000.0).round() as i64;
    }
    text.parse::<jiff::Timestamp>().map(|time| time.as_millisecond()).unwrap_or_else(|_| {
        let message =
            format!("invalid time {text:?}; use Unix seconds or RFC 3339, such as 2026-01-31T12:00:00Z");
        reader.report_error(fields.position_of("start_timestamp"), message);
        0
    })
}

fn string_field(reader: &mut FieldReader, fields: &MapFields<'_>, name: &str) -> String {
    reader.string(fields, name).unwrap_or_default()
}

fn string_map_field(
    reader: &mut FieldReader,
    fields: &MapFields<'_>,
    name: &str,
) -> BTreeMap<String, String> {
    reader.string_map(fields, name).into_iter().map(|(name, (text, _))| (name, text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_promtool_defaults() {
        let file =
            TestFile::parse("tests: [{}, {interval: 5s, start_timestamp: 2024-01-01T00:00:00Z}]").unwrap();
        assert_eq!(
            (file.interval_ms, file.tests[0].interval_ms, file.tests[0].start_ms),
            (60_000, 60_000, 0)
        );
        assert_eq!((file.tests[1].interval_ms, file.tests[1].start_ms), (5_000, 1_704_067_200_000));
        let file = TestFile::parse("tests: [{start_timestamp: 1.5}]").unwrap();
        assert_eq!(file.tests[0].start_ms, 1_500);
    }

    #[test]
    fn reports_all_errors_with_positions() {
        let text = "group_eval_order: [a, a]\ntests:\n- alert_rule_test: [{eval_time: 1}]\n  foo: 1\n  start_timestamp: x\n";
        let errors = TestFile::parse(text).unwrap_err();
        let positions: Vec<_> = errors.iter().map(|error| error.split(": ").next().unwrap()).collect();
        assert_eq!(positions, ["1:19", "4:3", "5:20", "3:21", "3:33"], "{errors:#?}");
    }
}
