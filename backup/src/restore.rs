//! Restores a backup into an empty cluster. All checks run before the cluster is changed.
//!
//! With the same shard count, each shard is replaced by its copy. Otherwise, `reshard` writes the records.

mod checkpoint;
mod reshard;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_model::{RecordedDeletion, ShardId};
use tricord_object_storage::StorageLocation;
use tricord_routing::{ShardMap, not_finalized_message};
use tricord_runtime::ByteThrottle;
use tricord_wire::Resharder;
use tricord_wire::proto::{datanode as pb, metadata};

use crate::deletions::{LaterDeletions, repeat_deletions};
use crate::manifest::{BackupManifest, ShardBackup};
use crate::parts::{self, MAX_ATTEMPTS, MAX_CONCURRENT_TRANSFERS, RETRY_DELAY};
use crate::progress::{OperationPhase, ProgressCounters, ProgressReporter};
use crate::{node_status, repository, selection};
use checkpoint::Checkpoint;
use reshard::ReshardJob;

/// Poll interval while data nodes enter or leave the restoring state.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The data format of the previous release, which a cluster keeps until its upgrade is finalized.
const PREVIOUS_STORE_FORMAT: u32 = 9;

/// The parameters of [`restore_backup`].
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// Restore the remaining shards if some are missing or corrupt, instead of failing.
    pub allow_partial: bool,
    /// With another shard count, also restore data whose query results change, instead of failing.
    pub allow_approximate: bool,
    /// Do not repeat the deletions of tenants that the backups record.
    pub keep_deleted_tenants: bool,
    /// Do not repeat the deletes, erasures and revocations that later backups record, and proceed if those backups are unreadable.
    pub keep_deleted_data: bool,
    /// Rate limit for sending data, or 0 for none.
    pub max_bytes_per_s: u64,
    /// Timeout for the restored shards to reach `min_insync` replicas. `None` waits indefinitely.
    pub replication_timeout: Option<Duration>,
    /// Timeout of each metadata request and state change.
    pub timeout: Duration,
}

/// State shared by the shard transfers of one restore.
struct RestoreJob<'a> {
    cluster: &'a ClusterHandle,
    location: StorageLocation,
    manifest: BackupManifest,
    /// Whether the cluster has another shard count than the backup.
    is_resharding: bool,
    throttle: Arc<ByteThrottle>,
    /// Timeout of each metadata request and state change.
    timeout: Duration,
    reporter: ProgressReporter,
}

/// Restores the backup `from`, or the newest backup if `from` is a location. Calling this function again
/// resumes an interrupted restore. If the cluster has another shard count than the backup, `new_resharder` is called
/// with the cluster's shard map and the backup's shard count. `delete_data` must repeat the given deletes and erasures.
///
/// Returns the manifest, without the shards, tokens and users that were skipped.
pub async fn restore_backup(
    cluster: &ClusterHandle,
    from: &StorageLocation,
    options: RestoreOptions,
    reporter: ProgressReporter,
    new_resharder: impl FnOnce(&ShardMap, u32) -> Result<Box<dyn Resharder>>,
    delete_data: impl AsyncFnOnce(Vec<RecordedDeletion>) -> Result<()>,
) -> Result<BackupManifest> {
    let restoring = restore_pinned(cluster, from, options, reporter, new_resharder, delete_data);
    repository::with_files_pinned(from, restoring).await
}

