//! `tricord cluster backup`: a copy of every shard from one in-sync replica, into a place that may have earlier backups.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tricord_metadata_client::{Cluster, Tcp, survey};
use tricord_model::{ByteSize, NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_runtime::Throttle;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::folders::{self, Mark};
use super::manifest::{self, KeptRules, Manifest, ShardCopy};
use super::parts::{Parts, ShardWriter};
use super::place::Place;
use super::progress::Progress;
use super::schedule::Schedule;
use super::{AGAIN_AFTER, AT_ONCE, ATTEMPTS, Pace, consistent_point};
use crate::cli::TimeoutArguments;
use crate::cli::{self, stderr, table};

/// How long a node that has begun may take for the next chunk; it may be throttled.
const CHUNK_LIMIT: Duration = Duration::from_secs(600);
/// Files are no longer, whatever is asked for: each is in memory while it is written.
const MOST_PART_BYTES: ByteSize = ByteSize::mib(64);

const HELP: &str = "\
Everything that was acknowledged before the command began is in the backup. A copy comes from one in-sync replica of each \
shard; a shard that none can give fails the backup, and is named. Where earlier backups are, only what is new is written, and \
each can be restored alone. backup.json is written last: what has none is no whole backup. `tricord check` reads them and says \
what is damaged. Limits, tokens and rules of tenants are in it, settings are not: keep them yourself. Object storage takes credentials from the usual variables, such \
as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT.

Examples:
  tricord cluster backup --into /backup --metadata 10.0.0.1:7301,10.0.0.2:7301
  tricord cluster backup --into /backup               (of a single process on this machine)
  tricord cluster backup --into s3://bucket/tricord --every 1d --keep 7 --metadata 10.0.0.1:7301
  tricord cluster backup --into /backup --data-nodes 10.0.1.1:7301    (while metadata is lost)";

/// Copies all data of a cluster, or of a single process, into a directory or into object storage while it runs
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct TakeArguments {
    /// Where backups are kept: a directory, s3://BUCKET/PREFIX, gs://… or az://…; empty, new, or with earlier backups
    #[arg(long, value_name = "PLACE")]
    pub(super) into: PathBuf,
    /// Copy straight from data nodes, without metadata: the --rpc-listen of one or more of them
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(crate) data_nodes: Vec<String>,
    /// Leave shards out that no replica can give, instead of failing
    #[arg(long)]
    partial: bool,
    /// Then remove this cluster's backups before the last so many, but never the last one with all shards
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    #[command(flatten)]
    pub(crate) schedule: Schedule,
    #[command(flatten)]
    pace: Pace,
    /// Cut a shard into files of no more than so many bytes, before they are compressed; 64MiB at most
    #[arg(long, value_name = "BYTES", default_value = "8MiB", value_parser = cli::at_least(ByteSize::kib(64)))]
    part_bytes: ByteSize,
    #[command(flatten)]
    pub(super) patience: TimeoutArguments,
}

/// What the copies of all shards share.
struct Job<'a> {
    cluster: &'a Cluster,
    parts: Parts,
    part_bytes: usize,
    /// Where each shard came from the last time.
    nodes: HashMap<u32, u64>,
    throttle: Throttle,
    progress: Progress,
}

/// Why a shard could not be copied from a node.
enum Failed {
    /// This machine is to blame; another node would not help.
    Here(anyhow::Error),
    There(Error),
}

/// Runs the command once.
pub(crate) async fn backup(cluster: &Cluster, arguments: &TakeArguments) -> Result<()> {
    let map = wait_for_map(cluster, arguments).await?;
    tell(&take(cluster, &map, arguments, Progress::default()).await?, arguments)
}

/// The shard map, as soon as there is one.
pub(super) async fn wait_for_map(cluster: &Cluster, arguments: &TakeArguments) -> Result<ShardMap> {
    let is_known = |map: &ShardMap| map.version > 0 && map.shard_count() > 0;
    let map = cluster.wait_for(arguments.patience.timeout, is_known).await;
    Ok((*map.context("no shard map: does the cluster exist (`tricord cluster init`)?")?).clone())
}

