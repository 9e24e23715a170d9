//! Decides how urgent the causes of a root cause analysis are.

use tricord_api::types::causes::{Cause, EvidenceKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};

use super::InspectionRequest;
use crate::causes::SILENCE_SYMPTOM;
use crate::period::{DAY_MS, Period};
use crate::session::CorrelationSession;

/// Failures with this harm are critical after [`CRITICAL_DURATION_S`].
const CRITICAL_HARM: f64 = 0.01;
const CRITICAL_DURATION_S: i64 = 120;
/// Any cause with this harm is critical after [`SEVERE_DURATION_S`]. A slowdown reaches it by doubling the time of requests.
const SEVERE_HARM: f64 = 0.05;
const SEVERE_DURATION_S: i64 = 60;
/// The earlier times at which a slowdown or a lack of traffic is usual.
const SEASONS: [(i64, &str); 2] = [(DAY_MS, "yesterday"), (7 * DAY_MS, "a week ago")];

fn has_failures(cause: &Cause) -> bool {
    cause.affected.iter().any(|endpoint| endpoint.failed_share > 0.0)
}

fn rate(cause: &Cause, window: Period) -> Severity {
    let Some(harm) = cause.harm else {
        // Failures that callers handle, and errors that only logs show, may still harm users.
        let kind = cause.evidence.first().map(|evidence| evidence.kind);
        let is_failing = matches!(kind, Some(EvidenceKind::Errors | EvidenceKind::ErrorLogs));
        return if is_failing { Severity::Warning } else { Severity::Info };
    };

    let start_s = cause.onset.map_or(window.start_ms / 1000, |onset| onset as i64);
    let duration_s = cause.recovered.map_or(window.end_ms / 1000, |end| end as i64) - start_s;
    let is_severe = harm >= SEVERE_HARM && duration_s >= SEVERE_DURATION_S;
    let is_lasting = harm >= CRITICAL_HARM && has_failures(cause) && duration_s >= CRITICAL_DURATION_S;
    if is_severe || is_lasting { Severity::Critical } else { Severity::Warning }
}

fn to_finding(cause: Cause, window: Period) -> Finding {
    Finding {
        kind: if cause.harm.is_some() { FindingKind::Harm } else { FindingKind::Anomaly },
        severity: rate(&cause, window),
        entity: cause.entity,
        summary: cause.summary,
        symptom: cause.symptom,
        onset_s: cause.onset.map(|onset| onset as i64),
        recovered_s: cause.recovered.map(|end| end as i64),
        predicted_s: None,
        harm: cause.harm,
        path: cause.path,
        affected: cause.affected,
        change: cause.change,
        evidence: cause.evidence,
    }
}

/// Returns whether a finding may be the effect of a scheduled job or of the daily course of the traffic.
fn may_be_seasonal(finding: &Finding) -> bool {
    let is_slowdown = finding.affected.iter().all(|endpoint| endpoint.failed_share == 0.0);
    let is_critical_slowdown = is_slowdown && finding.severity == Severity::Critical;
    let is_silence = finding.symptom == SILENCE_SYMPTOM && finding.severity > Severity::Info;
    finding.change.is_none() && (is_critical_slowdown || is_silence)
}

/// Lowers the severity of the findings that also had at least half of their harm a day or a week earlier.
async fn discount_seasonal(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    findings: &mut [Finding],
) {
    for (offset_ms, name) in SEASONS {
        if !findings.iter().any(may_be_seasonal) {
            return;
        }
        // Old data that cannot be read must not hide a current problem.
        let Ok(earlier) = request.analyze(session, offset_ms).await else { continue };

        for finding in findings.iter_mut().filter(|finding| may_be_seasonal(finding)) {
            let is_alike = |cause: &Cause| {
                cause.entity == finding.entity
                    && cause.symptom == finding.symptom
                    && cause.harm.map(|harm| 2.0 * harm) >= finding.harm
            };
            if earlier.report.causes.iter().any(is_alike) {
                finding.severity =
                    if finding.symptom == SILENCE_SYMPTOM { Severity::Info } else { Severity::Warning };
                finding.summary.push_str(&format!(" The same happened at this time {name}."));
            }
        }
    }
}

/// Converts causes to findings. If `lacks_requests` is set, missing requests were only not reported.
pub(super) async fn rate_causes(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    causes: Vec<Cause>,
    window: Period,
    lacks_requests: bool,
) -> Vec<Finding> {
    let real = causes.into_iter().filter(|cause| !(lacks_requests && cause.symptom == SILENCE_SYMPTOM));
    let mut findings: Vec<Finding> = real.map(|cause| to_finding(cause, window)).collect();
    discount_seasonal(session, request, &mut findings).await;
    findings
}
