//! The bounded queue of one Alertmanager, and the loop that sends its alerts in order.
//!
//! Each Alertmanager has its own queue, so a slow one does not delay the others. Failed requests are not
//! retried.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use reqwest::Url;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tricord_model::Tenant;
use tricord_runtime::{LogLimiter, Shutdown};

use crate::http::AlertmanagerClient;
use crate::metrics::TargetMetrics;
use crate::notification::{Notification, encode_body};

/// Minimum interval between repeated warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// An idle queue sends an empty batch at this interval after a failure, to notice the recovery.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Limits of each send queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueOptions {
    /// Maximum number of queued alerts per Alertmanager. When the queue is full, the tenant with the most
    /// alerts loses its oldest.
    pub queue_capacity: usize,
    /// Maximum number of alerts per request.
    pub batch_size: usize,
    /// How long a closed queue keeps sending its remaining alerts.
    pub drain_timeout: Duration,
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self { queue_capacity: 10_000, batch_size: 256, drain_timeout: Duration::from_secs(10) }
    }
}

#[derive(Debug)]
pub(crate) struct SendQueue {
    pub(crate) url: Url,
    http: RwLock<AlertmanagerClient>,
    options: QueueOptions,
    metrics: TargetMetrics,
    queue: Mutex<QueueState>,
    /// Notified when alerts are added or the queue is closed.
    changed: Notify,
    closed: Shutdown,
    overflow_log_limiter: LogLimiter,
    failure_log_limiter: LogLimiter,
}

#[derive(Debug, Default)]
struct QueueState {
    pending: VecDeque<Arc<Notification>>,
    /// The number of alerts in the current request.
    in_flight: usize,
    is_closed: bool,
    is_failing: bool,
    /// This queue's share of the queue length gauge. If two Alertmanager sets contain the same URL, their
    /// queues share one gauge.
    reported_length: i64,
}

impl QueueState {
    /// Drops the alerts beyond `capacity` and returns their number. The tenants with the most alerts lose their
    /// oldest, because newer alerts carry the current state.
    fn drop_excess(&mut self, capacity: usize) -> usize {
        let excess = self.pending.len().saturating_sub(capacity);
        if excess == 0 {
            return 0;
        }

        let mut positions: BTreeMap<&Tenant, VecDeque<usize>> = BTreeMap::new();
        for (position, notification) in self.pending.iter().enumerate() {
            positions.entry(&notification.tenant).or_default().push_back(position);
        }

        let mut by_length: BinaryHeap<_> =
            positions.into_values().map(|queued| (queued.len(), queued)).collect();
        let mut is_kept = vec![true; self.pending.len()];
        for _ in 0..excess {
            if let Some((_, mut queued)) = by_length.pop()
                && let Some(oldest) = queued.pop_front()
            {
                is_kept[oldest] = false;
                by_length.push((queued.len(), queued));
            }
        }

        let mut is_kept = is_kept.into_iter();
        self.pending.retain(|_| is_kept.next().unwrap_or(true));
        excess
    }
}

fn to_u64(alerts: usize) -> u64 {
    u64::try_from(alerts).unwrap_or(u64::MAX)
}

