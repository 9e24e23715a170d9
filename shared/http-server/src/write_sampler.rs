//! Selects the writes that self-monitoring traces.
//!
//! The spans of a small write cost about as much as its data. They would also fill the span buffer, which
//! then drops the spans of queries.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tricord_runtime::{TokenBuckets, TokenRate};

/// Traced writes per second and operation.
const TRACE_RATE: TokenRate = TokenRate { rate: 1.0, burst: 60.0 };

/// A rate-limiting sampler with one token bucket per operation, so that rare operations are always traced.
#[derive(Default)]
struct WriteSampler(TokenBuckets);

impl WriteSampler {
    fn should_trace(&self, operation: &str, now: Duration) -> bool {
        self.0.take(operation, 1, TRACE_RATE, now).is_ok()
    }
}

/// Returns whether a write that is not part of a trace should start one. `operation` is a name from a fixed
/// set, such as a route.
#[must_use]
pub fn should_trace_write(operation: &str) -> bool {
    static SAMPLER: LazyLock<WriteSampler> = LazyLock::new(WriteSampler::default);
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

    SAMPLER.should_trace(operation, STARTED.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_the_traces_of_each_operation() {
        let sampler = WriteSampler::default();
        let count_traced = |operation: &str, now_s: u64| {
            (0..100).filter(|_| sampler.should_trace(operation, Duration::from_secs(now_s))).count()
        };

        assert_eq!(count_traced("logs", 0), 60);
        assert_eq!(count_traced("logs", 5), 5);
        assert_eq!(count_traced("metrics", 5), 60);
    }
}
