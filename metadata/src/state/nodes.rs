//! Node registration, liveness, draining and removal.

use tricord_model::NodeId;
use tricord_routing::NodeInfo;
use tricord_wire::ErrorKind;

use super::{Node, Reply, State, refused};

impl State {
    pub(super) fn register(&mut self, token: String, mut info: NodeInfo) -> Reply {
        if info.id.0 >= self.next_node {
            return refused(
                ErrorKind::Invalid,
                format!("node id {} was never given out by this cluster", info.id),
            );
        }
        if info.id.0 == 0 {
            // A known token means that the node is retrying a registration whose response was lost.
            let same = self.nodes.values().find(|node| node.token == token);
            info.id = same.map_or(NodeId(self.next_node), |node| node.info.id);
        }
        let known = self.nodes.get(&info.id);
        // A node that was recovered from a lost group has no token yet, so any token is accepted.
        if known.is_some_and(|node| node.token != token && !node.token.is_empty()) {
            let text = format!(
                "node {} has another token: do two processes use copies of one data directory?",
                info.id
            );
            return refused(ErrorKind::Conflict, text);
        }
        info.alive = true;
        info.draining = known.is_some_and(|node| node.info.draining);
        let id = info.id;
        self.next_node = self.next_node.max(id.0 + 1);
        let node = Node { token, info };
        if known != Some(&node) {
            self.nodes.insert(id, node);
            self.version += 1;
        }
        Reply::Node(id)
    }

    pub(super) fn liveness(&mut self, changes: &[(NodeId, bool)]) -> Reply {
        for (id, alive) in changes {
            if let Some(node) = self.nodes.get_mut(id).filter(|node| node.info.alive != *alive) {
                node.info.alive = *alive;
                self.version += 1;
            }
        }
        Reply::Done
    }

    pub(super) fn drain(&mut self, id: NodeId, undo: bool) -> Reply {
        let Some(node) = self.nodes.get_mut(&id) else {
            return refused(ErrorKind::NotFound, format!("there is no node {id}"));
        };
        if node.info.draining == undo {
            node.info.draining = !undo;
            self.version += 1;
        }
        Reply::Done
    }

    pub(super) fn forget(&mut self, nodes: &[NodeId]) -> Reply {
        for id in nodes {
            if !self.is_alive(*id) && self.copies_on(*id) == 0 && self.nodes.remove(id).is_some() {
                self.version += 1;
            }
        }
        Reply::Done
    }
}
