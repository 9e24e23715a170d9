//! Decides how far the deletion of old data may advance.
//!
//! A cutoff may advance as fast as running time passes. A shorter retention, a new rule, a clock that jumps ahead
//! and a restored backup all require a larger step, which is pending until a grace period has passed.
//!
//! The cutoff of a size limit follows the disk usage instead of the clock. It may take any step, but only after the
//! same limit has been set for a whole grace period.

use std::collections::BTreeMap;
use std::fmt;

use tricord_model::downsampling::DownsamplingRule;
use tricord_model::time_units::DAY_MS;
use tricord_model::{LogRetention, RetentionClass, RetentionPolicy, Signal, SizeCutoff};

/// The largest step that needs no grace period. It covers restarts and the clock skew between primaries.
const MAX_STEP_MS: i64 = 10 * 60_000;
/// The longest pause of expiry that is attributed to a downtime or an upgrade, and therefore raises no alert.
const MAX_ORDINARY_PAUSE_MS: i64 = 3 * DAY_MS;

/// The age in milliseconds at which each target removes data, or `i64::MAX` if it never does.
pub type ExpiryAges = BTreeMap<ExpiryTarget, i64>;

/// A setting that removes old data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExpiryTarget {
    /// Has the age 0, so its cutoff is the current time without the jumps that are still pending.
    Clock,
    /// The sampling of stored traces.
    TraceSampling,
    /// A retention class, by name.
    Class(String),
    /// A log retention rule, identified by all of its fields.
    LogRule(String),
    /// A downsampling rule, identified by all of its fields.
    DownsamplingRule(String),
    /// A size limit, identified by its value. It applies to all retention classes, but not to archives.
    Size(String),
}

impl ExpiryTarget {
    /// Returns the ages of the clock and of a policy's classes and rules.
    #[must_use]
    pub fn ages(policy: &RetentionPolicy) -> ExpiryAges {
        let mut ages = ExpiryAges::from([(Self::Clock, 0)]);
        for class in policy.classes() {
            ages.insert(Self::Class(class.name.clone()), class.max_age_ms());
        }
        for rule in policy.log_rules() {
            ages.insert(Self::from_log_rule(rule), rule.period.as_millis().cast_signed());
        }
        for rule in policy.downsampling().rules() {
            ages.insert(Self::from_downsampling_rule(rule), rule.after.as_millis().cast_signed());
        }
        ages
    }

    pub(crate) fn from_log_rule(rule: &LogRetention) -> Self {
        let LogRetention { tenant, selector, period } = rule;
        let tenant = tenant.as_deref().unwrap_or("*");
        Self::LogRule(format!("{selector} tenant={tenant} period={period}"))
    }

    pub(crate) fn from_downsampling_rule(rule: &DownsamplingRule) -> Self {
        let DownsamplingRule { tenant, selector, after, interval } = rule;
        let tenant = tenant.as_deref().unwrap_or("*");
        Self::DownsamplingRule(format!("{selector} tenant={tenant} after={after} interval={interval}"))
    }

    /// Returns the target of a cutoff's size limit.
    #[must_use]
    pub fn from_size_cutoff(cutoff: &SizeCutoff) -> Self {
        Self::Size(cutoff.limit.to_string())
    }

    /// Returns whether the target is a log retention rule or a downsampling rule.
    #[must_use]
    pub fn is_rule(&self) -> bool {
        matches!(self, Self::LogRule(_) | Self::DownsamplingRule(_))
    }
}

impl fmt::Display for ExpiryTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clock => out.write_str("clock"),
            Self::TraceSampling => out.write_str("traces_full_retention"),
            Self::Class(name) => write!(out, "retention of class {name}"),
            Self::LogRule(rule) => write!(out, "retention_logs {rule}"),
            Self::DownsamplingRule(rule) => write!(out, "downsampling {rule}"),
            Self::Size(limit) => write!(out, "retention_size {limit}"),
        }
    }
}

/// The state of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cutoff {
    /// The target's age. A shorter age replaces it only when no step is pending.
    pub(super) age_ms: i64,
    /// Data before this time may be removed.
    pub(super) before_ms: i64,
    pub(super) pending: Option<PendingCutoff>,
}

/// A later cutoff that waits for the grace period. A further step waits for another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingCutoff {
    pub(super) before_ms: i64,
    /// The running time since the step was detected.
    pub(super) waited_ms: i64,
}

impl Cutoff {
    fn new(age_ms: i64, now_ms: i64) -> Self {
        Self { age_ms, before_ms: now_ms.saturating_sub(age_ms), pending: None }
    }

