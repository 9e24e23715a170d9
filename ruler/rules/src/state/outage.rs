//! Keeps Tricord's own outages from firing or resolving alerts.
//!
//! The data of an outage may be missing, because nothing was scraped, or may still be in the queues of senders.
//! A query cannot distinguish that from a failed target. No alert therefore starts during an outage. None ends,
//! and none is sent for the first time, during a grace period after the outage.
//!
//! A real alert must not wait for longer than that. The last evaluation before the grace period ends therefore
//! sends new alerts, and a group whose interval exceeds the grace period starts them even during the outage.

use super::{Alert, GroupState};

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
}

impl OutageEffect {
    /// Returns whether `alert` stays active even if its series is absent.
    pub(super) fn should_keep(&self, alert: &Alert) -> bool {
        let would_be_sent = self.is_last_evaluation && self.is_unconfirmed(alert);
        alert.active_since_ms <= self.outage.end_ms && !would_be_sent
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

    /// Returns the effect of the latest outage that covers the evaluation at `eval_ms`, including by its grace
    /// period.
    pub(super) fn outage_at(&self, eval_ms: i64) -> Option<OutageEffect> {
        let time_ms = self.query_time_ms(eval_ms);
        let offset_ms = eval_ms.saturating_sub(time_ms);
        let outage = self
            .outages
            .iter()
            .rfind(|outage| outage.start_ms < time_ms && time_ms <= outage.grace_end_ms())?;

        Some(OutageEffect {
            outage: Outage {
                start_ms: outage.start_ms.saturating_add(offset_ms),
                end_ms: outage.end_ms.saturating_add(offset_ms),
            },
            blocks_new_alerts: outage.contains(time_ms) && self.interval_ms() <= MAX_GRACE_MS,
            is_last_evaluation: time_ms.saturating_add(self.interval_ms()) > outage.grace_end_ms(),
        })
    }
}
