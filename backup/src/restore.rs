//! Restores a backup into an empty cluster. All checks run before the cluster is changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use tricord_metadata_client::{Cluster, RuleKey, convert};
use tricord_model::{ShardId, Tenant};
use tricord_routing::{RestoreState, ShardMap};
use tricord_runtime::Throttle;
use tricord_wire::proto::{datanode as pb, metadata};

use crate::location::BackupLocation;
use crate::manifest::{Manifest, ShardBackup, StoredRuleGroup};
use crate::parts::{self, MAX_ATTEMPTS, MAX_CONCURRENT_TRANSFERS, RETRY_DELAY};
use crate::progress::{Phase, Progress, Reporter};
use crate::{node_status, repository};

/// Poll interval while data nodes enter or leave the restoring state.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parameters of [`restore_backup`].
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// Restore the remaining shards if some are missing or corrupt, instead of failing.
    pub allow_partial: bool,
    /// Rate limit for sending data, or 0 for none.
    pub max_bytes_per_s: u64,
    /// Timeout for the restored shards to reach `min_insync` replicas. `None` waits indefinitely.
    pub replication_timeout: Option<Duration>,
    /// Timeout of each metadata request and state change.
    pub timeout: Duration,
}

/// State shared by the shard transfers of one restore.
struct Job<'a> {
    cluster: &'a Cluster,
    location: BackupLocation,
    manifest: Manifest,
    throttle: Arc<Throttle>,
    /// Timeout of each metadata request and state change.
    timeout: Duration,
    reporter: Reporter,
}

/// Restores the backup `from`, or the newest backup if `from` is a location. Calling this function again
/// resumes an interrupted restore.
///
/// Returns the manifest, without the shards that were skipped.
pub async fn restore_backup(
    cluster: &Cluster,
    from: &BackupLocation,
    options: RestoreOptions,
    reporter: Reporter,
) -> Result<Manifest> {
    repository::with_files_pinned(from, restore_pinned(cluster, from, options, reporter)).await
}

async fn restore_pinned(
    cluster: &Cluster,
    from: &BackupLocation,
    options: RestoreOptions,
    reporter: Reporter,
) -> Result<Manifest> {
    let RestoreOptions { allow_partial, max_bytes_per_s, replication_timeout, timeout } = options;
    let (location, manifest) = repository::find(from).await?;
    ensure!(
        manifest.copies.iter().any(|copy| copy.seq > 0),
        "backup {} has no data: name another one",
        manifest.name
    );
    if !manifest.missing.is_empty() && !allow_partial {
        let missing = manifest.missing.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        bail!("the backup lacks the shards {missing}; --partial restores what there is");
    }
    let placed = cluster.wait_ready(timeout).await;
    let map = placed.context("not every shard has a primary: does the cluster exist (`tricord cluster init`), and are its nodes up?")?;
    if map.shard_count() != manifest.shards {
        bail!(
            "the backup is of a cluster with {} shards, this one has {}: give `cluster init` (or a single process) \
             --shards {}",
            manifest.shards,
            map.shard_count(),
            manifest.shards
        );
    }
    let throttle = Arc::new(Throttle::new(max_bytes_per_s));
    let mut job = Job { cluster, location, manifest, throttle, timeout, reporter };
    match &map.restore.backup {
        None => job.check_nodes(&job.node_statuses().await?)?,
        Some(other) => ensure!(
            *other == job.manifest.name,
            "the restore of backup {other} has not finished: resume it, or start with empty data directories"
        ),
    }
    let damaged = job.verify().await?;
    if let Some((shard, error)) = damaged.first().filter(|_| !allow_partial) {
        bail!("shard {shard} cannot be restored: {error:#}; --partial restores the other shards");
    }
    for (shard, error) in &damaged {
        reporter.notice(format!("shard {shard} is left out: {error:#}"));
        job.manifest.copies.retain(|copy| copy.shard != *shard);
    }
    job.begin().await?;
    let filled = async {
        job.fill().await?;
        job.fill_tenants(timeout).await.context("cannot restore the limits, tokens and rules of tenants")?;
        anyhow::Ok(cluster.set_restoring(&job.manifest.name, false, timeout).await?)
    };
    filled.await.context("the restore has not finished; run the command again to resume it")?;
    if let Err(error) = job.wait_for_state(false).await {
        reporter.notice(format!("the restore has finished, but not every data node confirms it: {error:#}"));
    }
    job.wait_copied(replication_timeout).await?;
    Ok(job.manifest)
}

