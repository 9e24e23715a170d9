//! Decides which alerts are silenced or inhibited.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use tricord_alert_routing::{Fingerprint, Inhibitor, LabelSet};
use tricord_model::MatchOp;

use crate::config::TenantConfig;
use crate::state::{Alert, Silence, SilenceState, TenantState};

/// The silences and inhibitions in effect at one time.
pub(crate) struct MuteChecker<'a> {
    state: &'a TenantState,
    config: &'a TenantConfig,
    /// The active silences by the label of one of their equality matchers, so that an alert is compared with
    /// few of them.
    indexed_silences: HashMap<(&'a str, &'a str), Vec<&'a Silence>>,
    other_silences: Vec<&'a Silence>,
    /// The expired silences that have been active, latest end first.
    ended_silences: Vec<&'a Silence>,
    inhibitor: OnceCell<Inhibitor<'a>>,
    /// Returns the resolved source that ended last.
    ended_inhibitor: OnceCell<Inhibitor<'a>>,
}

impl<'a> MuteChecker<'a> {
    pub(crate) fn new(state: &'a TenantState, config: &'a TenantConfig, now_ms: i64) -> Self {
        let (mut indexed_silences, mut other_silences) = (HashMap::<_, Vec<&Silence>>::new(), Vec::new());
        for silence in state.silences.values().filter(|silence| silence.state(now_ms) == SilenceState::Active)
        {
            let mut matchers = silence.matchers.iter();
            match matchers.find(|matcher| matcher.op() == MatchOp::Equal && !matcher.value().is_empty()) {
                Some(matcher) => indexed_silences.entry((matcher.name(), matcher.value())).or_default(),
                None => &mut other_silences,
            }
            .push(silence.as_ref());
        }

        let has_ended = |silence: &&Silence| silence.starts_ms < silence.ends_ms && silence.ends_ms <= now_ms;
        let mut ended_silences: Vec<&Silence> =
            state.silences.values().map(Arc::as_ref).filter(has_ended).collect();
        ended_silences.sort_unstable_by_key(|silence| Reverse(silence.ends_ms));
        Self {
            state,
            config,
            indexed_silences,
            other_silences,
            ended_silences,
            inhibitor: OnceCell::new(),
            ended_inhibitor: OnceCell::new(),
        }
    }

    /// Returns whether a silence that matches one of the firing `alerts` has ended after `since_ms`.
    pub(crate) fn has_silence_ended(&self, alerts: &[&Alert], since_ms: i64) -> bool {
        let mut recent = self.ended_silences.iter().take_while(|silence| silence.ends_ms > since_ms);
        recent.any(|silence| alerts.iter().any(|alert| alert.is_firing && silence.matches(&alert.labels)))
    }

    /// Returns the IDs of the silences that match an alert, sorted.
    pub(crate) fn silenced_by(&self, labels: &LabelSet) -> Vec<&str> {
        let indexed = labels
            .iter()
            .filter_map(|(name, value)| self.indexed_silences.get(&(name.as_str(), value.as_str())));
        let matching =
            indexed.flatten().chain(&self.other_silences).filter(|silence| silence.matches(labels));
        let mut ids: Vec<&str> = matching.map(|silence| silence.id.as_str()).collect();
        ids.sort_unstable();
        ids
    }

    /// Returns a firing alert that inhibits an alert.
    pub(crate) fn inhibited_by(&self, labels: &LabelSet) -> Option<Fingerprint> {
        let build = || {
            let firing = self.state.alerts.values().filter(|alert| alert.is_firing);
            Inhibitor::new(
                &self.config.alertmanager.inhibit_rules,
                firing.map(|alert| (alert.fingerprint, &alert.labels)),
            )
        };
        self.inhibitor.get_or_init(build).inhibited_by(labels)
    }

    /// Returns whether a resolved alert was muted by a silence or an inhibition that has ended as well.
    pub(crate) fn was_muted(&self, alert: &Alert) -> bool {
        let mut silences = self.ended_silences.iter().take_while(|silence| silence.ends_ms >= alert.ends_ms);
        if silences.any(|silence| silence.matches(&alert.labels)) {
            return true;
        }

        let build = || {
            let mut ended: Vec<&'a Alert> =
                self.state.alerts.values().map(Arc::as_ref).filter(|source| source.was_firing).collect();
            ended.sort_unstable_by_key(|source| Reverse(source.ends_ms));
            let sources = ended.into_iter().map(|source| (source.fingerprint, &source.labels));
            Inhibitor::new(&self.config.alertmanager.inhibit_rules, sources)
        };
        let fingerprint = self.ended_inhibitor.get_or_init(build).inhibited_by(&alert.labels);
        let source = fingerprint.and_then(|fingerprint| self.state.alerts.get(&fingerprint.to_string()));
        source.is_some_and(|source| source.ends_ms > alert.starts_ms)
    }

    pub(crate) fn is_muted(&self, labels: &LabelSet) -> bool {
        self.inhibited_by(labels).is_some() || !self.silenced_by(labels).is_empty()
    }
}
