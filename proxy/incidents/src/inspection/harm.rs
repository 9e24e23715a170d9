//! Decides how urgent the causes of a root cause analysis are.

use tricord_api::types::causes::{Cause, EvidenceKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::{SILENCE_SYMPTOM, SystemAnalysis};
use tricord_correlation::period::{DAY_MS, HOUR_MS, Period};
use tricord_correlation::session::CorrelationSession;

use super::InspectionRequest;
use super::sources::list_sources;
use super::traffic::read_request_rates;

/// Failures with this harm are critical after [`CRITICAL_DURATION_S`].
const CRITICAL_HARM: f64 = 0.01;
const CRITICAL_DURATION_S: i64 = 120;
/// Any cause with this harm is critical after [`SEVERE_DURATION_S`]. A slowdown reaches it by doubling the time of requests.
const SEVERE_HARM: f64 = 0.05;
const SEVERE_DURATION_S: i64 = 60;
/// The earlier times at which a slowdown or a lack of traffic is usual.
const SEASONS: [(i64, &str); 2] = [(DAY_MS, "yesterday"), (7 * DAY_MS, "a week ago")];
/// Traffic is compared with this many steps of the two hours around an earlier time, because jobs vary in length.
const SEASON_STEPS: i64 = 12;
/// A drop of the traffic is usual if an earlier step had less than this part of the baseline's rate, plus the part that
/// remains now, up to a limit.
const USUAL_DROP_RATIO: f64 = 0.25;
const MAX_REMAINING_RATIO: f64 = 0.3;
/// A service that has sent nothing for this long is down rather than idle.
const MIN_DEAD_MS: i64 = 90_000;

fn has_failures(cause: &Cause) -> bool {
    cause.affected.iter().any(|endpoint| endpoint.failed_share > 0.0)
}

fn rate(cause: &Cause, window: Period) -> Severity {
    let start_s = cause.onset.map_or(window.start_ms / 1000, |onset| onset as i64);
    let duration_s = cause.recovered.map_or(window.end_ms / 1000, |end| end as i64) - start_s;

    let Some(harm) = cause.harm else {
        // Failures that callers handle, and lasting errors that only logs show, may still harm users.
        return match cause.evidence.first().map(|evidence| evidence.kind) {
            Some(EvidenceKind::Errors) => Severity::Warning,
            Some(EvidenceKind::ErrorLogs) if duration_s >= CRITICAL_DURATION_S => Severity::Warning,
            _ => Severity::Info,
        };
    };

    let is_severe = harm >= SEVERE_HARM && duration_s >= SEVERE_DURATION_S;
    let is_lasting = harm >= CRITICAL_HARM && has_failures(cause) && duration_s >= CRITICAL_DURATION_S;
    if is_severe || is_lasting { Severity::Critical } else { Severity::Warning }
}

fn to_finding(cause: Cause, window: Period) -> Finding {
    Finding {
        kind: if cause.harm.is_some() { FindingKind::Harm } else { FindingKind::Anomaly },
        severity: rate(&cause, window),
        entity: cause.entity,
        instance: cause.instance,
        summary: cause.summary,
        symptom: cause.symptom,
        onset_s: cause.onset.map(|onset| onset as i64),
        recovered_s: cause.recovered.map(|end| end as i64),
        predicted_s: None,
        harm: cause.harm,
        confidence: Some(cause.confidence),
        path: cause.path,
        affected: cause.affected,
        change: cause.change,
        evidence: cause.evidence,
    }
}

/// Returns whether a finding is a slowdown that a scheduled job may cause.
fn may_be_scheduled(finding: &Finding) -> bool {
    finding.kind == FindingKind::Harm
        && finding.change.is_none()
        && finding.symptom != SILENCE_SYMPTOM
        && finding.affected.iter().all(|endpoint| endpoint.failed_share == 0.0)
}

/// Lowers by one level the severity of the slowdowns that also had half of their harm a day or a week earlier.
async fn discount_slowdowns(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    findings: &mut [Finding],
) {
    let mut pending: Vec<&mut Finding> =
        findings.iter_mut().filter(|finding| may_be_scheduled(finding)).collect();
    for (offset_ms, name) in SEASONS {
        if pending.is_empty() {
            return;
        }
        // Old data that cannot be read must not hide a current problem.
        let Ok(earlier) = request.analyze(session, offset_ms).await else { continue };

        pending.retain_mut(|finding| {
            let is_alike = |cause: &Cause| {
                cause.entity == finding.entity
                    && cause.symptom == finding.symptom
                    && cause.harm.map(|harm| 2.0 * harm) >= finding.harm
            };
            let is_usual = earlier.report.causes.iter().any(is_alike);
            if is_usual {
                let is_critical = finding.severity == Severity::Critical;
                finding.severity = if is_critical { Severity::Warning } else { Severity::Info };
                finding.summary.push_str(&format!(" The same happened at this time {name}."));
            }
            !is_usual
        });
    }
}

/// Lowers the severity of missing requests if the traffic was as low at about this time a day or a week earlier. Without
/// that history, they are critical only if the service has stopped sending data too.
async fn discount_silence(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    analysis: &SystemAnalysis,
    finding: &mut Finding,
) {
    let Some(service) = finding.nearest_service().cloned() else { return };
    let services = [&service];
    let read_rates = |period, steps| read_request_rates(session, request, &services, period, steps);
    let Ok(normal) = read_rates(analysis.report.baseline.period, 1).await else { return };

    let remaining = finding.affected.first().map_or(0.0, |endpoint| 1.0 - endpoint.failed_share);
    let usual_rate = (USUAL_DROP_RATIO + remaining.clamp(0.0, MAX_REMAINING_RATIO)) * normal[0];

    let end_ms = analysis.report.window.period.end_ms;
    let mut has_history = false;
    for (offset_ms, name) in SEASONS.into_iter().filter(|(offset_ms, _)| *offset_ms < end_ms) {
        let period =
            Period { start_ms: end_ms - offset_ms, end_ms: end_ms - offset_ms }.widen(HOUR_MS, HOUR_MS);
        let rates = read_rates(period, SEASON_STEPS).await.unwrap_or_default();

        // The steps before the first request may precede the service.
        let rates: Vec<f64> = rates.into_iter().skip_while(|rate| *rate == 0.0).collect();
        has_history |= !rates.is_empty();
        if rates.iter().any(|rate| *rate < usual_rate) {
            finding.severity = Severity::Info;
            finding.summary.push_str(&format!(" The traffic was also low at about this time {name}."));
            return;
        }
    }

    let sources = list_sources(analysis.directory.entries(), None);
    let is_alive =
        sources.iter().any(|one| one.entity == service && one.last_seen_ms() > end_ms - MIN_DEAD_MS);
    if is_alive && !has_history {
        finding.severity = Severity::Warning;
    }
}

/// Converts causes to findings. If `lacks_requests` is set, missing requests were only not reported.
pub(super) async fn rate_causes(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    analysis: &SystemAnalysis,
    causes: Vec<Cause>,
    lacks_requests: bool,
) -> Vec<Finding> {
    let real = causes.into_iter().filter(|cause| !(lacks_requests && cause.symptom == SILENCE_SYMPTOM));
    let mut findings: Vec<Finding> =
        real.map(|cause| to_finding(cause, analysis.report.window.period)).collect();

    discount_slowdowns(session, request, &mut findings).await;
    for finding in &mut findings {
        if finding.symptom == SILENCE_SYMPTOM && finding.severity > Severity::Info && finding.change.is_none()
        {
            discount_silence(session, request, analysis, finding).await;
        }
    }
    findings
}
