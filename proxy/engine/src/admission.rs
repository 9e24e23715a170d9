//! Admission control: limits the number of running and waiting queries. Tenants are served round-robin, so a
//! tenant with many queries delays only its own.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tricord_runtime::GaugeGuard;

use crate::error::Error;
use crate::metrics::Metrics;

/// Limits the number of concurrent queries and queues the rest.
#[derive(Clone)]
pub struct AdmissionLimit(Arc<Inner>);

struct Inner {
    /// Maximum number of running queries. While other tenants exceed their fair share, a tenant may use its
    /// own share beyond this limit, up to a total of twice the limit.
    max_running: usize,
    max_waiting: usize,
    turns: Mutex<AdmissionQueue>,
    metrics: Metrics,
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
    waiting: VecDeque<Waiter>,
    at_once: usize,
}

/// A queued query, which receives its permit through the channel.
struct Waiter {
    go: oneshot::Sender<Permit>,
}

/// Allows one query to run. Dropping the permit admits the next query.
pub struct Permit {
    _running: GaugeGuard,
    turn: RunningSlot,
}

impl std::fmt::Debug for Permit {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Permit").field(&self.turn.tenant).finish()
    }
}

/// One slot in the global and per-tenant counts of running queries, released on drop.
struct RunningSlot {
    of: Arc<Inner>,
    tenant: String,
    /// Whether the drop skips dispatching, because the owner dispatches the next waiter itself.
    is_quiet: bool,
}

impl AdmissionQueue {
    /// Returns a tenant's fair share: `max` divided by the number of active tenants, and at least 1.
    fn part(&self, max: usize) -> usize {
        let others = self.tenants.values().filter(|of| of.running > 0 || !of.waiting.is_empty()).count();
        (max / others.max(1)).max(1)
    }

    /// Returns whether `tenant` may start another query.
    fn has_room(&self, tenant: &str, max: usize) -> bool {
        let Some(of) = self.tenants.get(tenant) else { return self.running < max * 2 };
        let is_free = self.running < max || (self.running < max * 2 && of.running < self.part(max));
        is_free && of.running < of.at_once
    }

    /// Dequeues the oldest query of the next tenant that may start a query, and counts it as running.
    fn next(&mut self, max: usize) -> Option<(String, Waiter)> {
        for _ in 0..self.order.len() {
            let tenant = self.order.pop_front()?;
            if !self.has_room(&tenant, max) {
                self.order.push_back(tenant);
                continue;
            }
            let Some(of) = self.tenants.get_mut(&tenant) else { continue };
            while let Some(waiter) = of.waiting.pop_front() {
                self.waiting -= 1;
                if waiter.go.is_closed() {
                    continue;
                }
                of.running += 1;
                self.running += 1;
                if !of.waiting.is_empty() {
                    self.order.push_back(tenant.clone());
                }
                return Some((tenant, waiter));
            }
            if of.running == 0 {
                self.tenants.remove(&tenant);
            }
        }
        None
    }
}

impl Inner {
    /// Sends permits to waiting queries until no more may start.
    fn dispatch_waiters(self: &Arc<Self>) {
        loop {
            let next = self.turns.lock().next(self.max_running);
            let Some((tenant, waiter)) = next else { return };
            if let Err(mut unwanted) = waiter.go.send(self.permit(tenant)) {
                // The waiter was just canceled. The next iteration gives the slot to another waiter.
                unwanted.turn.is_quiet = true;
            }
        }
    }

    fn permit(self: &Arc<Self>, tenant: String) -> Permit {
        let turn = RunningSlot { of: Arc::clone(self), tenant, is_quiet: false };
        Permit { _running: GaugeGuard::new(&self.metrics.running), turn }
    }
}

impl Drop for RunningSlot {
    fn drop(&mut self) {
        let mut turns = self.of.turns.lock();
        turns.running -= 1;
        if let Some(of) = turns.tenants.get_mut(&self.tenant) {
            of.running -= 1;
            if of.running == 0 && of.waiting.is_empty() {
                turns.tenants.remove(&self.tenant);
            }
        }
        drop(turns);
        if !self.is_quiet {
            self.of.dispatch_waiters();
        }
    }
}

