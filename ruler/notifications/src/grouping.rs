//! Sorts alerts into the groups of the routing tree.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_alert_routing::{Fingerprint, LabelSet, RouteOptions, TimeIntervals, compare_alerts};

use crate::config::TenantConfig;
use crate::digest::hex_digest;
use crate::state::{Alert, GroupContent, GroupRoute, TenantState};

/// The identity of an alert group.
#[derive(Debug)]
pub(crate) struct GroupIdentity {
    /// A hash of the key and the receiver. It does not change if the routes are reordered.
    pub(crate) id: Arc<str>,
    /// Alertmanager's group key.
    pub(crate) key: String,
    pub(crate) labels: LabelSet,
    pub(crate) route: Arc<RouteOptions>,
    /// Further routes with the same key and receiver, which may have other time intervals.
    sibling_routes: Vec<Arc<RouteOptions>>,
}

/// A group with its firing and resolved alerts, in the order of their fingerprints.
pub(crate) struct AlertGroup<'a> {
    pub(crate) identity: Arc<GroupIdentity>,
    pub(crate) alerts: Vec<&'a Alert>,
    /// The announced alerts that the routes no longer assign to this group. The group only reports their end.
    pub(crate) former_alerts: Vec<&'a Alert>,
}

impl<'a> AlertGroup<'a> {
    fn new(identity: Arc<GroupIdentity>) -> Self {
        Self { identity, alerts: Vec::new(), former_alerts: Vec::new() }
    }

    /// Returns the current and the former alerts.
    pub(crate) fn all_alerts(&self) -> impl Iterator<Item = &'a Alert> {
        self.alerts.iter().chain(&self.former_alerts).copied()
    }
}

impl GroupIdentity {
    /// Recreates the identity of a group from its stored route and one of its alerts.
    fn from_stored_route(id: &Arc<str>, route: &GroupRoute, alert: &Alert) -> Self {
        let GroupRoute { key, receiver, group_by, group_interval_ms } = route.clone();
        let route = Arc::new(RouteOptions::removed(key, receiver, group_by, group_interval_ms));
        let labels = route.group_labels(&alert.labels);
        Self { id: Arc::clone(id), key: route.group_key(&labels), labels, route, sibling_routes: Vec::new() }
    }

    pub(crate) fn to_stored_route(&self) -> GroupRoute {
        GroupRoute {
            key: self.route.key.clone(),
            receiver: self.route.receiver.clone(),
            group_by: self.labels.keys().cloned().collect(),
            group_interval_ms: self.route.group_interval_ms,
        }
    }

    /// Returns the names of the time intervals that mute the group. It is muted only if all its routes are.
    pub(crate) fn muted_by(&self, intervals: &TimeIntervals, now_ms: i64) -> Vec<String> {
        let is_any_active =
            self.sibling_routes.iter().any(|route| intervals.muted_by(route, now_ms).is_empty());
        if is_any_active { Vec::new() } else { intervals.muted_by(&self.route, now_ms) }
    }

    /// Returns the content of a notification about some of the group's alerts.
    pub(crate) fn content(&self, alerts: &[&Alert]) -> GroupContent {
        let mut alerts: Vec<_> = alerts.iter().map(|alert| alert.to_notified()).collect();
        alerts.sort_by(|a, b| compare_alerts(&a.labels, &b.labels));
        GroupContent {
            group_key: self.key.clone(),
            group_labels: self.labels.clone(),
            alerts,
            truncated_alerts: 0,
        }
    }
}

/// Groups alerts, and caches the groups of each alert. It is valid for one configuration.
#[derive(Debug, Default)]
pub(crate) struct AlertGrouper {
    memberships: HashMap<Fingerprint, Vec<Arc<GroupIdentity>>>,
}

impl AlertGrouper {
    /// Returns the groups that have current or former alerts, in no particular order.
    pub(crate) fn group<'a>(&mut self, state: &'a TenantState, config: &TenantConfig) -> Vec<AlertGroup<'a>> {
        let mut cached =
            std::mem::replace(&mut self.memberships, HashMap::with_capacity(state.alerts.count()));
        let mut groups: HashMap<Arc<str>, AlertGroup<'a>> = HashMap::new();
        for alert in state.alerts.values() {
            let mut identities =
                cached.remove(&alert.fingerprint).unwrap_or_else(|| route_alert(config, &alert.labels));
            for identity in &mut identities {
                let new_group = || AlertGroup::new(Arc::clone(identity));
                let group = groups.entry(Arc::clone(&identity.id)).or_insert_with(new_group);
                group.alerts.push(alert);
                // All members share one copy of the identity.
                identity.clone_from(&group.identity);
            }
            self.memberships.insert(alert.fingerprint, identities);
        }

        add_former_alerts(state, &mut groups);
        groups.into_values().collect()
    }

    /// Returns the groups of an alert, as of the last call to [`Self::group`].
    pub(crate) fn groups_of(&self, alert: &Alert) -> &[Arc<GroupIdentity>] {
        self.memberships.get(&alert.fingerprint).map_or(&[], Vec::as_slice)
    }
}

/// Adds the former alerts of each group, and the groups that have no others.
fn add_former_alerts<'a>(state: &'a TenantState, groups: &mut HashMap<Arc<str>, AlertGroup<'a>>) {
    for (id, record) in state.groups.iter() {
        let members = groups.get(id).map(|group| group.alerts.as_slice()).unwrap_or_default();
        let former_alerts: Vec<&'a Alert> = record
            .announced()
            .filter(|fingerprint| {
                members.binary_search_by_key(fingerprint, |alert| alert.fingerprint).is_err()
            })
            .filter_map(|fingerprint| state.alerts.get(&fingerprint.to_string()))
            .map(Arc::as_ref)
            .collect();

        if let (Some(route), Some(&first)) = (&record.route, former_alerts.first()) {
            let recreate = || AlertGroup::new(Arc::new(GroupIdentity::from_stored_route(id, route, first)));
            groups.entry(Arc::clone(id)).or_insert_with(recreate).former_alerts = former_alerts;
        }
    }
}

fn route_alert(config: &TenantConfig, labels: &LabelSet) -> Vec<Arc<GroupIdentity>> {
    let mut identities: Vec<GroupIdentity> = Vec::new();
    for route in config.matching_routes(labels) {
        let labels = route.group_labels(labels);
        let key = route.group_key(&labels);
        let id: Arc<str> = hex_digest(&(&key, &route.receiver), 12).into();
        match identities.iter_mut().find(|identity| identity.id == id) {
            Some(identity) => identity.sibling_routes.push(Arc::clone(route)),
            None => identities.push(GroupIdentity {
                id,
                key,
                labels,
                route: Arc::clone(route),
                sibling_routes: Vec::new(),
            }),
        }
    }
    identities.into_iter().map(Arc::new).collect()
}
