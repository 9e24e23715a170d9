//! Sends the deliveries of a tenant's outbox while this process holds the lease.
//!
//! Each destination has its own queue, so that a failing one does not delay the others. A delivery leaves the
//! outbox only after its result is committed. If the process dies before that, the next holder sends it again
//! with the same idempotency key.

mod hook;
mod notification;
mod paging_service;
mod request;
mod test_notification;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};
use tricord_receivers::DeliveryError;
use tricord_runtime::{Backoff, LogLimiter, Shutdown, now_ms};

use crate::config::TenantConfig;
use crate::operations::Transaction;
use crate::operations::outbox::{AttemptResult, record_attempt};
use crate::state::{Delivery, DeliveryFailure, Destination, TenantState};
use crate::tenant::{NotifierRole, TenantHandle};
use request::{OutgoingRequest, RequestOutcome};
pub(crate) use test_notification::send_test;

/// Maximum number of concurrent requests per destination.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// Maximum number of deliveries that are considered for one digest.
const MAX_DIGEST_DELIVERIES: usize = 100;
/// An older delivery is sent without looking up its incident context if others are waiting for their turn.
const MAX_LOOKUP_AGE_MS: i64 = 2_000;
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The longest sleep, which bounds the delay after a reload or a renewed lease.
const MAX_SLEEP: Duration = Duration::from_millis(500);
const COMMIT_RETRY_DELAY: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

enum TaskOutcome {
    /// A request has finished. `taken` has the deliveries that were reserved for it.
    Sent { taken: Vec<Arc<Delivery>>, outcome: Option<RequestOutcome> },
    /// A result has been committed. It has the delivery's key if the delivery is finished.
    Recorded(Option<String>),
}

#[derive(Default)]
struct DestinationQueue {
    /// The deliveries that can be sent now.
    ready: VecDeque<Arc<Delivery>>,
    requests_in_flight: usize,
    /// Set by a rate limit or by `Retry-After`.
    blocked_until: Option<Instant>,
}

/// The dispatcher of one tenant.
pub(crate) struct Dispatcher {
    handle: Arc<TenantHandle>,
    /// The state and the configuration of the last scan.
    state: TenantState,
    config: Arc<TenantConfig>,
    queues: HashMap<Destination, DestinationQueue>,
    /// The keys of the deliveries that are being sent, or whose result is being committed.
    busy: HashSet<String>,
    /// The time of the next attempt of each failed delivery, by key.
    retries: HashMap<String, (Instant, Backoff)>,
    tasks: FuturesUnordered<BoxFuture<'static, TaskOutcome>>,
    log_limiter: LogLimiter,
}

