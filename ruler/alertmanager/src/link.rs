//! The way to one Alertmanager: a queue, and the loop that empties it in order. A slow one holds up nobody else.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use reqwest::Url;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tricord_runtime::{Seldom, Shutdown, blocking};

use crate::http::{Client, Http};
use crate::meters::Meter;
use crate::notice::{Notice, body};
use crate::sender::Options;

/// How often the log tells of the same trouble.
const TELL_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) url: Url,
    http: RwLock<Arc<Http>>,
    options: Options,
    meter: Meter,
    queue: Mutex<Queue>,
    /// Something waits, or the queue is closed.
    changed: Notify,
    closed: Shutdown,
    overflows: Seldom,
    failures: Seldom,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Arc<Notice>>,
    /// How many are being sent.
    under_way: usize,
    is_closed: bool,
    /// What the gauge has of this queue. Others may count there too: two entries can name one Alertmanager.
    shown: i64,
}

fn count(alerts: usize) -> u64 {
    u64::try_from(alerts).unwrap_or(u64::MAX)
}

impl Link {
    pub(crate) fn new(url: Url, http: Arc<Http>, options: Options, meter: Meter) -> Self {
        Self {
            url,
            http: RwLock::new(http),
            options,
            meter,
            queue: Mutex::default(),
            changed: Notify::new(),
            closed: Shutdown::new(),
            overflows: Seldom::every(TELL_EVERY),
            failures: Seldom::every(TELL_EVERY),
        }
    }

    /// Makes further requests in another way. What waits stays.
    pub(crate) fn set_http(&self, http: &Arc<Http>) {
        *self.http.write() = Arc::clone(http);
    }

    /// Adds alerts. Where there are too many the oldest go: newer ones say how things are.
    pub(crate) fn push(&self, notices: &[Arc<Notice>]) {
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
            self.meter.dropped.inc_by(count(dropped));
            if let Some(others) = self.overflows.happened() {
                tracing::warn!(
                    alertmanager = %self.url, alerts = dropped, others,
                    "alerts come faster than an Alertmanager takes them: the oldest are dropped"
                );
            }
        }
    }

    fn show(&self, queue: &mut Queue) {
        let waiting = i64::try_from(queue.waiting.len()).unwrap_or(i64::MAX);
        self.meter.waiting.inc_by(waiting - queue.shown);
        queue.shown = waiting;
    }

    /// Takes no more alerts, and has [`Link::run`] end.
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
            self.meter.dropped.inc_by(count(lost));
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
                self.meter.latency.observe(began.elapsed().as_secs_f64());
                self.meter.sent.inc_by(alerts);
                continue;
            };
            // They come again by themselves, with what is true by then.
            self.meter.errors.inc_by(alerts);
            self.meter.dropped.inc_by(alerts);
            if let Some(others) = self.failures.happened() {
                tracing::warn!(alertmanager = %self.url, alerts, others, error, "alerts cannot be sent");
            }
        }
    }

    /// The oldest alerts, as soon as there are some; none when the queue is closed and empty.
    async fn next(&self) -> Option<Vec<Arc<Notice>>> {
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

    async fn send(&self, batch: &[Arc<Notice>], client: &mut Option<Client>) -> Result<(), String> {
        let (known, http) = (client.take(), Arc::clone(&self.http.read()));
        // Passwords and certificates may have changed in their files.
        let current = blocking(move || Client::current(known, http)).await?;
        client.insert(current).post(&self.url, body(batch.iter().map(Arc::as_ref))?).await
    }
}
