//! Creates a backup: copies every shard from one in-sync replica, reusing the files of earlier backups in the
//! same location.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tricord_metadata_client::Cluster;
use tricord_model::{ByteSize, NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_runtime::Throttle;
use tricord_view::noun;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use crate::consistent_point;
use crate::location::BackupLocation;
use crate::manifest::{self, Manifest, ShardBackup, StoredRuleGroup};
use crate::manifest_cache::ManifestCache;
use crate::parts::{MAX_ATTEMPTS, MAX_CONCURRENT_TRANSFERS, Parts, RETRY_DELAY, ShardWriter};
use crate::progress::{Phase, Progress, Reporter};
use crate::repository::{self, InProgressMarker};

/// Timeout for each chunk after a transfer has started. It is long because the node may be throttled.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(600);
/// Upper limit for [`BackupOptions::part_bytes`], because each file is held in memory while it is written.
const MAX_PART_BYTES: ByteSize = ByteSize::mib(64);

/// The parameters of [`create_backup`].
#[derive(Clone, Copy, Debug)]
pub struct BackupOptions {
    /// Skip shards that no replica can supply, instead of failing.
    pub allow_partial: bool,
    /// The number of the cluster's backups to retain after this one succeeds. The newest backup with all
    /// shards is always retained.
    pub keep: Option<usize>,
    /// Rate limit for reading data, or 0 for none.
    pub max_bytes_per_s: u64,
    /// Maximum size of a file before compression. Values above 64 MiB are capped.
    pub part_bytes: ByteSize,
    /// Timeout for fetching rule groups from the metadata group. `None` omits them, for backups without a
    /// metadata group.
    pub rule_groups_timeout: Option<Duration>,
}

/// State shared by the shard transfers of one backup.
struct Job<'a> {
    cluster: &'a Cluster,
    parts: Parts,
    part_bytes: usize,
    /// The node that each shard was copied from in the previous backup.
    nodes: HashMap<u32, u64>,
    throttle: Throttle,
    progress: Progress,
    reporter: Reporter,
}

/// An error while copying a shard from a node.
enum CopyError {
    /// The error occurred in this process, so trying another node would not help.
    Local(anyhow::Error),
    Remote(Error),
}

/// Creates a backup of the cluster that `map` describes, then deletes expired backups and unreferenced files.
///
/// The backup is durable when this returns. After an error, its files are deleted if possible.
pub async fn create_backup(
    cluster: &Cluster,
    map: &ShardMap,
    location: &BackupLocation,
    options: BackupOptions,
    reporter: Reporter,
) -> Result<Manifest> {
    repository::check_usable(location).await?;
    let started = jiff::Timestamp::now();
    let name = manifest::new_name(started);
    let marker = InProgressMarker::set(location, &name).await?;
    let mut manifests = ManifestCache::default();
    // The files of interrupted backups may occupy space that this backup needs.
    report_cleanup(
        repository::clean_up(location, &mut manifests, &marker, &map.cluster_id, None).await,
        reporter,
    );
    let writing = async {
        let reusable = repository::reusable_files(location, &mut manifests, &map.cluster_id).await?;
        let job = Job {
            cluster,
            parts: Parts::new(location.clone(), name.clone(), reusable.files),
            part_bytes: usize::try_from(options.part_bytes.min(MAX_PART_BYTES).as_u64())?,
            nodes: reusable.nodes,
            throttle: Throttle::new(options.max_bytes_per_s),
            progress: Progress::default(),
            reporter,
        };
        let shards = map.shard_count();
        let copying = job.copy_all(shards, options.allow_partial);
        let (copies, missing) =
            reporter.track(Phase::Copy, &job.progress, shards as usize, None, copying).await?;
        let manifest = Manifest {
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
            credentials: map.credentials.clone(),
            rules: rule_groups(cluster, options.rule_groups_timeout, reporter).await,
        };
        marker.check()?;
        manifest.write(location).await?;
        anyhow::Ok(manifest)
    };
    let written = writing.await;
    if written.is_ok() {
        let removed =
            repository::clean_up(location, &mut manifests, &marker, &map.cluster_id, options.keep).await;
        report_cleanup(removed, reporter);
    } else {
        // If this fails, the next backup deletes the files.
        let _ = repository::abandon(location, &name).await;
    }
    let ended = marker.end().await;
    let manifest = written?;
    if let Err(error) = ended {
        reporter.notice(format!("{error:#}"));
    }
    Ok(manifest)
}

