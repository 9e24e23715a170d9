//! The daily traffic pattern: quiet nights, a steep rise in the morning, and a slow decline in the evening.

const MINUTE_MS: f64 = 60_000.0;
const DAY_MINUTES: f64 = 1_440.0;
/// Minutes of the day, each with its busyness. The values between them are interpolated.
const PROFILE: [(f64, f64); 6] =
    [(0.0, 0.0), (480.0, 0.0), (500.0, 1.0), (1_080.0, 1.0), (1_200.0, 0.0), (DAY_MINUTES, 0.0)];

/// A traffic pattern that repeats every day. At its peak, requests, CPU usage and latency are twice as high as
/// at night.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DailyTraffic {
    /// The time of day at which the incident starts, in minutes.
    pub(crate) start_minute: f64,
}

/// Returns the busyness at a minute of the day, and its integral since midnight in minutes.
fn evaluate(minute: f64) -> (f64, f64) {
    let (mut busyness, mut integral) = (0.0, 0.0);
    for segment in PROFILE.windows(2).filter(|segment| segment[0].0 <= minute) {
        let ((start, first), (end, last)) = (segment[0], segment[1]);
        let elapsed = minute.min(end) - start;
        busyness = first + (last - first) * elapsed / (end - start);
        integral += (first + busyness) / 2.0 * elapsed;
    }
    (busyness, integral)
}

impl DailyTraffic {
    /// Returns the load, from 0 at night to 1 at the peak.
    pub(crate) fn busyness(self, time_ms: f64) -> f64 {
        evaluate((self.start_minute + time_ms / MINUTE_MS).rem_euclid(DAY_MINUTES)).0
    }

    /// Returns the integral of [`Self::busyness`] over a time range, in milliseconds.
    pub(crate) fn busy_ms(self, start_ms: f64, end_ms: f64) -> f64 {
        let integral = |time_ms: f64| {
            let minute = self.start_minute + time_ms / MINUTE_MS;
            minute.div_euclid(DAY_MINUTES) * evaluate(DAY_MINUTES).1
                + evaluate(minute.rem_euclid(DAY_MINUTES)).1
        };
        (integral(end_ms) - integral(start_ms)) * MINUTE_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_repeats_every_day() {
        let (traffic, day_ms) = (DailyTraffic { start_minute: 490.0 }, DAY_MINUTES * MINUTE_MS);
        assert_eq!([traffic.busyness(0.0), traffic.busyness(-day_ms)], [0.5, 0.5]);
        assert_eq!(traffic.busy_ms(-day_ms, 0.0), 650.0 * MINUTE_MS);
    }
}
