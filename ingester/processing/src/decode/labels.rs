//! Sorts and validates the label sets that clients send.

use tricord_model::text::truncate_chars;
use tricord_model::{Labels, METRIC_NAME};

/// Sorts and validates the labels of a series, and removes labels with empty values.
///
/// # Errors
/// A human-readable reason if a label name is empty or duplicated, or if the metric name is missing.
pub(crate) fn normalize_series_labels(pairs: &mut Vec<(&str, &str)>) -> Result<(), String> {
    normalize_labels(pairs)?;
    if pairs.iter().any(|(name, _)| *name == METRIC_NAME) {
        return Ok(());
    }
    Err(format!("series {} has no metric name ({METRIC_NAME})", display_labels(pairs)))
}

/// Like [`normalize_series_labels`], for labels that need no metric name, such as exemplar labels.
///
/// # Errors
/// A human-readable reason if a label name is empty or duplicated.
pub(crate) fn normalize_labels(pairs: &mut Vec<(&str, &str)>) -> Result<(), String> {
    // Most clients send sorted labels. A strict order also rules out duplicates.
    let is_strictly_sorted = pairs.is_sorted_by(|a, b| precedes(a.0, b.0));
    if !is_strictly_sorted {
        pairs.sort_unstable();
    }

    if pairs.first().is_some_and(|(name, _)| name.is_empty()) {
        return Err(format!("label with value {:?} has an empty name", truncate_for_message(pairs[0].1)));
    }
    if let Some(duplicate) =
        pairs.windows(2).filter(|_| !is_strictly_sorted).find(|window| window[0].0 == window[1].0)
    {
        let metric = pairs.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value);
        return Err(format!(
            "duplicate label {:?} in a series of metric {:?}",
            truncate_for_message(duplicate[0].0),
            truncate_for_message(metric)
        ));
    }

    if pairs.iter().any(|(_, value)| value.is_empty()) {
        pairs.retain(|(_, value)| !value.is_empty());
    }
    Ok(())
}

/// Returns `a < b`, with a fast path for strings that differ in their first byte.
#[inline]
fn precedes(a: &str, b: &str) -> bool {
    match (a.as_bytes().first(), b.as_bytes().first()) {
        (Some(a), Some(b)) if a != b => a < b,
        _ => a < b,
    }
}

/// Normalizes the labels of a series and returns them as a label set.
///
/// # Errors
/// Same as [`normalize_series_labels`].
pub(crate) fn build_series_labels(pairs: &mut Vec<(&str, &str)>) -> Result<Labels, String> {
    normalize_series_labels(pairs)?;
    labels_from_sorted(pairs)
}

/// Normalizes labels that need no metric name and returns them as a label set.
///
/// # Errors
/// Same as [`normalize_labels`].
pub(crate) fn build_labels(pairs: &mut Vec<(&str, &str)>) -> Result<Labels, String> {
    normalize_labels(pairs)?;
    labels_from_sorted(pairs)
}

fn labels_from_sorted(pairs: &[(&str, &str)]) -> Result<Labels, String> {
    Labels::from_ascending(pairs).ok_or_else(|| "labels are not sorted".to_owned())
}

/// Adds `extra_labels` to `pairs`, replacing labels of the same name.
pub(crate) fn override_labels<'a>(pairs: &mut Vec<(&'a str, &'a str)>, extra_labels: &'a [(String, String)]) {
    for (name, value) in extra_labels {
        pairs.retain(|(existing, _)| *existing != name.as_str());
        pairs.push((name.as_str(), value.as_str()));
    }
}

/// Returns the pairs as a label set for use in messages.
pub(crate) fn display_labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied())
}

/// Returns the first 80 characters of `text`, for quoting client input in messages.
pub fn truncate_for_message(text: &str) -> &str {
    truncate_chars(text, 80)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pairs: &[(&str, &str)], expected: Result<&[(&str, &str)], &str>) {
        let result = build_series_labels(&mut pairs.to_vec());
        match expected {
            Ok(expected) => assert_eq!(result, Ok(Labels::from_pairs(expected.iter().copied()))),
            Err(reason) => assert!(result.clone().is_err_and(|e| e.contains(reason)), "{result:?}"),
        }
    }

    #[test]
    fn sorts_labels_and_reports_invalid_ones() {
        check(
            &[("b", "2"), ("__name__", "up"), ("a", "1")],
            Ok(&[("__name__", "up"), ("a", "1"), ("b", "2")]),
        );
        check(&[("__name__", "up"), ("a", "")], Ok(&[("__name__", "up")]));
        check(&[("a", "1")], Err("no metric name"));
        check(&[("__name__", "")], Err("no metric name"));
        check(
            &[("__name__", "up"), ("a", "1"), ("a", "2")],
            Err("duplicate label \"a\" in a series of metric \"up\""),
        );
        check(&[("__name__", "up"), ("", "1")], Err("empty name"));
    }
}
