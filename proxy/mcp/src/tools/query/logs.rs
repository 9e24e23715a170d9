//! Summarizes log lines as patterns with examples, or lists them.

use std::cmp::Reverse;

use serde_json::{Value, json};
use tricord_model::format_timestamp;

use crate::api::{ApiSession, RequestTarget};
use crate::error::Error;
use crate::json::{items, pick, text, without};
use crate::time::{TimeRange, format_seconds};

/// The number of newest lines that are read to find examples.
pub(super) const SAMPLED_LINES: usize = 200;
/// Maximum number of additional queries, for patterns that have no example among the sampled lines.
const MAX_EXAMPLE_QUERIES: usize = 3;
/// The labels that examples show. OTLP records have too many labels to repeat them all.
const EXAMPLE_LABELS: [&str; 5] =
    ["service_name", "detected_level", "trace_id", "exception_type", "exception_message"];
const ERROR_LEVELS: [&str; 3] = ["error", "critical", "fatal"];
const WILDCARD: &str = "<_>";

/// A line of a query response.
pub(super) struct LogLine<'a> {
    time_ns: i64,
    text: &'a str,
    labels: &'a Value,
}

impl LogLine<'_> {
    fn to_example(&self) -> Value {
        let mut example = pick(self.labels, &EXAMPLE_LABELS);
        example["time"] = Value::from(format_timestamp(self.time_ns / 1_000_000));
        example["line"] = Value::from(self.text);
        example
    }

    /// Returns whether the line belongs to an entry of the patterns response.
    fn has_pattern(&self, pattern: &Value) -> bool {
        let is_other_level =
            self.labels.get("detected_level").is_some_and(|level| *level != pattern["level"]);
        !is_other_level && matches_pattern(text(&pattern["pattern"]), self.text)
    }
}

/// Returns the lines of all streams, newest first.
pub(super) fn read_lines(response: &Value) -> Vec<LogLine<'_>> {
    let mut lines = Vec::new();
    for stream in items(&response["result"]) {
        for entry in items(&stream["values"]) {
            let time_ns = text(&entry[0]).parse().unwrap_or(0);
            lines.push(LogLine { time_ns, text: text(&entry[1]), labels: &stream["stream"] });
        }
    }
    lines.sort_by_key(|line| Reverse(line.time_ns));
    lines
}

/// Lists lines with all their labels. Labels that all lines share appear only once.
pub(super) fn list_lines(lines: &[LogLine<'_>]) -> Value {
    let mut common = lines.first().and_then(|line| line.labels.as_object()).cloned().unwrap_or_default();
    common.retain(|name, value| lines.iter().all(|line| line.labels[name.as_str()] == *value));
    let common_names: Vec<&str> = common.keys().map(String::as_str).collect();
    let describe = |line: &LogLine<'_>| {
        let time = format_timestamp(line.time_ns / 1_000_000);
        json!({"time": time, "line": line.text, "labels": without(line.labels, &common_names)})
    };
    let listed: Vec<Value> = lines.iter().map(describe).collect();
    json!({"common_labels": common, "lines": listed})
}

