//! The records of alerts and of the groups that they are routed to.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tricord_alert_routing::{Fingerprint, LabelSet};
use tricord_receivers::NotifiedAlert;

use super::page_progress::EpisodeId;

/// Maximum number of alert names that a page or a history event lists.
const MAX_ALERT_NAMES: usize = 20;
/// Longer names are truncated, because every delivery and event repeats them.
const MAX_NAME_BYTES: usize = 256;

/// The latest version of an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) labels: LabelSet,
    pub(crate) annotations: LabelSet,
    pub(crate) generator_url: String,
    pub(crate) starts_ms: i64,
    /// When the alert was resolved, or when it expires unless it is sent again.
    pub(crate) ends_ms: i64,
    /// Whether `ends_ms` comes from `resolve_timeout` instead of the sender.
    pub(crate) has_default_end: bool,
    /// Only the lease holder expires alerts, so this can still be true after `ends_ms`.
    pub(crate) is_firing: bool,
    /// Whether this resolved version ends an episode that was received as firing. Senders repeat resolved alerts after
    /// their record is deleted, so any other resolved alert may have been announced already.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_firing: bool,
    /// When the first version of this episode was received.
    pub(crate) received_ms: i64,
    /// When this version was received. It increases with every version.
    pub(crate) updated_ms: i64,
}

impl Alert {
    pub(crate) fn episode_id(&self) -> EpisodeId {
        EpisodeId::new(self.fingerprint, self.received_ms)
    }

    pub(crate) fn to_notified(&self) -> NotifiedAlert {
        NotifiedAlert {
            labels: self.labels.clone(),
            annotations: self.annotations.clone(),
            starts_at_ms: self.starts_ms,
            ends_at_ms: (!self.is_firing).then_some(self.ends_ms),
            generator_url: self.generator_url.clone(),
        }
    }
}

/// Returns the first distinct values of the label `alertname`, sorted.
pub(crate) fn alert_names<'a>(alerts: impl IntoIterator<Item = &'a LabelSet>) -> Vec<String> {
    let names: BTreeSet<&String> = alerts.into_iter().filter_map(|labels| labels.get("alertname")).collect();
    names
        .into_iter()
        .take(MAX_ALERT_NAMES)
        .map(|name| name[..name.floor_char_boundary(MAX_NAME_BYTES)].to_owned())
        .collect()
}

/// The alerts of a group's last notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotificationLog {
    pub(crate) sent_ms: i64,
    pub(crate) firing: BTreeSet<Fingerprint>,
    pub(crate) resolved: BTreeSet<Fingerprint>,
    /// The integrations that have got it or will get it. Any other integration is notified at the next flush.
    pub(crate) integrations: BTreeSet<String>,
}

/// The parts of a route that a group needs to report the end of its alerts after the route is changed or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRoute {
    pub(crate) key: String,
    pub(crate) receiver: String,
    /// The names of the group's labels.
    pub(crate) group_by: BTreeSet<String>,
    pub(crate) group_interval_ms: i64,
}

/// What the flushes of a group have done so far. The group's members follow from the alerts and the routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    /// The time of the last flush that changed this record.
    pub(crate) flushed_ms: i64,
    /// Whether an alert was firing at the last flush. If not, the next alert waits for `group_wait` again.
    pub(crate) is_active: bool,
    /// The number of notifications so far.
    pub(crate) sequence: u64,
    /// The logs of the integrations without and with `send_resolved`. The outbox retries until a delivery
    /// succeeds, so all integrations with the same setting share one log.
    pub(crate) logs: [NotificationLog; 2],
    /// The resolved members that have been flushed, each with its [`Alert::updated_ms`].
    pub(crate) flushed_resolved: BTreeMap<Fingerprint, i64>,
    /// The announced alerts that the last notification omitted, because they are muted or have another route now.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) omitted_firing: BTreeSet<Fingerprint>,
    /// The members that were firing at the last flush and are in no log, for example because they were muted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) withheld_firing: BTreeSet<Fingerprint>,
    /// The firing members that an inhibition or a time interval has muted at or since the last flush.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) muted_firing: BTreeSet<Fingerprint>,
    /// Set while the group has announced alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<GroupRoute>,
}

impl GroupRecord {
    /// Returns the alerts that the integrations with `send_resolved` know as firing.
    pub(crate) fn announced(&self) -> impl Iterator<Item = Fingerprint> {
        self.logs[1].firing.iter().chain(&self.omitted_firing).copied()
    }

    /// Returns whether an announced alert has ended. Neither a mute nor a change of the routes suppresses that news.
    pub(crate) fn must_report_end(&self, alert: &Alert) -> bool {
        let sets = [&self.logs[1].firing, &self.omitted_firing];
        !alert.is_firing && sets.iter().any(|set| set.contains(&alert.fingerprint))
    }

    /// Returns whether a firing alert must be sent as soon as nothing mutes it.
    pub(crate) fn awaits_unmuting(&self, alert: &Alert) -> bool {
        alert.is_firing && self.muted_firing.contains(&alert.fingerprint)
    }

    /// Returns whether an alert is or was firing, and no flush has dealt with that episode.
    pub(crate) fn is_unseen(&self, alert: &Alert) -> bool {
        let sets = [&self.logs[0].firing, &self.logs[1].firing, &self.withheld_firing];
        let flushed_ms = self.flushed_resolved.get(&alert.fingerprint);

        (alert.is_firing || alert.was_firing)
            && !sets.iter().any(|set| set.contains(&alert.fingerprint))
            && !self.must_report_end(alert)
            && flushed_ms.is_none_or(|updated_ms| *updated_ms < alert.received_ms)
    }

    /// Returns whether the group is finished with this version of a resolved alert.
    pub(crate) fn has_flushed(&self, alert: &Alert) -> bool {
        !alert.is_firing && self.flushed_resolved.get(&alert.fingerprint) == Some(&alert.updated_ms)
    }
}
