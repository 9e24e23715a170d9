//! Selects the alerts that are due to be sent or resent to Alertmanager.
//!
//! A watchdog is an alert that fires to show that alerting works, and its resends are heartbeats. Unlike other alerts, it
//! must expire during a failure.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tricord_model::{Labels, format_timestamp};

use super::alerts::{Alert, AlertState};
use super::{GroupState, RuleHealth};
use crate::expression::{QueryLanguage, RuleExpression};
use crate::file::Rule;

/// Added to the firing alerts of a failing rule. Its value is the time of the last successful evaluation.
const UNCHECKED_SINCE_ANNOTATION: &str = "unchecked_since";

/// The usual names of watchdogs.
const WATCHDOG_NAMES: [&str; 2] = ["Watchdog", "DeadMansSwitch"];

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
    /// Returns whether a watchdog is due to be resent at `now_ms`.
    #[must_use]
    pub fn has_due_heartbeat(&self, now_ms: i64) -> bool {
        let is_due =
            |alert: &Alert| alert.is_repeat() && alert.should_send(now_ms, self.settings.resend_delay_ms);
        self.rules().any(|(rule, state)| state.alerts.values().any(is_due) && rule.is_watchdog())
    }

    /// Sets whether [`Self::take_due_notifications`] omits the resends of watchdogs.
    pub fn withhold_heartbeats(&mut self, are_withheld: bool) {
        self.are_heartbeats_withheld = are_withheld;
    }

    /// Returns the alerts that are due after the evaluation at `now_ms`: newly firing alerts, newly resolved
    /// alerts, and alerts whose resend delay has elapsed. Resolved alerts are resent for 15 minutes. All
    /// returned alerts are marked as sent even if delivery fails, because the next resend acts as the retry.
    ///
    /// Except for watchdogs, the alerts of a failing rule are still resent, with the `unchecked_since` annotation,
    /// because Alertmanager would otherwise expire them. When catching up, call this only after the last evaluation.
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
            let is_failing = matches!(state.health, RuleHealth::Failing(_));
            let omits_repeats = (is_failing || self.are_heartbeats_withheld) && rule.is_watchdog();

            let mut generator_url = None;
            let mut others = state.take_due_missed(now_ms, outage);
            others.extend(state.early.take_due(now_ms, delay_ms));
            let current = state.alerts.iter_mut().filter(|(labels, _)| {
                !self.is_replaying && !state.missed.contains_key(*labels) && !state.early.has_fired(labels)
            });
            for (labels, alert) in current.chain(&mut others) {
                let is_early = state.early.has_fired(labels);
                let is_unconfirmed = !is_early && outage.is_some_and(|outage| outage.should_delay(alert));
                if is_unconfirmed
                    || (omits_repeats && alert.is_repeat())
                    || !alert.should_send(now_ms, delay_ms)
                {
                    continue;
                }
                alert.last_sent_ms = Some(now_ms);
                if alert.state == AlertState::Firing && alert.source.is_some_and(|source| source.is_prompt) {
                    alert.sent_on_time_ms = Some(now_ms);
                }
                let build_url = || graph_url(&self.settings.external_url, &rule.expression);
                let mut annotations = alert.annotations.clone();
                if let Some(since_ms) =
                    unchecked_since_ms.filter(|_| alert.state == AlertState::Firing && !is_early)
                {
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

impl Rule {
    /// Returns whether the rule has the name of a watchdog, or reads no data, like `vector(1)`.
    #[must_use]
    pub fn is_watchdog(&self) -> bool {
        WATCHDOG_NAMES.contains(&self.name.as_str())
            || self.expression.promql().is_some_and(|expr| expr.selectors().is_empty())
    }
}

impl Alert {
    /// Returns whether the alert is firing and has been sent before.
    fn is_repeat(&self) -> bool {
        self.state == AlertState::Firing && self.last_sent_ms.is_some()
    }

    pub(super) fn should_send(&self, now_ms: i64, delay_ms: i64) -> bool {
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
