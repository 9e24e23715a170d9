//! Drops log lines that were already printed when a time range is queried again.

use std::collections::HashMap;

use xxhash_rust::xxh3::Xxh3;

use super::lines::Line;

/// A line: its time, and a hash of its stream and its text.
type Key = (i64, u128);

/// Lines that were shown, with how often: equal lines of one moment are lines of their own.
#[derive(Debug, Default)]
pub(super) struct LineDeduplicator(HashMap<Key, u32>);

impl LineDeduplicator {
    /// Leaves those of an answer that were not there before. An answer has all lines from its start on, but for its end.
    pub(super) fn fresh(&mut self, lines: Vec<Line>) -> Vec<Line> {
        self.fresh_after(&[], lines)
    }

    /// Like [`Self::fresh`], for lines that start in the middle of a timestamp. `skipped` are the earlier lines of that
    /// timestamp, which are counted to distinguish equal lines.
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

    /// Forgets what will not be asked for again.
    pub(super) fn forget_before(&mut self, time_ns: i64) {
        self.0.retain(|(at_ns, _), _| *at_ns >= time_ns);
    }
}

fn key(line: &Line) -> Key {
    let mut hash = Xxh3::new();
    // No text has this byte, so that two texts are not taken for two others.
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
        // The next page begins with the moment that the last one has ended in.
        assert_eq!(fresh(&[(2, "b"), (2, "b"), (2, "b"), (3, "b")]), ["b"]);
        seen.forget_before(3);
        assert_eq!(seen.0.len(), 1);
    }
}
