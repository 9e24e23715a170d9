//! Changes and lists pushed groups.
//!
//! A change writes its samples first, so that the tenant's limits apply before anything reaches the Raft log. It then commits
//! the record with compare-and-swap, and starts over with a later timestamp if another ingester has changed the group.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout_at};
use tricord_metadata_client::namespaces::PUSHED_GROUPS;
use tricord_metadata_client::{ObjectCollection, Precondition};
use tricord_model::{Batch, Labels, STALE_NAN, Tenant};
use tricord_routing::not_finalized_message;
use tricord_runtime::now_ms;
use tricord_wire::{Error as WireError, ErrorKind};
use xxhash_rust::xxh3::xxh3_64;

use super::group::{HEARTBEAT_KEY_PREFIX, KEY_SEPARATOR, PushedGroup, float_series, key_segment};
use super::{DECODE_COST_BYTES, PROTOCOL, PUBLISH_DELAY_MS};
use crate::decode::DecodedRequest;
use crate::decode::labels::truncate_for_message;
use crate::error::Error;
use crate::ingester::{Ingester, unavailable};
use crate::outcome::WriteOutcome;

const MAX_CACHED_TENANTS: usize = 1_024;
/// The number of changes of a tenant that run at a time.
const KEY_LOCKS: usize = 32;
/// The rate at which an ingester may add a tenant's records to the Raft log.
const COMMIT_BYTES_PER_S: f64 = 1e6;
/// The longest wait for the local clock to pass the timestamp of a change.
const MAX_CLOCK_WAIT_MS: i64 = 1_000;

/// Computes a group from its previous state and the time in Unix milliseconds. `None` is a group that does not exist.
type GroupChange = dyn Fn(Option<PushedGroup>, i64) -> Result<Option<PushedGroup>, Error> + Send + Sync;

/// The pushed groups of all tenants.
pub(crate) struct GroupStore {
    pub(crate) ingester: Arc<Ingester>,
    tenants: Cache<Tenant, Arc<TenantGroups>>,
}

struct TenantGroups {
    /// The lock also allows only one commit at a time.
    copy: Mutex<ObjectCollection<PushedGroup>>,
    /// Keeps the changes of one group in this process from conflicting. Acquire one of these before `copy`.
    key_locks: [Mutex<()>; KEY_LOCKS],
}

/// One attempt to change a group.
struct GroupUpdate {
    time_ms: i64,
    group: Option<PushedGroup>,
    previous_series: BTreeSet<Labels>,
    series: BTreeSet<Labels>,
    batch: Batch,
}

fn store_error(error: WireError) -> Error {
    match error.kind {
        ErrorKind::Limit => Error::TooLarge(error.message),
        ErrorKind::Corrupt => Error::Internal(error.message),
        // Also the response of a metadata member that runs release 0.3.0, which does not know the namespace.
        ErrorKind::Invalid => unavailable(not_finalized_message(PUSHED_GROUPS.description)),
        _ => unavailable(format!("the configuration store is unavailable: {}", error.message)),
    }
}

fn list_series(batch: &Batch) -> BTreeSet<Labels> {
    batch.series.iter().map(|series| series.labels.clone()).collect()
}

fn to_batch(group: Option<&PushedGroup>, time_ms: i64) -> Result<Batch, Error> {
    group.map_or_else(|| Ok(Batch::default()), |group| group.to_batch(time_ms))
}

async fn write_batch(ingester: &Ingester, tenant: &Tenant, batch: Batch) -> Result<WriteOutcome, Error> {
    ingester.write(tenant, DecodedRequest { batch, ..DecodedRequest::default() }, PROTOCOL).await
}

/// Writes samples under the tenant's limits, and fails if any is rejected. Before finalization it writes nothing, because their
/// group could not be committed.
pub(super) async fn write_samples(ingester: &Ingester, tenant: &Tenant, batch: Batch) -> Result<(), Error> {
    let map = ingester.forwarder.cluster.map_with_shards(ingester.deadline()).await;
    if !map.map_err(|error| unavailable(error.message))?.is_finalized() {
        return Err(Error::Invalid(not_finalized_message(PUSHED_GROUPS.description)));
    }

    let rejected = write_batch(ingester, tenant, batch).await?.rejected;
    if rejected.is_failure() { Err(Error::Invalid(rejected.reasons.join("; "))) } else { Ok(()) }
}

