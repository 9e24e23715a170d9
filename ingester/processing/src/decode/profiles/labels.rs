//! Normalizes the labels of uploads and samples, and parses the labels that identify a span.

use std::collections::BTreeMap;

use tricord_model::{Labels, TraceId};
use tricord_profile::SpanRef;

use crate::decode::logs::{is_valid_label_name, push_name};
use crate::error::Error;

/// Maximum number of labels to read for an upload or a sample. The tenant's `max_labels` applies afterwards.
const MAX_LABELS: usize = 1024;
/// Pyroscope's source labels, and their equivalents in the OpenTelemetry conventions, which source links use.
const SOURCE_LABELS: [(&str, &str); 2] =
    [("service_repository", "vcs_repository_url_full"), ("service_git_ref", "vcs_ref_head_revision")];

/// Fails if `count` labels are too many to process.
pub(super) fn check_label_count(count: usize) -> Result<(), Error> {
    if count > MAX_LABELS {
        return Err(Error::TooLarge(format!("profile has more than {MAX_LABELS} labels; remove labels")));
    }
    Ok(())
}

/// Returns whether a label identifies a span or trace. `profile_id` is the former name of `span_id`.
pub(super) fn is_id_label(name: &str) -> bool {
    matches!(name, "span_id" | "profile_id" | "trace_id")
}

/// Returns `base`, which must be normalized, with the normalized `pairs` whose names it does not have.
pub(super) fn merge_labels<'a>(base: &'a Labels, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Labels {
    let mut merged: BTreeMap<String, &str> = BTreeMap::new();
    for (name, value) in pairs {
        if name.is_empty() || value.is_empty() || name.starts_with("__") {
            continue;
        }

        // A name that was sent in its valid form takes precedence over one that becomes equal to it.
        if is_valid_label_name(name) {
            merged.insert(name.to_owned(), value);
        } else {
            let mut sanitized = String::new();
            push_name(name, &mut sanitized);
            merged.entry(sanitized).or_insert(value);
        }
    }

    merged.retain(|name, _| !is_id_label(name));
    merged.extend(base.iter().map(|(name, value)| (name.to_owned(), value)));
    for (source, target) in SOURCE_LABELS {
        if let Some(value) = merged.get(source).copied() {
            merged.entry(target.to_owned()).or_insert(value);
        }
    }

    let pairs: Vec<(String, &str)> = merged.into_iter().collect();
    Labels::from_sorted(&pairs)
}

/// Returns the span that the ID labels among `pairs` identify. Values that are not IDs are ignored.
pub(super) fn find_span<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<SpanRef> {
    let mut span = SpanRef::default();
    for (name, value) in pairs {
        match name {
            "span_id" => span.span_id = parse_id(value).unwrap_or(span.span_id),
            "profile_id" if span.span_id == [0; 8] => span.span_id = parse_id(value).unwrap_or_default(),
            "trace_id" => span.trace_id = parse_id(value).map_or(span.trace_id, TraceId),
            _ => {}
        }
    }
    (span != SpanRef::default()).then_some(span)
}

/// Parses an ID of at most 16 bytes from hex digits. Leading zeros may be missing.
fn parse_id<const N: usize>(text: &str) -> Option<[u8; N]> {
    let value = if text.len() <= 2 * N { u128::from_str_radix(text, 16).ok()? } else { return None };
    value.to_be_bytes().last_chunk::<N>().copied()
}

/// Returns an upper bound for the encoded size of a label set.
pub(super) fn encoded_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len() + 8).sum()
}
