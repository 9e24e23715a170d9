//! The format levels that the processes of the cluster report, and the refusal of those whose release is too old.

use std::time::{Duration, Instant};

use tricord_routing::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL, check_peer_level};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::{LIVENESS_TIMEOUT_MS, MetadataMember};
use crate::finalization_timer::ClusterVersions;
use crate::raft::RaftGroup;
use crate::state::ClusterState;

/// Stands for the level of a process that is known only to predate the previous release.
pub(super) const UNSUPPORTED_FORMAT_LEVEL: u32 = 0;

/// The display name of each process, and its highest supported format level if that is known.
pub(super) struct ReportedLevels(Vec<(String, Option<u32>)>);

impl ReportedLevels {
    pub(super) fn versions(&self) -> ClusterVersions {
        let mut levels = self.0.iter().map(|(_, level)| *level);
        if levels.clone().flatten().any(|level| level < FORMAT_LEVEL) {
            ClusterVersions::Mixed
        } else if levels.any(|level| level.is_none()) {
            ClusterVersions::Unknown
        } else {
            ClusterVersions::Upgraded
        }
    }

    /// Omits the processes whose level is unknown.
    pub(super) fn without_unknown(mut self) -> Self {
        self.0.retain(|(_, level)| level.is_some());
        self
    }

    /// Describes each process that prevents the finalization of an upgrade.
    pub(super) fn upgrade_blockers(&self) -> Vec<String> {
        let describe = |(name, level): &(String, Option<u32>)| match level {
            Some(FORMAT_LEVEL..) => None,
            Some(_) => Some(format!("{name} runs an older version")),
            None => Some(format!("{name} has not reported its version")),
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Describes each process whose release is too old for a cluster at `cluster_level`.
    pub(super) fn refusals(&self, cluster_level: u32) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |(name, level)| check_peer_level(name, (*level)?, cluster_level).err())
    }
}

impl MetadataMember {
    /// Refuses a caller whose highest supported format level is too low for the cluster.
    pub(super) fn check_peer(&self, name: &str, level: u32) -> Result<(), Error> {
        check_peer_level(name, level, self.state().format_level)
            .map_err(|message| Error::new(ErrorKind::Invalid, message))
    }

    /// Returns the time within which a running member or data node reports its level.
    pub(super) fn report_timeout(&self) -> Duration {
        Duration::from_millis(self.config.node_lease.as_millis().max(LIVENESS_TIMEOUT_MS))
    }

    /// Returns the levels of the processes that seem to be running.
    pub(super) fn current_format_levels(&self, group: &RaftGroup, state: &ClusterState) -> ReportedLevels {
        let since = Instant::now().checked_sub(self.report_timeout()).unwrap_or(self.started);
        self.format_levels_since(group, state, since)
    }

    /// Returns the levels that members and data nodes have reported at or after `since`, and those of the live ingesters and
    /// proxies.
    pub(super) fn format_levels_since(
        &self,
        group: &RaftGroup,
        state: &ClusterState,
        since: Instant,
    ) -> ReportedLevels {
        let members = group.members().into_iter();
        let members = members.map(|(id, address, _)| {
            (format!("metadata member {id} ({address})"), group.format_level(id, since))
        });

        let controller = self.controller.lock();
        let nodes = state.data_nodes().map(|node| {
            (format!("data node {} ({})", node.id, node.rpc), controller.format_level(node.id, since))
        });
        let others = controller.processes.format_levels().map(|(name, level)| (name, Some(level)));
        ReportedLevels(members.chain(nodes).chain(others).collect())
    }
}

/// Returns the highest format level that a registering node supports. Release 0.3.0 and older ones send only their version.
pub(super) fn registered_format_level(request: &pb::RegisterRequest) -> u32 {
    let version = request.address.as_ref().map_or("", |address| address.version.as_str());
    match request.format_level {
        0 if version.starts_with("0.1.") || version.starts_with("0.2.") => UNSUPPORTED_FORMAT_LEVEL,
        0 => PREVIOUS_FORMAT_LEVEL,
        level => level,
    }
}
