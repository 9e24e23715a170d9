//! The Raft group. This is the only module that uses openraft; the rest of the crate sees commands, replies
//! and the leader status.
//!
//! `log_store` stores the log and the vote, `state_machine` applies commands and stores snapshots, and
//! `network` sends messages to other members.

mod disk;
mod log_store;
mod machine;
mod members;
mod network;

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::{BasicNode, ServerState, SnapshotPolicy};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::timeout;
use tricord_metadata_client::Dial;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind};

pub(crate) use disk::{Disk, Identity, Key};

use crate::state::{Command, Reply, State};

openraft::declare_raft_types!(
    /// The types with which openraft is instantiated.
    pub(crate) TypeConfig:
        D = Command,
        R = Reply,
        NodeId = u64,
        Node = BasicNode,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = openraft::TokioRuntime,
);

/// Timeout for a write or a linearizable read. After a write times out, its outcome is unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of log entries between snapshots.
const SNAPSHOT_EVERY: u64 = 1000;
/// Number of log entries retained before a snapshot, so that lagging members can catch up from the log.
const LOG_KEPT: u64 = 200;

/// Raft heartbeat and election timing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// Interval between the leader's heartbeats, in milliseconds.
    pub(crate) heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds. The maximum is twice this value.
    pub(crate) election_ms: u64,
}

/// Verifies the data directory of a stopped metadata member without modifying it.
///
/// # Errors
/// `Corrupt` if the data is corrupt, or `Internal` if it cannot be read.
pub fn check(dir: &std::path::Path) -> Result<(), Error> {
    Disk::check(dir)
}

/// This member's view of the Raft leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    /// The leader's member ID, or 0 if unknown.
    pub(crate) leader: u64,
    /// The leader's `host:port`, if known.
    pub(crate) address: Option<String>,
    /// Whether this member is the leader and a majority has acknowledged it recently.
    pub(crate) mine: bool,
    /// Whether this member is the leader or follows a known leader.
    pub(crate) current: bool,
    pub(crate) applied: u64,
}

/// This member's handle to the Raft group.
pub(crate) struct Group {
    raft: openraft::Raft<TypeConfig>,
    identity: Identity,
    election_ms: u64,
    answered: network::Answered,
}

impl Group {
    /// Starts Raft from the data in `disk`. Each newly applied state is published to `states`.
    pub(crate) async fn open(
        disk: Arc<Disk>,
        identity: Identity,
        timing: Timing,
        dial: Arc<dyn Dial>,
        states: Arc<watch::Sender<Arc<State>>>,
    ) -> Result<Self, Error> {
        let config = openraft::Config {
            cluster_name: identity.bootstrap.cluster_id.clone(),
            heartbeat_interval: timing.heartbeat_ms,
            election_timeout_min: timing.election_ms,
            election_timeout_max: timing.election_ms * 2,
            install_snapshot_timeout: 5_000,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: LOG_KEPT,
            purge_batch_size: 64,
            ..Default::default()
        };
        let config = Arc::new(config.validate().map_err(Error::internal)?);
        let log = log_store::LogStore::new(disk.clone());
        let machine = machine::Machine::open(disk, states)?;
        let answered = network::Answered::default();
        let peers = network::Peers::new(dial, identity.bootstrap.cluster_id.clone(), answered.clone());
        let raft = openraft::Raft::new(identity.member, config, peers, log, machine)
            .await
            .map_err(Error::internal)?;
        Ok(Self { raft, identity, election_ms: timing.election_ms, answered })
    }

