//! What other data nodes store: while a cluster is upgraded, some are of a build that cannot read all that this one writes.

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

/// How long a node may take to say what it stores.
const LIMIT: Duration = Duration::from_secs(3);
/// When those should come back who wait for a node to be upgraded.
const COME_BACK: Duration = Duration::from_secs(5);
/// The cluster's format level from which all data nodes read dense columns.
const DENSE_LEVEL: u32 = 3;

/// Asks a node what it stores.
pub(super) async fn ask_format(node: &dyn DataNode) -> Result<u32, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, "the data node does not say which format it stores");
    Ok(timeout(LIMIT, node.status(pb::NodeStatusRequest::default())).await.map_err(late)??.format)
}

impl Replicas {
    /// Lets the store write what the whole cluster can read.
    pub(super) fn follow_format_level(&self, level: u32) {
        if level >= DENSE_LEVEL {
            self.store.allow_dense_columns();
        }
    }

    /// Refuses a backup that may have dense columns while not all data nodes read them.
    pub(super) fn check_all_read(&self, format: u32) -> Result<(), Error> {
        if format < storage::DENSE_SINCE || self.cluster.map().format_level >= DENSE_LEVEL {
            return Ok(());
        }
        let text = format!(
            "a backup of format {format} waits until everything is upgraded: see `tricord cluster status`"
        );
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Refuses a snapshot for a node that stores an older format than it has: that copy would count as in sync, and could
    /// not be read.
    pub(super) fn check_reads(&self, shard: ShardId, (node, format): (NodeId, u32)) -> Result<(), Error> {
        if format >= self.store.format_of(shard)? {
            return Ok(());
        }
        let text =
            format!("data node {node} is of an older build that cannot read shard {shard}: upgrade it");
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Asks a process once what it stores, beside the lease heartbeats, which must not wait for that.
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
                // The next lease heartbeat asks again.
                _ => drop(peer.asked.compare_exchange(session, 0, Ordering::AcqRel, Ordering::Relaxed)),
            }
        });
    }

    /// Refuses log records while a replica is of a build without them: it could not apply the entry, and would lose its copy
    /// of the shard.
    pub(crate) fn takes_logs(self: &Arc<Self>, handle: &ReplicaHandle) -> Result<(), Error> {
        self.takes(handle, storage::LOGS_SINCE, "log records")
    }

    /// The same for entries that sample traces.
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
                    // The sender waits, and not the request: that would take memory from others all the while.
                    return Err(Error::overloaded(text, COME_BACK));
                }
                None if view.in_sync.contains(node) => {
                    let text = format!("data node {node} has not said yet whether it stores {what}");
                    return Err(Error::new(ErrorKind::Unavailable, text));
                }
                // It may be away for long, and nobody waits for it.
                None => {}
            }
        }
        Ok(())
    }
}
