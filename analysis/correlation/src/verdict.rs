//! Rates a deployment by comparing the minutes after it with the half hour before it.
//!
//! A service also changes for reasons other than deployments, such as the time of day. Each comparison is
//! therefore repeated for a control that was not deployed: the old version if it is still running, and
//! otherwise the same time on previous days. A change that the control also shows is expected.
//!
//! [`subject`] finds the deployment, [`cohort`] and [`requests`] load the data, and [`measurement`] applies the tests in
//! [`statistics`] and [`latency`]. [`dependency`] checks whether a regression comes from another service.

mod catalog_cache;
mod cohort;
mod dependency;
mod latency;
mod measurement;
mod requests;
mod statistics;
mod subject;

use std::sync::Arc;

use futures::future::{try_join, try_join_all};
use tricord_api::types::changes::Change;
use tricord_api::types::verdict::{
    ComparisonMethod, DeploymentAnalysis, DeploymentVerdict, MeasurementKind, VerdictMeasurement,
    VerdictReport,
};
use tricord_engine::Error;
use tricord_model::time_units::DAY_MS;

use crate::definitions::EntityDefinitions;
use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use catalog_cache::CatalogCache;
use cohort::{Cohort, CohortData, ServiceEntries};
use statistics::Comparison;

const BASELINE_MS: i64 = 30 * MINUTE_MS;
const MAX_WINDOW_MS: i64 = 60 * MINUTE_MS;
const CONTROL_DAYS: i64 = 3;

/// The deployment to rate.
#[derive(Clone, Debug)]
pub struct VerdictRequest {
    /// The deployed service.
    pub service: ServiceId,
    /// The deployed version. If it is empty, any version matches.
    pub version: String,
    /// The approximate time of the deployment, in Unix milliseconds. The default is the newest deployment.
    pub time_ms: Option<i64>,
    /// The length of the period after the deployment that is rated.
    pub window_ms: i64,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

/// Rates a deployment. It writes nothing.
///
/// # Errors
/// [`Error::BadData`] if the window is invalid or the request matches several services. Also fails if a query
/// exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn rate_deployment(
    session: &CorrelationSession<'_>,
    request: &VerdictRequest,
) -> Result<VerdictReport, Error> {
    if !(2 * MINUTE_MS..=MAX_WINDOW_MS).contains(&request.window_ms) || request.window_ms % MINUTE_MS != 0 {
        return Err(Error::invalid_parameter("window", "must be a whole number of minutes from 2m to 1h"));
    }
    let subject::VerdictSubject { service, change, start_ms, next_ms } =
        subject::find(session, request).await?;
    let mut report = VerdictReport {
        verdict: DeploymentVerdict::NotEnoughData,
        summary: String::new(),
        service,
        change,
        analysis: None,
    };
    let Some(start_ms) = start_ms else {
        report.summary = format!("found no matching deployment of {}", report.service);
        return Ok(report);
    };
    let available_ms =
        (next_ms.unwrap_or(i64::MAX).min(request.now_ms) - start_ms).clamp(0, request.window_ms);
    let minutes = available_ms / MINUTE_MS;
    let catalogs = CatalogCache::new(request.definitions.clone());
    if minutes > 0 {
        let window = Period::new("window", start_ms, start_ms + minutes * MINUTE_MS)?;
        report.analysis =
            Some(analyze(session, &catalogs, &report.service, report.change.as_ref(), window).await?);
    }
    if let Some(analysis) = &report.analysis {
        let explanation =
            dependency::explain_regressions(session, &catalogs, &report.service, analysis, request.now_ms)
                .await?;
        // The failure can hide a real regression, so the deployment is not rated as good either.
        if let Some(explanation) = explanation {
            report.summary = explanation;
            return Ok(report);
        }

        if !analysis.measurements.iter().any(VerdictMeasurement::is_regression)
            && let Some(rating) =
                dependency::rate_rejections(session, &catalogs, &report.service, analysis, request.now_ms)
                    .await?
        {
            (report.verdict, report.summary) = rating;
            return Ok(report);
        }
    }
    let obstacle = if available_ms == request.window_ms {
        session.is_partial().then(|| "some of the data is unavailable".to_owned())
    } else if next_ms.is_some() {
        Some("another deployment followed before the end of the window".to_owned())
    } else {
        Some(format!("only {minutes} of {} minutes have passed", request.window_ms / MINUTE_MS))
    };
    let measurements = report.analysis.as_ref().map(|analysis| analysis.measurements.as_slice());
    (report.verdict, report.summary) = decide(measurements.unwrap_or_default(), obstacle);
    Ok(report)
}

