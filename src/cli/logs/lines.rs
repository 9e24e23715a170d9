//! Parses log lines from Loki API responses, sorts them by time, and renders them as text or JSON.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::json;

/// Requests structured metadata and parsed labels separately from the stream labels.
pub(crate) const HEADERS: [(&str, &str); 1] = [("X-Loki-Response-Encoding-Flags", "categorize-labels")];
/// Labels that identify where a service runs, in order of preference.
const PLACES: [&str; 9] = [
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

pub(super) type Labels = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Reply {
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    result: Vec<Stream>,
}

#[derive(Deserialize)]
struct Stream {
    stream: Labels,
    values: Vec<Value>,
}

#[derive(Deserialize)]
struct Value(String, String, #[serde(default)] Own);

/// The labels of a single line, in addition to those of its stream.
#[derive(Debug, Default, Deserialize)]
struct Own {
    #[serde(default, rename = "structuredMetadata")]
    metadata: Labels,
    #[serde(default)]
    parsed: Labels,
}

/// A log line.
#[derive(Debug)]
pub(crate) struct Line {
    pub(super) time_ns: i64,
    pub(super) stream: Arc<Labels>,
    pub(super) text: String,
    own: Own,
}

/// One JSON object of an export: either a log line, or the trailer that reports how the export ended.
#[derive(Debug, Deserialize)]
pub(super) struct Exported {
    #[serde(default)]
    timestamp: String,
    #[serde(default)]
    labels: Labels,
    #[serde(default)]
    metadata: Labels,
    #[serde(default)]
    parsed: Labels,
    line: Option<String>,
    pub(super) cursor: Option<String>,
    pub(super) error: Option<String>,
    pub(super) warning: Option<String>,
}

impl Exported {
    /// Returns whether this is a log line and not the trailer.
    pub(super) fn is_line(&self) -> bool {
        self.line.is_some()
    }

    /// Converts the record to a log line.
    pub(super) fn line(self) -> Result<Line> {
        let (time, text) = (self.timestamp, self.line.unwrap_or_default());
        let time: jiff::Timestamp = time.parse().with_context(|| format!("a line has the time {time:?}"))?;
        let own = Own { metadata: self.metadata, parsed: self.parsed };
        Ok(Line { time_ns: time.as_nanosecond() as i64, stream: Arc::new(self.labels), text, own })
    }
}

/// Formats a duration as an API parameter.
pub(crate) fn duration(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// Parses a query response and returns its lines, oldest first. `is_forward` must match the direction of the
/// query.
pub(crate) fn read(body: &str, is_forward: bool) -> Result<Vec<Line>> {
    let reply: Reply = serde_json::from_str(body).context("the answer has no lines")?;
    let mut lines = Vec::new();
    for Stream { stream, mut values } in reply.data.result {
        // Keep lines with the same timestamp in ingestion order.
        if !is_forward {
            values.reverse();
        }
        let stream = Arc::new(stream);
        for Value(time_ns, text, own) in values {
            let time_ns = time_ns.parse().with_context(|| format!("a line has the time {time_ns:?}"))?;
            lines.push(Line { time_ns, stream: stream.clone(), text, own });
        }
    }
    lines.sort_by_key(|line| line.time_ns);
    Ok(lines)
}

impl Line {
    /// Returns whether both lines have the same timestamp, text and structured metadata.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.time_ns, &self.text, &self.own.metadata) == (other.time_ns, &other.text, &other.own.metadata)
    }

    fn label(&self, name: &str) -> Option<&str> {
        let from = [&self.own.parsed, &self.own.metadata, &self.stream];
        from.into_iter().find_map(|labels| labels.get(name)).map(String::as_str)
    }

    fn time(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_nanosecond(self.time_ns.into()).unwrap_or_default()
    }

    /// Renders the line for a terminal: timestamp, level, stream name and text.
    pub(crate) fn text(&self) -> String {
        let level = self.label("detected_level").or_else(|| self.label("level"));
        let level = level.filter(|level| *level != "unknown").unwrap_or_default().to_uppercase();
        let level = painted(&format!("{level:>5}"));
        format!("{:.3} {level} {}: {}\n", self.time(), name(&self.stream), plain(self.text.trim_end()))
    }

    /// Renders the line as a single-line JSON object with all labels merged.
    pub(super) fn json(&self) -> String {
        let all = [&*self.stream, &self.own.metadata, &self.own.parsed];
        let labels: BTreeMap<_, _> = all.into_iter().flatten().collect();
        let time = format!("{:.9}", self.time());
        format!("{}\n", json!({"timestamp": time, "labels": labels, "line": self.text}))
    }
}

/// Returns a short name for a stream, such as `service/pod`.
fn name(stream: &Labels) -> String {
    let service = stream.get("service_name").filter(|name| *name != "unknown_service");
    let place = PLACES.iter().find_map(|name| stream.get(*name)).filter(|place| Some(*place) != service);
    let short = |text: &String| match text.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.clone(),
    };
    match (service, place) {
        (Some(service), Some(place)) => format!("{}/{}", short(service), short(place)),
        (Some(name), None) | (None, Some(name)) => short(name),
        (None, None) => {
            let labels = stream.iter().filter(|(name, _)| *name != "service_name");
            let labels = labels.map(|(name, value)| format!("{name}={}", short(value))).collect::<Vec<_>>();
            format!("{{{}}}", labels.join(", "))
        }
    }
}

/// Colors a log level if stdout is a terminal and `NO_COLOR` is not set.
fn painted(level: &str) -> String {
    let colour = match level.trim_start() {
        "ERROR" | "FATAL" | "CRITICAL" => 31,
        "WARN" => 33,
        "INFO" => 32,
        "DEBUG" | "TRACE" => 34,
        _ => return level.to_owned(),
    };
    let is_wanted = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    if is_wanted { format!("\x1b[{colour}m{level}\x1b[0m") } else { level.to_owned() }
}

/// Removes escape sequences and control characters. Log lines are untrusted and must not control the
/// terminal.
pub(crate) fn plain(text: &str) -> String {
    let (mut out, mut rest) = (String::with_capacity(text.len()), text.chars().peekable());
    while let Some(c) = rest.next() {
        match c {
            // Skip a CSI sequence, such as a color code, up to its final byte.
            '\x1b' if rest.next_if_eq(&'[').is_some() => {
                let _ = rest.by_ref().find(|c| ('@'..='~').contains(c));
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

    const ANSWER: &str = r#"{"status":"success","data":{"resultType":"streams","encodingFlags":["categorize-labels"],
        "result":[
            {"stream":{"service_name":"shop","pod":"web-1"},"values":[
                ["1767225600500000000","third\n",{"structuredMetadata":{"detected_level":"error","trace_id":"ab"}}],
                ["1767225600000000000","second",{}],
                ["1767225600000000000","first"]]},
            {"stream":{"service_name":"unknown_service","app":"x"},"values":[
                ["1767225600100000000","\u001b[31mred\u001b[0m\u0007 \tall",{"parsed":{"level":"notice"}}]]}
        ],"stats":{}}}"#;

    #[test]
    fn lines_are_shown_by_time() {
        let lines = read(ANSWER, false).unwrap();
        let shown: String = lines.iter().map(Line::text).collect();
        let expected = "2026-01-01T00:00:00.000Z       shop/web-1: first\n\
                        2026-01-01T00:00:00.000Z       shop/web-1: second\n\
                        2026-01-01T00:00:00.100Z NOTICE {app=x}: red \tall\n\
                        2026-01-01T00:00:00.500Z ERROR shop/web-1: third\n";
        assert_eq!(shown, expected);
        let expected = r#"{"labels":{"detected_level":"error","pod":"web-1","service_name":"shop","trace_id":"ab"},"line":"third\n","timestamp":"2026-01-01T00:00:00.500000000Z"}"#;
        assert_eq!(lines[3].json().trim_end(), expected);
        assert!(read(r#"{"data":{"result":[{"metric":{},"value":[1,"2"]}]}}"#, false).is_err());
    }

    #[test]
    fn names_are_short() {
        let of = |pairs: &[(&str, &str)]| {
            name(&pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
        };
        assert_eq!(of(&[("service_name", "cron"), ("hostname", "cron")]), "cron");
        assert_eq!(of(&[("host", "h"), ("instance", "i")]), "h");
        assert_eq!(of(&[("service_name", &"é".repeat(40))]), format!("{}…", "é".repeat(32)));
    }
}
