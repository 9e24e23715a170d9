//! Finds the problems of all entities at one time, without rules.
//!
//! Detection is cheap: each check reads the last minutes, and compares them with a threshold or with cached summaries of
//! the past. Only what a check selects is read in detail and explained. The summaries follow from the stored data, so an
//! inspection returns the same findings for last week as it did then, on any proxy.
//!
//! - [`abrupt`] compares the requests of each service with its last hour, and [`seasonal`] with its daily [`history`].
//! - [`harm`] explains those changes with [root cause analysis](tricord_correlation::causes), and [`severity`] rates them.
//! - [`error_logs`] finds additional error lines and new error messages.
//! - [`states`] finds entities that are down, restart repeatedly or have exhausted a resource.
//! - [`conditions`] evaluates the known bad states of other systems, and [`heartbeats`] the runs of jobs.
//! - [`pressure`] compares backlogs and waiting times with their history, and [`forecast`] extrapolates usage.
//! - [`missing_data`] finds the sources and [`hosts`] that have stopped sending, whatever [`rule_results`] continue.
//! - [SLOs](crate::slos) report their burn rates.
//!
//! Planned [`removals`], [`imports`] and disabled [`checks`] lower a finding to `info`. [`incidents`](crate::incidents)
//! follows the findings over time. [`pauses`] tells it where one problem ends and the next one starts, and [`recovery`]
//! which problems may continue unseen.

mod abrupt;
pub mod checks;
mod conditions;
mod context;
mod error_logs;
mod forecast;
mod harm;
pub mod heartbeats;
mod history;
mod hosts;
mod imports;
mod indicator;
mod metric_history;
mod missing_data;
mod pauses;
mod presence;
mod pressure;
mod recovery;
mod removals;
mod rule_results;
mod seasonal;
mod severity;
mod sources;
mod states;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_api::types::incidents::Incident;
use tricord_api::types::inspection::{Finding, FindingKind, InspectionReport, Severity};
use tricord_correlation::definitions::EntityDefinitions;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::count_of;
use tricord_engine::Error;

use crate::{slos, store};
use abrupt::BaselineLevels;
use context::{InspectedResources, InspectionContext};
pub(crate) use missing_data::{is_silent_source, is_total_outage};
pub(crate) use pauses::IncidentPause;

const MAX_FINDINGS: usize = 1_000;

/// What the caller knows about the arrival of a tenant's data. It distinguishes an import from data that has stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum IngestionState {
    /// Nothing is known.
    #[default]
    Unknown,
    /// Data has just arrived.
    Receiving,
    /// The previous inspection was an interval ago, or the tenant had nothing to inspect then.
    Monitored,
}

/// The time to inspect.
#[derive(Clone, Debug)]
pub struct InspectionRequest {
    /// The inspected time, in Unix milliseconds.
    pub time_ms: i64,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
    /// Whether to search a small tenant for findings of the severity `info` too.
    pub wants_minor_findings: bool,
    /// What is known about the arrival of the data.
    pub ingestion: IngestionState,
    /// Whether data is arriving, and only started to a few inspections ago. Old data is then an import or a backlog.
    pub may_be_catching_up: bool,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

/// The result of all checks, with the parts that only incidents use.
pub(crate) struct InspectionOutcome {
    pub(crate) report: InspectionReport,
    pub(crate) pauses: Vec<IncidentPause>,
    /// Whether requests may be missing from the data although they were served.
    pub(crate) lacks_requests: bool,
    /// The problems of incidents that were not found, although nothing shows that they have ended.
    pub(crate) unconfirmed: Vec<Finding>,
}

/// Runs all checks.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn inspect(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
) -> Result<InspectionReport, Error> {
    let incidents = store::load(session).await?;
    let mut report = run_checks(session, request, &incidents).await?.report;

    let count = report.findings.len();
    if count > MAX_FINDINGS {
        session.warn(format!("listing only the {MAX_FINDINGS} most severe of {count} findings"));
        report.findings.truncate(MAX_FINDINGS);
    }
    Ok(report)
}

/// Like [`inspect`], given the tenant's incidents, and with all findings.
#[tricord_runtime::boxed_future]
pub(crate) async fn run_checks(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    incidents: &[Incident],
) -> Result<InspectionOutcome, Error> {
    let resources = InspectedResources::load(session, request).await?;
    let mut context = InspectionContext::new(session, request, &resources, incidents).await?;
    let mut checked = context.describe_data();

    let missing = missing_data::detect(&context).await?;
    context.lacks_requests = missing.lacks_requests;
    checked.extend(
        (missing.sources > 0).then(|| format!("recent data of {}", count_of(missing.sources, "source"))),
    );

    let logs = error_logs::detect(&context).await?;
    let levels = BaselineLevels::load(&context).await?;
    let mut findings = harm::detect(&context, &levels, logs.changed).await?;
    findings.extend(missing.findings);
    findings.extend(logs.new_messages);

    let jobs = heartbeats::load(&context).await?;
    checked.extend((!jobs.is_empty()).then(|| count_of(jobs.len(), "heartbeat")));
    findings.extend(
        jobs.iter().filter_map(|(labels, job)| heartbeats::describe(labels, job, context.window.end_ms)),
    );

    let rare_metrics: Vec<String>;
    if context.reader.has_metrics() {
        rare_metrics = sources::find_rare_metrics(&context).await?;
        context.reader.rare_metrics = &rare_metrics;

        let mut states = states::detect(&context).await?;
        states.extend(conditions::detect(&context).await?);
        states.extend(pressure::detect(&context).await?.iter().cloned());
        states.extend(forecast::detect(&context).await?.iter().cloned());
        context.assign_peers(&mut states).await?;
        findings.extend(states);
        removals::discount(&context, &mut findings).await?;
    }
    checks::discount_disabled(session, &mut findings).await?;
    imports::discount(&context, &mut findings).await?;
    imports::discount_backlog(&context, &mut findings);

    let (slo_count, burning) = slos::find_burning(session, context.window.end_ms).await?;
    checked.extend((slo_count > 0 && !checked.is_empty()).then(|| count_of(slo_count, "SLO")));
    findings.extend(burning);

    sort_and_deduplicate(&mut findings);

    let unconfirmed = recovery::list_unconfirmed(&context, &findings).await?;
    let pauses = pauses::detect(&context, &levels, &findings);
    let report = InspectionReport { window: context.window, baseline: context.baseline, findings, checked };
    Ok(InspectionOutcome { report, pauses, lacks_requests: missing.lacks_requests, unconfirmed })
}

/// Lowers the severity of a finding, and appends a sentence with the reason.
fn lower_severity(finding: &mut Finding, severity: Severity, reason: &str) {
    if severity < finding.severity {
        finding.severity = severity;
        finding.summary = format!("{} {reason}", finding.summary).trim_end().to_owned();
    }
}

/// Keeps the worst finding of each problem, and drops the minor anomalies of entities that have other findings.
fn sort_and_deduplicate(findings: &mut Vec<Finding>) {
    findings.sort_by_key(|finding| (Reverse(finding.severity), finding.kind, finding.predicted_s));

    let mut problems = BTreeSet::new();
    findings
        .retain(|finding| problems.insert((finding.entity.clone(), finding.kind, finding.symptom.clone())));

    let mut entities = BTreeSet::new();
    findings.retain(|finding| {
        let is_first = entities.insert(finding.entity.clone());
        is_first
            || finding.kind != FindingKind::Anomaly
            || finding.severity > Severity::Info
            || finding.confidence.is_none()
    });
}