/// Reports the number of deleted backups. An error does not fail the backup, because the next cleanup
/// continues the work.
fn report_cleanup(removed: Result<usize>, reporter: Reporter) {
    reporter.notice(match removed {
        Ok(0) => return,
        Ok(count) => format!("{count} {} removed, as --keep says", noun(count == 1, "older backup")),
        Err(error) => format!("what no backup needs any more is not removed: {error:#}"),
    });
}

/// Fetches the rule groups from the metadata group. A failure is only reported, because the data is more
/// important.
async fn rule_groups(
    cluster: &Cluster,
    timeout: Option<Duration>,
    reporter: Reporter,
) -> Vec<StoredRuleGroup> {
    let Some(timeout) = timeout else { return Vec::new() };
    let kept = match cluster.rule_groups(timeout).await {
        Ok(kept) => kept,
        Err(error) => {
            reporter.notice(format!("rules that were set over HTTP are left out: {error}"));
            return Vec::new();
        }
    };
    let rules = kept.groups.iter().map(|(key, group)| StoredRuleGroup {
        tenant: key.tenant.as_str().to_owned(),
        namespace: key.namespace.to_string(),
        group: key.group.to_string(),
        text: group.text.to_string(),
    });
    rules.collect()
}

impl Job<'_> {
    /// Returns the shard copies and the skipped shards, both sorted. Shards are skipped only if
    /// `allow_missing` is set.
    async fn copy_all(&self, shards: u32, allow_missing: bool) -> Result<(Vec<ShardBackup>, Vec<u32>)> {
        let copying = (0..shards).map(|shard| async move { (shard, self.copy(shard).await) });
        let mut copying = futures::stream::iter(copying).buffer_unordered(MAX_CONCURRENT_TRANSFERS);
        let (mut copies, mut missing) = (Vec::new(), Vec::new());
        while let Some((shard, copied)) = copying.next().await {
            match copied {
                Ok(copy) => {
                    self.progress.add_shard();
                    copies.push(copy);
                }
                Err(CopyError::Remote(error)) if allow_missing => {
                    self.reporter.notice(format!("shard {shard} is left out: {error}"));
                    missing.push(shard);
                }
                Err(CopyError::Remote(error)) => {
                    let hint = "there is no whole backup; --partial makes one without it";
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
        let point = consistent_point::find(self.cluster).await;
        let extending = copies.iter_mut().map(|copy| {
            let through_seq = point.get(&copy.shard).copied();
            self.extend(copy, through_seq)
        });
        let extended: Vec<bool> =
            futures::stream::iter(extending).buffer_unordered(MAX_CONCURRENT_TRANSFERS).try_collect().await?;
        let behind = extended.iter().filter(|is_extended| !**is_extended).count();
        if behind > 0 {
            let shards = noun(behind == 1, "shard");
            self.reporter.notice(format!(
                "the WAL entries written during the backup are unavailable for {behind} {shards}; the backup is \
                 complete, but restored span metrics may differ from the spans of that time"
            ));
        }
        Ok(())
    }

    /// Appends the WAL entries up to `through_seq` to a copy. Returns false if no replica can supply them.
    async fn extend(&self, copy: &mut ShardBackup, through_seq: Option<u64>) -> Result<bool> {
        let Some(through_seq) = through_seq else { return Ok(false) };
        if through_seq <= copy.seq {
            return Ok(true);
        }
        let (map, range) = (self.cluster.map(), pb::EntryRange { after_seq: copy.seq, through_seq });
        for node in sources(&map, copy.shard, None) {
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
    /// attempt.
    async fn copy(&self, shard: u32) -> Result<ShardBackup, CopyError> {
        let mut failed = Error::new(ErrorKind::Unavailable, "it has no in-sync replica that lives");
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            let map = self.cluster.map();
            let mut reasons = Vec::new();
            let mut again = false;
            for node in sources(&map, shard, self.nodes.get(&shard).copied().map(NodeId)) {
                match self.copy_from(&map, shard, node, None).await {
                    Ok(copy) => return Ok(copy),
                    Err(CopyError::Remote(error)) => {
                        again |= error.retryable();
                        reasons.push(format!("node {node}: {error}"));
                    }
                    Err(here) => return Err(here),
                }
            }
            if !reasons.is_empty() {
                failed = Error::new(ErrorKind::Unavailable, reasons.join("; "));
                if !again {
                    break;
                }
            }
        }
        Err(CopyError::Remote(failed))
    }

    /// Copies a shard from one node, or only the WAL entries in `tail`.
    async fn copy_from(
        &self,
        map: &ShardMap,
        shard: u32,
        node: NodeId,
        tail: Option<pb::EntryRange>,
    ) -> Result<ShardBackup, CopyError> {
        let epoch = map.shard(ShardId(shard)).map_or(0, |config| config.epoch.0);
        let cluster_id = map.cluster_id.clone();
        let request = pb::BackupRequest { cluster_id, to_node: node.0, shard, epoch, tail };
        let source = self.cluster.data_node(node).map_err(CopyError::Remote)?;
        let mut chunks = source.backup(request).await.map_err(CopyError::Remote)?;
        // If this attempt fails, the next attempt reuses the files whose content is identical.
        let mut writer = ShardWriter::new(&self.parts, shard, self.part_bytes);
        let header = self.write_all(shard, tail.is_some(), &mut chunks, &mut writer).await?;
        Ok(ShardBackup {
            shard,
            seq: header.last_seq,
            epoch: header.last_epoch,
            node: node.0,
            store_format: header.format,
            window_ms: header.window_ms,
            retention_classes: header.classes,
            files: writer.finish().await.map_err(CopyError::Local)?,
        })
    }

    /// Writes the snapshot stream as it arrives and returns its header.
    async fn write_all(
        &self,
        shard: u32,
        is_tail: bool,
        chunks: &mut ResponseStream<pb::SnapshotChunk>,
        writer: &mut ShardWriter<'_>,
    ) -> Result<pb::SnapshotHeader, CopyError> {
        let mut header = None;
        loop {
            let chunk = next(chunks).await.map_err(CopyError::Remote)?;
            header = header.or(chunk.header);
            if header.as_ref().is_some_and(|header| header.is_tail != is_tail) {
                let text = "the node runs an older build, which cannot send WAL entries alone";
                return Err(CopyError::Remote(Error::new(ErrorKind::Invalid, text)));
            }
            if !chunk.data.is_empty() {
                writer.write(&chunk.data).await.map_err(CopyError::Local)?;
                self.progress.add_bytes(chunk.data.len());
                tokio::time::sleep(self.throttle.take(Instant::now(), chunk.data.len())).await;
            }
            if chunk.last {
                break;
            }
        }
        let strange = || Error::new(ErrorKind::Invalid, "the node sent another shard than was asked for");
        header.filter(|header| header.shard == shard).ok_or_else(|| CopyError::Remote(strange()))
    }
}

/// Returns the live in-sync replicas in order of preference. The source of the previous backup comes first,
/// because other replicas store the same data in different files. The primary comes next, because it has the
/// latest commit position.
fn sources(map: &ShardMap, shard: u32, last: Option<NodeId>) -> Vec<NodeId> {
    let Some(config) = map.shard(ShardId(shard)) else { return Vec::new() };
    let mut nodes: Vec<NodeId> = config.in_sync.clone();
    nodes.retain(|node| map.node(*node).is_some_and(|info| info.alive));
    nodes.sort_by_key(|node| (last != Some(*node), config.primary != Some(*node)));
    nodes
}

async fn next(chunks: &mut ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotChunk, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, "the node went silent");
    let chunk = timeout(CHUNK_TIMEOUT, chunks.next()).await.map_err(late)?;
    let ended = || Error::new(ErrorKind::Unavailable, "the node ended the copy too early");
    let chunk = chunk.ok_or_else(ended)??;
    if crc32c::crc32c(&chunk.data) != chunk.crc {
        return Err(Error::new(ErrorKind::Unavailable, "a chunk was damaged on its way"));
    }
    Ok(chunk)
}
