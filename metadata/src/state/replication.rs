//! Changes of the replica count and of `min_insync`.
//!
//! `min_insync` is a guarantee about all acknowledged writes, so a higher value is published only when it
//! holds. Every in-sync replica has every acknowledged write, and from then on no in-sync set may shrink below
//! the new value. The guarantee therefore does not depend on when the primaries receive the shard map.

use tricord_routing::ShardConfig;

use super::{ClusterState, CommandReply};

impl ClusterState {
    pub(super) fn set_replication(&mut self, replicas: u32, min_insync: u32) -> CommandReply {
        self.replicas = replicas;
        self.pending_min_insync = (min_insync > self.min_insync).then_some(min_insync);
        self.min_insync = self.min_insync.min(min_insync);
        self.version += 1;
        CommandReply::Done
    }

    /// Applies a pending `min_insync` if every shard has all of its replicas. Waiting only for `min_insync`
    /// replicas would let a single failure stop the writes while the last replica is still catching up.
    pub(super) fn raise_min_insync_if_replicated(&mut self) {
        let Some(pending) = self.pending_min_insync else { return };

        let is_replicated = |config: &ShardConfig| {
            config.in_sync.iter().filter(|node| self.is_alive(**node)).count() >= self.replicas as usize
        };
        if self.shards.iter().all(is_replicated) {
            self.min_insync = pending;
            self.pending_min_insync = None;
            self.version += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::placement::tests::{cluster, converge, ready_input, set_alive};
    use crate::state::MetadataCommand;

    #[test]
    fn min_insync_rises_only_when_all_replicas_are_in_sync() {
        let mut state = cluster(8, 1, 1, &[""; 3]);
        converge(&mut state, &ready_input());

        set_alive(&mut state, 3, false);
        state.apply(MetadataCommand::SetReplication { replicas: 3, min_insync: 2 });
        converge(&mut state, &ready_input());
        assert_eq!((state.map().min_insync, state.pending_min_insync), (1, Some(2)));

        set_alive(&mut state, 3, true);
        converge(&mut state, &ready_input());
        assert_eq!((state.map().min_insync, state.pending_min_insync), (2, None));
        assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
    }

    #[test]
    fn lowering_keeps_live_replicas_and_balances_them() {
        let mut state = cluster(8, 3, 2, &[""; 3]);
        converge(&mut state, &ready_input());

        set_alive(&mut state, 3, false);
        state.apply(MetadataCommand::SetReplication { replicas: 1, min_insync: 1 });
        assert_eq!(state.min_insync, 1);

        converge(&mut state, &ready_input());
        let counts: Vec<u32> = state.nodes.keys().map(|node| state.replica_count(*node)).collect();
        assert_eq!(counts, [4, 4, 0]);
    }
}
