//! The evaluation timestamps of a rule group. They are always `k · interval + phase`, regardless of which
//! process evaluates the group or how late it runs.

use xxhash_rust::xxh3::xxh3_64;

use crate::file::RuleGroup;

/// The evaluation timestamps of one rule group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSchedule {
    interval_ms: i64,
    phase_ms: i64,
}

impl GroupSchedule {
    /// Creates the schedule of a group. The phase is a hash of the tenant, namespace and group name, so
    /// groups are spread over the interval and every node computes the same timestamps.
    #[must_use]
    pub fn new(tenant: &str, namespace: &str, group: &RuleGroup, default_interval_ms: i64) -> Self {
        let interval_ms = group.interval_ms.unwrap_or(default_interval_ms).max(1);
        let mut key = Vec::new();
        for part in [tenant, namespace, &group.name] {
            key.extend_from_slice(&(part.len() as u64).to_le_bytes());
            key.extend_from_slice(part.as_bytes());
        }
        // The remainder is less than the interval, so it fits in an `i64`.
        let phase = xxh3_64(&key) % interval_ms.unsigned_abs();
        let phase_ms = if group.align_to_interval { 0 } else { i64::try_from(phase).unwrap_or_default() };
        Self { interval_ms, phase_ms }
    }

    /// Creates the schedule `k · interval + phase` from a known phase, such as one that the rules API
    /// reports.
    #[must_use]
    pub fn with_phase(interval_ms: i64, phase_ms: i64) -> Self {
        let interval_ms = interval_ms.max(1);
        Self { interval_ms, phase_ms: phase_ms.rem_euclid(interval_ms) }
    }

    /// Returns the evaluation interval in milliseconds.
    #[must_use]
    pub fn interval_ms(&self) -> i64 {
        self.interval_ms
    }

    /// Returns the latest evaluation time at or before `time_ms`.
    #[must_use]
    pub fn at_or_before(&self, time_ms: i64) -> i64 {
        time_ms.saturating_sub(time_ms.saturating_sub(self.phase_ms).rem_euclid(self.interval_ms))
    }

    /// Returns the earliest evaluation time at or after `time_ms`.
    #[must_use]
    pub fn at_or_after(&self, time_ms: i64) -> i64 {
        let before = self.at_or_before(time_ms);
        if before == time_ms { before } else { before.saturating_add(self.interval_ms) }
    }

    /// Returns the earliest evaluation time after `time_ms`.
    #[must_use]
    pub fn after(&self, time_ms: i64) -> i64 {
        self.at_or_before(time_ms).saturating_add(self.interval_ms)
    }

    /// Returns the number of evaluations in `(after_ms, until_ms]`.
    #[must_use]
    pub fn count_between(&self, after_ms: i64, until_ms: i64) -> u64 {
        let length = self.at_or_before(until_ms).saturating_sub(self.at_or_before(after_ms));
        u64::try_from(length / self.interval_ms).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(group: &str) -> GroupSchedule {
        GroupSchedule::new("t", "n", &RuleGroup::parse(group).unwrap(), 60_000)
    }

    #[test]
    fn evaluations_are_evenly_spaced() {
        let schedule = schedule("{name: a, interval: 30s}");
        let first = schedule.at_or_before(1_000_000);
        assert!((970_001..=1_000_000).contains(&first), "{first}");
        assert_eq!(schedule.at_or_after(first), first);
        assert_eq!(schedule.at_or_after(first + 1), first + 30_000);
        assert_eq!(schedule.after(first), first + 30_000);
        assert_eq!(schedule.after(first - 1), first);
        assert_eq!(schedule.count_between(first, first + 60_000), 2);
        assert_eq!(schedule.count_between(first + 1, first + 59_999), 1);
        assert!(schedule.at_or_before(-5) <= -5);
        assert_eq!(GroupSchedule::with_phase(30_000, schedule.at_or_after(0)), schedule);
    }

    #[test]
    fn phase_depends_only_on_names() {
        let phase = |group| schedule(group).at_or_before(60_000 * 1000) % 60_000;
        // Pins the hash, because changing it would shift the evaluation times of every group.
        assert_eq!(phase("{name: a}"), 12_589);
        assert_eq!(phase("{name: a}"), phase("{name: a, limit: 5}"));
        assert_ne!(phase("{name: a}"), phase("{name: b}"));
        assert_eq!(phase("{name: a, align_evaluation_time_on_interval: true}"), 0);
    }
}
