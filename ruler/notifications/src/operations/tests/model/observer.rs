//! The invariants of paging, as the responders experience them. Nothing here reads Tricord's state or its schedules.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::time_units::{HOUR_MS, MINUTE_MS};
use tricord_receivers::NotifiedAlert;

use super::{START_MS, Settings};

/// The time in which an alert must reach each step: `group_interval`, plus the waits of the steps before.
const STEP_LIMITS_MS: [i64; 2] = [30 * MINUTE_MS, 50 * MINUTE_MS];
/// The longest silence toward the person on call: the waits of the chain, plus `repeat_interval`.
const REPEAT_LIMIT_MS: i64 = 70 * MINUTE_MS;
const OFFICE_HOURS_MS: std::ops::Range<i64> = START_MS + 2 * HOUR_MS..START_MS + 8 * HOUR_MS;

/// The alerts of a notification or a screen.
#[derive(Clone)]
pub(super) struct AlertView {
    pub(super) time_ms: i64,
    pub(super) viewer: String,
    pub(super) page: Option<String>,
    pub(super) revision: Option<i64>,
    pub(super) alerts: Vec<NotifiedAlert>,
}

impl AlertView {
    fn lists(&self, instance: &str, episode: &ObservedEpisode) -> bool {
        let mut firing = self.alerts.iter().filter(|alert| alert.is_firing());
        firing.any(|alert| alert.labels["instance"] == instance && alert.starts_at_ms == episode.start_ms)
    }
}

/// Whose shifts the overrides change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Substitution {
    Everyone,
    Ann,
    Swap,
}

/// A firing alert.
#[derive(Default)]
struct ObservedEpisode {
    start_ms: i64,
    /// Since when it has been neither silenced nor acknowledged.
    unanswered_since_ms: Option<i64>,
    last_silenced_ms: i64,
    /// The bounds of the end of its acknowledgement. They differ if the alert was silenced after the responder saw it.
    min_acknowledged_ms: i64,
    max_acknowledged_ms: i64,
    /// When each person last heard of it.
    heard_ms: BTreeMap<String, i64>,
}

/// The person who is responsible for a step.
#[derive(Clone, Copy, Default)]
struct Duty {
    person: Option<&'static str>,
    since_ms: i64,
}

#[derive(Default)]
pub(super) struct Observer {
    pub(super) settings: Settings,
    /// The last substitution, and its end.
    pub(super) substitution: Option<(Substitution, i64)>,
    seed: u64,
    now_ms: i64,
    /// By instance.
    episodes: BTreeMap<&'static str, ObservedEpisode>,
    silenced_until_ms: BTreeMap<&'static str, i64>,
    /// By [`source_index`] and step.
    duties: [[Duty; 2]; 2],
    /// The instances that the notifications of each page have listed as firing.
    announced: BTreeMap<String, BTreeSet<String>>,
    is_digest_sent: bool,
    trace: Vec<String>,
}

/// Returns 0 for an instance of Tricord's own group, and 1 for an instance of a site.
fn source_index(instance: &str) -> usize {
    usize::from(!instance.starts_with("own"))
}

impl Observer {
    pub(super) fn new(seed: u64, settings: Settings) -> Self {
        Self { seed, settings, ..Self::default() }
    }

    pub(super) fn log(&mut self, text: String) {
        self.trace.push(format!("{:>4}m {text}", (self.now_ms - START_MS) / MINUTE_MS));
    }

    /// Returns the instance and the start of each firing alert.
    pub(super) fn firing(&self) -> impl Iterator<Item = (&'static str, i64)> {
        self.episodes.iter().map(|(instance, episode)| (*instance, episode.start_ms))
    }

    pub(super) fn start_episode(&mut self, instance: &'static str) {
        self.episodes
            .insert(instance, ObservedEpisode { start_ms: self.now_ms, ..ObservedEpisode::default() });
        self.log(format!("{instance} fires"));
    }

    /// Ends the alert of an instance if it is firing, and returns its start.
    pub(super) fn end_episode(&mut self, instance: &str) -> Option<i64> {
        let episode = self.episodes.remove(instance)?;
        self.log(format!("{instance} ends"));
        Some(episode.start_ms)
    }

