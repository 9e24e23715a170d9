//! Holds the alerts of this process's rules until they are committed, so that rules never wait for Raft.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tricord_alert_routing::Fingerprint;
use tricord_runtime::{LogLimiter, Shutdown, now_ms};

use super::TenantHandle;
use crate::operations::alerts::{IncomingAlert, MAX_ALERTS, reserved_alerts};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The latest version of an alert.
struct QueuedAlert {
    alert: IncomingAlert,
    is_firing: bool,
    /// Whether this version or one that it replaced is firing.
    has_fired: bool,
}

impl QueuedAlert {
    /// Returns the versions to commit. Only an alert that is received as firing is announced.
    fn versions(&self) -> impl Iterator<Item = IncomingAlert> {
        let has_replaced_firing = self.has_fired && !self.is_firing;
        let firing = has_replaced_firing.then(|| IncomingAlert { ends_at_ms: None, ..self.alert.clone() });
        firing.into_iter().chain([self.alert.clone()])
    }
}

/// The alerts that are not committed yet.
#[derive(Default)]
pub(crate) struct AlertQueue {
    alerts: Mutex<BTreeMap<Fingerprint, QueuedAlert>>,
    added: Notify,
}

impl AlertQueue {
    /// Adds alerts, and returns how many were rejected because the queue is full.
    pub(crate) fn push(&self, alerts: Vec<IncomingAlert>) -> u64 {
        let (mut queued, mut rejected, now_ms) = (self.alerts.lock(), 0, now_ms());
        for mut alert in alerts {
            let fingerprint = Fingerprint::from_labels(&alert.labels);
            if queued.len() < MAX_ALERTS + reserved_alerts(&alert.labels) || queued.contains_key(&fingerprint)
            {
                let is_firing = alert.ends_at_ms.is_none_or(|ends_ms| ends_ms > now_ms);
                alert.lifetime_ms = alert.ends_at_ms.filter(|_| is_firing).map(|ends_ms| ends_ms - now_ms);
                let has_fired = is_firing || queued.get(&fingerprint).is_some_and(|older| older.has_fired);
                queued.insert(fingerprint, QueuedAlert { alert, is_firing, has_fired });
            } else {
                rejected += 1;
            }
        }
        self.added.notify_one();
        rejected
    }

    /// Commits the queued alerts until shutdown, and then tries once more.
    pub(crate) async fn run(&self, handle: &TenantHandle, shutdown: &Shutdown) {
        let log_limiter = LogLimiter::new(LOG_INTERVAL);
        while !shutdown.is_triggered() {
            tokio::select! {
                () = self.added.notified() => {}
                () = shutdown.cancelled() => {}
            }
            if !self.commit(handle, &log_limiter).await {
                let _ = tokio::time::timeout(RETRY_DELAY, shutdown.cancelled()).await;
                self.added.notify_one();
            }
        }
        self.commit(handle, &log_limiter).await;
    }

    /// Returns false if the alerts are still queued.
    async fn commit(&self, handle: &TenantHandle, log_limiter: &LogLimiter) -> bool {
        let (mut taken, now_ms) = (std::mem::take(&mut *self.alerts.lock()), now_ms());
        // A firing alert that expired in the queue is out of date, and another process may have resolved it.
        taken.retain(|_, queued| {
            !queued.is_firing || queued.alert.ends_at_ms.is_none_or(|ends_ms| ends_ms > now_ms)
        });
        handle.metrics.queued_alerts.set(taken.len() as i64);
        let alerts: Arc<[IncomingAlert]> = taken.values().flat_map(QueuedAlert::versions).collect();
        let Ok(outcome) = handle.put_alerts(alerts).await else {
            let mut queued = self.alerts.lock();
            for (fingerprint, alert) in taken {
                if let Some(newer) = queued.get_mut(&fingerprint) {
                    newer.has_fired |= alert.has_fired;
                } else if queued.len() < MAX_ALERTS {
                    queued.insert(fingerprint, alert);
                }
            }
            return false;
        };
        handle.metrics.queued_alerts.set(0);
        if let Some(error) = outcome.first_error.filter(|_| log_limiter.should_log().is_some()) {
            tracing::warn!(tenant = handle.tenant.as_str(), count = outcome.rejected, %error, "alerts were rejected");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alert_that_ends_in_the_queue_is_committed_as_firing_first() {
        let queue = AlertQueue::default();
        let push = |ends_ms: i64| -> Vec<Option<i64>> {
            queue.push(vec![IncomingAlert { ends_at_ms: Some(ends_ms), ..IncomingAlert::default() }]);
            let queued = queue.alerts.lock();
            queued.values().flat_map(QueuedAlert::versions).map(|alert| alert.ends_at_ms).collect()
        };

        assert_eq!(push(1), [Some(1)]);
        assert_eq!(push(i64::MAX), [Some(i64::MAX)]);
        assert_eq!(push(2), [None, Some(2)]);
    }

    #[test]
    fn only_a_firing_alert_has_a_lifetime() {
        let queue = AlertQueue::default();
        for (ends_ms, is_firing) in [(i64::MAX, true), (1, false)] {
            queue.push(vec![IncomingAlert { ends_at_ms: Some(ends_ms), ..IncomingAlert::default() }]);
            let queued = queue.alerts.lock();
            let mut versions = queued.values().flat_map(QueuedAlert::versions);
            assert!(versions.all(|alert| alert.lifetime_ms.is_some() == is_firing));
        }
    }
}
