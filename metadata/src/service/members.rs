//! Adds, replaces and removes metadata members. The identity of the process at an address is checked first,
//! because a process with a new disk at an old address is a different member.

use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::Member;
use super::who::Who;
use crate::raft::{Group, Identity};
use crate::state::{Command, Reply};

/// A member's ID, address and voter status.
type Known = (u64, String, bool);

fn conflict<T>(text: String) -> Result<T, Error> {
    Err(Error::new(ErrorKind::Conflict, text))
}

impl Member {
    pub(super) async fn change_members(
        &self,
        request: pb::ChangeMemberRequest,
    ) -> Result<Vec<pb::MemberStatus>, Error> {
        let _one = self.changing.lock().await;
        let group = self.leading()?;
        match (request.remove, request.member) {
            (true, member) => take_out(&group, member).await?,
            (false, 0) => self.take_in(&group, &request.rpc, None).await?,
            (false, member) => self.take_in(&group, &request.rpc, Some(member)).await?,
        }
        Ok(list(&group))
    }

    /// Adds a member: allocates an ID, stores the identity on the new member, replicates the log and makes it
    /// a voter. Calling this again resumes an interrupted attempt.
    async fn take_in(&self, group: &Group, address: &str, replaces: Option<u64>) -> Result<(), Error> {
        let known = group.members();
        let cluster_id = &group.identity().bootstrap.cluster_id;
        let is_replaced = |(member, ..): &&Known| Some(*member) == replaces;
        let replaced = known.iter().find(is_replaced);
        let member = match self.who(address).await? {
            Who::Member { member, cluster_id: of, .. } if of == *cluster_id => {
                match known.iter().find(|(known, ..)| *known == member) {
                    Some(itself) if Some(member) == replaces => {
                        return conflict(format!(
                            "the process at {address} is member {member} itself, with its disk: {}",
                            if itself.1 == address {
                                "nothing is to be replaced".to_owned()
                            } else {
                                format!("start it at {} again, where the others look for it", itself.1)
                            }
                        ));
                    }
                    Some((_, at, _)) if at != address => {
                        return conflict(format!(
                            "the process at {address} is member {member}, which the others look for at {at}: start it \
                             there, or empty its directory and replace it"
                        ));
                    }
                    Some((.., true)) if replaced.is_none() => return Ok(()),
                    _ => Some(member),
                }
            }
            Who::Member { member, cluster_id, .. } => {
                return conflict(format!(
                    "the process at {address} is member {member} of cluster {cluster_id}: only one on an empty directory \
                     can join"
                ));
            }
            Who::Lost(of) if of != *cluster_id => {
                return conflict(format!("cluster {of} counts on the process at {address}"));
            }
            Who::Lost(_) | Who::Nobody => None,
        };
        if let (Some(gone), None) = (replaces, replaced) {
            let text = format!("there is no member {gone}; `tricord cluster join` adds a further one");
            return Err(Error::new(ErrorKind::NotFound, text));
        }
        if member.is_none() {
            self.clear_address(group, &known, address, replaces).await?;
        }
        let member = match member {
            Some(member) => member,
            None => match group.write(Command::AllocateMember).await? {
                Reply::Member(member) => member,
                _ => return Err(Error::internal("an allocation came to something else")),
            },
        };
        self.identify(address, &Identity::later(member, group.identity().bootstrap.clone())).await?;
        group.add_member(member, address, replaces).await
    }

    /// Handles existing members at the address of an empty process, which must have lost their disks. A
    /// learner is removed. A voter must be replaced explicitly, because a plain join would leave a voter that
    /// never responds.
    async fn clear_address(
        &self,
        group: &Group,
        known: &[Known],
        address: &str,
        replaces: Option<u64>,
    ) -> Result<(), Error> {
        for (lost, at, votes) in known.iter().filter(|(member, ..)| Some(*member) != replaces) {
            match (at == address, votes) {
                (true, true) => {
                    return conflict(format!(
                        "member {lost} was at {address}, and its disk is lost: run `tricord cluster replace {lost} {address}`"
                    ));
                }
                (true, false) => group.remove_member(*lost).await?,
                (false, _) => {}
            }
        }
        Ok(())
    }
}

async fn take_out(group: &Group, member: u64) -> Result<(), Error> {
    let known = group.members();
    let Some((.., votes)) = known.iter().find(|(known, ..)| *known == member) else {
        return Err(Error::new(ErrorKind::NotFound, format!("there is no member {member}")));
    };
    if *votes && known.iter().filter(|(.., votes)| *votes).count() == 1 {
        return Err(Error::new(ErrorKind::Invalid, "the last member cannot be removed"));
    }
    group.remove_member(member).await
}

pub(super) fn list(group: &Group) -> Vec<pb::MemberStatus> {
    let members = group.members().into_iter();
    let status = |(member, rpc, voter)| pb::MemberStatus {
        heard_age_ms: group.heard_age_ms(member),
        member,
        rpc,
        voter,
    };
    members.map(status).collect()
}
