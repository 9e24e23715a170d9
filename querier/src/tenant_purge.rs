//! Removes the data of deleted tenants from this node, and reports the progress to the metadata leader.
//!
//! In the phase `Fencing`, the node appends a delete entry to each shard of which it is primary. In the phase
//! `Purging`, every in-sync replica has that entry, and the node waits for the store's scrub, as an erasure does. Every
//! step can be repeated, so the node starts again after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{ShardId, Tenant};
use tricord_routing::{DeletionPhase, ShardConfig, ShardMap, TenantDeletion};
use tricord_runtime::{ByteThrottle, Shutdown, blocking, now_ms};
use tricord_storage::ScrubProgress;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::maintenance::pace;
use crate::service::QuerierService;

/// The file with [`TenantPurger::purged_version`].
const FILE_NAME: &str = "purged-version";
/// The pause after a pass is as long as the pass, within these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const REWRITING: &str = "is rewriting its data";
const DELETING_COLD_OBJECTS: &str = "waits for querier.cold_delete_delay to delete replaced cold objects";

/// The latest report of each running deletion, for heartbeats.
pub(crate) type PurgeReports = Arc<Mutex<Vec<pb::TenantPurge>>>;

/// The description of the work that remains in a phase, or `None` if the node has finished it.
type RemainingWork = Option<String>;

/// The background task of a data node.
pub(crate) struct TenantPurger {
    pub(crate) service: Arc<QuerierService>,
    pub(crate) cluster: ClusterHandle,
    /// The directory with the node's identity.
    pub(crate) dir: PathBuf,
    /// The progress of the mirror of the configuration store.
    pub(crate) mirrored_version: Arc<AtomicU64>,
    pub(crate) compaction_bytes_per_s: u64,
    pub(crate) reports: PurgeReports,
    pub(crate) shutdown: Shutdown,
}

