//! Decides how long small writes wait for a group commit.
//!
//! A delay costs independent clients only latency, but it lowers the throughput of clients that wait for each
//! response before they send again. The data node cannot identify clients, so the policy alternates between two
//! phases. It measures the write rate without a delay, which is the baseline. It then delays writes for as long
//! as the rate holds and the wait collects more writes.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;
use tricord_runtime::Backoff;

/// A rate measurement covers at least this number of writes and [`MIN_MEASUREMENT_TIME`].
const MIN_MEASUREMENT_WRITES: u64 = 64;
const MIN_MEASUREMENT_TIME: Duration = Duration::from_millis(500);
/// A baseline is valid for this multiple of the time that its measurement took, within the bounds below. At low
/// rates a measurement takes seconds, during which writes share no syncs.
const BASELINE_TTL_FACTOR: u32 = 30;
const MIN_BASELINE_TTL: Duration = Duration::from_secs(15);
const MAX_BASELINE_TTL: Duration = Duration::from_secs(60);

/// The delay is just long enough to collect this number of writes. Larger groups save little more.
const TARGET_WRITES_PER_DELAY: f64 = 10.0;
/// If a delay collects fewer writes on average, its timer costs more than the group saves.
const MIN_WRITES_PER_DELAY: f64 = 1.0;
/// Timers are too coarse for a shorter delay, and at such rates writes share syncs without one.
const MIN_DELAY: Duration = Duration::from_millis(2);

/// A rate has dropped if it is this number of standard deviations below the baseline.
const MAX_RATE_DEVIATIONS: f64 = 2.0;
/// Limit of [`DelayPhase::missed_writes`]. Independent clients reach it with a probability of e^-8 per group.
const MAX_MISSED_WRITES: f64 = 8.0;
/// A client that waits for each response sends its next write within this time after a group's deadline.
const RESEND_TIME: Duration = Duration::from_millis(8);
/// Limit of [`DelayPhase::resend_probability`].
const MIN_RESEND_PROBABILITY: f64 = 1e-6;
/// Bounds of the time without a delay after the delay has slowed clients down.
const MIN_RETRY_BACKOFF: Duration = Duration::from_millis(500);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(8);

/// Adapts the group commit delay to the arrival times of writes.
pub(super) struct CommitDelayPolicy {
    max_delay: Duration,
    /// The start of the current measurement, and the number of writes since then.
    started: Instant,
    writes: u64,
    /// The latest complete measurement since the last delay phase.
    baseline: Option<RateMeasurement>,
    phase: Option<DelayPhase>,
    retry_at: Instant,
    backoff: Backoff,
}

impl CommitDelayPolicy {
    pub(super) fn new(max_delay: Duration, now: Instant) -> Self {
        Self {
            max_delay,
            started: now,
            writes: 0,
            baseline: None,
            phase: None,
            retry_at: now,
            backoff: Backoff::new(MIN_RETRY_BACKOFF, MAX_RETRY_BACKOFF),
        }
    }

    /// Records a write, and returns the time at which its group starts, or `None` if it must not wait.
    /// `is_concurrent` is whether another write is in flight, which never happens with one sequential client.
    pub(super) fn record_write(&mut self, now: Instant, is_concurrent: bool) -> Option<Instant> {
        self.writes += 1;
        let current = RateMeasurement { writes: self.writes, elapsed: now - self.started };

        let Some(phase) = &mut self.phase else {
            if current.is_complete() {
                self.baseline = Some(current);
                self.restart_measurement(now);
            }
            return if is_concurrent && now >= self.retry_at { self.start_phase(now) } else { None };
        };

        phase.record_write(now);
        let has_rate_doubled = current.is_complete() && current.rate() > 2.0 * phase.baseline.rate();
        if phase.has_waiting_clients() || current.is_slower_than(phase.baseline) {
            self.retry_at = now + self.backoff.next_delay();
        } else if current.elapsed >= phase.baseline_ttl() {
            self.backoff.reset();
        } else if !has_rate_doubled {
            return Some(phase.deadline);
        }

        self.phase = None;
        self.restart_measurement(now);
        None
    }

