//! The range of positions that a live tail rereads to find late lines, and the lines in it that were sent.

use std::collections::BTreeSet;

use tricord_fragment::log::{LogCursor, LogLine};

use crate::api::loki::cursor::{line_position, next_position};

/// Maximum number of sent lines to remember. It covers the allowed lateness at 1,000 lines per second.
const MAX_TRACKED_LINES: usize = 25_000;

/// Deduplicates the lines that overlapping polls return. Identical lines with the same timestamp have
/// different positions, so each of them is sent.
#[derive(Debug)]
pub(super) struct TailWindow {
    /// Lines before this position are no longer read.
    start: LogCursor,
    /// The positions of the sent lines, none of which is before `start`.
    sent: BTreeSet<LogCursor>,
}

impl TailWindow {
    pub(super) fn new(start: LogCursor) -> Self {
        Self { start, sent: BTreeSet::new() }
    }

    pub(super) fn start(&self) -> LogCursor {
        self.start
    }

    /// Removes the lines that were already sent, and records the others as sent. Shortens the window if it
    /// has too many lines.
    pub(super) fn retain_unsent(&mut self, lines: &mut Vec<LogLine>) {
        lines.retain(|line| self.sent.insert(line_position(line)));
        while self.sent.len() > MAX_TRACKED_LINES
            && let Some(oldest) = self.sent.pop_first()
        {
            self.start = next_position(oldest);
        }
    }

    /// Moves the start of the window to `position`, unless it is already later.
    pub(super) fn advance(&mut self, position: LogCursor) {
        self.start = self.start.max(position);
        self.sent = self.sent.split_off(&self.start);
    }

    /// Returns the number of sent lines from `position` on.
    pub(super) fn count_sent_from(&self, position: LogCursor) -> usize {
        self.sent.range(position..).count()
    }

    /// Returns the position of the sent line that is followed by `count` sent lines, if there is one.
    pub(super) fn nth_newest(&self, count: usize) -> Option<LogCursor> {
        self.sent.iter().nth_back(count).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::loki::cursor::time_position;

    /// Passes lines, given as timestamp and ordinal, through the window.
    fn unsent(window: &mut TailWindow, lines: &[(i64, u64)]) -> Vec<(i64, u64)> {
        let line = |&(time_ns, ordinal): &(i64, u64)| LogLine { time_ns, ordinal, ..LogLine::default() };
        let mut lines: Vec<LogLine> = lines.iter().map(line).collect();
        window.retain_unsent(&mut lines);
        lines.iter().map(|line| (line.time_ns, line.ordinal)).collect()
    }

    #[test]
    fn sends_each_line_once_including_late_lines() {
        let mut window = TailWindow::new(time_position(0));
        assert_eq!(unsent(&mut window, &[(1, 0), (3, 0), (3, 1)]), [(1, 0), (3, 0), (3, 1)]);
        assert_eq!(unsent(&mut window, &[(1, 0), (2, 0), (3, 0), (3, 1), (3, 2)]), [(2, 0), (3, 2)]);
        window.advance(time_position(3));
        window.advance(time_position(1));
        assert_eq!((window.start(), window.sent.len()), (time_position(3), 3));
    }

    #[test]
    fn full_window_starts_after_the_evicted_lines() {
        let mut window = TailWindow::new(time_position(0));
        let lines: Vec<(i64, u64)> = (0..MAX_TRACKED_LINES as u64 + 2).map(|ordinal| (7, ordinal)).collect();
        assert_eq!(unsent(&mut window, &lines), lines);
        assert_eq!(window.start(), LogCursor { time_ns: 7, stream: 0, preceding_lines: 2 });
        assert_eq!(window.count_sent_from(window.start()), MAX_TRACKED_LINES);
    }
}
