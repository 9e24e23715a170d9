//! Exchanges shard count changes with other ingesters through the configuration store.
//!
//! An ingester applies its own changes at once, and makes none while it cannot share them.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tricord_metadata_client::namespaces::{Namespace, SPREAD_STREAMS};
use tricord_metadata_client::{ClusterHandle, ObjectCollection, Precondition, StoredObject};
use tricord_model::Tenant;
use tricord_runtime::Shutdown;
use tricord_wire::Error;

use super::StreamSpreader;

/// The longest time for which the first requests wait for the stored changes.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A metadata group with a quorum confirms the shard map every second.
pub(super) const MAX_MAP_AGE: Duration = Duration::from_secs(2);

/// The changes of one hash slot, whose number is the name of the object.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct ShardCountChanges(Vec<(i64, u8)>);

impl StoredObject for ShardCountChanges {
    const NAMESPACE: &'static Namespace = &SPREAD_STREAMS;
}

impl StreamSpreader {
    /// Exchanges changes in the background. `started` is the origin of the requests' monotonic time.
    pub fn start_exchange(self: Arc<Self>, cluster: ClusterHandle, started: Instant, shutdown: Shutdown) {
        self.is_loading.send_replace(true);
        self.cluster.get_or_init(|| cluster.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = self.run_exchange(&cluster, started) => {}
                () = shutdown.cancelled() => {}
            }
        });
    }

    pub(super) fn is_disconnected(&self) -> bool {
        self.cluster.get().is_some_and(|cluster| cluster.map_age() > MAX_MAP_AGE)
    }

    /// Waits briefly for the changes from before this process started.
    pub async fn wait_until_loaded(&self) {
        if *self.is_loading.borrow() {
            let mut receiver = self.is_loading.subscribe();
            drop(tokio::time::timeout(LOAD_TIMEOUT, receiver.wait_for(|is_loading| !is_loading)).await);
            self.is_loading.send_replace(false);
        }
    }

    async fn run_exchange(&self, cluster: &ClusterHandle, started: Instant) {
        let mut objects = ObjectCollection::new(cluster.clone(), &Tenant::default());
        let mut store = cluster.subscribe_store();
        drop(cluster.subscribe().wait_for(|map| map.version > 0).await);

        loop {
            if let Err(error) = self.exchange(&mut objects, started.elapsed()).await {
                tracing::debug!(%error, "cannot exchange the shard counts of log streams; will retry");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }

            self.is_loading.send_replace(false);
            tokio::select! {
                Ok(()) = store.changed() => {}
                () = self.changed.notified() => {}
            }
        }
    }

    async fn exchange(
        &self,
        objects: &mut ObjectCollection<ShardCountChanges>,
        now: Duration,
    ) -> Result<(), Error> {
        objects.refresh().await?;

        for (number, slot) in self.slots.iter().enumerate() {
            let name = number.to_string();
            let (stored, tag) = objects.get(&name)?.unzip();
            let stored = stored.unwrap_or_default();
            slot.lock().add_changes(&stored.0, now);

            // If another ingester writes first, that change of the store starts the next exchange.
            let merged = ShardCountChanges(slot.lock().changes.clone());
            if merged != stored {
                let precondition = tag.map_or(Precondition::Absent, |tag| Precondition::Matches(vec![tag]));
                objects.write(&name, Some(&merged), &precondition).await?;
            }
        }
        Ok(())
    }
}