    /// Moves the cutoff as far toward `wanted` as `elapsed_ms` of running time permit.
    fn advance(self, wanted: Self, elapsed_ms: i64, grace_ms: i64) -> Self {
        let mut before_ms = self.before_ms.saturating_add(elapsed_ms);
        let mut pending = self.pending.map(|pending| PendingCutoff {
            before_ms: pending.before_ms.saturating_add(elapsed_ms).min(wanted.before_ms),
            waited_ms: pending.waited_ms.saturating_add(elapsed_ms),
        });
        if let Some(due) = pending.take_if(|pending| pending.waited_ms >= grace_ms) {
            before_ms = due.before_ms;
        }

        if grace_ms == 0 || wanted.before_ms <= before_ms.saturating_add(MAX_STEP_MS) {
            return wanted;
        }

        let pending = pending.unwrap_or(PendingCutoff { before_ms: wanted.before_ms, waited_ms: 0 });
        Self { age_ms: self.age_ms.max(wanted.age_ms), before_ms, pending: Some(pending) }
    }
}

/// The cutoffs of a shard. The default permits no deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryDecision {
    pub(super) cutoffs: BTreeMap<ExpiryTarget, Cutoff>,
    /// The digest of the trace rules to which the cutoff of sampling applies, or empty if it is unknown.
    pub(super) sampling_rules: String,
}

impl ExpiryDecision {
    /// Creates a decision that applies `ages` at `now_ms` without a grace period.
    #[must_use]
    pub fn new(ages: &ExpiryAges, now_ms: i64) -> Self {
        let cutoffs = ages.iter().map(|(target, age_ms)| (target.clone(), Cutoff::new(*age_ms, now_ms)));
        Self { cutoffs: cutoffs.collect(), sampling_rules: String::new() }
    }

    /// Returns the decision that follows this one after `elapsed_ms` on a monotonic clock.
    #[must_use]
    pub fn advance(&self, ages: &ExpiryAges, now_ms: i64, elapsed_ms: i64, grace_ms: i64) -> Self {
        let mut next = Self::new(ages, now_ms);
        for (target, cutoff) in &mut next.cutoffs {
            let previous =
                self.cutoffs.get(target).copied().unwrap_or(Cutoff { before_ms: i64::MIN, ..*cutoff });
            *cutoff = previous.advance(*cutoff, elapsed_ms, grace_ms);
        }
        next
    }

    /// Adds the cutoff of a size limit, which follows that in `previous` after `elapsed_ms` on a monotonic clock.
    /// It never moves back, because a replica may have deleted the data.
    pub fn add_size_cutoff(&mut self, previous: &Self, wanted: &SizeCutoff, elapsed_ms: i64, grace_ms: i64) {
        let target = ExpiryTarget::from_size_cutoff(wanted);
        let waited_ms = match previous.cutoffs.get(&target) {
            Some(cutoff) => cutoff.pending.map(|pending| pending.waited_ms.saturating_add(elapsed_ms)),
            None => Some(0),
        };
        let pending = waited_ms
            .filter(|waited_ms| *waited_ms < grace_ms)
            .map(|waited_ms| PendingCutoff { before_ms: wanted.before_ms, waited_ms });

        let permitted_ms = if pending.is_some() { i64::MIN } else { wanted.before_ms };
        let before_ms = previous.before_ms(&target).max(permitted_ms);
        self.cutoffs.insert(target, Cutoff { age_ms: 0, before_ms, pending });
    }

    /// Records the digest of the trace rules, if they are loaded. After an edit, sampling pauses for the grace period.
    pub fn set_sampling_rules(&mut self, previous: &Self, digest: Option<&str>, grace_ms: i64) {
        let Some(cutoff) = self.cutoffs.get_mut(&ExpiryTarget::TraceSampling) else { return };
        digest.unwrap_or(&previous.sampling_rules).clone_into(&mut self.sampling_rules);

        if grace_ms > 0 && !previous.permits_sampling_rules(&self.sampling_rules) {
            let before_ms = cutoff.pending.map_or(cutoff.before_ms, |pending| pending.before_ms);
            cutoff.pending = Some(PendingCutoff { before_ms, waited_ms: 0 });
            cutoff.before_ms = i64::MIN;
        }
    }

    /// Returns whether the cutoff of sampling applies to the trace rules with this digest.
    #[must_use]
    pub fn permits_sampling_rules(&self, digest: &str) -> bool {
        self.sampling_rules.is_empty() || self.sampling_rules == digest
    }

    /// Ends the grace period of new rules, but not that of a clock jump.
    pub fn confirm_rules(&mut self) {
        let now_ms = self.before_ms(&ExpiryTarget::Clock);
        for (_, cutoff) in self.cutoffs.iter_mut().filter(|(target, _)| target.is_rule()) {
            *cutoff = Cutoff::new(cutoff.age_ms, now_ms);
        }
    }

