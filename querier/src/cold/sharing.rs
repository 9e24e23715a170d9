//! Verifies that replicas share their cold storage. A node without cold data cannot otherwise tell that its directory is
//! not mounted, and would move the only copy of a day to its own disk.

use futures::future::try_join_all;
use tricord_model::NodeId;
use tricord_storage as storage;
use tricord_wire::proto::datanode::NodeStatusRequest;
use tricord_wire::{Error, ErrorKind};

use super::ColdTier;
use crate::replica::ReplicaHandle;

impl ColdTier {
    /// Fails unless every other in-sync replica, or else another node, can read a file that this node has just written.
    pub(super) async fn verify_sharing(&self, handle: &ReplicaHandle) -> Result<(), Error> {
        let map = self.replicas.cluster.map();
        let mut peers = handle.inspect_machine(|machine| machine.view().in_sync.clone());
        peers.retain(|peer| *peer != self.replicas.node);

        // A sole replica can still move to another node.
        if peers.is_empty() {
            let other = map.nodes.iter().find(|node| node.alive && node.id != self.replicas.node);
            peers.extend(other.map(|node| node.id));
        }
        if peers.is_empty() && map.nodes.len() > 1 {
            return Err(Error::new(
                ErrorKind::Unavailable,
                "no other data node is alive to verify cold storage",
            ));
        }

        let probe = rand::random();
        let requests = try_join_all(peers.into_iter().map(|peer| self.request_probe(peer, probe)));
        self.bucket.with_probe(probe, requests).await.map_err(storage::Error::from)?.map(drop)
    }

    pub(crate) async fn has_probe(&self, probe: u64) -> bool {
        self.bucket.has_probe(probe).await
    }

    async fn request_probe(&self, peer: NodeId, probe: u64) -> Result<(), Error> {
        let node = self.replicas.cluster.data_node(peer)?;
        let request = NodeStatusRequest { cold_probe: Some(probe), ..NodeStatusRequest::default() };

        if let Ok(status) = tokio::time::timeout(self.settings.timeout.into(), node.status(request)).await
            && status?.has_cold_probe == Some(true)
        {
            return Ok(());
        }

        let message = format!(
            "node {peer} cannot read what this node writes to cold storage; check that both have the same \
             --cold-storage, and that its volume is mounted"
        );
        Err(Error::new(ErrorKind::Unavailable, message))
    }
}
