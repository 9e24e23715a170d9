//! Sends shard snapshots to joining replicas that lag too far to catch up from the WAL.
//!
//! Each chunk is a call of its own, whose response acknowledges it. After a broken connection or a new epoch, the
//! sender repeats only that chunk. A receiver of release 0.3.0 gets all chunks in one call instead.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tricord_model::{Epoch, NodeId, Seq};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind};

use super::chunks::READ_AHEAD_CHUNKS;
use super::{COPY_IDLE_TIMEOUT, ReplicaHandle, ReplicaManager};

/// Timeout for the receiver's status, which states whether it can resume a transfer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a single-call transfer without progress. It is long, because the receiver may be installing other
/// snapshots first.
const STALL_TIMEOUT: Duration = Duration::from_secs(3_600);

type ChunkReceiver = mpsc::Receiver<Result<pb::SnapshotChunk, Error>>;

fn transfer_timeout() -> Error {
    Error::new(ErrorKind::Timeout, "snapshot transfer timed out")
}

async fn wait_for_stall(mut progress: watch::Receiver<()>, limit: Duration) {
    while let Ok(Ok(())) = timeout(limit, progress.changed()).await {}
}

impl ReplicaManager {
    /// Sends a shard's committed state to a joining replica.
    pub(super) async fn send_snapshot(self: Arc<Self>, handle: Arc<ReplicaHandle>, to: NodeId) {
        // A running transfer reports its outcome to the state machine, also for this request.
        if !handle.joiner_copies.try_begin(to) {
            return;
        }

        let shard = handle.id.0;
        let result = match self.snapshot_permits.acquire().await {
            Ok(_permit) => self.try_send_snapshot(&handle, to).await,
            Err(error) => Err(Error::internal(error)),
        };
        handle.joiner_copies.finish(to, self.now_ms(), result.as_ref().err());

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
        let tenure = handle.acknowledged.borrow().tenure;
        let epoch = self.joining_epoch(handle, to, tenure)?;
        let node = self.cluster.data_node(to)?;
        let status_request = timeout(STATUS_TIMEOUT, node.status(pb::NodeStatusRequest::default()));
        let status = status_request.await.map_err(|_| transfer_timeout())??;

        let (sender, chunks) = mpsc::channel(READ_AHEAD_CHUNKS);
        let replicas = self.clone();
        let source = handle.clone();
        // The reading thread blocks while the channel is full, and exits if the channel is closed.
        let reading =
            tokio::task::spawn_blocking(move || replicas.read_snapshot(&source, epoch, to, &sender));

        let sent = if status.resumes_snapshots {
            self.send_resumable(handle, to, tenure, chunks).await
        } else {
            send_in_one_call(&*node, handle, to, chunks).await
        };
        match sent {
            // A receiver that already has the data may respond before the last chunk is read.
            Ok(response) => Ok(Seq(response.durable_seq)),
            Err(error) => {
                let read_error = reading.await.map_err(Error::internal)?.err();
                Err(read_error.filter(|cause| cause.kind != ErrorKind::Cancelled).unwrap_or(error))
            }
        }
    }

    /// Returns the shard's epoch, provided that `to` is still joining and this node has not stepped down since
    /// `tenure`. A snapshot has only committed entries, so it is valid in all epochs of a tenure.
    fn joining_epoch(&self, handle: &ReplicaHandle, to: NodeId, tenure: u64) -> Result<Epoch, Error> {
        let (epoch, is_joining) =
            handle.inspect_machine(|machine| (machine.view().epoch, machine.view().joining.contains(&to)));
        let is_same_tenure = handle.acknowledged.borrow().tenure == tenure;

        if !is_joining || !is_same_tenure || self.shutdown.is_triggered() {
            return Err(Error::new(ErrorKind::NotServing, "the shard's primary or replicas changed"));
        }
        Ok(epoch)
    }

