//! Sends Raft messages to other members through the metadata service's `Raft` RPC. Each message names its
//! cluster and recipient, so that a new member at the address of a lost one never accepts the old member's
//! messages. The responses of a member whose release is too old for the cluster are discarded, so it counts for no quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, MessageSummary};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tricord_metadata_client::Dialer;
use tricord_routing::{FORMAT_LEVEL, check_peer_level};
use tricord_wire::proto::metadata::RaftRequest;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::TypeConfig;
use crate::state::ClusterState;

/// Delay before retrying an unreachable member.
const RETRY_BACKOFF: std::time::Duration = std::time::Duration::from_millis(200);
/// Additional delay before a snapshot is sent again to an unreachable member. Each attempt encodes a chunk, and
/// every few attempts load the whole snapshot.
const SNAPSHOT_RETRY_BACKOFF: std::time::Duration = std::time::Duration::from_secs(2);

/// The time of each peer's last response, and the format level that it reported.
pub(super) type LastContact = Arc<Mutex<BTreeMap<u64, (Instant, u32)>>>;

/// Creates a client for each peer.
pub(crate) struct PeerFactory {
    dialer: Arc<dyn Dialer>,
    cluster_id: String,
    last_contact: LastContact,
    states: watch::Receiver<Arc<ClusterState>>,
    /// The address and the connection of each member. Raft requests a new client for every vote and linearizable read,
    /// whose timeout leaves no time for a TLS handshake on a busy or distant host.
    connections: BTreeMap<u64, (String, Arc<dyn Metadata>)>,
}

impl PeerFactory {
    pub(super) fn new(
        dialer: Arc<dyn Dialer>,
        cluster_id: String,
        last_contact: LastContact,
        states: watch::Receiver<Arc<ClusterState>>,
    ) -> Self {
        Self { dialer, cluster_id, last_contact, states, connections: BTreeMap::new() }
    }

    fn connect(&mut self, target: u64, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        if let Some((_, client)) = self.connections.get(&target).filter(|(known, _)| known == address) {
            return Ok(client.clone());
        }

        let client = self.dialer.metadata(address)?;
        self.connections.insert(target, (address.to_owned(), client.clone()));
        Ok(client)
    }
}

/// Raft client for one other member.
pub(crate) struct PeerClient {
    target: u64,
    /// The member's name in error messages.
    name: String,
    cluster_id: String,
    client: Result<Arc<dyn Metadata>, Error>,
    last_contact: LastContact,
    states: watch::Receiver<Arc<ClusterState>>,
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerClient {
        PeerClient {
            target,
            name: format!("metadata member {target} ({})", node.addr),
            cluster_id: self.cluster_id.clone(),
            client: self.connect(target, &node.addr),
            last_contact: self.last_contact.clone(),
            states: self.states.clone(),
        }
    }
}

type PeerError<E = openraft::error::Infallible> = RPCError<u64, BasicNode, RaftError<u64, E>>;

impl PeerClient {
    /// Records a response of the member. Fails if its format level is too low for the cluster.
    fn record_contact(&self, level: u32) -> Result<(), Error> {
        let previous = self.last_contact.lock().insert(self.target, (Instant::now(), level));
        let cluster_level = self.states.borrow().format_level;
        let Err(message) = check_peer_level(&self.name, level, cluster_level) else { return Ok(()) };

        let error = Error::new(ErrorKind::Invalid, message);
        if previous.is_none_or(|(_, previous_level)| previous_level != level) {
            tracing::error!(%error, "ignoring a metadata member");
        }
        Err(error)
    }

    async fn send<Q, A, E>(&self, kind: Kind, message: &Q, option: &RPCOption) -> Result<A, PeerError<E>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let client = self.client.as_ref().map_err(|error| RPCError::Unreachable(Unreachable::new(error)))?;
        let body =
            serde_json::to_vec(message).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let request = RaftRequest {
            kind: kind.into(),
            cluster_id: self.cluster_id.clone(),
            to_member: self.target,
            body: body.into(),
            format_level: FORMAT_LEVEL,
        };

        let response = match tokio::time::timeout(option.hard_ttl(), client.raft(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(RPCError::Unreachable(Unreachable::new(&error))),
            Err(_) => return Err(timeout_error(kind, self.target, option)),
        };
        if response.member != self.target {
            let message = format!(
                "received a response from member {} instead of member {}",
                response.member, self.target
            );
            return Err(RPCError::Unreachable(Unreachable::new(&Error::new(ErrorKind::Invalid, message))));
        }

        self.record_contact(response.format_level)
            .map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        let result: Result<A, RaftError<u64, E>> = serde_json::from_slice(&response.body)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        result.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, error)))
    }
}

fn timeout_error<E: std::error::Error>(kind: Kind, target: u64, option: &RPCOption) -> PeerError<E> {
    let action = match kind {
        Kind::Vote => RPCTypes::Vote,
        Kind::Snapshot => RPCTypes::InstallSnapshot,
        Kind::Append | Kind::Identify | Kind::Who => RPCTypes::AppendEntries,
    };
    RPCError::Timeout(Timeout { action, id: 0, target, timeout: option.hard_ttl() })
}

impl RaftNetwork<TypeConfig> for PeerClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, PeerError> {
        self.send(Kind::Append, &rpc, &option).await
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, PeerError<InstallSnapshotError>> {
        let result = self.send(Kind::Snapshot, &rpc, &option).await;
        match &result {
            Ok(_) if rpc.offset == 0 => {
                tracing::info!(to = self.target, snapshot = rpc.summary(), "sending metadata snapshot");
            }
            Err(RPCError::Unreachable(_)) => tokio::time::sleep(SNAPSHOT_RETRY_BACKOFF).await,
            _ => {}
        }
        result
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, PeerError> {
        self.send(Kind::Vote, &rpc, &option).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_BACKOFF))
    }
}

#[cfg(test)]
mod tests {
    use tricord_metadata_client::TcpDialer;

    use super::*;

    #[tokio::test]
    async fn clients_share_a_connection_until_the_address_changes() {
        let (_, states) = watch::channel(Arc::default());
        let mut factory =
            PeerFactory::new(Arc::new(TcpDialer), String::new(), LastContact::default(), states);
        let mut connect =
            async |address: &str| factory.new_client(2, &BasicNode::new(address)).await.client.unwrap();

        let first = connect("127.0.0.1:1").await;
        assert!(Arc::ptr_eq(&first, &connect("127.0.0.1:1").await));
        assert!(!Arc::ptr_eq(&first, &connect("127.0.0.1:2").await));
    }
}
