//! Combines the reports that different sources make of one deployment.

use std::collections::BTreeMap;

use tricord_api::types::changes::{Change, ChangeSource, ROLLBACK};
use tricord_model::is_compatible;

use crate::period::MINUTE_MS;

/// Reports of one deployment are at most this far apart. A pipeline reports it before or after the rollout.
pub const MAX_REPORT_DISTANCE_MS: i64 = 15 * MINUTE_MS;

/// The kind of a report, which determines whether its description replaces that of a known change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReportKind {
    /// A change that a user or a tool has described.
    Described,
    /// A Kubernetes rollout, whose description is generic.
    Rollout,
}

/// Returns whether two versions are equal, ignoring the prefix of a tag such as `v1.2`.
pub fn is_same_version(a: &str, b: &str) -> bool {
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

fn absorb(known: &mut Change, report: Change, report_kind: ReportKind) {
    known.time_ms = known.time_ms.min(report.time_ms);
    if report.kind == ROLLBACK {
        known.kind = report.kind;
    }
    if !known.sources.contains(&ChangeSource::Api) && report_kind == ReportKind::Described {
        known.description = report.description;
    }
    known.sources.extend(report.sources);
    for (field, value) in [(&mut known.version, report.version), (&mut known.revision, report.revision)] {
        if field.is_empty() {
            *field = value;
        }
    }
}

/// Adds each of the `reported` changes, and then each of the `rollouts`, to the nearest report of the same
/// deployment, or else to the list.
pub(super) fn merge_reports(
    detected: Vec<Change>,
    reported: Vec<Change>,
    rollouts: Vec<Change>,
) -> Vec<Change> {
    let mut by_service: BTreeMap<String, Vec<Change>> = BTreeMap::new();
    for change in detected {
        by_service.entry(change.service.name.clone()).or_default().push(change);
    }

    let reported = reported.into_iter().map(|report| (report, ReportKind::Described));
    let rollouts = rollouts.into_iter().map(|report| (report, ReportKind::Rollout));
    for (report, report_kind) in reported.chain(rollouts) {
        let changes = by_service.entry(report.service.name.clone()).or_default();
        let same = changes.iter_mut().filter(|known| is_same_deployment(known, &report));
        match same.min_by_key(|known| (known.time_ms - report.time_ms).abs()) {
            Some(known) => absorb(known, report, report_kind),
            None => changes.push(report),
        }
    }
    by_service.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use tricord_api::types::changes::{ChangeEvidence, DEPLOYMENT};

    use super::*;
    use crate::QueryLanguage;
    use crate::resource::ServiceId;

    fn deployment(source: ChangeSource, description: &str) -> Vec<Change> {
        let evidence = ChangeEvidence::new(QueryLanguage::Logql, String::new(), MINUTE_MS);
        let change = Change::new(source, ServiceId::default(), MINUTE_MS, DEPLOYMENT, evidence);
        vec![Change { description: description.to_owned(), ..change }]
    }

    #[test]
    fn kind_of_report_decides_whether_its_description_is_used() {
        let text = "Kubernetes rollout";
        for (reported, rollouts, expected) in [
            (deployment(ChangeSource::Api, text), Vec::new(), text),
            (Vec::new(), deployment(ChangeSource::Event, text), "new version"),
        ] {
            let merged = merge_reports(deployment(ChangeSource::Detected, "new version"), reported, rollouts);
            let descriptions: Vec<&str> = merged.iter().map(|change| change.description.as_str()).collect();
            assert_eq!(descriptions, [expected]);
        }
    }
}
