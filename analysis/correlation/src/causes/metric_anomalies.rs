//! Finds the health metrics that left their normal range for a good part of the window.
//!
//! A series is compared with itself. Only if it has no baseline, as after a deployment, is it compared with the same
//! series of the service's other processes.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_model::Labels;

use super::deviation::{Deviation, DeviationCourse};
use super::finding::Finding;
use super::periods::AnalysisPeriods;
use crate::QueryLanguage;
use crate::definitions::HarmfulDirection;
use crate::period::MINUTE_MS;
use crate::reader::MetricSeries;
use crate::significance::{Proportion, RobustLevel, quantile};
use crate::wording::{describe_entity, format_value};

/// A value is abnormal if it is this many deviations from the median, and beyond this quantile of the baseline.
const MIN_DEVIATIONS: f64 = 10.0;
const NORMAL_QUANTILE: f64 = 0.9;
/// A metric without a definition must also change by this factor.
const MIN_UNDEFINED_FACTOR: f64 = 3.0;
/// Usage is abnormal only if this share of the window is, or if its last steps are.
const MIN_ABNORMAL_SHARE: f64 = 0.5;
const MIN_FINAL_STEPS: usize = 4;
/// Usage must be abnormal for longer than this, so that one sample of a minute is not enough. So must the
/// availability of a process that starts or stops.
const MIN_ABNORMAL_MS: i64 = MINUTE_MS;
/// The most baseline values of other processes with which a new process is compared.
const MAX_POOLED_VALUES: usize = 2_000;
/// A process uses more resources for this long after its start.
const WARM_UP_MS: i64 = 3 * MINUTE_MS;
/// A rate needs two samples, so it starts up to this long after the gauges of a new entity.
const MAX_RATE_DELAY_MS: i64 = MINUTE_MS;
/// Scores approach this limit. A stopped or restarting entity outranks any usage, and a host is also affected by
/// every fault of the services on it.
const MAX_SCORE: f64 = 3.0;
const MAX_MINOR_SCORE: f64 = 1.3;

/// The series that are interchangeable across the processes of an entity.
type SeriesKind<'a> = (&'a EntityId, &'a str, &'a [String], Labels);

fn series_kind(series: &MetricSeries) -> SeriesKind<'_> {
    (&series.entity, &series.definition.title, &series.definition.names, series.detail_labels())
}

fn baseline_values(series: &MetricSeries, periods: &AnalysisPeriods) -> Vec<f64> {
    periods.baseline_steps().map(|step| series.values[step]).filter(|value| !value.is_nan()).collect()
}

fn first_value_ms(series: &MetricSeries, periods: &AnalysisPeriods) -> Option<i64> {
    let first = series.values.iter().position(|value| !value.is_nan());
    first.map(|step| periods.step_start_ms(step))
}

/// Returns the findings of all series.
pub(super) fn detect(all: &[MetricSeries], periods: &AnalysisPeriods) -> Vec<Finding> {
    let baselines: Vec<Vec<f64>> = all.iter().map(|series| baseline_values(series, periods)).collect();
    let mut pooled: BTreeMap<SeriesKind<'_>, Vec<f64>> = BTreeMap::new();
    for (series, baseline) in all.iter().zip(&baselines).filter(|(_, baseline)| !baseline.is_empty()) {
        let pool = pooled.entry(series_kind(series)).or_default();
        pool.extend(baseline.iter().take(MAX_POOLED_VALUES.saturating_sub(pool.len())));
    }

    let mut known_since_ms: BTreeMap<&EntityId, i64> = BTreeMap::new();
    for (series, _) in all.iter().zip(&baselines).filter(|(_, baseline)| !baseline.is_empty()) {
        let Some(first_ms) = first_value_ms(series, periods) else { continue };
        let since_ms = known_since_ms.entry(&series.entity).or_insert(first_ms);
        *since_ms = first_ms.min(*since_ms);
    }

    let findings = all.iter().zip(&baselines).filter_map(|(series, own)| {
        let first_ms = first_value_ms(series, periods)?;

        // Exporters create some series only when there is something to count.
        let starts_at_zero = series.definition.role <= MetricRole::Backlog
            && series.definition.harmful == HarmfulDirection::Rise
            && known_since_ms
                .get(&series.entity)
                .is_some_and(|since_ms| first_ms - since_ms > MAX_RATE_DELAY_MS);
        let others =
            || pooled.get(&series_kind(series)).map(Vec::as_slice).or(starts_at_zero.then_some(&[0.0][..]));
        let baseline = if own.is_empty() { others()? } else { own };

        let test = |direction| detect_shift(series, baseline, own.is_empty(), direction, periods);
        test(series.definition.harmful)
            .or_else(|| test(HarmfulDirection::Fall).filter(|_| !series.is_defined))
    });
    findings.collect()
}

