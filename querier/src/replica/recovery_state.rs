//! Cluster state that a data node reports for operations without the metadata service: backing up directly
//! from data nodes, and recovering a lost metadata group. During a recovery, the data nodes confirm that the
//! old group is gone and ensure that only one new group is formed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use tricord_metadata_client::convert;
use tricord_model::ShardId;
use tricord_replication::ReplicaConfig;
use tricord_routing::{ShardConfig, ShardMap};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::ReplicaManager;

/// Time after which another client may take over a recovery claim.
const CLAIM_TTL: Duration = Duration::from_secs(60);

/// File that keeps the newest shard map across restarts. It contains a CRC32C checksum followed by the
/// protobuf message.
const MAP_FILE: &str = "shard-map";
/// Minimum interval between writes of the map file.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);

/// The client that is recovering the metadata group, and when it last acquired the claim.
#[derive(Default)]
pub(crate) struct RecoveryClaim(Mutex<Option<(String, Instant)>>);

impl RecoveryClaim {
    /// Grants the claim to `claimant`, unless another client holds it. An empty `claimant` claims nothing.
    pub(crate) fn acquire(&self, claimant: &str) -> Result<(), Error> {
        if claimant.is_empty() {
            return Ok(());
        }
        let mut claim = self.0.lock();
        if claim.as_ref().is_some_and(|(holder, since)| holder != claimant && since.elapsed() < CLAIM_TTL) {
            let message = "another client is recovering the metadata group; wait a minute, then check the cluster \
                 status";
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        *claim = Some((claimant.to_owned(), Instant::now()));
        Ok(())
    }
}

/// Reads the encoded shard map from a node's directory. Returns an empty vector if the file is missing or
/// corrupt.
pub(crate) fn read_map(dir: &Path) -> Vec<u8> {
    let bytes = fs::read(dir.join(MAP_FILE)).unwrap_or_default();
    match bytes.split_first_chunk::<4>() {
        Some((crc, map)) if u32::from_be_bytes(*crc) == crc32c::crc32c(map) => map.to_vec(),
        _ => Vec::new(),
    }
}

fn write_map(dir: &Path, map: &[u8]) -> io::Result<()> {
    let crc = crc32c::crc32c(map).to_be_bytes();
    tricord_file_io::replace(&dir.join(MAP_FILE), &[&crc, map].concat())
}

impl ReplicaManager {
    /// Persists each new shard map until shutdown, and once more at shutdown, because the handovers of
    /// stopping nodes change the map.
    pub(super) async fn persist_maps(self: Arc<Self>, dir: PathBuf) {
        let mut maps = self.cluster.subscribe();
        loop {
            maps.mark_unchanged();
            self.persist_current_map(&dir).await;
            let next = async {
                tokio::time::sleep(PERSIST_INTERVAL).await;
                maps.changed().await
            };
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                changed = next => if changed.is_err() { return },
            }
        }
        self.persist_current_map(&dir).await;
    }

    /// Writes the current map to disk, including configurations that this node has applied but the map does
    /// not show yet.
    async fn persist_current_map(&self, dir: &Path) {
        let mut map = ShardMap::clone(&self.cluster.map());
        if map.version == 0 || map.cluster_id != self.cluster_id {
            return;
        }

        for handle in self.handles() {
            let view = handle.inspect_machine(|machine| machine.view().clone());
            if let Some(config) =
                map.shards.get_mut(handle.id.0 as usize).filter(|config| config.epoch < view.epoch)
            {
                let ReplicaConfig { epoch, primary, in_sync, joining } = view;
                *config = ShardConfig { shard: handle.id, epoch, primary, in_sync, joining };
            }
        }

        let map = convert::map_to_proto(&map).encode_to_vec();
        let dir = dir.to_owned();
        if let Err(error) = blocking(move || write_map(&dir, &map)).await {
            tracing::warn!(%error, "cannot persist the shard map");
        }
    }

    /// Acquires the recovery claim if `request.claim` is set, and adds this node's view of the cluster to
    /// `status` if `request.cluster` is set.
    ///
    /// # Errors
    /// Returns `Conflict` if another client is recovering the metadata group.
    pub(crate) fn add_cluster_status(
        &self,
        request: &pb::NodeStatusRequest,
        status: &mut pb::NodeStatusResponse,
    ) -> Result<(), Error> {
        self.recovery_claim.acquire(&request.claim)?;
        if !request.cluster {
            return Ok(());
        }

        status.cluster_id.clone_from(&self.cluster_id);
        status.map_age_ms = u64::try_from(self.cluster.map_age().as_millis()).unwrap_or(u64::MAX);
        status.map = convert::map_to_proto(&self.cluster.map()).encode_to_vec().into();

        for replica in &mut status.replicas {
            let Some(handle) = self.shard(ShardId(replica.shard)) else { continue };
            let view = handle.inspect_machine(|machine| machine.view().clone());
            replica.view_epoch = view.epoch.0;
            replica.primary = view.primary.map_or(0, |node| node.0);
            replica.in_sync = view.in_sync.iter().map(|node| node.0).collect();
            replica.joining = view.joining.iter().map(|node| node.0).collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_client_can_claim_recovery() {
        let claim = RecoveryClaim::default();
        claim.acquire("a").unwrap();
        claim.acquire("a").unwrap();
        assert_eq!(claim.acquire("b").unwrap_err().kind, ErrorKind::Conflict);
    }

    #[test]
    fn ignores_corrupt_map_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read_map(dir.path()).is_empty());
        write_map(dir.path(), b"a map").unwrap();
        assert_eq!(read_map(dir.path()), b"a map");
        let file = dir.path().join(MAP_FILE);
        let mut bytes = fs::read(&file).unwrap();
        bytes[6] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert!(read_map(dir.path()).is_empty());
    }
}
