//! Sends and installs shard snapshots for joining replicas that lag too far to catch up from the WAL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{LogPosition, SnapshotVerdict};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::{READ_AHEAD_CHUNKS, invalid, next_chunk, receive_chunks};
use super::formats::fetch_format;
use super::{ReplicaHandle, ReplicaManager, shard_not_hosted};
use tricord_storage as storage;

/// Timeout for a transfer without progress. It is long, because the receiver may be installing other snapshots first.
const STALL_TIMEOUT: Duration = Duration::from_secs(3_600);

async fn wait_for_stall(mut progress: watch::Receiver<()>, limit: Duration) {
    while let Ok(Ok(())) = timeout(limit, progress.changed()).await {}
}

impl ReplicaManager {
    /// Sends a shard's committed state to a joining replica.
    pub(super) async fn send_snapshot(self: Arc<Self>, handle: Arc<ReplicaHandle>, to: NodeId) {
        let shard = handle.id.0;
        let result = match self.snapshot_permits.acquire().await {
            Ok(_permit) => self.try_send_snapshot(&handle, to).await,
            Err(_) => return,
        };

        let end = match result {
            Ok(end) => {
                tracing::info!(shard, node = to.0, last_seq = end.0, "sent a snapshot");
                self.metrics.snapshots_sent.inc();
                Some(end)
            }
            Err(error) => {
                if let Some(suppressed) = self.snapshot_log_limiter.should_log() {
                    tracing::warn!(shard, node = to.0, %error, suppressed, "cannot send a snapshot");
                }
                None
            }
        };

        self.with_machine(&handle, |machine, now_ms| machine.on_snapshot_done(now_ms, to, end));
    }

    async fn try_send_snapshot(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        to: NodeId,
    ) -> Result<Seq, Error> {
        let epoch = handle.inspect_machine(|machine| machine.view().epoch);
        let node = self.cluster.data_node(to)?;
        let peer_and_format = (to, fetch_format(&*node).await?);

        let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
        let replicas = self.clone();
        let shard = handle.id;
        // The reading thread blocks while the channel is full, and exits if the receiver disconnects.
        let reading = tokio::task::spawn_blocking(move || {
            replicas.read_snapshot(shard, epoch, peer_and_format, &sender)
        });

        let (progress, observed) = watch::channel(());
        let reporter = progress.clone();
        let chunks = ReceiverStream::new(receiver).inspect(move |_| reporter.send_replace(()));
        let sent = tokio::select! {
            sent = node.install_snapshot(chunks.boxed()) => sent,
            () = wait_for_stall(observed, STALL_TIMEOUT) => return Err(Error::new(ErrorKind::Timeout, "snapshot transfer timed out")),
        };

        // The receiver may need time after the last chunk, so the channel stays open until here.
        drop(progress);
        match sent {
            // A receiver that already has the data may respond before the last chunk is read.
            Ok(response) => Ok(Seq(response.durable_seq)),
            Err(error) => {
                reading.await.map_err(Error::internal)??;
                Err(error)
            }
        }
    }

    fn read_snapshot(
        &self,
        shard: ShardId,
        epoch: Epoch,
        (to, format): (NodeId, u32),
        sender: &mpsc::Sender<Result<pb::SnapshotChunk, Error>>,
    ) -> Result<(), Error> {
        self.check_peer_supports_shard(shard, (to, format))?;
        let (end, chunks) = self.store.snapshot(shard)?;
        // Check again, because a concurrent flush may have raised the shard's format.
        self.check_peer_supports_shard(shard, (to, format))?;

        let header = pb::SnapshotHeader {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: to.0,
            shard: shard.0,
            epoch: epoch.0,
            last_seq: end.seq.0,
            last_epoch: end.epoch.0,
            ..pb::SnapshotHeader::default()
        };
        self.send_chunks(header, chunks, &self.metrics.snapshot_bytes, sender)
    }

    /// Installs a snapshot from a primary. The work runs in its own task, so that it ends cleanly if the
    /// caller disconnects.
    pub(crate) async fn install_snapshot(
        self: &Arc<Self>,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let replicas = self.clone();
        tokio::spawn(async move { replicas.receive_snapshot(chunks).await }).await.map_err(Error::internal)?
    }

    async fn receive_snapshot(
        self: &Arc<Self>,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let first = next_chunk(&mut chunks).await?;
        let header = first.header.clone().ok_or_else(|| invalid("the first chunk has no header"))?;
        self.check_recipient(&header.cluster_id, header.to_node)?;

        let shard = ShardId(header.shard);
        let handle = self.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        let _install_permit = self.install_permits.acquire().await.map_err(Error::internal)?;
        let _message_guard = handle.message_lock.lock().await;

        let from = NodeId(header.from_node);
        let epoch = Epoch(header.epoch);
        let end = Seq(header.last_seq);
        match self.with_machine(&handle, |machine, _| machine.validate_snapshot(from, epoch, end)) {
            SnapshotVerdict::Install => {}
            SnapshotVerdict::AlreadyStored(stored_seq) => {
                return Ok(pb::SnapshotResponse { shard: shard.0, durable_seq: stored_seq.0 });
            }
            SnapshotVerdict::Rejected => {
                let message = format!("shard {shard} rejected a snapshot from node {from} in epoch {epoch}");
                return Err(Error::new(ErrorKind::StaleEpoch, message));
            }
        }

        let end = LogPosition { seq: end, epoch: Epoch(header.last_epoch) };
        let replicas = self.clone();
        let target = handle.clone();
        receive_chunks(first, chunks, move |chunks| replicas.install_chunks(&target, end, chunks)).await?;

        self.metrics.snapshots_installed.inc();
        tracing::info!(shard = shard.0, last_seq = end.seq.0, "installed a snapshot");
        Ok(pb::SnapshotResponse { shard: shard.0, durable_seq: end.seq.0 })
    }

    fn install_chunks(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        end: LogPosition,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, storage::Error>>,
    ) -> Result<(), Error> {
        let _append_guard = handle.append_lock.lock();
        self.raise_min_map_version(0)?;

        let position = storage::WalPosition { seq: end.seq, epoch: end.epoch };
        let mut counted = chunks.inspect(|chunk| {
            let bytes = chunk.as_ref().map_or(0, Vec::len);
            handle.snapshot_received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        });
        let installed = self.store.install(handle.id, position, &mut counted);
        handle.snapshot_received_bytes.store(0, Ordering::Relaxed);

        if let Err(error) = &installed {
            if let Some(suppressed) = self.snapshot_log_limiter.should_log() {
                tracing::warn!(shard = handle.id.0, %error, suppressed, "cannot install a snapshot");
            }

            // The old data is gone. Recreate the shard as empty, and store its epoch again, because this
            // replica has already responded in that epoch.
            self.store.create_shard(handle.id)?;
            self.store.store_epoch(handle.id, handle.inspect_machine(|machine| machine.stored_epoch()))?;
        }

        let end = if installed.is_ok() { end } else { LogPosition::default() };
        self.with_machine(handle, |machine, _| machine.on_snapshot_installed(end));
        Ok(installed?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn transfer_times_out_only_without_progress() {
        let (progress, observed) = watch::channel(());
        let limit = Duration::from_millis(5);
        let mut stall = Box::pin(wait_for_stall(observed, limit));

        for _ in 0..5 {
            progress.send_replace(());
            assert!(futures::FutureExt::now_or_never(&mut stall).is_none());
            tokio::time::sleep(limit).await;
        }
        stall.await;
    }
}
