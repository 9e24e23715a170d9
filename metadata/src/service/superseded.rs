//! Detects that `tricord cluster recover` has replaced this member's group. A group that was considered lost
//! may return with its disks. Callers reveal the newer group through their shard map version, which data
//! nodes also keep across restarts.

use std::sync::atomic::Ordering;

use tricord_routing::generation;
use tricord_wire::{Error, ErrorKind};

use super::Member;
use crate::raft::Key;

impl Member {
    /// Permanently disables this member and fails if the caller's shard map `version` comes from a newer
    /// group of the same cluster.
    pub(super) fn give_way(&self, cluster_id: &str, version: u64) -> Result<(), Error> {
        let state = self.state();
        let newer = generation(version);
        if !state.is_bootstrapped() || cluster_id != state.cluster_id || newer <= generation(state.version) {
            return Ok(());
        }
        if !self.superseded.swap(true, Ordering::Relaxed) {
            tracing::error!("{}", self.gave_way());
        }
        self.disk.put(Key::Superseded, &newer, true)?;
        Err(self.gave_way())
    }

    /// Returns the error with which a superseded member responds to every request.
    pub(super) fn gave_way(&self) -> Error {
        let text = format!(
            "the cluster's metadata group was formed anew without this member, which takes no part any more: stop it, empty \
             its directory, and let it join (`tricord cluster join {}`)",
            self.config.advertise
        );
        Error::new(ErrorKind::Unavailable, text)
    }
}
