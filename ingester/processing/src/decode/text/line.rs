//! Parses the metadata comments, timestamps and exemplars of the text format.

use std::borrow::Cow;

use tricord_model::{Exemplar, MetricKind, MetricMetadata};

use super::super::labels::{build_labels, truncate_for_message};
use super::cursor::{LineCursor, parse_seconds_as_ms, parse_value, unescape};

/// A `HELP`, `TYPE` or `UNIT` comment.
pub(crate) struct MetadataComment<'a> {
    pub(crate) family: Cow<'a, str>,
    keyword: &'a str,
    text: &'a str,
}

impl<'a> MetadataComment<'a> {
    /// Parses the text after `#`. Returns `None` for any other comment.
    pub(crate) fn parse(comment: &'a str) -> Option<Self> {
        let (keyword, rest) = comment.trim_start().split_once(char::is_whitespace)?;
        if !matches!(keyword, "HELP" | "TYPE" | "UNIT") {
            return None;
        }
        let mut cursor = LineCursor::new(rest.trim_start());
        let family = cursor.read_family_name().ok()?;
        Some(Self { family, keyword, text: cursor.rest().trim() })
    }

    /// Sets the field of `metadata` that the comment describes.
    pub(crate) fn apply_to(&self, metadata: &mut MetricMetadata) {
        match self.keyword {
            "HELP" => metadata.help = unescape(self.text).into_owned(),
            "UNIT" => metadata.unit = self.text.to_owned(),
            _ => metadata.kind = parse_metric_kind(self.text),
        }
    }
}

fn parse_metric_kind(word: &str) -> MetricKind {
    match word {
        "counter" => MetricKind::Counter,
        "gauge" => MetricKind::Gauge,
        "histogram" => MetricKind::Histogram,
        "gaugehistogram" => MetricKind::GaugeHistogram,
        "summary" => MetricKind::Summary,
        "info" => MetricKind::Info,
        "stateset" => MetricKind::StateSet,
        _ => MetricKind::Unknown,
    }
}

/// Adds `_total` to the name of an OpenMetrics counter family. OpenMetrics omits the suffix, but users look
/// up metadata by series name.
pub(crate) fn family_name(mut family: String, metadata: &MetricMetadata, openmetrics: bool) -> String {
    if openmetrics && metadata.kind == MetricKind::Counter && !family.ends_with("_total") {
        family.push_str("_total");
    }
    family
}

/// Parses a sample's timestamp, which is in seconds in OpenMetrics and in milliseconds otherwise.
pub(crate) fn parse_timestamp(text: &str, openmetrics: bool) -> Result<i64, String> {
    if openmetrics {
        return parse_seconds_as_ms(text);
    }
    text.parse().map_err(|_| {
        format!("timestamp {:?} is not an integer number of milliseconds", truncate_for_message(text))
    })
}

/// Parses an exemplar, starting at its opening brace. `t_ms` applies if it has no timestamp.
pub(crate) fn parse_exemplar(text: &str, t_ms: i64) -> Result<Exemplar, String> {
    let mut cursor = LineCursor::new(text);
    let mut labels = Vec::new();
    cursor.read_labels(&mut labels)?;
    let value = parse_value(cursor.read_word("a value")?)?;
    // Exemplar timestamps are always in seconds, even outside OpenMetrics.
    let t_ms =
        if cursor.rest().is_empty() { t_ms } else { parse_seconds_as_ms(cursor.read_word("a timestamp")?)? };
    let mut pairs: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
    Ok(Exemplar { labels: build_labels(&mut pairs)?, t_ms, value })
}
