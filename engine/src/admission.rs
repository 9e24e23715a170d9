//! Admission control: limits the number of running and waiting queries. Tenants are served round-robin, so a
//! tenant with many queries delays only its own.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tricord_runtime::GaugeGuard;

use crate::error::Error;
use crate::metrics::EngineMetrics;

/// Limits the number of concurrent queries and queues the rest.
#[derive(Clone)]
pub struct AdmissionLimit(Arc<AdmissionState>);

struct AdmissionState {
    /// Maximum number of running queries. While other tenants exceed their fair share, a tenant may use its
    /// own share beyond this limit, up to a total of twice the limit.
    max_running: usize,
    max_waiting: usize,
    queue: Mutex<AdmissionQueue>,
    metrics: EngineMetrics,
}

#[derive(Default)]
struct AdmissionQueue {
    running: usize,
    waiting: usize,
    tenants: HashMap<String, TenantQueue>,
    /// Tenants with waiting queries, in round-robin order.
    order: VecDeque<String>,
}

#[derive(Default)]
struct TenantQueue {
    running: usize,
    waiting: VecDeque<QueuedQuery>,
    max_concurrent: usize,
}

/// A queued query, which receives its permit through the channel.
struct QueuedQuery {
    sender: oneshot::Sender<QueryPermit>,
}

/// Allows one query to run. Dropping the permit admits the next query.
pub struct QueryPermit {
    _running: GaugeGuard,
    slot: RunningSlot,
}

impl std::fmt::Debug for QueryPermit {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("QueryPermit").field(&self.slot.tenant).finish()
    }
}

/// One slot in the global and per-tenant counts of running queries, released on drop.
struct RunningSlot {
    state: Arc<AdmissionState>,
    tenant: String,
    /// Whether the drop skips dispatching, because the owner dispatches the next waiter itself.
    skips_dispatch: bool,
}

impl AdmissionQueue {
    /// Returns a tenant's fair share: `max` divided by the number of active tenants, and at least 1.
    fn fair_share(&self, max: usize) -> usize {
        let active_tenants = self
            .tenants
            .values()
            .filter(|tenant_queue| tenant_queue.running > 0 || !tenant_queue.waiting.is_empty())
            .count();
        (max / active_tenants.max(1)).max(1)
    }

    /// Returns whether `tenant` may start another query.
    fn can_start(&self, tenant: &str, max: usize) -> bool {
        let Some(tenant_queue) = self.tenants.get(tenant) else { return self.running < max * 2 };
        let has_free_slot =
            self.running < max || (self.running < max * 2 && tenant_queue.running < self.fair_share(max));
        has_free_slot && tenant_queue.running < tenant_queue.max_concurrent
    }

    /// Dequeues the oldest query of the next tenant that may start a query, and counts it as running.
    fn dequeue_next(&mut self, max: usize) -> Option<(String, QueuedQuery)> {
        for _ in 0..self.order.len() {
            let tenant = self.order.pop_front()?;
            if !self.can_start(&tenant, max) {
                self.order.push_back(tenant);
                continue;
            }

            let Some(tenant_queue) = self.tenants.get_mut(&tenant) else { continue };
            while let Some(waiter) = tenant_queue.waiting.pop_front() {
                self.waiting -= 1;
                if waiter.sender.is_closed() {
                    continue;
                }

                tenant_queue.running += 1;
                self.running += 1;
                if !tenant_queue.waiting.is_empty() {
                    self.order.push_back(tenant.clone());
                }
                return Some((tenant, waiter));
            }

            if tenant_queue.running == 0 {
                self.tenants.remove(&tenant);
            }
        }
        None
    }
}

impl AdmissionState {
    /// Sends permits to waiting queries until no more may start.
    fn dispatch_waiters(self: &Arc<Self>) {
        loop {
            let next = self.queue.lock().dequeue_next(self.max_running);
            let Some((tenant, waiter)) = next else { return };
            if let Err(mut undelivered) = waiter.sender.send(self.create_permit(tenant)) {
                // The waiter was just canceled. The next iteration gives the slot to another waiter.
                undelivered.slot.skips_dispatch = true;
            }
        }
    }

    fn create_permit(self: &Arc<Self>, tenant: String) -> QueryPermit {
        let slot = RunningSlot { state: Arc::clone(self), tenant, skips_dispatch: false };
        QueryPermit { _running: GaugeGuard::new(&self.metrics.running), slot }
    }
}

