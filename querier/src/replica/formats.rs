//! Storage format checks for rolling upgrades, during which older data nodes cannot read everything that this
//! version writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use tricord_model::{NodeId, ShardId};
use tricord_routing::{ARCHIVES_FORMAT_LEVEL, PROFILE_DELETES_FORMAT_LEVEL};
use tricord_runtime::now_ms;
use tricord_storage as storage;
use tricord_storage::traces::RandomnessSource;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind};

use super::send::PeerState;
use super::{ReplicaHandle, ReplicaManager};

/// Timeout for requesting a node's storage format.
const FORMAT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a new cluster to raise its format level.
const FORMAT_LEVEL_TIMEOUT: Duration = Duration::from_secs(10);
/// Retry delay suggested to clients whose writes must wait for a node to be upgraded.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The cluster format level at which all data nodes can read dense columns.
const DENSE_COLUMNS_LEVEL: u32 = 3;
/// The cluster format level at which all data nodes can read version 2 of log blocks.
const LOG_BLOCKS_V2_LEVEL: u32 = 5;
/// The cluster format level at which all data nodes can read sampling decisions that hash trace IDs.
const HASHED_SAMPLING_LEVEL: u32 = 5;
/// The cluster format level at which all data nodes support the cold tier.
const COLD_TIER_LEVEL: u32 = 5;
/// The cluster format level at which all data nodes can read downsampled series.
const DOWNSAMPLING_LEVEL: u32 = 5;
/// The cluster format level at which all data nodes can apply expiry entries.
const EXPIRY_LEVEL: u32 = 6;
/// The cluster format level at which all data nodes can read months, and flushes of several windows.
const LONG_GENERATIONS_LEVEL: u32 = 6;
/// The cluster format level at which all data nodes can read version 3 of log blocks.
const LOG_BLOCKS_V3_LEVEL: u32 = 7;

/// Requests a node's status, which has its storage format version.
pub(super) async fn fetch_status(node: &dyn DataNode) -> Result<pb::NodeStatusResponse, Error> {
    let timed_out =
        |_| Error::new(ErrorKind::Timeout, "timeout requesting the storage format of a data node");
    timeout(FORMAT_REQUEST_TIMEOUT, node.status(pb::NodeStatusRequest::default())).await.map_err(timed_out)?
}

impl ReplicaManager {
    /// Enables the storage features that all nodes at this format level can read.
    pub(super) fn apply_format_level(&self, level: u32) {
        if level >= DENSE_COLUMNS_LEVEL {
            self.store.allow_dense_columns();
        }
        if level >= LOG_BLOCKS_V2_LEVEL {
            self.store.allow_log_blocks_v2();
        }
        if level >= LOG_BLOCKS_V3_LEVEL {
            self.store.allow_log_blocks_v3();
        }
        if self.cluster.is_restoring() {
            self.store.pause_downsampling();
        } else if level >= DOWNSAMPLING_LEVEL {
            self.store.allow_downsampling();
        }
        if level >= LONG_GENERATIONS_LEVEL {
            self.store.allow_long_generations(now_ms());
        }
    }