/// The same from data nodes alone, by what they know of the shard map. A replica gives its copy only while its lease runs,
/// so what is in it does not depend on who told of the map.
pub(crate) async fn without_metadata(arguments: &TakeArguments) -> Result<()> {
    let found = survey(&Tcp, &arguments.data_nodes, "").await?;
    for (node, why) in &found.silent {
        stderr::print(&format!("tricord: data node {node} does not answer: {why}\n"));
    }
    let cluster = Cluster::fixed(found.map.clone());
    tell(&take(&cluster, &found.map, arguments, Progress::default()).await?, arguments)
}

/// Takes a backup, then removes what is past.
pub(super) async fn take(
    cluster: &Cluster,
    map: &ShardMap,
    arguments: &TakeArguments,
    progress: Progress,
) -> Result<Manifest> {
    let place = Place::open(&arguments.into)?;
    folders::check_usable(&place).await?;
    let begun = jiff::Timestamp::now();
    let name = manifest::new_name(begun);
    let mark = Mark::set(&place, &name).await?;
    // What interrupted ones have left may be the room that this one needs.
    if let Err(error) = folders::tidy(&place, &mark, &map.cluster_id, None).await {
        stderr::print(&format!("tricord: what no backup needs any more is not removed: {error:#}\n"));
    }
    let taken = write(cluster, map, arguments, (&place, &mark), (begun, &name), progress).await;
    if taken.is_err() {
        // The next one tries it again.
        let _ = folders::abandon(&place, &name).await;
    } else {
        let keep = arguments.keep.map(|keep| keep as usize);
        match folders::tidy(&place, &mark, &map.cluster_id, keep).await {
            Ok(0) => {}
            Ok(gone) => {
                let gone = table::many(gone as u64, "older backup");
                stderr::print(&format!("tricord: {gone} removed, as --keep says\n"));
            }
            // The next backup tries it again.
            Err(error) => {
                stderr::print(&format!("tricord: what no backup needs any more is not removed: {error:#}\n"))
            }
        }
    }
    let ended = mark.end().await;
    let manifest = taken?;
    if let Err(error) = ended {
        stderr::print(&format!("tricord: {error:#}\n"));
    }
    Ok(manifest)
}

async fn write(
    cluster: &Cluster,
    map: &ShardMap,
    arguments: &TakeArguments,
    (place, mark): (&Place, &Mark),
    (begun, name): (jiff::Timestamp, &str),
    progress: Progress,
) -> Result<Manifest> {
    let known = folders::known(place, &map.cluster_id).await?;
    let job = Job {
        cluster,
        parts: Parts::new(place.clone(), name.to_owned(), known.files),
        part_bytes: usize::try_from(arguments.part_bytes.min(MOST_PART_BYTES).as_u64())?,
        nodes: known.nodes,
        throttle: arguments.pace.throttle(),
        progress,
    };
    let shards = map.shard_count();
    let copying = job.copy_all(shards, arguments.partial);
    let (copies, missing) = job.progress.tell("copied", shards as usize, None, copying).await?;
    let manifest = Manifest {
        name: name.to_owned(),
        created: begun.to_string(),
        build: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: map.cluster_id.clone(),
        shards,
        replicas: map.replicas,
        min_insync: map.min_insync,
        missing,
        copies,
        limits: map.limits.clone(),
        credentials: map.credentials.clone(),
        rules: rules(cluster, arguments).await,
    };
    mark.check()?;
    manifest.write(place).await?;
    Ok(manifest)
}

