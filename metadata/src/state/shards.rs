//! Changes of a shard's configuration and target nodes, which its primary proposes or the leader plans.

use std::collections::BTreeSet;

use tricord_model::{Epoch, NodeId};
use tricord_routing::ShardConfig;
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, PlacementChange, rejected};

impl ClusterState {
    pub(super) fn propose(&mut self, from: NodeId, expected: Epoch, proposed: ShardConfig) -> CommandReply {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return rejected(ErrorKind::NotFound, format!("shard {} not found", proposed.shard));
        };

        // Accept a retry of a proposal that was applied but whose response was lost.
        let matches_current = ShardConfig { epoch: current.epoch, ..proposed.clone() } == *current;
        if matches_current && current.epoch == Epoch(expected.0 + 1) {
            return CommandReply::Proposal {
                accepted: true,
                config: current.clone(),
                message: String::new(),
            };
        }

        let verdict = if current.primary == Some(from) {
            self.validate_config(expected, &proposed, true)
        } else {
            Err(format!("node {from} is not the primary of shard {}", proposed.shard))
        };
        match verdict {
            Ok(()) => {
                let config = self.configure(proposed);
                CommandReply::Proposal { accepted: true, config, message: String::new() }
            }
            Err(message) => CommandReply::Proposal { accepted: false, config: current.clone(), message },
        }
    }

    pub(super) fn apply_change(&mut self, change: &PlacementChange) -> bool {
        match change {
            PlacementChange::SetTargetNodes { shard, from, to } => {
                match self.target_nodes.get_mut(shard.0 as usize) {
                    Some(targets) if targets == from && all_distinct(to.iter()) => {
                        targets.clone_from(to);
                        true
                    }
                    _ => false,
                }
            }
            PlacementChange::Configure { expected, config } => {
                let is_valid = self.validate_config(*expected, config, false).is_ok();
                if is_valid {
                    self.configure(config.clone());
                }
                is_valid
            }
        }
    }

    pub(super) fn configure(&mut self, proposed: ShardConfig) -> ShardConfig {
        self.version += 1;
        let config = &mut self.shards[proposed.shard.0 as usize];
        *config = ShardConfig { epoch: Epoch(config.epoch.0 + 1), ..proposed };
        config.clone()
    }

    /// Validates a proposed configuration. Only a primary may promote a joiner, because only it knows that
    /// the joiner has caught up.
    fn validate_config(
        &self,
        expected: Epoch,
        proposed: &ShardConfig,
        by_primary: bool,
    ) -> Result<(), String> {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return Err(format!("shard {} not found", proposed.shard));
        };
        if current.epoch != expected {
            return Err(format!(
                "the epoch of shard {} is {}, not {expected}",
                proposed.shard, current.epoch
            ));
        }

        // While a shard is being restored, it has fewer than `min_insync` in-sync replicas. That is allowed
        // as long as the set does not shrink further.
        let min_replicas = match current.in_sync.len() {
            0 => self.min_insync as usize,
            count => count.min(self.min_insync as usize),
        };
        if proposed.in_sync.len() < min_replicas {
            return Err(format!(
                "{} in-sync replicas would be fewer than min_insync {}",
                proposed.in_sync.len(),
                self.min_insync
            ));
        }

        if !proposed.primary.is_some_and(|primary| proposed.in_sync.contains(&primary)) {
            return Err("the primary is not in the in-sync set".to_owned());
        }
        if !all_distinct(proposed.in_sync.iter().chain(&proposed.joining)) {
            return Err("a node is listed twice".to_owned());
        }
        if let Some(unknown) =
            proposed.in_sync.iter().chain(&proposed.joining).find(|node| !self.nodes.contains_key(node))
        {
            return Err(format!("node {unknown} not found"));
        }

        let first_placement = current.primary.is_none();
        let has_complete_replica = |node: &NodeId| {
            current.in_sync.contains(node)
                || first_placement
                || (by_primary && current.joining.contains(node))
        };
        if let Some(node) = proposed.in_sync.iter().find(|node| !has_complete_replica(node)) {
            return Err(format!("node {node} has no complete replica"));
        }
        if by_primary && let Some(node) = proposed.joining.iter().find(|node| !current.has_replica(**node)) {
            return Err(format!("node {node} has no replica to catch up"));
        }
        Ok(())
    }
}

fn all_distinct<'a>(nodes: impl Iterator<Item = &'a NodeId> + Clone) -> bool {
    nodes.clone().collect::<BTreeSet<_>>().len() == nodes.count()
}
