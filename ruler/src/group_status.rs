//! The status that a group's runner publishes for the HTTP API.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tricord_rules::{GroupState, RuleHealth};

/// Holds the latest status of a group. Empty if this process has not evaluated the group or has lost its
/// lease.
#[derive(Debug, Default)]
pub(crate) struct GroupStatusCell(RwLock<Option<Arc<GroupStatus>>>);

/// A snapshot of a group after an evaluation.
#[derive(Clone, Debug)]
pub(crate) struct GroupStatus {
    pub(crate) state: Arc<GroupState>,
    /// One entry per rule.
    pub(crate) rule_stats: Vec<EvaluationStats>,
    /// The statistics of the entire evaluation.
    pub(crate) group_stats: EvaluationStats,
    /// One entry per scheduled rule.
    pub(crate) scheduled_rules: Vec<ScheduledRuleStatus>,
}

/// The status of a scheduled rule after its last attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduledRuleStatus {
    pub(crate) health: RuleHealth,
    pub(crate) stats: EvaluationStats,
    /// The start of the next period.
    pub(crate) progress_ms: Option<i64>,
    /// The periods that this runner skipped most recently.
    pub(crate) last_skipped_ms: Option<Range<i64>>,
    /// The warnings of the last completed period.
    pub(crate) warnings: Vec<String>,
}

/// The timing and write result of a rule or group evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EvaluationStats {
    /// The start time in milliseconds, or 0 if there has been no evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// The reason if storage rejected some of the results.
    pub(crate) write_rejection: Option<String>,
}

impl GroupStatusCell {
    pub(crate) fn get(&self) -> Option<Arc<GroupStatus>> {
        self.0.read().clone()
    }

    pub(crate) fn set(&self, status: Option<GroupStatus>) {
        *self.0.write() = status.map(Arc::new);
    }
}
