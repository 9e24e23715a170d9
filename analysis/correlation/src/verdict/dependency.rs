//! Consults the root cause analysis about failing dependencies and rejected requests.
//!
//! The root cause analysis names the suspects. It also suspects a healthy service that a misconfigured version
//! cannot reach, and it ignores the time of day. A suspected service's own telemetry must therefore show a regression too.

use tricord_api::types::causes::Cause;
use tricord_api::types::entities::EntityKind;
use tricord_api::types::verdict::{
    ComparisonMethod, DeploymentAnalysis, DeploymentVerdict, MeasurementKind, VerdictMeasurement,
};
use tricord_engine::Error;

use super::analyze;
use super::catalog_cache::CatalogCache;
use crate::causes::{AnalysisDepth, AnalysisHints, CausesRequest, SystemAnalysis, analyze_system};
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

fn is_own_change(cause: &Cause, service: &ServiceId) -> bool {
    cause.change.is_some() && service.matches(&cause.service)
}

/// Analyzes the window of a deployment, unless the service has no requests.
async fn find_causes(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    analysis: &DeploymentAnalysis,
    now_ms: i64,
    depth: AnalysisDepth,
) -> Result<Option<SystemAnalysis>, Error> {
    if !analysis.measurements.iter().any(|one| one.kind == MeasurementKind::Errors) {
        return Ok(None);
    }

    let request = CausesRequest {
        service: service.clone(),
        window: analysis.window,
        baseline: Some(analysis.baseline),
        onset_ms: None,
        hints: AnalysisHints::default(),
        now_ms,
        definitions: catalogs.definitions.clone(),
    };
    session.skip_over_limit("the root cause analysis", analyze_system(session, &request, depth).await)
}

/// Returns a verdict and its summary if `service` rejects requests that used to succeed, which no measurement counts.
pub(super) async fn rate_rejections(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    analysis: &DeploymentAnalysis,
    now_ms: i64,
) -> Result<Option<(DeploymentVerdict, String)>, Error> {
    let system = find_causes(session, catalogs, service, analysis, now_ms, AnalysisDepth::Routine).await?;
    let mut causes = system
        .filter(|system| system.rejecting.contains(service))
        .map_or_else(Vec::new, |system| system.report.causes);
    causes.retain(|cause| cause.affected.iter().any(|endpoint| endpoint.failed_share > 0.0));
    let failing = causes.into_iter().min_by_key(|cause| !is_own_change(cause, service));

    Ok(failing.map(|cause| {
        let verdict = if is_own_change(&cause, service) {
            DeploymentVerdict::Bad
        } else {
            DeploymentVerdict::NotEnoughData
        };
        (verdict, cause.summary)
    }))
}

/// Describes the failure of a dependency of `service`, if it can explain all regressions of `analysis`.
pub(super) async fn explain_regressions(
    session: &CorrelationSession<'_>,
    catalogs: &CatalogCache,
    service: &ServiceId,
    analysis: &DeploymentAnalysis,
    now_ms: i64,
) -> Result<Option<String>, Error> {
    // If the old version is the control, it already shows the failures of the dependencies.
    if analysis.method == ComparisonMethod::Versions || !may_be_inherited(&analysis.measurements) {
        return Ok(None);
    }
    let Some(system) =
        find_causes(session, catalogs, service, analysis, now_ms, AnalysisDepth::Thorough).await?
    else {
        return Ok(None);
    };

    let causes = &system.report.causes;
    for cause in causes {
        if service.matches(&cause.service) {
            continue;
        }
        let suspect = Box::pin(analyze(session, catalogs, &cause.service, None, analysis.window)).await?;
        if let Some(failure) = find_failure(&suspect.measurements) {
            return Ok(Some(format!(
                "the regression may come from the dependency {}, in which {}",
                cause.service, failure.description
            )));
        }
    }

    // A new statement or address would have made the deployment a cause.
    let is_peer = |cause: &&Cause| {
        !matches!(cause.entity.kind, EntityKind::Service | EntityKind::Host) && cause.harm.is_some()
    };
    let peer =
        causes.first().filter(is_peer).filter(|_| !causes.iter().any(|cause| is_own_change(cause, service)));
    Ok(peer.map(|cause| {
        format!(
            "the regression may come from {}; if it is healthy, check the statements and credentials of the new version",
            describe_entity(&cause.entity)
        )
    }))
}
