//! A TTL cache in which concurrent requests for one key share a single lookup.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Caches the results of asynchronous lookups by key. When the cache is full, it evicts the oldest entry.
pub(super) struct LookupCache<K, V> {
    entries: Mutex<BTreeMap<K, CacheEntry<V>>>,
    /// How long an entry is reused, measured from the start of its lookup.
    ttl: Duration,
    max_entries: usize,
}

struct CacheEntry<V> {
    started: Instant,
    result: watch::Receiver<Option<Arc<V>>>,
    /// The last successful result before this lookup, which serves as a fallback.
    previous: Option<Arc<V>>,
}

impl<V> CacheEntry<V> {
    fn latest(&self) -> Option<Arc<V>> {
        self.result.borrow().clone().or_else(|| self.previous.clone())
    }
}

impl<K: Ord + Clone, V: Send + Sync + 'static> LookupCache<K, V> {
    pub(super) fn new(ttl: Duration, max_entries: usize) -> Self {
        Self { entries: Mutex::default(), ttl, max_entries }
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

    /// Returns whether a lookup for `key` started within the TTL.
    pub(super) fn is_fresh(&self, key: &K) -> bool {
        self.entries.lock().get(key).is_some_and(|entry| entry.started.elapsed() < self.ttl)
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
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let cached = entries.get(key);
        if let Some(CacheEntry { started, result, previous }) = cached
            && now.saturating_duration_since(*started) < self.ttl
        {
            return (result.clone(), previous.clone());
        }
        let previous = cached.and_then(CacheEntry::latest);
        if entries.len() >= self.max_entries {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.started).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest {
                entries.remove(&oldest);
            }
        }
        let (result_tx, result) = watch::channel(None);
        let entry = CacheEntry { started: now, result: result.clone(), previous: previous.clone() };
        entries.insert(key.clone(), entry);
        let future = lookup();
        tokio::spawn(async move {
            if let Some(value) = future.await {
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
        let (cache, lookup_count) = (LookupCache::new(MINUTE, 2), AtomicU32::new(0));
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
        let cache = LookupCache::new(MINUTE, 2);
        let (result_tx, result_rx) = oneshot::channel();
        assert_eq!(cache.get(&(), Instant::now(), || async { result_rx.await.ok() }).await, None);
        result_tx.send(1).unwrap();
        assert_eq!(cache.get(&(), far_deadline(), || ready(None)).await.as_deref(), Some(&1));
    }

    #[tokio::test]
    async fn failed_lookup_returns_previous_value() {
        let cache = LookupCache::new(Duration::ZERO, 2);
        for (result, expected) in [(None, None), (Some(1), Some(1)), (None, Some(1)), (Some(2), Some(2))] {
            assert_eq!(cache.get(&(), far_deadline(), || ready(result)).await.as_deref(), expected.as_ref());
        }
    }
}
