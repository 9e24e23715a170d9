//! Sends and installs shard snapshots for joining replicas that lag too far to catch up from the WAL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{Position, SnapshotVerdict};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::{CHUNKS_AHEAD, invalid, next_chunk, take_chunks};
use super::formats::ask_format;
use super::{ReplicaHandle, Replicas, not_here};
use tricord_storage as storage;

/// Timeout for transferring an entire snapshot.
const LIMIT: Duration = Duration::from_secs(3_600);

impl Replicas {
    /// Sends a shard's committed state to a joining replica.
    pub(super) async fn send_snapshot(self: Arc<Self>, handle: Arc<ReplicaHandle>, to: NodeId) {
        let shard = handle.id.0;
        let result = match self.snapshots.acquire().await {
            Ok(_permit) => self.try_snapshot(&handle, to).await,
            Err(_) => return,
        };
        let end = match result {
            Ok(end) => {
                tracing::info!(shard, node = to.0, last = end.0, "sent a snapshot");
                self.metrics.snapshots_sent.inc();
                Some(end)
            }
            Err(error) => {
                if let Some(others) = self.told_unsent.should_log() {
                    tracing::warn!(shard, node = to.0, %error, others, "cannot send a snapshot");
                }
                None
            }
        };
        self.machine(&handle, |machine, now_ms| machine.snapshot_done(now_ms, to, end));
    }

    async fn try_snapshot(self: &Arc<Self>, handle: &Arc<ReplicaHandle>, to: NodeId) -> Result<Seq, Error> {
        let epoch = handle.peek(|machine| machine.view().epoch);
        let node = self.cluster.data_node(to)?;
        let to = (to, ask_format(&*node).await?);
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
        let (replicas, shard) = (self.clone(), handle.id);
        // The reading thread blocks while the channel is full, and exits if the receiver disconnects.
        let reading = tokio::task::spawn_blocking(move || replicas.read_snapshot(shard, epoch, to, &sender));
        let sent = timeout(LIMIT, node.install_snapshot(ReceiverStream::new(receiver).boxed())).await;
        let sent = sent.map_err(|_| Error::new(ErrorKind::Timeout, "the snapshot took too long"))?;
        match sent {
            // A receiver that already has the data may respond before the last chunk is read.
            Ok(taken) => Ok(Seq(taken.durable_seq)),
            Err(refused) => {
                reading.await.map_err(Error::internal)??;
                Err(refused)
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
        self.check_reads(shard, (to, format))?;
        let (end, chunks) = self.store.snapshot(shard)?;
        // Check again, because a concurrent flush may have raised the shard's format.
        self.check_reads(shard, (to, format))?;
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
        tokio::spawn(async move { replicas.take_snapshot(chunks).await }).await.map_err(Error::internal)?
    }

    async fn take_snapshot(
        self: &Arc<Self>,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let first = next_chunk(&mut chunks).await?;
        let header = first.header.clone().ok_or_else(|| invalid("the first chunk has no header"))?;
        self.check_meant(&header.cluster_id, header.to_node)?;
        let shard = ShardId(header.shard);
        let handle = self.shard(shard).ok_or_else(|| not_here(shard))?;
        let _fill = self.fills.acquire().await.map_err(Error::internal)?;
        let _turn = handle.turn.lock().await;
        let (from, epoch) = (NodeId(header.from_node), Epoch(header.epoch));
        let end = Seq(header.last_seq);
        match self.machine(&handle, |machine, _| machine.validate_snapshot(from, epoch, end)) {
            SnapshotVerdict::Install => {}
            SnapshotVerdict::Held(held) => {
                return Ok(pb::SnapshotResponse { shard: shard.0, durable_seq: held.0 });
            }
            SnapshotVerdict::Refused => {
                let text =
                    format!("shard {shard} does not take a snapshot from node {from} under epoch {epoch}");
                return Err(Error::new(ErrorKind::StaleEpoch, text));
            }
        }
        let end = Position { seq: end, epoch: Epoch(header.last_epoch) };
        let replicas = self.clone();
        let target = handle.clone();
        take_chunks(first, chunks, move |chunks| replicas.install(&target, end, chunks)).await?;
        self.metrics.snapshots_installed.inc();
        tracing::info!(shard = shard.0, last = end.seq.0, "installed a snapshot");
        Ok(pb::SnapshotResponse { shard: shard.0, durable_seq: end.seq.0 })
    }

    fn install(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        end: Position,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, storage::Error>>,
    ) -> Result<(), Error> {
        let _order = handle.order.lock();
        self.forget_after(0)?;
        let position = storage::Position { seq: end.seq, epoch: end.epoch };
        let mut counted = chunks.inspect(|chunk| {
            let bytes = chunk.as_ref().map_or(0, Vec::len);
            handle.arrived_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        });
        let installed = self.store.install(handle.id, position, &mut counted);
        handle.arrived_bytes.store(0, Ordering::Relaxed);
        if installed.is_err() {
            // The old data is gone. Recreate the shard as empty, and keep the epoch in which it has already
            // responded.
            self.store.create_shard(handle.id)?;
            self.store.store_epoch(handle.id, handle.peek(|machine| machine.stored_epoch()))?;
        }
        let end = if installed.is_ok() { end } else { Position::default() };
        self.machine(handle, |machine, _| machine.installed(end));
        Ok(installed?)
    }
}
