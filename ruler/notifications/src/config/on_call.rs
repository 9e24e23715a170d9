//! The on-call file: people, schedules, remediation hooks and escalation chains.
//!
//! It is separate from the Alertmanager file, whose receivers it refers to, so that `amtool check-config` still
//! accepts that file.

mod file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tricord_alert_routing::{LabelSet, Schedule, ScheduleOverride, find_gaps};
use tricord_http_client::Secret;
use tricord_receivers::{Receiver, WebhookEndpoint};

use super::ConfigSource;
pub(super) use file::receiver_names;

const DEFAULT_SEVERITIES: [&str; 3] = ["info", "warning", "critical"];

/// A validated on-call file. Every name in it refers to an existing person, schedule, hook or receiver.
#[derive(Clone)]
pub struct OnCallConfig {
    /// The key that signs acknowledgement links. Without it, links lead to the UI.
    pub link_secret: Option<Secret>,
    /// The values of the label `severity`, in ascending order.
    pub severities: Vec<String>,
    /// The people by name.
    pub people: BTreeMap<String, Person>,
    /// The schedules by name.
    pub schedules: BTreeMap<String, Schedule>,
    /// The remediation hooks by name.
    pub hooks: BTreeMap<String, Arc<RemediationHook>>,
    /// The escalation chains by name.
    pub chains: BTreeMap<String, EscalationChain>,
}

/// A person who can be paged.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// The receivers that reach this person. Never empty, and each has an integration.
    pub receivers: Vec<String>,
}

/// The steps that run until a page is acknowledged or resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EscalationChain {
    /// Groups that are routed to these receivers open a page. A receiver is in at most one chain.
    pub receivers: Vec<String>,
    /// The steps of one round. Never empty.
    pub steps: Vec<EscalationStep>,
    /// The number of rounds after the first.
    pub repeat: u32,
    /// The receiver that is notified when the chain ends.
    pub fallback_receiver: String,
    /// The default duration of an acknowledgement.
    pub acknowledgement_timeout_ms: i64,
    /// A page from an external Alertmanager is closed if it gets no update for this duration.
    pub webhook_timeout_ms: i64,
}

/// A step of a chain. It either calls a hook, or notifies at least one schedule, person or receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EscalationStep {
    /// The hook to call.
    pub hook: Option<String>,
    /// The schedules whose person on call is notified.
    pub schedules: Vec<String>,
    /// The people to notify.
    pub people: Vec<String>,
    /// The receivers to notify.
    pub receivers: Vec<String>,
    /// The delay before the next step.
    pub wait_ms: i64,
}

/// A webhook that tries to fix the cause of a page, with the limits on its use.
pub struct RemediationHook {
    /// The address and credentials of the webhook.
    pub endpoint: WebhookEndpoint,
    /// The time limit of a call. A call that exceeds it is not repeated.
    pub timeout: Duration,
    /// The minimum time between two runs for one alert group.
    pub cooldown_ms: i64,
    /// The maximum number of runs in `max_runs_period_ms`, for all groups together.
    pub max_runs: usize,
    /// The period of `max_runs`.
    pub max_runs_period_ms: i64,
    /// Whether runs are only recorded in the history, without calling the webhook.
    pub dry_run: bool,
    /// The time range of the snapshot that precedes the call. Zero takes no snapshot.
    pub snapshot_range_ms: i64,
    /// Whether a failed snapshot prevents the call.
    pub require_snapshot: bool,
}

impl Default for OnCallConfig {
    fn default() -> Self {
        Self {
            link_secret: None,
            severities: DEFAULT_SEVERITIES.map(str::to_owned).into(),
            people: BTreeMap::new(),
            schedules: BTreeMap::new(),
            hooks: BTreeMap::new(),
            chains: BTreeMap::new(),
        }
    }
}

impl OnCallConfig {
    /// Parses an on-call file and validates it against the `receivers` of the Alertmanager file. Reads
    /// `link_secret_file` with blocking I/O.
    ///
    /// # Errors
    /// The first error, with its position in the file. It contains no secret.
    pub(crate) fn parse(
        source: &ConfigSource,
        receivers: &BTreeMap<String, Receiver>,
    ) -> Result<Self, String> {
        file::parse(source, receivers)
    }

    /// Returns the name of the chain that pages for the groups of `receiver`.
    #[must_use]
    pub fn chain_for_receiver(&self, receiver: &str) -> Option<&str> {
        let mut chains = self.chains.iter();
        chains
            .find(|(_, chain)| chain.receivers.iter().any(|name| name == receiver))
            .map(|(name, _)| name.as_str())
    }

    /// Returns the position of an alert's severity in `severities`, counting from 1, or 0 if it is not listed.
    #[must_use]
    pub fn severity_rank(&self, labels: &LabelSet) -> usize {
        let severity = labels.get("severity");
        self.severities.iter().position(|known| Some(known) == severity).map_or(0, |index| index + 1)
    }

    /// Returns the parts of `range` in which no step of `chain` reaches anyone. Only a chain that depends on
    /// schedules can have gaps.
    #[must_use]
    pub fn chain_gaps(
        &self,
        chain: &EscalationChain,
        overrides: &[&ScheduleOverride],
        range: Range<i64>,
    ) -> Vec<Range<i64>> {
        let has_fixed_target =
            chain.steps.iter().any(|step| !step.people.is_empty() || !step.receivers.is_empty());
        if has_fixed_target || chain.steps.iter().all(|step| step.schedules.is_empty()) {
            return Vec::new();
        }
        let names = chain.steps.iter().flat_map(|step| &step.schedules);
        let shifts = names
            .filter_map(|name| self.schedules.get(name))
            .flat_map(|schedule| schedule.shifts(overrides, range.clone()))
            // The substitute of an override may have been removed from the file.
            .filter(|shift| self.people.contains_key(&shift.person));
        find_gaps(shifts.map(|shift| shift.start_ms..shift.end_ms), range.clone())
    }
}
