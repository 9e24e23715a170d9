//! Serves shard snapshots for backups. Any in-sync replica can serve one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::Shard;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::CHUNKS_AHEAD;
use super::{Replicas, not_here};

/// Timeout for the entries of a backup to be committed. A follower learns the commit position from the next
/// lease heartbeat.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);
const COMMIT_POLL: Duration = Duration::from_millis(10);

impl Replicas {
    /// Streams a shard's committed state, which includes every write acknowledged before this call. If
    /// `request.tail` is set, streams only that range of WAL entries.
    ///
    /// # Errors
    /// Returns `StaleEpoch` or `NotServing` if the caller should refresh its shard map or try another
    /// replica, `Unavailable` if entries are not committed in time, and `Corrupt` if this replica is corrupt.
    /// The stream can also yield errors.
    pub(crate) async fn backup(
        self: &Arc<Self>,
        request: pb::BackupRequest,
    ) -> Result<ResponseStream<pb::SnapshotChunk>, Error> {
        self.check_meant(&request.cluster_id, request.to_node)?;
        let shard = ShardId(request.shard);
        let turn = self.backups.clone().acquire_owned().await.map_err(Error::internal)?;
        // A replica with a valid lease has all acknowledged entries, but may not know yet that they are
        // committed.
        self.readable(shard, Epoch(request.epoch), false)?;
        let handle = self.shard(shard).ok_or_else(|| not_here(shard))?;
        let tail = request.tail.map(|tail| (Seq(tail.after_seq), Seq(tail.through_seq)));
        let wanted = tail.map_or_else(|| handle.peek(Shard::durable_seq), |(_, through)| through);
        self.wait_committed(shard, wanted).await?;
        let store = self.store.clone();
        // This can block until an incoming snapshot is installed, which depends on the network.
        let taking = tokio::task::spawn_blocking(move || {
            let trimmed = || Error::new(ErrorKind::NotFound, format!("the WAL of shard {shard} was trimmed"));
            let (end, chunks) = match tail {
                Some((after, through)) => store.snapshot_tail(shard, after, through)?.ok_or_else(trimmed)?,
                None => store.snapshot(shard)?,
            };
            Ok::<_, Error>((end, chunks, store.classes_of(shard)?))
        });
        let (end, chunks, classes) = taking.await.map_err(Error::internal)??;
        if end.seq < wanted {
            let text =
                format!("shard {shard} was replaced before it could be copied: it ends at {}", end.seq);
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        let (format, window_ms) = self.store.layout();
        let header = pb::SnapshotHeader {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: 0,
            shard: shard.0,
            epoch: request.epoch,
            last_seq: end.seq.0,
            last_epoch: end.epoch.0,
            format,
            window_ms,
            classes,
            is_tail: tail.is_some(),
        };
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
        let replicas = self.clone();
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            match replicas.send_chunks(header, chunks, &replicas.metrics.backup_bytes, &sender) {
                Ok(()) if tail.is_some() => {}
                Ok(()) => {
                    replicas.metrics.backups.inc();
                    tracing::info!(shard = shard.0, last = end.seq.0, "gave a copy for a backup");
                }
                Err(error) => tracing::warn!(shard = shard.0, %error, "cannot give a copy for a backup"),
            }
        });
        Ok(ReceiverStream::new(receiver).boxed())
    }

    async fn wait_committed(&self, shard: ShardId, wanted: Seq) -> Result<(), Error> {
        let started = Instant::now();
        while self.store.committed(shard) < wanted {
            if started.elapsed() > COMMIT_LIMIT {
                let text = format!(
                    "entries of shard {shard} up to {wanted} are not committed: too few of its replicas answer"
                );
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            tokio::time::sleep(COMMIT_POLL).await;
        }
        Ok(())
    }
}
