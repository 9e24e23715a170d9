//! Parses log lines from Loki API responses, sorts them by time, and renders them as text or JSON.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::json;
use tricord_api::client::loki::{LineLabels, LogStream, StreamEntry};
use tricord_api::client::prometheus::QueryResult;
use tricord_api::client::{ApiRequest, LabelMap};
use tricord_api::routes::loki;

/// Requests structured metadata and parsed labels separately from the stream labels.
pub(crate) const REQUEST_HEADERS: [(&str, &str); 1] =
    [("X-Loki-Response-Encoding-Flags", "categorize-labels")];
/// Labels that identify where a service runs, in order of preference.
const LOCATION_LABELS: [&str; 9] = [
    "k8s_pod_name",
    "pod",
    "hostname",
    "host",
    "host_name",
    "instance",
    "service_instance_id",
    "container_name",
    "container",
];
/// Label values in a stream name are truncated to this length.
const MAX_NAME_CHARS: usize = 32;

/// A log line.
#[derive(Debug)]
pub(crate) struct LogLine {
    pub(super) time_ns: i64,
    pub(super) stream: Arc<LabelMap>,
    pub(super) text: String,
    line_labels: LineLabels,
}

/// One JSON object of an export or a live tail: a log line, a status, or the trailer that reports how the response ended.
#[derive(Debug, Deserialize)]
pub(super) struct ExportRecord {
    #[serde(default)]
    pub(super) timestamp: String,
    #[serde(default)]
    labels: LabelMap,
    #[serde(default)]
    metadata: LabelMap,
    #[serde(default)]
    parsed: LabelMap,
    line: Option<String>,
    pub(super) cursor: Option<String>,
    pub(super) error: Option<String>,
    pub(super) warning: Option<String>,
    pub(super) end: Option<serde_json::Value>,
    pub(super) resume: Option<String>,
    #[serde(default)]
    pub(super) resume_timestamp: String,
    pub(super) dropped: Option<DroppedRange>,
}

/// The timestamps between which a live tail may have skipped lines.
#[derive(Debug, Deserialize)]
pub(super) struct DroppedRange {
    pub(super) start: String,
    pub(super) end: String,
}

impl ExportRecord {
    /// Returns whether this is a log line and not the trailer.
    pub(super) fn is_line(&self) -> bool {
        self.line.is_some()
    }

    /// Converts the record to a log line.
    pub(super) fn into_line(self) -> Result<LogLine> {
        let (time, text) = (self.timestamp, self.line.unwrap_or_default());
        let time: jiff::Timestamp =
            time.parse().with_context(|| format!("invalid log line timestamp {time:?}"))?;
        let line_labels = LineLabels { metadata: self.metadata, parsed: self.parsed };
        Ok(LogLine { time_ns: time.as_nanosecond() as i64, stream: Arc::new(self.labels), text, line_labels })
    }
}

/// Formats a duration as an API parameter.
pub(crate) fn format_duration(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// Returns the request for a range query whose lines keep their own labels.
pub(super) fn range_request(params: &[(&str, impl AsRef<str>)]) -> ApiRequest {
    loki::QUERY_RANGE.request(&()).params(params).into_form().with_headers(&REQUEST_HEADERS)
}

/// Parses a query response and returns its lines, oldest first. `is_forward` must match the direction of the
/// query.
pub(crate) fn parse_response(body: &str, is_forward: bool) -> Result<Vec<LogLine>> {
    match QueryResult::from_body(body.as_bytes())? {
        QueryResult::Streams(streams) => merge_streams(streams, is_forward),
        _ => bail!("this is a metric query; run it with `tricord query --language logql`"),
    }
}

/// Returns the lines of all streams, oldest first.
pub(crate) fn merge_streams(streams: Vec<LogStream>, is_forward: bool) -> Result<Vec<LogLine>> {
    let mut lines = Vec::new();
    for LogStream { stream, mut values } in streams {
        // Keep lines with the same timestamp in ingestion order.
        if !is_forward {
            values.reverse();
        }
        let stream = Arc::new(stream);
        for StreamEntry(time_ns, text, line_labels) in values {
            let time_ns =
                time_ns.parse().with_context(|| format!("invalid log line timestamp {time_ns:?}"))?;
            lines.push(LogLine { time_ns, stream: stream.clone(), text, line_labels });
        }
    }
    lines.sort_by_key(|line| line.time_ns);
    Ok(lines)
}

impl LogLine {
    /// Returns whether both lines have the same timestamp, text and structured metadata.
    pub(super) fn is_duplicate_of(&self, other: &Self) -> bool {
        (self.time_ns, &self.text, &self.line_labels.metadata)
            == (other.time_ns, &other.text, &other.line_labels.metadata)
    }

    fn label(&self, name: &str) -> Option<&str> {
        let sources = [&self.line_labels.parsed, &self.line_labels.metadata, &self.stream];
        sources.into_iter().find_map(|labels| labels.get(name)).map(String::as_str)
    }

    fn time(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_nanosecond(self.time_ns.into()).unwrap_or_default()
    }

    /// Renders the line for a terminal: timestamp, level, stream name and text.
    pub(crate) fn to_text(&self) -> String {
        let level = self.label("detected_level").or_else(|| self.label("level"));
        let level = level.filter(|level| *level != "unknown").unwrap_or_default().to_uppercase();
        let level = colorize(&format!("{level:>5}"));
        format!(
            "{:.3} {level} {}: {}\n",
            self.time(),
            stream_name(&self.stream),
            strip_control_chars(self.text.trim_end())
        )
    }

    /// Renders the line as a single-line JSON object with all labels merged.
    pub(super) fn to_json(&self) -> String {
        let sources = [&*self.stream, &self.line_labels.metadata, &self.line_labels.parsed];
        let labels: BTreeMap<_, _> = sources.into_iter().flatten().collect();
        let time = format!("{:.9}", self.time());
        format!("{}\n", json!({"timestamp": time, "labels": labels, "line": self.text}))
    }
}

/// Returns a short name for a stream, such as `service/pod`.
fn stream_name(stream: &LabelMap) -> String {
    let service = stream.get("service_name").filter(|name| *name != "unknown_service");
    let location = LOCATION_LABELS
        .iter()
        .find_map(|name| stream.get(*name))
        .filter(|location| Some(*location) != service);
    let truncate = |text: &String| match text.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.clone(),
    };
    match (service, location) {
        (Some(service), Some(location)) => format!("{}/{}", truncate(service), truncate(location)),
        (Some(name), None) | (None, Some(name)) => truncate(name),
        (None, None) => {
            let labels = stream.iter().filter(|(name, _)| *name != "service_name");
            let labels =
                labels.map(|(name, value)| format!("{name}={}", truncate(value))).collect::<Vec<_>>();
            format!("{{{}}}", labels.join(", "))
        }
    }
}

