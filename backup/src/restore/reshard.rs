//! Restores a backup into a cluster with another shard count, by sending the writes of a [`Resharder`].
//!
//! The writes form steps: the first writes, one step per shard, and the last writes. They are sent one at a time, and
//! the checkpoint follows each. A resumed restore produces the writes of its step again and skips the acknowledged
//! ones, so it repeats at most one write, which the shards recognize.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tricord_metadata_client::is_transient;
use tricord_model::ShardId;
use tricord_runtime::ByteThrottle;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, Resharder, WriteSink};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::checkpoint::Checkpoint;
use super::{RestoreJob, RestoreOptions};
use crate::manifest::ShardBackup;
use crate::parts::{self, RETRY_DELAY};
use crate::progress::{OperationPhase, ProgressCounters};

/// Timeout of one attempt to send a write.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a write or a checkpoint is retried. It covers the restart of a node.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

const DIFFERENT_WRITES: &str = "the interrupted restore wrote other data; resume it with the same Tricord version and \
     the same intact backup, or start with empty data directories";
const UNCOUNTED_SPANS_NOTICE: &str = "the backup has uncounted spans, so with another shard count, the service graph \
     and span metrics can miss calls of its last 45 seconds";

/// The state of one restore with another shard count.
pub(super) struct ReshardJob<'a> {
    job: &'a RestoreJob<'a>,
    resharder: Arc<Mutex<Box<dyn Resharder>>>,
    /// Whether the restore continues if a shard rejects records.
    allow_partial: bool,
    /// Identifies the steps of this restore.
    plan: u64,
    /// The stored checkpoint, or `None` if nothing has been written.
    checkpoint: Option<Checkpoint>,
}

impl<'a> ReshardJob<'a> {
    /// Scans the backup and reads the checkpoint. Changes nothing.
    pub(super) async fn prepare(
        job: &'a RestoreJob<'a>,
        resharder: Box<dyn Resharder>,
        options: RestoreOptions,
    ) -> Result<Self> {
        ensure!(
            job.manifest.missing_cold_files() == 0,
            "a backup with missing cold storage files can only be restored with its own shard count of {}",
            job.manifest.shards
        );

        let name_hash = xxh3_64(job.manifest.name.as_bytes());
        let plan = job
            .non_empty_copies()
            .fold(name_hash, |plan, copy| xxh3_64_with_seed(&copy.shard.to_le_bytes(), plan));

        let resharder = Arc::new(Mutex::new(resharder));
        let mut prepared =
            Self { job, resharder, allow_partial: options.allow_partial, plan, checkpoint: None };
        let notices = prepared.scan().await?;
        for notice in &notices {
            job.reporter.report_message(format!("with another shard count, {notice}"));
        }
        if prepared.resharder.lock().await.has_uncounted_spans() {
            job.reporter.report_message(UNCOUNTED_SPANS_NOTICE.to_owned());
        }
        ensure!(
            notices.is_empty() || options.allow_approximate,
            "some query results would change; use --allow-approximate to accept that, or restore into a cluster with \
             {} shards",
            job.manifest.shards
        );

        // Another process may have started or finished a restore during the scan.
        prepared.checkpoint = Checkpoint::read(job.cluster).await?;
        if let Some(checkpoint) = prepared.checkpoint {
            ensure!(
                job.cluster.is_restoring(),
                "a backup was already restored, and a restore needs an empty cluster"
            );
            ensure!(checkpoint.plan == plan, DIFFERENT_WRITES);
        }
        Ok(prepared)
    }

    /// Returns whether an earlier run may have written data.
    pub(super) fn is_resumed(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// Scans all shards, and returns the notices about data that cannot be reproduced exactly.
    async fn scan(&self) -> Result<BTreeSet<&'static str>> {
        let progress = Arc::new(ProgressCounters::default());
        let scan_shards = async {
            let mut notices = BTreeSet::new();
            for copy in self.job.non_empty_copies() {
                let header = copy.snapshot_header();
                let mut chunks = self.read_shard(copy, Arc::clone(&progress));
                let resharder = Arc::clone(&self.resharder);

                let scanned =
                    spawn_blocking(move || resharder.blocking_lock().scan(&header, &mut chunks)).await?;
                notices.extend(scanned.with_context(|| format!("shard {}", copy.shard))?);
                progress.add_shard();
            }
            anyhow::Ok(notices)
        };

        let shards = self.job.non_empty_copies().count();
        let bytes = self.job.manifest.uncompressed_bytes();
        self.job.reporter.track(OperationPhase::Check, &progress, shards, Some(bytes), scan_shards).await
    }

    /// Returns the chunks of a shard, for a blocking thread.
    fn read_shard(
        &self,
        copy: &ShardBackup,
        progress: Arc<ProgressCounters>,
    ) -> Box<dyn Iterator<Item = Result<pb::SnapshotChunk, Error>> + Send> {
        let location = self.job.location.clone();
        let unlimited = Arc::new(ByteThrottle::new(0));
        // The stream also has the errors of the task.
        let (mut chunks, _task) =
            parts::stream_shard(location, copy.clone(), copy.snapshot_header(), unlimited, progress);

        let runtime = Handle::current();
        Box::new(std::iter::from_fn(move || runtime.block_on(chunks.next())))
    }