impl AdmissionLimit {
    /// Creates a limit of `running` concurrent queries with a queue of `waiting` more.
    #[must_use]
    pub fn new(running: usize, waiting: usize, metrics: Metrics) -> Self {
        let turns = Mutex::default();
        Self(Arc::new(Inner { max_running: running.max(1), max_waiting: waiting, turns, metrics }))
    }

    /// Waits for a permit. `max_concurrent` is the maximum number of concurrent queries of `tenant`.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if the queue is full, or [`Error::Timeout`] at the deadline.
    pub async fn enter(&self, tenant: &str, at_once: usize, deadline: Instant) -> Result<Permit, Error> {
        let Some(mut waiting) = self.queue(tenant, at_once)? else {
            return Ok(self.0.permit(tenant.to_owned()));
        };
        // A slot may be free by now.
        self.0.dispatch_waiters();
        let _queued = GaugeGuard::new(&self.0.metrics.queued);
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, &mut waiting).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(Error::Canceled("the proxy is shutting down".to_owned())),
            Err(_) => Err(Error::Timeout("query timed out in query queue".to_owned())),
        }
    }

    /// Takes a running slot and returns `None`, or queues the query and returns the receiver of its permit.
    fn queue(&self, tenant: &str, at_once: usize) -> Result<Option<oneshot::Receiver<Permit>>, Error> {
        let Inner { max_running, max_waiting, turns, metrics } = &*self.0;
        let mut turns = turns.lock();
        turns.tenants.entry(tenant.to_owned()).or_default().at_once = at_once.max(1);
        let nobody_waits = turns.tenants.get(tenant).is_none_or(|of| of.waiting.is_empty());
        if nobody_waits && turns.has_room(tenant, *max_running) {
            turns.running += 1;
            turns.tenants.entry(tenant.to_owned()).or_default().running += 1;
            return Ok(None);
        }
        turns.forget_those_who_left();
        turns.tenants.entry(tenant.to_owned()).or_default().at_once = at_once.max(1);
        // If one tenant fills the queue, other tenants can still use their fair share of it.
        let part = turns.part(*max_waiting);
        let own = turns.tenants.get(tenant).map_or(0, |of| of.waiting.len());
        if turns.waiting >= *max_waiting
            && (own >= part || *max_waiting == 0 || turns.waiting >= max_waiting * 2)
        {
            metrics.refused.inc();
            turns.tenants.retain(|_, of| of.running > 0 || !of.waiting.is_empty());
            let message = format!(
                "{} queries wait already: come back later, or raise the proxy's max_concurrent_queries or \
                 max_queued_queries",
                turns.waiting
            );
            return Err(Error::Overloaded { message, retry_after: Duration::from_secs(1) });
        }
        let (go, waiting) = oneshot::channel();
        turns.waiting += 1;
        let of = turns.tenants.entry(tenant.to_owned()).or_default();
        of.waiting.push_back(Waiter { go });
        if of.waiting.len() == 1 {
            turns.order.push_back(tenant.to_owned());
        }
        Ok(Some(waiting))
    }
}

