//! Admission control, which keeps an overload in the ingester's queue and out of the data nodes. There, it would delay
//! replication until replicas time out, and the resulting reconfigurations would add to the load.
//!
//! The requests in progress share a window, as in TCP's congestion control. It grows while they are fast, and shrinks
//! when they take longer than [`TARGET_LATENCY`]. The other requests wait before they are decoded, so rejecting one
//! wastes little work. Tenants take turns.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Mutex as FifoMutex, Notify};
use tokio::time::{Instant, timeout};
use tricord_model::Tenant;
use tricord_runtime::Metrics;

use crate::error::Error;

/// Half of the default `querier.follower_timeout`.
const TARGET_LATENCY: Duration = Duration::from_secs(1);
/// The fixed cost of a request, in bytes of data that take as much work.
const REQUEST_OVERHEAD_BYTES: usize = 64 << 10;
const MIN_WINDOW_BYTES: usize = 512 << 10;
const INITIAL_WINDOW_BYTES: usize = 2 << 20;
const MAX_WINDOW_BYTES: usize = 1 << 30;
/// This many requests fit into the window, whatever their size.
const MIN_CONCURRENT_REQUESTS: usize = 4;
/// The longest wait while other requests complete. The Collector's default timeout is 5 seconds.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(3);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(1);

struct WindowState {
    limit_bytes: usize,
    used_bytes: usize,
    completed_requests: u64,
}

/// Limits the work that an ingester has in progress.
pub(crate) struct AdmissionController {
    state: Mutex<WindowState>,
    /// Each tenant's waiting requests. Only the first of them waits in `queue`.
    tenant_queues: Mutex<HashMap<Tenant, Weak<FifoMutex<()>>>>,
    queue: FifoMutex<()>,
    released: Notify,
    window_bytes: Gauge,
}

impl AdmissionController {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let window_bytes = metrics.gauge(
            "tricord_ingester_admission_window_bytes",
            "Size of the writes that may be in progress; further writes wait",
        );
        window_bytes.set(INITIAL_WINDOW_BYTES as i64);

        Self {
            state: Mutex::new(WindowState {
                limit_bytes: INITIAL_WINDOW_BYTES,
                used_bytes: 0,
                completed_requests: 0,
            }),
            tenant_queues: Mutex::default(),
            queue: FifoMutex::default(),
            released: Notify::new(),
            window_bytes,
        }
    }

    /// Admits a request if the window has room and no other request is waiting.
    pub(crate) fn try_admit(&self, bytes: usize) -> Option<AdmissionPermit<'_>> {
        let _turn = self.queue.try_lock().ok()?;
        self.reserve(bytes)
    }

    /// Waits for room in the window. If `is_memory_low` is set, only one request of the tenant may wait.
    pub(crate) async fn admit(
        &self,
        tenant: &Tenant,
        bytes: usize,
        is_memory_low: bool,
        deadline: Instant,
    ) -> Result<AdmissionPermit<'_>, Error> {
        let tenant_queue = self.tenant_queue(tenant);
        let may_wait = !is_memory_low || Arc::strong_count(&tenant_queue) == 1;
        let mut admission = pin!(async {
            let _tenant_turn = tenant_queue.lock().await;
            let _turn = self.queue.lock().await;
            loop {
                if let Some(permit) = self.reserve(bytes) {
                    return permit;
                }
                self.released.notified().await;
            }
        });

        // A failover stalls all requests. That time does not count, because the queue drains quickly afterward.
        let mut queue_time = Duration::ZERO;
        while may_wait && queue_time < MAX_QUEUE_TIME && Instant::now() < deadline {
            let completed_requests = self.state.lock().completed_requests;
            match timeout(PROGRESS_INTERVAL, &mut admission).await {
                Ok(permit) => return Ok(permit),
                Err(_) if self.state.lock().completed_requests == completed_requests => {}
                Err(_) => queue_time += PROGRESS_INTERVAL,
            }
        }

        let message = "overloaded: writes arrive faster than they can be stored; retry later".to_owned();
        Err(Error::Overloaded { message, retry_after: RETRY_AFTER })
    }

    fn tenant_queue(&self, tenant: &Tenant) -> Arc<FifoMutex<()>> {
        let mut queues = self.tenant_queues.lock();
        if let Some(queue) = queues.get(tenant).and_then(Weak::upgrade) {
            return queue;
        }

        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::default();
        queues.insert(tenant.clone(), Arc::downgrade(&queue));
        queue
    }

    fn reserve(&self, bytes: usize) -> Option<AdmissionPermit<'_>> {
        let mut state = self.state.lock();
        let bytes =
            bytes.saturating_add(REQUEST_OVERHEAD_BYTES).min(state.limit_bytes / MIN_CONCURRENT_REQUESTS);
        if state.used_bytes + bytes > state.limit_bytes {
            return None;
        }

        state.used_bytes += bytes;
        Some(self.permit(bytes, state.used_bytes))
    }

    /// Admits a request without counting it.
    pub(crate) fn bypass(&self) -> AdmissionPermit<'_> {
        self.permit(0, 0)
    }

    fn permit(&self, bytes: usize, load_bytes: usize) -> AdmissionPermit<'_> {
        AdmissionPermit { controller: self, bytes, load_bytes, admitted: Instant::now(), is_accepted: None }
    }
}

