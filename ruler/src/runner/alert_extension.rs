//! Keeps a group's firing alerts from expiring while the runner cannot resend them, as when it cannot recover its state,
//! waits for a query or catches up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tricord_runtime::now_ms;

use super::GroupRunner;
use crate::alert_route::AlertRoute;
use crate::group_status::SentAlerts;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MIN_LIFETIME_MS: i64 = 20_000;

impl GroupRunner {
    /// Returns a future that runs beside the evaluations, and never finishes.
    pub(super) fn extend_alerts(&self) -> impl Future<Output = ()> + use<> {
        let evaluator = self.evaluator.clone();
        let enricher = Arc::clone(&self.enricher);
        let notifier = self.notifier.clone();
        let definition = self.definition.clone();
        let status_cell = Arc::clone(&self.status_cell);

        async move {
            let delay_ms = evaluator.context.settings().resend_delay_ms;
            let interval = Duration::from_millis(delay_ms.unsigned_abs() / 2).max(MIN_POLL_INTERVAL);
            let lifetime_ms = delay_ms.saturating_mul(4).max(MIN_LIFETIME_MS);
            loop {
                tokio::time::sleep(interval).await;
                // Another ruler may have resolved the alerts.
                if !evaluator.may_evaluate() {
                    *status_cell.sent_alerts.lock() = SentAlerts::default();
                }

                let group = definition.borrow().clone();
                let Some(group) = group.filter(|_| status_cell.is_send_overdue(interval)) else { continue };

                let names: BTreeSet<String> = group
                    .rules
                    .iter()
                    .filter(|rule| rule.alerting().is_some() && !rule.is_watchdog())
                    .map(|rule| rule.name.clone())
                    .collect();
                let last_sent = status_cell.sent_alerts.lock().renew(&names, now_ms(), lifetime_ms);
                let route = AlertRoute::for_group(&evaluator.context, notifier.as_ref(), &evaluator.key);
                route.extend_alerts(last_sent, names, lifetime_ms, &enricher).await;
            }
        }
    }
}
