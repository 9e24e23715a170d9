//! Applies the shard map: creates replicas, stores epochs, updates configurations and drops shards that have
//! moved away.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::StreamExt;
use tricord_model::{Epoch, ShardId};
use tricord_replication::{BootState, LogPosition, ReplicaConfig, ShardStateMachine};
use tricord_routing::{ShardConfig, ShardMap, VERSIONS_PER_GROUP, group_generation};
use tricord_runtime::{BlockingPool, blocking};

use super::ReplicaManager;
use super::handle::{ReplicaHandle, WalEpochLookup};
use tricord_storage as storage;

/// Maximum number of shard configurations applied concurrently. Each occupies a thread, and they share their syncs.
const MAX_CONCURRENT_UPDATES: usize = 128;
/// Maximum time that a shard map update waits for the response to an in-flight proposal.
const PROPOSAL_WAIT: Duration = Duration::from_millis(100);
/// Interval between checks for shards that have moved to other nodes.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Threads that wait for the syncs of epochs. The shared pool is too small, and a hung disk must not block it.
static EPOCH_POOL: LazyLock<BlockingPool> = LazyLock::new(|| BlockingPool::new(MAX_CONCURRENT_UPDATES));

pub(crate) fn to_replica_config(config: &ShardConfig) -> ReplicaConfig {
    ReplicaConfig {
        epoch: config.epoch,
        primary: config.primary,
        in_sync: config.in_sync.clone(),
        joining: config.joining.clone(),
    }
}

impl ReplicaManager {
    /// Creates the replica for a shard that is in the store. Assumes that this node may already have served
    /// the shard in the stored epoch before it restarted.
    pub(super) fn host_shard(self: &Arc<Self>, shard: ShardId) -> Arc<ReplicaHandle> {
        self.host_shard_with_epoch(shard, self.store.stored_epoch(shard))
    }

    /// Like [`ReplicaManager::host_shard`], but `boot_epoch` gives the latest epoch in which this node may
    /// already have served the shard.
    fn host_shard_with_epoch(self: &Arc<Self>, shard: ShardId, boot_epoch: Epoch) -> Arc<ReplicaHandle> {
        let mut shards = self.shards.write();
        if let Some(handle) = shards.get(&shard) {
            return handle.clone();
        }
        let handle = Arc::new(ReplicaHandle::new(self.new_machine(shard, boot_epoch)));
        Arc::make_mut(&mut shards).insert(shard, handle.clone());
        handle
    }

    /// Creates a state machine from the stored state of a shard.
    pub(super) fn new_machine(&self, shard: ShardId, boot_epoch: Epoch) -> ShardStateMachine {
        let end = self.store.position(shard);
        let boot = BootState {
            node: self.node,
            shard,
            end: LogPosition { seq: end.seq, epoch: end.epoch },
            committed: self.store.committed(shard),
            stored_epoch: boot_epoch,
            now_ms: self.now_ms(),
            epoch_lookup: Box::new(WalEpochLookup(self.store.clone(), shard)),
        };
        let mut machine = ShardStateMachine::new(boot, self.timing);
        machine.on_epoch_stored(self.store.stored_epoch(shard));
        machine.set_demoted(&self.cluster.map().demoted_nodes());
        machine
    }

