//! Identity checks that keep a lost disk from starting a second cluster. A member queries the identity of the
//! process at an address before it changes anything there. A process without an identity records calls from
//! existing clusters, which show that it has lost its data.

use std::time::{Duration, Instant};

use tokio::time::timeout;
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::proto::metadata::{RaftRequest, RaftResponse};
use tricord_wire::{Error, ErrorKind};

use super::Member;
use crate::raft::Timing;

/// Timeout for an identity query.
const WHO_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a recorded call from an existing cluster expires.
const CALL_COUNTS: Duration = Duration::from_secs(15);
/// Prefix of the error with which a member without an identity responds to requests. Processes of other
/// versions match it, so it must not change.
const NO_CLUSTER: &str = "no cluster yet";

/// A call from an existing cluster to a process that has no identity.
#[derive(Clone, Debug)]
pub(super) struct Call {
    at: Instant,
    cluster_id: String,
    /// The intended recipient of a Raft message, or `None` if the caller was not a member.
    member: Option<u64>,
}

/// The result of an identity query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Who {
    /// The process has no identity, and no cluster is calling it.
    Nobody,
    /// The process has no identity, but the cluster with this ID expects a member at its address.
    Lost(String),
    /// A member. If `unused` is set, a recovery may discard its cluster.
    Member { member: u64, cluster_id: String, born: bool, unused: bool },
}

impl Member {
    /// Records a call from cluster `cluster_id` if this process has no identity.
    pub(super) fn note_call(&self, cluster_id: &str, member: Option<u64>) {
        if cluster_id.is_empty() || self.group().is_some() {
            return;
        }
        let mut call = self.call.lock();
        // Only calls from members name the recipient, so keep that ID when a data node calls.
        let known =
            call.as_ref().filter(|call| call.at.elapsed() < CALL_COUNTS && call.cluster_id == cluster_id);
        let member = member.or_else(|| known.and_then(|call| call.member));
        let is_news = known.is_none_or(|call| call.member != member);
        *call = Some(Call { at: Instant::now(), cluster_id: cluster_id.to_owned(), member });
        drop(call);
        if is_news && let Some(lost) = self.lost() {
            tracing::warn!("{lost}");
        }
    }

    fn called(&self) -> Option<Call> {
        self.call.lock().clone().filter(|call| call.at.elapsed() < CALL_COUNTS)
    }

    /// Returns the ID of the cluster that expects a member at this process's address.
    pub(super) fn wanted_by(&self) -> Option<String> {
        self.called().map(|call| call.cluster_id)
    }

    /// Returns instructions for the operator if this process has no identity but a cluster is calling it.
    pub(super) fn lost(&self) -> Option<String> {
        let Call { cluster_id, member, .. } = self.called()?;
        let own = &self.config.advertise;
        Some(match member {
            Some(member) => format!(
                "cluster {cluster_id} has member {member} at {own}, but this directory is empty: run `tricord cluster \
                 replace {member} {own} --metadata …` with the addresses of the other members, or, where most of them are \
                 lost, `tricord cluster recover`"
            ),
            None => format!(
                "processes of cluster {cluster_id} ask for it at {own}, but this directory is empty: join its metadata \
                 group (`tricord cluster join`, `replace`), or form it anew where it is lost (`tricord cluster recover`)"
            ),
        })
    }

    /// Returns the error for a member without a cluster, with instructions for the operator.
    pub(super) fn no_cluster(&self) -> Error {
        let text = match self.lost() {
            Some(lost) => format!("{NO_CLUSTER} on this metadata member: {lost}"),
            None => match self.config.create_among.first() {
                Some(first) => {
                    format!("{NO_CLUSTER}: {first} creates it once all members that --metadata names answer")
                }
                None => format!("{NO_CLUSTER}: run `tricord cluster init` once"),
            },
        };
        Error::new(ErrorKind::Unavailable, text)
    }

    /// Waits until the members of an existing cluster have had time to call this process.
    ///
    /// If the bootstrap lists other members, they are queried directly and a short wait suffices. If it lists
    /// only this member, the member may have been the leader. No call arrives then until an election, which
    /// starts up to four election timeouts after the last heartbeat.
    pub(super) async fn listen_first(&self, is_alone: bool) {
        let Timing { heartbeat_ms, election_ms } = self.timing();
        let listened_ms = if is_alone { election_ms * 5 } else { heartbeat_ms * 4 };
        tokio::time::sleep_until((self.started + Duration::from_millis(listened_ms)).into()).await;
    }

    /// Builds the response to an identity query.
    pub(super) fn say_who(&self) -> RaftResponse {
        match self.group() {
            Some(group) => {
                let own = group.identity();
                let born = self.state().is_bootstrapped() || !group.members().is_empty();
                let cluster_id = own.bootstrap.cluster_id.clone();
                let (format_level, unused) = (FORMAT_LEVEL, self.is_cluster_unused());
                RaftResponse {
                    member: own.member,
                    cluster_id,
                    born,
                    unused,
                    format_level,
                    ..Default::default()
                }
            }
            None => RaftResponse {
                wanted_by: self.wanted_by().unwrap_or_default(),
                format_level: FORMAT_LEVEL,
                ..Default::default()
            },
        }
    }

    /// Queries the identity of the process at `address`.
    ///
    /// # Errors
    /// `Unavailable` if the process is unreachable.
    pub(super) async fn who(&self, address: &str) -> Result<Who, Error> {
        match self.ask_who(address, Kind::Who).await {
            Ok(answer) if answer.member > 0 => {
                let RaftResponse { member, cluster_id, born, unused, .. } = answer;
                Ok(Who::Member { member, cluster_id, born, unused })
            }
            Ok(answer) if answer.wanted_by.is_empty() => Ok(Who::Nobody),
            Ok(answer) => Ok(Who::Lost(answer.wanted_by)),
            // Older versions do not support the query. Send a vote request without a recipient instead, and
            // inspect the error.
            Err(error) if error.kind == ErrorKind::Invalid => match self.ask_who(address, Kind::Vote).await {
                Err(error) if error.message.starts_with(NO_CLUSTER) => Ok(Who::Nobody),
                Err(error) => Err(Error::new(ErrorKind::Conflict, format!("{address}: {error}"))),
                Ok(_) => Err(Error::new(ErrorKind::Invalid, format!("{address} answers strangely"))),
            },
            Err(error) => Err(error),
        }
    }

    async fn ask_who(&self, address: &str, kind: Kind) -> Result<RaftResponse, Error> {
        let client = self.dial.metadata(address)?;
        let request = RaftRequest { kind: kind.into(), ..Default::default() };
        match timeout(WHO_TIMEOUT, client.raft(request)).await {
            Ok(Err(error)) if error.kind == ErrorKind::Invalid => Err(error),
            Ok(Err(error)) if error.message.starts_with(NO_CLUSTER) => Err(error),
            Ok(Err(error)) => Err(unreachable(address, &error.message)),
            Ok(answer) => answer,
            Err(_) => Err(unreachable(address, "no answer in time")),
        }
    }
}

pub(super) fn unreachable(address: &str, why: &str) -> Error {
    let text = format!("metadata member {address} does not answer ({why}); start it, then try again");
    Error::new(ErrorKind::Unavailable, text)
}
