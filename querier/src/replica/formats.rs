//! Storage format checks for rolling upgrades, during which older data nodes cannot read everything that this
//! version writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use tricord_model::{NodeId, ShardId};
use tricord_storage as storage;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind};

use super::send::Peer;
use super::{ReplicaHandle, Replicas};

/// Timeout for requesting a node's storage format.
const LIMIT: Duration = Duration::from_secs(3);
/// Retry delay suggested to clients whose writes must wait for a node to be upgraded.
const COME_BACK: Duration = Duration::from_secs(5);
/// The cluster format level at which all data nodes can read dense columns.
const DENSE_LEVEL: u32 = 3;

/// Requests a node's storage format version.
pub(super) async fn ask_format(node: &dyn DataNode) -> Result<u32, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, "the data node does not say which format it stores");
    Ok(timeout(LIMIT, node.status(pb::NodeStatusRequest::default())).await.map_err(late)??.format)
}

impl Replicas {
    /// Enables the storage features that all nodes at this format level can read.
    pub(super) fn follow_format_level(&self, level: u32) {
        if level >= DENSE_LEVEL {
            self.store.allow_dense_columns();
        }
    }

    /// Rejects a backup that may contain dense columns until all data nodes can read them.
    pub(super) fn check_all_read(&self, format: u32) -> Result<(), Error> {
        if format < storage::DENSE_SINCE || self.cluster.map().format_level >= DENSE_LEVEL {
            return Ok(());
        }
        let text = format!(
            "a backup of format {format} waits until everything is upgraded: see `tricord cluster status`"
        );
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Rejects sending a snapshot to a node whose storage format is older than the shard's. The replica would
    /// count as in sync but be unreadable.
    pub(super) fn check_reads(&self, shard: ShardId, (node, format): (NodeId, u32)) -> Result<(), Error> {
        if format >= self.store.format_of(shard)? {
            return Ok(());
        }
        let text =
            format!("data node {node} is of an older build that cannot read shard {shard}: upgrade it");
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Requests a peer's storage format once per peer session. The request runs in its own task, so that it
    /// does not delay lease heartbeats.
    pub(super) fn learn_format(&self, peer: &Arc<Peer>, node: Arc<dyn DataNode>, session: u64) {
        if peer.asked.swap(session, Ordering::AcqRel) == session {
            return;
        }
        let peer = Arc::clone(peer);
        tokio::spawn(async move {
            let answer = ask_format(&*node).await;
            let is_current = || peer.asked.load(Ordering::Acquire) == session;
            match answer {
                Ok(format) if is_current() => *peer.format.lock() = Some(format),
                Ok(_) => {}
                // Retry after the next lease heartbeat.
                _ => drop(peer.asked.compare_exchange(session, 0, Ordering::AcqRel, Ordering::Relaxed)),
            }
        });
    }

    /// Rejects log records while any replica runs a version that does not support them. That replica would
    /// fail to apply the entry and lose the shard.
    pub(crate) fn takes_logs(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.takes(handle, storage::LOGS_SINCE, "log records")
    }

    /// Like [`ReplicaManager::check_logs_supported`], for trace sampling entries.
    pub(crate) fn takes_samples(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.takes(handle, storage::SAMPLES_SINCE, "samples of traces")
    }

    fn takes(self: &Arc<Self>, handle: &ReplicaHandle, since: u32, what: &str) -> Result<(), Error> {
        let (view, shard) = (handle.peek(|machine| machine.view().clone()), handle.id);
        for node in view.in_sync.iter().chain(&view.joining).filter(|node| **node != self.node) {
            let format = *self.peer(*node).format.lock();
            match format {
                Some(format) if format >= since => {}
                Some(_) => {
                    let text = format!(
                        "data node {node} has a copy of shard {shard}, and is of an older build that stores no \
                         {what}: upgrade it"
                    );
                    // Make the client retry later. Holding the request here would tie up memory that other
                    // writes need.
                    return Err(Error::overloaded(text, COME_BACK));
                }
                None if view.in_sync.contains(node) => {
                    let text = format!("data node {node} has not said yet whether it stores {what}");
                    return Err(Error::new(ErrorKind::Unavailable, text));
                }
                // A joining replica may be down for a long time, and writes do not wait for it.
                None => {}
            }
        }
        Ok(())
    }
}
