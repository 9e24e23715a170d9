//! The background work for one tenant: keeps its policies cached, stores evidence, and halts failing revisions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tricord_engine::Error;
use tricord_runtime::LogLimiter;

use crate::encoding::EncodedDocument;
use crate::policy::PolicySet;
use crate::registry;
use crate::rollout::RolloutReview;
use crate::silence::SilenceTracker;
use crate::store::PolicyStore;

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// Limits the rate of checks while many agents report.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout of a message's wait for a check. Agents must get their rollback even if evidence cannot be stored.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// A longer pause between two checks is an outage, as when the machine was suspended.
const MAX_CHECK_GAP: Duration = Duration::from_secs(15);
/// A watcher without requests stops after this time, unless a rollout is active.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

type LoadResult = Result<Arc<PolicySet>, Error>;

/// Cache of a tenant's policies, which keeps the last snapshot during an outage.
pub(crate) struct PolicyWatcher {
    /// `None` until the first load has ended.
    cached: watch::Sender<Option<LoadResult>>,
    last_used: Mutex<Instant>,
    check_requested: Notify,
}

impl PolicyWatcher {
    pub(crate) fn new() -> Self {
        Self {
            cached: watch::Sender::new(None),
            last_used: Mutex::new(Instant::now()),
            check_requested: Notify::new(),
        }
    }

    /// Returns the cached policies. Waits only for the first load.
    pub(crate) async fn policies(&self) -> LoadResult {
        *self.last_used.lock() = Instant::now();
        let mut receiver = self.cached.subscribe();
        let loaded = receiver.wait_for(Option::is_some).await.ok().and_then(|loaded| (*loaded).clone());
        loaded.unwrap_or_else(|| Err(Error::Unavailable("agent policies are not loaded".to_owned())))
    }

    /// Caches the result of a load, unless the cache has a better one.
    pub(crate) fn publish(&self, result: &LoadResult) {
        self.cached.send_modify(|cached| match (&*cached, result) {
            (Some(Ok(_)), Err(_)) => {}
            (Some(Ok(old)), Ok(new)) if old.loaded_ms > new.loaded_ms => {}
            _ => *cached = Some(result.clone()),
        });
    }

    pub(crate) async fn reload(&self, store: &PolicyStore<'_>) -> LoadResult {
        let result = store.load().await.map(Arc::new);
        self.publish(&result);
        result
    }

    /// Checks the rollouts before the next interval.
    pub(crate) fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Requests a check, and waits until the cache satisfies `is_ready` or the wait times out.
    pub(crate) async fn wait_for_check(&self, is_ready: impl Fn(&PolicySet) -> bool + Send + Sync) {
        let mut receiver = self.cached.subscribe();
        self.request_check();
        let ready = receiver.wait_for(|cached| matches!(cached, Some(Ok(set)) if is_ready(set.as_ref())));
        let _ = timeout(CHECK_TIMEOUT, ready).await;
    }

    /// Refreshes the cache and checks the rollouts until the tenant is idle.
    pub(crate) async fn run(&self, store: &PolicyStore<'_>, halts: &Counter) {
        let log_limiter = LogLimiter::new(LOG_INTERVAL);
        let mut silence = SilenceTracker::default();
        let mut is_requested = false;
        let mut last_check = Instant::now();

        while self.last_used.lock().elapsed() < IDLE_TIMEOUT {
            if last_check.elapsed() > MAX_CHECK_GAP {
                silence = SilenceTracker::default();
            }
            let result = self.check(store, &mut silence, is_requested, halts).await;
            last_check = Instant::now();

            if let Err(error) = result {
                silence = SilenceTracker::default();
                if let Some(suppressed) = log_limiter.should_log() {
                    let tenant = store.tenant.as_str();
                    tracing::warn!(%error, suppressed, tenant, "cannot refresh agent policies and rollouts");
                }
                sleep(REFRESH_INTERVAL).await;
                continue;
            }

            let interval = (REFRESH_INTERVAL - MIN_REFRESH_INTERVAL).min(self.time_to_next_end());
            sleep(MIN_REFRESH_INTERVAL).await;
            let request = self.check_requested.notified();
            is_requested = timeout(interval, request).await.is_ok();
        }
    }

    /// Returns the time from the last load to the next planned end of a revision's observation period.
    fn time_to_next_end(&self) -> Duration {
        let Some(Ok(set)) = self.cached.borrow().clone() else { return Duration::MAX };
        let next_ms = set.pending_ends_ms().filter(|end_ms| *end_ms > set.loaded_ms).min();
        next_ms.map_or(Duration::MAX, |end_ms| Duration::from_millis(end_ms.abs_diff(set.loaded_ms)))
    }

    async fn check(
        &self,
        store: &PolicyStore<'_>,
        silence: &mut SilenceTracker,
        is_requested: bool,
        halts: &Counter,
    ) -> Result<(), Error> {
        let policies = self.reload(store).await?;
        if !is_requested && !policies.needs_checks() {
            return Ok(());
        }
        *self.last_used.lock() = Instant::now();

        let snapshot = registry::list(store.engine, store.tenant).await?;
        let review =
            RolloutReview::new(&policies, &snapshot.agents, silence, snapshot.epoch, snapshot.now_ms);
        if review.halts.is_empty() && review.evidence.is_empty() {
            return Ok(());
        }

        for decision in review.halts {
            tracing::warn!(
                tenant = store.tenant.as_str(),
                policy = decision.policy.name.as_str(),
                reason = decision.reason.as_str(),
                "halting the rollout of an agent policy"
            );
            store.halt(decision).await?;
            halts.inc();
        }
        for (policy_name, evidence) in review.evidence {
            store.put(EncodedDocument::from_evidence(policy_name, &evidence)?).await?;
        }

        // Evidence is written without the edit lock, which would stay held after a crash. The next check restores
        // what this one has overwritten of another proxy's write.
        self.request_check();
        self.reload(store).await.map(drop)
    }
}