async fn restore_pinned(
    cluster: &ClusterHandle,
    from: &StorageLocation,
    options: RestoreOptions,
    reporter: ProgressReporter,
    new_resharder: impl FnOnce(&ShardMap, u32) -> Result<Box<dyn Resharder>>,
    delete_data: impl AsyncFnOnce(Vec<RecordedDeletion>) -> Result<()>,
) -> Result<BackupManifest> {
    let RestoreOptions { allow_partial, max_bytes_per_s, replication_timeout, timeout, .. } = options;
    let (location, mut manifest) = selection::find_backup(from, reporter).await?;
    check_contents(&manifest, allow_partial, reporter)?;

    let mut deletions =
        LaterDeletions::find(&location, &mut manifest, options.keep_deleted_data, reporter).await?;
    deletions.select(options.keep_deleted_tenants, options.keep_deleted_data, reporter);

    let ready = cluster.wait_ready(timeout).await;
    let map = ready.context(
        "not every shard has a primary; check that the cluster is initialized (`tricord cluster init`) \
         and that its data nodes are running",
    )?;
    manifest.copies.iter().try_for_each(|copy| check_store_format(copy.store_format, &map))?;

    let is_resharding = map.shard_count() != manifest.shards;
    let throttle = Arc::new(ByteThrottle::new(max_bytes_per_s));
    let mut job = RestoreJob { cluster, location, manifest, is_resharding, throttle, timeout, reporter };
    match &map.restore.backup {
        None => job.check_nodes(&job.node_statuses().await?)?,
        Some(pending_backup) => ensure!(
            *pending_backup == job.manifest.name,
            "the restore of backup {pending_backup} has not finished: resume it, or start with empty data directories"
        ),
    }
    let corrupt_shards = job.verify().await?;
    if let Some((shard, error)) = corrupt_shards.first().filter(|_| !allow_partial) {
        bail!("shard {shard} cannot be restored: {error:#}; use --partial to restore the other shards");
    }
    for (shard, error) in &corrupt_shards {
        reporter.report_message(format!("shard {shard} is skipped: {error:#}"));
        job.manifest.copies.retain(|copy| copy.shard != *shard);
    }
    ensure!(
        job.non_empty_copies().next().is_some(),
        "no shard of backup {} can be restored; specify another backup",
        job.manifest.name
    );

    let mut resharding = None;
    if is_resharding {
        let from = job.manifest.shards;
        let to = map.shard_count();
        reporter.report_message(format!(
            "changing the shard count from {from} to {to}, which rewrites all records"
        ));
        resharding = Some(ReshardJob::prepare(&job, new_resharder(&map, from)?, options).await?);
    }
    if !resharding.as_ref().is_some_and(ReshardJob::is_resumed) {
        job.enter_restoring_state().await?;
    }

    let restoring = async {
        match resharding {
            Some(resharding) => resharding.run().await?,
            None => job.restore_shards().await?,
        }
        // Deletes need `min_insync` replicas. Wait while the deleted data is unreadable and the restore can be resumed.
        if !is_resharding && !deletions.data.is_empty() {
            job.wait_for_replication(replication_timeout).await?;
        }
        job.restore_tenants(timeout)
            .await
            .context("cannot restore the limits, tokens, rules and silences of tenants")?;
        anyhow::Ok(
            cluster
                .set_restoring(&job.manifest.name, false, Some(job.manifest.derives_instances), timeout)
                .await?,
        )
    };
    restoring.await.context("the restore has not finished; run the command again to resume it")?;
    let tenants_result = repeat_deletions(cluster, &deletions.tenants, timeout).await;
    if let Err(error) = job.wait_for_state(false).await {
        reporter.report_message(format!(
            "the restore has finished, but not every data node has confirmed it: {error:#}"
        ));
    }
    // The restore can no longer be resumed, so a failure of one kind of deletion must not skip the other.
    match (tenants_result, delete_data(Vec::from_iter(deletions.data)).await) {
        (Err(first), Err(second)) => bail!("{first:#}; {second:#}"),
        (first, second) => first.and(second)?,
    }
    if let Some(warning) = job.manifest.configuration.retention_warning(cluster).await {
        reporter.report_message(warning);
    }
    // A write is replicated before it is acknowledged.
    if !is_resharding {
        job.wait_for_replication(replication_timeout).await?;
    }
    Ok(job.manifest)
}

