//! The status that a group's runner publishes for the HTTP API.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tricord_rules::GroupState;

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
