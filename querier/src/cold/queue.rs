//! The state of the cold tier's schedule that is not in the store: requested rewrites and retry times.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use tricord_model::ShardId;
use tricord_runtime::Backoff;

/// The range of delays before a failed day is tried again.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// One day of one shard. Days sort by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ShardDay {
    pub(super) day_ms: i64,
    pub(super) shard: ShardId,
}

#[derive(Default)]
pub(super) struct DayQueue {
    /// The cold days in which the last cleanup found data to remove.
    rewrites: BTreeSet<ShardDay>,
    retries: HashMap<ShardDay, (Instant, Backoff)>,
}

impl DayQueue {
    pub(super) fn set_rewrites(&mut self, days: Vec<ShardDay>) {
        self.rewrites = days.into_iter().collect();
    }

    /// Returns the days of `shards` that must be rewritten.
    pub(super) fn rewrites(&self, shards: &[ShardId]) -> Vec<ShardDay> {
        self.rewrites.iter().filter(|day| shards.contains(&day.shard)).copied().collect()
    }

    pub(super) fn is_rewrite(&self, day: ShardDay) -> bool {
        self.rewrites.contains(&day)
    }

    /// Returns whether the backoff of a day has passed.
    pub(super) fn is_ready(&self, day: ShardDay, now: Instant) -> bool {
        self.retries.get(&day).is_none_or(|(retry_at, _)| *retry_at <= now)
    }

    pub(super) fn remove_rewrite(&mut self, day: ShardDay) {
        self.rewrites.remove(&day);
    }

    /// Records the outcome of a step.
    pub(super) fn record_attempt(&mut self, day: ShardDay, is_success: bool, now: Instant) {
        // Forget the days that are no longer tried, because they have expired or their shard has moved.
        self.retries.retain(|_, (retry_at, _)| *retry_at + MAX_BACKOFF > now);
        if is_success {
            self.retries.remove(&day);
            return;
        }
        let (retry_at, backoff) =
            self.retries.entry(day).or_insert((now, Backoff::new(MIN_BACKOFF, MAX_BACKOFF)));
        *retry_at = now + backoff.next_delay();
    }
}