/// Returns the verdict and its summary. `obstacle` is a reason why the deployment cannot be rated as good.
fn decide(measurements: &[VerdictMeasurement], obstacle: Option<String>) -> (DeploymentVerdict, String) {
    if let Some(regression) = measurements.iter().find(|measurement| measurement.is_regression()) {
        return (DeploymentVerdict::Bad, regression.description.clone());
    }
    // Normal CPU and memory usage do not show that the service works.
    let has_activity = measurements
        .iter()
        .any(|measurement| matches!(measurement.kind, MeasurementKind::Errors | MeasurementKind::ErrorLogs));
    match obstacle {
        Some(reason) => (DeploymentVerdict::NotEnoughData, reason),
        None if has_activity => (DeploymentVerdict::Good, "no measurement is worse than expected".to_owned()),
        None => (
            DeploymentVerdict::NotEnoughData,
            "the service has too few requests and log lines before or after the deployment".to_owned(),
        ),
    }
}

async fn load_comparison(
    session: &CorrelationSession<'_>,
    cohorts: &Comparison<Cohort>,
    metrics: cohort::UsageMetrics,
) -> Result<Comparison<CohortData>, Error> {
    let (candidate, baseline) =
        try_join(cohorts.candidate.load(session, metrics), cohorts.baseline.load(session, metrics)).await?;
    Ok(Comparison { candidate, baseline })
}

/// Returns the cohorts of the same time on an earlier day, if the service has data on that day.
async fn control_day(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    window: Period,
    days_ago: i64,
) -> Result<Option<Comparison<Cohort>>, Error> {
    let offset_ms = days_ago * DAY_MS;
    let window = Period::new("control period", window.start_ms - offset_ms, window.end_ms - offset_ms)?;
    let (baseline, catalog) = catalogs.load(session, window).await?;
    let entries = ServiceEntries { directory: &catalog, definitions: &catalogs.definitions, service };
    let has_data = entries.iter().next().is_some();
    Ok(has_data.then(|| Comparison { candidate: entries.cohort(window), baseline: entries.cohort(baseline) }))
}

async fn analyze(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    change: Option<&Change>,
    window: Period,
) -> Result<DeploymentAnalysis, Error> {
    let (baseline, catalog) = catalogs.load(session, window).await?;
    let entries = ServiceEntries { directory: &catalog, definitions: &catalogs.definitions, service };
    let detected = change.filter(|change| change.detected_ms.is_some());
    let [version, previous] =
        detected.map_or(["", ""], |change| [&change.version, &change.previous_version].map(String::as_str));
    if detected.is_none() && change.is_some_and(Change::is_deployment) && entries.has_versions() {
        session
            .warn(format!("the telemetry of {service} shows no new version, so all its instances are rated"));
    }
    let is_old_running = version != previous
        && entries.last_seen_ms(previous)
            >= Some(window.start_ms.max(window.end_ms - 2 * MINUTE_MS) + MINUTE_MS);
    let method = if is_old_running { ComparisonMethod::Versions } else { ComparisonMethod::BeforeAfter };

    let mut candidate = entries.version_cohort(window, version);
    if !is_old_running {
        candidate = candidate.or(entries.cohort(window));
    }
    let cohorts = Comparison { candidate, baseline: entries.cohort(baseline) };
    let metrics = cohorts.baseline.find_usage_metrics(session).await?;
    let observed = load_comparison(session, &cohorts, metrics).await?;
    let mut controls = Vec::new();
    if is_old_running {
        let candidate = entries.version_cohort(window, previous).load(session, metrics).await?;
        controls.push(Comparison { candidate, baseline: observed.baseline.clone() });
    } else {
        let days: Vec<_> =
            (1..=CONTROL_DAYS).map(|days| control_day(session, catalogs, service, window, days)).collect();
        let days: Vec<_> = try_join_all(days).await?.into_iter().flatten().collect();
        // One day at a time, because a day already takes up to ten concurrent queries.
        for day in &days {
            controls.push(load_comparison(session, day, metrics).await?);
        }
    }
    let control_days = if is_old_running { 0 } else { controls.len() };
    let measurements = measurement::measure(&cohorts, metrics, &observed, &controls, !is_old_running);
    Ok(DeploymentAnalysis { method, window, baseline, control_days, measurements })
}