fn detect_shift(
    series: &MetricSeries,
    baseline: &[f64],
    is_new: bool,
    direction: HarmfulDirection,
    periods: &AnalysisPeriods,
) -> Option<Finding> {
    let definition = &series.definition;
    let sign = if direction == HarmfulDirection::Rise { 1.0 } else { -1.0 };
    let normal = RobustLevel::new(baseline.iter().map(|value| value * sign))?;
    let highest = quantile(baseline.iter().map(|value| value * sign), NORMAL_QUANTILE)?;

    let mut min_shift =
        (MIN_DEVIATIONS * normal.deviation).max(highest - normal.median + definition.min_change);
    if definition.role == MetricRole::Up {
        min_shift = highest - normal.median + definition.min_change.min(normal.median.abs());
    } else if definition.role == MetricRole::Expiry {
        min_shift = -normal.median;
    } else if !series.is_defined {
        let factor = if sign > 0.0 { MIN_UNDEFINED_FACTOR - 1.0 } else { 1.0 - 1.0 / MIN_UNDEFINED_FACTOR };
        min_shift = min_shift.max(highest - normal.median + highest.abs() * factor);
    }
    if min_shift <= 0.0 {
        return None;
    }

    let needs_warm_up =
        is_new && (definition.role != MetricRole::Restarts && definition.role != MetricRole::Up);
    let ready_ms = if needs_warm_up && definition.entity == EntityKind::Service {
        first_value_ms(series, periods)? + WARM_UP_MS
    } else {
        0
    };
    let shift = |step: usize| {
        (periods.step_start_ms(step) >= ready_ms).then(|| series.values[step] * sign - normal.median)
    };
    let shift = |step: usize| shift(step).filter(|shift| !shift.is_nan());
    let is_abnormal = |step: &usize| shift(*step).is_some_and(|shift| shift >= min_shift);

    let window: Vec<usize> = periods.window_steps.clone().filter(|step| shift(*step).is_some()).collect();
    let abnormal: Vec<usize> = window.iter().copied().filter(is_abnormal).collect();
    let is_lasting = abnormal.len() as f64 >= MIN_ABNORMAL_SHARE * periods.window_steps.len() as f64
        || window.iter().rev().take_while(|step| is_abnormal(step)).count()
            >= MIN_FINAL_STEPS.min(periods.window_steps.len());
    let level = quantile(abnormal.iter().filter_map(|step| shift(*step)), 0.5)?;

    let steps = (0..periods.step_count())
        .map(|step| Proportion::new(usize::from(is_abnormal(&step)), usize::from(shift(step).is_some())));
    let deviation = Deviation::new(steps.collect(), 0.0, periods);
    let is_brief = match definition.role {
        MetricRole::Usage => {
            periods.window.end_ms - periods.step_start_ms(deviation.onset) <= MIN_ABNORMAL_MS
        }
        MetricRole::Up => {
            (is_new || window.last() != Some(&(periods.window_steps.end - 1)))
                && abnormal.len() as i64 * periods.step_ms() <= MIN_ABNORMAL_MS
        }
        _ => false,
    };
    let is_event = definition.role <= MetricRole::Restarts || definition.role == MetricRole::Expiry;
    // A rate or a count over some minutes outlasts its cause, so an earlier problem must last until the end.
    let is_leftover = deviation.onset < periods.window_steps.start && !window.last().is_some_and(is_abnormal);
    if !(is_lasting || is_event)
        || is_brief
        || is_leftover
        || deviation.course(periods, 2) != DeviationCourse::Sustained
    {
        return None;
    }

    let ratio = level / min_shift;
    let is_minor = !series.is_defined || series.entity.kind == EntityKind::Host;
    let max_score = if is_minor { MAX_MINOR_SCORE } else { MAX_SCORE };
    let score = if is_event { MAX_SCORE } else { max_score - (max_score - 1.0) / ratio.sqrt() };
    Some(Finding {
        entity: series.entity.clone(),
        service: series.process.service.clone(),
        score,
        evidence: describe(series, [normal.median + level, normal.median].map(|value| value * sign), periods),
        next_step: series.next_step(),
        onset_ms: Some(periods.step_start_ms(deviation.onset)),
        role: Some(definition.role).filter(|_| series.is_defined),
        may_be_sampling: false,
        processes: if series.entity.kind == EntityKind::Service {
            vec![Arc::new(series.process.clone())]
        } else {
            Vec::new()
        },
    })
}

fn describe(series: &MetricSeries, [value, normal]: [f64; 2], periods: &AnalysisPeriods) -> CauseEvidence {
    let definition = &series.definition;
    let subject = series.describe_probe().unwrap_or_else(|| describe_entity(&series.entity));

    let description = match definition.role {
        MetricRole::Up if value == 0.0 => format!("{subject} is down ({} is 0)", series.metric),
        MetricRole::Expiry => format!("{} has expired", series.describe()),
        _ => {
            let [value, normal] = [value, normal].map(|value| format_value(value, definition.unit));
            format!("{} is {value} instead of {normal}", series.describe())
        }
    };
    CauseEvidence {
        kind: EvidenceKind::ResourceUsage,
        description,
        language: QueryLanguage::Promql,
        query: series.query(),
        period: periods.window,
        count: None,
    }
}
