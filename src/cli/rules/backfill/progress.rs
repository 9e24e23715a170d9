//! Reports the progress of a backfill on stderr.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tricord_model::HumanDuration;
use tricord_runtime::Shutdown;

use crate::cli::stderr;

/// Interval between progress updates on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between progress lines if stderr is not a terminal.
const LOG_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Moves the cursor to the start of the line and erases the line.
const CLEAR_LINE: &str = "\r\x1b[K";

/// Progress counters of a backfill. Each pair holds the completed and the total amount.
#[derive(Debug)]
pub(super) struct BackfillProgress {
    evaluations: (AtomicU64, u64),
    /// Evaluations weighted by their relative cost. The remaining time is estimated from this, because
    /// evaluations of different rules differ greatly in cost.
    work: (AtomicU64, u64),
    samples: AtomicU64,
    started: Instant,
    is_terminal: bool,
}

impl BackfillProgress {
    pub(super) fn new(evaluations: u64, work: u64) -> Self {
        Self {
            evaluations: (AtomicU64::new(0), evaluations),
            work: (AtomicU64::new(0), work),
            samples: AtomicU64::new(0),
            started: Instant::now(),
            is_terminal: std::io::stderr().is_terminal(),
        }
    }

    pub(super) fn add_evaluations(&self, count: usize) {
        self.evaluations.0.fetch_add(count as u64, Ordering::Relaxed);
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
    pub(super) fn print_message(&self, text: &str) {
        let clear = if self.is_terminal { CLEAR_LINE } else { "" };
        stderr::print(&format!("{clear}tricord: {text}\n"));
    }

    /// Runs `work` and periodically prints the progress. Returns `None` if a shutdown interrupts it.
    pub(super) async fn report_during<T>(
        &self,
        shutdown: &Shutdown,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::pin!(work);
        let interval = if self.is_terminal { PROGRESS_INTERVAL } else { LOG_PROGRESS_INTERVAL };
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
        let done = loop {
            tokio::select! {
                done = &mut work => break Some(done),
                () = shutdown.cancelled() => break None,
                _ = ticks.tick() => match self.is_terminal {
                    true => stderr::print(&format!("{CLEAR_LINE}{}", self.status_line(self.started.elapsed()))),
                    false => self.print_message(&self.status_line(self.started.elapsed())),
                },
            }
        };
        if self.is_terminal {
            stderr::print(CLEAR_LINE);
        }
        done
    }

    /// Formats the progress, such as `1200 of 43200 evaluations, 8100 samples written, 3m left`.
    pub(super) fn status_line(&self, elapsed: Duration) -> String {
        let load = |(done, total): &(AtomicU64, u64)| (done.load(Ordering::Relaxed), *total);
        let ((evaluations, total), (work, total_work)) = (load(&self.evaluations), load(&self.work));
        let remaining = total_work.saturating_sub(work);
        let remaining = match work {
            0 => String::new(),
            _ => format!(
                ", {} left",
                round_up_duration(elapsed.as_secs_f64() / work as f64 * remaining as f64)
            ),
        };
        format!("{evaluations} of {total} evaluations, {} samples written{remaining}", self.samples())
    }
}

/// Rounds a duration up to seconds, minutes or hours, depending on its length.
fn round_up_duration(seconds: f64) -> HumanDuration {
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
    fn estimates_remaining_time_from_completed_work() {
        let progress = BackfillProgress::new(100, 400);
        assert_eq!(progress.status_line(Duration::from_secs(5)), "0 of 100 evaluations, 0 samples written");
        progress.add_work(100);
        progress.add_evaluations(20);
        progress.add_samples(7);
        let line = progress.status_line(Duration::from_secs(100));
        assert_eq!(line, "20 of 100 evaluations, 7 samples written, 5m left");
    }
}
