//! Reports the progress of a backfill on stderr.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tricord_model::HumanDuration;
use tricord_runtime::Shutdown;

use crate::cli::stderr;

/// Interval between progress updates on a terminal.
const EVERY: Duration = Duration::from_millis(500);
/// Interval between progress lines if stderr is not a terminal.
const SELDOM: Duration = Duration::from_secs(10);
/// Moves the cursor to the start of the line and erases the line.
const CLEAR: &str = "\r\x1b[K";

/// Progress counters of a backfill. Each pair holds the completed and the total amount.
#[derive(Debug)]
pub(super) struct Progress {
    rounds: (AtomicU64, u64),
    /// The basis of the time estimate, because evaluations of different rules differ greatly in cost.
    work: (AtomicU64, u64),
    samples: AtomicU64,
    began: Instant,
    has_terminal: bool,
}

impl Progress {
    pub(super) fn new(rounds: u64, work: u64) -> Self {
        Self {
            rounds: (AtomicU64::new(0), rounds),
            work: (AtomicU64::new(0), work),
            samples: AtomicU64::new(0),
            began: Instant::now(),
            has_terminal: std::io::stderr().is_terminal(),
        }
    }

    pub(super) fn add_rounds(&self, count: usize) {
        self.rounds.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(super) fn add_work(&self, work: u64) {
        self.work.0.fetch_add(work, Ordering::Relaxed);
    }

    pub(super) fn add_samples(&self, count: usize) {
        self.samples.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(super) fn samples(&self) -> u64 {
        self.samples.load(Ordering::Relaxed)
    }

    /// Prints a message, first erasing the progress line on a terminal.
    pub(super) fn say(&self, text: &str) {
        let clear = if self.has_terminal { CLEAR } else { "" };
        stderr::print(&format!("{clear}tricord: {text}\n"));
    }

    /// Runs `work` and periodically prints the progress. Returns `None` if a shutdown interrupts it.
    pub(super) async fn watch<T>(&self, shutdown: &Shutdown, work: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(work);
        let every = if self.has_terminal { EVERY } else { SELDOM };
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + every, every);
        let done = loop {
            tokio::select! {
                done = &mut work => break Some(done),
                () = shutdown.cancelled() => break None,
                _ = ticks.tick() => match self.has_terminal {
                    true => stderr::print(&format!("{CLEAR}{}", self.line(self.began.elapsed()))),
                    false => self.say(&self.line(self.began.elapsed())),
                },
            }
        };
        if self.has_terminal {
            stderr::print(CLEAR);
        }
        done
    }

    /// Formats the progress, such as `1200 of 43200 evaluations, 8100 samples written, 3m left`.
    pub(super) fn line(&self, took: Duration) -> String {
        let of = |(done, all): &(AtomicU64, u64)| (done.load(Ordering::Relaxed), *all);
        let ((rounds, all), (work, all_work)) = (of(&self.rounds), of(&self.work));
        let left = all_work.saturating_sub(work);
        let left = match work {
            0 => String::new(),
            _ => format!(", {} left", about(took.as_secs_f64() / work as f64 * left as f64)),
        };
        format!("{rounds} of {all} rounds, {} samples written{left}", self.samples())
    }
}

/// Rounds a duration up to seconds, minutes or hours, depending on its length.
fn about(seconds: f64) -> HumanDuration {
    let unit = match seconds {
        ..120.0 => 1.0,
        ..7200.0 => 60.0,
        _ => 3600.0,
    };
    HumanDuration::from_secs(((seconds / unit).ceil() * unit) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_goes_by_what_it_took() {
        let progress = Progress::new(100, 400);
        assert_eq!(progress.line(Duration::from_secs(5)), "0 of 100 rounds, 0 samples written");
        progress.add_work(100);
        progress.add_rounds(20);
        progress.add_samples(7);
        let line = progress.line(Duration::from_secs(100));
        assert_eq!(line, "20 of 100 rounds, 7 samples written, 5m left");
    }
}
