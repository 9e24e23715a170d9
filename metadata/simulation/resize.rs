//! Changes of the replica count and `min_insync` under faults, as `tricord cluster set` makes them.

use std::ops::Range;

use rand::Rng;
use tricord_metadata::state::MetadataCommand;
use tricord_model::NodeId;
use tricord_routing::ShardConfig;

use crate::cluster::SimCluster;
use crate::mutation::ProtocolMutation;
use crate::replica::timing;

/// The default seeds of runs that change the values. Higher seeds do too, up to those of `liveness`. Even
/// seeds start with a single node.
pub(crate) const RESIZE_SEEDS: Range<u64> = 1_000_000..1_000_500;
/// The highest replica count that a change requests.
const MAX_REPLICAS: u32 = 4;

/// A requested change that waits for the primaries' confirmations to expire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelayedChange {
    due_ms: u64,
    replicas: u32,
    min_insync: u32,
}

impl SimCluster {
    /// Randomly adds a node or requests other values. Called once per step while faults are injected.
    pub(crate) fn resize_randomly(&mut self) {
        let node_count = self.nodes_with_disk().count() as u32;
        if node_count < MAX_REPLICAS && self.rng.random_bool(0.01) {
            self.join();
        }
        if self.metadata.delayed_change.is_some() || !self.rng.random_bool(0.01) {
            return;
        }

        let replicas = self.rng.random_range(1..=node_count.min(MAX_REPLICAS));
        let min_insync = self.rng.random_range(1..=replicas);
        let must_wait = min_insync < self.metadata.state.min_insync;
        let delay_ms = if must_wait { timing(None).confirm_ms * 5 / 4 } else { 0 };
        self.metadata.delayed_change =
            Some(DelayedChange { due_ms: self.now_ms + delay_ms, replicas, min_insync });
    }

    /// Commits the requested change when it is due.
    pub(crate) fn commit_due_change(&mut self) {
        let now_ms = self.now_ms;
        let Some(change) = self.metadata.delayed_change.take_if(|change| now_ms >= change.due_ms) else {
            return;
        };

        // A failure that the current values tolerate may exceed what lower values tolerate.
        let has_failed_replica = |config: &ShardConfig| {
            let has_failed = |id: &NodeId| {
                self.nodes.get(id).is_none_or(|node| node.disk_lost || node.is_corrupt(config.shard))
            };
            config.in_sync.iter().chain(&config.joining).any(has_failed)
        };
        let DelayedChange { replicas, min_insync, .. } = change;
        if min_insync < self.metadata.state.min_insync
            && self.metadata.state.shards.iter().any(has_failed_replica)
        {
            return;
        }

        let state = &mut self.metadata.state;
        self.stats.lowered_replica_counts += u64::from(replicas < state.replicas);
        state.apply(MetadataCommand::SetReplication { replicas, min_insync });
        if self.mutation == Some(ProtocolMutation::RaiseMinInsyncAtOnce) {
            state.min_insync = min_insync;
        }
        self.follow_min_insync();
    }

    /// Adopts the `min_insync` that the metadata service publishes. The invariants and the limits of fault
    /// injection use it from then on.
    pub(crate) fn follow_min_insync(&mut self) {
        let published = self.metadata.state.min_insync;
        self.stats.raised_min_insyncs += u64::from(published > self.params.min_insync);
        self.stats.lowered_min_insyncs += u64::from(published < self.params.min_insync);
        self.params.min_insync = published;
    }
}
