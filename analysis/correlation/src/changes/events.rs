//! Changes that arrive as log events with OpenTelemetry's deployment, CI/CD, VCS and feature flag attributes.
//!
//! The data nodes filter by metadata that ordinary records do not have, so they skip blocks without reading
//! lines. They return only the first timestamp of each distinct event per step. An event that repeats, such as
//! the evaluation of a feature flag, therefore takes little space and becomes a single change.

use std::collections::BTreeMap;

use tricord_api::types::changes::{Change, ChangeEvidence, ChangeSource, DEPLOYMENT};
use tricord_engine::Error;
use tricord_logql::metric::MetricSeries;
use tricord_model::text::quote;

use crate::QueryLanguage;
use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// Selects the events. IDs and revisions are not sufficient, because applications add them to every record.
const EVENT_FILTER: &str = concat!(
    r#"event_name=~"(?i)[^ ]*(deploy|release|rollout|rollback|cicd|vcs|feature_flag)[^ ]*""#,
    r#" or deployment_status!="" or cicd_pipeline_result!="""#
);
const STREAM_LABELS: [&str; 4] =
    ["service_name", "service_namespace", "deployment_environment_name", "deployment_environment"];
const ATTRIBUTES: [&str; 14] = [
    "event_name",
    "deployment_id",
    "deployment_name",
    "deployment_status",
    "cicd_pipeline_name",
    "cicd_pipeline_run_id",
    "cicd_pipeline_result",
    "vcs_change_id",
    "vcs_ref_head_revision",
    "service_version",
    "feature_flag_key",
    "feature_flag_variant",
    "feature_flag_result_variant",
    "feature_flag_result_value",
];
const MIN_STEP_MS: i64 = 10 * MINUTE_MS;
const MAX_STEPS: i64 = 200;
/// An event is a new change if no equal event precedes it within this number of steps.
const QUIET_STEPS: i64 = 3;

/// The labels and attributes that a group of events has in common.
#[derive(Clone, Copy)]
struct EventAttributes<'a>(&'a [(String, String)]);

/// The meaning of an event. Events with equal kinds and subjects report the same change.
struct EventSummary {
    kind: &'static str,
    subject: String,
    outcome: String,
}

impl<'a> EventAttributes<'a> {
    /// Returns the first of these attributes that is not empty.
    fn first(self, names: &[&str]) -> &'a str {
        let get = |name: &&str| self.0.iter().find(|(label, value)| label == name && !value.is_empty());
        names.iter().find_map(get).map_or("", |(_, value)| value.as_str())
    }

    /// Joins `prefix` and the values of these attributes. Returns `None` if all values are empty.
    fn phrase(self, prefix: &str, names: &[&str]) -> Option<String> {
        let values = names.iter().map(|name| self.first(&[*name])).filter(|value| !value.is_empty());
        let values: Vec<&str> = values.collect();
        (!values.is_empty()).then(|| format!("{prefix} {}", values.join(" ")))
    }

    fn service(self) -> ServiceId {
        let [name, namespace, environment, deprecated] = STREAM_LABELS;
        ServiceId {
            environment: self.first(&[environment, deprecated]).to_owned(),
            namespace: self.first(&[namespace]).to_owned(),
            name: self.first(&[name]).to_owned(),
        }
    }

    /// Returns `None` if the event has no attribute that describes a change.
    fn summarize(self) -> Option<EventSummary> {
        let summary = |kind: &'static str, subject: String, outcome: &str| EventSummary {
            kind,
            subject,
            outcome: self.first(&[outcome]).to_owned(),
        };
        let name = self.first(&["event_name"]).to_ascii_lowercase();
        if name.contains("feature_flag") {
            let flag = self.phrase("feature flag", &["feature_flag_key"])?;
            let variants =
                ["feature_flag_result_variant", "feature_flag_variant", "feature_flag_result_value"];
            let subject = match self.first(&variants) {
                "" => flag,
                variant => format!("{flag} is {variant}"),
            };
            return Some(summary("feature_flag", subject, ""));
        }
        let deployment = self.phrase(DEPLOYMENT, &["deployment_name", "deployment_id"]).or_else(|| {
            let is_deployment = name.starts_with("deploy") || !self.first(&["deployment_status"]).is_empty();
            let release = self.phrase("deployment of", &["service_version", "vcs_ref_head_revision"]);
            is_deployment.then(|| release.unwrap_or_else(|| DEPLOYMENT.to_owned()))
        });
        if let Some(subject) = deployment {
            return Some(summary(DEPLOYMENT, subject, "deployment_status"));
        }
        if let Some(subject) = self.phrase("pipeline", &["cicd_pipeline_name", "cicd_pipeline_run_id"]) {
            return Some(summary("pipeline", subject, "cicd_pipeline_result"));
        }
        // Many services have the revision as a resource attribute, so it counts only in a VCS event.
        let commit = self.phrase("commit", &["vcs_ref_head_revision"]).filter(|_| name.contains("vcs"));
        self.phrase("code change", &["vcs_change_id"]).or(commit).map(|subject| summary("code", subject, ""))
    }

    /// Returns the LogQL query for the events.
    fn query(self) -> String {
        let matcher = |name: &str| format!("{name}={}", quote(self.first(&[name])));
        let mut query = format!("{{{}}}", STREAM_LABELS.map(matcher).join(", "));
        for name in ATTRIBUTES.into_iter().filter(|name| !self.first(&[*name]).is_empty()) {
            query.push_str(&format!(" | {}", matcher(name)));
        }
        query
    }
}

