//! Durable dictionaries of the names that tracing agents send once and then refer to by number.
//!
//! An agent's later messages may reach any ingester, also after a restart, so `store` keeps the dictionaries
//! on the data nodes. This module caches the entries that are in use, and `maintenance` expires dictionaries
//! and limits their size. `docs/internals/storage.md` describes the layout.
//!
//! Agents send names and spans on separate connections, so a lookup waits briefly for a missing entry. An agent
//! that was started with another collector never sends its names. After a wait has timed out, lookups in that
//! dictionary therefore stop waiting until no entry has been missing for [`WAIT_SUSPENSION`].

mod maintenance;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tokio::time::{Instant, sleep};
use tricord_metadata_client::ClusterHandle;
use tricord_runtime::{Backoff, LogLimiter};
use tricord_wire::Error as WireError;

use self::maintenance::DictionaryMaintenance;
pub(crate) use self::store::DictionaryId;
use self::store::{DictionaryStore, MAX_KEYS_PER_READ};

/// Longer texts are truncated. This is the default limit of Pinpoint's Java agent for SQL statements.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// A lookup stops reading from the data node when its result has reached this size.
const MAX_LOOKUP_BYTES: usize = 8 << 20;
/// The cache may use the memory limit divided by this value.
const MEMORY_DIVISOR: u64 = 32;
/// Estimated size of a cache entry without its key and text.
const ENTRY_OVERHEAD_BYTES: usize = 192;
/// The number of dictionaries whose timers are kept in memory.
const MAX_TRACKED_DICTIONARIES: usize = 16_384;
/// Agents cancel a call after 6 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a lookup waits for an entry that the data node does not have.
const MISS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a lookup waits for an unavailable shard. This covers a failover or a short restart.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long lookups in a dictionary make only one attempt after an entry was not found.
const WAIT_SUSPENSION: Duration = Duration::from_secs(60);
/// How long the absence of an entry is cached.
const MISS_TTL: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_millis(400);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The texts of dictionary entries by key.
type EntryTexts = BTreeMap<String, Arc<str>>;
type EntryKey = (DictionaryId, String);

#[derive(Clone)]
enum CachedEntry {
    Text(Arc<str>),
    Missing { since: Instant },
}

#[derive(Clone)]
struct EntryWeighter;

impl Weighter<EntryKey, CachedEntry> for EntryWeighter {
    fn weight(&self, (_, key): &EntryKey, entry: &CachedEntry) -> u64 {
        let text_bytes = if let CachedEntry::Text(text) = entry { text.len() } else { 0 };
        (ENTRY_OVERHEAD_BYTES + key.len() + text_bytes) as u64
    }
}

/// An ingester's access to the dictionaries of all agents. Keys consist of ASCII letters, digits and hyphens.
pub(crate) struct AgentDictionary {
    store: Arc<DictionaryStore>,
    maintenance: Arc<DictionaryMaintenance>,
    entries: Cache<EntryKey, CachedEntry, EntryWeighter>,
    /// The time of each dictionary's last unsuccessful lookup.
    last_misses: Cache<DictionaryId, Instant>,
    log_limiter: LogLimiter,
}

impl AgentDictionary {
    pub(crate) fn new(cluster: ClusterHandle, memory_limit: u64) -> Self {
        let store = Arc::new(DictionaryStore::new(cluster));
        Self {
            maintenance: Arc::new(DictionaryMaintenance::new(Arc::clone(&store), MAX_TRACKED_DICTIONARIES)),
            store,
            entries: Cache::with_weighter(
                MAX_TRACKED_DICTIONARIES,
                memory_limit / MEMORY_DIVISOR,
                EntryWeighter,
            ),
            last_misses: Cache::new(MAX_TRACKED_DICTIONARIES),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Stores an entry, and returns after it is durable. Fails with `Limit` if the tenant's quota is used up.
    pub(crate) async fn insert(&self, id: &DictionaryId, key: String, text: &str) -> Result<(), WireError> {
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let shard = self.store.locate(id, deadline).await?;
        self.maintenance.charge(&shard, key.len() + text.len())?;
        self.store.write(id, &key, text, deadline).await?;
        self.entries.insert((id.clone(), key), CachedEntry::Text(text.into()));
        Ok(())
    }

    /// Records that the agent is running, which keeps its dictionary from expiring.
    pub(crate) fn keep_alive(&self, id: &DictionaryId) {
        self.maintenance.keep_alive(id);
    }

    /// Returns the texts of the `keys` that can be found in time.
    pub(crate) async fn lookup(&self, id: &DictionaryId, keys: BTreeSet<String>) -> EntryTexts {
        self.keep_alive(id);
        let mut found = EntryTexts::new();
        let mut pending = Vec::new();
        for key in keys {
            let entry_key = (id.clone(), key);
            match self.entries.get(&entry_key) {
                Some(CachedEntry::Text(text)) => drop(found.insert(entry_key.1, text)),
                Some(CachedEntry::Missing { since }) if since.elapsed() < MISS_TTL => {}
                _ => pending.push(entry_key.1),
            }
        }
        if !pending.is_empty() {
            self.wait_for_entries(id, pending, &mut found).await;
        }
        found
    }

    /// Polls the data node for the `pending` keys, and caches the absence of the keys that do not appear.
    async fn wait_for_entries(&self, id: &DictionaryId, mut pending: Vec<String>, found: &mut EntryTexts) {
        let should_wait = self.last_misses.get(id).is_none_or(|time| time.elapsed() >= WAIT_SUSPENSION);
        let started = Instant::now();
        let deadline = started + if should_wait { UNAVAILABLE_TIMEOUT } else { MISS_TIMEOUT };

        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        let error = loop {
            let result = self.read_entries(id, &pending, deadline, found).await;
            pending.retain(|key| !found.contains_key(key));
            if pending.is_empty() {
                return;
            }

            let timeout = if result.is_ok() { MISS_TIMEOUT } else { UNAVAILABLE_TIMEOUT };
            let delay = backoff.next_delay();
            if !should_wait || started.elapsed() + delay >= timeout {
                break result.err();
            }
            sleep(delay).await;
        };

        if let Some(suppressed) = self.log_limiter.should_log() {
            match error {
                Some(error) => tracing::warn!(agent = %id, %error, suppressed, "cannot read agent metadata"),
                None => {
                    tracing::warn!(agent = %id, suppressed, "agent metadata not found; restart the agent")
                }
            }
        }

        let since = Instant::now();
        self.last_misses.insert(id.clone(), since);
        for key in pending {
            // The entry may have been stored while the last read was in progress.
            let entry_key = (id.clone(), key);
            match self.entries.get(&entry_key) {
                Some(CachedEntry::Text(text)) => drop(found.insert(entry_key.1, text)),
                _ => self.entries.insert(entry_key, CachedEntry::Missing { since }),
            }
        }
    }

    /// Reads entries from the data node into `found` and the cache.
    async fn read_entries(
        &self,
        id: &DictionaryId,
        keys: &[String],
        deadline: Instant,
        found: &mut EntryTexts,
    ) -> Result<(), WireError> {
        let mut found_bytes: usize = found.values().map(|text| text.len()).sum();
        for keys in keys.chunks(MAX_KEYS_PER_READ) {
            if found_bytes >= MAX_LOOKUP_BYTES {
                break;
            }

            for (key, text) in self.store.read(id, keys, deadline).await? {
                found_bytes += text.len();
                self.entries.insert((id.clone(), key.clone()), CachedEntry::Text(Arc::clone(&text)));
                found.insert(key, text);
            }
        }

        Ok(())
    }
}
