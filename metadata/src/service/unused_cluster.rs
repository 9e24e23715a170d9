//! Replacement of a cluster that was created by mistake.
//!
//! If all members lose their disks and restart with `create_cluster` before any other process contacts them,
//! they cannot distinguish that from a first start and create a second cluster. The data nodes of the
//! original cluster never join it, so it stays without data, and `tricord cluster recover` may discard it.

use tricord_routing::short_cluster_id;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::raft::{MemberIdentity, RaftGroup};

impl MetadataMember {
    /// Returns true if this member creates clusters automatically and its cluster has never assigned a shard
    /// to a data node.
    pub(super) fn is_cluster_unused(&self) -> bool {
        let state = self.state();
        !self.config.create_among.is_empty()
            && state.is_bootstrapped()
            && state.shards.iter().all(|config| config.epoch.0 == 0)
    }

    /// Returns the error for a caller from another cluster. It is retryable, so that data nodes keep running
    /// and `tricord cluster recover` can read their shard map.
    pub(super) fn unused_cluster_error(&self, caller_cluster_id: &str) -> Error {
        let message = format!(
            "the caller belongs to cluster {}, but this metadata member belongs to the new, empty cluster \
             {}; if the metadata disks were lost, run `tricord cluster recover`",
            short_cluster_id(caller_cluster_id),
            short_cluster_id(&self.state().cluster_id)
        );
        Error::new(ErrorKind::Unavailable, message)
    }

    /// Stops `group` and replaces everything on the disk with `identity`. The caller holds `membership_lock`
    /// and opens the new group.
    pub(super) async fn discard_cluster(
        &self,
        group: &RaftGroup,
        identity: &MemberIdentity,
    ) -> Result<(), Error> {
        tracing::warn!(
            discarded = group.identity().bootstrap.cluster_id,
            recovered = identity.bootstrap.cluster_id,
            "discarding an unused cluster to recover the original cluster"
        );
        group.stop().await;
        self.controller.lock().step_down();
        self.ruler_leases.lock().step_down();
        self.disk.reset(identity)
    }
}