impl SendQueue {
    pub(crate) fn new(
        url: Url,
        http: AlertmanagerClient,
        options: QueueOptions,
        metrics: TargetMetrics,
    ) -> Self {
        Self {
            url,
            http: RwLock::new(http),
            options,
            metrics,
            queue: Mutex::default(),
            changed: Notify::new(),
            closed: Shutdown::new(),
            overflow_log_limiter: LogLimiter::new(LOG_INTERVAL),
            failure_log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Replaces the HTTP client configuration for later requests. Queued alerts are kept.
    pub(crate) fn set_http(&self, http: &AlertmanagerClient) {
        *self.http.write() = http.clone();
    }

    /// Returns whether the last request failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.queue.lock().is_failing
    }

    /// Enqueues alerts, and drops some if the queue overflows.
    pub(crate) fn push(&self, notifications: &[Arc<Notification>]) {
        let mut queue = self.queue.lock();
        let dropped = if queue.is_closed {
            notifications.len()
        } else {
            queue.pending.extend(notifications.iter().cloned());
            queue.drop_excess(self.options.queue_capacity)
        };
        self.update_length_gauge(&mut queue);
        drop(queue);
        self.changed.notify_one();
        if dropped > 0 {
            self.metrics.dropped.inc_by(to_u64(dropped));
            if let Some(suppressed) = self.overflow_log_limiter.should_log() {
                tracing::warn!(
                    alertmanager = %self.url, alerts = dropped, suppressed,
                    "alert queue is full because the Alertmanager is not keeping up; dropping the \
                     oldest alerts"
                );
            }
        }
    }

    fn update_length_gauge(&self, queue: &mut QueueState) {
        let length = i64::try_from(queue.pending.len()).unwrap_or(i64::MAX);
        self.metrics.queue_length.inc_by(length - queue.reported_length);
        queue.reported_length = length;
    }

    /// Rejects further alerts and lets [`SendQueue::run`] finish.
    pub(crate) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.closed.trigger();
        self.changed.notify_one();
    }

    /// Sends alerts until the queue is closed and empty. Alerts that are still queued
    /// [`QueueOptions::drain_timeout`] after closing are dropped.
    pub(crate) async fn run(&self) {
        let drain_deadline = async {
            self.closed.cancelled().await;
            sleep(self.options.drain_timeout).await;
        };
        tokio::select! {
            () = self.send_all() => {}
            () = drain_deadline => {}
        }
        let mut queue = self.queue.lock();
        let lost = queue.pending.len() + queue.in_flight;
        queue.pending.clear();
        self.update_length_gauge(&mut queue);
        drop(queue);
        if lost > 0 {
            self.metrics.dropped.inc_by(to_u64(lost));
            tracing::warn!(alertmanager = %self.url, alerts = lost, "timed out draining the alert queue; dropping the remaining alerts");
        }
    }

    async fn send_all(&self) {
        while let Some(batch) = self.next_batch().await {
            let started = Instant::now();
            let result = self.send_batch(&batch).await;
            self.queue.lock().in_flight = 0;
            self.queue.lock().is_failing = result.is_err();
            let alerts = to_u64(batch.len());
            let Err(error) = result else {
                self.metrics.latency.observe(started.elapsed().as_secs_f64());
                self.metrics.sent.inc_by(alerts);
                continue;
            };
            // There is no retry, because the ruler resends alerts with their current state.
            self.metrics.errors.inc_by(alerts);
            self.metrics.dropped.inc_by(alerts);
            if let Some(suppressed) = self.failure_log_limiter.should_log() {
                tracing::warn!(alertmanager = %self.url, alerts, suppressed, error, "failed to send alerts");
            }
        }
    }

    /// Waits for alerts and dequeues the oldest batch. Returns `None` when the queue is closed and empty.
    async fn next_batch(&self) -> Option<Vec<Arc<Notification>>> {
        loop {
            {
                let mut queue = self.queue.lock();
                let size = queue.pending.len().min(self.options.batch_size);
                if size > 0 {
                    let batch = queue.pending.drain(..size).collect();
                    queue.in_flight = size;
                    self.update_length_gauge(&mut queue);
                    return Some(batch);
                }
                if queue.is_closed {
                    return None;
                }
            }

            if !self.is_failing() {
                self.changed.notified().await;
            } else if timeout(PROBE_INTERVAL, self.changed.notified()).await.is_err() {
                return Some(Vec::new());
            }
        }
    }

    async fn send_batch(&self, batch: &[Arc<Notification>]) -> Result<(), String> {
        let client = self.http.read().clone();
        let body = encode_body(batch.iter().map(Arc::as_ref))?;
        client.post(&self.url, body).await
    }
}
