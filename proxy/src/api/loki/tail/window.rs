//! The range of positions that a live tail rereads, and the lines that it has sent recently.
//!
//! A *round* is the time between two scans for late lines. Such a scan also returns the lines that the window has sent and passed
//! during the round, so they stay tracked after they leave the window.

use std::collections::BTreeMap;

use tricord_fragment::log::{LogCursor, LogLine};

use crate::api::loki::cursor::{line_position, next_position};

/// Maximum number of sent lines in the window, which a full scan rereads.
const MAX_WINDOW_LINES: usize = 25_000;
/// Maximum number of sent lines to track. Rounds end early, so only a scan with a long backlog exceeds it.
const MAX_TRACKED_LINES: usize = 100_000;
/// A line is tracked for this many rounds, because it can be sent before its entry is known to be committed.
const TRACKED_ROUNDS: u64 = 10;
/// Replaces [`TRACKED_ROUNDS`] if more than [`MAX_WINDOW_LINES`] lines are tracked.
const BUSY_TRACKED_ROUNDS: u64 = 2;

/// Deduplicates the lines that overlapping polls return. Identical lines with the same timestamp have
/// different positions, so each of them is sent.
#[derive(Debug)]
pub(super) struct TailWindow {
    /// Lines before this position are no longer reread.
    start: LogCursor,
    /// The positions of the sent lines, and the rounds in which they were sent.
    sent: BTreeMap<LogCursor, u64>,
    round: u64,
    /// The number of lines sent in this round.
    round_lines: usize,
    /// The value of `start` when the round began.
    round_start: LogCursor,
    /// The first line that the window has both sent and evicted in this round.
    evicted_from: Option<LogCursor>,
}

impl TailWindow {
    pub(super) fn new(start: LogCursor) -> Self {
        Self {
            start,
            sent: BTreeMap::new(),
            round: 0,
            round_lines: 0,
            round_start: start,
            evicted_from: None,
        }
    }

    pub(super) fn start(&self) -> LogCursor {
        self.start
    }

    /// Returns the position up to which a scan for late lines repeats no line.
    pub(super) fn late_end(&self) -> LogCursor {
        self.evicted_from.unwrap_or(self.start)
    }

    /// Returns whether the round should end before its lines leave the window.
    pub(super) fn is_round_full(&self) -> bool {
        self.round_lines >= MAX_WINDOW_LINES / 2
    }

    /// Removes the lines that were already sent, and records the others as sent. Shortens the window if it
    /// has too many lines.
    pub(super) fn retain_unsent(&mut self, lines: &mut Vec<LogLine>) {
        lines.retain(|line| {
            let count = self.sent.len();
            self.sent.entry(line_position(line)).or_insert(self.round);
            self.sent.len() > count
        });
        self.round_lines += lines.len();

        if let Some(last_excluded) = self.nth_newest(MAX_WINDOW_LINES) {
            self.advance(next_position(last_excluded));
        }
        while self.sent.len() > MAX_TRACKED_LINES
            && let Some((oldest, round)) = self.sent.pop_first()
        {
            if round == self.round && oldest >= self.round_start {
                self.evicted_from.get_or_insert(oldest);
            }
        }
    }

    /// Moves the start of the window to `position`, unless it is already later.
    pub(super) fn advance(&mut self, position: LogCursor) {
        self.start = self.start.max(position);
    }

    /// Ends a round. Evicts no line unless its scan has read all shards.
    pub(super) fn end_round(&mut self, has_all_shards: bool) {
        self.round += 1;
        self.round_lines = 0;
        self.round_start = self.start;
        self.evicted_from = None;

        if has_all_shards {
            let rounds =
                if self.sent.len() > MAX_WINDOW_LINES { BUSY_TRACKED_ROUNDS } else { TRACKED_ROUNDS };
            self.sent.retain(|position, round| *position >= self.start || self.round - *round < rounds);
        }
    }

    /// Returns the number of sent lines from `position` on.
    pub(super) fn count_sent_from(&self, position: LogCursor) -> usize {
        self.sent.range(position..).count()
    }

    /// Returns the position of the sent line in the window that is followed by `count` sent lines, if there is one.
    pub(super) fn nth_newest(&self, count: usize) -> Option<LogCursor> {
        self.sent.range(self.start..).nth_back(count).map(|(position, _)| *position)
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
        assert_eq!(unsent(&mut window, &[(0, 0), (1, 0)]), [(0, 0)]);

        (0..TRACKED_ROUNDS).for_each(|_| window.end_round(true));
        assert_eq!((window.start(), window.sent.len()), (time_position(3), 3));
    }

    #[test]
    fn a_busy_window_shrinks_and_tracks_the_lines_of_its_round() {
        let position = |index: usize| LogCursor { time_ns: 7, stream: 0, preceding_lines: index as u64 };
        let lines: Vec<(i64, u64)> = (0..=MAX_TRACKED_LINES as u64).map(|ordinal| (7, ordinal)).collect();
        let mut window = TailWindow::new(time_position(0));

        let first = &lines[..MAX_WINDOW_LINES + 2];
        assert_eq!(unsent(&mut window, first), first);
        assert_eq!((window.start(), window.late_end()), (position(2), position(2)));
        assert_eq!(window.count_sent_from(window.start()), MAX_WINDOW_LINES);
        assert!(window.is_round_full());

        assert_eq!(unsent(&mut window, &lines), lines[first.len()..]);
        assert_eq!(window.late_end(), position(0));

        window.end_round(true);
        assert_eq!(unsent(&mut window, &[(1, 0)]), [(1, 0)]);
        assert_eq!(window.late_end(), position(lines.len() - MAX_WINDOW_LINES));

        (0..BUSY_TRACKED_ROUNDS).for_each(|_| window.end_round(true));
        assert_eq!(window.sent.len(), MAX_WINDOW_LINES);
    }
}
