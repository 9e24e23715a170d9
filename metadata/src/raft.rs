//! The Raft group. This is the only module that uses openraft; the rest of the crate sees commands, replies
//! and the leader status.
//!
//! `log_store` stores the log and the vote, `state_machine` applies commands and stores snapshots, and
//! `network` sends messages to other members.

mod disk;
mod log_store;
mod members;
mod network;
mod state_machine;

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use openraft::error::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::raft::AppendEntriesResponse;
use openraft::{BasicNode, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::timeout;
use tricord_metadata_client::Dialer;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind};

pub(crate) use disk::{MemberIdentity, MetaKey, RaftDb};

use crate::state::{ClusterState, CommandReply, MetadataCommand};

openraft::declare_raft_types!(
    /// The types with which openraft is instantiated.
    pub(crate) TypeConfig:
        D = MetadataCommand,
        R = CommandReply,
        NodeId = u64,
        Node = BasicNode,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = openraft::TokioRuntime,
);

/// Timeout for a write or a linearizable read. After a write times out, its outcome is unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for each step of [`RaftGroup::purge_log`].
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of log entries between snapshots. Large entries cause a snapshot sooner.
const SNAPSHOT_INTERVAL_ENTRIES: u64 = 1000;
/// Number of log entries retained before a snapshot, so that lagging members can catch up from the log.
const RETAINED_LOG_ENTRIES: u64 = 200;
/// Size of the chunks in which a snapshot is sent. Their JSON encoding is about four times as large.
const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;
/// Timeout for sending a snapshot chunk. For the last chunk, it includes parsing and storing the snapshot.
const SNAPSHOT_CHUNK_TIMEOUT_MS: u64 = 30_000;

/// Raft heartbeat and election timing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftTiming {
    /// Interval between the leader's heartbeats, in milliseconds.
    pub(crate) heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds. The maximum is twice this value. A follower first waits for the
    /// leader's lease, which equals the maximum.
    pub(crate) election_ms: u64,
}

/// Verifies the data directory of a stopped metadata member without modifying it.
///
/// # Errors
/// `Corrupt` if the data is corrupt, or `Internal` if it cannot be read.
pub fn check(dir: &std::path::Path) -> Result<(), Error> {
    RaftDb::check(dir)
}

/// This member's view of the Raft leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    pub(crate) term: u64,
    /// The leader's member ID, or 0 if unknown.
    pub(crate) leader: u64,
    /// The leader's `host:port`, if known.
    pub(crate) address: Option<String>,
    /// Whether this member is the leader and a majority has acknowledged it recently.
    pub(crate) is_leader: bool,
    /// Whether this member is the leader, or follows a known leader and has been reached by one since it started.
    pub(crate) has_leader: bool,
    pub(crate) applied: u64,
}

/// This member's handle to the Raft group.
pub(crate) struct RaftGroup {
    raft: openraft::Raft<TypeConfig>,
    identity: MemberIdentity,
    /// The time without a heartbeat after which the first follower may start an election.
    contact_timeout_ms: u64,
    last_contact: network::LastContact,
    /// Whether this member has accepted a leader's log since it started. Until then, Raft reports the leader of the
    /// stored vote, which may be gone or unable to reach this member.
    was_reached_by_leader: AtomicBool,
    /// The metrics, which the Raft task publishes at each of its ticks, and when they were last seen to change.
    progress: Mutex<(watch::Receiver<RaftMetrics<u64, BasicNode>>, Instant)>,
}

impl RaftGroup {
    /// Starts Raft from the data in `disk`. Each newly applied state is published to `states`.
    pub(crate) async fn open(
        disk: Arc<RaftDb>,
        identity: MemberIdentity,
        timing: RaftTiming,
        dialer: Arc<dyn Dialer>,
        states: Arc<watch::Sender<Arc<ClusterState>>>,
    ) -> Result<Self, Error> {
        let config = openraft::Config {
            cluster_name: identity.bootstrap.cluster_id.clone(),
            heartbeat_interval: timing.heartbeat_ms,
            election_timeout_min: timing.election_ms,
            election_timeout_max: timing.election_ms * 2,
            install_snapshot_timeout: SNAPSHOT_CHUNK_TIMEOUT_MS,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_INTERVAL_ENTRIES),
            max_in_snapshot_log_to_keep: RETAINED_LOG_ENTRIES,
            purge_batch_size: 64,
            ..Default::default()
        };
        let config = Arc::new(config.validate().map_err(Error::internal)?);

