//! Selects the firing alerts and the changes that are related to a starting point.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_api::types::changes::Change;
use tricord_api::types::correlate::{RelatedAlert, RelatedChange, Relation};
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, ResourceIdentity, find_resources};
use tricord_model::Labels;
use tricord_promql::value::EvalGrid;

use super::calls::CallGraph;
use super::groups::ResourceGroup;
use super::scope::EnvironmentScope;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// The number of firing alerts that are checked for a relation. A check may read the whole catalog.
const MAX_CHECKED_ALERTS: usize = 500;
const MAX_CHANGES: usize = 50;
/// The call path ends this many calls away from the starting point.
const MAX_DISTANCE: usize = 10;

/// Returns the sorted labels of the alerts that fired in `period`. They are read from the `ALERTS` series, which
/// every proxy can query and which covers the past.
pub(super) async fn list_firing_alerts(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<Vec<Labels>, Error> {
    let query = format!("last_over_time(ALERTS{{alertstate=\"firing\"}}[{}ms])", period.duration_ms());
    let result = session.evaluate_promql(&query, EvalGrid::instant(period.end_ms)).await;
    let series = session.skip_over_limit("firing alerts", result)?.unwrap_or_default();
    let mut alerts: Vec<Labels> = series
        .iter()
        .map(|series| series.labels.without_name().filtered(|name| name != "alertstate"))
        .collect();
    alerts.sort();
    if alerts.len() > MAX_CHECKED_ALERTS {
        session.warn(format!("checked only {MAX_CHECKED_ALERTS} of {} firing alerts", alerts.len()));
        alerts.truncate(MAX_CHECKED_ALERTS);
    }
    Ok(alerts)
}

/// Returns the alerts whose resources are all in one of the groups, nearest first.
pub(super) fn select_alerts(
    scope: &EnvironmentScope<'_>,
    groups: &[ResourceGroup],
    alerts: Vec<Labels>,
) -> Vec<RelatedAlert> {
    let is_grouped = |resource: &ResourceIdentity| groups.iter().any(|group| group.contains(scope, resource));
    let grouped: Vec<CatalogEntry> =
        scope.entries.iter().filter(|entry| is_grouped(&entry.resource)).cloned().collect();
    let mut related = Vec::new();
    for labels in alerts {
        // Most alerts are unrelated, which the few entries of the groups show faster than the whole catalog.
        if !find_resources(&grouped, &labels).iter().any(is_grouped) {
            continue;
        }
        let resources = find_resources(scope.entries, &labels);
        let group =
            groups.iter().find(|group| resources.iter().all(|resource| group.contains(scope, resource)));
        if let Some(group) = group.filter(|_| !resources.is_empty()) {
            related.push(RelatedAlert { relation: group.relation, target: group.target.clone(), labels });
        }
    }
    related.sort();
    related
}

/// Returns the changes of the services `own` and of their direct and indirect callees and callers,
/// nearest and then newest first.
pub(super) fn select_changes(
    scope: &EnvironmentScope<'_>,
    own: &[ServiceId],
    calls: &CallGraph,
    changes: Vec<Change>,
) -> Vec<RelatedChange> {
    let mut path: BTreeMap<ServiceId, (usize, Relation)> =
        own.iter().map(|service| (service.clone(), (0, Relation::Service))).collect();
    let mut frontiers = [(Relation::Callee, own.to_vec()), (Relation::Caller, own.to_vec())];
    for distance in 1..=MAX_DISTANCE {
        for (relation, frontier) in frontiers.iter_mut().filter(|(_, frontier)| !frontier.is_empty()) {
            let mut peers = calls.find_peers(frontier.as_slice(), *relation);
            peers.retain(|peer| !path.contains_key(peer));
            path.extend(peers.iter().map(|peer| (peer.clone(), (distance, *relation))));
            *frontier = peers;
        }
    }
    let mut related = Vec::new();
    for change in changes {
        let service = scope.complete_service(&change.service);
        if let Some(&(distance, relation)) = service.and_then(|service| path.get(&service)) {
            related.push(RelatedChange { relation, distance, change });
        }
    }
    related.sort_by_key(|related| (related.distance, Reverse(related.change.time_ms)));
    related.truncate(MAX_CHANGES);
    related
}