/// A request's part of the window. Dropping it adjusts the window to the request's latency.
pub(crate) struct AdmissionPermit<'a> {
    controller: &'a AdmissionController,
    bytes: usize,
    /// The size of this request and those that were ahead of it.
    load_bytes: usize,
    admitted: Instant,
    is_accepted: Option<bool>,
}

impl AdmissionPermit<'_> {
    /// Releases the permit of a request that was sent to the data nodes, and passes its result on.
    pub(crate) fn finish<T>(mut self, result: Result<T, Error>) -> Result<T, Error> {
        self.is_accepted = match &result {
            Ok(_) => Some(true),
            Err(Error::Overloaded { .. } | Error::Unavailable { .. }) => Some(false),
            Err(_) => None,
        };
        result
    }

    fn adjusted_limit(&self, limit_bytes: usize) -> usize {
        let latency = self.admitted.elapsed();
        // A request in a mostly empty window shows nothing about the capacity.
        let was_busy = self.load_bytes * 2 > limit_bytes;

        if latency > TARGET_LATENCY || self.is_accepted == Some(false) {
            // This halves the window if all requests in it are slow.
            limit_bytes.saturating_sub(self.bytes / 2)
        } else if was_busy && self.is_accepted.is_some() && latency < TARGET_LATENCY / 2 {
            limit_bytes + if latency < TARGET_LATENCY / 4 { self.bytes } else { self.bytes / 4 }
        } else {
            limit_bytes
        }
    }
}

impl Drop for AdmissionPermit<'_> {
    fn drop(&mut self) {
        let mut state = self.controller.state.lock();
        state.used_bytes -= self.bytes;
        state.completed_requests += 1;
        state.limit_bytes = self.adjusted_limit(state.limit_bytes).clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);

        self.controller.window_bytes.set(state.limit_bytes as i64);
        self.controller.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use tokio::time::sleep;

    use super::*;

    fn fill(controller: &AdmissionController, bytes: usize) -> Vec<AdmissionPermit<'_>> {
        std::iter::from_fn(|| controller.try_admit(bytes)).collect()
    }

    fn enqueue<'a>(
        controller: &'a AdmissionController,
        tenant: &str,
    ) -> BoxFuture<'a, Result<AdmissionPermit<'a>, Error>> {
        let tenant = Tenant::new(tenant).unwrap();
        let deadline = Instant::now() + Duration::from_secs(600);
        let mut admission = async move { controller.admit(&tenant, 0, false, deadline).await }.boxed();
        assert!((&mut admission).now_or_never().is_none());
        admission
    }

    #[test]
    fn window_follows_the_capacity_of_the_cluster() {
        let controller = AdmissionController::new(&Metrics::new());
        assert_eq!(fill(&controller, 64 << 20).len(), MIN_CONCURRENT_REQUESTS);

        for requests_per_s in [20, 2_000, 50] {
            for _ in 0..30 {
                let permits = fill(&controller, 0);
                let latency = Duration::from_secs(permits.len() as u64) / requests_per_s;
                for mut permit in permits {
                    permit.admitted -= latency;
                    permit.finish(Ok(())).unwrap();
                }
            }

            let admitted = fill(&controller, 0).len() as u32;
            assert!(
                (requests_per_s / 3..=requests_per_s).contains(&admitted),
                "{admitted} of {requests_per_s}"
            );
        }
    }

    #[tokio::test]
    async fn tenants_take_turns() {
        let controller = AdmissionController::new(&Metrics::new());
        let mut permits = fill(&controller, 0);
        let [first, mut second, other] = ["flood", "flood", "other"].map(|name| enqueue(&controller, name));

        permits.truncate(permits.len() - 2);
        assert!(controller.try_admit(0).is_none());
        permits.push(first.await.unwrap());
        assert!((&mut second).now_or_never().is_none());
        assert!(other.now_or_never().unwrap().is_ok());
    }

    #[tokio::test]
    async fn waiting_request_is_rejected_in_an_overload_but_not_in_a_failover() {
        let controller = AdmissionController::new(&Metrics::new());
        let _permits = fill(&controller, 0);
        let mut waiting = enqueue(&controller, "a");
        assert!(timeout(MAX_QUEUE_TIME + PROGRESS_INTERVAL, &mut waiting).await.is_err());

        let complete_others = async {
            for _ in 0..600 {
                controller.state.lock().completed_requests += 1;
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            result = waiting => assert!(matches!(result, Err(Error::Overloaded { .. }))),
            () = complete_others => panic!("the request is still waiting"),
        }
    }
}
