//! The cluster's format level: the highest level that all metadata members and data nodes support. Processes
//! can be upgraded in any order, because a new format is used only after all of them can read it.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::raft::RaftGroup;
use crate::state::{ClusterState, MetadataCommand};

/// Well below the time for which a client waits for one member.
const VERSION_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The display name of a member or data node, and its highest supported format level if it has reported one.
type NodeFormatLevel = (String, Option<u32>);

impl MetadataMember {
    fn reported_format_levels(&self, group: &RaftGroup, state: &ClusterState) -> Vec<NodeFormatLevel> {
        let members = group.members().into_iter();
        let members = members
            .map(|(id, address, _)| (format!("metadata member {id} ({address})"), group.format_level(id)));
        let controller = self.controller.lock();
        let nodes = state
            .data_nodes()
            .map(|node| (format!("data node {} ({})", node.id, node.rpc), controller.format_level(node.id)));
        members.chain(nodes).collect()
    }

    /// Returns a command that raises the format level if all members and data nodes support a higher one.
    pub(super) fn format_level_upgrade(
        &self,
        group: &RaftGroup,
        state: &ClusterState,
    ) -> Option<MetadataCommand> {
        if state.format_level >= FORMAT_LEVEL || !state.is_bootstrapped() {
            return None;
        }
        let min_level = self
            .reported_format_levels(group, state)
            .into_iter()
            .map(|(_, level)| level.unwrap_or(0))
            .min()?;
        (min_level > state.format_level).then_some(MetadataCommand::FormatLevel(min_level))
    }

    /// Returns a user-facing description of each member or data node that prevents the use of the newest
    /// format level.
    pub(super) fn upgrade_blockers(&self, group: &RaftGroup, state: &ClusterState) -> Vec<String> {
        if state.format_level >= FORMAT_LEVEL {
            return Vec::new();
        }
        let describe = |(name, level): NodeFormatLevel| match level {
            Some(FORMAT_LEVEL..) => None,
            Some(_) => Some(format!("{name} runs an older version")),
            None => Some(format!("{name} has not reported its version")),
        };
        self.reported_format_levels(group, state).into_iter().filter_map(describe).collect()
    }

    /// Fails if a running member does not know pushed groups. It would keep them when their tenant is deleted, and so diverge
    /// from the others. A format level would prevent a rollback, and a member that is down must not block heartbeats.
    pub(super) async fn require_pushed_groups(&self, group: &RaftGroup) -> Result<(), Error> {
        let addresses = group.other_members();
        let mut probes = Vec::new();
        for address in &addresses {
            probes.push(timeout(VERSION_PROBE_TIMEOUT, self.send_probe(address, Kind::Who)));
        }

        for (address, response) in addresses.iter().zip(join_all(probes).await) {
            if matches!(response, Ok(Ok(member)) if member.member != 0 && !member.knows_pushed_groups) {
                let message = format!("metadata member {address} runs an older version");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        Ok(())
    }

    /// Fails until the cluster has format level 2. Call this before writing a command that older versions
    /// cannot read.
    pub(super) fn require_level_2(&self, group: &RaftGroup) -> Result<(), Error> {
        self.require_level(group, 2)
    }

    /// Fails until all metadata members and data nodes support format level `level`.
    pub(super) fn require_level(&self, group: &RaftGroup, level: u32) -> Result<(), Error> {
        let state = self.state();
        if state.format_level >= level {
            return Ok(());
        }
        match self.upgrade_blockers(group, &state).as_slice() {
            [] => Err(Error::new(
                ErrorKind::Unavailable,
                "the cluster is about to raise its format level; retry shortly",
            )),
            blockers => Err(Error::new(
                ErrorKind::Conflict,
                format!(
                    "this operation requires all metadata members and data nodes to be upgraded: {}",
                    blockers.join(", ")
                ),
            )),
        }
    }
}
