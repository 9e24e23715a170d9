//! Sends an alert while rule groups cannot be evaluated. It needs no data node, because a rule could not report this.
//!
//! All rulers send the same labels, so the alert is never resolved explicitly. It expires when the last of them stops
//! sending it.

use std::time::{Duration, Instant};

use tricord_alertmanager::Notification;
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use crate::Ruler;
use crate::alert_route::AlertRoute;

/// A group is stalled after twice the resend delay, but never sooner than this.
const MIN_STALL_MS: i64 = 10_000;
const LABELS: [(&str, &str); 2] = [("alertname", "TricordRulesStalled"), ("severity", "critical")];
const DESCRIPTION: &str = "Rules cannot read or write data, so their alerts neither start nor end. \
     Check the cluster status, and search the logs of the proxies for \"rule group evaluation failed\".";

/// The state of the alert in this process.
#[derive(Default)]
pub(crate) struct StallAlert {
    starts_at_ms: Option<i64>,
    last_sent: Option<Instant>,
}

impl StallAlert {
    /// Sends the alert if any group is stalled and the resend delay has elapsed.
    pub(crate) fn send_if_due(&mut self, ruler: &Ruler) {
        let settings = ruler.context.settings();
        let stall_ms = settings.resend_delay_ms.saturating_mul(2).max(MIN_STALL_MS);
        let timeout = Duration::from_millis(stall_ms.unsigned_abs());
        if !ruler.context.statuses.read().values().any(|cell| cell.is_stalled(timeout)) {
            *self = Self::default();
            return;
        }

        let resend_delay = Duration::from_millis(settings.resend_delay_ms.unsigned_abs());
        if self.last_sent.is_some_and(|sent| sent.elapsed() < resend_delay) {
            return;
        }
        self.last_sent = Some(Instant::now());

        let url = format!("{}/ui/status", settings.external_url.trim_end_matches('/'));
        let annotations = [
            ("summary", "Tricord cannot evaluate rules"),
            ("description", DESCRIPTION),
            ("investigate_url", url.as_str()),
        ];
        let now_ms = now_ms();
        let alert = Notification {
            tenant: Tenant::self_monitoring(),
            labels: LABELS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            annotations: annotations.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            starts_at_ms: *self.starts_at_ms.get_or_insert(now_ms),
            // This leaves the next holder of the groups time to detect the stall.
            ends_at_ms: now_ms.saturating_add(stall_ms.saturating_mul(2)),
            generator_url: url,
        };

        let route = AlertRoute::for_operator(&ruler.context, ruler.notifier.as_ref());
        route.send(vec![alert], &ruler.enricher);
    }
}
