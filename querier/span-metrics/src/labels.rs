//! Label sets of span metrics: compact keys for counting, and the label names and values that Grafana
//! expects.

use tricord_model::METRIC_NAME;

/// Separates the values in a key. This byte never occurs in UTF-8.
const SEPARATOR: u8 = 0xff;
/// Longer values are truncated. They are usually queries or entire documents.
const MAX_VALUE_BYTES: usize = 512;
/// Marks the series that aggregate label sets beyond the limit. Other span metrics generators use the same
/// name.
pub(super) const OVERFLOW_LABEL: &str = "otel_metric_overflow";

/// The labels for the service and name of a trace's root span.
pub(super) const ROOT_LABELS: [&str; 2] = ["trace_root_service", "trace_root_name"];

const KINDS: [&str; 6] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];
const STATUSES: [&str; 3] = ["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"];

/// The values of a label set in a fixed order, joined by [`SEPARATOR`].
pub(super) type LabelKey = Box<[u8]>;

/// A reusable buffer that builds keys without allocating for each one.
#[derive(Debug, Default)]
pub(super) struct KeyBuffer(Vec<u8>);

impl KeyBuffer {
    /// Starts a new key with its first value.
    pub(super) fn begin(&mut self, first: &[u8]) -> &mut Self {
        self.0.clear();
        self.0.extend_from_slice(truncate_value(first));
        self
    }

    /// Starts from an existing key, to append more values.
    pub(super) fn resume(&mut self, key: &[u8]) -> &mut Self {
        self.0.clear();
        self.0.extend_from_slice(key);
        self
    }

    pub(super) fn push(&mut self, value: &[u8]) -> &mut Self {
        self.0.push(SEPARATOR);
        self.0.extend_from_slice(truncate_value(value));
        self
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.0
    }
}

/// Truncates a value to [`MAX_VALUE_BYTES`] at a character boundary.
fn truncate_value(text: &[u8]) -> &[u8] {
    if text.len() <= MAX_VALUE_BYTES {
        return text;
    }
    let is_char_boundary = |index: &usize| text[*index] & 0xc0 != 0x80;
    let end = (0..=MAX_VALUE_BYTES).rev().find(is_char_boundary).unwrap_or(0);
    &text[..end]
}

/// Returns the values of a key in the order in which they were pushed.
pub(super) fn key_values(key: &[u8]) -> impl Iterator<Item = &str> {
    key.split(|byte| *byte == SEPARATOR).map(|value| std::str::from_utf8(value).unwrap_or_default())
}

/// Returns the label value for a span kind.
pub(super) fn kind_label(number: u8) -> &'static str {
    KINDS.get(usize::from(number)).copied().unwrap_or(KINDS[0])
}

/// Returns the label value for a status code.
pub(super) fn status_label(number: u8) -> &'static str {
    STATUSES.get(usize::from(number)).copied().unwrap_or(STATUSES[0])
}

/// Converts an attribute name to a label name that PromQL accepts without quotes. Other characters become
/// `_`.
pub(super) fn to_label_name(attribute: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' };
    let starts_with_digit = attribute.starts_with(|first: char| first.is_ascii_digit());
    let prefix = if starts_with_digit { "_" } else { "" };
    prefix.chars().chain(attribute.chars().map(sanitize)).collect()
}

/// Returns whether an attribute's label name is empty or collides with a built-in label.
pub(super) fn is_reserved(attribute: &str) -> bool {
    let reserved =
        ["service", "span_name", "span_kind", "status_code", "le", METRIC_NAME, OVERFLOW_LABEL, ""];
    reserved.iter().chain(&ROOT_LABELS).any(|reserved| *reserved == to_label_name(attribute))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_values_round_trip() {
        let (mut key, long) = (KeyBuffer::default(), "é".repeat(400));
        key.begin(b"shop").push(b"").push(long.as_bytes());
        assert_eq!(key_values(key.key()).collect::<Vec<_>>(), ["shop", "", &"é".repeat(256)]);
        key.begin(b"x");
        assert_eq!(key_values(key.key()).collect::<Vec<_>>(), ["x"]);
    }

    #[test]
    fn sanitizes_attribute_names() {
        assert_eq!(to_label_name("http.route"), "http_route");
        assert_eq!(to_label_name("2nd"), "_2nd");
        assert!(is_reserved("span.name") && is_reserved("") && !is_reserved("http.route"));
    }
}
