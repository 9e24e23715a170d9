//! The clock that decides which periods of a scheduled rule are due.

use std::time::{Duration, Instant};

use tricord_runtime::ClockJumpDetector;

/// How long the operator has to correct a clock that jumped forward.
const JUMP_GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// A wall clock that follows a forward jump only after [`JUMP_GRACE_PERIOD`]. The first result of a period is
/// final, so a period that runs early loses its data, whereas a period that runs late loses nothing.
#[derive(Debug, Default)]
pub(super) struct PeriodClock {
    detector: ClockJumpDetector,
    /// The sum of the recent jumps. A jump and its correction cancel each other.
    offset_ms: i64,
    last_jump: Option<Instant>,
}

impl PeriodClock {
    /// Returns the time in Unix milliseconds. It is never ahead of the wall clock.
    pub(super) fn now_ms(&mut self) -> i64 {
        let jump_ms = self.detector.take_jump_ms();
        if jump_ms != 0 {
            tracing::warn!(
                jump_ms,
                "the clock jumped; scheduled rules follow a forward jump only after an hour"
            );
            self.offset_ms += jump_ms;
            self.last_jump = Some(Instant::now());
        } else if self.last_jump.is_some_and(|jumped| jumped.elapsed() >= JUMP_GRACE_PERIOD) {
            self.offset_ms = 0;
        }

        self.detector.checked_ms() - self.offset_ms.max(0)
    }
}
