//! Creates a backup: copies every shard from one in-sync replica, reusing the files of earlier backups in the
//! same location.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tricord_cluster_status::pluralize;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{ByteSize, NodeId, RecordedDeletion, ShardId};
use tricord_object_storage::StorageLocation;
use tricord_routing::ShardMap;
use tricord_runtime::ByteThrottle;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use crate::configuration::ConfigurationBackup;
use crate::consistent_point;
use crate::manifest::{self, BackupManifest, ShardBackup};
use crate::manifest_cache::ManifestCache;
use crate::parts::{MAX_ATTEMPTS, MAX_CONCURRENT_TRANSFERS, PartWriter, RETRY_DELAY, ShardWriter};
use crate::progress::{OperationPhase, ProgressCounters, ProgressReporter};
use crate::repository::{self, InProgressMarker};
use crate::verification::discard_corrupt_files;

/// Timeout for each chunk after a transfer has started. It is long because the node may be throttled.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(600);
/// Delay before unreadable cold files are retried. After a failed read, a data node rejects all reads from
/// cold storage for one second.
const COLD_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Upper limit for [`BackupOptions::part_bytes`], because each file is held in memory while it is written.
const MAX_PART_BYTES: ByteSize = ByteSize::mib(64);

/// The parameters of [`create_backup`].
#[derive(Clone, Copy, Debug)]
pub struct BackupOptions {
    /// Skip the shards, cold storage files, deletion log and configuration records that are unreadable, instead of failing.
    pub allow_partial: bool,
    /// The number of the cluster's backups to retain after this one succeeds. The newest complete backup
    /// is always retained.
    pub keep: Option<usize>,
    /// Rate limit for reading data, or 0 for none.
    pub max_bytes_per_s: u64,
    /// Maximum size of a file before compression. Values above 64 MiB are capped.
    pub part_bytes: ByteSize,
    /// Timeout for listing the configuration store. `None` omits the store, for backups without a metadata
    /// group.
    pub configuration_timeout: Option<Duration>,
}

/// State shared by the shard transfers of one backup.
struct BackupJob<'a> {
    cluster: &'a ClusterHandle,
    part_writer: PartWriter,
    part_bytes: usize,
    allow_partial: bool,
    /// The node that each shard was copied from in the previous backup.
    previous_sources: HashMap<u32, u64>,
    throttle: ByteThrottle,
    progress: ProgressCounters,
    reporter: ProgressReporter,
}

/// An error while copying a shard from a node.
enum CopyError {
    /// The error occurred in this process, so trying another node would not help.
    Local(anyhow::Error),
    Remote(Error),
}

