//! Builds log streams in the JSON encoding of Loki's push API, sends them and counts stored lines.
//!
//! Times are Unix nanoseconds. JSON carries them as decimal strings, so any integer type or a string of digits is accepted.

use std::fmt::Display;

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::{Value, json};

use crate::client::TestClient;

/// Builder for a log stream. It serializes as an element of a push request's `streams`.
#[derive(Clone, Debug, Serialize)]
pub struct TestStream {
    #[serde(rename = "stream")]
    labels: Value,
    #[serde(rename = "values")]
    entries: Vec<Value>,
}

impl TestStream {
    /// Creates a stream without lines.
    #[must_use]
    pub fn new(labels: &[(&str, &str)]) -> Self {
        Self { labels: to_object(labels), entries: Vec::new() }
    }

    /// Appends a line with structured metadata, which may be empty.
    pub fn add_line(&mut self, time_ns: impl Display, line: &str, metadata: &[(&str, &str)]) {
        let mut entry = vec![json!(time_ns.to_string()), json!(line)];
        if !metadata.is_empty() {
            entry.push(to_object(metadata));
        }
        self.entries.push(Value::Array(entry));
    }

    /// Appends a line.
    #[must_use]
    pub fn with_line(mut self, time_ns: impl Display, line: &str) -> Self {
        self.add_line(time_ns, line, &[]);
        self
    }

    /// Appends pairs of a time and a line.
    #[must_use]
    pub fn with_lines<T: Display, L: AsRef<str>>(mut self, lines: impl IntoIterator<Item = (T, L)>) -> Self {
        for (time_ns, line) in lines {
            self.add_line(time_ns, line.as_ref(), &[]);
        }
        self
    }
}

fn to_object(pairs: &[(&str, &str)]) -> Value {
    Value::Object(pairs.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect())
}

/// Encodes a Loki push request as JSON.
#[must_use]
pub fn log_push_body(streams: &[TestStream]) -> String {
    json!({ "streams": streams }).to_string()
}

impl TestClient {
    /// Sends streams in one Loki push request, and waits for the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged.
    pub async fn push_logs(&self, streams: &[TestStream]) -> Result<()> {
        self.write_json("/loki/api/v1/push", log_push_body(streams)).await
    }

    /// Sends one line.
    ///
    /// # Errors
    /// Same as [`TestClient::push_logs`].
    pub async fn push_line(&self, labels: &[(&str, &str)], time_ns: impl Display, line: &str) -> Result<()> {
        let stream = TestStream::new(labels).with_line(time_ns, line);
        self.push_logs(&[stream]).await
    }

    /// Returns the number of lines of the last hour that match a LogQL log query.
    ///
    /// # Errors
    /// Same as [`TestClient::api`]. Also fails if no line matches.
    pub async fn count_lines(&self, query: &str) -> Result<usize> {
        let count_query = format!("sum(count_over_time({query}[1h]))");
        let data = self.api("/loki/api/v1/query", &[("query", count_query.as_str())]).await?;

        let count = data["result"][0]["value"][1].as_str().with_context(|| format!("{query}: no lines"))?;
        Ok(count.parse()?)
    }
}
