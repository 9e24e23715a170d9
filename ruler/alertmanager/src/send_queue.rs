//! The bounded queue of one Alertmanager, and the loop that sends its alerts in order.
//!
//! Each Alertmanager has its own queue, so a slow one does not delay the others. Failed requests are not
//! retried.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use reqwest::Url;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tricord_runtime::{LogLimiter, Shutdown, blocking};

use crate::http::{Client, Http};
use crate::metrics::TargetMetrics;
use crate::notification::{Notification, body};

/// Minimum interval between repeated warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Limits of each send queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Maximum number of queued alerts per Alertmanager. When the queue is full, the oldest alerts are
    /// dropped.
    pub queue_capacity: usize,
    /// Maximum number of alerts per request.
    pub batch_size: usize,
    /// How long a closed queue keeps sending its remaining alerts.
    pub drain: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { queue_capacity: 10_000, batch_size: 256, drain: Duration::from_secs(10) }
    }
}

#[derive(Debug)]
pub(crate) struct SendQueue {
    pub(crate) url: Url,
    http: RwLock<Arc<Http>>,
    options: Options,
    metrics: TargetMetrics,
    queue: Mutex<QueueState>,
    /// Notified when alerts are added or the queue is closed.
    changed: Notify,
    closed: Shutdown,
    overflows: LogLimiter,
    failures: LogLimiter,
}

#[derive(Debug, Default)]
struct QueueState {
    waiting: VecDeque<Arc<Notification>>,
    /// The number of alerts in the current request.
    under_way: usize,
    is_closed: bool,
    /// This queue's share of the queue length gauge. Two entries that name the same Alertmanager share one
    /// gauge.
    shown: i64,
}

fn count(alerts: usize) -> u64 {
    u64::try_from(alerts).unwrap_or(u64::MAX)
}

impl SendQueue {
    pub(crate) fn new(url: Url, http: Arc<Http>, options: Options, metrics: TargetMetrics) -> Self {
        Self {
            url,
            http: RwLock::new(http),
            options,
            metrics,
            queue: Mutex::default(),
            changed: Notify::new(),
            closed: Shutdown::new(),
            overflows: LogLimiter::new(LOG_INTERVAL),
            failures: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Replaces the HTTP client configuration for later requests. Queued alerts are kept.
    pub(crate) fn set_http(&self, http: &Arc<Http>) {
        *self.http.write() = Arc::clone(http);
    }

    /// Enqueues alerts. On overflow the oldest alerts are dropped, because newer alerts carry the current
    /// state.
    pub(crate) fn push(&self, notices: &[Arc<Notification>]) {
        let capacity = self.options.queue_capacity;
        let fresh = &notices[notices.len().saturating_sub(capacity)..];
        let mut queue = self.queue.lock();
        let dropped = if queue.is_closed {
            notices.len()
        } else {
            let excess = (queue.waiting.len() + fresh.len()).saturating_sub(capacity);
            queue.waiting.drain(..excess);
            queue.waiting.extend(fresh.iter().cloned());
            notices.len() - fresh.len() + excess
        };
        self.show(&mut queue);
        drop(queue);
        self.changed.notify_one();
        if dropped > 0 {
            self.metrics.dropped.inc_by(count(dropped));
            if let Some(others) = self.overflows.should_log() {
                tracing::warn!(
                    alertmanager = %self.url, alerts = dropped, others,
                    "alerts come faster than an Alertmanager takes them: the oldest are dropped"
                );
            }
        }
    }

    fn show(&self, queue: &mut QueueState) {
        let waiting = i64::try_from(queue.waiting.len()).unwrap_or(i64::MAX);
        self.metrics.waiting.inc_by(waiting - queue.shown);
        queue.shown = waiting;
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
        let overdue = async {
            self.closed.cancelled().await;
            sleep(self.options.drain).await;
        };
        tokio::select! {
            () = self.send_all() => {}
            () = overdue => {}
        }
        let mut queue = self.queue.lock();
        let lost = queue.waiting.len() + queue.under_way;
        queue.waiting.clear();
        self.show(&mut queue);
        drop(queue);
        if lost > 0 {
            self.metrics.dropped.inc_by(count(lost));
            tracing::warn!(alertmanager = %self.url, alerts = lost, "alerts could not be sent before the end");
        }
    }

    async fn send_all(&self) {
        let mut client = None;
        while let Some(batch) = self.next().await {
            let began = Instant::now();
            let sent = self.send(&batch, &mut client).await;
            self.queue.lock().under_way = 0;
            let alerts = count(batch.len());
            let Err(error) = sent else {
                self.metrics.latency.observe(began.elapsed().as_secs_f64());
                self.metrics.sent.inc_by(alerts);
                continue;
            };
            // There is no retry, because the ruler resends alerts with their current state.
            self.metrics.errors.inc_by(alerts);
            self.metrics.dropped.inc_by(alerts);
            if let Some(others) = self.failures.should_log() {
                tracing::warn!(alertmanager = %self.url, alerts, others, error, "alerts cannot be sent");
            }
        }
    }

    /// Waits for alerts and dequeues the oldest batch. Returns `None` when the queue is closed and empty.
    async fn next(&self) -> Option<Vec<Arc<Notification>>> {
        loop {
            {
                let mut queue = self.queue.lock();
                let size = queue.waiting.len().min(self.options.batch_size);
                if size > 0 {
                    let batch = queue.waiting.drain(..size).collect();
                    queue.under_way = size;
                    self.show(&mut queue);
                    return Some(batch);
                }
                if queue.is_closed {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }

    async fn send(&self, batch: &[Arc<Notification>], client: &mut Option<Client>) -> Result<(), String> {
        let (known, http) = (client.take(), Arc::clone(&self.http.read()));
        // Password and certificate files may have changed since the last request.
        let current = blocking(move || Client::current(known, http)).await?;
        client.insert(current).post(&self.url, body(batch.iter().map(Arc::as_ref))?).await
    }
}
