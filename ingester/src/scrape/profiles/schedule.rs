//! Decides when the profiles of one target are pulled.
//!
//! Like scrapes, periodic pulls start at a fixed offset in their interval. A new owner of the target therefore
//! starts its first profile when the last profile of the previous owner ends.

use std::sync::Arc;
use std::time::Duration;

use crate::scrape::target_loop::next_scrape_ms;

/// Interval for checking the schedules.
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which an incident's request is valid. It is shorter than the rate limit, so a target serves a
/// request only once.
pub(super) const REQUEST_TTL_MS: u64 = 45_000;
/// Minimum time between two pulls of a target for incidents.
const MIN_REQUEST_INTERVAL_MS: i64 = 60_000;
/// A periodic pull is prepared this early, so that it can start on time.
const LOOKAHEAD_MS: i64 = 500;
/// A periodic pull that would start later than this is skipped.
const MAX_START_DELAY_MS: i64 = 1_000;
/// The schedule of a removed target is kept for this long, which outlasts its running profiles and its rate limit.
const SCHEDULE_TTL_MS: u64 = 120_000;

/// The recent pulls of one pprof URL. Times are in Unix milliseconds.
#[derive(Default)]
pub(super) struct PullSchedule {
    /// Periodic pulls up to this time have been started or skipped.
    horizon_ms: i64,
    /// The end of the latest profile that has a duration.
    covered_until_ms: i64,
    /// The earliest time of the next pull for an incident.
    next_request_ms: i64,
    /// Held during a CPU profile, because a slow target may still be busy with one when the next is due.
    pub(super) cpu_lock: Arc<tokio::sync::Mutex<()>>,
}

impl PullSchedule {
    pub(super) fn new(now_ms: i64) -> Self {
        Self { horizon_ms: now_ms, ..Self::default() }
    }

    /// Returns the start of the pull that is due, if any. `is_requested` is whether an incident needs one.
    pub(super) fn advance(
        &mut self,
        now_ms: i64,
        interval: Option<Duration>,
        hash: u64,
        is_requested: bool,
    ) -> Option<i64> {
        let previous_ms = std::mem::replace(&mut self.horizon_ms, now_ms + LOOKAHEAD_MS);
        // If the clock was set back, the other times move with it.
        let step_ms = (self.horizon_ms - previous_ms).min(0);
        self.covered_until_ms += step_ms;
        self.next_request_ms += step_ms;

        let after_ms = previous_ms.max(now_ms - MAX_START_DELAY_MS);
        let periodic_ms = interval.map(|interval| next_scrape_ms(after_ms, interval, hash));
        if let Some(start_ms) = periodic_ms.filter(|start_ms| *start_ms <= self.horizon_ms) {
            return Some(start_ms);
        }

        if !is_requested || now_ms < self.next_request_ms {
            return None;
        }
        self.next_request_ms = now_ms + MIN_REQUEST_INTERVAL_MS;
        Some(now_ms)
    }

    /// Claims a period for profiles that have a duration. Returns false if running profiles cover its start,
    /// because that time would count twice.
    pub(super) fn cover(&mut self, start_ms: i64, duration: Duration) -> bool {
        let is_uncovered = start_ms >= self.covered_until_ms;
        if is_uncovered {
            self.covered_until_ms = start_ms + duration.as_millis() as i64;
        }
        is_uncovered
    }

    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.horizon_ms) > SCHEDULE_TTL_MS
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Returns the start of each pull in seconds, and whether it includes the profiles that have a duration.
    fn simulate(ticks_s: Range<i64>, interval_s: Option<u64>, requested_s: Range<i64>) -> Vec<(i64, bool)> {
        let interval = interval_s.map(Duration::from_secs);
        let mut schedule = PullSchedule::new(ticks_s.start * 1000);
        let ticks_ms = (ticks_s.start * 1000..ticks_s.end * 1000).step_by(260);
        let pulls = ticks_ms.filter_map(|now_ms| {
            let start_ms =
                schedule.advance(now_ms, interval, 4000, requested_s.contains(&(now_ms / 1000)))?;
            Some((start_ms / 1000, schedule.cover(start_ms, interval.unwrap_or(Duration::from_secs(10)))))
        });
        pulls.collect()
    }

    #[test]
    fn a_new_owner_continues_the_schedule() {
        assert_eq!(simulate(0..25, Some(15), 0..0), [(4, true), (19, true)]);
        assert_eq!(simulate(23..55, Some(15), 0..0), [(34, true), (49, true)]);
    }

    #[test]
    fn requests_are_rate_limited_and_cover_no_time_twice() {
        assert_eq!(simulate(0..200, None, 5..100), [(5, true), (65, true)]);
        assert_eq!(simulate(0..25, Some(15), 8..25), [(4, true), (8, false), (19, true)]);
    }
}
