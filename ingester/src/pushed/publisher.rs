//! Repeats the samples of all pushed groups.
//!
//! Every ingester keeps a copy of the groups, and they share the tenants as scrapers share targets. All of them use the same
//! timestamps, so an overlap stores no sample twice. An ingester that cannot read the store therefore publishes its copy for all
//! tenants, because it cannot know whether the others are running.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tricord_metadata_client::ObjectCollection;
use tricord_metadata_client::namespaces::PUSHED_GROUPS;
use tricord_model::{Batch, Tenant};
use tricord_runtime::{LogLimiter, now_ms};
use tricord_scrape_targets::ScraperMembership;
use tricord_wire::Error as WireError;
use xxhash_rust::xxh3::xxh3_64;

use super::group::PushedGroup;
use super::heartbeat::list_schedules;
use super::store::write_samples;
use super::{DECODE_COST_BYTES, PUBLISH_DELAY_MS, PUBLISH_INTERVAL_MS};
use crate::error::Error;
use crate::ingester::Ingester;

/// The interval for repeating the metadata of metric families. It is a multiple of [`PUBLISH_INTERVAL_MS`].
const METADATA_INTERVAL_MS: i64 = 10 * 60_000;
const LIST_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Every push changes the store, so the interval between the listings that changes cause grows with their size.
const LISTED_COLLECTIONS_PER_S: u64 = 50;
const MIN_LIST_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LIST_INTERVAL: Duration = Duration::from_secs(15);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const MAX_CONCURRENT_TENANTS: usize = 8;
/// A write takes no further groups after it has this many series.
const BATCH_SERIES: usize = 5_000;
/// The leases of publishers name this archive as their tenant, which no scraper can have.
const LEASE_NAME: &str = "pushed-groups";

struct TenantCopy {
    groups: ObjectCollection<PushedGroup>,
    /// The timestamp that this process published last.
    published_ms: i64,
}

/// Repeats the samples of this ingester's share of the pushed groups until the future is dropped. `address` is the HTTP address
/// of the process.
pub async fn publish_pushed_groups(ingester: Arc<Ingester>, address: String) {
    let cluster = ingester.forwarder.cluster.clone();
    let mut changes = cluster.subscribe_store();
    let mut copies = BTreeMap::new();

    // A cluster without groups needs neither leases nor timers.
    loop {
        changes.mark_unchanged();
        let listed = refresh(&ingester, &mut copies).await.ok();
        if copies.values().any(|copy| copy.groups.names().next().is_some()) {
            break;
        }

        wait_for_change(&mut changes, listed).await;
    }

    let Ok(lease_tenant) = Tenant::self_monitoring().archive(LEASE_NAME) else { return };
    let membership = ScraperMembership::join(cluster.clone(), lease_tenant, address, false);
    membership.take_over();
    let mut ownership = membership.ownership();
    let log_limiter = LogLimiter::new(LOG_INTERVAL);

    loop {
        // The read must start after the timestamp is due.
        let time_ms = (now_ms() - PUBLISH_DELAY_MS) / PUBLISH_INTERVAL_MS * PUBLISH_INTERVAL_MS;
        changes.mark_unchanged();
        let listed = refresh(&ingester, &mut copies).await.ok();
        let is_current = listed.is_some();
        let owned = ownership.borrow_and_update().clone();

        let deadline = Instant::now() + Duration::from_millis(PUBLISH_INTERVAL_MS.unsigned_abs());
        let round = PublishRound { ingester: &ingester, log_limiter: &log_limiter, time_ms, deadline };
        let mut writes = Vec::new();
        for (tenant, copy) in &mut copies {
            let is_responsible = !is_current || owned.owns(LEASE_NAME, xxh3_64(tenant.as_str().as_bytes()));
            if is_responsible && copy.published_ms != time_ms && !cluster.is_restoring() {
                copy.published_ms = time_ms;
                writes.push(round.publish(tenant, &copy.groups));
            }
        }
        stream::iter(writes).buffer_unordered(MAX_CONCURRENT_TENANTS).count().await;

        let wait_ms =
            (time_ms + PUBLISH_INTERVAL_MS + PUBLISH_DELAY_MS - now_ms()).clamp(0, PUBLISH_INTERVAL_MS);
        tokio::select! {
            () = sleep(Duration::from_millis(wait_ms.unsigned_abs())) => {}
            // The copies must be current when the quorum is lost.
            () = wait_for_change(&mut changes, listed) => {}
            Ok(()) = ownership.changed() => {}
        }
    }
}

