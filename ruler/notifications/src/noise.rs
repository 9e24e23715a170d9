//! Ranks alerting rules by the noise that they caused, and proposes one change for each.
//!
//! An episode is the time from the firing of an alert to its resolution. A rule scores 1 point for each
//! episode that ended, 3 for each page and 10 for each feedback. Episodes score at most one point per
//! notification, because grouped and silenced alerts interrupt nobody. Repeated notifications score nothing,
//! so a watchdog that always fires is not noise. Proposals are only advice, and nothing applies them.

use std::collections::{BTreeMap, BTreeSet};

use tricord_alert_routing::{LabelMatcher, LabelSet};
use tricord_api::types::on_call::{FeedbackCounts, RuleNoise, RuleProposal};
use tricord_model::{HumanDuration, MatchOp};

use crate::history::{EventKind, FeedbackVerdict, HistoryEvent};

/// The kinds of events that [`rank_rules`] reads.
pub(crate) const NOISE_EVENTS: &[EventKind] = &[
    EventKind::AlertFiring,
    EventKind::AlertResolved,
    EventKind::NotificationSent,
    EventKind::PageOpened,
    EventKind::PageAcknowledged,
    EventKind::PageResolved,
    EventKind::Feedback,
];

const POINTS_PER_PAGE: usize = 3;
const POINTS_PER_FEEDBACK: usize = 10;
/// The times that a proposal may add to a rule's `for`, in ascending order.
const FOR_INCREMENTS_SECONDS: [u32; 5] = [60, 120, 300, 600, 900];
/// A longer `for` is proposed only if it would have prevented this many episodes, and half of all episodes.
const MIN_PREVENTED_EPISODES: usize = 5;

/// The events of one alert name, aggregated.
#[derive(Default)]
struct RuleActivity<'a> {
    firings: usize,
    notifications: usize,
    pages: BTreeSet<&'a str>,
    acknowledged_pages: BTreeSet<&'a str>,
    alert_durations_seconds: Vec<f64>,
    page_durations_seconds: Vec<f64>,
    feedback: FeedbackCounts,
    /// The labels that all feedback with the verdict false or not actionable has in common.
    dismissed_labels: Option<LabelSet>,
}

/// Returns the rules that ended an episode, opened a page or got feedback, noisiest first. The order of
/// `events` does not matter.
pub(crate) fn rank_rules(events: &[HistoryEvent]) -> Vec<RuleNoise> {
    let mut activities: BTreeMap<&str, RuleActivity<'_>> = BTreeMap::new();
    for event in events {
        for alertname in &event.alertnames {
            activities.entry(alertname).or_default().add(event);
        }
    }
    let mut rules: Vec<RuleNoise> =
        activities.into_iter().map(|(alertname, activity)| activity.summarize(alertname)).collect();
    rules.retain(|rule| rule.score > 0 || rule.median_duration_seconds.is_some());
    // The sort is stable, so rules with equal scores stay in alphabetical order.
    rules.sort_by_key(|rule| std::cmp::Reverse(rule.score));
    rules
}

impl<'a> RuleActivity<'a> {
    fn add(&mut self, event: &'a HistoryEvent) {
        match (event.event, event.verdict) {
            (EventKind::AlertFiring, _) => self.firings += 1,
            (EventKind::AlertResolved, _) => self.alert_durations_seconds.extend(event.duration_seconds),
            (EventKind::NotificationSent, _) => self.notifications += 1,
            (EventKind::PageOpened, _) => {
                self.pages.insert(&event.page);
            }
            (EventKind::PageAcknowledged, _) => {
                // The page may have opened before the time range, or before this alert joined its group.
                self.pages.insert(&event.page);
                self.acknowledged_pages.insert(&event.page);
            }
            (EventKind::PageResolved, _) => self.page_durations_seconds.extend(event.duration_seconds),
            (EventKind::Feedback, Some(FeedbackVerdict::False)) => {
                self.feedback.false_alarm += 1;
                self.add_dismissal(&event.labels);
            }
            (EventKind::Feedback, Some(FeedbackVerdict::NotActionable)) => {
                self.feedback.not_actionable += 1;
                self.add_dismissal(&event.labels);
            }
            (EventKind::Feedback, Some(FeedbackVerdict::BadlyDescribed)) => {
                self.feedback.badly_described += 1
            }
            _ => {}
        }
    }

