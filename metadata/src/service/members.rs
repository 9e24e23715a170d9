//! Adds, replaces and removes metadata members. The identity of the process at an address is checked first,
//! because a process with a new disk at an old address is a different member.

use tricord_routing::NodeRole;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::admission::check_reachable;
use super::identify::PeerIdentity;
use crate::raft::{MemberIdentity, RaftGroup};
use crate::state::{CommandReply, MetadataCommand};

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
        check_reachable(&self.state(), address, NodeRole::Metadata)?;

        let members = group.members();
        let cluster_id = &group.identity().bootstrap.cluster_id;
        let is_replaced = |(member, ..): &&MemberInfo| Some(*member) == replaces;
        let replaced = members.iter().find(is_replaced);

        let cluster_level = self.state().format_level;
        let (peer, _) = self.identify(address, cluster_level).await?;
        let member = match peer {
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