/// Waits until a refresh is due. `listed` is the number of collections in the last refresh, or `None` if it failed.
async fn wait_for_change(changes: &mut watch::Receiver<u64>, listed: Option<u64>) {
    let pause = Duration::from_secs(listed.unwrap_or(0) / LISTED_COLLECTIONS_PER_S);
    sleep(pause.clamp(MIN_LIST_INTERVAL, MAX_LIST_INTERVAL)).await;
    if listed.is_some() {
        // The sender lives as long as the cluster handle.
        let _ = changes.changed().await;
    }
}

/// Fetches the changes of all tenants, and returns the number of collections in the store.
async fn refresh(ingester: &Ingester, copies: &mut BTreeMap<Tenant, TenantCopy>) -> Result<u64, WireError> {
    let cluster = &ingester.forwarder.cluster;
    let revisions = cluster.list_collections(LIST_TIMEOUT).await?.revisions;
    let count = revisions.len() as u64;

    for (collection, revision) in revisions {
        let name = collection.strip_prefix(PUSHED_GROUPS.prefix);
        let Some(tenant) = name.and_then(|name| Tenant::new(name).ok()) else { continue };

        let copy = copies.entry(tenant.clone()).or_insert_with(|| TenantCopy {
            groups: ObjectCollection::new(cluster.clone(), &tenant),
            published_ms: 0,
        });
        if copy.groups.revision() != revision {
            copy.groups.refresh().await?;
            let schedules = list_schedules(&copy.groups);
            ingester.job_schedules.write().insert(tenant, schedules);
        }
    }
    Ok(count)
}

/// The writes for one timestamp.
struct PublishRound<'a> {
    ingester: &'a Ingester,
    log_limiter: &'a LogLimiter,
    time_ms: i64,
    /// The end of retries.
    deadline: Instant,
}

impl PublishRound<'_> {
    fn report(&self, tenant: &Tenant, reason: &str) {
        if let Some(suppressed) = self.log_limiter.should_log() {
            tracing::warn!(%tenant, reason, suppressed, "cannot repeat the samples of pushed groups");
        }
    }

    /// Returns the groups whose last change has not written a later sample.
    fn list_due(&self, tenant: &Tenant, groups: &ObjectCollection<PushedGroup>) -> Vec<PushedGroup> {
        let now_ms = now_ms();
        let mut due = Vec::new();
        for object in groups.objects() {
            match object {
                Ok((group, _)) if group.last_change_ms(now_ms) < self.time_ms => due.push(group),
                Ok(_) => {}
                Err(error) => self.report(tenant, &error.message),
            }
        }
        due
    }

    async fn publish(&self, tenant: &Tenant, groups: &ObjectCollection<PushedGroup>) {
        let time_ms = self.time_ms;
        let mut due = self.list_due(tenant, groups);

        while !due.is_empty() {
            let decode = move || (take_batch(&mut due, time_ms), due);
            let (batch, remaining) = self.ingester.run_cpu_work(tenant, DECODE_COST_BYTES, decode).await;
            due = remaining;

            if let Err(error) = self.write_with_retries(tenant, batch).await {
                self.report(tenant, &error.to_string());
            }
        }
    }

    async fn write_with_retries(&self, tenant: &Tenant, batch: Batch) -> Result<(), Error> {
        loop {
            match write_samples(self.ingester, tenant, batch.clone()).await {
                Err(error) if error.retryable() && Instant::now() + RETRY_INTERVAL < self.deadline => {}
                result => return result,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Removes groups from `due`, and returns their samples.
fn take_batch(due: &mut Vec<PushedGroup>, time_ms: i64) -> Batch {
    let mut batch = Batch::default();
    while batch.series.len() < BATCH_SERIES
        && let Some(group) = due.pop()
    {
        match group.to_batch(time_ms) {
            Ok(Batch { series, metadata, .. }) => {
                batch.series.extend(series);
                if time_ms % METADATA_INTERVAL_MS == 0 {
                    batch.metadata.extend(metadata);
                }
            }
            Err(error) => tracing::warn!(%error, "skipping a pushed group"),
        }
    }
    batch
}