    fn read_snapshot(
        &self,
        handle: &ReplicaHandle,
        epoch: Epoch,
        to: NodeId,
        sender: &mpsc::Sender<Result<pb::SnapshotChunk, Error>>,
    ) -> Result<(), Error> {
        let shard = handle.id;
        let wal_pin = self.store.pin_wal(shard);
        let (end, chunks) = self.store.snapshot(shard)?;

        wal_pin.release_wal_through(end.seq);
        handle.joiner_copies.record_snapshot(to, wal_pin, self.store.estimate_snapshot_bytes(shard)?);

        let header = pb::SnapshotHeader {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: to.0,
            shard: shard.0,
            epoch: epoch.0,
            last_seq: end.seq.0,
            last_epoch: end.epoch.0,
            format: self.store.format(),
            ..pb::SnapshotHeader::default()
        };
        self.send_chunks(header, chunks, &self.metrics.snapshot_bytes, sender)
    }

    /// Sends each chunk in its own call, and returns the receiver's final response.
    async fn send_resumable(
        &self,
        handle: &ReplicaHandle,
        to: NodeId,
        tenure: u64,
        mut chunks: ChunkReceiver,
    ) -> Result<pb::SnapshotResponse, Error> {
        let mut header = pb::SnapshotHeader::default();
        while let Some(chunk) = chunks.recv().await {
            let mut chunk = chunk?;
            if let Some(first) = chunk.header.take() {
                header = pb::SnapshotHeader { transfer_id: rand::random::<u64>().max(1), ..first };
            }

            let delivery = self.deliver_chunk(handle, to, tenure, &header, &chunk);
            let response = timeout(COPY_IDLE_TIMEOUT, delivery).await.map_err(|_| transfer_timeout())??;
            if !response.awaits_next_chunk {
                return Ok(response);
            }
            header.offset += chunk.data.len() as u64;
        }
        Err(Error::new(ErrorKind::Internal, "snapshot ended before its last chunk"))
    }

    /// Repeats a chunk until the receiver acknowledges it or the transfer cannot continue.
    async fn deliver_chunk(
        &self,
        handle: &ReplicaHandle,
        to: NodeId,
        tenure: u64,
        header: &pb::SnapshotHeader,
        chunk: &pb::SnapshotChunk,
    ) -> Result<pb::SnapshotResponse, Error> {
        let mut first_error: Option<Error> = None;
        loop {
            let epoch = self.joining_epoch(handle, to, tenure)?;
            let current_header = pb::SnapshotHeader { epoch: epoch.0, ..header.clone() };
            let message = pb::SnapshotChunk { header: Some(current_header), ..chunk.clone() };
            let request = stream::iter([Ok::<_, Error>(message)]).boxed();

            let node = self.cluster.data_node(to)?;
            let error = match node.install_snapshot(request).await {
                Ok(response) => {
                    handle.joiner_copies.record_delivery(to, first_error.is_some());
                    return Ok(response);
                }
                Err(error) => error,
            };

            // The transport reports some broken connections as internal errors.
            let is_transient = error.retryable() || error.kind == ErrorKind::Internal;
            let cause = first_error.unwrap_or(error);
            // Before the first chunk, there is no progress that is worth holding a permit for.
            if !is_transient || header.offset == 0 {
                return Err(cause);
            }
            first_error = Some(cause);
            tokio::time::sleep(Duration::from_millis(self.timing.retry_ms)).await;
        }
    }
}

/// Sends all chunks in one call, which cannot be resumed.
async fn send_in_one_call(
    node: &dyn DataNode,
    handle: &Arc<ReplicaHandle>,
    to: NodeId,
    chunks: ChunkReceiver,
) -> Result<pb::SnapshotResponse, Error> {
    // The receiver may need time after the last chunk, so `progress` stays open until the call ends.
    let (progress, observed) = watch::channel(());
    let reporter = progress.clone();
    let source = handle.clone();
    let chunks = ReceiverStream::new(chunks).enumerate().map(move |(number, chunk)| {
        reporter.send_replace(());
        // The transport takes the first chunks before the receiver has accepted the snapshot.
        if number > READ_AHEAD_CHUNKS {
            source.joiner_copies.record_delivery(to, false);
        }
        chunk
    });

    tokio::select! {
        sent = node.install_snapshot(chunks.boxed()) => sent,
        () = wait_for_stall(observed, STALL_TIMEOUT) => Err(transfer_timeout()),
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