    /// Returns this member's ID and cluster.
    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Writes the initial membership. Does nothing if the group is already initialized.
    pub(crate) async fn initialize(&self) -> Result<(), Error> {
        if self.raft.is_initialized().await.map_err(Error::internal)? {
            return Ok(());
        }
        let Identity { bootstrap, recovery, .. } = &self.identity;
        let id = |index| Identity::first(index, bootstrap, recovery.as_ref()).member;
        let member = |(index, address): (usize, &String)| (id(index), BasicNode::new(address));
        let members: BTreeMap<u64, BasicNode> = bootstrap.members.iter().enumerate().map(member).collect();
        self.raft.initialize(members).await.map_err(Error::internal)
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let leader = metrics.current_leader.unwrap_or(0);
        let leads = metrics.state == ServerState::Leader && leader == self.identity.member;
        let alone = membership.voter_ids().count() == 1;
        let heard = metrics.millis_since_quorum_ack.is_some_and(|age_ms| age_ms < self.election_ms * 2);
        let mine = leads && (alone || heard);
        Leadership {
            term: metrics.current_term,
            leader,
            address: membership.get_node(&leader).map(|node| node.addr.clone()),
            mine,
            current: mine || (!leads && leader != 0),
            applied: metrics.last_applied.map_or(0, |log| log.index),
        }
    }

    /// Fails unless this member is the leader. The error contains the leader's address, if known.
    pub(crate) fn check_leads(&self) -> Result<(), Error> {
        let leadership = self.leadership();
        if leadership.mine {
            return Ok(());
        }
        Err(not_leader(leadership.address.as_deref().filter(|_| leadership.leader != self.identity.member)))
    }

    /// Confirms with a majority that this member is still the leader, and waits until it has applied
    /// everything that was committed before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), Error> {
        match timeout(WRITE_TIMEOUT, self.raft.ensure_linearizable()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => match error.forward_to_leader() {
                Some(to) => Err(forward(to)),
                None => Err(Error::new(ErrorKind::Unavailable, error.to_string())),
            },
            Err(_) => Err(no_majority()),
        }
    }

    /// Replicates a command through the Raft log and returns its reply. A rejected command becomes an error.
    pub(crate) async fn write(&self, command: Command) -> Result<Reply, Error> {
        let reply = match timeout(WRITE_TIMEOUT, self.raft.client_write(command)).await {
            Ok(Ok(response)) => response.data,
            Ok(Err(error)) => return Err(write_error(&error)),
            Err(_) => return Err(no_majority()),
        };
        match reply {
            Reply::Refused { kind, message } => {
                Err(Error::new(kind.parse().unwrap_or(ErrorKind::Internal), message))
            }
            reply => Ok(reply),
        }
    }

    /// Handles a Raft message from another member and returns the result as JSON.
    pub(crate) async fn receive(&self, kind: Kind, body: &[u8]) -> Result<Vec<u8>, Error> {
        match kind {
            Kind::Append => encode(&self.raft.append_entries(decode(body)?).await),
            Kind::Vote => encode(&self.raft.vote(decode(body)?).await),
            Kind::Snapshot => encode(&self.raft.install_snapshot(decode(body)?).await),
            Kind::Identify | Kind::Who => Err(Error::new(ErrorKind::Invalid, "an identity is not for Raft")),
        }
    }

    /// Shuts down Raft on this member.
    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
    }
}

fn write_error(error: &RaftError<u64, ClientWriteError<u64, BasicNode>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => forward(to),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            Error::new(ErrorKind::Conflict, error.to_string())
        }
        RaftError::Fatal(error) => {
            Error::new(ErrorKind::Unavailable, format!("this metadata member stopped: {error}"))
        }
    }
}

fn forward(to: &ForwardToLeader<u64, BasicNode>) -> Error {
    not_leader(to.leader_node.as_ref().map(|node| node.addr.as_str()))
}

/// The leader's address must be the last word of the message, because clients of all versions parse it from
/// there.
fn not_leader(address: Option<&str>) -> Error {
    let text = match address {
        Some(address) => format!("this metadata member does not lead, ask {address}"),
        None => "this metadata member does not lead, and knows nobody who does".to_owned(),
    };
    Error::new(ErrorKind::NotServing, text)
}

fn no_majority() -> Error {
    Error::new(
        ErrorKind::Timeout,
        "no majority of the metadata members answered in time; the change may still happen",
    )
}

fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(message).map_err(Error::internal)
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body)
        .map_err(|error| Error::new(ErrorKind::Invalid, format!("raft message: {error}")))
}

#[cfg(test)]
mod tests;