impl Drop for RunningSlot {
    fn drop(&mut self) {
        let mut queue = self.state.queue.lock();
        queue.running -= 1;
        if let Some(tenant_queue) = queue.tenants.get_mut(&self.tenant) {
            tenant_queue.running -= 1;
            if tenant_queue.running == 0 && tenant_queue.waiting.is_empty() {
                queue.tenants.remove(&self.tenant);
            }
        }
        drop(queue);
        if !self.skips_dispatch {
            self.state.dispatch_waiters();
        }
    }
}

impl AdmissionLimit {
    /// Creates a limit of `running` concurrent queries with a queue of `waiting` more.
    #[must_use]
    pub fn new(running: usize, waiting: usize, metrics: EngineMetrics) -> Self {
        let queue = Mutex::default();
        Self(Arc::new(AdmissionState { max_running: running.max(1), max_waiting: waiting, queue, metrics }))
    }

    /// Waits for a permit. `max_concurrent` is the maximum number of concurrent queries of `tenant`.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if the queue is full, or [`Error::Timeout`] at the deadline.
    pub async fn acquire(
        &self,
        tenant: &str,
        max_concurrent: usize,
        deadline: Instant,
    ) -> Result<QueryPermit, Error> {
        let Some(mut receiver) = self.start_or_enqueue(tenant, max_concurrent)? else {
            return Ok(self.0.create_permit(tenant.to_owned()));
        };
        // A slot may be free by now.
        self.0.dispatch_waiters();
        let _queued = GaugeGuard::new(&self.0.metrics.queued);
        let remaining = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(remaining, &mut receiver).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(Error::Canceled("the proxy is shutting down".to_owned())),
            Err(_) => Err(Error::Timeout("query timed out in query queue".to_owned())),
        }
    }

    /// Takes a running slot and returns `None`, or queues the query and returns the receiver of its permit.
    fn start_or_enqueue(
        &self,
        tenant: &str,
        max_concurrent: usize,
    ) -> Result<Option<oneshot::Receiver<QueryPermit>>, Error> {
        let AdmissionState { max_running, max_waiting, queue, metrics } = &*self.0;
        let mut queue = queue.lock();
        queue.tenants.entry(tenant.to_owned()).or_default().max_concurrent = max_concurrent.max(1);

        let has_no_waiters =
            queue.tenants.get(tenant).is_none_or(|tenant_queue| tenant_queue.waiting.is_empty());
        if has_no_waiters && queue.can_start(tenant, *max_running) {
            queue.running += 1;
            queue.tenants.entry(tenant.to_owned()).or_default().running += 1;
            return Ok(None);
        }

        queue.remove_canceled();
        queue.tenants.entry(tenant.to_owned()).or_default().max_concurrent = max_concurrent.max(1);

        // If one tenant fills the queue, other tenants can still use their fair share of it.
        let fair_share = queue.fair_share(*max_waiting);
        let tenant_waiting = queue.tenants.get(tenant).map_or(0, |tenant_queue| tenant_queue.waiting.len());
        if queue.waiting >= *max_waiting
            && (tenant_waiting >= fair_share || *max_waiting == 0 || queue.waiting >= max_waiting * 2)
        {
            metrics.rejected.inc();
            queue
                .tenants
                .retain(|_, tenant_queue| tenant_queue.running > 0 || !tenant_queue.waiting.is_empty());
            let message = format!(
                "query queue is full ({} queries are waiting); retry later, or raise the proxy's \
                 max_concurrent_queries or max_queued_queries",
                queue.waiting
            );
            return Err(Error::Overloaded { message, retry_after: Duration::from_secs(1) });
        }

        let (sender, receiver) = oneshot::channel();
        queue.waiting += 1;
        let tenant_queue = queue.tenants.entry(tenant.to_owned()).or_default();
        tenant_queue.waiting.push_back(QueuedQuery { sender });
        if tenant_queue.waiting.len() == 1 {
            queue.order.push_back(tenant.to_owned());
        }
        Ok(Some(receiver))
    }
}