    fn add_dismissal(&mut self, labels: &LabelSet) {
        let common = self.dismissed_labels.get_or_insert_with(|| labels.clone());
        common.retain(|name, value| labels.get(name) == Some(value));
    }

    fn summarize(self, alertname: &str) -> RuleNoise {
        // The alerts of an external Alertmanager are known only through their pages.
        let is_external = self.firings == 0 && self.alert_durations_seconds.is_empty();
        let mut durations =
            if is_external { self.page_durations_seconds } else { self.alert_durations_seconds };
        durations.sort_by(f64::total_cmp);
        let FeedbackCounts { false_alarm, not_actionable, badly_described } = self.feedback;
        let dismissed_labels = self.dismissed_labels.unwrap_or_default();
        RuleNoise {
            alertname: alertname.to_owned(),
            score: durations.len().min(self.notifications)
                + POINTS_PER_PAGE * self.pages.len()
                + POINTS_PER_FEEDBACK * (false_alarm + not_actionable + badly_described),
            firings: self.firings,
            notifications: self.notifications,
            pages: self.pages.len(),
            acknowledged: self.acknowledged_pages.len(),
            median_duration_seconds: median(&durations),
            feedback: self.feedback,
            // A longer `for` comes first, because it keeps the rule's real alerts.
            proposal: propose_longer_for(&durations)
                .or_else(|| propose_from_feedback(alertname, self.feedback, dismissed_labels)),
        }
    }
}

fn median(sorted: &[f64]) -> Option<f64> {
    let upper = *sorted.get(sorted.len() / 2)?;
    Some(sorted[(sorted.len() - 1) / 2].midpoint(upper))
}

/// Proposes the smallest increase of `for` that would have prevented enough episodes.
fn propose_longer_for(sorted_durations_seconds: &[f64]) -> Option<RuleProposal> {
    let total = sorted_durations_seconds.len();
    FOR_INCREMENTS_SECONDS.into_iter().find_map(|for_seconds| {
        let prevented = sorted_durations_seconds.partition_point(|seconds| *seconds <= f64::from(for_seconds));
        (prevented >= MIN_PREVENTED_EPISODES && prevented * 2 >= total).then(|| {
            let increment = HumanDuration::from_secs(for_seconds.into());
            let text = format!(
                "{prevented} of {total} episodes ended within {increment}. Adding {increment} to the rule's `for` \
                 would have prevented these {prevented}, and delays every real alert by {increment}."
            );
            RuleProposal::For { text, for_seconds }
        })
    })
}

/// Proposes the change that most of the feedback asks for. A silence is limited to `dismissed_labels`.
fn propose_from_feedback(
    alertname: &str,
    feedback: FeedbackCounts,
    mut dismissed_labels: LabelSet,
) -> Option<RuleProposal> {
    let FeedbackCounts { false_alarm, not_actionable, badly_described } = feedback;
    if badly_described > false_alarm + not_actionable {
        let text = format!(
            "Responders marked this alert as badly described {}. State the impact and the first step in the \
             annotations summary and description, and add a runbook_url.",
            format_times(badly_described)
        );
        return Some(RuleProposal::Describe { text });
    }
    let verdicts = [("false", false_alarm), ("not actionable", not_actionable)];
    let verdicts = verdicts.into_iter().filter(|(_, count)| *count > 0);
    let evidence: Vec<String> =
        verdicts.map(|(name, count)| format!("as {name} {}", format_times(count))).collect();
    if evidence.is_empty() {
        return None;
    }
    dismissed_labels.insert("alertname".to_owned(), alertname.to_owned());
    let matchers = dismissed_labels
        .iter()
        .filter_map(|(name, value)| LabelMatcher::new(name, MatchOp::Equal, value).ok());
    let matchers: Vec<String> = matchers.map(|matcher| matcher.to_string()).collect();
    let text = format!(
        "Responders marked this alert {}. Silence {{{}}} until the rule is fixed, or remove the rule.",
        evidence.join(" and "),
        matchers.join(", ")
    );
    Some(RuleProposal::Silence { text, matchers })
}