    /// Starts to delay writes if the baseline rate justifies it, and returns the first group's deadline.
    fn start_phase(&mut self, now: Instant) -> Option<Instant> {
        let baseline = self.baseline.take()?;
        let delay = Duration::from_secs_f64(TARGET_WRITES_PER_DELAY / baseline.rate()).min(self.max_delay);
        if delay < MIN_DELAY || baseline.rate() * delay.as_secs_f64() < MIN_WRITES_PER_DELAY {
            return None;
        }

        let deadline = now + delay;
        self.phase = Some(DelayPhase {
            baseline,
            delay,
            deadline,
            has_late_write: false,
            missed_writes: 0.0,
            resend_probability: 1.0,
        });
        self.restart_measurement(now);
        Some(deadline)
    }

    fn restart_measurement(&mut self, now: Instant) {
        self.started = now;
        self.writes = 0;
    }
}

/// A period in which writes are delayed.
struct DelayPhase {
    baseline: RateMeasurement,
    delay: Duration,
    /// The end of the newest group's delay.
    deadline: Instant,
    /// Whether a write has arrived in the second half of the newest group's delay.
    has_late_write: bool,
    /// The number of late writes that the baseline predicts for the groups since the last late write. Clients
    /// that wait for their responses send at the start of a delay, and then nothing.
    missed_writes: f64,
    /// The probability that independent clients start each of the latest groups within [`RESEND_TIME`]. It detects
    /// one sequential client among independent clients, whose writes hide it from the other checks.
    resend_probability: f64,
}

impl DelayPhase {
    fn has_waiting_clients(&self) -> bool {
        self.missed_writes > MAX_MISSED_WRITES || self.resend_probability < MIN_RESEND_PROBABILITY
    }

    /// Returns the time for which writes are delayed before the baseline is measured again.
    fn baseline_ttl(&self) -> Duration {
        (self.baseline.elapsed * BASELINE_TTL_FACTOR).clamp(MIN_BASELINE_TTL, MAX_BASELINE_TTL)
    }

    fn record_write(&mut self, now: Instant) {
        let half_delay = self.delay / 2;
        if now < self.deadline {
            self.has_late_write |= now + half_delay >= self.deadline;
            return;
        }

        if self.has_late_write {
            self.missed_writes = 0.0;
        } else {
            self.missed_writes += self.baseline.rate() * half_delay.as_secs_f64();
        }

        if now < self.deadline + RESEND_TIME {
            let expected_writes = self.baseline.rate() * RESEND_TIME.as_secs_f64();
            self.resend_probability *= 1.0 - (-expected_writes).exp();
        } else {
            self.resend_probability = 1.0;
        }

        self.has_late_write = false;
        self.deadline = now + self.delay;
    }
}

/// The number of writes that arrived in a period.
#[derive(Clone, Copy)]
struct RateMeasurement {
    writes: u64,
    elapsed: Duration,
}

impl RateMeasurement {
    fn is_complete(self) -> bool {
        self.writes >= MIN_MEASUREMENT_WRITES && self.elapsed >= MIN_MEASUREMENT_TIME
    }

    /// Returns the writes per second.
    fn rate(self) -> f64 {
        self.writes as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns whether this rate is significantly lower than `baseline`. At equal rates, the writes of both
    /// periods would be distributed binomially, in proportion to the periods' lengths.
    fn is_slower_than(self, baseline: Self) -> bool {
        let share = self.elapsed.div_duration_f64(self.elapsed + baseline.elapsed);
        let expected = (self.writes + baseline.writes) as f64 * share;
        let deviation = (expected * (1.0 - share)).sqrt();
        expected - self.writes as f64 > MAX_RATE_DEVIATIONS * deviation
    }
}