    /// Returns whether `next` only advances the cutoffs by a small step, so that its entry is not urgent.
    #[must_use]
    pub fn is_close_to(&self, next: &Self) -> bool {
        let is_close = |(old, new): (&Cutoff, &Cutoff)| {
            old.pending.is_some() == new.pending.is_some()
                && old.before_ms.abs_diff(new.before_ms) <= MAX_STEP_MS.unsigned_abs()
        };
        self.sampling_rules == next.sampling_rules
            && self.cutoffs.keys().eq(next.cutoffs.keys())
            && self.cutoffs.values().zip(next.cutoffs.values()).all(is_close)
    }

    /// Returns the time before which a target may remove data.
    #[must_use]
    pub fn before_ms(&self, target: &ExpiryTarget) -> i64 {
        self.cutoffs.get(target).map_or(i64::MIN, |cutoff| cutoff.before_ms)
    }

    /// Returns the time before which the data of a retention class may be deleted.
    pub(crate) fn class_before_ms(&self, class: &str) -> i64 {
        // Archives have no cutoff, so a size limit does not apply to them.
        let cutoff = self.cutoffs.get(&ExpiryTarget::Class(class.to_owned()));
        cutoff.map_or(i64::MIN, |cutoff| cutoff.before_ms.max(self.size_before_ms()))
    }

    /// Returns the time before which the size limit may delete data.
    pub(crate) fn size_before_ms(&self) -> i64 {
        let size = self.cutoffs.iter().find(|(target, _)| matches!(target, ExpiryTarget::Size(_)));
        size.map_or(i64::MIN, |(_, cutoff)| cutoff.before_ms)
    }

    /// Returns the time before which retention or any tenant's rule may remove data of a class and signal.
    pub(crate) fn latest_cutoff_ms(&self, class: &str, signal: Signal) -> i64 {
        let applicable = self.cutoffs.iter().filter(|(target, _)| match target {
            ExpiryTarget::Class(name) => name == class,
            ExpiryTarget::LogRule(_) => signal == Signal::Logs,
            ExpiryTarget::DownsamplingRule(_) => signal == Signal::Metrics,
            ExpiryTarget::Size(_) => true,
            ExpiryTarget::Clock | ExpiryTarget::TraceSampling => false,
        });
        applicable.map(|(_, cutoff)| cutoff.before_ms).max().unwrap_or(i64::MIN)
    }

    /// Returns the time before which the pending removal of data suggests a mistake. `wanted` is the decision that
    /// would apply without a grace period.
    #[must_use]
    pub fn alert_before_ms(&self, target: &ExpiryTarget, wanted: &Self) -> i64 {
        let wanted_ms = wanted.before_ms(target);
        if matches!(target, ExpiryTarget::Size(_)) || self.age_ms(target) != wanted.age_ms(target) {
            return wanted_ms;
        }

        let overdue_ms = wanted_ms.saturating_sub(MAX_ORDINARY_PAUSE_MS);
        if !self.is_in_first_grace_period(target) {
            return overdue_ms;
        }

        // The default class always exists, so it is new only if the shard had no cutoffs, as after an upgrade.
        let default_class = ExpiryTarget::Class(RetentionClass::DEFAULT.to_owned());
        if !self.is_in_first_grace_period(&default_class) {
            return wanted_ms;
        }

        match target {
            ExpiryTarget::Class(_) => overdue_ms.saturating_sub(self.waited_ms(target).unwrap_or(0)),
            // Rules retain some old data, so such data does not show that a rule has changed.
            _ => i64::MIN,
        }
    }

    /// Returns whether a target has a pending step and cannot remove anything yet. Its cutoff then started at
    /// `i64::MIN`, and has only advanced with time.
    fn is_in_first_grace_period(&self, target: &ExpiryTarget) -> bool {
        self.waited_ms(target).is_some() && self.before_ms(target) < i64::MIN / 2
    }

    /// Returns the stored age of a target.
    #[must_use]
    pub fn age_ms(&self, target: &ExpiryTarget) -> Option<i64> {
        self.cutoffs.get(target).map(|cutoff| cutoff.age_ms)
    }

