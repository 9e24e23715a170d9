//! Detects the interruptions of a group's schedule: outages and jumps of the wall clock.

use std::sync::Arc;

use tricord_rules::Outage;

use super::{ActiveGroup, EarlyProgress};
use crate::evaluation::GroupEvaluator;

/// A shorter interruption, such as a failover, leaves no gap in the data that alerts would notice.
const MIN_OUTAGE_MS: i64 = 30_000;
/// If the last evaluation is at most this far in the future, the group waits for the clock.
const MAX_CLOCK_SKEW_MS: i64 = 5_000;

impl ActiveGroup {
    /// Returns the current time. If the wall clock has jumped, the group continues from that time.
    pub(super) fn read_clock(&mut self, evaluator: &GroupEvaluator) -> i64 {
        let jump_ms = self.clock.take_jump_ms();
        let now_ms = self.clock.checked_ms();
        let evaluated_ms = self.last_eval_ms.max(self.stored_until_ms);

        if evaluated_ms - now_ms > MAX_CLOCK_SKEW_MS {
            let ahead_ms = evaluated_ms - now_ms;
            tracing::warn!(group = %evaluator.key, ahead_ms, "the clock was set back; evaluating rules from the current time");
            self.rewind(self.schedule.at_or_before(now_ms));
        } else if jump_ms > MIN_OUTAGE_MS {
            tracing::warn!(group = %evaluator.key, jump_ms, "the clock jumped forward; evaluating rules from the current time");
            Arc::make_mut(&mut self.state).add_outage(Outage { start_ms: evaluated_ms, end_ms: now_ms });
            self.available_ms = now_ms;

            // If the new time is wrong, results for the skipped time would later displace the real ones.
            self.skip_until(evaluator, now_ms, now_ms);
        }
        now_ms
    }

    fn rewind(&mut self, to_ms: i64) {
        if self.last_eval_ms > to_ms {
            Arc::make_mut(&mut self.state).rewind(self.last_eval_ms, to_ms);
            self.assignments.rewind(self.last_eval_ms, to_ms);
            self.last_eval_ms = to_ms;
        }

        self.stored_until_ms = self.stored_until_ms.min(to_ms);
        self.available_ms = to_ms;
        self.progress.clear();
        self.early = EarlyProgress::default();
    }

    /// Records an outage if the next evaluation is overdue because no ruler ran or data was unavailable.
    pub(super) fn detect_outage(&mut self, evaluator: &GroupEvaluator, now_ms: i64) {
        let evaluated_ms = self.last_eval_ms.max(self.stored_until_ms);
        if let Some(outage) = self.find_outage(evaluator, evaluated_ms, now_ms) {
            Arc::make_mut(&mut self.state).add_outage(outage);
        }
    }

    /// Returns the outage since `evaluated_ms`, if the evaluation after that is overdue.
    pub(super) fn find_outage(
        &self,
        evaluator: &GroupEvaluator,
        evaluated_ms: i64,
        now_ms: i64,
    ) -> Option<Outage> {
        let expected_ms = self.schedule.after(evaluated_ms).max(self.available_ms);
        let min_outage_ms = MIN_OUTAGE_MS.min(evaluator.context.queries.lookback_ms());

        let is_overdue = now_ms.saturating_sub(expected_ms) > min_outage_ms;
        is_overdue.then_some(Outage { start_ms: evaluated_ms, end_ms: now_ms })
    }
}
