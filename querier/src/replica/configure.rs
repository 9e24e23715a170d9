//! Applies the shard map: creates replicas, stores epochs, updates configurations and drops shards that have
//! moved away.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tricord_model::{Epoch, ShardId};
use tricord_replication::{Boot, Position, Shard, View};
use tricord_routing::{ShardConfig, ShardMap, VERSIONS_EACH, generation};
use tricord_runtime::blocking;

use super::Replicas;
use super::handle::{LogEpochs, ReplicaHandle};
use tricord_storage as storage;

/// Maximum number of shard configurations applied concurrently. Each may wait for an fsync.
const CONCURRENCY: usize = 32;
/// Maximum time that a shard map update waits for the response to an in-flight proposal.
const ANSWER_FIRST: Duration = Duration::from_millis(100);
/// Interval between checks for shards that have moved to other nodes.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

pub(crate) fn view_of(config: &ShardConfig) -> View {
    View {
        epoch: config.epoch,
        primary: config.primary,
        in_sync: config.in_sync.clone(),
        joining: config.joining.clone(),
    }
}

impl Replicas {
    /// Creates the replica for a shard that is in the store. An earlier process may have served it in its
    /// stored epoch.
    pub(super) fn host(self: &Arc<Self>, shard: ShardId) -> Arc<ReplicaHandle> {
        self.host_after(shard, self.store.stored_epoch(shard))
    }

    /// Like [`ReplicaManager::host_shard`], for a shard that has not responded in any epoch after
    /// `boot_epoch`.
    fn host_after(self: &Arc<Self>, shard: ShardId, answered: Epoch) -> Arc<ReplicaHandle> {
        let mut shards = self.shards.write();
        if let Some(handle) = shards.get(&shard) {
            return handle.clone();
        }
        let handle = Arc::new(ReplicaHandle::new(self.new_machine(shard, answered)));
        Arc::make_mut(&mut shards).insert(shard, handle.clone());
        handle
    }

    /// Creates a state machine from the stored state of a shard.
    pub(super) fn new_machine(&self, shard: ShardId, answered: Epoch) -> Shard {
        let end = self.store.position(shard);
        let boot = Boot {
            node: self.node,
            shard,
            end: Position { seq: end.seq, epoch: end.epoch },
            committed: self.store.committed(shard),
            stored_epoch: answered,
            now_ms: self.now_ms(),
            older: Box::new(LogEpochs(self.store.clone(), shard)),
        };
        let mut machine = Shard::new(boot, self.timing);
        machine.epoch_stored(self.store.stored_epoch(shard));
        machine
    }

