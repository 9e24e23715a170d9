//! Retry delays for calls to metadata members and primaries.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

/// Returns an infinite sequence of delays for a backoff that doubles from `min` to `max`. Each delay is
/// jittered to 50-100% of the backoff, so that callers do not retry in lockstep.
pub(crate) fn retry_delays(min: Duration, max: Duration) -> impl Iterator<Item = Duration> {
    // backon's jitter adds up to 100% to each delay.
    let builder = ExponentialBuilder::new().with_min_delay(min / 2).with_max_delay(max / 2);
    builder.with_jitter().without_max_times().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitters_delays_within_backoff() {
        let mut delays = retry_delays(Duration::from_millis(50), Duration::from_secs(1));
        for backoff_ms in [50, 100, 200, 400, 800, 1000, 1000] {
            // backon multiplies in f32, so round to the nearest millisecond.
            let delay_ms = (delays.next().unwrap().as_micros() + 500) / 1000;
            assert!((backoff_ms / 2..=backoff_ms).contains(&delay_ms), "{delay_ms} of {backoff_ms}");
        }
    }
}
