//! Natural sort order for strings, in which runs of digits are compared as numbers.

use std::cmp::Ordering;

/// Splits `text` into runs of digits and runs of other characters.
fn split_runs(text: &str) -> Vec<&str> {
    let mut out = Vec::new();
    let mut start = 0;
    let mut in_digits = None;
    for (offset, c) in text.char_indices() {
        let is_digit = c.is_ascii_digit();
        if in_digits.is_some_and(|was_digit| was_digit != is_digit) {
            out.push(&text[start..offset]);
            start = offset;
        }
        in_digits = Some(is_digit);
    }
    if start < text.len() {
        out.push(&text[start..]);
    }
    out
}

fn compare_digits(a: &str, b: &str) -> Ordering {
    let (trimmed_a, trimmed_b) = (a.trim_start_matches('0'), b.trim_start_matches('0'));
    trimmed_a
        .len()
        .cmp(&trimmed_b.len())
        .then_with(|| trimmed_a.cmp(trimmed_b))
        .then_with(|| b.len().cmp(&a.len()))
}

/// Compares two strings in natural order. Only identical strings compare as equal.
pub(crate) fn compare(a: &str, b: &str) -> Ordering {
    for (x, y) in split_runs(a).iter().zip(split_runs(b)) {
        let both_numeric =
            x.starts_with(|c: char| c.is_ascii_digit()) && y.starts_with(|c: char| c.is_ascii_digit());
        let order = if both_numeric { compare_digits(x, y) } else { (*x).cmp(y) };
        if order != Ordering::Equal {
            return order;
        }
    }
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_sort_by_value() {
        let mut names = vec!["node10", "node2", "a", "node", "10", "9", ""];
        names.sort_by(|a, b| compare(a, b));
        assert_eq!(names, ["", "9", "10", "a", "node", "node2", "node10"]);
    }
}
