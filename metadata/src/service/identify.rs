//! Identity checks that keep a lost disk from starting a second cluster. A member queries the identity of the
//! process at an address before it changes anything there. A process without an identity records calls from
//! existing clusters, which show that it has lost its data.

use std::time::{Duration, Instant};

use tokio::time::timeout;
use tricord_routing::{FORMAT_LEVEL, check_peer_level, short_cluster_id};
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::proto::metadata::{RaftRequest, RaftResponse};
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::format_level::UNSUPPORTED_FORMAT_LEVEL;
use crate::raft::RaftTiming;

/// Timeout for an identity query.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a recorded call from an existing cluster expires.
const CALL_TTL: Duration = Duration::from_secs(15);

/// A call from an existing cluster to a process that has no identity.
#[derive(Clone, Debug)]
pub(super) struct ForeignClusterCall {
    received_at: Instant,
    cluster_id: String,
    /// The intended recipient of a Raft message, or `None` if the caller was not a member.
    member: Option<u64>,
}

/// The result of an identity query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PeerIdentity {
    /// The process has no identity, and no cluster is calling it.
    Empty,
    /// The process has no identity, but the cluster with this ID expects a member at its address or includes its other
    /// roles.
    LostDisk(String),
    /// A member. If `unused` is set, a recovery may discard its cluster.
    Member { member: u64, cluster_id: String, bootstrapped: bool, unused: bool },
}

impl MetadataMember {
    /// Records the cluster that the other roles of this process belong to. The member then rejects requests to create
    /// another cluster.
    pub fn set_process_cluster(&self, cluster_id: &str) {
        self.process_cluster.get_or_init(|| cluster_id.to_owned());
    }

    /// Records a call from cluster `cluster_id` if this process has no identity.
    pub(super) fn record_foreign_call(&self, cluster_id: &str, member: Option<u64>) {
        if cluster_id.is_empty() || self.group().is_some() {
            return;
        }

        let mut call = self.foreign_call.lock();
        // Only calls from members name the recipient, so keep that ID when a data node calls.
        let previous = call
            .as_ref()
            .filter(|call| call.received_at.elapsed() < CALL_TTL && call.cluster_id == cluster_id);
        let member = member.or_else(|| previous.and_then(|call| call.member));
        let has_changed = previous.is_none_or(|call| call.member != member);
        *call = Some(ForeignClusterCall {
            received_at: Instant::now(),
            cluster_id: cluster_id.to_owned(),
            member,
        });
        drop(call);

        if has_changed && let Some(hint) = self.lost_disk_hint() {
            tracing::warn!("{hint}");
        }
    }

    fn recent_foreign_call(&self) -> Option<ForeignClusterCall> {
        self.foreign_call.lock().clone().filter(|call| call.received_at.elapsed() < CALL_TTL)
    }

    /// Returns the ID of the cluster that expects a member at this process's address or includes its other roles.
    pub(super) fn calling_cluster(&self) -> Option<String> {
        self.recent_foreign_call().map(|call| call.cluster_id).or_else(|| self.process_cluster.get().cloned())
    }

    /// Returns instructions for the operator if this process has no identity but a cluster exists.
    pub(super) fn lost_disk_hint(&self) -> Option<String> {
        let address = &self.config.advertise;
        let Some(ForeignClusterCall { cluster_id, member, .. }) = self.recent_foreign_call() else {
            let cluster_id = short_cluster_id(self.process_cluster.get()?);
            return Some(format!(
                "the process at {address} belongs to cluster {cluster_id}, but is not in its metadata group; \
                 check that the members in --metadata are running, and add it with `tricord cluster join {address}`"
            ));
        };

        let cluster_id = short_cluster_id(&cluster_id);
        Some(match member {
            Some(member) => format!(
                "cluster {cluster_id} expects member {member} at {address}, but its directory is empty; \
                 run `tricord cluster replace {member} {address} --metadata …` with the addresses of the \
                 other members, or `tricord cluster recover` if a majority of them is lost"
            ),
            None => format!(
                "processes of cluster {cluster_id} expect a metadata member at {address}, but its \
                 directory is empty; add it to the metadata group (`tricord cluster join` or `replace`), \
                 or run `tricord cluster recover` if the group is lost"
            ),
        })
    }

