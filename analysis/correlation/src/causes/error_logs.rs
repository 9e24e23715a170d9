//! Finds services that log more errors than before. This needs neither spans nor metrics.

use std::collections::BTreeSet;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_engine::Error;

use super::deviation::{Deviation, DeviationCourse};
use super::failure_text::describe_example;
use super::finding::Finding;
use super::periods::AnalysisPeriods;
use crate::QueryLanguage;
use crate::log_fields::level_filter;
use crate::reader::{SystemReader, load_log_example};
use crate::resource::ServiceId;
use crate::significance::{Proportion, g_test_surprise};

/// Error rates fluctuate, so a rise by this factor is normal.
const NORMAL_FACTOR: f64 = 3.0;
const MIN_LOG_SURPRISE: f64 = 4.5;
/// Scores approach this limit. Callers log their callees' failures too, and nothing shows which came first.
const MAX_SCORE: f64 = 1.25;
const MAX_FINDINGS: usize = 3;
/// Each step has this many trials. They are far more than its errors, which therefore follow a Poisson distribution.
const TRIALS_PER_MS: f64 = 1e3;

/// Returns the surprise of a service's error rate divided by its threshold, and the course of the errors.
fn test_error_rate(lines: &[Proportion], periods: &AnalysisPeriods) -> Option<(f64, Deviation)> {
    let trials = |step: usize| periods.timeline.steps[step].duration_ms() as f64 * TRIALS_PER_MS;
    let errors: Vec<Proportion> = lines
        .iter()
        .enumerate()
        .map(|(step, lines)| Proportion { hits: lines.hits, total: trials(step) })
        .collect();
    let other_lines =
        |step: usize| Proportion { hits: lines[step].total - lines[step].hits, total: trials(step) };

    // More traffic brings more errors, and also more other lines.
    let other_baseline: Proportion = periods.baseline_steps().map(other_lines).sum();
    let other_window: Proportion = periods.window_steps.clone().map(other_lines).sum();
    let growth = if other_baseline.hits > 0.0 {
        (other_window.share() / other_baseline.share()).max(1.0)
    } else {
        1.0
    };

    let baseline: Proportion = periods.baseline_steps().map(|step| errors[step]).sum();
    let normal = Proportion { hits: baseline.hits * NORMAL_FACTOR * growth, ..baseline };
    let deviation = Deviation::new(errors, baseline.share(), periods);
    let strength = g_test_surprise(deviation.sum(periods.window_steps.clone()), normal) / MIN_LOG_SURPRISE;
    (strength >= 1.0 && deviation.course(periods, 3) == DeviationCourse::Sustained)
        .then_some((strength, deviation))
}

/// Returns the findings of the `services` that had data in the baseline.
pub(super) async fn detect(
    reader: &SystemReader<'_>,
    services: &BTreeSet<ServiceId>,
    periods: &AnalysisPeriods,
) -> Result<Vec<Finding>, Error> {
    let series = reader.read_log_levels(services).await;
    let series = reader.session.skip_over_limit("log levels", series)?.unwrap_or_default();
    let existed = |service: &ServiceId| {
        let mut entries = reader.directory.entries().iter();
        entries.any(|entry| {
            entry.first_seen_ms < periods.baseline.end_ms && ServiceId::from(&entry.resource) == *service
        })
    };

    let tested =
        series.iter().filter_map(|(service, lines)| Some((service, lines, test_error_rate(lines, periods)?)));
    let mut tested: Vec<_> = tested.filter(|(service, ..)| existed(service)).collect();
    tested.sort_by(|a, b| b.2.0.total_cmp(&a.2.0));

    let mut findings = Vec::new();
    for (service, _, (strength, deviation)) in tested.into_iter().take(MAX_FINDINGS) {
        for selector in reader.log_selectors(|other| other == service) {
            let query = format!("{selector} {}", level_filter(true));
            let Some(example) = load_log_example(reader.session, &query, periods.window).await? else {
                continue;
            };
            let counted = reader.session.count_lines(&query, "", periods.window).await?;
            let count: f64 = counted.iter().flat_map(|series| &series.points).map(|(_, lines)| lines).sum();

            let usual = deviation.normal_share * periods.window.duration_ms() as f64 * TRIALS_PER_MS;
            let evidence = CauseEvidence {
                kind: EvidenceKind::ErrorLogs,
                description: format!(
                    "{service} logs {count:.0} error lines instead of about {usual:.0}, such as {}",
                    describe_example("", &example)
                ),
                language: QueryLanguage::Logql,
                query,
                period: periods.window,
                count: Some(count as u64),
            };

            let score = MAX_SCORE - (MAX_SCORE - 1.0) / strength;
            let finding =
                Finding::new(service.clone(), score, evidence, format!("read the error logs of {service}"));
            findings.push(Finding { onset_ms: Some(periods.step_start_ms(deviation.onset)), ..finding });
            break;
        }
    }
    Ok(findings)
}
