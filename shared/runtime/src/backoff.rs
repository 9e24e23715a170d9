//! Exponential backoff for retries and restarts.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// An endless sequence of delays that double from a minimum to a maximum.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    delays: ExponentialBackoff,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff without jitter.
    #[must_use]
    pub fn new(min: Duration, max: Duration) -> Self {
        Self::from_builder(ExponentialBuilder::new().with_min_delay(min).with_max_delay(max), max)
    }

    /// Creates a backoff whose delays are between half and all of the nominal delay, so that callers do not
    /// retry in lockstep.
    #[must_use]
    pub fn with_jitter(min: Duration, max: Duration) -> Self {
        // backon's jitter adds up to 100% to each delay.
        let builder = ExponentialBuilder::new().with_min_delay(min / 2).with_max_delay(max / 2);
        Self::from_builder(builder.with_jitter(), max)
    }

    fn from_builder(builder: ExponentialBuilder, max: Duration) -> Self {
        let builder = builder.without_max_times();
        Self { builder, delays: builder.build(), max }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().unwrap_or(self.max)
    }

    /// Starts again at the minimum delay.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jittered_delays_are_between_half_and_all_of_the_nominal_delay() {
        let mut backoff = Backoff::with_jitter(Duration::from_millis(50), Duration::from_secs(1));
        for nominal_ms in [50, 100, 200, 400, 800, 1000, 1000] {
            // backon multiplies in f32, so round to the nearest millisecond.
            let delay_ms = (backoff.next_delay().as_micros() + 500) / 1000;
            assert!((nominal_ms / 2..=nominal_ms).contains(&delay_ms), "{delay_ms} of {nominal_ms}");
        }
    }
}
