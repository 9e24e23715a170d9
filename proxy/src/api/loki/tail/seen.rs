//! Deduplicates the lines that the overlapping polls of a live tail return.

use std::collections::HashMap;

use tricord_fragment::log::LogLines;

/// A line's timestamp, stream and text.
type Key = (i64, u64, String);

/// Counts how often each line was sent. Identical lines with the same timestamp are distinct lines, and each
/// must be sent.
#[derive(Debug, Default)]
pub(super) struct Seen(HashMap<Key, u32>);

impl Seen {
    /// Returns the lines that have not been sent yet. Evicts entries before `from_ns`, which later polls will
    /// not return.
    pub(super) fn fresh(&mut self, mut lines: LogLines, from_ns: i64) -> LogLines {
        let mut now: HashMap<Key, u32> = HashMap::new();
        lines.lines.retain(|line| {
            let key = (line.time_ns, line.stream, line.text.clone());
            let before = self.0.get(&key).copied().unwrap_or(0);
            let count = now.entry(key).or_default();
            *count += 1;
            *count > before
        });
        for (key, count) in now {
            let known = self.0.entry(key).or_default();
            *known = count.max(*known);
        }
        self.0.retain(|(time_ns, ..), _| *time_ns >= from_ns);
        lines
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::log::{LineLabels, LogLine};

    use super::*;

    fn sent(seen: &mut Seen, lines: &[(i64, &str)], from_ns: i64) -> Vec<String> {
        let line = |(time_ns, text): &(i64, &str)| LogLine {
            time_ns: *time_ns,
            text: (*text).to_owned(),
            ..LogLine::default()
        };
        let lines = LogLines { labels: vec![LineLabels::default()], lines: lines.iter().map(line).collect() };
        seen.fresh(lines, from_ns).lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn each_line_is_sent_once_and_equal_ones_are_counted() {
        let mut seen = Seen::default();
        assert_eq!(sent(&mut seen, &[(1, "a"), (2, "b"), (2, "b")], 1), ["a", "b", "b"]);
        // One line arrived late, and a third copy of `b` arrived.
        assert_eq!(sent(&mut seen, &[(1, "a"), (1, "late"), (2, "b"), (2, "b"), (2, "b")], 2), ["late", "b"]);
        assert_eq!(sent(&mut seen, &[(2, "b"), (2, "b"), (2, "b")], 2), Vec::<String>::new());
        assert_eq!(seen.0.len(), 1, "what is past is forgotten");
    }
}
