//! Decides when an upgrade is finalized automatically.
//!
//! The timer counts the time for which the completely upgraded cluster has been running. It uses the leader's monotonic clock, so
//! neither downtime nor a jump of the wall clock brings the finalization closer. A checkpoint in the configuration store carries
//! the count over restarts and leader changes.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// The collection of the checkpoint. Release 0.3.0 knows its namespace, and therefore leaves it out of backups too.
pub(crate) const CHECKPOINT_COLLECTION: &str = "restore-checkpoints/upgrade";
pub(crate) const CHECKPOINT_KEY: &str = "running-time";

/// The interval between checkpoints is the total time divided by this value, up to [`MAX_CHECKPOINT_INTERVAL`].
const MIN_CHECKPOINTS: u32 = 10;
const MAX_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// An older checkpoint is ignored, because the previous release may have run the cluster since.
const CHECKPOINT_TTL_MS: u64 = 3_600_000;
/// A longer time between two observations is not counted, because the leader did not see the cluster run.
const MAX_OBSERVATION_GAP: Duration = Duration::from_secs(10);

/// The releases that the processes of a cluster run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterVersions {
    /// A process runs an older release. The count starts over.
    Mixed,
    /// The release of a process is unknown, for example because it is down. The count pauses.
    Unknown,
    /// All processes run this release.
    Upgraded,
}

/// The stored state of the timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    elapsed_ms: u64,
    /// Unix time in milliseconds.
    written_at_ms: i64,
}

/// The leader's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerAction {
    Wait,
    /// Store [`FinalizationTimer::checkpoint`].
    Checkpoint,
    Finalize,
}

/// The running time of the completely upgraded cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinalizationTimer {
    /// Zero disables the timer.
    finalize_after: Duration,
    elapsed: Duration,
    /// The time of the last observation, if the cluster was completely upgraded then.
    upgraded_at: Option<Instant>,
    checkpointed_at: Instant,
}

impl FinalizationTimer {
    /// Continues the count of `stored`, unless that is outdated. `now_ms` is the wall clock.
    pub(crate) fn resume(
        finalize_after: Duration,
        stored: Option<Checkpoint>,
        now: Instant,
        now_ms: i64,
    ) -> Self {
        let recent = stored.filter(|stored| now_ms.abs_diff(stored.written_at_ms) <= CHECKPOINT_TTL_MS);
        let elapsed = Duration::from_millis(recent.map_or(0, |stored| stored.elapsed_ms));
        Self { finalize_after, elapsed, upgraded_at: None, checkpointed_at: now }
    }

    /// Records an observation of the cluster, whose current checkpoint is `stored`.
    pub(crate) fn advance(
        &mut self,
        versions: ClusterVersions,
        stored: Option<Checkpoint>,
        now: Instant,
    ) -> TimerAction {
        let previous = self.upgraded_at.take();
        if versions == ClusterVersions::Mixed || self.finalize_after.is_zero() {
            self.elapsed = Duration::ZERO;
        } else if versions == ClusterVersions::Upgraded {
            let gap = previous.map(|previous| now.duration_since(previous));
            self.elapsed += gap.filter(|gap| *gap <= MAX_OBSERVATION_GAP).unwrap_or_default();
            self.upgraded_at = Some(now);
            if self.elapsed >= self.finalize_after {
                return TimerAction::Finalize;
            }
        }

        // The next leader must not resume a count that has started over. A paused count is stored too, so that it stays recent.
        let has_started_over =
            stored.is_some_and(|stored| Duration::from_millis(stored.elapsed_ms) > self.elapsed);
        let interval = (self.finalize_after / MIN_CHECKPOINTS).min(MAX_CHECKPOINT_INTERVAL);
        let is_due = !self.elapsed.is_zero() && now.duration_since(self.checkpointed_at) >= interval;
        if has_started_over || is_due {
            self.checkpointed_at = now;
            return TimerAction::Checkpoint;
        }
        TimerAction::Wait
    }

    /// Returns the state to store. `now_ms` is the wall clock.
    pub(crate) fn checkpoint(&self, now_ms: i64) -> Checkpoint {
        Checkpoint { elapsed_ms: self.elapsed.as_millis() as u64, written_at_ms: now_ms }
    }