fn format_times(count: usize) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn event(alertname: &str, kind: EventKind) -> HistoryEvent {
        assert!(NOISE_EVENTS.contains(&kind));
        HistoryEvent { alertnames: vec![alertname.to_owned()], ..HistoryEvent::new(kind) }
    }

    /// Returns the events of episodes that were notified once each.
    fn episodes(alertname: &str, durations_seconds: &[u32]) -> Vec<HistoryEvent> {
        let to_events = |seconds: &u32| {
            let resolved = event(alertname, EventKind::AlertResolved);
            [
                event(alertname, EventKind::AlertFiring),
                event(alertname, EventKind::NotificationSent),
                HistoryEvent { duration_seconds: Some(f64::from(*seconds)), ..resolved },
            ]
        };
        durations_seconds.iter().flat_map(to_events).collect()
    }

    fn feedback(verdict: FeedbackVerdict, labels: &[(&str, &str)]) -> HistoryEvent {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        HistoryEvent { verdict: Some(verdict), labels, ..event("Disk", EventKind::Feedback) }
    }

    fn proposal(events: &[HistoryEvent]) -> Value {
        json!(rank_rules(events))[0]["proposal"].clone()
    }

    #[test]
    fn ranks_by_score_and_omits_a_watchdog() {
        let mut events = episodes("Flapping", &[10, 20, 30, 4_000]);
        events.push(event("Watchdog", EventKind::AlertFiring));
        events.extend(vec![event("Watchdog", EventKind::NotificationSent); 1_000]);
        events.extend(
            episodes("Silenced", &[9_000; 50])
                .into_iter()
                .filter(|event| event.event != EventKind::NotificationSent),
        );
        for kind in [EventKind::PageOpened, EventKind::PageAcknowledged, EventKind::PageAcknowledged] {
            events.push(HistoryEvent { page: "1".to_owned(), ..event("Flapping", kind) });
        }
        events.push(feedback(FeedbackVerdict::False, &[]));
        let rules = rank_rules(&events);
        let scores: Vec<_> = rules.iter().map(|rule| (rule.alertname.as_str(), rule.score)).collect();
        assert_eq!(scores, [("Disk", 10), ("Flapping", 7), ("Silenced", 0)]);
        let expected = json!({
            "alertname": "Flapping", "score": 7, "firings": 4, "notifications": 4, "pages": 1, "acknowledged": 1,
            "median_duration_seconds": 25.0, "feedback": {"false": 0, "not_actionable": 0, "badly_described": 0},
        });
        assert_eq!(json!(rules[1]), expected);
    }

    #[test]
    fn proposes_the_smallest_for_that_prevents_half_of_the_episodes() {
        let longer_for = proposal(&episodes("Disk", &[7_200, 30, 30, 90, 120, 200, 300, 800]));
        assert_eq!((&longer_for["kind"], &longer_for["for_seconds"]), (&json!("for"), &json!(300)));
        assert!(
            longer_for["text"].as_str().unwrap().starts_with("6 of 8 episodes ended within 5m."),
            "{longer_for}"
        );
        assert_eq!(proposal(&episodes("Disk", &[30; 4])), Value::Null);
        assert_eq!(proposal(&episodes("Disk", &[&[30; 5][..], &[3_600; 6]].concat())), Value::Null);
    }

    #[test]
    fn pages_are_the_episodes_of_external_alerts() {
        let resolved =
            HistoryEvent { duration_seconds: Some(100.0), ..event("Disk", EventKind::PageResolved) };
        let mut events = vec![resolved; 5];
        assert_eq!(proposal(&events)["for_seconds"], 120);
        events.extend(episodes("Disk", &[3_600]));
        assert_eq!(proposal(&events), Value::Null);
    }

    #[test]
    fn feedback_leads_to_a_silence_or_better_annotations() {
        let mut events = vec![
            feedback(FeedbackVerdict::False, &[("env", "dev"), ("job", "a")]),
            feedback(FeedbackVerdict::NotActionable, &[("env", "dev"), ("job", "b")]),
            feedback(FeedbackVerdict::BadlyDescribed, &[]),
        ];
        let silence = proposal(&events);
        assert_eq!(silence["kind"], "silence");
        assert_eq!(silence["matchers"], json!([r#"alertname="Disk""#, r#"env="dev""#]));
        assert!(
            silence["text"].as_str().unwrap().contains("as false once and as not actionable once"),
            "{silence}"
        );
        events.extend(vec![feedback(FeedbackVerdict::BadlyDescribed, &[]); 2]);
        let describe = proposal(&events);
        assert_eq!(describe["kind"], "describe");
        assert!(describe["text"].as_str().unwrap().contains("badly described 3 times"), "{describe}");
    }
}
