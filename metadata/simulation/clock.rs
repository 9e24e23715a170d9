//! A node's simulated monotonic clock. It drifts, jumps forward or stalls briefly, but never goes backward.

/// The reading of every clock when its process starts.
const START_MS: u64 = 3_600_000;

/// Maps simulation time to a node's local time.
pub(crate) struct SimClock {
    /// The clock's reading at simulation time `origin_ms`.
    base_ms: u64,
    origin_ms: u64,
    rate_permille: u64,
}

impl SimClock {
    /// Creates a clock that starts at simulation time `now_ms`. A `rate_permille` of 1000 means no drift.
    pub(crate) fn new(now_ms: u64, rate_permille: u64) -> Self {
        Self { base_ms: START_MS, origin_ms: now_ms, rate_permille }
    }

    /// Returns the clock's reading at simulation time `now_ms`.
    pub(crate) fn at(&self, now_ms: u64) -> u64 {
        self.base_ms + now_ms.saturating_sub(self.origin_ms) * self.rate_permille / 1000
    }

    /// Moves the clock forward by `by_ms`.
    pub(crate) fn jump(&mut self, now_ms: u64, by_ms: u64) {
        self.base_ms = self.at(now_ms) + by_ms;
        self.origin_ms = now_ms;
    }

    /// Stops the clock for `for_ms`.
    pub(crate) fn stall(&mut self, now_ms: u64, for_ms: u64) {
        self.base_ms = self.at(now_ms);
        self.origin_ms = now_ms + for_ms;
    }
}