impl GroupUpdate {
    fn new(previous: Option<PushedGroup>, change: &GroupChange, time_ms: i64) -> Result<Self, Error> {
        let previous_series = list_series(&to_batch(previous.as_ref(), time_ms)?);
        let group = change(previous, time_ms)?.map(|group| PushedGroup { updated_ms: time_ms, ..group });
        let batch = to_batch(group.as_ref(), time_ms)?;

        Ok(Self { time_ms, group, previous_series, series: list_series(&batch), batch })
    }

    fn added_series(&self) -> BTreeSet<Labels> {
        &self.series - &self.previous_series
    }
}

impl TenantGroups {
    async fn refresh(&self) -> Result<MutexGuard<'_, ObjectCollection<PushedGroup>>, Error> {
        let mut copy = self.copy.lock().await;
        copy.refresh().await.map_err(store_error)?;
        Ok(copy)
    }

    /// Returns the groups other than `own_key` whose grouping labels all occur in `series`.
    async fn find_similar(&self, own_key: &str, series: &BTreeSet<Labels>) -> Vec<PushedGroup> {
        let pairs: BTreeSet<(&str, &str)> = series.iter().flat_map(Labels::iter).collect();
        let segments: BTreeSet<String> = pairs.into_iter().map(key_segment).collect();

        let copy = self.copy.lock().await;
        let keys = copy.names().filter(|key| *key != own_key);
        let similar = keys.filter(|key| key.split(KEY_SEPARATOR).all(|segment| segments.contains(segment)));
        similar.filter_map(|key| copy.get(key).ok().flatten()).map(|(group, _)| group).collect()
    }

    async fn commit(
        &self,
        key: &str,
        group: Option<&PushedGroup>,
        precondition: &Precondition,
    ) -> Result<bool, Error> {
        let bytes = key.len() + group.map_or(0, |group| group.series.len());

        let mut copy = self.copy.lock().await;
        sleep(Duration::from_secs_f64(bytes as f64 / COMMIT_BYTES_PER_S)).await;
        copy.write(key, group, precondition).await.map_err(store_error)
    }
}

impl GroupStore {
    pub(crate) fn new(ingester: Arc<Ingester>) -> Self {
        Self { ingester, tenants: Cache::new(MAX_CACHED_TENANTS) }
    }

    fn open(&self, tenant: &Tenant) -> Result<Arc<TenantGroups>, Error> {
        self.tenants.get_or_insert_with(tenant, || {
            let copy = Mutex::new(ObjectCollection::new(self.ingester.forwarder.cluster.clone(), tenant));
            Ok(Arc::new(TenantGroups { copy, key_locks: std::array::from_fn(|_| Mutex::new(())) }))
        })
    }

    /// Returns the schedule of a job. If the store does not respond promptly, it comes from the publisher's copy.
    pub(super) async fn find_schedule(&self, tenant: &Tenant, key: &str) -> Result<Option<[f64; 2]>, Error> {
        let groups = self.open(tenant)?;
        let mut schedule =
            self.ingester.job_schedules.read().get(tenant).and_then(|jobs| jobs.get(key).copied());

        let refresh = async {
            let mut copy = groups.copy.lock().await;
            copy.refresh().await?;
            schedule = copy.get(key)?.map(|(group, _)| group.schedule());
            Ok::<(), WireError>(())
        };
        self.ingester.forwarder.cluster.refresh_for_read(refresh).await;
        Ok(schedule)
    }

    /// Returns the groups of the Pushgateway API.
    pub(crate) async fn list(&self, tenant: &Tenant) -> Result<Vec<PushedGroup>, Error> {
        let groups = self.open(tenant)?;
        let refreshed = timeout_at(self.ingester.deadline(), groups.refresh()).await;
        let copy = refreshed.map_err(|_| unavailable("timeout reading the groups; retry".to_owned()))??;

        let mut selected = Vec::new();
        for key in copy.names().filter(|key| !key.starts_with(HEARTBEAT_KEY_PREFIX)) {
            selected.extend(copy.get(key).map_err(store_error)?.map(|(group, _)| group));
        }
        Ok(selected)
    }

    /// Changes a group, and returns whether it existed. On success, the change is durable and visible to queries. `change` may
    /// be called several times.
    pub(crate) async fn update(
        &self,
        tenant: &Tenant,
        key: &str,
        change: impl Fn(Option<PushedGroup>, i64) -> Result<Option<PushedGroup>, Error> + Send + Sync + 'static,
    ) -> Result<bool, Error> {
        let updating = Box::pin(self.update_until_committed(tenant, key, Arc::new(change)));
        let result = timeout_at(self.ingester.deadline(), updating).await;
        result
            .map_err(|_| unavailable("timeout storing the change, which may still apply; retry".to_owned()))?
    }