    /// Returns how much of a target's grace period has passed, or `None` if no step is pending.
    #[must_use]
    pub fn waited_ms(&self, target: &ExpiryTarget) -> Option<i64> {
        self.cutoffs.get(target)?.pending.map(|pending| pending.waited_ms)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::ByteSize;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Starts at hour 1,000 with an age of 400 hours and a grace period of 24 hours. A step has the running
    /// time, the clock, the age and the expected cutoff, all in hours.
    #[track_caller]
    fn check(steps: &[[i64; 4]]) {
        let mut cutoff = Cutoff::new(400 * HOUR_MS, 1_000 * HOUR_MS);
        for step in steps {
            let [elapsed_ms, now_ms, age_ms, expected_ms] = step.map(|hours| hours * HOUR_MS);
            cutoff = cutoff.advance(Cutoff::new(age_ms, now_ms), elapsed_ms, 24 * HOUR_MS);
            assert_eq!(cutoff.before_ms, expected_ms, "{step:?}");
        }
    }

    #[test]
    fn ordinary_expiry_and_longer_retention_need_no_grace() {
        check(&[[1, 1_001, 400, 601], [0, 1_001, 500, 501]]);
    }

    #[test]
    fn shorter_retention_and_clock_jumps_wait_for_running_time() {
        check(&[[0, 1_000, 30, 600], [23, 1_023, 30, 623], [1, 1_024, 30, 994]]);
        check(&[[0, 9_000, 400, 600], [23, 9_023, 400, 623], [1, 9_024, 400, 8_624]]);
    }

    #[test]
    fn every_step_gets_a_full_grace_period() {
        check(&[[0, 1_000, 30, 600], [23, 1_023, 400, 623], [1, 1_024, 30, 624], [1, 1_025, 30, 625]]);
        check(&[[0, 1_000, 300, 600], [23, 1_023, 30, 623], [1, 1_024, 30, 724], [24, 1_048, 30, 1_018]]);
    }

    #[test]
    fn expiry_keeps_up_with_eight_hours_of_running_time_per_day() {
        let mut cutoff = Cutoff { before_ms: i64::MIN, ..Cutoff::new(0, 0) };
        for day in 0..100 {
            let start_ms = day * DAY_MS;
            cutoff = cutoff.advance(Cutoff::new(0, start_ms), 0, DAY_MS);
            cutoff = cutoff.advance(Cutoff::new(0, start_ms + 8 * HOUR_MS), 8 * HOUR_MS, DAY_MS);
            assert!(day < 2 || cutoff.before_ms >= start_ms - 4 * DAY_MS, "day {day}: {cutoff:?}");
        }
    }

    #[test]
    fn size_limit_waits_only_after_its_value_changes() {
        let mut decision = ExpiryDecision::default();

        // The running time, the limit, the wanted cutoff and the expected cutoff. The grace period is 24.
        for step in [
            [0, 1_000, 5, i64::MIN],
            [23, 1_000, 6, i64::MIN],
            [1, 1_000, 7, 7],
            [0, 1_000, 500, 500],
            [0, 1_000, i64::MIN, 500],
            [99, 10, 900, i64::MIN],
            [23, 10, 900, i64::MIN],
            [1, 1_000, 501, i64::MIN],
            [24, 1_000, 502, 502],
        ] {
            let [elapsed_ms, limit, before_ms, expected_ms] = step;
            let wanted = SizeCutoff { limit: ByteSize::new(limit.unsigned_abs()), before_ms };

            let previous = std::mem::take(&mut decision);
            decision.add_size_cutoff(&previous, &wanted, elapsed_ms, 24);
            assert_eq!(decision.size_before_ms(), expected_ms, "{step:?}");
        }
    }

    #[test]
    fn upgrades_and_short_downtimes_raise_no_alert() {
        let class = ExpiryTarget::Class(RetentionClass::DEFAULT.to_owned());
        let rule = ExpiryTarget::LogRule("rule".to_owned());
        let ages = ExpiryAges::from([(class.clone(), 30 * DAY_MS), (rule.clone(), 10 * DAY_MS)]);
        let now_ms = 100 * DAY_MS;
        let alert_cutoffs = |previous: ExpiryDecision| {
            let next = previous.advance(&ages, now_ms, 0, DAY_MS);
            [&class, &rule].map(|target| next.alert_before_ms(target, &ExpiryDecision::new(&ages, now_ms)))
        };

        assert_eq!(alert_cutoffs(ExpiryDecision::default()), [67 * DAY_MS, i64::MIN], "upgrade");

        let yesterday = ExpiryDecision::new(&ages, now_ms - DAY_MS);
        assert_eq!(alert_cutoffs(yesterday), [67 * DAY_MS, 87 * DAY_MS], "downtime");

        let longer = ExpiryDecision::new(&ExpiryAges::from([(class.clone(), 31 * DAY_MS)]), now_ms);
        assert_eq!(alert_cutoffs(longer), [70 * DAY_MS, 90 * DAY_MS], "changed settings");
    }

    #[test]
    fn confirming_a_rule_does_not_confirm_a_clock_jump() {
        let rule = ExpiryTarget::LogRule("rule".to_owned());
        let mut ages = ExpiryAges::from([(ExpiryTarget::Clock, 0)]);
        let first = ExpiryDecision::new(&ages, 10 * HOUR_MS);

        ages.insert(rule.clone(), HOUR_MS);
        let mut next = first.advance(&ages, 99 * HOUR_MS, 0, HOUR_MS);
        assert_eq!(next.before_ms(&rule), i64::MIN);

        next.confirm_rules();
        assert_eq!(next.before_ms(&rule), 9 * HOUR_MS);
    }
}
