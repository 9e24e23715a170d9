//! Raft membership changes. A change is rejected unless a majority of the resulting voters is responding.
//! Without this check, openraft would start a change that the group can never complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::{BasicNode, ChangeMembers};
use tokio::time::{sleep, timeout};
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::{Error, ErrorKind};

use super::{RaftGroup, quorum_timeout_error, write_error};

/// Timeout for a new member to catch up, and for a membership change to commit.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a membership change checks which members have responded to the leader's heartbeats.
const CONTACT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl RaftGroup {
    /// Returns the ID, address and voter status of each member.
    pub(crate) fn members(&self) -> Vec<(u64, String, bool)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership.nodes().map(|(id, node)| (*id, node.addr.clone(), voters.contains(id))).collect()
    }

    /// Returns the addresses of all members except this one.
    pub(crate) fn other_members(&self) -> Vec<String> {
        let others = self.members().into_iter().filter(|(member, ..)| *member != self.identity.member);
        others.map(|(_, address, _)| address).collect()
    }

    /// Stores `address` as this member's address if it is the only member. With other members, the address
    /// stays, because a copy of this member's directory must not replace it.
    pub(crate) async fn update_sole_address(&self, address: &str) -> Result<(), Error> {
        let member = self.identity.member;
        let has_moved =
            matches!(self.members().as_slice(), [(id, stored, _)] if *id == member && stored != address);
        if !has_moved {
            return Ok(());
        }

        tracing::info!(member, address, "updating the address of the only metadata member");
        let nodes = BTreeMap::from([(member, BasicNode::new(address))]);
        self.change_membership(ChangeMembers::SetNodes(nodes)).await
    }

    /// Returns the milliseconds since `member` last responded to this member, or 0 for this member itself.
    /// The value is current only on the leader, which contacts all members continuously.
    pub(crate) fn last_contact_age_ms(&self, member: u64) -> Option<u64> {
        if member == self.identity.member {
            return Some(0);
        }
        self.last_contact
            .lock()
            .get(&member)
            .map(|(contact_time, _)| contact_time.elapsed().as_millis() as u64)
    }

    /// Returns the highest format level that `member` supports, if it has responded at or after `since`.
    pub(crate) fn format_level(&self, member: u64, since: Instant) -> Option<u32> {
        if member == self.identity.member {
            return Some(FORMAT_LEVEL);
        }
        self.last_contact
            .lock()
            .get(&member)
            .filter(|(contact, _)| *contact >= since)
            .map(|(_, level)| *level)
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
        let add_learner = self.raft.add_learner(member, BasicNode::new(address), true);
        let result = timeout(CATCH_UP_TIMEOUT, add_learner).await;
        let timeout_error = |_| {
            Error::new(
                ErrorKind::Timeout,
                format!("timeout waiting for {address} to catch up; retry the command"),
            )
        };
        result.map_err(timeout_error)?.map_err(|error| write_error(&error))?;

        let mut voters = self.voters();
        voters.insert(member);
        voters.retain(|voter| Some(*voter) != replaces);
        self.set_voters(voters).await
    }

    /// Removes a voter or learner.
    pub(crate) async fn remove_member(&self, member: u64) -> Result<(), Error> {
        let mut voters = self.voters();
        if !voters.remove(&member) {
            return self.change_membership(ChangeMembers::RemoveNodes(BTreeSet::from([member]))).await;
        }
        self.set_voters(voters).await
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.members().into_iter().filter(|(.., is_voter)| *is_voter).map(|(member, ..)| member).collect()
    }

    /// Replaces the set of voters after a majority of the new set has responded.
    async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            // Ignore responses from before this call, because the member may have failed since then.
            let is_unresponsive = |voter: &u64| {
                let contact = self.last_contact.lock().get(voter).copied();
                *voter != self.identity.member && contact.is_none_or(|(contact, _)| contact < started)
            };
            let unresponsive: Vec<u64> = voters.iter().copied().filter(is_unresponsive).collect();
            if unresponsive.len() * 2 < voters.len() {
                return self.change_membership(ChangeMembers::ReplaceAllVoters(voters)).await;
            }

            if started.elapsed() > Duration::from_millis(self.contact_timeout_ms) {
                let names = unresponsive.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
                let message = format!(
                    "the {} remaining members would have no majority, because these members are \
                     unreachable: {names}; start or replace them first",
                    voters.len()
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            sleep(CONTACT_POLL_INTERVAL).await;
        }
    }

    async fn change_membership(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Error> {
        match timeout(CATCH_UP_TIMEOUT, self.raft.change_membership(change, false)).await {
            Ok(result) => result.map(|_| ()).map_err(|error| write_error(&error)),
            Err(_) => Err(quorum_timeout_error()),
        }
    }
}
