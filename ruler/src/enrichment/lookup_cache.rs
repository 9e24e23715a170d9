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
    answers: Mutex<BTreeMap<K, CacheEntry<V>>>,
    /// How long an entry is reused, measured from the start of its lookup.
    fresh: Duration,
    most: usize,
}

struct CacheEntry<V> {
    asked: Instant,
    answer: watch::Receiver<Option<Arc<V>>>,
    /// The last successful result before this lookup, which serves as a fallback.
    former: Option<Arc<V>>,
}

impl<K: Ord + Clone, V: Send + Sync + 'static> LookupCache<K, V> {
    pub(super) fn new(fresh: Duration, most: usize) -> Self {
        Self { answers: Mutex::default(), fresh, most }
    }

    /// Returns the value for `key`, starting `lookup` if there is no fresh entry. If the lookup fails or
    /// misses `deadline`, returns the previous value, if any. A slow lookup continues in the background, so
    /// that later callers can use its result.
    pub(super) async fn get<F>(&self, key: &K, until: Instant, look: impl FnOnce() -> F) -> Option<Arc<V>>
    where
        F: Future<Output = Option<V>> + Send + 'static,
    {
        let (mut answer, former) = self.ask(key, look);
        let found = timeout_at(until, answer.wait_for(Option::is_some)).await;
        let found = found.ok().and_then(Result::ok).and_then(|found| found.clone());
        found.or(former)
    }

    fn ask<F>(&self, key: &K, look: impl FnOnce() -> F) -> (watch::Receiver<Option<Arc<V>>>, Option<Arc<V>>)
    where
        F: Future<Output = Option<V>> + Send + 'static,
    {
        let now = Instant::now();
        let mut answers = self.answers.lock();
        let known = answers.get(key);
        if let Some(CacheEntry { asked, answer, former }) = known
            && now.saturating_duration_since(*asked) < self.fresh
        {
            return (answer.clone(), former.clone());
        }
        let former = known.and_then(|known| known.answer.borrow().clone().or_else(|| known.former.clone()));
        if answers.len() >= self.most {
            let oldest = answers.iter().min_by_key(|(_, answer)| answer.asked).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest {
                answers.remove(&oldest);
            }
        }
        let (tell, answer) = watch::channel(None);
        let kept = CacheEntry { asked: now, answer: answer.clone(), former: former.clone() };
        answers.insert(key.clone(), kept);
        let looking = look();
        tokio::spawn(async move {
            if let Some(found) = looking.await {
                tell.send_replace(Some(Arc::new(found)));
            }
        });
        (answer, former)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn later() -> Instant {
        Instant::now() + MINUTE
    }

    #[tokio::test]
    async fn those_who_ask_together_get_one_answer() {
        let (kept, looked) = (LookupCache::new(MINUTE, 2), AtomicU32::new(0));
        let look = || ready(Some(looked.fetch_add(1, Ordering::Relaxed)));
        let (one, other) = tokio::join!(kept.get(&"a", later(), look), kept.get(&"a", later(), look));
        assert_eq!((one.as_deref(), other.as_deref()), (Some(&0), Some(&0)));
        // The cache holds two entries, so the third key evicts the oldest.
        assert_eq!(kept.get(&"b", later(), look).await.as_deref(), Some(&1));
        assert_eq!(kept.get(&"c", later(), look).await.as_deref(), Some(&2));
        assert_eq!(kept.answers.lock().keys().copied().collect::<Vec<_>>(), ["b", "c"]);
    }

    #[tokio::test]
    async fn a_late_answer_is_for_those_who_ask_later() {
        let kept = LookupCache::new(MINUTE, 2);
        let (tell, told) = oneshot::channel();
        assert_eq!(kept.get(&(), Instant::now(), || async { told.await.ok() }).await, None);
        tell.send(1).unwrap();
        assert_eq!(kept.get(&(), later(), || ready(None)).await.as_deref(), Some(&1));
    }

    #[tokio::test]
    async fn after_a_failure_the_former_answer_goes_on() {
        let kept = LookupCache::new(Duration::ZERO, 2);
        for (answer, expected) in [(None, None), (Some(1), Some(1)), (None, Some(1)), (Some(2), Some(2))] {
            assert_eq!(kept.get(&(), later(), || ready(answer)).await.as_deref(), expected.as_ref());
        }
    }
}
