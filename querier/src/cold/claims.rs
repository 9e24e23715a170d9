//! The claims that permit a process to delete a shard's files from cold storage.
//!
//! A copy of an installation on other machines is identical to an installation that has moved there, except that
//! the original still runs. Each primary therefore checks its shards' claim files periodically, and overwrites the
//! claims of other processes. It deletes files only after its own claim has stayed in place for the deletion delay.
//! While two installations run, neither deletes anything. The protocol needs no conditional write and no wall clock.
//!
//! A former primary also overwrites the claim if it has not yet seen the failover, for example after a stall. Unlike a
//! copy, it then stops, so only a repeated overwrite is reported as a conflict.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;

/// The number of checks that the previous holder must miss, even if this process has a shorter deletion delay.
const MIN_MISSED_CHECKS: u32 = 3;

/// The claims of this process, by the shard's directory in cold storage.
pub(super) struct ShardClaims {
    /// The content of this process's claim files: a random ID, and the check interval in seconds.
    content: Bytes,
    check_interval: Duration,
    delete_delay: Duration,
    /// How much longer each claim must stay in place. Only successful checks count, so an outage does not.
    remaining: HashMap<String, Duration>,
    /// The directories whose claim was overwritten, and has not stayed in place for its full delay since.
    overwritten: HashSet<String>,
}

impl ShardClaims {
    pub(super) fn new(process_id: u64, check_interval: Duration, delete_delay: Duration) -> Self {
        let content = Bytes::from(format!("{process_id:016x} {}\n", check_interval.as_secs()));
        Self { content, check_interval, delete_delay, remaining: HashMap::new(), overwritten: HashSet::new() }
    }

    pub(super) fn content(&self) -> Bytes {
        self.content.clone()
    }

    /// Forgets the claims of all other directories.
    pub(super) fn retain(&mut self, directories: &[String]) {
        self.remaining.retain(|directory, _| directories.contains(directory));
        self.overwritten.retain(|directory| directories.contains(directory));
    }

    /// Records a periodic check that found `stored` in the claim file.
    pub(super) fn check(&mut self, directory: &str, stored: &[u8]) -> ClaimStatus {
        let Some(remaining) = self.remaining.get_mut(directory) else { return ClaimStatus::Unclaimed };
        if self.content == stored {
            *remaining = remaining.saturating_sub(self.check_interval);
            if remaining.is_zero() {
                self.overwritten.remove(directory);
            }
            return ClaimStatus::Held;
        }

        self.remaining.remove(directory);
        let is_first_overwrite = self.overwritten.insert(directory.to_owned());
        if is_first_overwrite { ClaimStatus::Overwritten } else { ClaimStatus::Contested }
    }

    /// Records that this process has replaced `previous` with its own claim.
    pub(super) fn insert(&mut self, directory: &str, previous: &[u8]) {
        let previous = String::from_utf8_lossy(previous);
        let interval_s = previous.split_whitespace().nth(1).and_then(|text| text.parse::<u64>().ok());
        let min_delay = Duration::from_secs(interval_s.unwrap_or(0)).saturating_mul(MIN_MISSED_CHECKS);
        self.remaining.insert(directory.to_owned(), self.delete_delay.max(min_delay));
    }

    /// Returns whether this process may delete from a directory whose claim file has `stored`.
    pub(super) fn may_delete(&self, directory: &str, stored: &[u8]) -> bool {
        self.content == stored && self.remaining.get(directory).is_some_and(Duration::is_zero)
    }
}

/// The result of checking a claim file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimStatus {
    /// This process has not claimed the shard since it became primary.
    Unclaimed,
    Held,
    /// Another process has replaced the claim once. It may be a former primary of this installation.
    Overwritten,
    /// The claim was replaced again before it permitted deletions, so another process still acts as the primary.
    Contested,
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: &str = "shard-00000";

    #[test]
    fn short_delay_does_not_outrun_the_previous_holder() {
        let original = ShardClaims::new(1, Duration::from_secs(60), Duration::from_secs(86_400)).content();
        let mut claims = ShardClaims::new(2, Duration::from_secs(1), Duration::from_secs(2));
        let own = claims.content();
        assert_eq!(claims.check(SHARD, &original), ClaimStatus::Unclaimed);
        claims.insert(SHARD, &original);

        for _ in 0..180 {
            assert!(!claims.may_delete(SHARD, &own));
            assert_eq!(claims.check(SHARD, &own), ClaimStatus::Held);
        }
        assert!(claims.may_delete(SHARD, &own));
        assert!(!claims.may_delete(SHARD, &original));

        assert_eq!(claims.check(SHARD, &original), ClaimStatus::Overwritten);
        claims.insert(SHARD, &original);
        assert!(!claims.may_delete(SHARD, &own));
    }
}
