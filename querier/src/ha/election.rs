//! The election of one target group, which divides sample time among its replicas. It reads no clock.
//!
//! A failover takes effect after the newest sample time granted to the old owner, so the samples of two
//! replicas never interleave. A standby with newer samples must wait, so it still has them after a failover.

use serde::{Deserialize, Serialize};

/// Maximum number of ownership changes to keep. Samples from before the oldest change have no owner.
const MAX_CHANGES: usize = 16;

/// Makes `replica` the owner of the samples after `after_ms`, up to the next change. The field order defines
/// the sort order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct OwnerChange {
    pub(super) after_ms: i64,
    /// The coordinator's clock at the change. Of two changes with the same `after_ms`, the earlier one wins.
    pub(super) elected_ms: i64,
    pub(super) replica: String,
}

/// The part of an election that is saved and that ingesters cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Grants {
    /// Strictly ascending by `after_ms`. Empty before the first claim.
    pub(super) changes: Vec<OwnerChange>,
    /// The newest sample time granted. Ownership up to this time is final. Undefined without `changes`.
    pub(super) newest_ms: i64,
}

/// The result of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClaimOutcome {
    /// The replica is the first owner.
    Elected,
    /// The ownership of the claimed samples is final, and the owner is unchanged.
    Decided,
    /// The replica is a standby with samples that the owner has not reached.
    Wait,
    /// The replica has replaced `previous` as the owner of the samples after `after_ms`.
    FailedOver { previous: String, after_ms: i64 },
}

/// A standby's wait for the owner to reach a sample time.
#[derive(Clone, Copy, Debug)]
struct StandbyWait {
    since_ms: i64,
    sample_ms: i64,
}

/// A period in which the owner is more than the timeout behind the clock, and a standby is ahead of it.
#[derive(Clone, Copy, Debug)]
struct OwnerLag {
    since_ms: i64,
    last_seen_ms: i64,
}

/// The grants of a target group, and the timers that trigger a failover.
#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    grants: Grants,
    wait: Option<StandbyWait>,
    lag: Option<OwnerLag>,
}

impl Election {
    pub(super) fn grants(&self) -> &Grants {
        &self.grants
    }

    /// Returns the replica that owns new samples.
    pub(super) fn owner(&self) -> Option<&str> {
        self.grants.changes.last().map(|change| change.replica.as_str())
    }

    /// Merges a copy of the grants by union and maximum, so the order of merges does not matter.
    pub(super) fn merge(&mut self, other: Grants) {
        if other.changes.is_empty() {
            return;
        }
        if self.grants.changes.is_empty() || other.newest_ms > self.grants.newest_ms {
            // Another coordinator has granted samples in the meantime, so the timers are out of date.
            (self.grants.newest_ms, self.wait, self.lag) = (other.newest_ms, None, None);
        }
        self.add_changes(other.changes);
    }

    fn add_changes(&mut self, added: impl IntoIterator<Item = OwnerChange>) {
        let changes = &mut self.grants.changes;
        changes.extend(added);
        changes.sort_unstable();
        changes.dedup_by_key(|change| change.after_ms);
        let excess = changes.len().saturating_sub(MAX_CHANGES);
        changes.drain(..excess);
    }

    /// Decides the claim of `replica` for its samples up to `max_time_ms`.
    pub(super) fn claim(
        &mut self,
        replica: &str,
        max_time_ms: i64,
        now_ms: i64,
        timeout_ms: i64,
    ) -> ClaimOutcome {
        // Without a limit, one sample in the far future would discard the standby's samples until that time.
        let granted_ms = max_time_ms.min(now_ms.saturating_add(timeout_ms));
        let change = |after_ms| [OwnerChange { after_ms, elected_ms: now_ms, replica: replica.to_owned() }];
        let Some(owner) = self.owner().map(str::to_owned) else {
            self.add_changes(change(i64::MIN));
            self.grants.newest_ms = granted_ms.max(i64::MIN + 1);
            return ClaimOutcome::Elected;
        };

        let is_lagging = |time_ms: i64| now_ms.saturating_sub(time_ms) > timeout_ms;
        if owner == replica {
            let newest_ms = self.grants.newest_ms.max(granted_ms);
            self.grants.newest_ms = newest_ms;
            self.wait = self.wait.filter(|wait| wait.sample_ms > newest_ms);
            self.lag = self.lag.filter(|_| is_lagging(newest_ms));
            return ClaimOutcome::Decided;
        }

        let newest_ms = self.grants.newest_ms;
        if max_time_ms <= newest_ms {
            return ClaimOutcome::Decided;
        }
        if granted_ms <= newest_ms {
            return ClaimOutcome::Wait;
        }

        let wait = *self.wait.get_or_insert(StandbyWait { since_ms: now_ms, sample_ms: granted_ms });
        // A slow owner ends each wait in time, because a waiting standby cannot send its newer samples.
        let ongoing_lag = self.lag.filter(|lag| !is_lagging(lag.last_seen_ms));
        let lag_since_ms = ongoing_lag.map_or(now_ms, |lag| lag.since_ms);
        self.lag = is_lagging(newest_ms).then_some(OwnerLag { since_ms: lag_since_ms, last_seen_ms: now_ms });
        if now_ms.saturating_sub(wait.since_ms.min(lag_since_ms)) < timeout_ms {
            return ClaimOutcome::Wait;
        }

        self.add_changes(change(newest_ms));
        (self.grants.newest_ms, self.wait, self.lag) = (granted_ms, None, None);
        ClaimOutcome::FailedOver { previous: owner, after_ms: newest_ms }
    }
}

#[cfg(test)]
mod tests;
