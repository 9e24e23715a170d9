//! Records the version in which each shard and node last changed, so that watchers can receive deltas.

use tricord_metadata_client::convert;
use tricord_routing::{NodeInfo, ShardConfig, ShardMap};
use tricord_wire::proto::metadata as pb;

use crate::state::ClusterState;

/// The latest recorded shard map. All watchers of a member share it.
#[derive(Default)]
pub(super) struct MapHistory {
    version: u64,
    /// The version of the last change that a delta cannot express: a removed node, or a change to `settings`.
    oldest_base: u64,
    /// The map without its version, shards and nodes.
    settings: ShardMap,
    shards: Vec<(u64, ShardConfig)>,
    nodes: Vec<(u64, NodeInfo)>,
    /// The delta to `version` that was built last. Most watchers need the same one.
    last_delta: Option<pb::ShardMap>,
}

impl MapHistory {
    /// Records the shard map of `state`.
    pub(super) fn record(&mut self, state: &ClusterState) {
        if state.version == self.version && state.cluster_id == self.settings.cluster_id {
            return;
        }

        let mut settings = ShardMap { version: 0, ..state.map() };
        let shards = std::mem::take(&mut settings.shards);
        let nodes = std::mem::take(&mut settings.nodes);

        let keeps_nodes = self.nodes.iter().all(|(_, node)| state.nodes.contains_key(&node.id));
        if !keeps_nodes || settings != self.settings {
            self.oldest_base = state.version;
        }

        self.version = state.version;
        self.settings = settings;
        self.last_delta = None;
        record_changes(&mut self.shards, shards, state.version);
        record_changes(&mut self.nodes, nodes, state.version);
    }

    /// Returns the delta from `base_version`, which must have been recorded, to the latest map. Returns `None`
    /// if the client needs the whole map.
    pub(super) fn delta_since(&mut self, base_version: u64) -> Option<pb::ShardMap> {
        if base_version < self.oldest_base.max(1) {
            return None;
        }

        if self.last_delta.as_ref().is_none_or(|delta| delta.base_version != base_version) {
            self.last_delta = Some(pb::ShardMap {
                version: self.version,
                base_version,
                cluster_id: self.settings.cluster_id.clone(),
                shards: changed_since(&self.shards, base_version).map(convert::config_to_proto).collect(),
                nodes: changed_since(&self.nodes, base_version).map(convert::node_to_proto).collect(),
                ..Default::default()
            });
        }
        self.last_delta.clone()
    }
}

/// Replaces the recorded items. An item that differs from the previous one at its index gets `version`.
fn record_changes<T: PartialEq>(recorded: &mut Vec<(u64, T)>, items: Vec<T>, version: u64) {
    let mut previous = std::mem::take(recorded).into_iter();
    recorded.extend(items.into_iter().map(|item| match previous.next() {
        Some((changed_in, old)) if old == item => (changed_in, item),
        _ => (version, item),
    }));
}

fn changed_since<T>(recorded: &[(u64, T)], version: u64) -> impl Iterator<Item = &T> {
    recorded.iter().filter(move |(changed_in, _)| *changed_in > version).map(|(_, item)| item)
}