    /// Sends all writes after the checkpoint. The cluster must be in the restoring state.
    pub(super) async fn run(mut self) -> Result<()> {
        let job = self.job;
        let first = self.checkpoint.unwrap_or(Checkpoint::new(self.plan, 0));
        self.save(first).await?;

        let copies: Vec<&ShardBackup> = job.non_empty_copies().collect();
        let progress = ProgressCounters::default();
        let run_steps = async {
            if first.steps == 0 {
                self.run_step(0, &progress, |resharder, sink| resharder.begin(sink)).await?;
            }

            for (index, copy) in copies.iter().enumerate() {
                let step = index + 1;
                if step >= first.steps {
                    let header = copy.snapshot_header();
                    let mut chunks = self.read_shard(copy, Arc::default());
                    self.run_step(step, &progress, move |resharder, sink| {
                        resharder.export(&header, &mut chunks, sink)
                    })
                    .await
                    .with_context(|| format!("shard {}", copy.shard))?;
                }
                progress.add_shard();
            }

            let last_step = copies.len() + 1;
            if last_step >= first.steps {
                self.run_step(last_step, &progress, |resharder, sink| resharder.finish(sink)).await?;
            }
            anyhow::Ok(())
        };
        job.reporter.track(OperationPhase::Restore, &progress, copies.len(), None, run_steps).await
    }

    /// Sends the writes that `produce` generates on a blocking thread.
    async fn run_step(
        &mut self,
        step: usize,
        progress: &ProgressCounters,
        produce: impl FnOnce(&dyn Resharder, WriteSink<'_>) -> Result<(), Error> + Send + 'static,
    ) -> Result<()> {
        let (sender, receiver) = mpsc::channel(1);
        let resharder = Arc::clone(&self.resharder);
        let producer = spawn_blocking(move || {
            let resharder = resharder.blocking_lock();
            produce(&**resharder, &mut |request: pb::WriteRequest| sender.blocking_send(request).is_ok())
        });

        let sent = self.send_all(step, progress, receiver).await;
        let produced = producer.await?;
        let reached = sent?;
        produced?;

        ensure!(self.checkpoint == Some(reached), DIFFERENT_WRITES);
        self.save(Checkpoint::new(self.plan, step + 1)).await
    }

    /// Sends the unacknowledged writes of a step. Returns the checkpoint after the last write.
    async fn send_all(
        &mut self,
        step: usize,
        progress: &ProgressCounters,
        mut requests: mpsc::Receiver<pb::WriteRequest>,
    ) -> Result<Checkpoint> {
        let acknowledged = self.checkpoint.unwrap_or_default();
        let mut reached = Checkpoint::new(self.plan, step);
        while let Some(request) = requests.recv().await {
            reached = reached.after(&request);
            if reached.writes <= acknowledged.writes {
                ensure!(reached.writes < acknowledged.writes || reached == acknowledged, DIFFERENT_WRITES);
                continue;
            }

            self.retry(|| self.send(&request)).await?;
            let bytes: usize = request.shards.iter().map(|part| part.batch.len()).sum();
            progress.add_bytes(bytes);
            sleep(self.job.throttle.reserve(std::time::Instant::now(), bytes)).await;
            self.save(reached).await?;
        }
        Ok(reached)
    }

    /// Sends a write to the primaries of its shards. Rejected records are an error, unless `allow_partial` is set.
    async fn send(&self, request: &pb::WriteRequest) -> Result<(), Error> {
        let parts = request.shards.iter().map(|part| (ShardId(part.shard), part.batch.clone())).collect();
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        let results = self.job.cluster.call_primaries(request, parts, deadline).await;

        for result in results.into_values() {
            for reason in result?.reasons {
                let message = format!("the cluster has rejected data of tenant {}: {reason}", request.tenant);
                if !self.allow_partial {
                    return Err(Error::new(
                        ErrorKind::Invalid,
                        format!("{message}; use --partial to skip it"),
                    ));
                }
                self.job.reporter.report_message(message);
            }
        }
        Ok(())
    }

    async fn save(&mut self, checkpoint: Checkpoint) -> Result<()> {
        let cluster = self.job.cluster;
        let previous = self.checkpoint;
        self.retry(|| checkpoint.write(cluster, previous)).await.context("cannot store the checkpoint")?;

        self.checkpoint = Some(checkpoint);
        Ok(())
    }

    /// Repeats an idempotent call after transient errors, until [`RETRY_TIMEOUT`].
    async fn retry<F: Future<Output = Result<(), Error>>>(&self, call: impl Fn() -> F) -> Result<(), Error> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match call().await {
                Err(error) if is_transient(&error) && Instant::now() < deadline => {
                    self.job.reporter.report_message(format!("retrying: {error}"));
                }
                result => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
