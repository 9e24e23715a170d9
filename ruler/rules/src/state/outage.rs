//! Keeps Tricord's own outages from firing or resolving alerts.
//!
//! The data of an outage may be missing, because nothing was scraped, or may still be in the queues of senders.
//! A query cannot distinguish that from a failed target. An alert therefore starts during an outage only if a gap
//! cannot satisfy its condition. No earlier alert ends, and none is sent for the first time, during a grace period after
//! the outage.
//!
//! A real alert must not wait for longer than that. The last evaluation before the grace period ends therefore
//! sends new alerts, and a group whose interval exceeds the grace period starts them even during the outage.

use super::{Alert, GroupState};
use crate::data_gap::needs_samples;

/// The grace period is as long as the outage, up to this limit, which is two default scrape intervals.
const MAX_GRACE_MS: i64 = 2 * 60_000;

/// A period in which a group could not be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The start in Unix milliseconds, exclusive.
    pub start_ms: i64,
    /// The end in Unix milliseconds, inclusive.
    pub end_ms: i64,
}

impl Outage {
    /// Returns whether `time_ms` is within the outage, excluding its grace period.
    #[must_use]
    pub fn contains(&self, time_ms: i64) -> bool {
        self.start_ms < time_ms && time_ms <= self.end_ms
    }

    /// Returns whether `time_ms` is within the outage or its grace period.
    #[must_use]
    pub fn affects(&self, time_ms: i64) -> bool {
        self.start_ms < time_ms && time_ms <= self.grace_end_ms()
    }

    fn grace_end_ms(&self) -> i64 {
        let length_ms = self.end_ms.saturating_sub(self.start_ms);
        self.end_ms.saturating_add(length_ms.min(MAX_GRACE_MS))
    }
}

/// The effect of an outage on one evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) struct OutageEffect {
    /// The outage, shifted by the query offset so that it can be compared with evaluation times.
    outage: Outage,
    /// Whether the evaluation starts no alerts.
    pub(super) blocks_new_alerts: bool,
    /// Whether the next evaluation is after the grace period.
    is_last_evaluation: bool,
    /// Whether only existing samples can make the rule's condition true.
    needs_samples: bool,
    /// The alerts that were active at this time precede the outage. Setting the clock back moves their start into it.
    earlier_until_ms: i64,
}

impl OutageEffect {
    /// Returns whether `alert` stays active even if its series is absent.
    pub(super) fn should_keep(&self, alert: &Alert) -> bool {
        let would_be_sent = self.is_last_evaluation && self.is_unconfirmed(alert);
        let latest_start_ms = if self.needs_samples { self.earlier_until_ms } else { self.outage.end_ms };
        alert.active_since_ms <= latest_start_ms && !would_be_sent
    }

    /// Returns whether `alert` may have fired only because of the gap.
    pub(super) fn may_have_caused(&self, alert: &Alert) -> bool {
        !self.needs_samples && self.is_unconfirmed(alert)
    }

    /// Returns whether the first notification of `alert` waits for a later evaluation.
    pub(super) fn should_delay(&self, alert: &Alert) -> bool {
        !self.is_last_evaluation && self.is_unconfirmed(alert)
    }

    fn is_unconfirmed(&self, alert: &Alert) -> bool {
        alert.last_sent_ms.is_none() && alert.fired_ms > Some(self.outage.start_ms)
    }
}

impl GroupState {
    /// Adds an outage, or replaces the one with the same start. Add outages in time order.
    pub fn add_outage(&mut self, outage: Outage) {
        let evaluated_ms = self.rules.iter().filter_map(|rule| rule.last_eval_ms).min();
        let queried_ms = self.query_time_ms(evaluated_ms.unwrap_or(0));

        self.outages.retain(|other| other.start_ms != outage.start_ms && other.grace_end_ms() >= queried_ms);
        self.outages.push(outage);
    }

    /// Returns the recent outages, oldest first.
    #[must_use]
    pub fn outages(&self) -> &[Outage] {
        &self.outages
    }

    /// Returns whether a gap in the data can make the condition of an alerting rule true.
    #[must_use]
    pub fn is_sensitive_to_gaps(&self, rule_index: usize) -> bool {
        !self.group.rules.get(..=rule_index).is_some_and(needs_samples)
    }

    /// Like [`Self::outage_at`], but takes the condition of a rule into account.
    pub(super) fn outage_for_rule(&self, rule_index: usize, eval_ms: i64) -> Option<OutageEffect> {
        let effect = self.outage_at(eval_ms)?;
        let needs_samples = !self.is_sensitive_to_gaps(rule_index);
        let blocks_new_alerts = effect.blocks_new_alerts && !needs_samples;
        Some(OutageEffect { blocks_new_alerts, needs_samples, ..effect })
    }

    /// Returns the effect of the latest outage that covers the evaluation at `eval_ms`, including by its grace
    /// period.
    pub(super) fn outage_at(&self, eval_ms: i64) -> Option<OutageEffect> {
        let time_ms = self.query_time_ms(eval_ms);
        let offset_ms = eval_ms.saturating_sub(time_ms);
        let outage = self.outages.iter().rfind(|outage| outage.affects(time_ms))?;

        Some(OutageEffect {
            outage: Outage {
                start_ms: outage.start_ms.saturating_add(offset_ms),
                end_ms: outage.end_ms.saturating_add(offset_ms),
            },
            blocks_new_alerts: outage.contains(time_ms) && self.interval_ms() <= MAX_GRACE_MS,
            is_last_evaluation: time_ms.saturating_add(self.interval_ms()) > outage.grace_end_ms(),
            needs_samples: false,
            earlier_until_ms: outage.start_ms.saturating_add(offset_ms).max(self.rewound_to_ms),
        })
    }
}
