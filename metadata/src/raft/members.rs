//! Raft membership changes. Every change must leave a responsive majority. openraft would also accept a
//! change without one, and the group could then never complete it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use openraft::{BasicNode, ChangeMembers};
use tokio::time::{sleep, timeout};
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::{Error, ErrorKind};

use super::{Group, no_majority, write_error};

/// Timeout for a new member to catch up, and for a membership change to commit.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a membership change checks which members have responded to the leader's heartbeats.
const POLL: Duration = Duration::from_millis(50);

impl Group {
    /// Returns the ID, address and voter status of each member.
    pub(crate) fn members(&self) -> Vec<(u64, String, bool)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership.nodes().map(|(id, node)| (*id, node.addr.clone(), voters.contains(id))).collect()
    }

    /// Returns the milliseconds since `member` last responded to this member, or 0 for this member itself.
    /// The value is current only on the leader, which contacts all members continuously.
    pub(crate) fn heard_age_ms(&self, member: u64) -> Option<u64> {
        if member == self.identity.member {
            return Some(0);
        }
        self.answered.lock().get(&member).map(|(at, _)| at.elapsed().as_millis() as u64)
    }

    /// Returns the highest format level that `member` supports, or `None` if it has not responded yet.
    pub(crate) fn format_level(&self, member: u64) -> Option<u32> {
        if member == self.identity.member {
            return Some(FORMAT_LEVEL);
        }
        self.answered.lock().get(&member).map(|(_, level)| *level)
    }

    /// Adds a member as a learner, waits for it to catch up, and makes it a voter. If `replaces` is set, that
    /// voter is removed in the same change, so that the group never has an intermediate voter count that is
    /// more vulnerable to a disk loss.
    pub(crate) async fn add_member(
        &self,
        member: u64,
        address: &str,
        replaces: Option<u64>,
    ) -> Result<(), Error> {
        let learn = self.raft.add_learner(member, BasicNode::new(address), true);
        let learnt = timeout(CATCH_UP_TIMEOUT, learn).await;
        let late =
            |_| Error::new(ErrorKind::Timeout, format!("{address} did not catch up in time; ask again"));
        learnt.map_err(late)?.map_err(|error| write_error(&error))?;
        let mut voters = self.voters();
        voters.insert(member);
        voters.retain(|voter| Some(*voter) != replaces);
        self.vote_with(voters).await
    }

    /// Removes a voter or learner.
    pub(crate) async fn remove_member(&self, member: u64) -> Result<(), Error> {
        let mut voters = self.voters();
        if !voters.remove(&member) {
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([member]))).await;
        }
        self.vote_with(voters).await
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.members().into_iter().filter(|(.., votes)| *votes).map(|(member, ..)| member).collect()
    }

    /// Replaces the set of voters after a majority of the new set has responded.
    async fn vote_with(&self, voters: BTreeSet<u64>) -> Result<(), Error> {
        let asked = Instant::now();
        loop {
            // Ignore earlier responses, because the member may have failed since.
            let is_silent = |voter: &u64| {
                let heard = self.answered.lock().get(voter).copied();
                *voter != self.identity.member && heard.is_none_or(|(heard, _)| heard < asked)
            };
            let silent: Vec<u64> = voters.iter().copied().filter(is_silent).collect();
            if silent.len() * 2 < voters.len() {
                return self.change(ChangeMembers::ReplaceAllVoters(voters)).await;
            }
            if asked.elapsed() > Duration::from_millis(self.election_ms * 2) {
                let names = silent.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
                let text = format!(
                    "of the {} members that would be left, {names} would not answer, and the others are no majority: \
                     start or replace those first",
                    voters.len()
                );
                return Err(Error::new(ErrorKind::Conflict, text));
            }
            sleep(POLL).await;
        }
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Error> {
        match timeout(CATCH_UP_TIMEOUT, self.raft.change_membership(change, false)).await {
            Ok(result) => result.map(|_| ()).map_err(|error| write_error(&error)),
            Err(_) => Err(no_majority()),
        }
    }
}
