//! Demotions that an operator requests.

use tricord_model::NodeId;
use tricord_routing::{Demotion, ShardConfig};
use tricord_wire::{Error, ErrorKind};

use super::{MetadataMember, log_command};
use crate::state::MetadataCommand;

impl MetadataMember {
    /// Demotes a node until an operator readmits it, or ends any demotion if `undo` is set.
    pub(super) async fn demote_manually(&self, node: NodeId, undo: bool) -> Result<(), Error> {
        let group = self.require_leader()?;

        let state = self.state();
        if !state.nodes.contains_key(&node) {
            return Err(Error::new(ErrorKind::NotFound, format!("node {node} not found")));
        }

        let needs_node = |config: &&ShardConfig| {
            let others =
                config.in_sync.iter().filter(|other| **other != node && state.is_in_service(**other));
            config.in_sync.contains(&node) && others.count() < state.min_insync as usize
        };
        if let Some(config) = state.shards.iter().find(needs_node).filter(|_| !undo) {
            let message = format!(
                "without node {node}, shard {} would have fewer than min_insync {} replicas in service; see \
                 `tricord cluster status`",
                config.shard, state.min_insync
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }

        let detail =
            format!("an operator requested it; run `tricord cluster demote {node} --undo` to readmit it");
        let demotion = (!undo).then(|| Demotion { reason: Demotion::MANUAL.to_owned(), detail });
        let command = MetadataCommand::Demote(vec![(node, demotion)]);
        log_command(&command, &state);

        group.write(command).await?;
        self.wake.notify_one();
        Ok(())
    }
}
