//! Combines the reports that different sources make of one deployment.

use std::collections::BTreeMap;

use tricord_api::types::changes::{Change, ChangeSource, ROLLBACK};
use tricord_model::is_compatible;

use super::rollouts;
use crate::period::MINUTE_MS;

/// Reports of one deployment are at most this far apart. A pipeline reports it before or after the rollout.
pub(crate) const MAX_REPORT_DISTANCE_MS: i64 = 15 * MINUTE_MS;

/// Returns whether two versions are equal, ignoring the prefix of a tag such as `v1.2`.
pub(crate) fn is_same_version(a: &str, b: &str) -> bool {
    !a.is_empty() && a.trim_start_matches('v') == b.trim_start_matches('v')
}

fn is_same_deployment(known: &Change, report: &Change) -> bool {
    if (known.time_ms - report.time_ms).abs() > MAX_REPORT_DISTANCE_MS {
        return false;
    }
    let is_same_release = match (known.version.as_str(), report.version.as_str()) {
        ("", _) | (_, "") => is_compatible(&known.revision, &report.revision),
        (a, b) => is_same_version(a, b) || (!known.revision.is_empty() && known.revision == report.revision),
    };
    is_same_release
        && known.is_deployment()
        && report.is_deployment()
        && known.sources.is_disjoint(&report.sources)
        && is_compatible(&known.service.namespace, &report.service.namespace)
        && is_compatible(&known.service.environment, &report.service.environment)
}

fn absorb(known: &mut Change, report: Change) {
    known.time_ms = known.time_ms.min(report.time_ms);
    if report.kind == ROLLBACK {
        known.kind = report.kind;
    }
    if !known.sources.contains(&ChangeSource::Api) && report.description != rollouts::DESCRIPTION {
        known.description = report.description;
    }
    known.sources.extend(report.sources);
    for (field, value) in [(&mut known.version, report.version), (&mut known.revision, report.revision)] {
        if field.is_empty() {
            *field = value;
        }
    }
}

/// Adds each of the `reported` changes to the nearest report of the same deployment, or else to the list.
pub(super) fn merge_reports(detected: Vec<Change>, reported: Vec<Change>) -> Vec<Change> {
    let mut by_service: BTreeMap<String, Vec<Change>> = BTreeMap::new();
    for change in detected {
        by_service.entry(change.service.name.clone()).or_default().push(change);
    }
    for report in reported {
        let changes = by_service.entry(report.service.name.clone()).or_default();
        let same = changes.iter_mut().filter(|known| is_same_deployment(known, &report));
        match same.min_by_key(|known| (known.time_ms - report.time_ms).abs()) {
            Some(known) => absorb(known, report),
            None => changes.push(report),
        }
    }
    by_service.into_values().flatten().collect()
}
