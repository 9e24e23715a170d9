//! Makes each heartbeat of a watchdog prove that evaluation, writes and queries work.

use std::sync::Arc;
use std::time::Duration;

use super::ActiveGroup;
use crate::evaluation::{COMPLETED_METRIC, GroupEvaluator};

/// The other alerts of the group wait for the query that verifies a heartbeat.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

impl ActiveGroup {
    /// Withholds the due heartbeats, unless the group is on schedule and a query returns the sample that its last
    /// evaluation wrote. That query needs every shard, unlike a watchdog's own expression.
    pub(super) async fn verify_heartbeats(&mut self, evaluator: &GroupEvaluator, now_ms: i64) {
        if !self.state.has_due_heartbeat(now_ms) {
            return;
        }

        let is_on_schedule = self.schedule.after(self.last_eval_ms) > now_ms;
        let written_ms = self.state.query_time_ms(self.last_eval_ms);
        let is_verified = is_on_schedule && is_readable(evaluator, written_ms).await;
        Arc::make_mut(&mut self.state).withhold_heartbeats(!is_verified);
    }
}

async fn is_readable(evaluator: &GroupEvaluator, written_ms: i64) -> bool {
    let query = evaluator.read_times_in_range(COMPLETED_METRIC, 1, written_ms);
    matches!(tokio::time::timeout(QUERY_TIMEOUT, query).await, Ok(Ok(samples)) if !samples.is_empty())
}