    pub(super) fn silence(&mut self, instance: &'static str, duration_ms: i64) {
        let until_ms = self.silenced_until_ms.entry(instance).or_default();
        *until_ms = (*until_ms).max(self.now_ms + duration_ms);
        self.log(format!("{instance} is silenced for {} minutes", duration_ms / MINUTE_MS));
    }

    /// Acknowledges the alerts of a view, and no others.
    pub(super) fn acknowledge(&mut self, view: &AlertView, duration_ms: i64) {
        let until_ms = self.now_ms + duration_ms;
        for (_, episode) in
            self.episodes.iter_mut().filter(|(instance, episode)| view.lists(instance, episode))
        {
            (episode.min_acknowledged_ms, episode.max_acknowledged_ms) =
                if episode.last_silenced_ms < view.time_ms {
                    (until_ms, until_ms)
                } else {
                    (episode.min_acknowledged_ms.min(until_ms), episode.max_acknowledged_ms.max(until_ms))
                };
        }

        let (seen, minutes) = ((view.time_ms - START_MS) / MINUTE_MS, duration_ms / MINUTE_MS);
        self.log(format!("{} acknowledges the view of {seen}m for {minutes} minutes", view.viewer));
    }

    /// Checks the notifications that were sent at `now_ms`, and that none is overdue.
    pub(super) fn check(&mut self, now_ms: i64, notifications: &[AlertView]) {
        self.now_ms = now_ms;
        self.update_duties();
        self.update_episodes();

        for notification in notifications {
            let alerts = notification
                .alerts
                .iter()
                .map(|alert| format!("{} {}", alert.labels["instance"], alert.status()));
            self.log(format!("  to {}: {}", notification.viewer, Vec::from_iter(alerts).join(", ")));
            match notification.page {
                Some(_) => self.check_justified(notification),
                None => self.is_digest_sent = true,
            }
        }
        self.check_first_step(notifications);
        self.check_endings(notifications);

        for (instance, episode) in &mut self.episodes {
            for notification in notifications {
                if notification.lists(instance, episode) {
                    episode.heard_ms.insert(notification.viewer.clone(), now_ms);
                }
            }
        }
        self.check_overdue();
        self.ensure(
            self.is_digest_sent == (now_ms >= OFFICE_HOURS_MS.start),
            "",
            "the digest is sent when its mute ends",
        );
    }

    fn ensure(&self, holds: bool, subject: &str, invariant: &str) {
        assert!(holds, "{}\nseed {} violates: {invariant} ({subject})", self.trace.join("\n"), self.seed);
    }

    fn person_at_desk(&self) -> Option<&'static str> {
        let is_covered = !self.settings.has_office_hours || OFFICE_HOURS_MS.contains(&self.now_ms);
        let is_anns_turn = (self.now_ms - START_MS) % (4 * HOUR_MS) < 2 * HOUR_MS;
        let substitution = self.substitution.filter(|(_, end_ms)| self.now_ms < *end_ms);

