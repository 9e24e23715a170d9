//! The progress counters of a backfill.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::progress::round_up_duration;

/// Progress counters of a backfill. Each pair holds the completed and the total amount.
#[derive(Debug)]
pub(super) struct BackfillProgress {
    evaluations: (AtomicU64, u64),
    /// Evaluations weighted by their relative cost. The remaining time is estimated from this, because
    /// evaluations of different rules differ greatly in cost.
    work: (AtomicU64, u64),
    samples: AtomicU64,
}

impl BackfillProgress {
    pub(super) fn new(evaluations: u64, work: u64) -> Self {
        Self {
            evaluations: (AtomicU64::new(0), evaluations),
            work: (AtomicU64::new(0), work),
            samples: AtomicU64::new(0),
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
