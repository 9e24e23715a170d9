//! The bounded queue of one Alertmanager, and the loop that sends its alerts in order.
//!
//! Each Alertmanager has its own queue, so a slow one does not delay the others. Failed requests are not retried.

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
    /// The most alerts that wait for each Alertmanager. Beyond it the oldest are dropped.
    pub queue_capacity: usize,
    /// The most alerts in one request.
    pub batch_size: usize,
    /// How long alerts that wait are still sent after the shutdown.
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
    /// Something waits, or the queue is closed.
    changed: Notify,
    closed: Shutdown,
    overflows: LogLimiter,
    failures: LogLimiter,
}

#[derive(Debug, Default)]
struct QueueState {
    waiting: VecDeque<Arc<Notification>>,
    /// How many are being sent.
    under_way: usize,
    is_closed: bool,
    /// What the gauge has of this queue. Others may count there too: two entries can name one Alertmanager.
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

    /// Makes further requests in another way. What waits stays.
    pub(crate) fn set_http(&self, http: &Arc<Http>) {
        *self.http.write() = Arc::clone(http);
    }

    /// Adds alerts. Where there are too many the oldest go: newer ones say how things are.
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

    /// Takes no more alerts, and has [`SendQueue::run`] end.
    pub(crate) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.closed.trigger();
        self.changed.notify_one();
    }

    /// Sends what comes, until the queue is closed and empty. What takes too long after that is dropped.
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
            // They come again by themselves, with what is true by then.
            self.metrics.errors.inc_by(alerts);
            self.metrics.dropped.inc_by(alerts);
            if let Some(others) = self.failures.should_log() {
                tracing::warn!(alertmanager = %self.url, alerts, others, error, "alerts cannot be sent");
            }
        }
    }

    /// The oldest alerts, as soon as there are some; none when the queue is closed and empty.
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
        // Passwords and certificates may have changed in their files.
        let current = blocking(move || Client::current(known, http)).await?;
        client.insert(current).post(&self.url, body(batch.iter().map(Arc::as_ref))?).await
    }
}