/// Rejects an empty backup, and one that omits shards, cold files or configuration records unless `allow_partial` is set.
fn check_contents(manifest: &BackupManifest, allow_partial: bool, reporter: ProgressReporter) -> Result<()> {
    ensure!(
        manifest.copies.iter().any(|copy| copy.seq > 0),
        "backup {} contains no data; specify another backup",
        manifest.name
    );
    if !manifest.missing.is_empty() && !allow_partial {
        let missing = manifest.missing.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        bail!("the backup is missing shards {missing}; use --partial to restore the other shards");
    }
    ensure!(
        allow_partial || !manifest.lacks_configuration,
        "the backup lacks configuration records, such as rule groups or dashboards; use --partial to restore the rest"
    );
    for name in manifest.copies.iter().flat_map(|copy| &copy.missing_cold_files) {
        ensure!(
            allow_partial,
            "the backup is missing cold storage file {name}; use --partial to restore the other data"
        );
        reporter.report_message(format!("cold storage file {name} is skipped: it is not in the backup"));
    }
    Ok(())
}

/// Rejects data that would prevent the cluster's rollback to the previous release.
fn check_store_format(format: u32, map: &ShardMap) -> Result<()> {
    if format > PREVIOUS_STORE_FORMAT && !map.is_finalized() {
        bail!("{}", not_finalized_message(&format!("a backup of data format {format}")));
    }
    Ok(())
}

