//! Expiry and quotas of agent dictionaries.
//!
//! A dictionary expires when its newest record is older than [`DICTIONARY_TTL_MS`]. While its agent runs, an
//! empty entry is appended once a day. Agent traffic starts all of this work, which runs in the background, so
//! no process needs a list of tenants or agents.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tricord_fragment::log::LogTotals;
use tricord_model::time_units::DAY_MS;
use tricord_runtime::{LogLimiter, now_ms};
use tricord_wire::{Error, ErrorKind};

use super::store::{ArchiveShard, DictionaryId, DictionaryStore, MAX_TIME_MS};

const DICTIONARY_TTL_MS: i64 = 30 * DAY_MS;
/// The key of the entries that record the use of a dictionary.
const LAST_USE_KEY: &str = "used";
/// How often an ingester checks whether a dictionary in use needs to be renewed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum interval between sweeps of a tenant's dictionaries on one shard.
const SWEEP_INTERVAL: Duration = Duration::from_secs(300);
/// Quota for the uncompressed size of a tenant's dictionaries on one shard.
const MAX_SHARD_BYTES: u64 = 256 << 20;
/// The quota that each record and each dictionary uses in addition to its text, which limits their number.
const RECORD_OVERHEAD_BYTES: u64 = 64;
const DICTIONARY_OVERHEAD_BYTES: u64 = 32 << 10;
/// Keeps a delete well below the size limit of a tombstone.
const MAX_DICTIONARIES_PER_DELETE: usize = 500;
const MAX_CONCURRENT_TASKS: usize = 4;
const TASK_TIMEOUT: Duration = Duration::from_secs(30);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The quota that a tenant uses on a shard: the result of the last sweep plus this ingester's later writes.
#[derive(Clone, Copy, Default)]
struct QuotaUsage {
    bytes: u64,
    last_sweep: Option<Instant>,
}

/// Renews the dictionaries in use, deletes the expired ones and enforces quotas.
pub(super) struct DictionaryMaintenance {
    store: Arc<DictionaryStore>,
    last_renewals: Mutex<Cache<DictionaryId, Instant>>,
    usage: Mutex<Cache<ArchiveShard, QuotaUsage>>,
    task_permits: Arc<Semaphore>,
    log_limiter: LogLimiter,
}

impl DictionaryMaintenance {
    /// `capacity` is the number of dictionaries, and of shards, whose state is kept in memory.
    pub(super) fn new(store: Arc<DictionaryStore>, capacity: usize) -> Self {
        Self {
            store,
            last_renewals: Mutex::new(Cache::new(capacity)),
            usage: Mutex::new(Cache::new(capacity)),
            task_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_TASKS)),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Charges a new record to the tenant's quota, and starts a sweep of the shard if one is due.
    pub(super) fn charge(self: &Arc<Self>, shard: &ArchiveShard, bytes: usize) -> Result<(), Error> {
        let mut shards = self.usage.lock();
        let mut usage = shards.get(shard).copied().unwrap_or_default();
        if usage.last_sweep.is_none_or(|time| time.elapsed() >= SWEEP_INTERVAL)
            && self.try_spawn(Arc::clone(self).sweep(shard.clone()))
        {
            usage.last_sweep = Some(Instant::now());
        }

        usage.bytes += RECORD_OVERHEAD_BYTES + bytes as u64;
        shards.insert(shard.clone(), usage);
        if usage.bytes <= MAX_SHARD_BYTES {
            return Ok(());
        }

        let message = format!(
            "the tenant's agent metadata exceeds the quota of {} MiB per shard; the metadata of a stopped \
             agent expires after {} days",
            MAX_SHARD_BYTES >> 20,
            DICTIONARY_TTL_MS / DAY_MS
        );
        Err(Error::new(ErrorKind::Limit, message))
    }

    /// Starts the renewal of a dictionary if it is due.
    pub(super) fn keep_alive(self: &Arc<Self>, id: &DictionaryId) {
        let mut last_renewals = self.last_renewals.lock();
        if last_renewals.get(id).is_none_or(|time| time.elapsed() >= RENEWAL_INTERVAL)
            && self.try_spawn(Arc::clone(self).renew(id.clone()))
        {
            last_renewals.insert(id.clone(), Instant::now());
        }
    }

    /// Runs `task` in the background. Returns false if too many tasks are running.
    fn try_spawn(self: &Arc<Self>, task: impl Future<Output = Result<(), Error>> + Send + 'static) -> bool {
        let Ok(permit) = Arc::clone(&self.task_permits).try_acquire_owned() else { return false };
        let maintenance = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = task.await
                && let Some(suppressed) = maintenance.log_limiter.should_log()
            {
                tracing::warn!(%error, suppressed, "cannot renew or expire agent metadata; retrying later");
            }
            drop(permit);
        });
        true
    }

    async fn renew(self: Arc<Self>, id: DictionaryId) -> Result<(), Error> {
        let deadline = Instant::now() + TASK_TIMEOUT;
        // Renewals are exempt from the quota, so they must not create dictionaries.
        match self.store.last_write_ms(&id, deadline).await? {
            Some(time_ms) if time_ms < now_ms() - DAY_MS => {
                self.store.write(&id, LAST_USE_KEY, "", deadline).await
            }
            _ => Ok(()),
        }
    }

    /// Measures the quota usage of a shard and deletes its expired dictionaries.
    async fn sweep(self: Arc<Self>, shard: ArchiveShard) -> Result<(), Error> {
        let deadline = Instant::now() + TASK_TIMEOUT;
        let bytes = quota_bytes(&self.store.totals(&shard, deadline).await?);
        self.usage.lock().insert(shard.clone(), QuotaUsage { bytes, last_sweep: Some(Instant::now()) });
        // The cutoff advances once a day, which conserves the shard's tombstones.
        let cutoff_ms = now_ms() / DAY_MS * DAY_MS - DICTIONARY_TTL_MS;
        let mut expired = self.store.list(&shard, 0..cutoff_ms, deadline).await?;
        let in_use = self.store.list(&shard, cutoff_ms..MAX_TIME_MS, deadline).await?;
        expired.retain(|instance| in_use.binary_search(instance).is_err());
        for instances in expired.chunks(MAX_DICTIONARIES_PER_DELETE) {
            self.store.delete(&shard, instances, cutoff_ms, deadline).await?;
        }
        Ok(())
    }
}

fn quota_bytes(totals: &LogTotals) -> u64 {
    totals.bytes
        + totals.lines * RECORD_OVERHEAD_BYTES
        + totals.streams.len() as u64 * DICTIONARY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use tricord_model::{ShardId, Tenant};

    use super::*;
    use crate::config::Config;
    use crate::testing::setup;

    #[tokio::test]
    async fn full_quota_rejects_only_its_tenant() {
        let fixture = setup(Config::default());
        let maintenance = &fixture.ingester.agent_dictionary.maintenance;
        let charge = |tenant: &str| {
            let shard = ArchiveShard { archive: Tenant::new(tenant).unwrap(), id: ShardId(0) };
            maintenance.charge(&shard, MAX_SHARD_BYTES as usize / 2).map_err(|error| error.kind)
        };
        assert_eq!(["a", "a", "b"].map(charge), [Ok(()), Err(ErrorKind::Limit), Ok(())]);
    }
}
