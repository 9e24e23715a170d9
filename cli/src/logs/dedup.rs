//! Drops log lines that were already printed when a time range is queried again.

use std::collections::HashMap;

use xxhash_rust::xxh3::Xxh3;

use super::lines::LogLine;

/// A line's timestamp and the hash of its stream labels and text.
type LineKey = (i64, u128);

/// Counts how often each line was printed. Identical lines with the same timestamp are distinct log records,
/// so a set would not suffice.
#[derive(Debug, Default)]
pub(super) struct LineDeduplicator(HashMap<LineKey, u32>);

impl LineDeduplicator {
    /// Returns the lines that have not been printed yet, and records them. `lines` must be consecutive. `skipped`
    /// are the earlier lines of their first timestamp, which are counted to distinguish equal lines.
    pub(super) fn retain_new_after(&mut self, skipped: &[LogLine], lines: Vec<LogLine>) -> Vec<LogLine> {
        let mut counts: HashMap<LineKey, u32> = HashMap::new();
        for line in skipped {
            *counts.entry(line_key(line)).or_default() += 1;
        }
        let is_new = |line: &LogLine| {
            let key = line_key(line);
            let count = counts.entry(key).or_default();
            *count += 1;
            let printed_count = self.0.entry(key).or_default();
            let is_new = *count > *printed_count;
            *printed_count = (*printed_count).max(*count);
            is_new
        };
        let mut lines = lines;
        lines.retain(is_new);
        lines
    }
}

fn line_key(line: &LogLine) -> LineKey {
    let mut hash = Xxh3::new();
    // 0xff never occurs in UTF-8, so it separates the strings unambiguously.
    for text in line.stream.iter().flat_map(|(name, value)| [name, value]).chain([&line.text]) {
        hash.update(text.as_bytes());
        hash.update(&[0xff]);
    }
    (line.time_ns, hash.digest128())
}

#[cfg(test)]
mod tests {
    use super::super::lines;
    use super::*;

    #[test]
    fn prints_each_line_once() {
        let mut deduplicator = LineDeduplicator::default();
        let mut new_lines = |entries: &[(i64, &str)]| -> Vec<String> {
            let values: Vec<_> =
                entries.iter().map(|(time, text)| serde_json::json!([time.to_string(), text])).collect();
            let stream = serde_json::json!({"stream": {"a": "b"}, "values": values});
            let body = serde_json::json!({"data": {"resultType": "streams", "result": [stream]}});
            let lines = lines::parse_response(&body.to_string(), true).unwrap();
            deduplicator.retain_new_after(&[], lines).into_iter().map(|line| line.text).collect()
        };
        assert_eq!(new_lines(&[(1, "a"), (2, "b"), (2, "b")]), ["a", "b", "b"]);
        assert_eq!(new_lines(&[(1, "a"), (1, "late"), (2, "b"), (2, "b"), (2, "b")]), ["late", "b"]);
        // The next page starts at the last timestamp of the previous page.
        assert_eq!(new_lines(&[(2, "b"), (2, "b"), (2, "b"), (3, "b")]), ["b"]);
    }
}