    /// Returns the running time until the finalization, or `None` if the timer is disabled.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        (!self.finalize_after.is_zero()).then(|| self.finalize_after.saturating_sub(self.elapsed))
    }
}

#[cfg(test)]
mod tests {
    use tricord_metadata_client::namespaces::Namespace;

    use super::ClusterVersions::{Mixed, Unknown, Upgraded};
    use super::*;

    const DAY_S: u64 = 86_400;

    /// A leader that observes the cluster every second.
    struct Fixture {
        timer: FinalizationTimer,
        stored: Option<Checkpoint>,
        checkpoints: usize,
        now: Instant,
        now_ms: i64,
    }

    impl Fixture {
        fn new(finalize_after_s: u64) -> Self {
            let now = Instant::now();
            let timer = FinalizationTimer::resume(Duration::from_secs(finalize_after_s), None, now, 0);
            Self { timer, stored: None, checkpoints: 0, now, now_ms: 0 }
        }

        /// Makes one observation per second, and returns whether the timer has expired.
        fn run(&mut self, versions: ClusterVersions, seconds: u64) -> bool {
            for _ in 0..seconds {
                self.skip(1);
                match self.timer.advance(versions, self.stored, self.now) {
                    TimerAction::Wait => {}
                    TimerAction::Checkpoint => {
                        self.stored = Some(self.timer.checkpoint(self.now_ms));
                        self.checkpoints += 1;
                    }
                    TimerAction::Finalize => return true,
                }
            }
            false
        }

        fn skip(&mut self, seconds: u64) {
            self.now += Duration::from_secs(seconds);
            self.now_ms += seconds as i64 * 1_000;
        }

        fn restart_after(&mut self, seconds: u64) {
            self.skip(seconds);
            self.timer =
                FinalizationTimer::resume(self.timer.finalize_after, self.stored, self.now, self.now_ms);
        }

        fn remaining_s(&self) -> u64 {
            self.timer.remaining().unwrap().as_secs()
        }
    }

    #[test]
    fn expires_after_the_running_time_with_a_checkpoint_every_ten_minutes() {
        let mut fixture = Fixture::new(3 * DAY_S);
        assert!(!fixture.run(Upgraded, 3 * DAY_S));
        assert_eq!(fixture.checkpoints, 3 * 24 * 6);
        assert!(fixture.run(Upgraded, 1));
    }

    #[test]
    fn pauses_while_a_version_is_unknown_or_the_leader_is_frozen() {
        let mut fixture = Fixture::new(100);
        fixture.run(Upgraded, 41);
        assert!(!fixture.run(Unknown, 2 * DAY_S));
        fixture.restart_after(1);
        assert_eq!(fixture.remaining_s(), 60);

        fixture.run(Upgraded, 1);
        fixture.skip(1_000);
        assert!(!fixture.run(Upgraded, 1));
        assert_eq!(fixture.remaining_s(), 60);
    }

    #[test]
    fn restart_resumes_a_recent_checkpoint_and_ignores_the_downtime() {
        let mut fixture = Fixture::new(100);
        fixture.run(Upgraded, 45);
        fixture.restart_after(30 * 60);
        assert_eq!(fixture.remaining_s(), 61);

        fixture.restart_after(60 * 60);
        assert_eq!(fixture.remaining_s(), 100);
    }

    #[test]
    fn older_process_restarts_the_count_for_the_next_leader_too() {
        let mut fixture = Fixture::new(100);
        fixture.run(Upgraded, 95);
        fixture.run(Mixed, 1);
        fixture.restart_after(1);
        assert_eq!(fixture.remaining_s(), 100);

        let checkpoints = fixture.checkpoints;
        assert!(!fixture.run(Mixed, 1_000));
        assert_eq!(fixture.checkpoints, checkpoints);
    }

    #[test]
    fn zero_disables_the_timer() {
        let mut fixture = Fixture::new(0);
        assert!(!fixture.run(Upgraded, 1_000));
        assert_eq!((fixture.timer.remaining(), fixture.checkpoints), (None, 0));
    }

    #[test]
    fn checkpoint_belongs_to_no_tenant_and_no_backup() {
        let (namespace, _) = Namespace::parse_collection(CHECKPOINT_COLLECTION).unwrap();
        assert!(namespace.is_cluster_wide && namespace.backup_prefixes.is_some_and(<[_]>::is_empty));
    }
}