/// Creates a backup of the cluster that `map` describes, then deletes expired backups and unreferenced files.
/// The caller must read `data_deletions` from the cluster before this call, and pass `None` if that fails.
///
/// The backup is durable when this returns. After an error, its files are deleted if possible. The exception is a backup
/// with an [omission](BackupManifest::omission): it is an error without `allow_partial`, but is kept for its data.
pub async fn create_backup(
    cluster: &ClusterHandle,
    map: &ShardMap,
    data_deletions: Option<Vec<RecordedDeletion>>,
    location: &StorageLocation,
    options: BackupOptions,
    reporter: ProgressReporter,
) -> Result<BackupManifest> {
    repository::check_usable(location).await?;
    let started = jiff::Timestamp::now();
    let name = manifest::new_backup_name(started);
    let marker = InProgressMarker::acquire(location, &name).await?;
    let mut manifests = ManifestCache::default();
    // The files of interrupted backups may occupy space that this backup needs.
    report_cleanup(
        repository::clean_up(location, &mut manifests, &marker, &map.cluster_id, None).await,
        reporter,
    );
    let writing = async {
        let mut reusable = repository::reusable_files(location, &mut manifests, &map.cluster_id).await?;
        let previous = repository::newest_backup_time(location, &map.cluster_id).await?;
        let throttle = ByteThrottle::new(options.max_bytes_per_s);
        discard_corrupt_files(
            location,
            &mut reusable.files,
            previous.unwrap_or(started),
            &throttle,
            reporter,
        )
        .await;

        let job = BackupJob {
            cluster,
            part_writer: PartWriter::new(location.clone(), name.clone(), reusable.files),
            part_bytes: usize::try_from(options.part_bytes.min(MAX_PART_BYTES).as_u64())?,
            allow_partial: options.allow_partial,
            previous_sources: reusable.source_nodes,
            throttle,
            progress: ProgressCounters::default(),
            reporter,
        };
        let shards = map.shard_count();
        let copying = job.copy_all(shards);
        let (copies, missing) =
            reporter.track(OperationPhase::Copy, &job.progress, shards as usize, None, copying).await?;

        let mut configuration = ConfigurationBackup::default();
        let mut lacks_configuration = false;
        if let Some(timeout) = options.configuration_timeout
            && let Err(error) = configuration.fetch(cluster, timeout).await
        {
            reporter.report_message(format!("cannot read the configuration store: {error:#}"));
            lacks_configuration = true;
        }

        let manifest = BackupManifest {
            name: name.clone(),
            created: started.to_string(),
            build: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: map.cluster_id.clone(),
            shards,
            replicas: map.replicas,
            min_insync: map.min_insync,
            missing,
            copies,
            limits: map.limits.clone(),
            tenant_deletions: map.tenant_deletions.clone(),
            lacks_deletions: data_deletions.is_none(),
            lacks_configuration,
            data_deletions,
            derives_instances: map.derives_instances,
            write_rules: map
                .write_rules
                .iter()
                .map(|(tenant, rules)| (tenant.clone(), rules.text.to_string()))
                .collect(),
            credentials: map.credentials.clone(),
            configuration,
        };
        marker.check_fresh()?;
        manifest.write(location).await?;
        anyhow::Ok(manifest)
    };
    let result = writing.await;
    if let Ok(manifest) = &result {
        // A schedule repeats a backup that has an omission, and the repetitions must not displace older backups.
        let keep = options.keep.filter(|_| manifest.omission().is_none());
        let removed = repository::clean_up(location, &mut manifests, &marker, &map.cluster_id, keep).await;
        report_cleanup(removed, reporter);
    } else {
        // If this fails, the next backup deletes the files.
        let _ = repository::delete_failed_backup(location, &name).await;
    }
    let released = marker.release().await;
    let manifest = result?;
    if let Err(error) = released {
        reporter.report_message(format!("{error:#}"));
    }

    if let Some(omission) = manifest.omission() {
        let message = format!("backup {name} was saved, but lacks {omission}");
        ensure!(options.allow_partial, "{message}; create another backup, or use --partial to accept this");
        reporter.report_message(message);
    }
    Ok(manifest)
}

/// Reports the number of deleted backups. An error does not fail the backup, because the next cleanup
/// continues the work.
fn report_cleanup(removed: Result<usize>, reporter: ProgressReporter) {
    reporter.report_message(match removed {
        Ok(0) => return,
        Ok(count) => format!("{count} {} removed because of --keep", pluralize(count == 1, "older backup")),
        Err(error) => format!("cannot delete unreferenced backup files: {error:#}"),
    });
}

