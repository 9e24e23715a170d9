//! Drops log lines that were already printed when a time range is queried again.

use std::collections::HashMap;

use xxhash_rust::xxh3::Xxh3;

use super::lines::Line;

/// A line's timestamp and the hash of its stream labels and text.
type Key = (i64, u128);

/// Counts how often each line was printed. Identical lines with the same timestamp are distinct log records,
/// so a set would not suffice.
#[derive(Debug, Default)]
pub(super) struct LineDeduplicator(HashMap<Key, u32>);

impl LineDeduplicator {
    /// Returns the lines that have not been printed yet, and records them. `lines` must have no gaps: only
    /// its end may be truncated.
    pub(super) fn fresh(&mut self, lines: Vec<Line>) -> Vec<Line> {
        self.fresh_after(&[], lines)
    }

    /// Like [`Self::retain_new`], for lines that start in the middle of a timestamp. `skipped` are the
    /// earlier lines of that timestamp, which are counted to distinguish equal lines.
    pub(super) fn fresh_after(&mut self, skipped: &[Line], lines: Vec<Line>) -> Vec<Line> {
        let mut now: HashMap<Key, u32> = HashMap::new();
        for line in skipped {
            *now.entry(key(line)).or_default() += 1;
        }
        let is_fresh = |line: &Line| {
            let key = key(line);
            let count = now.entry(key).or_default();
            *count += 1;
            let known = self.0.entry(key).or_default();
            let is_fresh = *count > *known;
            *known = (*known).max(*count);
            is_fresh
        };
        let mut lines = lines;
        lines.retain(is_fresh);
        lines
    }

    /// Evicts lines older than `time_ns`, which will not be queried again.
    pub(super) fn forget_before(&mut self, time_ns: i64) {
        self.0.retain(|(at_ns, _), _| *at_ns >= time_ns);
    }
}

fn key(line: &Line) -> Key {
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
    fn each_line_is_shown_once() {
        let mut seen = LineDeduplicator::default();
        let mut fresh = |of: &[(i64, &str)]| -> Vec<String> {
            let values: Vec<_> =
                of.iter().map(|(time, text)| serde_json::json!([time.to_string(), text])).collect();
            let body = serde_json::json!({"data": {"result": [{"stream": {"a": "b"}, "values": values}]}});
            let lines = lines::read(&body.to_string(), true).unwrap();
            seen.fresh(lines).into_iter().map(|line| line.text).collect()
        };
        assert_eq!(fresh(&[(1, "a"), (2, "b"), (2, "b")]), ["a", "b", "b"]);
        assert_eq!(fresh(&[(1, "a"), (1, "late"), (2, "b"), (2, "b"), (2, "b")]), ["late", "b"]);
        // The next page starts at the last timestamp of the previous page.
        assert_eq!(fresh(&[(2, "b"), (2, "b"), (2, "b"), (3, "b")]), ["b"]);
        seen.forget_before(3);
        assert_eq!(seen.0.len(), 1);
    }
}
