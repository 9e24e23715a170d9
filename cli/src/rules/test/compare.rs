//! Compares actual test results with expected results and formats the differences.

use std::collections::BTreeMap;
use std::fmt;

use tricord_model::text::{float_g, quote};
use tricord_model::{Labels, SampleValue};
use tricord_series::histogram::format_test_expression;

use super::engine::TestEngine;

/// The labels and annotations of each alert.
pub(super) type AlertList = Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>;

/// A sample value in a form that can be compared and printed.
#[derive(Clone, Debug)]
pub(super) enum ComparableValue {
    Float(f64),
    /// A histogram in the notation of test files.
    Histogram(String),
}

impl ComparableValue {
    pub(super) fn from_value(value: &SampleValue) -> Self {
        match value {
            SampleValue::Float(value) => Self::Float(*value),
            SampleValue::Histogram(histogram) => Self::Histogram(format_test_expression(histogram)),
        }
    }

    /// Returns whether the values are equal. With `is_fuzzy`, floats may differ by one ULP. As in promtool,
    /// NaN equals nothing.
    fn equals(&self, other: &Self, is_fuzzy: bool) -> bool {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => {
                a == b || (is_fuzzy && (a.next_up() == *b || a.next_down() == *b))
            }
            (Self::Histogram(a), Self::Histogram(b)) => a == b,
            _ => false,
        }
    }
}

impl fmt::Display for ComparableValue {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Float(value) => out.write_str(&float_g(*value)),
            Self::Histogram(text) => out.write_str(text),
        }
    }
}

/// Compares the results of one test.
pub(super) struct ResultComparator<'a> {
    pub(super) test_name: &'a str,
    pub(super) is_fuzzy: bool,
    /// Whether to print a line-by-line diff of mismatched alerts.
    pub(super) show_diff: bool,
}

impl ResultComparator<'_> {
    /// Compares alerts regardless of order. Returns a failure message if they differ.
    pub(super) fn compare_alerts(
        &self,
        context: &str,
        expected: &AlertList,
        mut actual: AlertList,
    ) -> Option<String> {
        let mut expected = expected.clone();
        expected.sort();
        actual.sort();
        if expected == actual {
            return None;
        }
        let (expected, actual) = (alert_lines(&expected), alert_lines(&actual));
        let lines = if self.show_diff {
            diff_lines(&expected, &actual)
        } else {
            let parts = [("expected:", expected), ("found:", actual)];
            parts.into_iter().flat_map(|(title, lines)| indent_under_title(title, lines)).collect()
        };
        Some(self.format_mismatch(context, lines))
    }

    /// Compares samples regardless of order. Returns a failure message if they differ.
    pub(super) fn compare_samples(
        &self,
        context: &str,
        mut expected: Vec<(Labels, ComparableValue)>,
        mut actual: Vec<(Labels, ComparableValue)>,
    ) -> Option<String> {
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        actual.sort_by(|a, b| a.0.cmp(&b.0));
        let is_equal = |((a, x), (b, y)): (&(Labels, ComparableValue), &(Labels, ComparableValue))| {
            a == b && x.equals(y, self.is_fuzzy)
        };
        if expected.len() == actual.len() && expected.iter().zip(&actual).all(is_equal) {
            return None;
        }
        let format_samples = |samples: &[(Labels, ComparableValue)]| match samples {
            [] => "nothing".to_owned(),
            samples => samples
                .iter()
                .map(|(labels, value)| format!("{labels} {value}"))
                .collect::<Vec<_>>()
                .join(", "),
        };
        let lines = vec![
            format!("expected: {}", format_samples(&expected)),
            format!("found:    {}", format_samples(&actual)),
        ];
        Some(self.format_mismatch(context, lines))
    }

    fn format_mismatch(&self, context: &str, lines: Vec<String>) -> String {
        let test_name =
            if self.test_name.is_empty() { String::new() } else { format!("test {}, ", self.test_name) };
        format!("    {test_name}{context}:\n        {}", lines.join("\n        "))
    }
}

fn indent_under_title(title: &str, lines: Vec<String>) -> Vec<String> {
    if lines.is_empty() {
        return vec![format!("{title} nothing")];
    }
    std::iter::once(title.to_owned()).chain(lines.into_iter().map(|line| format!("  {line}"))).collect()
}

fn alert_lines(alerts: &AlertList) -> Vec<String> {
    let mut lines = Vec::new();
    for (labels, annotations) in alerts {
        for (bullet, title, pairs) in [("- ", "labels", labels), ("  ", "annotations", annotations)] {
            lines.push(format!("{bullet}{title}:"));
            lines.extend(pairs.iter().map(|(name, value)| format!("    {name}: {}", quote(value))));
        }
    }
    lines
}

/// Returns a diff that marks expected-only lines with `-` and actual-only lines with `+`.
fn diff_lines(expected: &[String], actual: &[String]) -> Vec<String> {
    // `common[i][j]` is the length of the longest common subsequence of `expected[i..]` and `actual[j..]`.
    let mut common = vec![vec![0_usize; actual.len() + 1]; expected.len() + 1];
    for i in (0..expected.len()).rev() {
        for j in (0..actual.len()).rev() {
            common[i][j] = if expected[i] == actual[j] {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }
    let (mut i, mut j, mut lines) = (0, 0, Vec::new());
    while i < expected.len() || j < actual.len() {
        if i < expected.len() && j < actual.len() && expected[i] == actual[j] {
            lines.push(format!("  {}", expected[i]));
            (i, j) = (i + 1, j + 1);
        } else if j == actual.len() || (i < expected.len() && common[i + 1][j] >= common[i][j + 1]) {
            lines.push(format!("- {}", expected[i]));
            i += 1;
        } else {
            lines.push(format!("+ {}", actual[j]));
            j += 1;
        }
    }
    lines
}

/// Formats all series with their values and timestamps in seconds.
pub(super) fn dump_series(engine: &TestEngine) -> String {
    let mut text = String::new();
    for (labels, points) in engine.series() {
        let point = |sample: tricord_model::Sample| {
            format!("{}@{}", ComparableValue::from_value(&sample.value), float_g(sample.t_ms as f64 / 1000.0))
        };
        text.push_str(&format!("{labels} {}\n", points.iter().map(point).collect::<Vec<_>>().join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diffs_line_by_line() {
        let lines = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        assert_eq!(diff_lines(&lines("abcd"), &lines("axcde")), ["  a", "- b", "+ x", "  c", "  d", "+ e"]);
        assert_eq!(diff_lines(&[], &lines("a")), ["+ a"]);
    }

    #[test]
    fn fuzzy_comparison_tolerates_one_ulp() {
        let equals =
            |a: f64, b: f64, is_fuzzy| ComparableValue::Float(a).equals(&ComparableValue::Float(b), is_fuzzy);
        assert!(equals(0.1 + 0.2, 0.3, true) && !equals(0.1 + 0.2, 0.3, false));
        assert!(!equals(0.3, 0.31, true) && !equals(f64::NAN, f64::NAN, true));
    }
}