    /// Returns the sources of randomness that all data nodes can read in a sampling decision.
    pub(crate) fn randomness_sources(&self) -> &'static [RandomnessSource] {
        match self.cluster.map().format_level {
            HASHED_SAMPLING_LEVEL.. => &[RandomnessSource::IdSuffix, RandomnessSource::IdHash],
            _ => &[RandomnessSource::IdSuffix],
        }
    }

    /// Rejects a backup until all data nodes can read its format.
    pub(super) fn check_cluster_supports_format(&self, format: u32) -> Result<(), Error> {
        let required_level = match format {
            storage::PROFILE_DELETES_SINCE.. => PROFILE_DELETES_FORMAT_LEVEL,
            storage::EXPIRY_SINCE => EXPIRY_LEVEL,
            storage::ARCHIVES_SINCE => ARCHIVES_FORMAT_LEVEL,
            storage::DENSE_COLUMNS_SINCE => DENSE_COLUMNS_LEVEL,
            _ => 0,
        };
        if self.cluster.map().format_level >= required_level {
            return Ok(());
        }
        let message = format!(
            "cannot restore a backup of format {format} until all nodes are upgraded; see `tricord \
             cluster status`"
        );
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    /// Rejects sending a snapshot to a node whose storage format is older than the shard's. The replica would
    /// count as in sync but be unreadable.
    pub(super) fn check_peer_supports_shard(
        &self,
        shard: ShardId,
        (node, format): (NodeId, u32),
    ) -> Result<(), Error> {
        if format >= self.store.required_format(shard)? {
            return Ok(());
        }
        let message =
            format!("data node {node} runs an older version that cannot read shard {shard}; upgrade it");
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    /// Requests a peer's storage format once per peer session. The request runs in its own task, so that it
    /// does not delay lease heartbeats.
    pub(super) fn refresh_peer_format(&self, peer: &Arc<PeerState>, node: Arc<dyn DataNode>, session: u64) {
        if peer.format_session.swap(session, Ordering::AcqRel) == session {
            return;
        }

        let peer = Arc::clone(peer);
        tokio::spawn(async move {
            let response = fetch_status(&*node).await.map(|status| status.format);
            let is_current = || peer.format_session.load(Ordering::Acquire) == session;
            match response {
                Ok(format) if is_current() => *peer.format.lock() = Some(format),
                Ok(_) => {}
                // Retry after the next lease heartbeat.
                _ => drop(peer.format_session.compare_exchange(
                    session,
                    0,
                    Ordering::AcqRel,
                    Ordering::Relaxed,
                )),
            }
        });
    }

    /// Rejects log records while any replica runs a version that does not support them. That replica would
    /// fail to apply the entry and lose the shard.
    pub(crate) fn check_logs_supported(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::LOGS_SINCE, "log records")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for profiles.
    pub(crate) fn check_profiles_supported(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::PROFILES_SINCE, "profiles")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for deletes of profiles.
    pub(crate) fn check_profile_deletes_supported(
        self: &Arc<Self>,
        handle: &ReplicaHandle,
    ) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::PROFILE_DELETES_SINCE, "deletes of profiles")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for trace sampling entries.
    pub(crate) fn check_sampling_supported(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::TRACE_SAMPLING_SINCE, "trace sampling decisions")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for the entries of an archive.
    pub(crate) fn check_archives_supported(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::ARCHIVES_SINCE, "tag tables and snapshots")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for the freezes and records of the cold tier.
    pub(crate) fn check_cold_tier_supported(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.check_replicas_support(handle, storage::COLD_TIER_SINCE, "cold tier entries")
    }

    /// Returns whether all data nodes can apply expiry entries, after giving a new cluster time to find out.
    pub(crate) async fn wait_for_expiry_support(&self) -> bool {
        self.cluster.wait_for(FORMAT_LEVEL_TIMEOUT, |map| map.format_level >= EXPIRY_LEVEL).await.is_ok()
    }

    /// Rejects expiry entries during a restore, and until all data nodes can apply them.
    pub(crate) fn check_expiry_supported(&self) -> Result<(), Error> {
        if self.cluster.map().format_level < EXPIRY_LEVEL {
            let message = "expiry is paused until all nodes are upgraded; see `tricord cluster status`";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        self.check_not_restoring()
    }

    /// Returns whether this node is a shard's serving primary in a cluster that can use the cold tier.
    pub(crate) fn may_append_tiering_entries(&self, handle: &ReplicaHandle) -> bool {
        let now_ms = self.now_ms();
        self.cluster.map().format_level >= COLD_TIER_LEVEL
            && !self.cluster.is_restoring()
            && handle.inspect_machine(|machine| machine.check_writable(now_ms, machine.view().epoch).is_ok())
    }

    /// Returns whether every replica that can become primary labels service graph edges with namespaces and
    /// environments. An older replica would deliver a period again to other series, which counts it twice.
    /// These labels were released together with archives.
    pub(crate) fn supports_edge_scopes(self: &Arc<Self>, handle: &ReplicaHandle) -> bool {
        self.cluster.map().format_level >= ARCHIVES_FORMAT_LEVEL
            || self.check_archives_supported(handle).is_ok()
    }

    fn check_replicas_support(
        self: &Arc<Self>,
        handle: &ReplicaHandle,
        min_format: u32,
        feature: &str,
    ) -> Result<(), Error> {
        let view = handle.inspect_machine(|machine| machine.view().clone());
        let shard = handle.id;

        for node in view.in_sync.iter().chain(&view.joining).filter(|node| **node != self.node) {
            let format = *self.peer(*node).format.lock();
            match format {
                Some(format) if format >= min_format => {}
                Some(_) => {
                    let message = format!(
                        "data node {node} has a replica of shard {shard} but runs an older version that \
                         cannot store {feature}; upgrade it"
                    );
                    // Make the client retry later. Holding the request here would tie up memory that other
                    // writes need.
                    return Err(Error::overloaded(message, RETRY_AFTER));
                }
                None if view.in_sync.contains(node) => {
                    let message =
                        format!("data node {node} has not reported yet whether it supports {feature}");
                    return Err(Error::new(ErrorKind::Unavailable, message));
                }
                // A joining replica may be down for a long time, and writes do not wait for it.
                None => {}
            }
        }
        Ok(())
    }
}