    /// Returns the error for a member without a cluster, with instructions for the operator.
    pub(super) fn no_cluster_error(&self) -> Error {
        let message = match self.lost_disk_hint() {
            Some(hint) => format!("no cluster yet on this metadata member: {hint}"),
            None => match self.config.create_among.first() {
                Some(first) => {
                    format!(
                        "no cluster yet: {first} creates it as soon as all members listed in --metadata \
                         respond"
                    )
                }
                None => "no cluster yet: run `tricord cluster init` once".to_owned(),
            },
        };
        Error::new(ErrorKind::Unavailable, message)
    }

    /// Waits until the members of an existing cluster have had time to call this process.
    ///
    /// If the new member list includes other members, they are queried directly and a short wait suffices. If
    /// it includes only this member, this process may have been the leader of an existing cluster before it
    /// lost its disk. In that case, no call arrives until the next election, which starts up to four election
    /// timeouts after the last heartbeat.
    pub(super) async fn wait_for_foreign_calls(&self, is_only_member: bool) {
        let RaftTiming { heartbeat_ms, election_ms } = self.timing();
        let wait_ms = if is_only_member { election_ms * 5 } else { heartbeat_ms * 4 };
        tokio::time::sleep_until((self.started + Duration::from_millis(wait_ms)).into()).await;
    }

    /// Builds the response to an identity query.
    pub(super) fn identity_response(&self) -> RaftResponse {
        match self.group() {
            Some(group) => {
                let identity = group.identity();
                let bootstrapped = self.state().is_bootstrapped() || !group.members().is_empty();
                let cluster_id = identity.bootstrap.cluster_id.clone();
                let unused = self.is_cluster_unused();
                let state = self.state();
                let awaits_import = if state.is_bootstrapped() {
                    state.awaits_import
                } else {
                    identity.recovery.as_ref().is_some_and(|recovery| recovery.import_format_level.is_some())
                };
                RaftResponse {
                    member: identity.member,
                    cluster_id,
                    born: bootstrapped,
                    unused,
                    awaits_import,
                    scrubbed_version: self.deletions.lock().scrubbed_version,
                    format_level: FORMAT_LEVEL,
                    ..Default::default()
                }
            }
            None => RaftResponse {
                wanted_by: self.calling_cluster().unwrap_or_default(),
                format_level: FORMAT_LEVEL,
                ..Default::default()
            },
        }
    }

    /// Returns the identity of the process at `address`, and the highest format level that it supports.
    ///
    /// # Errors
    /// `Unavailable` if the process is unreachable, or `Invalid` if it cannot be a member of a cluster at `cluster_level`.
    pub(super) async fn identify(
        &self,
        address: &str,
        cluster_level: u32,
    ) -> Result<(PeerIdentity, u32), Error> {
        let response = self.query_identity(address).await?;
        let RaftResponse { member, cluster_id, born: bootstrapped, unused, wanted_by, format_level, .. } =
            response;
        check_peer_level(&format!("metadata member {address}"), format_level, cluster_level)
            .map_err(|message| Error::new(ErrorKind::Invalid, message))?;

        let identity = match member {
            0 if wanted_by.is_empty() => PeerIdentity::Empty,
            0 => PeerIdentity::LostDisk(wanted_by),
            _ => PeerIdentity::Member { member, cluster_id, bootstrapped, unused },
        };
        Ok((identity, format_level))
    }

    pub(super) async fn query_identity(&self, address: &str) -> Result<RaftResponse, Error> {
        let client = self.dialer.metadata(address)?;
        let request = RaftRequest { kind: Kind::Who.into(), ..Default::default() };
        match timeout(IDENTIFY_TIMEOUT, client.raft(request)).await {
            // Only a release that predates the query rejects it.
            Ok(Err(error)) if error.kind == ErrorKind::Invalid => {
                Ok(RaftResponse { format_level: UNSUPPORTED_FORMAT_LEVEL, ..Default::default() })
            }
            Ok(Err(error)) => Err(unreachable_error(address, &error.message)),
            Ok(response) => response,
            Err(_) => Err(unreachable_error(address, "request timed out")),
        }
    }
}

pub(super) fn unreachable_error(address: &str, reason: &str) -> Error {
    let message = format!("metadata member {address} is unreachable ({reason}); start it, then retry");
    Error::new(ErrorKind::Unavailable, message)
}
