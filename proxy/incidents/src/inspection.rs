//! Finds the problems of all entities at one time, without rules.
//!
//! An inspection has no state, so it returns the same findings for last week as it did then. It combines these checks:
//!
//! - [`harm`] rates the causes that [root cause analysis](tricord_correlation::causes) finds in the last minutes.
//! - [`states`] finds entities that are down, restart repeatedly or have exhausted a resource.
//! - [`forecast`] extrapolates the usage of resources.
//! - [`missing_data`] finds the sources that have stopped sending.
//! - [SLOs](crate::slos) report their burn rates.
//!
//! [`incidents`](crate::incidents) follows the findings over time.

mod forecast;
mod harm;
mod missing_data;
mod sources;
mod states;
mod traffic;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_api::types::inspection::{Finding, FindingKind, InspectionReport, Severity};
use tricord_correlation::causes::{
    AnalysisDepth, CausesRequest, EXPORT_DELAY_MS, SystemAnalysis, analyze_system,
};
use tricord_correlation::definitions::EntityDefinitions;
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::count_of;
use tricord_proxy_engine::Error;

use crate::slos;
pub(crate) use missing_data::is_total_outage;

/// The length of the period whose requests are compared with the baseline.
const WINDOW_MS: i64 = 2 * MINUTE_MS;
const MAX_FINDINGS: usize = 1_000;

/// The time to inspect.
#[derive(Clone, Debug)]
pub struct InspectionRequest {
    /// The inspected time, in Unix milliseconds.
    pub time_ms: i64,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
    /// A period without problems. By default, it is an hour that ends 30 minutes earlier.
    pub baseline: Option<Period>,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

impl InspectionRequest {
    /// Analyzes the window that ends `offset_ms` before the inspected time.
    async fn analyze(
        &self,
        session: &CorrelationSession<'_>,
        offset_ms: i64,
    ) -> Result<SystemAnalysis, Error> {
        let end_ms = self.time_ms.min(self.now_ms - EXPORT_DELAY_MS).saturating_sub(offset_ms);
        let request = CausesRequest {
            service: ServiceId::default(),
            window: Period::new("inspected time", end_ms.saturating_sub(WINDOW_MS), end_ms)?,
            baseline: self.baseline.filter(|_| offset_ms == 0),
            onset_ms: None,
            now_ms: self.now_ms,
            definitions: Arc::clone(&self.definitions),
        };
        analyze_system(session, &request, AnalysisDepth::Routine).await
    }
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
    let mut analysis = request.analyze(session, 0).await?;
    let window = analysis.report.window.period;
    let causes = std::mem::take(&mut analysis.report.causes);
    let mut checked = std::mem::take(&mut analysis.report.checked);

    let missing = missing_data::detect(session, request, &analysis).await?;
    checked.extend(
        (missing.sources > 0).then(|| format!("recent data of {}", count_of(missing.sources, "source"))),
    );

    let mut findings = harm::rate_causes(session, request, &analysis, causes, missing.lacks_requests).await;
    findings.extend(missing.findings);
    findings.extend(states::detect(&analysis));
    findings.extend(forecast::detect(session, request, &analysis).await?);

    let (slo_count, burning) = slos::find_burning(session, window.end_ms).await?;
    checked.extend((slo_count > 0 && !checked.is_empty()).then(|| count_of(slo_count, "SLO")));
    findings.extend(burning);

    sort_and_deduplicate(&mut findings);
    if findings.len() > MAX_FINDINGS {
        session.warn(format!("listing only the {MAX_FINDINGS} most severe of {} findings", findings.len()));
        findings.truncate(MAX_FINDINGS);
    }
    Ok(InspectionReport { window, baseline: analysis.report.baseline.period, findings, checked })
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
        is_first || finding.kind != FindingKind::Anomaly || finding.severity > Severity::Info
    });
}
