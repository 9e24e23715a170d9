//! Shortens oversized alerts, so that none is rejected for its size.
//!
//! Each shortened text ends with a hash of the original. Different alerts therefore stay different, and all versions of
//! an alert get the same labels.

use tricord_alert_routing::LabelSet;

use crate::digest::hex_digest;

/// Maximum size of the labels of one alert, which groups, pages and history events repeat.
const MAX_LABEL_BYTES: usize = 16 << 10;
pub(super) const MAX_ALERT_BYTES: usize = 128 << 10;
/// A long value is first cut to this fraction of the limit for all values together.
const LONG_VALUE_DIVISOR: usize = 16;
const MIN_VALUE_BYTES: usize = 128;
/// The annotations and the link may have this size even if the labels leave less.
const MIN_ANNOTATION_BYTES: usize = 1 << 10;
const HASH_BYTES: usize = 8;
/// Has the hash of all entries if some of them are omitted.
const OMITTED_NAME: &str = "tricord_omitted";
/// Routes depend on these labels, so they are omitted last.
const ESSENTIAL_NAMES: [&str; 2] = ["alertname", "severity"];

fn entry_bytes(name: &str, value: &str) -> usize {
    name.len() + value.len() + 6
}

pub(super) fn text_bytes(entries: &LabelSet) -> usize {
    entries.iter().map(|(name, value)| entry_bytes(name, value)).sum()
}

/// Shortens the annotations and the link until the alert has about `max_bytes`. The labels have a fixed limit, because
/// they identify the alert.
pub(super) fn shorten_alert(
    labels: &mut LabelSet,
    annotations: &mut LabelSet,
    url: &mut String,
    max_bytes: usize,
) {
    shorten_labels(labels);
    let available_bytes = max_bytes.saturating_sub(text_bytes(labels)).max(MIN_ANNOTATION_BYTES);
    if text_bytes(annotations) + url.len() <= available_bytes {
        return;
    }

    // A part of a link is useless.
    if url.len() > available_bytes / 2 {
        url.clear();
    }
    shorten_entries(annotations, available_bytes - url.len());
}

pub(super) fn shorten_labels(labels: &mut LabelSet) {
    shorten_entries(labels, MAX_LABEL_BYTES);
}

pub(super) fn shorten_text(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        let suffix = format!("…{}", hex_digest(&*text, HASH_BYTES));
        text.truncate(text.floor_char_boundary(max_bytes.saturating_sub(suffix.len())));
        text.push_str(&suffix);
    }
}

/// Shortens the long values, and omits the largest entries if that is not enough.
fn shorten_entries(entries: &mut LabelSet, max_bytes: usize) {
    if text_bytes(entries) <= max_bytes {
        return;
    }

    let shortened_bytes = |limit: usize| -> usize {
        entries.iter().map(|(name, value)| entry_bytes(name, "") + value.len().min(limit)).sum()
    };
    let mut value_limit = (max_bytes / LONG_VALUE_DIVISOR).max(MIN_VALUE_BYTES);
    while value_limit / 2 >= MIN_VALUE_BYTES && shortened_bytes(value_limit) > max_bytes {
        value_limit /= 2;
    }
    entries.values_mut().for_each(|value| shorten_text(value, value_limit));
    if text_bytes(entries) <= max_bytes {
        return;
    }

    let hash = hex_digest(&*entries, HASH_BYTES);
    let mut total_bytes = entry_bytes(OMITTED_NAME, &hash);
    let mut sorted = Vec::from_iter(std::mem::take(entries));
    sorted.sort_by_key(|(name, value)| (!ESSENTIAL_NAMES.contains(&name.as_str()), entry_bytes(name, value)));
    entries.extend(sorted.into_iter().take_while(|(name, value)| {
        total_bytes += entry_bytes(name, value);
        total_bytes <= max_bytes
    }));
    entries.insert(OMITTED_NAME.to_owned(), hash);
}