/// The groups of rules that the metadata group keeps. Data comes first: a backup without them is one.
async fn rules(cluster: &Cluster, arguments: &TakeArguments) -> Vec<KeptRules> {
    if !arguments.data_nodes.is_empty() {
        return Vec::new();
    }
    let kept = match cluster.rule_groups(arguments.patience.timeout).await {
        Ok(kept) => kept,
        Err(error) => {
            stderr::print(&format!("tricord: rules that were set over HTTP are left out: {error}\n"));
            return Vec::new();
        }
    };
    let rules = kept.groups.iter().map(|(key, group)| KeptRules {
        tenant: key.tenant.as_str().to_owned(),
        namespace: key.namespace.to_string(),
        group: key.group.to_string(),
        text: group.text.to_string(),
    });
    rules.collect()
}

/// Says what was made.
pub(super) fn tell(manifest: &Manifest, arguments: &TakeArguments) -> Result<()> {
    let without = match manifest.missing.as_slice() {
        [] => String::new(),
        missing => format!("; without the shards {}", list(missing)),
    };
    table::print(&format!(
        "backup of cluster {} in {}: {}, {} ({} new), called {}{without}\n",
        manifest.cluster_id,
        Place::open(&arguments.into)?.shown(),
        table::many(manifest.copies.len() as u64, "shard"),
        table::bytes(manifest.bytes()),
        table::bytes(manifest.new_bytes()),
        manifest.name,
    ))
}

