//! Reports rejected objects and failing watches in the log, in metrics and as warnings for the HTTP API.

use std::collections::BTreeSet;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tricord_discovery::ObjectIdentity;
use tricord_runtime::Metrics;

use crate::kind::ObjectKind;

const MAX_WARNINGS: usize = 100;
const MAX_REASON_CHARS: usize = 500;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ObjectLabels {
    kind: &'static str,
    state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WatchLabels {
    kind: &'static str,
}

/// The result of loading one object.
pub(crate) struct ObjectOutcome {
    pub(crate) kind: ObjectKind,
    pub(crate) object: ObjectIdentity,
    pub(crate) rejection: Option<String>,
    /// Whether an earlier version runs in place of the rejected one.
    pub(crate) has_fallback: bool,
    pub(crate) ignored_fields: Vec<String>,
}

/// Reports the results of one loader. The loaders of a process share the metric families.
pub(crate) struct Reporter {
    kinds: &'static [ObjectKind],
    objects: Family<ObjectLabels, Gauge>,
    watch_errors: Family<WatchLabels, Gauge>,
    /// The kinds in `watch_errors`, which are reset when their last watch stops.
    watched_kinds: BTreeSet<&'static str>,
    /// The problems of the previous report, which are not logged again.
    logged: BTreeSet<String>,
}

impl Reporter {
    pub(crate) fn new(kinds: &'static [ObjectKind], metrics: &Metrics) -> Self {
        Self {
            kinds,
            objects: metrics
                .family("tricord_operator_objects", "Prometheus Operator objects, loaded or rejected"),
            watch_errors: metrics
                .family("tricord_operator_watch_errors", "Failing watches for Prometheus Operator objects"),
            watched_kinds: BTreeSet::new(),
            logged: BTreeSet::new(),
        }
    }

    /// Updates the metrics, logs the new problems and returns the warnings.
    pub(crate) fn report(
        &mut self,
        outcomes: &[ObjectOutcome],
        watches: &[(&'static str, Option<String>)],
    ) -> Vec<String> {
        self.update_metrics(outcomes, watches);

        let mut problems = Vec::new();
        for (kind, error) in watches {
            let Some(error) = error else { continue };
            let problem = format!("cannot watch {kind} objects; keeping the last known ones: {error}");
            if !self.logged.contains(&problem) {
                tracing::warn!(
                    kind,
                    error,
                    "cannot watch operator objects; check the CRDs, RBAC and the API server"
                );
            }
            problems.push(problem);
        }
        for ObjectOutcome { kind, object, rejection, has_fallback, ignored_fields } in outcomes {
            let ObjectIdentity { namespace, name, .. } = object;
            let (state, reason) = match rejection {
                Some(reason) if *has_fallback => {
                    ("is rejected", shorten(reason) + "; its last valid version still runs")
                }
                Some(reason) => ("is rejected", shorten(reason)),
                None if ignored_fields.is_empty() => continue,
                None => ("has unknown fields, which are ignored", shorten(&ignored_fields.join(", "))),
            };

            let problem = format!("{} {namespace}/{name} {state}: {reason}", kind.as_str());
            if !self.logged.contains(&problem) {
                tracing::warn!(kind = kind.as_str(), namespace, name, reason, "an operator object {state}");
            }
            problems.push(problem);
        }
        self.logged = problems.iter().cloned().collect();

        let omitted = problems.len().saturating_sub(MAX_WARNINGS);
        if omitted > 0 {
            problems.truncate(MAX_WARNINGS);
            problems.push(format!("{omitted} more problems of operator objects are only in the log"));
        }
        problems
    }

    fn update_metrics(&mut self, outcomes: &[ObjectOutcome], watches: &[(&'static str, Option<String>)]) {
        for kind in self.kinds {
            for (state, is_rejected) in [("loaded", false), ("rejected", true)] {
                let matches = |outcome: &&ObjectOutcome| {
                    outcome.kind == *kind && outcome.rejection.is_some() == is_rejected
                };
                let count = outcomes.iter().filter(matches).count();
                self.objects.get_or_create(&ObjectLabels { kind: kind.as_str(), state }).set(count as i64);
            }
        }

        self.watched_kinds.extend(watches.iter().map(|(kind, _)| *kind));
        for &kind in &self.watched_kinds {
            let count = watches.iter().filter(|(watched, error)| *watched == kind && error.is_some()).count();
            self.watch_errors.get_or_create(&WatchLabels { kind }).set(count as i64);
        }
    }
}

/// Limits the length of a reason. Removes its position, which refers to JSON that the user has never seen, and
/// serde's list of all valid fields.
fn shorten(reason: &str) -> String {
    let reason = reason.rsplit_once(" at line ").map_or(reason, |(start, _)| start);
    let is_unknown_field = reason.contains("unknown field `");
    let parts = reason.split_once(", expected ").filter(|_| is_unknown_field);
    parts.map_or(reason, |(start, _)| start).chars().take(MAX_REASON_CHARS).collect()
}
