//! Measures a thread's elapsed time and CPU time.

use std::time::{Duration, Instant};

use tricord_platform::thread_cpu_time;

/// A stopwatch for wall-clock and CPU time. It must be read on the thread that started it.
pub(super) struct ThreadClock {
    started: Instant,
    cpu_at_start: Duration,
}

impl ThreadClock {
    pub(super) fn start() -> Self {
        Self { started: Instant::now(), cpu_at_start: thread_cpu_time() }
    }

    /// Returns the wall-clock time and this thread's CPU time since the start.
    pub(super) fn elapsed(&self) -> (Duration, Duration) {
        (self.started.elapsed(), thread_cpu_time().saturating_sub(self.cpu_at_start))
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn waiting_does_not_count_as_cpu_time() {
        let clock = ThreadClock::start();
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        assert!(receiver.recv_timeout(Duration::from_millis(30)).is_err());
        let (wall_time, cpu_time) = clock.elapsed();
        assert!(
            wall_time >= Duration::from_millis(30) && cpu_time < wall_time / 2,
            "{cpu_time:?} of {wall_time:?}"
        );
    }

    #[test]
    fn computation_counts_as_cpu_time() {
        let clock = ThreadClock::start();
        while clock.elapsed().1 < Duration::from_millis(5) {
            black_box((0..1000_u64).sum::<u64>());
        }
        assert!(clock.elapsed().0 >= Duration::from_millis(5));
    }
}