/// Counts the lines of `query` by pattern, and takes examples from `lines`, which are its newest lines.
pub(super) async fn summarize_patterns(
    api: &ApiSession,
    query: &str,
    range: TimeRange,
    lines: &[LogLine<'_>],
) -> Result<Value, Error> {
    let request = RequestTarget::new("/loki/api/v1/patterns").param("query", query).range(range);
    let response = api.get(request.param("step", format_seconds(range.duration_ms().max(1000)))).await?;
    let (mut patterns, other_lines) = group_lines(items(&response), lines);
    let mut queries = 0;
    for pattern in &mut patterns {
        if queries == MAX_EXAMPLE_QUERIES || pattern.get("example").is_some() {
            continue;
        }
        queries += 1;
        // The line break ends a comment at the end of the query.
        let filtered = format!("{query}\n|> {}", pattern["pattern"]);
        let request =
            RequestTarget::new("/loki/api/v1/query_range").param("query", filtered).param("limit", 1);
        // The counts are complete without an example, so a failure here does not fail the call.
        let Ok(found) = api.get(request.range(range)).await else { continue };
        if let Some(example) = read_lines(&found).first().map(LogLine::to_example) {
            pattern["example"] = example;
        }
    }
    Ok(json!({"patterns": patterns, "other_lines": other_lines}))
}

/// Returns the patterns with their counts and examples, and the lines that belong to no pattern. Errors come
/// first in both lists.
fn group_lines(patterns: &[Value], lines: &[LogLine<'_>]) -> (Vec<Value>, Vec<Value>) {
    let summarize = |pattern: &Value| {
        let mut summary = pick(pattern, &["pattern", "level"]);
        let count: u64 = items(&pattern["samples"]).iter().filter_map(|sample| sample[1].as_u64()).sum();
        summary["count"] = Value::from(count);
        if let Some(line) = lines.iter().find(|line| line.has_pattern(pattern)) {
            summary["example"] = line.to_example();
        }
        summary
    };
    let is_error = |level: &Value| ERROR_LEVELS.contains(&text(level));
    let mut summaries: Vec<Value> = patterns.iter().map(summarize).collect();
    summaries.sort_by_key(|summary| Reverse((is_error(&summary["level"]), summary["count"].as_u64())));
    let unmatched = lines.iter().filter(|line| !patterns.iter().any(|pattern| line.has_pattern(pattern)));
    let mut other_lines: Vec<Value> = unmatched.map(LogLine::to_example).collect();
    other_lines.sort_by_key(|line| !is_error(&line["detected_level"]));
    (summaries, other_lines)
}

/// Returns whether `line` is `pattern` with any text in place of the wildcards.
fn matches_pattern(pattern: &str, line: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once(WILDCARD) else { return pattern == line };
    let (middle, suffix) = rest.rsplit_once(WILDCARD).unwrap_or(("", rest));
    let Some(mut line) = line.strip_prefix(prefix).and_then(|line| line.strip_suffix(suffix)) else {
        return false;
    };
    for literal in middle.split(WILDCARD) {
        let Some((_, after)) = line.split_once(literal) else { return false };
        line = after;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response() -> Value {
        json!({"result": [
            {"stream": {"app": "a", "detected_level": "info"},
             "values": [["3000000000", "user 7 paid"], ["1000000000", "starting"]]},
            {"stream": {"app": "a", "detected_level": "error", "trace_id": "ab"},
             "values": [["2000000000", "user 8 paid"]]},
        ]})
    }

    #[test]
    fn matches_literals_in_order() {
        for (pattern, line, expected) in [
            ("a <_> b <_> c", "a 1 b 2 3 c", true),
            ("<_> done", "all done", true),
            ("done", "done", true),
            ("done", "done twice", false),
            ("a<_>a", "a", false),
            ("<_>x<_>y<_>", "-y-x-", false),
        ] {
            assert_eq!(matches_pattern(pattern, line), expected, "{pattern} {line}");
        }
    }

    #[test]
    fn rare_errors_come_before_frequent_patterns() {
        let patterns = [
            json!({"pattern": "user <_> paid", "level": "info", "samples": [[0, 40], [60, 50]]}),
            json!({"pattern": "user <_> paid", "level": "error", "samples": [[0, 2]]}),
        ];
        let (summaries, other_lines) = group_lines(&patterns, &read_lines(&response()));
        let example = json!({"time": "1970-01-01T00:00:02Z", "line": "user 8 paid", "detected_level": "error", "trace_id": "ab"});
        assert_eq!(
            summaries[0],
            json!({"pattern": "user <_> paid", "level": "error", "count": 2, "example": example})
        );
        assert_eq!(summaries[1]["count"], 90);
        assert_eq!(
            other_lines,
            [json!({"time": "1970-01-01T00:00:01Z", "line": "starting", "detected_level": "info"})]
        );
    }

    #[test]
    fn lists_shared_labels_once() {
        let listed = list_lines(&read_lines(&response()));
        assert_eq!(listed["common_labels"], json!({"app": "a"}));
        assert_eq!(listed["lines"][1]["labels"], json!({"detected_level": "error", "trace_id": "ab"}));
    }
}