fn list(shards: &[u32]) -> String {
    shards.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

impl Job<'_> {
    /// The copies by shard, and the shards that are missing, where that is allowed.
    async fn copy_all(&self, shards: u32, allow_missing: bool) -> Result<(Vec<ShardCopy>, Vec<u32>)> {
        let copying = (0..shards).map(|shard| async move { (shard, self.copy(shard).await) });
        let mut copying = futures::stream::iter(copying).buffer_unordered(AT_ONCE);
        let (mut copies, mut missing) = (Vec::new(), Vec::new());
        while let Some((shard, copied)) = copying.next().await {
            match copied {
                Ok(copy) => {
                    self.progress.add_shard();
                    copies.push(copy);
                }
                Err(Failed::There(error)) if allow_missing => {
                    stderr::print(&format!("tricord: shard {shard} is left out: {error}\n"));
                    missing.push(shard);
                }
                Err(Failed::There(error)) => {
                    let hint = "there is no whole backup; --partial makes one without it";
                    bail!("shard {shard} cannot be copied: {error}; {hint}")
                }
                Err(Failed::Here(error)) => return Err(error),
            }
        }
        ensure!(!copies.is_empty(), "no shard could be copied");
        self.extend_all(&mut copies).await?;
        copies.sort_unstable_by_key(|copy| copy.shard);
        missing.sort_unstable();
        Ok((copies, missing))
    }

    /// Extends all copies to one point in time; see [`consistent_point`].
    async fn extend_all(&self, copies: &mut [ShardCopy]) -> Result<()> {
        let point = consistent_point::find(self.cluster).await;
        let extending = copies.iter_mut().map(|copy| {
            let through_seq = point.get(&copy.shard).copied();
            self.extend(copy, through_seq)
        });
        let extended: Vec<bool> =
            futures::stream::iter(extending).buffer_unordered(AT_ONCE).try_collect().await?;
        let behind = extended.iter().filter(|is_extended| !**is_extended).count();
        if behind > 0 {
            stderr::print(&format!(
                "tricord: the WAL entries written during the backup are unavailable for {}; the backup is complete, \
                 but restored span metrics may differ from the spans of that time\n",
                table::many(behind as u64, "shard")
            ));
        }
        Ok(())
    }

    /// Appends the WAL entries up to `through_seq` to a copy. Returns false if no replica can supply them.
    async fn extend(&self, copy: &mut ShardCopy, through_seq: Option<u64>) -> Result<bool> {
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
                Err(Failed::There(error)) => {
                    tracing::debug!(%node, %error, "cannot read the WAL for a backup")
                }
                Err(Failed::Here(error)) => return Err(error),
            }
        }
        Ok(false)
    }

    /// A copy from any in-sync replica; the error is the last one of each, with the nodes.
    async fn copy(&self, shard: u32) -> Result<ShardCopy, Failed> {
        let mut failed = Error::new(ErrorKind::Unavailable, "it has no in-sync replica that lives");
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(AGAIN_AFTER).await;
            }
            let map = self.cluster.map();
            let mut reasons = Vec::new();
            let mut again = false;
            for node in sources(&map, shard, self.nodes.get(&shard).copied().map(NodeId)) {
                match self.copy_from(&map, shard, node, None).await {
                    Ok(copy) => return Ok(copy),
                    Err(Failed::There(error)) => {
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
        Err(Failed::There(failed))
    }

    /// Copies a shard from one node, or only the WAL entries in `tail`.
    async fn copy_from(
        &self,
        map: &ShardMap,
        shard: u32,
        node: NodeId,
        tail: Option<pb::EntryRange>,
    ) -> Result<ShardCopy, Failed> {
        let epoch = map.shard(ShardId(shard)).map_or(0, |config| config.epoch.0);
        let cluster_id = map.cluster_id.clone();
        let request = pb::BackupRequest { cluster_id, to_node: node.0, shard, epoch, tail };
        let source = self.cluster.data_node(node).map_err(Failed::There)?;
        let mut chunks = source.backup(request).await.map_err(Failed::There)?;
        // What is written of a copy that fails is used by the next one, if it is the same.
        let mut writer = ShardWriter::new(&self.parts, shard, self.part_bytes);
        let header = self.write_all(shard, tail.is_some(), &mut chunks, &mut writer).await?;
        Ok(ShardCopy {
            shard,
            seq: header.last_seq,
            epoch: header.last_epoch,
            node: node.0,
            store_format: header.format,
            window_ms: header.window_ms,
            retention_classes: header.classes,
            files: writer.finish().await.map_err(Failed::Here)?,
        })
    }

    /// Writes a copy as it comes, and answers what its header says.
    async fn write_all(
        &self,
        shard: u32,
        is_tail: bool,
        chunks: &mut ResponseStream<pb::SnapshotChunk>,
        writer: &mut ShardWriter<'_>,
    ) -> Result<pb::SnapshotHeader, Failed> {
        let mut header = None;
        loop {
            let chunk = next(chunks).await.map_err(Failed::There)?;
            header = header.or(chunk.header);
            if header.as_ref().is_some_and(|header| header.is_tail != is_tail) {
                let text = "the node runs an older build, which cannot send WAL entries alone";
                return Err(Failed::There(Error::new(ErrorKind::Invalid, text)));
            }
            if !chunk.data.is_empty() {
                writer.write(&chunk.data).await.map_err(Failed::Here)?;
                self.progress.add_bytes(chunk.data.len());
                tokio::time::sleep(self.throttle.take(Instant::now(), chunk.data.len())).await;
            }
            if chunk.last {
                break;
            }
        }
        let strange = || Error::new(ErrorKind::Invalid, "the node sent another shard than was asked for");
        header.filter(|header| header.shard == shard).ok_or_else(|| Failed::There(strange()))
    }
}

/// The in-sync replicas that live: first the one that gave the last copy, since another one has other files for the same
/// data; then the primary, which knows best what is committed.
fn sources(map: &ShardMap, shard: u32, last: Option<NodeId>) -> Vec<NodeId> {
    let Some(config) = map.shard(ShardId(shard)) else { return Vec::new() };
    let mut nodes: Vec<NodeId> = config.in_sync.clone();
    nodes.retain(|node| map.node(*node).is_some_and(|info| info.alive));
    nodes.sort_by_key(|node| (last != Some(*node), config.primary != Some(*node)));
    nodes
}

async fn next(chunks: &mut ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotChunk, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, "the node went silent");
    let chunk = timeout(CHUNK_LIMIT, chunks.next()).await.map_err(late)?;
    let ended = || Error::new(ErrorKind::Unavailable, "the node ended the copy too early");
    let chunk = chunk.ok_or_else(ended)??;
    if crc32c::crc32c(&chunk.data) != chunk.crc {
        return Err(Error::new(ErrorKind::Unavailable, "a chunk was damaged on its way"));
    }
    Ok(chunk)
}
