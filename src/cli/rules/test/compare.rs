//! Compares actual test results with expected results and formats the differences.

use std::collections::BTreeMap;
use std::fmt;

use tricord_model::{Labels, Value};
use tricord_promql::format::{float_g, quote};
use tricord_promql::histogram::test_expression;

use super::engine::Engine;

/// The labels and annotations of each alert.
pub(super) type Alerts = Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>;

/// A sample value in a form that can be compared and printed.
#[derive(Clone, Debug)]
pub(super) enum ComparableValue {
    Float(f64),
    /// A histogram in the notation of test files.
    Histogram(String),
}

impl ComparableValue {
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Float(value) => Self::Float(*value),
            Value::Histogram(histogram) => Self::Histogram(test_expression(histogram)),
        }
    }

    /// Returns whether the values are equal. With `is_fuzzy`, floats may differ by one ULP. As in promtool,
    /// NaN equals nothing.
    fn is(&self, other: &Self, is_fuzzy: bool) -> bool {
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
pub(super) struct Comparison<'a> {
    pub(super) test: &'a str,
    pub(super) is_fuzzy: bool,
    /// Whether to print a line-by-line diff of mismatched alerts.
    pub(super) shows_diff: bool,
}

impl Comparison<'_> {
    /// Compares alerts regardless of order. Returns a failure message if they differ.
    pub(super) fn alerts(&self, when: &str, expected: &Alerts, mut found: Alerts) -> Option<String> {
        let mut expected = expected.clone();
        expected.sort();
        found.sort();
        if expected == found {
            return None;
        }
        let (expected, found) = (alert_lines(&expected), alert_lines(&found));
        let lines = match self.shows_diff {
            true => difference(&expected, &found),
            false => {
                let parts = [("expected:", expected), ("found:", found)];
                parts.into_iter().flat_map(|(what, lines)| listed(what, lines)).collect()
            }
        };
        Some(self.told(when, lines))
    }

    /// Compares samples regardless of order. Returns a failure message if they differ.
    pub(super) fn samples(
        &self,
        when: &str,
        mut expected: Vec<(Labels, ComparableValue)>,
        mut found: Vec<(Labels, ComparableValue)>,
    ) -> Option<String> {
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        found.sort_by(|a, b| a.0.cmp(&b.0));
        let is_equal = |((a, x), (b, y)): (&(Labels, ComparableValue), &(Labels, ComparableValue))| {
            a == b && x.is(y, self.is_fuzzy)
        };
        if expected.len() == found.len() && expected.iter().zip(&found).all(is_equal) {
            return None;
        }
        let listed = |samples: &[(Labels, ComparableValue)]| match samples {
            [] => "nothing".to_owned(),
            samples => samples
                .iter()
                .map(|(labels, value)| format!("{labels} {value}"))
                .collect::<Vec<_>>()
                .join(", "),
        };
        let lines = vec![format!("expected: {}", listed(&expected)), format!("found:    {}", listed(&found))];
        Some(self.told(when, lines))
    }

    fn told(&self, when: &str, lines: Vec<String>) -> String {
        let test = if self.test.is_empty() { String::new() } else { format!("test {}, ", self.test) };
        format!("    {test}{when}:\n        {}", lines.join("\n        "))
    }
}

fn listed(what: &str, lines: Vec<String>) -> Vec<String> {
    if lines.is_empty() {
        return vec![format!("{what} nothing")];
    }
    std::iter::once(what.to_owned()).chain(lines.into_iter().map(|line| format!("  {line}"))).collect()
}

fn alert_lines(alerts: &Alerts) -> Vec<String> {
    let mut lines = Vec::new();
    for (labels, annotations) in alerts {
        for (head, what, pairs) in [("- ", "labels", labels), ("  ", "annotations", annotations)] {
            lines.push(format!("{head}{what}:"));
            lines.extend(pairs.iter().map(|(name, value)| format!("    {name}: {}", quote(value))));
        }
    }
    lines
}

/// Returns a diff that marks expected-only lines with `-` and actual-only lines with `+`.
fn difference(expected: &[String], found: &[String]) -> Vec<String> {
    // `common[i][j]` is the length of the longest common subsequence of `expected[i..]` and `actual[j..]`.
    let mut common = vec![vec![0_usize; found.len() + 1]; expected.len() + 1];
    for i in (0..expected.len()).rev() {
        for j in (0..found.len()).rev() {
            common[i][j] = match expected[i] == found[j] {
                true => common[i + 1][j + 1] + 1,
                false => common[i + 1][j].max(common[i][j + 1]),
            };
        }
    }
    let (mut i, mut j, mut lines) = (0, 0, Vec::new());
    while i < expected.len() || j < found.len() {
        if i < expected.len() && j < found.len() && expected[i] == found[j] {
            lines.push(format!("  {}", expected[i]));
            (i, j) = (i + 1, j + 1);
        } else if j == found.len() || (i < expected.len() && common[i + 1][j] >= common[i][j + 1]) {
            lines.push(format!("- {}", expected[i]));
            i += 1;
        } else {
            lines.push(format!("+ {}", found[j]));
            j += 1;
        }
    }
    lines
}

/// Formats all series with their values and timestamps in seconds.
pub(super) fn dump(engine: &Engine) -> String {
    let mut text = String::new();
    for (labels, points) in engine.series() {
        let point = |sample: tricord_model::Sample| {
            format!("{}@{}", ComparableValue::of(&sample.value), float_g(sample.t_ms as f64 / 1000.0))
        };
        text.push_str(&format!("{labels} {}\n", points.iter().map(point).collect::<Vec<_>>().join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_shown_line_by_line() {
        let lines = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        assert_eq!(difference(&lines("abcd"), &lines("axcde")), ["  a", "- b", "+ x", "  c", "  d", "+ e"]);
        assert_eq!(difference(&[], &lines("a")), ["+ a"]);
    }

    #[test]
    fn floats_may_differ_by_a_bit_where_the_file_says_so() {
        let is =
            |a: f64, b: f64, is_fuzzy| ComparableValue::Float(a).is(&ComparableValue::Float(b), is_fuzzy);
        assert!(is(0.1 + 0.2, 0.3, true) && !is(0.1 + 0.2, 0.3, false));
        assert!(!is(0.3, 0.31, true) && !is(f64::NAN, f64::NAN, true));
    }
}