impl BackupJob<'_> {
    /// Returns the shard copies and the skipped shards, both sorted. Shards are skipped only if
    /// `allow_partial` is set.
    async fn copy_all(&self, shards: u32) -> Result<(Vec<ShardBackup>, Vec<u32>)> {
        let copying = (0..shards).map(|shard| async move { (shard, self.copy_shard(shard).await) });
        let mut copying = futures::stream::iter(copying).buffer_unordered(MAX_CONCURRENT_TRANSFERS);
        let (mut copies, mut missing) = (Vec::new(), Vec::new());
        while let Some((shard, copied)) = copying.next().await {
            match copied {
                Ok(copy) => {
                    for name in &copy.missing_cold_files {
                        self.reporter
                            .report_message(format!("cold storage file {name} is skipped: it is unreadable"));
                    }
                    self.progress.add_shard();
                    copies.push(copy);
                }
                Err(CopyError::Remote(error)) if self.allow_partial => {
                    self.reporter.report_message(format!("shard {shard} is skipped: {error}"));
                    missing.push(shard);
                }
                Err(CopyError::Remote(error)) => {
                    let hint = "no backup was created; use --partial to skip this shard or its unreadable cold files";
                    bail!("shard {shard} cannot be copied: {error}; {hint}")
                }
                Err(CopyError::Local(error)) => return Err(error),
            }
        }
        ensure!(!copies.is_empty(), "no shard could be copied");
        self.extend_all(&mut copies).await?;
        copies.sort_unstable_by_key(|copy| copy.shard);
        missing.sort_unstable();
        Ok((copies, missing))
    }

    /// Extends all copies to one point in time; see [`consistent_point`].
    async fn extend_all(&self, copies: &mut [ShardBackup]) -> Result<()> {
        let point = consistent_point::find_positions(self.cluster).await;
        let extending = copies.iter_mut().map(|copy| {
            let through_seq = point.get(&copy.shard).copied();
            self.extend_copy(copy, through_seq)
        });
        let extended: Vec<bool> =
            futures::stream::iter(extending).buffer_unordered(MAX_CONCURRENT_TRANSFERS).try_collect().await?;
        let unextended = extended.iter().filter(|is_extended| !**is_extended).count();
        if unextended > 0 {
            let shards = pluralize(unextended == 1, "shard");
            self.reporter.report_message(format!(
                "the WAL entries written during the backup are unavailable for {unextended} {shards}; the backup is \
                 complete, but restored span metrics may differ from the spans of that time"
            ));
        }
        Ok(())
    }

    /// Appends the WAL entries up to `through_seq` to a copy. Returns false if no replica can supply them.
    async fn extend_copy(&self, copy: &mut ShardBackup, through_seq: Option<u64>) -> Result<bool> {
        let Some(through_seq) = through_seq else { return Ok(false) };
        if through_seq <= copy.seq {
            return Ok(true);
        }
        let (map, range) = (self.cluster.map(), pb::EntryRange { after_seq: copy.seq, through_seq });
        for node in source_nodes(&map, copy.shard, None) {
            match self.copy_from(&map, copy.shard, node, Some(range)).await {
                Ok(tail) => {
                    (copy.seq, copy.epoch) = (tail.seq, tail.epoch);
                    copy.store_format = copy.store_format.max(tail.store_format);
                    copy.files.extend(tail.files);
                    return Ok(true);
                }
                Err(CopyError::Remote(error)) => {
                    tracing::debug!(%node, %error, "cannot read the WAL for a backup")
                }
                Err(CopyError::Local(error)) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Copies a shard from any in-sync replica, with retries. The error lists each node's failure in the last
    /// attempt. If no replica can read all cold files in two attempts, returns the copy that lacks the fewest.
    async fn copy_shard(&self, shard: u32) -> Result<ShardBackup, CopyError> {
        let mut last_error = Error::new(ErrorKind::Unavailable, "the shard has no live in-sync replica");
        let mut partial_copies: Vec<ShardBackup> = Vec::new();
        for attempt in 0..MAX_ATTEMPTS {
            let is_cold_retry = !partial_copies.is_empty();
            if attempt > 0 {
                tokio::time::sleep(if is_cold_retry { COLD_RETRY_DELAY } else { RETRY_DELAY }).await;
            }
            let map = self.cluster.map();
            let mut reasons = Vec::new();
            let mut is_retryable = false;
            for node in source_nodes(&map, shard, self.previous_sources.get(&shard).copied().map(NodeId)) {
                match self.copy_from(&map, shard, node, None).await {
                    Ok(copy) if copy.missing_cold_files.is_empty() => return Ok(copy),
                    Ok(copy) => partial_copies.push(copy),
                    Err(CopyError::Remote(error)) => {
                        is_retryable |= error.retryable();
                        reasons.push(format!("node {node}: {error}"));
                    }
                    Err(local_error) => return Err(local_error),
                }
            }
            if is_cold_retry {
                break;
            }
            if !reasons.is_empty() {
                last_error = Error::new(ErrorKind::Unavailable, reasons.join("; "));
                if !is_retryable && partial_copies.is_empty() {
                    break;
                }
            }
        }

        let best = partial_copies.into_iter().min_by_key(|copy| copy.missing_cold_files.len());
        best.ok_or(CopyError::Remote(last_error))
    }

    /// Copies a shard from one node. If `tail` is set, copies only that range of WAL entries.
    async fn copy_from(
        &self,
        map: &ShardMap,
        shard: u32,
        node: NodeId,
        tail: Option<pb::EntryRange>,
    ) -> Result<ShardBackup, CopyError> {
        let epoch = map.shard(ShardId(shard)).map_or(0, |config| config.epoch.0);
        let cluster_id = map.cluster_id.clone();
        let known_cold_files =
            if tail.is_none() { self.part_writer.known_cold_files(shard) } else { Vec::new() };
        let request = pb::BackupRequest {
            cluster_id,
            to_node: node.0,
            shard,
            epoch,
            tail,
            known_cold_files,
            skip_unreadable_cold_files: self.allow_partial,
        };
        let source = self.cluster.data_node(node).map_err(CopyError::Remote)?;
        let mut chunks = source.backup(request).await.map_err(CopyError::Remote)?;
        // If this attempt fails, the next attempt reuses the files whose content is identical.
        let mut writer = ShardWriter::new(&self.part_writer, shard, self.part_bytes);
        let header = self.write_snapshot(shard, &mut chunks, &mut writer).await?;
        Ok(ShardBackup {
            shard,
            seq: header.last_seq,
            epoch: header.last_epoch,
            node: node.0,
            store_format: header.format,
            window_ms: header.window_ms,
            retention_classes: header.classes,
            missing_cold_files: std::mem::take(&mut writer.missing_cold_files),
            files: writer.finish().await.map_err(CopyError::Local)?,
        })
    }

    /// Writes the snapshot stream as it arrives and returns its header.
    async fn write_snapshot(
        &self,
        shard: u32,
        chunks: &mut ResponseStream<pb::SnapshotChunk>,
        writer: &mut ShardWriter<'_>,
    ) -> Result<pb::SnapshotHeader, CopyError> {
        let mut header = None;
        loop {
            let chunk = next_chunk(chunks).await.map_err(CopyError::Remote)?;
            header = header.or(chunk.header);
            if !chunk.data.is_empty() {
                writer.write(&chunk.data).await.map_err(CopyError::Local)?;
                self.progress.add_bytes(chunk.data.len());
                tokio::time::sleep(self.throttle.reserve(Instant::now(), chunk.data.len())).await;
            }
            if chunk.last {
                break;
            }
        }
        let wrong_shard = || Error::new(ErrorKind::Invalid, "the node sent a snapshot of the wrong shard");
        header.filter(|header| header.shard == shard).ok_or_else(|| CopyError::Remote(wrong_shard()))
    }
}

/// Returns the live in-sync replicas in order of preference. The source of the previous backup comes first,
/// because other replicas store the same data in different files. The primary comes next, because it has the
/// latest commit position.
fn source_nodes(map: &ShardMap, shard: u32, previous_source: Option<NodeId>) -> Vec<NodeId> {
    let Some(config) = map.shard(ShardId(shard)) else { return Vec::new() };
    let mut nodes: Vec<NodeId> = config.in_sync.clone();
    nodes.retain(|node| map.node(*node).is_some_and(|info| info.alive));
    nodes.sort_by_key(|node| (previous_source != Some(*node), config.primary != Some(*node)));
    nodes
}

async fn next_chunk(chunks: &mut ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotChunk, Error> {
    let timed_out = |_| Error::new(ErrorKind::Timeout, "timeout while waiting for the next snapshot chunk");
    let chunk = timeout(CHUNK_TIMEOUT, chunks.next()).await.map_err(timed_out)?;
    let truncated = || Error::new(ErrorKind::Unavailable, "the snapshot stream ended unexpectedly");
    let chunk = chunk.ok_or_else(truncated)??;
    if crc32c::crc32c(&chunk.data) != chunk.crc {
        return Err(Error::new(
            ErrorKind::Unavailable,
            "a snapshot chunk was corrupted in transit: checksum mismatch",
        ));
    }
    Ok(chunk)
}
