//! Indexes the receiver's requests by alert, so that hundreds of plans can wait for them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::watch;

use crate::notifications::TIMEOUT;
use crate::webhook_receiver::WebhookReceiver;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Tricord's own alert, which a long fault may cause.
const STALL_ALERT: &str = "TricordRulesStalled";

/// The labels of a notification's group, which has one alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AlertKey {
    pub(super) alertname: String,
    pub(super) seed: String,
}

#[derive(Clone, Debug)]
pub(super) struct Notification {
    pub(super) is_firing: bool,
    pub(super) received_ms: i64,
    pub(super) idempotency_key: String,
}

/// The notifications of each alert, in the order of their arrival.
#[derive(Default)]
pub(super) struct Inbox(watch::Sender<BTreeMap<AlertKey, Vec<Notification>>>);

impl Inbox {
    /// Adds the receiver's requests as they arrive. Never returns.
    pub(super) async fn collect(&self, receiver: &WebhookReceiver) {
        let mut collected = 0;
        loop {
            let requests = receiver.requests();
            for request in &requests[collected..] {
                let key = AlertKey {
                    alertname: request.text("/groupLabels/alertname").to_owned(),
                    seed: request.text("/groupLabels/seed").to_owned(),
                };
                if key.alertname != STALL_ALERT {
                    let notification = Notification {
                        is_firing: request.text("/status") == "firing",
                        received_ms: request.received_at.as_millisecond(),
                        idempotency_key: request.header("Idempotency-Key").to_owned(),
                    };
                    self.0.send_modify(|alerts| alerts.entry(key).or_default().push(notification));
                }
            }

            collected = requests.len();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn all(&self) -> BTreeMap<AlertKey, Vec<Notification>> {
        self.0.borrow().clone()
    }

    pub(super) fn get(&self, key: &AlertKey) -> Vec<Notification> {
        self.0.borrow().get(key).cloned().unwrap_or_default()
    }

    /// Waits for a firing notification that arrives at or after `since_ms`.
    pub(super) async fn wait_for_firing(&self, key: &AlertKey, since_ms: i64) -> Result<()> {
        let is_awaited = |item: &Notification| item.is_firing && item.received_ms >= since_ms;
        let mut changes = self.0.subscribe();
        let arrival =
            changes.wait_for(|alerts| alerts.get(key).is_some_and(|items| items.iter().any(is_awaited)));

        drop(tokio::time::timeout(2 * TIMEOUT, arrival).await.context("no firing notification")??);
        Ok(())
    }
}
