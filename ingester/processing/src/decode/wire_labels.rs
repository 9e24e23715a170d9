//! Encodes wire labels: the remote write 1.0 label encoding, restricted to one-byte lengths. Labels from
//! every protocol are cached and forwarded to data nodes in this encoding. The cache also accepts the longer labels of
//! a remote write 1.0 request, such as the `id` of cAdvisor, but those are decoded again for a resend.

use tricord_model::protobuf::ProtoFields;
use tricord_model::{leading_labels, parse_wire_labels};

/// Size of the tags and lengths of a label's name and value. Excludes the label's own tag and length.
const LABEL_OVERHEAD_BYTES: usize = 4;
/// A label must be smaller than this, so that its length fits in one varint byte.
const LABEL_SIZE_LIMIT: usize = 0x80;

/// Splits a field with this tag and a length of one or two bytes into its contents and the following bytes.
#[inline]
fn split_field(tag: u8, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes.strip_prefix(&[tag])? {
        [len @ 0..0x80, rest @ ..] => rest.split_at_checked(usize::from(*len)),
        [low, high @ 0..0x80, rest @ ..] => {
            rest.split_at_checked(usize::from(low & 0x7f) | usize::from(*high) << 7)
        }
        _ => None,
    }
}

/// Returns the name, the value and the encoded length of the first label, if it has the usual layout.
#[inline]
pub fn split_label(labels: &[u8]) -> Option<(&[u8], &[u8], usize)> {
    let (label, later) = split_field(0x0a, labels)?;
    let (name, rest) = split_field(0x0a, label)?;
    let (value, rest) = split_field(0x12, rest)?;
    rest.is_empty().then_some((name, value, labels.len() - later.len()))
}

/// Like [`leading_labels`], but includes labels of up to 16 KiB.
#[inline]
fn cacheable_labels(series: &[u8]) -> &[u8] {
    let mut end = leading_labels(series).len();
    while let Some((_, _, len)) = split_label(&series[end..]) {
        end += len;
    }
    &series[..end]
}

/// Splits a `TimeSeries` message into its cacheable labels, which are its first or its last fields, and the rest.
#[inline]
pub(crate) fn split_series(series: &[u8]) -> (&[u8], &[u8]) {
    let mut unread = ProtoFields(series);
    while !unread.0.starts_with(&[0x0a]) && unread.next().is_some() {}
    let (before, from_labels) = series.split_at(series.len() - unread.0.len());

    let (labels, after) = from_labels.split_at(cacheable_labels(from_labels).len());
    match (before, after) {
        ([], rest) | (rest, []) => (labels, rest),
        _ => (&[], series),
    }
}

/// Appends a label. Returns false and appends nothing if the label is too long.
pub fn push_label(name: &str, value: &str, labels: &mut Vec<u8>) -> bool {
    push_label_bytes(name.as_bytes(), value.as_bytes(), labels)
}

/// Like [`push_label`], for unvalidated bytes. Invalid UTF-8 is never cached, so it only causes a cache miss.
#[inline]
pub(crate) fn push_label_bytes(name: &[u8], value: &[u8], labels: &mut Vec<u8>) -> bool {
    let label_len = name.len() + value.len() + LABEL_OVERHEAD_BYTES;
    if label_len >= LABEL_SIZE_LIMIT {
        return false;
    }
    labels.extend_from_slice(&[0x0a, label_len as u8, 0x0a, name.len() as u8]);
    labels.extend_from_slice(name);
    labels.extend_from_slice(&[0x12, value.len() as u8]);
    labels.extend_from_slice(value);
    true
}

/// Returns whether `encoded` decodes to exactly `labels`, which must be sorted by name. Encoded labels with
/// empty values are ignored.
pub(crate) fn labels_equal(encoded: &[u8], labels: &[(&str, &str)]) -> bool {
    let mut pairs = Vec::with_capacity(labels.len());
    if parse_wire_labels(encoded, &mut pairs) != encoded.len() {
        return false;
    }
    // A duplicate name makes the encoded labels invalid, even if its value is empty.
    pairs.sort_unstable();
    let has_duplicate = pairs.windows(2).any(|window| window[0].0 == window[1].0);
    pairs.retain(|(_, value)| !value.is_empty());
    !has_duplicate && pairs == labels
}