/// Colors a log level if stdout is a terminal and `NO_COLOR` is not set.
fn colorize(level: &str) -> String {
    let color = match level.trim_start() {
        "ERROR" | "FATAL" | "CRITICAL" => 31,
        "WARN" => 33,
        "INFO" => 32,
        "DEBUG" | "TRACE" => 34,
        _ => return level.to_owned(),
    };
    let use_color = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    if use_color { format!("\x1b[{color}m{level}\x1b[0m") } else { level.to_owned() }
}

/// Removes escape sequences and control characters. Log lines are untrusted and must not control the
/// terminal.
pub(crate) fn strip_control_chars(text: &str) -> String {
    let (mut out, mut chars) = (String::with_capacity(text.len()), text.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            // Skip a CSI sequence, such as a color code, up to its final byte.
            '\x1b' if chars.next_if_eq(&'[').is_some() => {
                let _ = chars.by_ref().find(|c| ('@'..='~').contains(c));
            }
            '\n' | '\t' => out.push(c),
            c if c.is_control() => {}
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE: &str = r#"{"status":"success","data":{"resultType":"streams","encodingFlags":["categorize-labels"],
        "result":[
            {"stream":{"service_name":"shop","pod":"web-1"},"values":[
                ["1767225600500000000","third\n",{"structuredMetadata":{"detected_level":"error","trace_id":"ab"}}],
                ["1767225600000000000","second",{}],
                ["1767225600000000000","first"]]},
            {"stream":{"service_name":"unknown_service","app":"x"},"values":[
                ["1767225600100000000","\u001b[31mred\u001b[0m\u0007 \tall",{"parsed":{"level":"notice"}}]]}
        ],"stats":{}}}"#;

    #[test]
    fn sorts_and_renders_lines() {
        let lines = parse_response(RESPONSE, false).unwrap();
        let output: String = lines.iter().map(LogLine::to_text).collect();
        let expected = "2026-01-01T00:00:00.000Z       shop/web-1: first\n\
                        2026-01-01T00:00:00.000Z       shop/web-1: second\n\
                        2026-01-01T00:00:00.100Z NOTICE {app=x}: red \tall\n\
                        2026-01-01T00:00:00.500Z ERROR shop/web-1: third\n";
        assert_eq!(output, expected);
        let expected = r#"{"labels":{"detected_level":"error","pod":"web-1","service_name":"shop","trace_id":"ab"},"line":"third\n","timestamp":"2026-01-01T00:00:00.500000000Z"}"#;
        assert_eq!(lines[3].to_json().trim_end(), expected);
        assert!(parse_response(r#"{"data":{"result":[{"metric":{},"value":[1,"2"]}]}}"#, false).is_err());
    }

    #[test]
    fn abbreviates_stream_names() {
        let name_for = |pairs: &[(&str, &str)]| {
            stream_name(
                &pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            )
        };
        assert_eq!(name_for(&[("service_name", "cron"), ("hostname", "cron")]), "cron");
        assert_eq!(name_for(&[("host", "h"), ("instance", "i")]), "h");
        assert_eq!(name_for(&[("service_name", &"é".repeat(40))]), format!("{}…", "é".repeat(32)));
    }
}
