//! Detects that `tricord cluster recover` has replaced this member's group. A group that was considered lost
//! may return with its disks. The member detects the newer group from the shard map version that callers
//! send, which data nodes keep across restarts.

use std::sync::atomic::Ordering;

use tricord_routing::group_generation;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::raft::MetaKey;

impl MetadataMember {
    /// Permanently disables this member and fails if the caller's shard map `version` comes from a newer
    /// group of the same cluster.
    pub(super) fn step_down_if_superseded(&self, cluster_id: &str, version: u64) -> Result<(), Error> {
        let state = self.state();
        let caller_generation = group_generation(version);
        if !state.is_bootstrapped()
            || cluster_id != state.cluster_id
            || caller_generation <= group_generation(state.version)
        {
            return Ok(());
        }
        if !self.superseded.swap(true, Ordering::Relaxed) {
            tracing::error!("{}", self.superseded_error());
        }
        self.disk.put(MetaKey::Superseded, &caller_generation, true)?;
        Err(self.superseded_error())
    }

    /// Returns the error with which a superseded member responds to every request.
    pub(super) fn superseded_error(&self) -> Error {
        let message = format!(
            "the cluster's metadata group was recovered without this member, which is now disabled; \
             stop it, empty its directory, restart it and run `tricord cluster join {}`",
            self.config.advertise
        );
        Error::new(ErrorKind::Unavailable, message)
    }
}
