//! The progress of a restore with another shard count. It is stored in the new cluster, so that the restore can resume
//! on any machine.

use serde::{Deserialize, Serialize};
use tricord_metadata_client::namespaces::{Namespace, RESTORE_CHECKPOINTS};
use tricord_metadata_client::{ClusterHandle, ETag, ObjectCollection, Precondition, StoredObject};
use tricord_model::Tenant;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The key of the checkpoint in the default tenant's collection.
const KEY: &str = "reshard";

/// The writes that the cluster has acknowledged. Only the write after them may have been stored too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A hash of the backup's name and of the shards that are restored.
    pub(super) plan: u64,
    /// The number of finished steps.
    pub(super) steps: usize,
    /// The number of acknowledged writes in the next step.
    pub(super) writes: u64,
    /// A hash of those writes.
    digest: u64,
}

impl StoredObject for Checkpoint {
    const NAMESPACE: &'static Namespace = &RESTORE_CHECKPOINTS;
}

impl Checkpoint {
    /// Returns the checkpoint after `steps` finished steps.
    pub(super) fn new(plan: u64, steps: usize) -> Self {
        Self { plan, steps, writes: 0, digest: 0 }
    }

    /// Returns the checkpoint after one more write.
    pub(super) fn after(self, request: &pb::WriteRequest) -> Self {
        let digest =
            request.shards.iter().fold(self.digest, |digest, part| xxh3_64_with_seed(&part.batch, digest));
        Self { writes: self.writes + 1, digest, ..self }
    }

    pub(super) async fn read(cluster: &ClusterHandle) -> Result<Option<Self>, Error> {
        let mut objects = ObjectCollection::<Self>::new(cluster.clone(), &Tenant::default());
        objects.refresh().await?;
        Ok(objects.get(KEY)?.map(|(checkpoint, _)| checkpoint))
    }

    /// Stores the checkpoint. Repeating the call is safe. Fails if another process has replaced `previous`.
    pub(super) async fn write(self, cluster: &ClusterHandle, previous: Option<Self>) -> Result<(), Error> {
        let precondition = match previous {
            Some(previous) => Precondition::Matches(vec![previous.etag()?]),
            None => Precondition::Absent,
        };

        let mut objects = ObjectCollection::<Self>::new(cluster.clone(), &Tenant::default());
        let is_written = objects.write(KEY, Some(&self), &precondition).await?;
        if is_written || Self::read(cluster).await? == Some(self) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Invalid, "another process is restoring this cluster"))
    }

    fn etag(self) -> Result<ETag, Error> {
        Ok(ETag::from_content(&serde_json::to_vec(&self).map_err(Error::internal)?))
    }
}
