//! Checks for common mistakes when machines are added to a cluster: loopback addresses and copied disks.

use std::net::SocketAddr;

use tricord_routing::{NodeInfo, NodeRole, PREVIOUS_FORMAT_LEVEL};
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::identify::PeerIdentity;
use crate::state::ClusterState;

impl MetadataMember {
    /// Validates the address of a registering node.
    pub(super) fn check_registration(&self, info: &NodeInfo) -> Result<(), Error> {
        let state = self.state();
        let Some(registered) = state.nodes.get(&info.id).map(|node| &node.info) else {
            return if info.rpc.is_empty() { Ok(()) } else { check_reachable(&state, &info.rpc, info.role) };
        };

        // The error is retryable, because a node that has moved after a crash is alive until its lease expires.
        if registered.rpc != info.rpc && registered.alive && self.controller.lock().has_reported(info.id) {
            let message = format!(
                "node {} is still running at {}; a new node must start with an empty data directory, not a copy",
                info.id, registered.rpc
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        Ok(())
    }

    /// Fails if this member has a new address and one of the configured addresses responds as the same member.
    pub(super) async fn check_not_a_copy(&self) -> Result<(), Error> {
        let Some(group) = self.group() else { return Ok(()) };
        let local = group.identity();
        let advertise = &self.config.advertise;
        if group.members().iter().any(|(member, address, _)| *member == local.member && address == advertise)
        {
            return Ok(());
        }

        let others = self.config.configured_members.iter().filter(|address| *address != advertise);
        let requests = others
            .map(|address| async move { (address, self.identify(address, PREVIOUS_FORMAT_LEVEL).await) });
        for (address, peer) in futures::future::join_all(requests).await {
            if let Ok((PeerIdentity::Member { member, cluster_id, .. }, _)) = peer
                && member == local.member
                && cluster_id == local.bootstrap.cluster_id
            {
                let message = format!(
                    "member {member} is already running at {address}; a new node must start with an empty data \
                     directory, not a copy"
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
        }
        Ok(())
    }
}

/// Rejects a new process at `address` if either it or a live data node has all roles and a loopback address,
/// which is the default, and the other is on another machine. One of them would call its own machine.
pub(super) fn check_reachable(state: &ClusterState, address: &str, role: NodeRole) -> Result<(), Error> {
    for node in state.data_nodes().filter(|node| node.alive) {
        let (loopback, remote) = match (is_loopback(&node.rpc), is_loopback(address)) {
            (true, false) if node.role == NodeRole::All => (node.rpc.as_str(), address),
            (false, true) if role == NodeRole::All => (address, node.rpc.as_str()),
            _ => continue,
        };
        let message = format!(
            "a process advertises the loopback address {loopback}, which {remote} cannot reach; restart it with \
             --rpc-listen or --advertise set to an address of its machine"
        );
        return Err(Error::new(ErrorKind::Conflict, message));
    }
    Ok(())
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::cluster;

    #[test]
    fn loopback_addresses_do_not_mix_with_other_machines() {
        for (advertised, is_alive, joining, is_allowed) in [
            ("127.0.0.1:7301", true, "192.0.2.2:7301", false),
            ("[::1]:7301", true, "node-2:7301", false),
            ("192.0.2.1:7301", true, "127.0.0.1:7301", false),
            ("127.0.0.1:7301", false, "192.0.2.2:7301", true),
            ("127.0.0.1:7301", true, "localhost:7311", true),
            ("192.0.2.1:7301", true, "192.0.2.2:7301", true),
        ] {
            let mut state = cluster(1, 1, 1, &[""]);
            for node in state.nodes.values_mut() {
                node.info.role = NodeRole::All;
                node.info.rpc = advertised.to_owned();
                node.info.alive = is_alive;
            }

            let result = check_reachable(&state, joining, NodeRole::All);
            assert_eq!(result.is_ok(), is_allowed, "{advertised} and {joining}");
        }
    }
}