impl Job<'_> {
    /// Returns the shard copies that contain data.
    fn filled(&self) -> impl Iterator<Item = &ShardBackup> {
        self.manifest.copies.iter().filter(|copy| copy.seq > 0)
    }

    /// Enters the restoring state, then checks that no client write arrived since the first check.
    async fn begin(&self) -> Result<()> {
        let is_supported = |map: &ShardMap| map.format_level >= RestoreState::FORMAT_LEVEL;
        // A new cluster raises its format level within seconds. If it does not, the next call fails with an
        // error that lists the outdated processes.
        let _ = self.cluster.wait_for(self.timeout, is_supported).await;
        self.cluster.set_restoring(&self.manifest.name, true, self.timeout).await?;
        let checked = self.wait_for_state(true).await.and_then(|statuses| self.check_nodes(&statuses));
        if checked.is_err() && self.cluster.map().restore.epochs.is_empty() {
            // No shard was replaced, so the cluster can return to service.
            self.cluster.set_restoring(&self.manifest.name, false, self.timeout).await?;
        }
        checked
    }

    /// Waits until every data node has entered or left the restoring state. Returns their statuses.
    async fn wait_for_state(&self, restoring: bool) -> Result<Vec<pb::NodeStatusResponse>> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let statuses = self.node_statuses().await?;
            let Some(behind) = statuses.iter().find(|status| status.is_restoring != restoring) else {
                return Ok(statuses);
            };
            ensure!(
                Instant::now() < deadline,
                "timeout: data node {} has an outdated shard map",
                behind.node
            );
            tokio::time::sleep(STATE_POLL_INTERVAL).await;
        }
    }

    /// Returns the status of every data node that holds a replica.
    async fn node_statuses(&self) -> Result<Vec<pb::NodeStatusResponse>> {
        let mut statuses = Vec::new();
        for node in node_status::replica_nodes(&self.cluster.map()) {
            let silent = || format!("data node {node} does not answer; all must be up for a restore");
            statuses.push(node_status::request(self.cluster, node, true).await.with_context(silent)?);
        }
        Ok(statuses)
    }

    /// Rejects a cluster that has client data or cannot store the backup's data.
    fn check_nodes(&self, statuses: &[pb::NodeStatusResponse]) -> Result<()> {
        for status in statuses {
            let node = status.node;
            if let Some(found) = status.replicas.iter().find(|replica| replica.has_client_data) {
                bail!(
                    "shard {} has data on node {node}, and a restore needs an empty cluster: start with empty data \
                     directories, and keep clients from writing until the restore has begun",
                    found.shard
                );
            }
            for copy in self.filled() {
                ensure!(
                    copy.store_format <= status.format,
                    "the backup has format {}, node {node} knows up to {}: use a newer build there",
                    copy.store_format,
                    status.format
                );
                ensure!(
                    copy.window_ms == status.window_ms,
                    "the backup has windows of {} ms, node {node} has windows of {} ms",
                    copy.window_ms,
                    status.window_ms
                );
                if let Some(class) =
                    copy.retention_classes.iter().find(|class| !status.classes.contains(class))
                {
                    bail!(
                        "the backup has data of retention class {class:?}, which retention_classes lacks on node \
                         {node}: give all data nodes the classes of the cluster that it is of"
                    );
                }
            }
        }
        Ok(())
    }

    /// Verifies all files and returns the corrupt shards with their errors.
    async fn verify(&self) -> Result<Vec<(u32, anyhow::Error)>> {
        let progress = Progress::default();
        let reading = async {
            let mut damaged = Vec::new();
            for copy in &self.manifest.copies {
                let reading = copy.files.iter().map(|part| parts::verify(&self.location, part, &progress));
                let all = futures::stream::iter(reading).buffer_unordered(MAX_CONCURRENT_TRANSFERS);
                match all.try_collect::<()>().await {
                    Ok(()) => progress.add_shard(),
                    Err(error) => damaged.push((copy.shard, error)),
                }
            }
            Ok(damaged)
        };
        let (shards, bytes) = (self.manifest.copies.len(), self.manifest.length());
        self.reporter.track(Phase::Verify, &progress, shards, Some(bytes), reading).await
    }

    /// Restores the limit overrides, tokens and rule groups.
    async fn fill_tenants(&self, limit: Duration) -> Result<()> {
        for (tenant, limits) in &self.manifest.limits {
            let limits = Some(convert::limits_to_proto(limits));
            let request = metadata::SetLimitsRequest { tenant: tenant.clone(), limits, clear: false };
            self.cluster.set_limits(request, limit).await?;
        }
        for (name, of) in &self.manifest.credentials {
            for secret in of.secrets.keys() {
                let request = metadata::SetCredentialRequest {
                    name: name.clone(),
                    tenants: of.tenants.iter().cloned().collect(),
                    rights: of.rights.iter().map(|right| right.as_str().to_owned()).collect(),
                    add_sha256: secret.clone(),
                    ..Default::default()
                };
                self.cluster.set_credential(request, limit).await?;
            }
        }
        for StoredRuleGroup { tenant, namespace, group, text } in &self.manifest.rules {
            let key = RuleKey::new(Tenant::new(tenant)?, namespace, group);
            self.cluster.set_rule_group(&key, None, Some(text), limit).await?;
        }
        Ok(())
    }

    async fn fill(&self) -> Result<()> {
        let progress = Arc::new(Progress::default());
        let filling = self.filled().map(|copy| {
            let progress = progress.clone();
            async move {
                let shard = copy.shard;
                self.fill_shard(copy, &progress).await.with_context(|| format!("shard {shard}"))?;
                progress.add_shard();
                Ok(())
            }
        });
        let all =
            futures::stream::iter(filling).buffer_unordered(MAX_CONCURRENT_TRANSFERS).try_collect::<()>();
        self.reporter
            .track(Phase::Restore, &progress, self.filled().count(), Some(self.manifest.length()), all)
            .await
    }

    /// Sends a shard to its primary. Each retry looks up the primary again, because it may have changed.
    async fn fill_shard(&self, copy: &ShardBackup, progress: &Arc<Progress>) -> Result<()> {
        let shard = ShardId(copy.shard);
        let mut failed = anyhow::anyhow!("it has no primary");
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            let map = self.cluster.map();
            let Some(config) = map.shard(shard) else { bail!("the cluster has no such shard") };
            let Some(primary) = config.primary else { continue };
            let header = pb::SnapshotHeader {
                cluster_id: map.cluster_id.clone(),
                from_node: 0,
                to_node: primary.0,
                shard: copy.shard,
                epoch: config.epoch.0,
                last_seq: copy.seq,
                last_epoch: copy.epoch,
                format: copy.store_format,
                window_ms: copy.window_ms,
                classes: copy.retention_classes.clone(),
                is_tail: false,
            };
            let node = self.cluster.data_node(primary)?;
            let (chunks, reading) = parts::read(
                self.location.clone(),
                copy.clone(),
                header,
                self.throttle.clone(),
                progress.clone(),
            );
            match node.restore(chunks).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    reading.await??;
                    let again = error.retryable();
                    failed = anyhow::Error::new(error).context(format!("node {primary}"));
                    if !again {
                        break;
                    }
                }
            }
        }
        Err(failed)
    }

    /// Waits until every restored shard has an active primary and `min_insync` in-sync replicas.
    async fn wait_copied(&self, wait: Option<Duration>) -> Result<()> {
        let deadline = wait.map(|wait| Instant::now() + wait);
        let progress = Progress::default();
        let wanted: Vec<&ShardBackup> = self.filled().collect();
        let waiting = async {
            let mut waits: Vec<&ShardBackup> = wanted.clone();
            loop {
                let mut left = Vec::new();
                for copy in waits {
                    if self.is_ready(copy).await? { progress.add_shard() } else { left.push(copy) }
                }
                if left.is_empty() {
                    return Ok(());
                }
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    let count = left.len();
                    let shards_have = if count == 1 { "shard has" } else { "shards have" };
                    bail!(
                        "everything is restored, but {count} {shards_have} too few copies so far; they go on being made"
                    );
                }
                waits = left;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        self.reporter.track(Phase::Replicate, &progress, wanted.len(), None, waiting).await
    }

    async fn is_ready(&self, copy: &ShardBackup) -> Result<bool> {
        let map = self.cluster.map();
        let Some(config) = map.shard(ShardId(copy.shard)) else { return Ok(false) };
        let Some(primary) = config.primary else { return Ok(false) };
        let Ok(status) = node_status::request(self.cluster, primary, false).await else { return Ok(false) };
        let Some(replica) = status.replicas.iter().find(|replica| replica.shard == copy.shard) else {
            return Ok(false);
        };
        let leads = replica.state == "primary" && replica.epoch == config.epoch.0;
        if leads && replica.committed_seq < copy.seq {
            let shard = copy.shard;
            bail!("shard {shard} lost what was restored: empty the cluster and begin again");
        }
        Ok(leads && config.in_sync.len() >= map.min_insync as usize)
    }
}
