//! Adds, replaces and removes metadata members. The identity of the process at an address is checked first,
//! because a process with a new disk at an old address is a different member.

use std::net::SocketAddr;

use tricord_routing::NodeRole;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::identify::PeerIdentity;
use crate::raft::{MemberIdentity, RaftGroup};
use crate::state::{ClusterState, CommandReply, MetadataCommand};

/// A member's ID, address and voter status.
type MemberInfo = (u64, String, bool);

fn conflict<T>(message: String) -> Result<T, Error> {
    Err(Error::new(ErrorKind::Conflict, message))
}

impl MetadataMember {
    pub(super) async fn change_members(
        &self,
        request: pb::ChangeMemberRequest,
    ) -> Result<Vec<pb::MemberStatus>, Error> {
        let _guard = self.membership_lock.lock().await;
        let group = self.require_leader()?;
        group.update_sole_address(&self.config.advertise).await?;
        match (request.remove, request.member) {
            (true, member) => remove_member(&group, member).await?,
            (false, 0) => self.add_member(&group, &request.rpc, None).await?,
            (false, member) => self.add_member(&group, &request.rpc, Some(member)).await?,
        }
        Ok(member_statuses(&group))
    }

    /// Adds a member: allocates an ID, stores the identity on the new member, replicates the log and makes it
    /// a voter. Calling this again resumes an interrupted attempt.
    async fn add_member(&self, group: &RaftGroup, address: &str, replaces: Option<u64>) -> Result<(), Error> {
        check_can_reach_single_process(&self.state(), address)?;

        let members = group.members();
        let cluster_id = &group.identity().bootstrap.cluster_id;
        let is_replaced = |(member, ..): &&MemberInfo| Some(*member) == replaces;
        let replaced = members.iter().find(is_replaced);

        let member = match self.identify(address).await? {
            PeerIdentity::Member { member, cluster_id: peer_cluster, .. } if peer_cluster == *cluster_id => {
                match members.iter().find(|(id, ..)| *id == member) {
                    Some(info) if Some(member) == replaces => {
                        return conflict(format!(
                            "the process at {address} is member {member} and still has its data: {}",
                            if info.1 == address {
                                "there is nothing to replace".to_owned()
                            } else {
                                format!("restart it at {}, where the other members expect it", info.1)
                            }
                        ));
                    }
                    Some((_, member_address, _)) if member_address != address => {
                        return conflict(format!(
                            "the process at {address} is member {member}, which the other members \
                             expect at {member_address}; start it there, or empty its directory and \
                             replace it"
                        ));
                    }
                    Some((.., true)) if replaced.is_none() => return Ok(()),
                    _ => Some(member),
                }
            }
            PeerIdentity::Member { member, cluster_id, .. } => {
                return conflict(format!(
                    "the process at {address} is member {member} of cluster {cluster_id}; only a \
                     process with an empty directory can join"
                ));
            }
            PeerIdentity::LostDisk(peer_cluster) if peer_cluster != *cluster_id => {
                return conflict(format!("cluster {peer_cluster} expects one of its members at {address}"));
            }
            PeerIdentity::LostDisk(_) | PeerIdentity::Empty => None,
        };

        if let (Some(missing), None) = (replaces, replaced) {
            let message = format!("member {missing} not found; use `tricord cluster join` to add a member");
            return Err(Error::new(ErrorKind::NotFound, message));
        }

        if member.is_none() {
            self.remove_lost_members_at(group, &members, address, replaces).await?;
        }
        let member = match member {
            Some(member) => member,
            None => match group.write(MetadataCommand::AllocateMember).await? {
                CommandReply::Member(member) => member,
                _ => return Err(Error::internal("unexpected reply to a member ID allocation")),
            },
        };

        self.assign_identity(address, &MemberIdentity::joining(member, group.identity().bootstrap.clone()))
            .await?;
        group.add_member(member, address, replaces).await
    }

    /// Handles the members that are registered at `address`. The process there has an empty directory, so
    /// these members have lost their disks. A learner is removed. A voter must be replaced explicitly,
    /// because a plain join would leave a voter that never responds.
    async fn remove_lost_members_at(
        &self,
        group: &RaftGroup,
        members: &[MemberInfo],
        address: &str,
        replaces: Option<u64>,
    ) -> Result<(), Error> {
        for (lost, member_address, is_voter) in
            members.iter().filter(|(member, ..)| Some(*member) != replaces)
        {
            match (member_address == address, is_voter) {
                (true, true) => {
                    return conflict(format!(
                        "member {lost} at {address} has lost its disk; run `tricord cluster replace \
                         {lost} {address}`"
                    ));
                }
                (true, false) => group.remove_member(*lost).await?,
                (false, _) => {}
            }
        }
        Ok(())
    }
}

/// Rejects a new process at `address` on another machine while a process with all roles advertises a loopback
/// address, which it does by default. The new process would call its own machine instead.
pub(super) fn check_can_reach_single_process(state: &ClusterState, address: &str) -> Result<(), Error> {
    let is_loopback = |address: &str| {
        address.starts_with("localhost:")
            || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
    };

    match state.data_nodes().find(|node| node.role == NodeRole::All && is_loopback(&node.rpc)) {
        Some(node) if !is_loopback(address) => conflict(format!(
            "node {} advertises the loopback address {}, which {address} cannot reach; restart that node \
             with --rpc-listen or --advertise set to an address of its machine",
            node.id, node.rpc
        )),
        _ => Ok(()),
    }
}

async fn remove_member(group: &RaftGroup, member: u64) -> Result<(), Error> {
    let members = group.members();
    let Some((.., is_voter)) = members.iter().find(|(id, ..)| *id == member) else {
        return Err(Error::new(ErrorKind::NotFound, format!("member {member} not found")));
    };
    if *is_voter && members.iter().filter(|(.., is_voter)| *is_voter).count() == 1 {
        return Err(Error::new(ErrorKind::Invalid, "the last member cannot be removed"));
    }
    group.remove_member(member).await
}

pub(super) fn member_statuses(group: &RaftGroup) -> Vec<pb::MemberStatus> {
    let members = group.members().into_iter();
    let status = |(member, rpc, voter)| pb::MemberStatus {
        heard_age_ms: group.last_contact_age_ms(member),
        member,
        rpc,
        voter,
    };
    members.map(status).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::cluster;

    #[test]
    fn other_machines_cannot_join_a_process_with_a_loopback_address() {
        for (advertised, joining, is_allowed) in [
            ("127.0.0.1:7301", "192.0.2.2:7301", false),
            ("[::1]:7301", "node-2:7301", false),
            ("127.0.0.1:7301", "localhost:7311", true),
            ("192.0.2.1:7301", "192.0.2.2:7301", true),
        ] {
            let mut state = cluster(1, 1, 1, &[""]);
            for node in state.nodes.values_mut() {
                node.info.role = NodeRole::All;
                node.info.rpc = advertised.to_owned();
            }

            let result = check_can_reach_single_process(&state, joining);
            assert_eq!(result.is_ok(), is_allowed, "{advertised} and {joining}");
        }
    }
}