    /// Applies every new shard map until shutdown.
    pub(super) async fn follow_map(self: Arc<Self>) {
        let mut maps = self.cluster.changed();
        let mut sweep = tokio::time::interval(SWEEP_EVERY);
        loop {
            let map = maps.borrow_and_update().clone();
            self.adopt(&map).await;
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                changed = maps.changed() => if changed.is_err() { return },
                _ = sweep.tick() => {
                    let newest = self.cluster.map();
                    self.sweep(&newest).await;
                }
            }
        }
    }

    async fn adopt(self: &Arc<Self>, map: &ShardMap) {
        if map.cluster_id != self.cluster_id {
            return;
        }
        self.follow_format_level(map.format_level);
        if generation(map.version) > 0 {
            // If the replaced metadata group returns, its maps must not create shards.
            let (replicas, first) = (self.clone(), generation(map.version) * VERSIONS_EACH);
            if let Err(error) = blocking(move || replicas.floor.raise(first)).await {
                tracing::error!(%error, "cannot note that the metadata group was formed anew");
                return;
            }
        }
        let min_insync = map.min_insync as usize;
        let mut work = futures::stream::FuturesUnordered::new();
        for config in map.shards.iter().filter(|config| self.concerns(map, config)) {
            let (replicas, config) = (self.clone(), config.clone());
            work.push(async move {
                replicas.let_proposal_end(config.shard).await;
                replicas.adopt_shard(&config, min_insync).await;
            });
            if work.len() >= CONCURRENCY {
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
    async fn let_proposal_end(&self, shard: ShardId) {
        if let Some(handle) = self.shard(shard) {
            let _ = tokio::time::timeout(ANSWER_FIRST, handle.proposal.lock()).await;
        }
    }

    fn concerns(&self, map: &ShardMap, config: &ShardConfig) -> bool {
        if self.shard(config.shard).is_some() {
            return true;
        }
        let is_old = config.holds(self.node) && !self.floor.allows(map.version);
        if is_old {
            let (shard, version) = (config.shard.0, map.version);
            tracing::warn!(
                shard,
                version,
                "a shard is not made: this map is older than one that was followed before"
            );
        }
        config.holds(self.node) && !is_old
    }

    /// Applies one shard's configuration, and creates the shard if necessary.
    pub(super) async fn adopt_shard(self: &Arc<Self>, config: &ShardConfig, min_insync: usize) {
        let handle = match self.shard(config.shard) {
            Some(handle) => handle,
            None => match self.create(config.shard, config.epoch).await {
                Ok(handle) => handle,
                Err(error) => {
                    tracing::error!(shard = config.shard.0, %error, "cannot make a shard");
                    return;
                }
            },
        };
        // The restore applies the newest configuration when it finishes.
        if handle.is_aside() {
            return;
        }
        let known = handle.peek(|machine| machine.view().epoch);
        if known >= config.epoch && known > Epoch(0) {
            self.with(&handle, |state, now_ms| state.configure(now_ms, view_of(config), min_insync));
            return;
        }
        let _turn = handle.turn.lock().await;
        tracing::debug!(
            shard = config.shard.0, epoch = config.epoch.0, known = known.0, primary = ?config.primary,
            in_sync = ?config.in_sync, joining = ?config.joining, "a shard has another configuration"
        );
        if let Err(error) = self.store_epoch(&handle, config.epoch, Some((view_of(config), min_insync))).await
        {
            tracing::error!(shard = config.shard.0, %error, "cannot store an epoch");
        }
    }

    /// Creates a shard and stores its epoch. Without the epoch, the empty replica could respond in an older
    /// epoch and be mistaken for a replica that this node held earlier.
    async fn create(
        self: &Arc<Self>,
        shard: ShardId,
        epoch: Epoch,
    ) -> Result<Arc<ReplicaHandle>, storage::Error> {
        let replicas = self.clone();
        blocking(move || {
            let answered = replicas.store.stored_epoch(shard);
            replicas.store.create_shard(shard)?;
            replicas.store.store_epoch(shard, epoch)?;
            Ok(replicas.host_after(shard, answered))
        })
        .await
    }

    /// Durably stores an epoch, then applies its configuration if `view` is set. The caller must hold the
    /// shard's `message_lock`.
    pub(super) async fn store_epoch(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        view: Option<(View, usize)>,
    ) -> Result<(), storage::Error> {
        let (replicas, handle) = (self.clone(), handle.clone());
        blocking(move || {
            let _order = handle.order.lock();
            if handle.peek(Shard::stored_epoch) < epoch {
                replicas.store.store_epoch(handle.id, epoch)?;
            }
            replicas.with(&handle, |state, now_ms| {
                state.machine.epoch_stored(epoch);
                if let Some((view, min_insync)) = view {
                    state.configure(now_ms, view, min_insync);
                }
            });
            Ok(())
        })
        .await
    }

    /// Drops the shards that are no longer assigned to this node and are fully replicated on other nodes.
    async fn sweep(self: &Arc<Self>, map: &ShardMap) {
        let mut dropped_shards = 0_usize;
        for handle in self.all() {
            let Some(config) = map.shard(handle.id) else { continue };
            let complete = config.in_sync.len() >= (map.replicas.max(map.min_insync)) as usize;
            if config.holds(self.node) || !complete {
                continue;
            }
            // No entries are stored while `message_lock` is held, so the state machine's view is complete.
            let _turn = handle.turn.lock().await;
            if !handle.peek(|machine| machine.may_leave(config.epoch)) {
                continue;
            }
            let (replicas, id, version) = (self.clone(), handle.id, map.version);
            let dropped = blocking(move || {
                replicas.forget_after(version)?;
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
