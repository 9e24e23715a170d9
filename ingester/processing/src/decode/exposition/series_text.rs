//! Parses and generates the text that identifies a series, such as `name{a="b"}`.

use std::fmt::Write;

use tricord_model::METRIC_NAME;
use tricord_relabel::LabelSet;

use crate::decode::labels::truncate_for_message;
use crate::decode::text::cursor::{LabelPair, LineCursor, NameKind};

/// Limits the memory for the labels of one series, which are parsed before any label limit applies.
const MAX_SERIES_BYTES: usize = 4 << 20;

/// Validates a series text and returns its labels, sorted by name. They include the metric name and labels
/// with empty values.
///
/// # Errors
/// A human-readable reason for a syntax error, an empty or duplicate label name, or a missing metric name.
pub fn parse_series(series: &[u8]) -> Result<Vec<LabelPair<'_>>, String> {
    let invalid = |reason: &str| {
        format!("invalid series {:?}: {reason}", truncate_for_message(&String::from_utf8_lossy(series)))
    };
    if series.len() > MAX_SERIES_BYTES {
        return Err(invalid(&format!("longer than the limit of {} MiB", MAX_SERIES_BYTES >> 20)));
    }

    let mut cursor = LineCursor::new(std::str::from_utf8(series).map_err(|_| invalid("not valid UTF-8"))?);
    let mut labels = cursor.read_series().map_err(|reason| invalid(&reason))?;
    if !cursor.rest().is_empty() {
        return Err(invalid(&format!("unexpected {:?}", truncate_for_message(cursor.rest()))));
    }

    labels.sort_unstable();
    if labels.first().is_some_and(|(name, _)| name.is_empty()) {
        return Err(invalid("a label name is empty"));
    }
    if let Some(pair) = labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(invalid(&format!("duplicate label {:?}", truncate_for_message(&pair[0].0))));
    }
    if !labels.iter().any(|(name, value)| *name == METRIC_NAME && !value.is_empty()) {
        return Err(invalid("the metric name is missing"));
    }

    Ok(labels)
}

/// Rewrites the `le` or `quantile` label of a series as Prometheus 3 writes it.
pub fn normalize_buckets(labels: &mut LabelSet) {
    let is_bucket = labels.get(METRIC_NAME).is_some_and(|name| name.ends_with("_bucket"));
    if let Some(bound) = labels.get_mut(if is_bucket { "le" } else { "quantile" })
        && let Some(normalized) = normalize_bucket_bound(bound)
    {
        *bound = normalized;
    }
}

/// Returns Prometheus 3's form of an `le` or `quantile` value, such as `1.0` for `1`. Returns `None` if the
/// value already has that form or is not a number.
#[must_use]
pub fn normalize_bucket_bound(value: &str) -> Option<String> {
    let mut normalized = String::new();
    format_bound(value.parse().ok()?, &mut normalized);
    (normalized != value).then_some(normalized)
}

/// Replaces `out` with the canonical OpenMetrics form of a number: Go's shortest `%g` format, with `.0`
/// appended to integers.
fn format_bound(value: f64, out: &mut String) {
    out.clear();
    // Writing to a string cannot fail.
    if value.is_nan() {
        out.push_str("NaN");
    } else if value.is_infinite() {
        out.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
    } else if value == 0.0 {
        out.push_str("0.0");
    } else if (1e-4..1e6).contains(&value.abs()) {
        let _ = write!(out, "{value}{}", if value.fract() == 0.0 { ".0" } else { "" });
    } else {
        let _ = write!(out, "{value:e}");
        let start = out.find('e').map_or(out.len(), |offset| offset + 1);
        let exponent: i32 = out[start..].parse().unwrap_or_default();
        out.truncate(start);
        let _ = write!(out, "{exponent:+03}");
    }
}

/// Generates the series texts of a protobuf metric in reused buffers.
#[derive(Default)]
pub(super) struct SeriesTextBuilder {
    /// The metric's labels, each followed by a comma.
    labels: Vec<u8>,
    bound: String,
    text: Vec<u8>,
}

impl SeriesTextBuilder {
    pub(super) fn clear_labels(&mut self) {
        self.labels.clear();
    }

    pub(super) fn add_label(&mut self, name: &[u8], value: &[u8]) {
        push_label(name, value, &mut self.labels);
    }

    /// Returns the text of the series `family` + `suffix`. `bound` is an additional `le` or `quantile` label.
    pub(super) fn build(&mut self, family: &[u8], suffix: &str, bound: Option<(&str, f64)>) -> &[u8] {
        let text = &mut self.text;
        text.clear();
        if NameKind::Metric.is_valid(family) {
            text.extend_from_slice(family);
            text.extend_from_slice(suffix.as_bytes());
            if self.labels.is_empty() && bound.is_none() {
                return text;
            }
            text.push(b'{');
        } else {
            text.extend_from_slice(b"{\"");
            push_escaped(family, text);
            text.extend_from_slice(suffix.as_bytes());
            text.extend_from_slice(b"\",");
        }

        text.extend_from_slice(&self.labels);
        if let Some((name, value)) = bound {
            format_bound(value, &mut self.bound);
            push_label(name.as_bytes(), self.bound.as_bytes(), text);
        }

        // Replace the last comma.
        text.pop();
        text.push(b'}');
        text
    }
}

fn push_label(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    if NameKind::Label.is_valid(name) {
        out.extend_from_slice(name);
    } else {
        out.push(b'"');
        push_escaped(name, out);
        out.push(b'"');
    }
    out.extend_from_slice(b"=\"");
    push_escaped(value, out);
    out.extend_from_slice(b"\",");
}

fn push_escaped(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(offset) = memchr::memchr3(b'"', b'\\', b'\n', text) {
        out.extend_from_slice(&text[..offset]);
        out.extend_from_slice(&[b'\\', if text[offset] == b'\n' { b'n' } else { text[offset] }]);
        text = &text[offset + 1..];
    }
    out.extend_from_slice(text);
}