impl TenantPurger {
    /// Runs passes while a deletion needs work, until shutdown.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.shutdown.cancelled() => {}
            () = self.follow_deletions() => {}
        }
    }

    async fn follow_deletions(&self) {
        let mut maps = self.cluster.subscribe();
        let mut purged_version = self.purged_version().await;
        // For each deletion, the shards to which this node has appended the delete entry.
        let mut fenced: BTreeMap<u64, BTreeSet<ShardId>> = BTreeMap::new();

        while maps.wait_for(|map| !due_deletions(map, purged_version).is_empty()).await.is_ok() {
            let started = Instant::now();
            let map = self.cluster.map();
            let due = due_deletions(&map, purged_version);
            fenced.retain(|version, _| due.iter().any(|(_, deletion)| deletion.version == *version));

            let mut reports = Vec::new();
            for (tenant, deletion) in due {
                let fenced = fenced.entry(deletion.version).or_default();
                let result = match deletion.phase {
                    _ if !self.service.replicas.store.is_replayed() => {
                        Ok(Some("is replaying its WAL".to_owned()))
                    }
                    DeletionPhase::Fencing => self.fence(&map, &tenant, fenced).await.map(|()| None),
                    _ => self.purge(&map, &tenant, deletion).await,
                };
                let waits_for =
                    result.unwrap_or_else(|error| Some(format!("will retry after an error: {error}")));

                if deletion.phase != DeletionPhase::Deleted {
                    let waits_for = waits_for.unwrap_or_default();
                    reports.push(pb::TenantPurge { tenant, map_version: map.version, waits_for });
                } else if waits_for.is_none() {
                    purged_version = deletion.version;
                    self.save_purged_version(purged_version).await;
                }
            }

            *self.reports.lock() = reports;
            tokio::time::sleep(started.elapsed().clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }

    /// Returns the version of the newest finished deletion for which this node has purged its disk. The cluster does
    /// not wait for a node that it has removed, so such a node must catch up when it returns.
    async fn purged_version(&self) -> u64 {
        let path = self.dir.join(FILE_NAME);
        let text = blocking(move || std::fs::read_to_string(path)).await;
        text.ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    async fn save_purged_version(&self, version: u64) {
        let path = self.dir.join(FILE_NAME);
        if let Err(error) =
            blocking(move || tricord_file_io::replace(&path, version.to_string().as_bytes())).await
        {
            tracing::warn!(%error, "cannot record a finished tenant deletion; the next start will repeat it");
        }
    }

    /// Appends the delete entry to the shards of which this node is primary. Returns the first error after trying
    /// all shards.
    async fn fence(&self, map: &ShardMap, tenant: &str, fenced: &mut BTreeSet<ShardId>) -> Result<(), Error> {
        let primaries = map.shards.iter().filter(|config| config.primary == Some(self.service.replicas.node));
        let shards: Vec<ShardId> =
            primaries.map(|config| config.shard).filter(|shard| !fenced.contains(shard)).collect();
        if shards.is_empty() {
            return Ok(());
        }

        // After a restart, a lagging member can send a map from before the release and reuse of the name.
        let current = self.cluster.status(STATUS_TIMEOUT).await?.map.unwrap_or_default();
        if current.version != map.version {
            return Err(Error::new(ErrorKind::Unavailable, "the shard map has changed"));
        }

        let mut result = Ok(());
        for shard in shards {
            let handle =
                self.service.replicas.shard(shard).ok_or_else(|| crate::replica::shard_not_hosted(shard))?;
            match self.service.writer.append_tenant_deletion(handle, Tenant::new(tenant)?).await {
                Ok(()) => _ = fenced.insert(shard),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    /// Runs the steps that remove the bytes, as far as possible.
    async fn purge(
        &self,
        map: &Arc<ShardMap>,
        tenant: &str,
        deletion: TenantDeletion,
    ) -> Result<RemainingWork, Error> {
        let service = Arc::clone(&self.service);
        let map = Arc::clone(map);
        let tenant = Tenant::new(tenant)?;
        let throttle = ByteThrottle::new(self.compaction_bytes_per_s);
        let shutdown = self.shutdown.clone();

        let clean = move || -> Result<RemainingWork, Error> {
            if let Some(shard) = find_unsettled_shard(&service, &map) {
                return Ok(Some(format!(
                    "waits for its replica of shard {shard} to be in sync and intact, or removed"
                )));
            }

            let is_deleted = |tenant: &Tenant| map.check_not_deleted(tenant).is_err();
            service.ha.remove_tenants(is_deleted);
            service.agents.remove_tenants(is_deleted);

            let store = &service.replicas.store;
            if store.request_scrub(&tenant).on_disk > 0 {
                if store.scrub_obstacle()?.is_none() {
                    store.clean_tombstones(now_ms(), &|bytes| pace(&throttle, bytes, &shutdown))?;
                }
                if let Some(obstacle) = store.scrub_obstacle()? {
                    return Ok(Some(format!("waits for {obstacle}")));
                }
            }

            let progress = store.request_scrub(&tenant);
            let work = if progress.on_disk > 0 { REWRITING } else { DELETING_COLD_OBJECTS };
            Ok((progress != ScrubProgress::default()).then(|| work.to_owned()))
        };
        let remaining = blocking(clean).await?;

        if let Some(cold) = self.service.cold.as_ref().filter(|_| remaining.as_deref() == Some(REWRITING)) {
            cold.find_rewrites().await?;
        }

        let is_mirror_stale = self.mirrored_version.load(Ordering::Acquire) < deletion.version;
        Ok(remaining.or_else(|| {
            is_mirror_stale.then(|| "is updating its mirror of the configuration store".to_owned())
        }))
    }
}

/// Returns the running deletions, and the newest finished one if it is after `purged_version`. A purge removes the
/// bytes of all deleted tenants, so it covers the older finished deletions.
fn due_deletions(map: &ShardMap, purged_version: u64) -> Vec<(String, TenantDeletion)> {
    let started = map.tenant_deletions.iter().filter(|(_, deletion)| deletion.has_started());
    let (finished, running): (Vec<_>, Vec<_>) =
        started.partition(|(_, deletion)| deletion.phase == DeletionPhase::Deleted);

    let missed = finished.into_iter().filter(|(_, deletion)| deletion.version > purged_version);
    let newest = missed.max_by_key(|(_, deletion)| deletion.version);
    running.into_iter().chain(newest).map(|(tenant, deletion)| (tenant.clone(), *deletion)).collect()
}

/// Returns a shard whose replica on this node may lack the delete entry, or cannot be rewritten.
fn find_unsettled_shard(service: &QuerierService, map: &ShardMap) -> Option<ShardId> {
    let node = service.replicas.node;
    let store = &service.replicas.store;
    let stored = store.shards();

    let is_settled = |config: &ShardConfig| {
        if stored.contains(&config.shard) {
            config.in_sync.contains(&node) && store.corruption(config.shard).is_none()
        } else {
            !config.has_replica(node)
        }
    };
    map.shards.iter().find(|config| !is_settled(config)).map(|config| config.shard)
}
