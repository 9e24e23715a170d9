//! A TTL cache in which concurrent requests for one key share a single lookup.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tricord_runtime::Shutdown;

/// Starting a lookup evicts the entries that are older than this, because they are too old to be a fallback.
const MAX_ENTRY_AGE: Duration = Duration::from_secs(3600);

/// Caches the results of asynchronous lookups by key. When the cache is full, it evicts the oldest entry.
/// Eviction cancels the entry's lookup, so `max_entries` also bounds the background work.
pub(super) struct LookupCache<K, V> {
    entries: Mutex<BTreeMap<K, CacheEntry<V>>>,
    /// How long an entry is reused, measured from the start of its lookup.
    ttl: Duration,
    max_entries: usize,
    /// Cancels all lookups.
    shutdown: Shutdown,
}

struct CacheEntry<V> {
    started: Instant,
    result: watch::Receiver<Option<Arc<V>>>,
    /// The last successful result before this lookup, which serves as a fallback.
    previous: Option<Arc<V>>,
}

impl<V> CacheEntry<V> {
    /// Returns whether the lookup started within `ttl` or is still running.
    fn is_fresh(&self, ttl: Duration) -> bool {
        self.started.elapsed() < ttl || self.is_running()
    }

    fn is_running(&self) -> bool {
        // The channel is closed when the lookup ends.
        self.result.has_changed().is_ok()
    }

    fn latest(&self) -> Option<Arc<V>> {
        self.result.borrow().clone().or_else(|| self.previous.clone())
    }
}

impl<K: Ord + Clone, V: Send + Sync + 'static> LookupCache<K, V> {
    pub(super) fn new(ttl: Duration, max_entries: usize, shutdown: Shutdown) -> Self {
        Self { entries: Mutex::default(), ttl, max_entries, shutdown }
    }

    /// Returns the value for `key`, starting `lookup` if there is no fresh entry. If the lookup fails or
    /// misses `deadline`, returns the previous value, if any. A slow lookup continues in the background, so
    /// that later callers can use its result.
    pub(super) async fn get<F>(
        &self,
        key: &K,
        deadline: Instant,
        lookup: impl FnOnce() -> F,
    ) -> Option<Arc<V>>
    where
        F: Future<Output = Option<V>> + Send + 'static,
    {
        let (mut result, previous) = self.join_or_start_lookup(key, lookup);
        let value = timeout_at(deadline, result.wait_for(Option::is_some)).await;
        let value = value.ok().and_then(Result::ok).and_then(|value| value.clone());
        value.or(previous)
    }

    /// Starts `lookup` in the background if there is no fresh entry.
    pub(super) fn refresh<F>(&self, key: &K, lookup: impl FnOnce() -> F)
    where
        F: Future<Output = Option<V>> + Send + 'static,
    {
        self.join_or_start_lookup(key, lookup);
    }

    /// Returns whether a lookup for `key` started within the TTL or is still running.
    pub(super) fn is_fresh(&self, key: &K) -> bool {
        self.entries.lock().get(key).is_some_and(|entry| entry.is_fresh(self.ttl))
    }

    /// Returns whether a lookup for `key` is running.
    pub(super) fn is_running(&self, key: &K) -> bool {
        self.entries.lock().get(key).is_some_and(CacheEntry::is_running)
    }

    /// Returns the last successful result for `key`, however old it is, without waiting.
    pub(super) fn latest(&self, key: &K) -> Option<Arc<V>> {
        self.entries.lock().get(key).and_then(CacheEntry::latest)
    }

    fn join_or_start_lookup<F>(
        &self,
        key: &K,
        lookup: impl FnOnce() -> F,
    ) -> (watch::Receiver<Option<Arc<V>>>, Option<Arc<V>>)
    where
        F: Future<Output = Option<V>> + Send + 'static,
    {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(key).filter(|entry| entry.is_fresh(self.ttl)) {
            return (entry.result.clone(), entry.previous.clone());
        }

        entries.retain(|_, entry| entry.started.elapsed() < MAX_ENTRY_AGE);
        let previous = entries.remove(key).and_then(|entry| entry.latest());
        if entries.len() >= self.max_entries {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.started).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest {
                entries.remove(&oldest);
            }
        }

        let (result_tx, result) = watch::channel(None);
        let entry =
            CacheEntry { started: Instant::now(), result: result.clone(), previous: previous.clone() };
        entries.insert(key.clone(), entry);

        let future = lookup();
        let shutdown = self.shutdown.clone();
        tokio::spawn(async move {
            let value = tokio::select! {
                biased;
                () = shutdown.cancelled() => None,
                () = result_tx.closed() => None,
                value = future => value,
            };
            if let Some(value) = value {
                result_tx.send_replace(Some(Arc::new(value)));
            }
        });
        (result, previous)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn far_deadline() -> Instant {
        Instant::now() + MINUTE
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_lookup() {
        let (cache, lookup_count) = (LookupCache::new(MINUTE, 2, Shutdown::new()), AtomicU32::new(0));
        let lookup = || ready(Some(lookup_count.fetch_add(1, Ordering::Relaxed)));
        let (first, second) =
            tokio::join!(cache.get(&"a", far_deadline(), lookup), cache.get(&"a", far_deadline(), lookup));
        assert_eq!((first.as_deref(), second.as_deref()), (Some(&0), Some(&0)));
        // The cache holds two entries, so the third key evicts the oldest.
        assert_eq!(cache.get(&"b", far_deadline(), lookup).await.as_deref(), Some(&1));
        assert_eq!(cache.get(&"c", far_deadline(), lookup).await.as_deref(), Some(&2));
        assert_eq!(cache.entries.lock().keys().copied().collect::<Vec<_>>(), ["b", "c"]);
    }

    #[tokio::test]
    async fn late_result_is_cached_for_later_callers() {
        // A running lookup is not replaced, even after its TTL.
        let cache = LookupCache::new(Duration::ZERO, 2, Shutdown::new());
        let (result_tx, result_rx) = oneshot::channel();
        assert_eq!(cache.get(&(), Instant::now(), || async { result_rx.await.ok() }).await, None);
        result_tx.send(1).unwrap();
        assert_eq!(cache.get(&(), far_deadline(), || ready(None)).await.as_deref(), Some(&1));
    }

    #[tokio::test]
    async fn eviction_and_shutdown_cancel_lookups() {
        let shutdown = Shutdown::new();
        let cache = LookupCache::new(MINUTE, 1, shutdown.clone());
        let [mut evicted, mut running] = ["a", "b"].map(|key| {
            let (result_tx, result_rx) = oneshot::channel::<u32>();
            cache.refresh(&key, move || async move { result_rx.await.ok() });
            result_tx
        });
        timeout_at(far_deadline(), evicted.closed()).await.unwrap();
        assert!(!running.is_closed());
        shutdown.trigger();
        timeout_at(far_deadline(), running.closed()).await.unwrap();
    }

    #[tokio::test]
    async fn failed_lookup_returns_previous_value() {
        let cache = LookupCache::new(Duration::ZERO, 2, Shutdown::new());
        for (result, expected) in [(None, None), (Some(1), Some(1)), (None, Some(1)), (Some(2), Some(2))] {
            assert_eq!(cache.get(&(), far_deadline(), || ready(result)).await.as_deref(), expected.as_ref());
        }
    }
}