impl Dispatcher {
    pub(crate) fn new(handle: Arc<TenantHandle>) -> Self {
        Self {
            config: handle.config(),
            handle,
            state: TenantState::default(),
            queues: HashMap::new(),
            busy: HashSet::new(),
            retries: HashMap::new(),
            tasks: FuturesUnordered::new(),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Sends until shutdown, and then waits until the requests in flight have been recorded.
    pub(crate) async fn run(mut self, shutdown: &Shutdown) {
        let (mut view, mut next_scan) = (self.handle.subscribe(), Instant::now());
        loop {
            tokio::select! {
                Some(outcome) = self.tasks.next() => next_scan = next_scan.min(self.finish(outcome).unwrap_or(next_scan)),
                _ = view.changed() => next_scan = Instant::now(),
                () = sleep_until(next_scan) => {}
                () = shutdown.cancelled() => break,
            }
            while let Some(Some(outcome)) = futures::FutureExt::now_or_never(self.tasks.next()) {
                next_scan = next_scan.min(self.finish(outcome).unwrap_or(next_scan));
            }
            if next_scan <= Instant::now() {
                let (state, role) = view.borrow_and_update().clone();
                // A standby's copy can be arbitrarily old.
                self.state = if role == NotifierRole::Standby { TenantState::default() } else { state };
                next_scan = self.scan_outbox();
            }
            next_scan = next_scan.min(self.start_requests().unwrap_or(next_scan));
        }
        while let Some(outcome) = self.tasks.next().await {
            self.finish(outcome);
        }
    }

    /// Refills the queues with the oldest delivery of each group, and returns the time of the next scan.
    fn scan_outbox(&mut self) -> Instant {
        let now = Instant::now();
        let (mut next_scan, mut groups, mut retries) = (now + MAX_SLEEP, HashSet::new(), HashMap::new());
        let previous_config = std::mem::replace(&mut self.config, self.handle.config());
        // A reload may have corrected an address, so everything is tried again at once.
        if !Arc::ptr_eq(&previous_config, &self.config) {
            self.retries.clear();
            self.queues.values_mut().for_each(|queue| queue.blocked_until = None);
        }
        self.queues.retain(|_, queue| {
            queue.ready.clear();
            queue.requests_in_flight > 0 || queue.blocked_until.is_some_and(|until| until > now)
        });
        for delivery in self.state.deliveries.values() {
            let retry = self.retries.remove_entry(&delivery.key);
            let retry_at = retry.as_ref().map(|(_, (retry_at, _))| *retry_at);
            retries.extend(retry);
            // The scheduler redirects a delivery whose integration has changed.
            let has_destination = matches!(delivery.destination, Destination::Hook(_))
                || delivery.integration(&self.config).is_some();
            if !groups.insert(delivery.ordering_key())
                || self.busy.contains(&delivery.key)
                || !has_destination
            {
                continue;
            }
            match retry_at {
                Some(retry_at) if retry_at > now => next_scan = next_scan.min(retry_at),
                _ => self
                    .queues
                    .entry(delivery.destination.clone())
                    .or_default()
                    .ready
                    .push_back(Arc::clone(delivery)),
            }
        }
        // First attempts go before retries, and pages before other notifications.
        for queue in self.queues.values_mut() {
            queue
                .ready
                .make_contiguous()
                .sort_by_key(|delivery| (delivery.failure.is_some(), delivery.page.is_none()));
        }
        self.retries = retries;
        next_scan
    }

    /// Starts as many requests as the destinations allow. Returns when the first blocked one is available.
    fn start_requests(&mut self) -> Option<Instant> {
        let now = Instant::now();
        for queue in self.queues.values_mut() {
            let integration =
                queue.ready.front().and_then(|delivery| delivery.integration(&self.config)).cloned();
            let is_rate_limited =
                integration.as_ref().is_some_and(|integration| integration.is_rate_limited());
            while !queue.ready.is_empty()
                && queue.requests_in_flight < if is_rate_limited { 1 } else { MAX_CONCURRENT_REQUESTS }
                && queue.blocked_until.is_none_or(|until| until <= now)
                && self.handle.may_send()
            {
                let count = match integration
                    .as_ref()
                    .map(|integration| (integration.try_acquire(), integration.supports_digest()))
                {
                    Some((Err(wait), _)) => {
                        queue.blocked_until = Some(now + wait);
                        break;
                    }
                    // The backlog would use up the rate limit, and delay the next urgent notification.
                    Some((Ok(remaining), true)) if queue.ready.len() - 1 > remaining => {
                        queue.ready.len().min(MAX_DIGEST_DELIVERIES)
                    }
                    _ => 1,
                };
                let taken: Vec<Arc<Delivery>> = queue.ready.drain(..count).collect();
                self.busy.extend(taken.iter().map(|delivery| delivery.key.clone()));
                queue.requests_in_flight += 1;
                let is_recent = now_ms() - taken[0].created_ms < MAX_LOOKUP_AGE_MS;
                let request = OutgoingRequest {
                    handle: Arc::clone(&self.handle),
                    state: self.state.clone(),
                    integration: integration.clone(),
                    deliveries: taken.clone(),
                    looks_up_context: is_recent || queue.ready.is_empty(),
                };
                let task = tokio::spawn(request.send());
                self.tasks
                    .push(Box::pin(async move { TaskOutcome::Sent { taken, outcome: task.await.ok() } }));
            }
        }
        let waiting = self.queues.values().filter(|queue| !queue.ready.is_empty());
        waiting.filter_map(|queue| queue.blocked_until).filter(|until| *until > now).min()
    }

    /// Handles a finished task. Returns the time by which the outbox must be scanned because of it.
    fn finish(&mut self, outcome: TaskOutcome) -> Option<Instant> {
        let now = Instant::now();
        let (taken, outcome) = match outcome {
            TaskOutcome::Recorded(key) => return self.busy.remove(&key?).then_some(now),
            TaskOutcome::Sent { taken, outcome } => (taken, outcome),
        };
        let queue = self.queues.entry(taken.first()?.destination.clone()).or_default();
        queue.requests_in_flight = queue.requests_in_flight.saturating_sub(1);
        let RequestOutcome { deliveries, result } = outcome.unwrap_or_else(|| RequestOutcome {
            deliveries: taken.clone(),
            result: Err(DeliveryError {
                message: "internal error".to_owned(),
                is_retryable: false,
                retry_after: None,
            }),
        });
        if let Some(delay) = result.as_ref().err().and_then(|error| error.retry_after) {
            queue.blocked_until = Some(now + delay);
        }
        for delivery in &taken {
            self.busy.remove(&delivery.key);
        }
        let mut next_scan = (deliveries.len() < taken.len()).then_some(now);
        for delivery in deliveries {
            match &result {
                Ok(result) => self.record(&delivery, result.clone()),
                Err(error) => {
                    next_scan = next_scan.into_iter().chain([self.schedule_retry(&delivery, error)]).min()
                }
            }
        }
        next_scan
    }

    /// Returns the time of the next attempt.
    fn schedule_retry(&mut self, delivery: &Delivery, error: &DeliveryError) -> Instant {
        let new_retry = || (Instant::now(), Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF));
        let (retry_at, backoff) = self.retries.entry(delivery.key.clone()).or_insert_with(new_retry);
        // A rejected request is also retried, because the cause may be a wrong address or an expired token.
        *retry_at = Instant::now() + backoff.next_delay();
        let retry_at = *retry_at;
        if self.log_limiter.should_log().is_some() {
            tracing::warn!(tenant = self.handle.tenant.as_str(), destination = %delivery.destination, %error, "cannot send a notification; will retry");
        }
        if delivery.failure.as_ref().is_none_or(|failure| failure.is_retryable != error.is_retryable) {
            let failure =
                DeliveryFailure { message: error.message.clone(), is_retryable: error.is_retryable };
            self.record(delivery, AttemptResult::Failed(failure));
        }
        retry_at
    }

    /// Commits a result in the background. A finished delivery is not sent again meanwhile.
    fn record(&mut self, delivery: &Delivery, result: AttemptResult) {
        let (handle, id) = (Arc::clone(&self.handle), delivery.id());
        let finished_key = (!matches!(result, AttemptResult::Failed(_))).then(|| delivery.key.clone());
        self.busy.extend(finished_key.clone());
        let operation = move |transaction: &mut Transaction| {
            record_attempt(transaction, &id, result.clone());
            Ok(())
        };
        self.tasks.push(Box::pin(async move {
            loop {
                match handle.apply(operation.clone()).await {
                    Ok(((), true)) => break,
                    _ if finished_key.is_none() => break,
                    Ok(_) => {
                        drop(handle.subscribe().wait_for(|(_, role)| *role != NotifierRole::Detached).await)
                    }
                    Err(_) => sleep(COMMIT_RETRY_DELAY).await,
                }
            }
            TaskOutcome::Recorded(finished_key)
        }));
    }
}
