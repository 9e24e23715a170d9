//! State changes during a restore from a backup.

use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardConfig;
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, rejected};

impl ClusterState {
    pub(super) fn set_restoring(
        &mut self,
        backup: String,
        restoring: bool,
        derives_instances: Option<bool>,
    ) -> CommandReply {
        if let Some(other) = self.restore.backup.as_ref().filter(|current| **current != backup) {
            return rejected(ErrorKind::Conflict, format!("the restore of backup {other} has not finished"));
        }
        if restoring && self.restore.backup.is_none() && !self.restore.epochs.is_empty() {
            return rejected(
                ErrorKind::Conflict,
                "a backup was already restored, and a restore needs an empty cluster",
            );
        }
        if self.restore.backup.is_some() != restoring {
            self.restore.backup = restoring.then_some(backup);
            self.derives_instances = derives_instances.unwrap_or(self.derives_instances);
            self.version += 1;
        }
        CommandReply::Done
    }

    /// Makes the primary the only in-sync replica of a shard that is about to be replaced. This keeps the
    /// durability guarantee, because nothing is written while fewer than `min_insync` replicas are in sync.
    pub(super) fn restore_shard(&mut self, from: NodeId, expected: Epoch, shard: ShardId) -> CommandReply {
        let Some(mut config) = self.shards.get(shard.0 as usize).cloned() else {
            return rejected(ErrorKind::NotFound, format!("shard {shard} not found"));
        };
        if config.primary != Some(from) {
            let message = format!("node {from} is not the primary of shard {shard}");
            return CommandReply::Proposal { accepted: false, config, message };
        }

        let is_retry = config.epoch == Epoch(expected.0 + 1) && config.in_sync == [from];
        if config.epoch == expected {
            let others = config.in_sync.iter().chain(&config.joining).filter(|node| **node != from);
            let joining = others.copied().collect();
            config = self.configure(ShardConfig { in_sync: vec![from], joining, ..config });
        } else if !is_retry {
            let message = format!("the epoch of shard {shard} is {}, not {expected}", config.epoch);
            return CommandReply::Proposal { accepted: false, config, message };
        }

        if self.restore.backup.is_some()
            && self.restore.epochs.insert(shard, config.epoch) != Some(config.epoch)
        {
            self.version += 1;
        }
        CommandReply::Proposal { accepted: true, config, message: String::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_only_one_backup_once() {
        let mut state = ClusterState::default();
        let is_accepted = |state: &mut ClusterState, backup: &str, restoring| {
            state.set_restoring(backup.into(), restoring, None) == CommandReply::Done
        };
        // A restore that replaced no shard can be canceled and started again.
        assert!(is_accepted(&mut state, "a", true) && is_accepted(&mut state, "a", false));
        assert!(is_accepted(&mut state, "b", true));
        state.restore.epochs.insert(ShardId(0), Epoch(2));
        assert!(!is_accepted(&mut state, "a", true) && !is_accepted(&mut state, "a", false));
        assert!(is_accepted(&mut state, "b", true) && is_accepted(&mut state, "b", false));
        assert!(!is_accepted(&mut state, "b", true) && is_accepted(&mut state, "b", false));
        assert_eq!(state.map().restore.backup, None);
    }
}
