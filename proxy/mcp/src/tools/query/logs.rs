//! Summarizes log lines as patterns with examples, or lists them.

use std::cmp::Reverse;

use serde::Serialize;
use serde_json::{Value, json};
use tricord_api::client::LabelMap;
use tricord_api::client::loki::{LinePattern, LogStream, StreamEntry};
use tricord_api::client::prometheus::QueryResult;
use tricord_api::routes::loki;
use tricord_model::format_timestamp;
use tricord_model::logs::level::ERROR_LEVELS;

use super::fetch_result;
use crate::api::ApiSession;
use crate::error::Error;
use crate::json::{pick, without};
use crate::time::{TimeRange, format_seconds};

/// The number of newest lines that are read to find examples.
pub(super) const SAMPLED_LINES: usize = 200;
/// Maximum number of additional queries, for patterns that have no example among the sampled lines.
const MAX_EXAMPLE_QUERIES: usize = 3;
/// The labels that examples show. OTLP records have too many labels to repeat them all.
const EXAMPLE_LABELS: [&str; 5] =
    ["service_name", "detected_level", "trace_id", "exception_type", "exception_message"];
const WILDCARD: &str = "<_>";

/// A line of a query response.
pub(super) struct LogLine<'a> {
    time_ns: i64,
    text: &'a str,
    labels: &'a LabelMap,
}

impl LogLine<'_> {
    fn to_example(&self) -> Value {
        let mut example = pick(&json!(self.labels), &EXAMPLE_LABELS);
        example["time"] = Value::from(format_timestamp(self.time_ns / 1_000_000));
        example["line"] = Value::from(self.text);
        example
    }

    fn level(&self) -> Option<&str> {
        self.labels.get("detected_level").map(String::as_str)
    }

    fn has_pattern(&self, pattern: &LinePattern) -> bool {
        self.level().is_none_or(|level| level == pattern.level)
            && matches_pattern(&pattern.pattern, self.text)
    }
}

#[derive(Serialize)]
struct PatternSummary<'a> {
    pattern: &'a str,
    level: &'a str,
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    example: Option<Value>,
}

/// Returns the lines of all streams, newest first.
pub(super) fn read_lines(streams: &[LogStream]) -> Vec<LogLine<'_>> {
    let mut lines = Vec::new();
    for LogStream { stream, values } in streams {
        for StreamEntry(time_ns, text, _) in values {
            lines.push(LogLine { time_ns: time_ns.parse().unwrap_or(0), text, labels: stream });
        }
    }
    lines.sort_by_key(|line| Reverse(line.time_ns));
    lines
}

/// Lists lines with all their labels. Labels that all lines share appear only once.
pub(super) fn list_lines(lines: &[LogLine<'_>]) -> Value {
    let mut common = lines.first().map(|line| line.labels.clone()).unwrap_or_default();
    common.retain(|name, value| lines.iter().all(|line| line.labels.get(name) == Some(&*value)));
    let common_names: Vec<&str> = common.keys().map(String::as_str).collect();
    let describe = |line: &LogLine<'_>| {
        let time = format_timestamp(line.time_ns / 1_000_000);
        json!({"time": time, "line": line.text, "labels": without(&json!(line.labels), &common_names)})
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
    let request = loki::PATTERNS.request(&()).param("query", query).params(&range.to_pairs());
    let request = request.param("step", format_seconds(range.duration_ms().max(1000)));
    let response: Vec<LinePattern> = api.get(request.returning()).await?;
    let (mut patterns, other_lines) = group_lines(&response, lines);

    let mut queries = 0;
    for pattern in &mut patterns {
        if queries == MAX_EXAMPLE_QUERIES || pattern.example.is_some() {
            continue;
        }
        queries += 1;

        // The line break ends a comment at the end of the query.
        let filtered = format!("{query}\n|> {}", Value::from(pattern.pattern));
        let request = loki::QUERY_RANGE.request(&()).param("query", filtered).params(&range.to_pairs());
        // The counts are complete without an example, so a failure here does not fail the call.
        if let Ok(QueryResult::Streams(streams)) = fetch_result(api, request.param("limit", 1)).await {
            pattern.example = read_lines(&streams).first().map(LogLine::to_example);
        }
    }
    Ok(json!({"patterns": patterns, "other_lines": other_lines}))
}

/// Returns the patterns with their counts and examples, and the lines that belong to no pattern. Errors come
/// first in both lists.
fn group_lines<'a>(
    patterns: &'a [LinePattern],
    lines: &[LogLine<'_>],
) -> (Vec<PatternSummary<'a>>, Vec<Value>) {
    let summarize = |pattern: &'a LinePattern| PatternSummary {
        pattern: &pattern.pattern,
        level: &pattern.level,
        count: pattern.samples.iter().map(|(_, count)| count).sum(),
        example: lines.iter().find(|line| line.has_pattern(pattern)).map(LogLine::to_example),
    };
    let mut summaries: Vec<PatternSummary<'a>> = patterns.iter().map(summarize).collect();
    summaries.sort_by_key(|summary| Reverse((ERROR_LEVELS.contains(&summary.level), summary.count)));

    let unmatched = lines.iter().filter(|line| !patterns.iter().any(|pattern| line.has_pattern(pattern)));
    let mut other_lines: Vec<&LogLine<'_>> = unmatched.collect();
    other_lines.sort_by_key(|line| !ERROR_LEVELS.contains(&line.level().unwrap_or_default()));

    (summaries, other_lines.into_iter().map(LogLine::to_example).collect())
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
    use crate::json::decode_fixture;

    fn response() -> Vec<LogStream> {
        decode_fixture(&json!([
            {"stream": {"app": "a", "detected_level": "info"},
             "values": [["3000000000", "user 7 paid"], ["1000000000", "starting"]]},
            {"stream": {"app": "a", "detected_level": "error", "trace_id": "ab"},
             "values": [["2000000000", "user 8 paid"]]},
        ]))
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
        let patterns: Vec<LinePattern> = decode_fixture(&json!(patterns));
        let (summaries, other_lines) = group_lines(&patterns, &read_lines(&response()));
        let example = json!({"time": "1970-01-01T00:00:02Z", "line": "user 8 paid", "detected_level": "error", "trace_id": "ab"});
        assert_eq!(
            json!(summaries[0]),
            json!({"pattern": "user <_> paid", "level": "error", "count": 2, "example": example})
        );
        assert_eq!(summaries[1].count, 90);
        assert_eq!(
            other_lines,
            [json!({"time": "1970-01-01T00:00:01Z", "line": "starting", "detected_level": "info"})]
        );
    }

    #[test]
    fn the_java_level_severe_is_an_error() {
        let patterns: Vec<LinePattern> = decode_fixture(&json!([
            {"pattern": "paid", "level": "info", "samples": [[0, 40]]},
            {"pattern": "declined", "level": "SEVERE", "samples": [[0, 2]]},
        ]));
        assert_eq!(group_lines(&patterns, &[]).0[0].level, "SEVERE");
    }

    #[test]
    fn lists_shared_labels_once() {
        let listed = list_lines(&read_lines(&response()));
        assert_eq!(listed["common_labels"], json!({"app": "a"}));
        assert_eq!(listed["lines"][1]["labels"], json!({"detected_level": "error", "trace_id": "ab"}));
    }
}