impl RestoreJob<'_> {
    /// Returns the shard copies that contain data.
    fn non_empty_copies(&self) -> impl Iterator<Item = &ShardBackup> {
        self.manifest.copies.iter().filter(|copy| copy.seq > 0)
    }

    /// Enters the restoring state, then checks that no client write arrived since the first check.
    async fn enter_restoring_state(&self) -> Result<()> {
        self.cluster.set_restoring(&self.manifest.name, true, None, self.timeout).await?;
        let checked = self.wait_for_state(true).await.and_then(|statuses| self.check_nodes(&statuses));
        if checked.is_err() && self.is_cluster_unchanged().await? {
            self.cluster.set_restoring(&self.manifest.name, false, None, self.timeout).await?;
        }
        checked
    }

    /// Returns whether no process has replaced a shard or written records, so that the cluster can return to service.
    async fn is_cluster_unchanged(&self) -> Result<bool> {
        let has_records = self.is_resharding && Checkpoint::read(self.cluster).await?.is_some();
        Ok(!has_records && self.cluster.map().restore.epochs.is_empty())
    }

    /// Waits until every data node has entered or left the restoring state. Returns their statuses.
    async fn wait_for_state(&self, restoring: bool) -> Result<Vec<pb::NodeStatusResponse>> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let statuses = self.node_statuses().await?;
            let Some(outdated) = statuses.iter().find(|status| status.is_restoring != restoring) else {
                return Ok(statuses);
            };
            ensure!(
                Instant::now() < deadline,
                "timeout: data node {} has an outdated shard map",
                outdated.node
            );
            tokio::time::sleep(STATE_POLL_INTERVAL).await;
        }
    }

    /// Returns the status of every data node that holds a replica.
    async fn node_statuses(&self) -> Result<Vec<pb::NodeStatusResponse>> {
        let mut statuses = Vec::new();
        for node in node_status::replica_nodes(&self.cluster.map()) {
            let unreachable = || {
                format!("data node {node} is unreachable; a restore requires all data nodes to be running")
            };
            statuses
                .push(node_status::request_status(self.cluster, node, true).await.with_context(unreachable)?);
        }
        Ok(statuses)
    }

    /// Rejects a cluster that has client data or cannot store the backup's data.
    fn check_nodes(&self, statuses: &[pb::NodeStatusResponse]) -> Result<()> {
        for status in statuses {
            let node = status.node;
            if let Some(used_replica) = status.replicas.iter().find(|replica| replica.has_client_data) {
                bail!(
                    "shard {} has data on node {node}, and a restore needs an empty cluster: start with empty data \
                     directories and without --scrape-config, and keep clients from writing until the restore has begun",
                    used_replica.shard
                );
            }
            ensure!(
                status.has_cold_storage
                    || self.is_resharding
                    || self.manifest.files().all(|file| file.cold_file.is_none()),
                "the backup has data from cold storage, but node {node} has none; set --cold-storage on all \
                 data nodes"
            );
            for copy in self.non_empty_copies() {
                ensure!(
                    copy.store_format <= status.format,
                    "the backup has storage format {}, but node {node} supports formats up to {}; \
                     upgrade that node",
                    copy.store_format,
                    status.format
                );
                ensure!(
                    copy.window_ms == status.window_ms,
                    "the backup has windows of {} ms, but node {node} has windows of {} ms",
                    copy.window_ms,
                    status.window_ms
                );
                if let Some(class) =
                    copy.retention_classes.iter().find(|class| !status.classes.contains(class))
                {
                    bail!(
                        "the backup has data in retention class {class:?}, which is missing from \
                         retention_classes on node {node}; configure all data nodes with the retention \
                         classes of the original cluster"
                    );
                }
            }
        }
        Ok(())
    }

    /// Verifies all files and returns the corrupt shards with their errors.
    async fn verify(&self) -> Result<Vec<(u32, anyhow::Error)>> {
        let progress = ProgressCounters::default();
        let verify_shards = async {
            let mut corrupt_shards = Vec::new();
            for copy in &self.manifest.copies {
                let verifications =
                    copy.files.iter().map(|part| parts::verify_part(&self.location, part, &progress));
                let concurrent =
                    futures::stream::iter(verifications).buffer_unordered(MAX_CONCURRENT_TRANSFERS);
                match concurrent.try_collect::<()>().await {
                    Ok(()) => progress.add_shard(),
                    Err(error) => corrupt_shards.push((copy.shard, error)),
                }
            }
            Ok(corrupt_shards)
        };
        let (shards, bytes) = (self.manifest.copies.len(), self.manifest.uncompressed_bytes());
        self.reporter.track(OperationPhase::Verify, &progress, shards, Some(bytes), verify_shards).await
    }

    /// Restores the limit overrides, write relabeling rules, tokens and the configuration store.
    async fn restore_tenants(&self, timeout: Duration) -> Result<()> {
        for (tenant, limits) in &self.manifest.limits {
            let limits = Some(convert::limits_to_proto(limits));
            let request = metadata::SetLimitsRequest { tenant: tenant.clone(), limits, clear: false };
            self.cluster.set_limits(request, timeout).await?;
        }
        for (tenant, text) in &self.manifest.write_rules {
            let (tenant, text) = (tenant.clone(), Some(text.clone()));
            let request = metadata::SetWriteRulesRequest { tenant, text, expected: None };
            self.cluster.set_write_rules(request, timeout).await?;
        }
        let map = self.cluster.map();
        for (name, credential) in &self.manifest.credentials {
            // A browser token is unusable without its origins, which the backups of early releases omit.
            if credential.is_browser_token() && credential.origins.is_empty() {
                continue;
            }
            for secret in credential.secrets.keys() {
                // An interrupted restore may have added the secret, and adding it again is an error.
                if map.credentials.get(name).is_some_and(|existing| existing.secrets.contains_key(secret)) {
                    continue;
                }
                let request = metadata::SetCredentialRequest {
                    name: name.clone(),
                    tenants: credential.tenants.iter().cloned().collect(),
                    rights: credential.rights.iter().map(|right| right.as_str().to_owned()).collect(),
                    origins: credential.origins.iter().cloned().collect(),
                    add_sha256: secret.clone(),
                    ..Default::default()
                };
                self.cluster.set_credential(request, timeout).await?;
            }
        }
        for (collection, records) in self.manifest.configuration.to_collections() {
            self.cluster.import_collection(collection, records, timeout).await?;
        }
        Ok(())
    }

    async fn restore_shards(&self) -> Result<()> {
        let progress = Arc::new(ProgressCounters::default());
        let transfers = self.non_empty_copies().map(|copy| {
            let progress = progress.clone();
            async move {
                let shard = copy.shard;
                self.restore_shard(copy, &progress).await.with_context(|| format!("shard {shard}"))?;
                progress.add_shard();
                Ok(())
            }
        });
        let concurrent =
            futures::stream::iter(transfers).buffer_unordered(MAX_CONCURRENT_TRANSFERS).try_collect::<()>();
        self.reporter
            .track(
                OperationPhase::Restore,
                &progress,
                self.non_empty_copies().count(),
                Some(self.manifest.uncompressed_bytes()),
                concurrent,
            )
            .await
    }

    /// Sends a shard to its primary. Each retry looks up the primary again, because it may have changed.
    async fn restore_shard(&self, copy: &ShardBackup, progress: &Arc<ProgressCounters>) -> Result<()> {
        let shard = ShardId(copy.shard);
        let mut last_error = anyhow::anyhow!("the shard has no primary");
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            let map = self.cluster.map();
            let Some(config) = map.shard(shard) else { bail!("the cluster has no such shard") };
            let Some(primary) = config.primary else { continue };
            let header = pb::SnapshotHeader {
                cluster_id: map.cluster_id.clone(),
                to_node: primary.0,
                epoch: config.epoch.0,
                ..copy.snapshot_header()
            };
            let node = self.cluster.data_node(primary)?;
            let (chunks, read_task) = parts::stream_shard(
                self.location.clone(),
                copy.clone(),
                header,
                self.throttle.clone(),
                progress.clone(),
            );
            match node.restore(chunks).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    read_task.await??;
                    let is_retryable = error.retryable();
                    last_error = anyhow::Error::new(error).context(format!("node {primary}"));
                    if !is_retryable {
                        break;
                    }
                }
            }
        }
        Err(last_error)
    }

    /// Waits until every restored shard has an active primary and `min_insync` in-sync replicas.
    async fn wait_for_replication(&self, timeout: Option<Duration>) -> Result<()> {
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let progress = ProgressCounters::default();
        let copies: Vec<&ShardBackup> = self.non_empty_copies().collect();
        let waiting = async {
            let mut pending: Vec<&ShardBackup> = copies.clone();
            loop {
                let mut still_pending = Vec::new();
                for copy in pending {
                    if self.is_ready(copy).await? { progress.add_shard() } else { still_pending.push(copy) }
                }
                if still_pending.is_empty() {
                    return Ok(());
                }
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    let count = still_pending.len();
                    let shards_have = if count == 1 { "shard has" } else { "shards have" };
                    bail!(
                        "all data is restored, but {count} {shards_have} too few in-sync replicas; \
                         replication continues in the background"
                    );
                }
                pending = still_pending;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        self.reporter.track(OperationPhase::Replicate, &progress, copies.len(), None, waiting).await
    }

    async fn is_ready(&self, copy: &ShardBackup) -> Result<bool> {
        let map = self.cluster.map();
        let Some(config) = map.shard(ShardId(copy.shard)) else { return Ok(false) };
        let Some(primary) = config.primary else { return Ok(false) };
        let Ok(status) = node_status::request_status(self.cluster, primary, false).await else {
            return Ok(false);
        };
        let Some(replica) = status.replicas.iter().find(|replica| replica.shard == copy.shard) else {
            return Ok(false);
        };
        let is_primary = replica.state == "primary" && replica.epoch == config.epoch.0;
        if is_primary && replica.committed_seq < copy.seq {
            let shard = copy.shard;
            bail!("shard {shard} lost its restored data; empty all data directories and restore again");
        }
        Ok(is_primary && config.in_sync.len() >= map.min_insync as usize)
    }
}

#[cfg(test)]
mod tests {
    use tricord_routing::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL};

    use super::*;

    #[test]
    fn new_data_format_is_restored_only_into_a_finalized_cluster() {
        for (format, format_level, is_accepted) in [
            (PREVIOUS_STORE_FORMAT, PREVIOUS_FORMAT_LEVEL, true),
            (PREVIOUS_STORE_FORMAT + 1, PREVIOUS_FORMAT_LEVEL, false),
            (PREVIOUS_STORE_FORMAT + 1, FORMAT_LEVEL, true),
        ] {
            let result = check_store_format(format, &ShardMap { format_level, ..ShardMap::default() });
            assert_eq!(result.is_ok(), is_accepted, "format {format} at level {format_level}");
        }
    }
}
