//! Keeps Tricord's own outages from firing or resolving alerts.
//!
//! The data of an outage may be missing, because nothing was scraped, or may still be in the queues of senders.
//! A query cannot distinguish that from a failed target. No alert therefore starts during an outage. None ends,
//! and none is sent for the first time, until a grace period after the outage has passed.

use super::GroupState;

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

    /// Returns the latest outage that affects the evaluation at `eval_ms`, including by its grace period. The
    /// result is shifted by the query offset, so that it can be compared with evaluation times.
    pub(super) fn outage_at(&self, eval_ms: i64) -> Option<Outage> {
        let time_ms = self.query_time_ms(eval_ms);
        let offset_ms = eval_ms.saturating_sub(time_ms);
        let outage = self
            .outages
            .iter()
            .rfind(|outage| outage.start_ms < time_ms && time_ms <= outage.grace_end_ms())?;

        Some(Outage {
            start_ms: outage.start_ms.saturating_add(offset_ms),
            end_ms: outage.end_ms.saturating_add(offset_ms),
        })
    }
}