        match (substitution.map(|(substitution, _)| substitution), is_anns_turn) {
            (Some(Substitution::Everyone), _) => Some("substitute"),
            _ if !is_covered => None,
            (Some(Substitution::Ann), true) => Some("substitute"),
            (Some(Substitution::Swap), false) | (None, true) => Some("ann"),
            _ => Some("bob"),
        }
    }

    fn update_duties(&mut self) {
        let database = [self.person_at_desk(), Some("lead")];
        let own = if self.settings.is_moved_to_platform {
            [Some("platform"), Some("platform-lead")]
        } else {
            database
        };

        for (duty, person) in self.duties.iter_mut().flatten().zip(own.into_iter().chain(database)) {
            if duty.person != person {
                *duty = Duty { person, since_ms: self.now_ms };
            }
        }
    }

    fn update_episodes(&mut self) {
        let now_ms = self.now_ms;
        for (instance, episode) in &mut self.episodes {
            let is_silenced = self.silenced_until_ms.get(instance).is_some_and(|until_ms| now_ms < *until_ms);
            if is_silenced {
                episode.last_silenced_ms = now_ms;
            }
            let is_unanswered = !is_silenced && now_ms >= episode.max_acknowledged_ms;
            episode.unanswered_since_ms =
                is_unanswered.then(|| episode.unanswered_since_ms.unwrap_or(now_ms));
        }
    }

    /// Nobody is paged without a reason, or gets a false all-clear.
    fn check_justified(&self, notification: &AlertView) {
        let (viewer, source) =
            (notification.viewer.as_str(), source_index(&notification.alerts[0].labels["instance"]));
        if !notification.alerts.iter().any(NotifiedAlert::is_firing) {
            let has_firing = self.firing().any(|(instance, _)| source_index(instance) == source);
            return self.ensure(
                !has_firing,
                viewer,
                "a page is resolved only after all its alerts have ended",
            );
        }

        let is_responsible =
            viewer == "fallback" || self.duties[source].iter().any(|duty| duty.person == Some(viewer));
        self.ensure(is_responsible, viewer, "only the people now responsible are paged");

        let mut acknowledged_count = 0;
        for (instance, episode) in
            self.episodes.iter().filter(|(instance, episode)| notification.lists(instance, episode))
        {
            self.ensure(episode.last_silenced_ms < self.now_ms, instance, "a silenced alert pages nobody");
            acknowledged_count += usize::from(self.now_ms < episode.min_acknowledged_ms);
        }
        self.ensure(
            acknowledged_count < notification.alerts.len(),
            viewer,
            "acknowledged alerts page nobody",
        );
    }

    /// The resolved notification of a page lists every alert that the page has announced.
    fn check_endings(&mut self, notifications: &[AlertView]) {
        for notification in notifications {
            let Some(page) = &notification.page else { continue };
            let listed: BTreeSet<String> =
                notification.alerts.iter().map(|alert| alert.labels["instance"].clone()).collect();

            if notification.alerts.iter().any(NotifiedAlert::is_firing) {
                self.announced.entry(page.clone()).or_default().extend(listed);
            } else {
                let is_complete = self.announced.get(page).is_none_or(|known| known.is_subset(&listed));
                self.ensure(
                    is_complete,
                    &notification.viewer,
                    "every announced alert is reported as resolved",
                );
            }
        }
    }

    /// Nobody hears of an alert before the person on call.
    fn check_first_step(&self, notifications: &[AlertView]) {
        for (instance, episode) in &self.episodes {
            let listing = notifications.iter().filter(|notification| notification.lists(instance, episode));
            let viewers: Vec<&str> = listing.map(|notification| notification.viewer.as_str()).collect();

            let is_first =
                !viewers.is_empty() && episode.heard_ms.is_empty() && episode.max_acknowledged_ms == 0;
            if is_first && let Some(person) = self.duties[source_index(instance)][0].person {
                self.ensure(viewers.contains(&person), instance, "an alert starts at the first step");
            }
        }
    }

    /// An unanswered alert reaches everyone who is now responsible, and keeps reaching the person on call.
    fn check_overdue(&self) {
        for (instance, episode) in &self.episodes {
            let Some(unanswered_since_ms) = episode.unanswered_since_ms else { continue };
            for (step, duty) in self.duties[source_index(instance)].iter().enumerate() {
                let Some(person) = duty.person else { continue };
                let waited_ms = self.now_ms - unanswered_since_ms.max(duty.since_ms);
                if waited_ms < STEP_LIMITS_MS[step] {
                    continue;
                }

                let heard_ms = episode.heard_ms.get(person).copied().unwrap_or(0);
                self.ensure(
                    heard_ms >= duty.since_ms,
                    instance,
                    "an unanswered alert reaches each step in time",
                );
                let is_idle = step == 0 && waited_ms.min(self.now_ms - heard_ms) > REPEAT_LIMIT_MS;
                self.ensure(!is_idle, instance, "an unanswered alert is repeated");
            }
        }
    }
}