    /// Applies every new shard map until shutdown.
    pub(super) async fn follow_map(self: Arc<Self>) {
        let mut maps = self.cluster.subscribe();
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            let map = maps.borrow_and_update().clone();
            self.apply_map(&map).await;
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                changed = maps.changed() => if changed.is_err() { return },
                _ = sweep.tick() => {
                    let newest = self.cluster.map();
                    self.drop_moved_shards(&newest).await;
                }
            }
        }
    }

    async fn apply_map(self: &Arc<Self>, map: &ShardMap) {
        if map.cluster_id != self.cluster_id {
            return;
        }

        // A restore may not have written all samples of an interval yet.
        self.store.set_downsampling_enabled(!self.cluster.is_restoring());
        if group_generation(map.version) > 0 {
            // If the replaced metadata group returns, its maps must not create shards.
            let replicas = self.clone();
            let first_version = group_generation(map.version) * VERSIONS_PER_GROUP;
            if let Err(error) = blocking(move || replicas.min_map_version.raise(first_version)).await {
                tracing::error!(%error, "cannot record that the metadata group was recreated");
                return;
            }
        }

        let demoted = map.demoted_nodes();
        for handle in self.handles() {
            self.with_machine(&handle, |machine, _| machine.set_demoted(&demoted));
        }

        let min_insync = map.min_insync as usize;
        let mut work = futures::stream::FuturesUnordered::new();
        for config in map.shards.iter().filter(|config| self.should_apply(map, config)) {
            let replicas = self.clone();
            let config = config.clone();
            work.push(async move {
                replicas.wait_for_proposal(config.shard).await;
                replicas.apply_shard_config(&config, min_insync).await;
            });
            if work.len() >= MAX_CONCURRENT_UPDATES {
                work.next().await;
            }
        }
        while work.next().await.is_some() {}
    }

    /// Waits briefly for the shard's in-flight proposal.
    ///
    /// The metadata service may accept a proposal and immediately change the configuration again. The first
    /// change arrives in the response and the second in the map. Applying them in that order skips no epoch,
    /// so a former primary can confirm to its successor that there was no other primary in between.
    async fn wait_for_proposal(&self, shard: ShardId) {
        if let Some(handle) = self.shard(shard) {
            let _ = tokio::time::timeout(PROPOSAL_WAIT, handle.proposal_lock.lock()).await;
        }
    }

    fn should_apply(&self, map: &ShardMap, config: &ShardConfig) -> bool {
        if self.shard(config.shard).is_some() {
            return true;
        }
        let is_stale = config.has_replica(self.node) && !self.min_map_version.allows(map.version);
        if is_stale {
            let shard = config.shard.0;
            let version = map.version;
            tracing::warn!(
                shard,
                version,
                "not creating shard because the shard map is older than one that this node has already \
                 followed"
            );
        }
        config.has_replica(self.node) && !is_stale
    }

    /// Applies one shard's configuration, and creates the shard if necessary.
    pub(super) async fn apply_shard_config(self: &Arc<Self>, config: &ShardConfig, min_insync: usize) {
        let handle = match self.shard(config.shard) {
            Some(handle) => handle,
            None => match self.create_shard(config.clone()).await {
                Ok(handle) => handle,
                Err(error) => {
                    tracing::error!(shard = config.shard.0, %error, "cannot create shard");
                    return;
                }
            },
        };

        // The restore applies the newest configuration when it finishes.
        if handle.is_suspended() {
            return;
        }

        let current_epoch = handle.inspect_machine(|machine| machine.view().epoch);
        if current_epoch >= config.epoch && current_epoch > Epoch(0) {
            self.with_state(&handle, |state, now_ms| {
                state.configure(now_ms, to_replica_config(config), min_insync)
            });
            return;
        }

        // The shards that wait for a thread of `EPOCH_POOL` then share the next write of the map file.
        self.map_file.merge_config(config);

        let _message_guard = handle.message_lock.lock().await;
        tracing::debug!(
            shard = config.shard.0, epoch = config.epoch.0, current_epoch = current_epoch.0, primary = ?config.primary,
            in_sync = ?config.in_sync, joining = ?config.joining, "shard configuration changed"
        );
        if let Err(error) = self.store_epoch(&handle, config.epoch, Some((config.clone(), min_insync))).await
        {
            tracing::error!(shard = config.shard.0, %error, "cannot store an epoch");
        }
    }

    /// Creates a shard and stores its epoch. Without the epoch, the empty replica could respond in an older
    /// epoch and be mistaken for a replica that this node held earlier.
    async fn create_shard(
        self: &Arc<Self>,
        config: ShardConfig,
    ) -> Result<Arc<ReplicaHandle>, storage::Error> {
        let ShardConfig { shard, epoch, .. } = config;
        let replicas = self.clone();
        blocking(move || {
            let boot_epoch = replicas.store.stored_epoch(shard);
            replicas.persist_config(&config);
            replicas.store.create_shard(shard)?;
            replicas.store.store_epoch(shard, epoch)?;
            Ok(replicas.host_shard_with_epoch(shard, boot_epoch))
        })
        .await
    }

    /// Durably stores an epoch, then applies its configuration if `config` is set. The caller must hold the
    /// shard's `message_lock`.
    pub(super) async fn store_epoch(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        config: Option<(ShardConfig, usize)>,
    ) -> Result<(), storage::Error> {
        let replicas = self.clone();
        let handle = handle.clone();
        let view = config.as_ref().map(|(config, min_insync)| (to_replica_config(config), *min_insync));
        EPOCH_POOL
            .run(move || {
                let _append_guard = handle.append_lock.lock();
                if let Some((view, _)) = &view {
                    replicas.with_machine(&handle, |machine, now_ms| machine.step_down(now_ms, view));
                }
                if handle.inspect_machine(ShardStateMachine::stored_epoch) < epoch {
                    if let Some((config, _)) = &config {
                        replicas.persist_config(config);
                    }
                    replicas.store.store_epoch(handle.id, epoch)?;
                }

                replicas.with_state(&handle, |state, now_ms| {
                    state.machine.on_epoch_stored(epoch);
                    if let Some((view, min_insync)) = view {
                        state.configure(now_ms, view, min_insync);
                    }
                });
                Ok(())
            })
            .await
    }

    /// Drops the shards that are no longer assigned to this node and are fully replicated on other nodes.
    async fn drop_moved_shards(self: &Arc<Self>, map: &ShardMap) {
        let mut dropped_shards = 0_usize;
        for handle in self.handles() {
            let Some(config) = map.shard(handle.id) else { continue };
            let is_fully_replicated = config.in_sync.len() >= (map.replicas.max(map.min_insync)) as usize;
            if config.has_replica(self.node) || !is_fully_replicated {
                continue;
            }

            // No entries are stored while `message_lock` is held, so the state machine's view is complete.
            let _message_guard = handle.message_lock.lock().await;
            if !handle.inspect_machine(|machine| machine.may_be_dropped(config.epoch)) {
                continue;
            }

            let replicas = self.clone();
            let id = handle.id;
            let version = map.version;
            let dropped = blocking(move || {
                replicas.raise_min_map_version(version)?;
                Arc::make_mut(&mut replicas.shards.write()).remove(&id);
                replicas.store.drop_shard(id)
            });
            match dropped.await {
                Ok(()) => dropped_shards += 1,
                Err(error) => tracing::warn!(shard = id.0, %error, "cannot drop a shard that has moved"),
            }
        }

        if dropped_shards > 0 {
            tracing::info!(shards = dropped_shards, "dropped shards that have moved to other nodes");
        }
    }
}
