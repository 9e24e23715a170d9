//! The responses of the Loki API.

#![allow(missing_docs, reason = "the documentation of the upstream API describes the fields")]

use serde::Deserialize;

use super::LabelMap;

/// A stream in the result of a log query.
#[derive(Deserialize)]
pub struct LogStream {
    pub stream: LabelMap,
    pub values: Vec<StreamEntry>,
}

/// The time in Unix nanoseconds, the text and the labels of a line.
#[derive(Deserialize)]
pub struct StreamEntry(pub String, pub String, #[serde(default)] pub LineLabels);

/// The labels of a single line. They are separate from the stream's labels only with `categorize-labels`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct LineLabels {
    #[serde(rename = "structuredMetadata")]
    pub metadata: LabelMap,
    pub parsed: LabelMap,
}

/// An element of the data of `/patterns`.
#[derive(Deserialize)]
pub struct LinePattern {
    pub pattern: String,
    pub level: String,
    /// Unix seconds and line counts.
    pub samples: Vec<(i64, u64)>,
}

/// The body of `/detected_fields` or `/detected_field/{name}/values`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct DetectedFields {
    pub fields: Vec<DetectedField>,
    pub values: Vec<String>,
}

/// A field of the newest lines.
#[derive(Deserialize)]
pub struct DetectedField {
    pub label: String,
}