impl AdmissionQueue {
    /// Removes canceled queries from the queue.
    fn remove_canceled(&mut self) {
        let Self { tenants, waiting, order, .. } = self;
        let mut removed = 0;
        for tenant_queue in tenants.values_mut() {
            let previous_len = tenant_queue.waiting.len();
            tenant_queue.waiting.retain(|waiter| !waiter.sender.is_closed());
            removed += previous_len - tenant_queue.waiting.len();
        }
        if removed > 0 {
            *waiting -= removed;
            order.retain(|tenant| {
                tenants.get(tenant).is_some_and(|tenant_queue| !tenant_queue.waiting.is_empty())
            });
            tenants.retain(|_, tenant_queue| tenant_queue.running > 0 || !tenant_queue.waiting.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn distant_deadline() -> Instant {
        Instant::now() + Duration::from_secs(30)
    }

    #[tokio::test]
    async fn rejects_query_when_queue_is_full() {
        let metrics = EngineMetrics::new(&tricord_runtime::Metrics::new());
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let acquire = async |deadline| admission.acquire("a", 9, deadline).await;
        let first = acquire(distant_deadline()).await.unwrap();
        let second = tokio::spawn({
            let admission = admission.clone();
            async move { admission.acquire("a", 9, distant_deadline()).await.map(|_| ()) }
        });
        while metrics.queued.get() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(matches!(acquire(distant_deadline()).await, Err(Error::Overloaded { .. })));
        drop(first);
        assert!(second.await.unwrap().is_ok());
        assert_eq!((metrics.queued.get(), metrics.running.get()), (0, 0));
        let _permit = acquire(distant_deadline()).await.unwrap();
        assert!(matches!(acquire(Instant::now()).await, Err(Error::Timeout(_))));
        // A query that has timed out no longer occupies the queue.
        let waiting = admission.start_or_enqueue("a", 9).unwrap();
        assert!(waiting.is_some() && admission.start_or_enqueue("a", 9).is_err());
    }

    #[tokio::test]
    async fn busy_tenant_does_not_block_other_tenants() {
        let metrics = EngineMetrics::new(&tricord_runtime::Metrics::new());
        let admission = AdmissionLimit::new(4, 4, metrics);
        let mut busy_permits: Vec<QueryPermit> = Vec::new();
        for _ in 0..4 {
            busy_permits.push(admission.acquire("greedy", 9, distant_deadline()).await.unwrap());
        }
        let mut waiting: Vec<_> =
            (0..4).map(|_| admission.start_or_enqueue("greedy", 9).unwrap().unwrap()).collect();
        assert!(admission.start_or_enqueue("greedy", 9).is_err());
        // A second tenant gets its half of the slots immediately, and can queue further queries.
        let fair_share_results =
            [admission.start_or_enqueue("other", 9), admission.start_or_enqueue("other", 9)];
        assert!(fair_share_results.iter().all(|result| matches!(result, Ok(None))));
        let other_permits = [0, 1].map(|_| admission.0.create_permit("other".to_owned()));
        let mut third = admission.start_or_enqueue("other", 9).unwrap().unwrap();
        // Slots that the busy tenant releases are not reassigned until the total drops below the limit.
        drop(busy_permits.drain(..2));
        assert!(third.try_recv().is_err() && waiting[0].try_recv().is_err());
        drop(busy_permits.pop());
        let is_admitted = third.try_recv().is_ok() || waiting[0].try_recv().is_ok();
        assert!(is_admitted, "one of the two tenants should get the free slot");
        drop(other_permits);
        drop(busy_permits);
        assert!(waiting.iter_mut().skip(1).any(|receiver| receiver.try_recv().is_ok()));
    }

    #[tokio::test]
    async fn canceled_queries_do_not_block_the_queue() {
        let admission = AdmissionLimit::new(1, 10_000, EngineMetrics::new(&tricord_runtime::Metrics::new()));
        let running = [
            admission.acquire("a", 9, distant_deadline()).await,
            admission.acquire("b", 9, distant_deadline()).await,
        ];
        assert!(running.iter().all(Result::is_ok));
        drop(admission.start_or_enqueue("c", 9).unwrap().unwrap());
        let mut receiver = admission.start_or_enqueue("c", 9).unwrap().unwrap();
        // Thousands of queries are queued and then canceled before they are admitted.
        drop((0..5_000).map(|_| admission.start_or_enqueue("d", 9).unwrap().unwrap()).collect::<Vec<_>>());
        drop(running);
        assert!(receiver.try_recv().is_ok());
        assert!(
            admission.0.queue.lock().waiting == 0 && admission.acquire("d", 9, Instant::now()).await.is_ok()
        );
    }

    #[tokio::test]
    async fn enforces_per_tenant_concurrency_limit() {
        let admission = AdmissionLimit::new(4, 4, EngineMetrics::new(&tricord_runtime::Metrics::new()));
        let first = admission.acquire("a", 1, distant_deadline()).await.unwrap();
        assert!(matches!(admission.acquire("a", 1, Instant::now()).await, Err(Error::Timeout(_))));
        assert!(admission.acquire("b", 1, distant_deadline()).await.is_ok());
        drop(first);
        assert!(admission.acquire("a", 1, distant_deadline()).await.is_ok());
    }
}
