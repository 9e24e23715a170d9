//! The status that a group's runner publishes for the HTTP API.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tricord_rules::GroupState;

/// Holds the latest status of a group. Empty if this process has not evaluated the group or has lost its
/// lease.
#[derive(Debug, Default)]
pub(crate) struct Seen(RwLock<Option<Arc<Known>>>);

/// A snapshot of a group after an evaluation.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) state: Arc<GroupState>,
    /// One entry per rule.
    pub(crate) rules: Vec<Ran>,
    /// The statistics of the entire evaluation.
    pub(crate) round: Ran,
}

/// The timing and write result of a rule or group evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Ran {
    /// The start time in milliseconds, or 0 if there has been no evaluation.
    pub(crate) began_ms: i64,
    pub(crate) took: Duration,
    /// The reason if storage rejected some of the results.
    pub(crate) refused: Option<String>,
}

impl Seen {
    pub(crate) fn get(&self) -> Option<Arc<Known>> {
        self.0.read().clone()
    }

    pub(crate) fn set(&self, known: Option<Known>) {
        *self.0.write() = known.map(Arc::new);
    }
}
