//! Exponential backoff for restarting a process that keeps exiting.

use std::time::{Duration, Instant};

use tricord_runtime::Backoff;

const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The uptime after which the backoff starts over.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// The restart schedule of one process.
#[derive(Debug)]
pub(super) struct RestartBackoff {
    started: Instant,
    backoff: Backoff,
    due: Option<Instant>,
}

impl RestartBackoff {
    /// Records the first start of the process.
    pub(super) fn new(now: Instant) -> Self {
        Self { started: now, backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF), due: None }
    }

    /// Records an exit and returns the delay until the restart.
    pub(super) fn record_exit(&mut self, now: Instant) -> Duration {
        if now.duration_since(self.started) >= BACKOFF_RESET_AFTER {
            self.backoff.reset();
        }
        let delay = self.backoff.next_delay();
        self.due = Some(now + delay);
        delay
    }

    /// Returns whether a restart is due. If so, records the process as started at `now`.
    pub(super) fn take_if_due(&mut self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| due <= now);
        if due {
            self.due = None;
            self.started = now;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_and_resets_after_stable_uptime() {
        let start = Instant::now();
        let mut restart = RestartBackoff::new(start);
        let mut waits = Vec::new();
        for second in 0..8 {
            let now = start + Duration::from_secs(second * 31);
            waits.push(restart.record_exit(now).as_millis());
            assert!(!restart.take_if_due(now));
            assert!(restart.take_if_due(now + MAX_BACKOFF));
            assert!(!restart.take_if_due(now + MAX_BACKOFF), "a restart is due only once");
        }
        assert_eq!(waits, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
        assert_eq!(restart.record_exit(start + Duration::from_secs(600)), INITIAL_BACKOFF);
    }
}
