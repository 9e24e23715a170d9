//! Node registration, liveness, demotion, draining and removal.

use tricord_model::NodeId;
use tricord_routing::{Demotion, NodeInfo};
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, RegisteredNode, rejected};

impl ClusterState {
    pub(super) fn register(&mut self, token: String, mut info: NodeInfo) -> CommandReply {
        if info.id.0 >= self.next_node {
            return rejected(
                ErrorKind::Invalid,
                format!("node ID {} was not issued by this cluster", info.id),
            );
        }

        if info.id.0 == 0 {
            // A known token means that the node is retrying a registration whose response was lost.
            let registered_node = self.nodes.values().find(|node| node.token == token);
            info.id = registered_node.map_or(NodeId(self.next_node), |node| node.info.id);
        }

        let existing = self.nodes.get(&info.id);
        // A node that was recovered from a lost group has no token yet, so any token is accepted.
        if existing.is_some_and(|node| node.token != token && !node.token.is_empty()) {
            let message = format!(
                "node {} is registered with a different token; check whether two processes use copies \
                 of the same data directory",
                info.id
            );
            return rejected(ErrorKind::Conflict, message);
        }

        info.alive = true;
        info.draining = existing.is_some_and(|node| node.info.draining);
        info.demotion = existing.and_then(|node| node.info.demotion.clone());
        let id = info.id;
        self.next_node = self.next_node.max(id.0 + 1);

        let node = RegisteredNode { token, info };
        if existing != Some(&node) {
            self.nodes.insert(id, node);
            self.version += 1;
        }
        CommandReply::Node(id)
    }

    pub(super) fn set_liveness(&mut self, changes: &[(NodeId, bool)]) -> CommandReply {
        for (id, alive) in changes {
            if let Some(node) = self.nodes.get_mut(id).filter(|node| node.info.alive != *alive) {
                node.info.alive = *alive;
                self.version += 1;
            }
        }
        CommandReply::Done
    }

    pub(super) fn set_demotions(&mut self, changes: Vec<(NodeId, Option<Demotion>)>) -> CommandReply {
        for (id, demotion) in changes {
            if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.info.demotion != demotion) {
                node.info.demotion = demotion;
                self.version += 1;
            }
        }
        CommandReply::Done
    }

    pub(super) fn set_draining(&mut self, id: NodeId, undo: bool) -> CommandReply {
        let Some(node) = self.nodes.get_mut(&id) else {
            return rejected(ErrorKind::NotFound, format!("node {id} not found"));
        };
        if node.info.draining == undo {
            node.info.draining = !undo;
            self.version += 1;
        }
        CommandReply::Done
    }

    /// Returns the other data nodes that have registered with the RPC address of `id`.
    pub(crate) fn nodes_at_address_of(&self, id: NodeId) -> impl Iterator<Item = &NodeInfo> {
        let address = self.nodes.get(&id).map(|node| &node.info.rpc).filter(|rpc| !rpc.is_empty());
        self.data_nodes().filter(move |other| other.id != id && Some(&other.rpc) == address)
    }

    /// Returns whether a placed shard has fewer live in-sync replicas than the live data nodes could give it.
    pub(crate) fn lacks_replicas(&self) -> bool {
        let usable_nodes = self.data_nodes().filter(|node| node.alive && !node.draining).count();
        let expected = usable_nodes.min(self.replicas as usize);

        let mut placed = self.shards.iter().filter(|config| config.primary.is_some());
        placed.any(|config| config.in_sync.iter().filter(|id| self.is_alive(**id)).count() < expected)
    }

    pub(super) fn remove_nodes(&mut self, nodes: &[NodeId]) -> CommandReply {
        let occupied = self.occupied_nodes();
        for id in nodes {
            if !self.is_alive(*id) && !occupied.contains(id) && self.nodes.remove(id).is_some() {
                self.version += 1;
            }
        }
        CommandReply::Done
    }
}