impl AdmissionQueue {
    /// Removes canceled queries from the queue.
    fn forget_those_who_left(&mut self) {
        let Self { tenants, waiting, order, .. } = self;
        let mut left = 0;
        for of in tenants.values_mut() {
            let before = of.waiting.len();
            of.waiting.retain(|waiter| !waiter.go.is_closed());
            left += before - of.waiting.len();
        }
        if left > 0 {
            *waiting -= left;
            order.retain(|tenant| tenants.get(tenant).is_some_and(|of| !of.waiting.is_empty()));
            tenants.retain(|_, of| of.running > 0 || !of.waiting.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_a_while() -> Instant {
        Instant::now() + Duration::from_secs(30)
    }

    #[tokio::test]
    async fn one_runs_one_waits_and_the_next_is_refused() {
        let metrics = Metrics::new(&tricord_runtime::Metrics::new());
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let enter = async |deadline| admission.enter("a", 9, deadline).await;
        let first = enter(in_a_while()).await.unwrap();
        let second = tokio::spawn({
            let admission = admission.clone();
            async move { admission.enter("a", 9, in_a_while()).await.map(|_| ()) }
        });
        while metrics.queued.get() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(matches!(enter(in_a_while()).await, Err(Error::Overloaded { .. })));
        drop(first);
        assert!(second.await.unwrap().is_ok());
        assert_eq!((metrics.queued.get(), metrics.running.get()), (0, 0));
        let _held = enter(in_a_while()).await.unwrap();
        assert!(matches!(enter(Instant::now()).await, Err(Error::Timeout(_))));
        // A query that has timed out no longer occupies the queue.
        let waiting = admission.queue("a", 9).unwrap();
        assert!(waiting.is_some() && admission.queue("a", 9).is_err());
    }

    #[tokio::test]
    async fn who_asks_much_waits_for_his_own() {
        let metrics = Metrics::new(&tricord_runtime::Metrics::new());
        let admission = AdmissionLimit::new(4, 4, metrics);
        let mut greedy: Vec<Permit> = Vec::new();
        for _ in 0..4 {
            greedy.push(admission.enter("greedy", 9, in_a_while()).await.unwrap());
        }
        let mut waiting: Vec<_> = (0..4).map(|_| admission.queue("greedy", 9).unwrap().unwrap()).collect();
        assert!(admission.queue("greedy", 9).is_err());
        // A second tenant gets its half of the slots immediately, and can queue further queries.
        let half = [admission.queue("other", 9), admission.queue("other", 9)];
        assert!(half.iter().all(|place| matches!(place, Ok(None))));
        let own = [0, 1].map(|_| admission.0.permit("other".to_owned()));
        let mut third = admission.queue("other", 9).unwrap().unwrap();
        // Slots that the busy tenant releases are not reassigned until the total drops below the limit.
        drop(greedy.drain(..2));
        assert!(third.try_recv().is_err() && waiting[0].try_recv().is_err());
        drop(greedy.pop());
        let now = third.try_recv().is_ok() || waiting[0].try_recv().is_ok();
        assert!(now, "one of both has its turn");
        drop(own);
        drop(greedy);
        assert!(waiting.iter_mut().skip(1).any(|place| place.try_recv().is_ok()));
    }

    #[tokio::test]
    async fn who_has_given_up_keeps_nobody_from_his_turn() {
        let admission = AdmissionLimit::new(1, 10_000, Metrics::new(&tricord_runtime::Metrics::new()));
        let running =
            [admission.enter("a", 9, in_a_while()).await, admission.enter("b", 9, in_a_while()).await];
        assert!(running.iter().all(Result::is_ok));
        drop(admission.queue("c", 9).unwrap().unwrap());
        let mut place = admission.queue("c", 9).unwrap().unwrap();
        // Thousands of queries are queued and then canceled before they are admitted.
        drop((0..5_000).map(|_| admission.queue("d", 9).unwrap().unwrap()).collect::<Vec<_>>());
        drop(running);
        assert!(place.try_recv().is_ok());
        assert!(
            admission.0.turns.lock().waiting == 0 && admission.enter("d", 9, Instant::now()).await.is_ok()
        );
    }

    #[tokio::test]
    async fn a_tenant_has_no_more_turns_than_it_may() {
        let admission = AdmissionLimit::new(4, 4, Metrics::new(&tricord_runtime::Metrics::new()));
        let first = admission.enter("a", 1, in_a_while()).await.unwrap();
        assert!(matches!(admission.enter("a", 1, Instant::now()).await, Err(Error::Timeout(_))));
        assert!(admission.enter("b", 1, in_a_while()).await.is_ok());
        drop(first);
        assert!(admission.enter("a", 1, in_a_while()).await.is_ok());
    }
}
