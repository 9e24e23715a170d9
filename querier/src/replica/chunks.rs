//! Streams snapshots as checksummed chunks. Bounded channels provide backpressure between the sender and the
//! receiver.

use std::time::{Duration, Instant};

use futures::StreamExt;
use prometheus_client::metrics::counter::Counter;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::ReplicaManager;
use tricord_storage::{self as storage, SnapshotChunks};

/// Number of chunks buffered between the network and the store.
pub(super) const READ_AHEAD_CHUNKS: usize = 4;
/// Timeout for receiving the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the receiver to accept a chunk. A stalled transfer prevents the deletion of the snapshot's
/// data until this timeout expires.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

impl ReplicaManager {
    /// Blocks until the rate limit permits sending `bytes`.
    fn throttle_chunk(&self, bytes: usize) {
        let wait = self.throttle.reserve(Instant::now(), bytes);
        if !wait.is_zero() {
            std::thread::sleep(wait);
        }
        self.metrics.snapshot_wait_ms.inc_by(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
    }

    /// Sends a snapshot at no more than `snapshot_bytes_per_s`. A read error is forwarded to the receiver.
    /// Must run on one of the runtime's blocking threads, because it blocks while the channel is full.
    pub(super) fn send_chunks(
        &self,
        header: pb::SnapshotHeader,
        chunks: SnapshotChunks,
        sent_bytes: &Counter,
        sender: &mpsc::Sender<Result<pb::SnapshotChunk, Error>>,
    ) -> Result<(), Error> {
        let runtime = Handle::current();
        let send = |chunk| match runtime.block_on(timeout(STALL_TIMEOUT, sender.send(chunk))) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Error::new(ErrorKind::Cancelled, "snapshot receiver disconnected")),
            Err(_) => Err(Error::new(
                ErrorKind::Timeout,
                "timeout waiting for the snapshot receiver to accept a chunk",
            )),
        };

        let mut header = Some(header);
        for chunk in chunks {
            let data = match chunk {
                Ok(data) => data,
                Err(error) => {
                    let error = Error::from(error);
                    send(Err(error.clone()))?;
                    return Err(error);
                }
            };

            self.throttle_chunk(data.len());
            sent_bytes.inc_by(data.len() as u64);
            let crc = crc32c::crc32c(&data);
            send(Ok(pb::SnapshotChunk { header: header.take(), data: data.into(), crc, last: false }))?;
        }

        send(Ok(pb::SnapshotChunk { header: header.take(), last: true, ..Default::default() }))
    }
}

/// A message to the installing thread. Only an explicit `End` completes a snapshot.
enum SnapshotEvent {
    Data(Vec<u8>),
    End,
    Failed(String),
}

/// Runs `install` on a blocking thread and feeds it an incoming snapshot, starting with `first`. The caller
/// must hold a permit from `ReplicaManager::install_permits`.
pub(super) async fn receive_chunks(
    first: pb::SnapshotChunk,
    chunks: ResponseStream<pb::SnapshotChunk>,
    install: impl FnOnce(&mut dyn Iterator<Item = Result<Vec<u8>, storage::Error>>) -> Result<(), Error>
    + Send
    + 'static,
) -> Result<(), Error> {
    let (sender, mut receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
    // The duration depends on the network, so do not occupy a thread of the pool for short tasks.
    let installing = tokio::task::spawn_blocking(move || {
        install(&mut std::iter::from_fn(|| match receiver.blocking_recv() {
            Some(SnapshotEvent::Data(data)) => Some(Ok(data)),
            Some(SnapshotEvent::End) => None,
            Some(SnapshotEvent::Failed(reason)) => Some(Err(storage::Error::Corrupt(reason))),
            None => Some(Err(storage::Error::Corrupt("the snapshot was interrupted".to_owned()))),
        }))
    });

    let (installed, ()) = tokio::join!(installing, forward_chunks(first, chunks, sender));
    installed.map_err(Error::internal)?
}

pub(super) fn invalid(message: &str) -> Error {
    Error::new(ErrorKind::Invalid, message)
}

/// Receives the next chunk and verifies its checksum.
pub(super) async fn next_chunk(
    chunks: &mut ResponseStream<pb::SnapshotChunk>,
) -> Result<pb::SnapshotChunk, Error> {
    let timed_out = |_| Error::new(ErrorKind::Timeout, "timeout waiting for the next snapshot chunk");
    let chunk = timeout(CHUNK_TIMEOUT, chunks.next()).await.map_err(timed_out)?;
    let chunk = chunk.ok_or_else(|| invalid("snapshot ended before its last chunk"))??;
    if crc32c::crc32c(&chunk.data) != chunk.crc {
        return Err(Error::new(
            ErrorKind::Corrupt,
            "snapshot chunk was corrupted in transit: checksum mismatch",
        ));
    }
    Ok(chunk)
}

/// Forwards chunks to the installing thread. A stream error is forwarded too, so that the store discards the
/// incomplete snapshot. Stops if the thread has already exited.
async fn forward_chunks(
    first: pb::SnapshotChunk,
    mut chunks: ResponseStream<pb::SnapshotChunk>,
    sender: mpsc::Sender<SnapshotEvent>,
) {
    let mut chunk = first;
    loop {
        if !chunk.data.is_empty() && sender.send(SnapshotEvent::Data(chunk.data.to_vec())).await.is_err() {
            return;
        }
        if chunk.last {
            let _ = sender.send(SnapshotEvent::End).await;
            return;
        }

        chunk = match next_chunk(&mut chunks).await {
            Ok(next) => next,
            Err(error) => {
                let _ = sender.send(SnapshotEvent::Failed(error.message)).await;
                return;
            }
        };
    }
}
