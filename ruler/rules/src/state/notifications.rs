//! Selects the alerts that are due to be sent or resent to Alertmanager.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tricord_model::{Labels, moment};

use super::alerts::{Alert, AlertState};
use super::{GroupState, Health};

/// The annotation of an alert whose rule fails: the last round in which it was seen to hold.
const UNCHECKED: &str = "unchecked_since";

/// The bytes that Go's `url.QueryEscape` percent-encodes. It writes a space as `+`.
const QUERY_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// An alert as Alertmanagers take it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Notification {
    /// The labels.
    pub labels: Labels,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// When it began to fire, in milliseconds.
    pub starts_ms: i64,
    /// When it ended; for one that fires, when it ends by itself unless another notice comes.
    pub ends_ms: i64,
    /// A link to the expression.
    pub generator: String,
}

impl GroupState {
    /// The alerts to send now, after the round of that time is finished: those that began to fire or ended, and again what
    /// was not sent for the resend delay, resolved ones for 15 minutes. They count as sent, whatever becomes of them: the
    /// next time is the retry.
    ///
    /// Alerts of a rule that fails go on with an annotation that says since when, as they would end by themselves.
    /// Rounds that are made up for late need no call: only what holds after the last one is of interest.
    pub fn notices(&mut self, now_ms: i64) -> Vec<Notification> {
        let delay_ms = self.settings.resend_delay_ms;
        let ends_ms = now_ms.saturating_add(self.interval_ms().max(delay_ms).saturating_mul(4));
        let mut notices = Vec::new();
        for (rule, state) in self.group.rules.iter().zip(&mut self.rules) {
            let unchecked_ms = match state.health {
                Health::Failing(_) => state.last_good_round_ms,
                _ => None,
            };
            let mut generator = None;
            for (labels, alert) in &mut state.alerts {
                if !alert.is_to_be_sent(now_ms, delay_ms) {
                    continue;
                }
                alert.last_sent_ms = Some(now_ms);
                let make = || link(&self.settings.external_url, &rule.expression.to_string());
                let mut annotations = alert.annotations.clone();
                if let Some(since_ms) = unchecked_ms.filter(|_| alert.state == AlertState::Firing) {
                    annotations.insert(UNCHECKED.to_owned(), moment(since_ms));
                }
                notices.push(Notification {
                    labels: labels.clone(),
                    annotations,
                    starts_ms: alert.fired_ms.unwrap_or(alert.active_since_ms),
                    ends_ms: alert.resolved_ms.unwrap_or(ends_ms),
                    generator: generator.get_or_insert_with(make).clone(),
                });
            }
        }
        notices
    }
}

impl Alert {
    fn is_to_be_sent(&self, now_ms: i64, delay_ms: i64) -> bool {
        if self.state == AlertState::Pending {
            return false;
        }
        let Some(last_ms) = self.last_sent_ms else { return true };
        self.resolved_ms.is_some_and(|resolved_ms| resolved_ms > last_ms)
            || last_ms.saturating_add(delay_ms) < now_ms
    }
}

/// The page on which Prometheus shows an expression as a table.
fn link(external_url: &str, expression: &str) -> String {
    let expression = utf8_percent_encode(expression, QUERY_ESCAPES).to_string().replace(' ', "+");
    format!("{}/graph?g0.expr={expression}&g0.tab=1", external_url.trim_end_matches('/'))
}
