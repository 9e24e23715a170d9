//! Deduplicates the lines that the overlapping polls of a live tail return.

use std::collections::HashMap;

use tricord_fragment::log::LogLines;

/// A line's timestamp, stream and text.
type LineKey = (i64, u64, String);

/// Counts how often each line was sent. Identical lines with the same timestamp are distinct lines, and each
/// must be sent.
#[derive(Debug, Default)]
pub(super) struct LineDeduplicator(HashMap<LineKey, u32>);

impl LineDeduplicator {
    /// Returns the lines that have not been sent yet. Evicts entries before `from_ns`, which later polls will
    /// not return.
    pub(super) fn dedup(&mut self, mut lines: LogLines, from_ns: i64) -> LogLines {
        let mut batch_counts: HashMap<LineKey, u32> = HashMap::new();
        lines.lines.retain(|line| {
            let key = (line.time_ns, line.stream, line.text.clone());
            let already_sent = self.0.get(&key).copied().unwrap_or(0);
            let count = batch_counts.entry(key).or_default();
            *count += 1;
            *count > already_sent
        });
        for (key, count) in batch_counts {
            let sent_count = self.0.entry(key).or_default();
            *sent_count = count.max(*sent_count);
        }
        self.0.retain(|(time_ns, ..), _| *time_ns >= from_ns);
        lines
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::log::{LineLabels, LogLine};

    use super::*;

    fn dedup_lines(deduplicator: &mut LineDeduplicator, lines: &[(i64, &str)], from_ns: i64) -> Vec<String> {
        let line = |(time_ns, text): &(i64, &str)| LogLine {
            time_ns: *time_ns,
            text: (*text).to_owned(),
            ..LogLine::default()
        };
        let lines = LogLines { labels: vec![LineLabels::default()], lines: lines.iter().map(line).collect() };
        deduplicator.dedup(lines, from_ns).lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn sends_each_line_once_and_keeps_identical_lines() {
        let mut deduplicator = LineDeduplicator::default();
        assert_eq!(dedup_lines(&mut deduplicator, &[(1, "a"), (2, "b"), (2, "b")], 1), ["a", "b", "b"]);
        // One line arrived late, and a third copy of `b` arrived.
        assert_eq!(
            dedup_lines(&mut deduplicator, &[(1, "a"), (1, "late"), (2, "b"), (2, "b"), (2, "b")], 2),
            ["late", "b"]
        );
        assert_eq!(dedup_lines(&mut deduplicator, &[(2, "b"), (2, "b"), (2, "b")], 2), Vec::<String>::new());
        assert_eq!(deduplicator.0.len(), 1, "lines before from_ns are evicted");
    }
}
