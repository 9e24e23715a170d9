//! Serves shard snapshots for backups. Any in-sync replica can serve one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::ShardStateMachine;
use tricord_storage::ColdBackupOptions;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::READ_AHEAD_CHUNKS;
use super::{ReplicaManager, shard_not_hosted};

/// Timeout for the entries of a backup to be committed. A follower learns the commit position from the next
/// lease heartbeat.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl ReplicaManager {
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
        self.check_recipient(&request.cluster_id, request.to_node)?;
        let shard = ShardId(request.shard);
        let permit = self.backup_permits.clone().acquire_owned().await.map_err(Error::internal)?;

        // A replica with a valid lease has all acknowledged entries, but may not know yet that they are
        // committed.
        self.check_readable(shard, Epoch(request.epoch), false)?;
        let handle = self.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        let tail = request.tail.map(|tail| (Seq(tail.after_seq), Seq(tail.through_seq)));
        let required_seq = tail
            .map_or_else(|| handle.inspect_machine(ShardStateMachine::durable_seq), |(_, through)| through);
        self.wait_committed(shard, required_seq).await?;

        let store = self.store.clone();
        let cold_options = ColdBackupOptions {
            known_files: request.known_cold_files.iter().copied().collect(),
            skip_unreadable: request.skip_unreadable_cold_files,
        };
        // This can wait for a long flush, so do not occupy a thread of the pool for short tasks.
        let snapshot_task = tokio::task::spawn_blocking(move || {
            let trimmed = || Error::new(ErrorKind::NotFound, format!("the WAL of shard {shard} was trimmed"));
            let (end, chunks) = match tail {
                Some((after, through)) => store.snapshot_tail(shard, after, through)?.ok_or_else(trimmed)?,
                None => store.snapshot_for_backup(shard, cold_options)?,
            };
            Ok::<_, Error>((end, chunks, store.shard_classes(shard)?, store.format()))
        });
        let (end, chunks, classes, format) = snapshot_task.await.map_err(Error::internal)??;

        if end.seq < required_seq {
            let message = format!(
                "shard {shard} was replaced before it could be backed up and now ends at entry {}",
                end.seq
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }

        let header = pb::SnapshotHeader {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: 0,
            shard: shard.0,
            epoch: request.epoch,
            last_seq: end.seq.0,
            last_epoch: end.epoch.0,
            format,
            window_ms: self.store.window_ms(),
            classes,
            is_tail: tail.is_some(),
            ..pb::SnapshotHeader::default()
        };

        let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
        let replicas = self.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            match replicas.send_chunks(header, chunks, &replicas.metrics.backup_bytes, &sender) {
                Ok(()) if tail.is_some() => {}
                Ok(()) => {
                    replicas.metrics.backups.inc();
                    tracing::info!(
                        shard = shard.0,
                        last_seq = end.seq.0,
                        "sent a shard snapshot for a backup"
                    );
                }
                Err(error) => {
                    tracing::warn!(shard = shard.0, %error, "cannot send a shard snapshot for a backup")
                }
            }
        });

        Ok(ReceiverStream::new(receiver).boxed())
    }

    async fn wait_committed(&self, shard: ShardId, required_seq: Seq) -> Result<(), Error> {
        let started = Instant::now();
        while self.store.committed(shard) < required_seq {
            if started.elapsed() > COMMIT_TIMEOUT {
                let message = format!(
                    "timeout waiting for shard {shard} to commit entries up to {required_seq}: too few \
                     replicas respond"
                );
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
        Ok(())
    }
}
