//! Finds the times at which an alert's condition held without a notification.
//!
//! An *episode* is a run of consecutive evaluations that have a series in their result, and that lasts for the rule's
//! `for` duration. The ledger has an entry for each evaluation at which the alert was firing and had been sent. An
//! episode needs no further alert if its last evaluation has an entry. Only the last one matters: if the range is
//! longer than the interval, a late event also appears in the evaluations before the one that saw it.
//!
//! While data is still arriving, a ratio or a count below a threshold can be in the result by mistake. Such an episode
//! counts only once it has lasted for the `for` duration in evaluations that late data can no longer change.

use std::ops::Range;

use tricord_promql::value::{EvalGrid, SeriesColumn, is_absent};

/// The parameters of one recheck.
pub(super) struct EpisodeSearch {
    pub(super) grid: EvalGrid,
    pub(super) for_ms: i64,
    /// Earlier rechecks have dealt with the episodes that ended until this time.
    pub(super) settled_ms: i64,
    /// An episode must have lasted for `for_ms` by this time.
    pub(super) trusted_until_ms: i64,
    /// Evaluations in this range left no entries. An alert that was firing before them kept firing for its receivers.
    pub(super) catch_up_ms: Range<i64>,
}

/// An episode whose last evaluation has no ledger entry.
#[derive(Debug, PartialEq)]
pub(super) struct Episode {
    /// The first evaluation after the episode's last entry. All need entries, because more data can shorten the episode.
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    /// The value in the last evaluation.
    pub(super) value: f64,
    /// Whether the alert was firing anyway.
    pub(super) is_notified: bool,
}

impl EpisodeSearch {
    /// Returns the episodes of a series, oldest first. `notified_ms` has the times of its entries, in ascending order.
    pub(super) fn find_unrecorded(&self, series: &SeriesColumn, notified_ms: &[i64]) -> Vec<Episode> {
        let step_ms = self.grid.step_ms;
        let mut episodes = Vec::new();
        let mut next_step = 0;
        for run in series.floats.chunk_by(|a, b| is_absent(*a) == is_absent(*b)) {
            let start_ms = self.grid.time(next_step);
            next_step += run.len();
            let end_ms = self.grid.time(next_step - 1);

            let Some(value) = run.last().copied().filter(|value| !is_absent(*value)) else { continue };
            if end_ms.min(self.trusted_until_ms) - start_ms < self.for_ms || end_ms <= self.settled_ms {
                continue;
            }

            // After a change of the interval or offset, the entries are between the steps.
            let earlier_count = notified_ms.partition_point(|ms| *ms < end_ms + step_ms);
            let last_entry_ms =
                notified_ms[..earlier_count].last().copied().filter(|ms| *ms > start_ms - step_ms);
            let recorded_steps = last_entry_ms.map_or(0, |ms| (ms - start_ms + 2 * step_ms - 1) / step_ms);
            let start_ms = start_ms + recorded_steps * step_ms;

            let was_firing = last_entry_ms.is_some_and(|ms| self.catch_up_ms.contains(&ms));
            let is_notified = was_firing && self.catch_up_ms.contains(&end_ms);
            if start_ms <= end_ms {
                episodes.push(Episode { start_ms, end_ms, value, is_notified });
            }
        }
        episodes
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;
    use tricord_promql::value::ABSENT;

    use super::*;

    /// Each character of `result` is one evaluation, 10 ms after the previous one.
    #[track_caller]
    fn check(result: &str, for_ms: i64, notified_ms: &[i64], expected: &[(i64, i64, bool)]) {
        let floats = result.chars().map(|digit| digit.to_digit(10).map_or(ABSENT, f64::from)).collect();
        let series =
            SeriesColumn { labels: Labels::empty(), drop_name: false, floats, histograms: Vec::new() };
        let grid = EvalGrid { start_ms: 0, end_ms: (result.len() as i64 - 1) * 10, step_ms: 10 };
        let search =
            EpisodeSearch { grid, for_ms, settled_ms: 0, trusted_until_ms: 90, catch_up_ms: 70..100 };

        let found = search.find_unrecorded(&series, notified_ms);
        let found: Vec<_> =
            found.iter().map(|found| (found.start_ms, found.end_ms, found.is_notified)).collect();
        assert_eq!(found, expected, "{result}");
    }

    #[test]
    fn each_episode_needs_one_notification() {
        check("1.1.0.", 0, &[], &[(20, 20, false), (40, 40, false)]);
        check(".111.1", 0, &[30], &[(50, 50, false)]);
        check(".111..", 0, &[10, 20], &[(30, 30, false)]);
        check(".11.111", 20, &[], &[(40, 60, false)]);
        check("......1111", 0, &[60, 70], &[(80, 90, true)]);
        check(".......1.1", 0, &[70], &[(90, 90, false)]);
    }

    #[test]
    fn entries_of_another_schedule_count() {
        check(".11.1.", 0, &[13, 37], &[]);
    }

    #[test]
    fn episode_waits_until_its_data_is_trusted() {
        check("..........11", 0, &[], &[]);
        check(".........111", 10, &[], &[]);
        check("........1111", 10, &[], &[(80, 110, false)]);
    }
}