        let log = log_store::LogStore::new(disk.clone());
        let machine = state_machine::StateMachine::open(disk, states.clone())?;
        let last_contact = network::LastContact::default();
        let peers = network::PeerFactory::new(
            dialer,
            identity.bootstrap.cluster_id.clone(),
            last_contact.clone(),
            states.subscribe(),
        );

        let raft = openraft::Raft::new(identity.member, config, peers, log, machine)
            .await
            .map_err(Error::internal)?;
        let progress = Mutex::new((raft.metrics(), Instant::now()));
        let was_reached_by_leader = AtomicBool::new(false);
        Ok(Self {
            raft,
            identity,
            contact_timeout_ms: timing.election_ms * 3,
            last_contact,
            was_reached_by_leader,
            progress,
        })
    }

    /// Returns this member's ID and cluster.
    pub(crate) fn identity(&self) -> &MemberIdentity {
        &self.identity
    }

    /// Writes the initial membership. Does nothing if the group is already initialized.
    pub(crate) async fn initialize(&self) -> Result<(), Error> {
        if self.raft.is_initialized().await.map_err(Error::internal)? {
            return Ok(());
        }
        let MemberIdentity { bootstrap, recovery, .. } = &self.identity;
        let id = |index| MemberIdentity::initial(index, bootstrap, recovery.as_ref()).member;
        let member = |(index, address): (usize, &String)| (id(index), BasicNode::new(address));
        let members: BTreeMap<u64, BasicNode> = bootstrap.members.iter().enumerate().map(member).collect();
        self.raft.initialize(members).await.map_err(Error::internal)
    }

    /// Returns whether the Raft task has stopped, for example on a hung disk. Its metrics then keep their last values.
    fn is_stalled(&self) -> bool {
        let (metrics, changed_at) = &mut *self.progress.lock();
        if metrics.has_changed().unwrap_or(false) {
            metrics.mark_unchanged();
            *changed_at = Instant::now();
        }
        changed_at.elapsed() > Duration::from_millis(self.contact_timeout_ms)
    }

    pub(crate) fn leader_status(&self) -> LeaderStatus {
        let is_stalled = self.is_stalled();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let is_sole_voter = membership.voter_ids().count() == 1;
        let leader = metrics.current_leader.filter(|_| is_sole_voter || !is_stalled).unwrap_or(0);
        let in_leader_state = metrics.state == ServerState::Leader && leader == self.identity.member;
        let has_recent_quorum =
            metrics.millis_since_quorum_ack.is_some_and(|age_ms| age_ms < self.contact_timeout_ms);
        let is_leader = in_leader_state && (is_sole_voter || has_recent_quorum);
        // A removed member still reports its last leader, but receives no more updates.
        let is_member = membership.get_node(&self.identity.member).is_some();
        let is_follower = is_member && !in_leader_state && leader != 0;
        LeaderStatus {
            term: metrics.current_term,
            leader,
            address: membership.get_node(&leader).map(|node| node.addr.clone()),
            is_leader,
            has_leader: is_leader || (is_follower && self.was_reached_by_leader.load(Ordering::Relaxed)),
            applied: metrics.last_applied.map_or(0, |log| log.index),
        }
    }

    /// Fails unless this member is the leader. The error contains the leader's address, if known.
    pub(crate) fn require_leader(&self) -> Result<(), Error> {
        let status = self.leader_status();
        if status.is_leader {
            return Ok(());
        }
        Err(not_leader_error(status.address.as_deref().filter(|_| status.leader != self.identity.member)))
    }

    /// Confirms with a majority that this member is still the leader, and waits until it has applied
    /// everything that was committed before the call.
    pub(crate) async fn ensure_linearizable(&self) -> Result<(), Error> {
        match timeout(WRITE_TIMEOUT, self.raft.ensure_linearizable()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => match error.forward_to_leader() {
                Some(forward) => Err(forward_error(forward)),
                None => Err(Error::new(ErrorKind::Unavailable, error.to_string())),
            },
            Err(_) => Err(quorum_timeout_error()),
        }
    }

    /// Replicates a command through the Raft log and returns its reply. A rejected command becomes an error.
    pub(crate) async fn write(&self, command: MetadataCommand) -> Result<CommandReply, Error> {
        match timeout(WRITE_TIMEOUT, self.raft.client_write(command)).await {
            Ok(Ok(response)) => response.data.into_result(),
            Ok(Err(error)) => Err(write_error(&error)),
            Err(_) => Err(quorum_timeout_error()),
        }
    }

    /// Starts a snapshot in the background, if entries were applied since the last one.
    pub(crate) async fn start_snapshot(&self) -> Result<(), Error> {
        let metrics = self.raft.metrics().borrow().clone();
        if metrics.last_applied <= metrics.snapshot {
            return Ok(());
        }

        self.raft.trigger().snapshot().await.map_err(Error::internal)
    }

    /// Replaces the applied entries of this member's log with a new snapshot.
    pub(crate) async fn purge_log(&self) -> Result<(), Error> {
        // Unlike the metrics, the committed position is never behind the published state.
        let committed = self.raft.with_raft_state(|state| state.committed).await.map_err(Error::internal)?;
        let wait = self.raft.wait(Some(PURGE_TIMEOUT));
        wait.metrics(|metrics| metrics.last_applied >= committed, "apply").await.map_err(Error::internal)?;

        self.raft.trigger().snapshot().await.map_err(Error::internal)?;
        wait.metrics(|metrics| metrics.snapshot >= committed, "snapshot").await.map_err(Error::internal)?;

        self.raft.trigger().purge_log(committed.map_or(0, |log| log.index)).await.map_err(Error::internal)?;
        wait.metrics(|metrics| metrics.purged >= committed, "purge").await.map_err(Error::internal)?;
        Ok(())
    }

    /// Handles a Raft message from another member and returns the result as JSON.
    pub(crate) async fn receive(&self, kind: Kind, body: &[u8]) -> Result<Vec<u8>, Error> {
        match kind {
            Kind::Append => {
                let response = self.raft.append_entries(decode(body)?).await;
                if matches!(response, Ok(AppendEntriesResponse::Success)) {
                    self.was_reached_by_leader.store(true, Ordering::Relaxed);
                }
                encode(&response)
            }
            Kind::Vote => encode(&self.raft.vote(decode(body)?).await),
            Kind::Snapshot => encode(&self.raft.install_snapshot(decode(body)?).await),
            Kind::Identify | Kind::Who => {
                Err(Error::new(ErrorKind::Invalid, "an identity request is not a Raft message"))
            }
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
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => forward_error(forward),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            Error::new(ErrorKind::Conflict, error.to_string())
        }
        RaftError::Fatal(error) => {
            Error::new(ErrorKind::Unavailable, format!("this metadata member stopped: {error}"))
        }
    }
}

fn forward_error(forward: &ForwardToLeader<u64, BasicNode>) -> Error {
    not_leader_error(forward.leader_node.as_ref().map(|node| node.addr.as_str()))
}

/// Returns the error that redirects a client to the leader. The leader's address must be the last word of the
/// message, because clients parse it from there.
fn not_leader_error(address: Option<&str>) -> Error {
    let message = match address {
        Some(address) => format!("this metadata member is not the leader; the leader is {address}"),
        None => "this metadata member is not the leader, and no leader is known".to_owned(),
    };
    Error::new(ErrorKind::NotServing, message)
}

fn quorum_timeout_error() -> Error {
    Error::new(
        ErrorKind::Timeout,
        "timeout waiting for a majority of the metadata members; the change may still be applied",
    )
}

fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(message).map_err(Error::internal)
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body)
        .map_err(|error| Error::new(ErrorKind::Invalid, format!("cannot parse the Raft message: {error}")))
}

#[cfg(test)]
mod tests;
