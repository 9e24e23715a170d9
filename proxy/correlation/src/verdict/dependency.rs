//! Finds a failing dependency that explains a regression.
//!
//! The root cause analysis names the suspects. It also suspects a healthy service that a misconfigured version
//! cannot reach, and it ignores the time of day. The suspect's own telemetry must therefore show a regression too.

use tricord_api::types::verdict::{
    ComparisonMethod, DeploymentAnalysis, MeasurementKind, VerdictMeasurement,
};
use tricord_proxy_engine::Error;

use super::analyze;
use super::catalog_cache::CatalogCache;
use crate::causes::{AnalysisDepth, CausesRequest, analyze_system};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use crate::wording::describe_entity;

fn is_usage(measurement: &VerdictMeasurement) -> bool {
    matches!(measurement.kind, MeasurementKind::Cpu | MeasurementKind::Memory)
}

/// Returns whether there are regressions, and a failing dependency can cause all of them.
fn may_be_inherited(measurements: &[VerdictMeasurement]) -> bool {
    let regressions = || measurements.iter().filter(|measurement| measurement.is_regression());
    regressions().next().is_some()
        && !regressions()
            .any(|regression| is_usage(regression) || regression.kind == MeasurementKind::Requests)
}

/// Returns a regression of a service that affects its callers.
fn find_failure(measurements: &[VerdictMeasurement]) -> Option<&VerdictMeasurement> {
    measurements.iter().filter(|measurement| measurement.is_regression()).find(|regression| {
        match regression.kind {
            MeasurementKind::Errors | MeasurementKind::Latency | MeasurementKind::SlowRequests => true,
            // A service that still reports its CPU or memory usage is up, and has only lost its callers.
            MeasurementKind::Requests => !measurements.iter().any(is_usage),
            MeasurementKind::ErrorLogs
            | MeasurementKind::Cpu
            | MeasurementKind::Memory
            | MeasurementKind::Calls => false,
        }
    })
}

/// Describes the failure of a dependency of `service`, if it can explain all regressions of `analysis`.
pub(super) async fn explain_regressions(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    analysis: &DeploymentAnalysis,
    now_ms: i64,
) -> Result<Option<String>, Error> {
    let has_requests = analysis.measurements.iter().any(|one| one.kind == MeasurementKind::Errors);
    // If the old version is the control, it already shows the failures of the dependencies.
    if analysis.method == ComparisonMethod::Versions
        || !has_requests
        || !may_be_inherited(&analysis.measurements)
    {
        return Ok(None);
    }
    let (window, baseline) = (analysis.window, Some(analysis.baseline));
    let definitions = catalogs.definitions.clone();
    let request =
        CausesRequest { service: service.clone(), window, baseline, onset_ms: None, now_ms, definitions };
    let result = analyze_system(session, &request, AnalysisDepth::Thorough).await;
    let Some(system) = session.skip_over_limit("the dependencies", result)? else { return Ok(None) };

    if let Some(cause) = system.report.causes.first().filter(|cause| system.outages.contains(&cause.entity)) {
        let name = describe_entity(&cause.entity);
        return Ok(Some(format!(
            "the regression may come from {name}, which is down or also fails for other services"
        )));
    }
    for cause in system.report.causes {
        if service.matches(&cause.service) {
            continue;
        }
        let suspect = Box::pin(analyze(session, catalogs, &cause.service, None, window)).await?;
        if let Some(failure) = find_failure(&suspect.measurements) {
            return Ok(Some(format!(
                "the regression may come from the dependency {}, in which {}",
                cause.service, failure.description
            )));
        }
    }
    Ok(None)
}