/// Returns a query for the time in milliseconds of each distinct event's first occurrence in a step.
fn first_times_query(step_ms: i64) -> String {
    let timestamp =
        "label_format change_time_ms=`{{ __timestamp__ | unixEpochMillis }}` | unwrap change_time_ms";
    format!(
        r#"min_over_time({{service_name=~".+"}} | {EVENT_FILTER} | {timestamp} [{step_ms}ms]) by ({}, {})"#,
        STREAM_LABELS.join(", "),
        ATTRIBUTES.join(", ")
    )
}

/// Returns the changes that start in `period`.
pub(super) async fn load(session: &CorrelationSession<'_>, period: Period) -> Result<Vec<Change>, Error> {
    let step_ms = MIN_STEP_MS * (1 + period.duration_ms() / (MIN_STEP_MS * MAX_STEPS));
    let [first, last] = [period.start_ms, period.end_ms].map(|time_ms| time_ms / step_ms);
    let range = Period::new("time range", (first - QUIET_STEPS).max(0) * step_ms, (last + 1) * step_ms)?;
    let series = session.evaluate_logql_in_steps(&first_times_query(step_ms), range, step_ms).await;
    let series = session.skip_over_limit("change events", series)?.unwrap_or_default();
    let mut changes = group_events(&series, QUIET_STEPS * step_ms);
    changes.retain(|change| change.time_ms >= period.start_ms);
    Ok(changes)
}

/// Turns each sequence of equal events into a change. A gap longer than `quiet_ms` ends a sequence.
fn group_events(series: &[MetricSeries], quiet_ms: i64) -> Vec<Change> {
    let mut by_subject: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for series in series {
        let event = EventAttributes(&series.labels);
        let Some(EventSummary { kind, subject, outcome }) = event.summarize() else { continue };
        let occurrences = series.points.iter().map(|(_, time_ms)| (*time_ms as i64, event, outcome.clone()));
        by_subject.entry((event.service(), kind, subject)).or_default().extend(occurrences);
    }
    let mut changes = Vec::new();
    for ((service, kind, subject), mut occurrences) in by_subject {
        occurrences.sort_by_key(|(time_ms, ..)| *time_ms);
        for sequence in occurrences.chunk_by(|a, b| b.0 - a.0 <= quiet_ms) {
            let (time_ms, event, _) = &sequence[0];
            let evidence = ChangeEvidence::new(QueryLanguage::Logql, event.query(), *time_ms);
            let mut change = Change::new(ChangeSource::Event, service.clone(), *time_ms, kind, evidence);
            if kind != "feature_flag" {
                change.version = event.first(&["service_version"]).to_owned();
                change.revision = event.first(&["vcs_ref_head_revision"]).to_owned();
            }
            change.description = match sequence.iter().rfind(|(.., outcome)| !outcome.is_empty()) {
                Some((.., outcome)) => format!("{subject}: {outcome}"),
                None => subject.clone(),
            };
            changes.push(change);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each event is its attributes, as in `a=b c=d`, and the minutes in which it occurs.
    fn check(events: &[(&str, &[i64])], expected: &[(i64, &str)]) {
        let to_series = |(attributes, minutes): &(&str, &[i64])| {
            let pairs = attributes.split(' ').filter_map(|pair| pair.split_once('='));
            let pairs = pairs.chain([("service_name", "cart")]);
            MetricSeries {
                labels: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                points: minutes.iter().map(|minute| (0, (minute * MINUTE_MS) as f64)).collect(),
            }
        };
        let changes = group_events(&events.iter().map(to_series).collect::<Vec<_>>(), 30 * MINUTE_MS);
        for change in &changes {
            tricord_logql::parse(&change.evidence_query().1).unwrap();
        }
        let actual = changes.iter().map(|change| (change.time_ms / MINUTE_MS, change.description.as_str()));
        assert_eq!(actual.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn query_parses() {
        tricord_logql::parse(&first_times_query(MIN_STEP_MS)).unwrap();
    }

    #[test]
    fn events_of_one_deployment_are_one_change() {
        let started = ("event_name=deployment.started deployment_id=7", &[1][..]);
        check(&[("deployment_id=7 deployment_status=failed", &[3]), started], &[(1, "deployment 7: failed")]);
    }

    #[test]
    fn flag_changes_when_a_variant_starts_to_be_served() {
        let flag = "event_name=feature_flag.evaluation feature_flag_key=beta feature_flag_result_variant";
        let (off, on) = (format!("{flag}=off"), format!("{flag}=on"));
        check(
            &[(off.as_str(), &[0, 10, 60]), (on.as_str(), &[15, 20, 30, 40, 50])],
            &[
                (0, "feature flag beta is off"),
                (60, "feature flag beta is off"),
                (15, "feature flag beta is on"),
            ],
        );
    }

    #[test]
    fn revision_alone_counts_only_in_a_vcs_event() {
        check(&[("event_name=lock.release vcs_ref_head_revision=abc", &[1])], &[]);
        check(&[("event_name=vcs.push vcs_ref_head_revision=abc", &[1])], &[(1, "commit abc")]);
    }
}
