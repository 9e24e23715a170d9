//! How far the past is written, told on stderr.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tricord_model::HumanDuration;
use tricord_runtime::Shutdown;

use crate::cli::stderr;

/// How often it is told, on a terminal and in a log.
const EVERY: Duration = Duration::from_millis(500);
const SELDOM: Duration = Duration::from_secs(10);
/// Back to the begin of the line, which is emptied.
const CLEAR: &str = "\r\x1b[K";

/// What is done so far, and of how much.
#[derive(Debug)]
pub(super) struct Progress {
    rounds: (AtomicU64, u64),
    /// The time that is left goes by it: rounds of some rules take much longer than those of others.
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

    /// Says something beside the progress.
    pub(super) fn say(&self, text: &str) {
        let clear = if self.has_terminal { CLEAR } else { "" };
        stderr::print(&format!("{clear}tricord: {text}\n"));
    }

    /// Runs work, and tells how far it is in the meantime; answers nothing when it is to stop before its end.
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

    /// `1200 of 43200 rounds, 8100 samples written, 3m left`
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

/// Seconds in the unit that people would take.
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
