//! The change probe, with which the result cache validates its steps, and a live tail detects late lines.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tricord_model::{Seq, ShardId, Signal};

/// A committed WAL position for each shard.
pub type ShardPositions = BTreeMap<ShardId, Seq>;

/// Requests the changes to one signal of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeProbe {
    /// The signal.
    pub signal: Signal,
    /// The positions of an earlier [`ChangeSummary`] in the same epochs. All data of an unlisted shard counts as
    /// changed.
    pub since: ShardPositions,
}

/// The response to a [`ChangeProbe`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSummary {
    /// Every later query sees the entries up to these positions, whichever replicas serve it.
    pub positions: ShardPositions,
    /// No entry after the probe's positions has changed data before this time.
    pub unchanged_before_ms: i64,
    /// Results that read data before this time must not be cached, because it is expiring, sampled or corrupt.
    pub cacheable_from_ms: i64,
}

impl Default for ChangeSummary {
    /// Returns the summary of no shards.
    fn default() -> Self {
        Self { positions: ShardPositions::new(), unchanged_before_ms: i64::MAX, cacheable_from_ms: i64::MIN }
    }
}

impl ChangeSummary {
    /// Adds the summary of other shards or of another tenant.
    pub fn merge(&mut self, other: Self) {
        for (shard, seq) in other.positions {
            let position = self.positions.entry(shard).or_insert(seq);
            *position = seq.min(*position);
        }
        self.unchanged_before_ms = self.unchanged_before_ms.min(other.unchanged_before_ms);
        self.cacheable_from_ms = self.cacheable_from_ms.max(other.cacheable_from_ms);
    }
}