    async fn update_until_committed(
        &self,
        tenant: &Tenant,
        key: &str,
        change: Arc<GroupChange>,
    ) -> Result<bool, Error> {
        let groups = self.open(tenant)?;
        let _turn = groups.key_locks[xxh3_64(key.as_bytes()) as usize % KEY_LOCKS].lock().await;

        // The series that may have a current sample, also from an attempt that had a conflict.
        let mut live: BTreeSet<Labels> = BTreeSet::new();
        let mut last_attempt_ms = 0;
        loop {
            let stored = groups.refresh().await?.get(key).map_err(store_error)?;
            let (previous, precondition) = match stored {
                Some((group, etag)) => (Some(group), Precondition::Matches(vec![etag])),
                None => (None, Precondition::Absent),
            };
            let has_existed = previous.is_some();
            let last_change_ms = previous.as_ref().map_or(0, |group| group.last_change_ms(now_ms()));
            let time_ms = now_ms().max(last_change_ms.max(last_attempt_ms) + 1);
            last_attempt_ms = time_ms;

            let change = Arc::clone(&change);
            let compute = move || GroupUpdate::new(previous, &*change, time_ms);
            let update = self.ingester.run_cpu_work(tenant, DECODE_COST_BYTES, compute).await?;
            if !has_existed && update.group.is_none() {
                return Ok(false);
            }
            self.check_overlap(tenant, &groups, key, update.added_series()).await?;

            live.extend(update.previous_series.union(&update.series).cloned());
            let ended = &live - &update.series;
            let committed = match self.write_update(tenant, update.batch.clone(), &ended, time_ms).await {
                Ok(()) => groups.commit(key, update.group.as_ref(), &precondition).await,
                Err(error) => Err(error),
            };

            match committed {
                Ok(true) => return self.settle(tenant, &update, &ended).await.map(|()| has_existed),
                Ok(false) => {}
                Err(error) if error.retryable() => return Err(error),
                Err(error) => {
                    self.end_series(tenant, &update.added_series(), time_ms + 1).await?;
                    return Err(error);
                }
            }
        }
    }

    /// Fails if another group has one of the series, because their values would alternate.
    async fn check_overlap(
        &self,
        tenant: &Tenant,
        groups: &TenantGroups,
        key: &str,
        added: BTreeSet<Labels>,
    ) -> Result<(), Error> {
        if added.is_empty() {
            return Ok(());
        }

        let similar = groups.find_similar(key, &added).await;
        let check = move || -> Result<(), Error> {
            for group in similar {
                let batch = group.to_batch(0)?;
                if let Some(shared) = batch.series.iter().find(|series| added.contains(&series.labels)) {
                    return Err(Error::Invalid(format!(
                        "the series {} already belongs to the group {}; change its labels, or delete that group",
                        truncate_for_message(&shared.labels.to_string()),
                        group.labels
                    )));
                }
            }
            Ok(())
        };
        self.ingester.run_cpu_work(tenant, DECODE_COST_BYTES, check).await
    }

    async fn write_update(
        &self,
        tenant: &Tenant,
        batch: Batch,
        ended: &BTreeSet<Labels>,
        time_ms: i64,
    ) -> Result<(), Error> {
        write_samples(&self.ingester, tenant, batch).await?;
        self.end_series(tenant, ended, time_ms).await
    }

    /// Writes staleness markers. Rejections are ignored, so that a series beyond a lowered limit can still be deleted.
    async fn end_series(&self, tenant: &Tenant, ended: &BTreeSet<Labels>, time_ms: i64) -> Result<(), Error> {
        let series = ended.iter().map(|labels| float_series(labels.clone(), time_ms, STALE_NAN)).collect();
        write_batch(&self.ingester, tenant, Batch { series, ..Batch::default() }).await.map(drop)
    }

    /// Makes sure that the next query sees a committed change.
    async fn settle(
        &self,
        tenant: &Tenant,
        update: &GroupUpdate,
        ended: &BTreeSet<Labels>,
    ) -> Result<(), Error> {
        let now_ms = now_ms();
        let age_ms = now_ms - update.time_ms;

        if age_ms > PUBLISH_DELAY_MS / 2 {
            // The publisher may have repeated the previous values with a later timestamp.
            let batch = to_batch(update.group.as_ref(), now_ms)?;
            self.write_update(tenant, batch, ended, now_ms).await?;
        } else if age_ms <= 0 {
            sleep(Duration::from_millis((1 - age_ms).min(MAX_CLOCK_WAIT_MS).unsigned_abs())).await;
        }
        Ok(())
    }
}
