//! Selects the alerts that are due to be sent or resent to Alertmanager.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tricord_model::{Labels, format_timestamp};

use super::alerts::{Alert, AlertState};
use super::{GroupState, RuleHealth};
use crate::expression::{QueryLanguage, RuleExpression};

/// Added to the firing alerts of a failing rule. Its value is the time of the last successful evaluation.
const UNCHECKED_SINCE_ANNOTATION: &str = "unchecked_since";

/// The bytes that Go's `url.QueryEscape` percent-encodes. It writes a space as `+`.
const QUERY_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// A firing or resolved alert that is due to be sent to Alertmanager.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AlertNotification {
    /// The labels that identify the alert.
    pub labels: Labels,
    /// The expanded annotations.
    pub annotations: BTreeMap<String, String>,
    /// When the alert started firing, in milliseconds.
    pub starts_at_ms: i64,
    /// When the alert was resolved. For a firing alert, when Alertmanager expires it unless it is resent.
    pub ends_at_ms: i64,
    /// A link to the rule's expression.
    pub generator_url: String,
}

impl GroupState {
    /// Returns the alerts that are due after the evaluation at `now_ms`: newly firing alerts, newly resolved
    /// alerts, and alerts whose resend delay has elapsed. Resolved alerts are resent for 15 minutes. All
    /// returned alerts are marked as sent even if delivery fails, because the next resend acts as the retry.
    ///
    /// The alerts of a failing rule are still resent, with the `unchecked_since` annotation, because
    /// Alertmanager would otherwise expire them. When catching up, call this only after the last evaluation.
    pub fn take_due_notifications(&mut self, now_ms: i64) -> Vec<AlertNotification> {
        let delay_ms = self.settings.resend_delay_ms;
        let expires_at_ms = now_ms.saturating_add(self.interval_ms().max(delay_ms).saturating_mul(4));

        // A slow catch-up can still be evaluating an outage after its grace period has ended.
        let evaluated_ms = self.rules.iter().filter_map(|rule| rule.last_eval_ms).max();
        let outage = evaluated_ms.and_then(|eval_ms| self.outage_at(eval_ms));

        let mut notifications = Vec::new();
        for (rule, state) in self.group.rules.iter().zip(&mut self.rules) {
            let unchecked_since_ms = match state.health {
                RuleHealth::Failing(_) => state.last_success_ms,
                _ => None,
            };
            let mut generator_url = None;
            for (labels, alert) in &mut state.alerts {
                let is_unconfirmed = outage.is_some_and(|outage| outage.should_delay(alert));
                if is_unconfirmed || !alert.should_send(now_ms, delay_ms) {
                    continue;
                }
                alert.last_sent_ms = Some(now_ms);
                let build_url = || graph_url(&self.settings.external_url, &rule.expression);
                let mut annotations = alert.annotations.clone();
                if let Some(since_ms) = unchecked_since_ms.filter(|_| alert.state == AlertState::Firing) {
                    annotations.insert(UNCHECKED_SINCE_ANNOTATION.to_owned(), format_timestamp(since_ms));
                }
                notifications.push(AlertNotification {
                    labels: labels.clone(),
                    annotations,
                    starts_at_ms: alert.fired_ms.unwrap_or(alert.active_since_ms),
                    ends_at_ms: alert.resolved_ms.unwrap_or(expires_at_ms),
                    generator_url: generator_url.get_or_insert_with(build_url).clone(),
                });
            }
        }
        notifications
    }
}

impl Alert {
    fn should_send(&self, now_ms: i64, delay_ms: i64) -> bool {
        if self.state == AlertState::Pending {
            return false;
        }
        let Some(last_ms) = self.last_sent_ms else { return true };
        self.resolved_ms.is_some_and(|resolved_ms| resolved_ms > last_ms)
            || last_ms.saturating_add(delay_ms) < now_ms
    }
}

/// Returns the link to `expression`, in the format of Prometheus. It names any language other than PromQL,
/// because some LogQL queries are also valid PromQL.
fn graph_url(external_url: &str, expression: &RuleExpression) -> String {
    let text = utf8_percent_encode(&expression.to_string(), QUERY_ESCAPES).to_string().replace(' ', "+");
    let url = format!("{}/graph?g0.expr={text}&g0.tab=1", external_url.trim_end_matches('/'));
    match expression.language() {
        QueryLanguage::PromQl => url,
        language => format!("{url}&language={}", language.as_str()),
    }
}
