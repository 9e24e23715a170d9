//! Counts the error lines and the other lines of services.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, build_selectors, format_selector, resolve_labels};
use tricord_logql::metric::MetricSeries;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_model::{Labels, Signal};

use super::{SystemReader, TimelineSegment};
use crate::period::{NANOS_PER_MS, Period};
use crate::resource::{ServiceFilter, ServiceId};
use crate::session::CorrelationSession;
use crate::significance::Proportion;

/// The labels that determine the service of a stream.
const SERVICE_LABELS: &str = "service_name, service_namespace, deployment_environment_name, deployment_environment, \
                              environment, env, job, app, service, namespace, k8s_namespace_name";
/// The label under which the attribute `exception.type` is stored.
const EXCEPTION_TYPE: &str = "exception_type";
const VERSION_LABEL: &str = "service_version";
/// A service with fewer error lines in the last segment is omitted.
const MIN_ERROR_LINES: f64 = 3.0;
/// Only the services with the most error lines are read in the other segments.
const MAX_SERVICES: usize = 20;

/// The error lines among all lines of a service, for each step of the timeline.
type LogLevelSeries = BTreeMap<ServiceId, Vec<Proportion>>;

/// The log records of one version of a service that have one exception type.
pub(crate) struct LoggedException {
    pub(crate) service: ServiceId,
    pub(crate) exception: String,
    pub(crate) version: String,
    /// The steps that have records, with their number.
    pub(crate) steps: Vec<(Period, f64)>,
}

/// Counts the lines of a LogQL query by the name of their service, which is empty if it is unknown.
#[tricord_runtime::boxed_future]
pub async fn count_lines_by_service(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<BTreeMap<String, f64>, Error> {
    let mut counts: BTreeMap<String, f64> = BTreeMap::new();
    for series in session.count_lines(query, SERVICE_LABELS, period).await? {
        let service = resolve_labels(Signal::Logs, &to_labels(&series)).service;
        *counts.entry(service).or_default() += series.points.iter().map(|(_, lines)| lines).sum::<f64>();
    }
    Ok(counts)
}

fn to_labels(series: &MetricSeries) -> Labels {
    let pairs = series.labels.iter().filter(|(_, value)| !value.is_empty());
    Labels::from_pairs(pairs.map(|(name, value)| (name.as_str(), value.as_str())))
}

impl SystemReader<'_> {
    /// Returns the LogQL selectors of the streams of some services.
    pub(crate) fn log_selectors(&self, is_wanted: impl Fn(&ServiceId) -> bool) -> Vec<String> {
        let is_selected = |entry: &CatalogEntry| is_wanted(&ServiceId::from(&entry.resource));
        let alternatives = build_selectors(self.directory.entries(), Signal::Logs, is_selected);
        alternatives.iter().map(|matchers| format_selector(matchers)).collect()
    }

    /// Returns the series of the wanted services that log errors in the last segment.
    #[tricord_runtime::boxed_future]
    pub(crate) async fn read_log_levels(
        &self,
        services: &BTreeSet<ServiceId>,
    ) -> Result<LogLevelSeries, Error> {
        let mut series = LogLevelSeries::new();
        let Some((last, earlier)) = self.timeline.segments.split_last() else { return Ok(series) };
        self.count_lines(last, &|service| services.contains(service), &mut series).await?;

        let errors = |steps: &[Proportion]| steps.iter().map(|step| step.hits).sum::<f64>();
        let mut ranked: Vec<_> =
            series.into_iter().filter(|(_, steps)| errors(steps) >= MIN_ERROR_LINES).collect();
        ranked.sort_by(|a, b| errors(&b.1).total_cmp(&errors(&a.1)));
        ranked.truncate(MAX_SERVICES);

        let mut series = LogLevelSeries::from_iter(ranked);
        let services: BTreeSet<ServiceId> = series.keys().cloned().collect();
        for segment in earlier {
            self.count_lines(segment, &|service| services.contains(service), &mut series).await?;
        }
        Ok(series)
    }

    /// Returns the number of error lines in each step, for all services that have any.
    #[tricord_runtime::boxed_future]
    pub async fn count_error_lines(&self) -> Result<BTreeMap<ServiceId, Vec<f64>>, Error> {
        let mut series = LogLevelSeries::new();
        for segment in &self.timeline.segments {
            let result = self.count_lines(segment, &|_| true, &mut series).await;
            self.session.skip_over_limit("log levels", result)?;
        }

        series.retain(|service, steps| !service.name.is_empty() && steps.iter().any(|step| step.hits > 0.0));
        Ok(series
            .into_iter()
            .map(|(service, steps)| (service, steps.iter().map(|step| step.hits).collect()))
            .collect())
    }

    /// Counts the log records of the wanted services that have an `exception.type`, in the last segment.
    pub(crate) async fn count_logged_exceptions(
        &self,
        is_wanted: impl Fn(&ServiceId) -> bool,
    ) -> Result<Vec<LoggedException>, Error> {
        let mut counts = Vec::new();
        let Some(&TimelineSegment { period, step_ms, .. }) = self.timeline.segments.last() else {
            return Ok(counts);
        };
        for selector in self.log_selectors(is_wanted) {
            let query = format!(
                "sum by ({SERVICE_LABELS}, {EXCEPTION_TYPE}, {VERSION_LABEL}) \
                 (count_over_time({selector} | {EXCEPTION_TYPE}!=\"\" [{step_ms}ms]))"
            );

            for found in self.session.evaluate_logql_in_steps(&query, period, step_ms).await? {
                let (service, exception) = self.split_labels(&found, EXCEPTION_TYPE);
                let (_, version) = self.split_labels(&found, VERSION_LABEL);
                let steps = found.points.into_iter().map(|(time_ns, lines)| {
                    let end_ms = time_ns / NANOS_PER_MS;
                    (Period { start_ms: end_ms - step_ms, end_ms }, lines)
                });
                counts.push(LoggedException { service, exception, version, steps: steps.collect() });
            }
        }
        Ok(counts)
    }

    /// Returns the service of a series, and the value of its label `name`.
    fn split_labels(&self, series: &MetricSeries, name: &str) -> (ServiceId, String) {
        let labels = to_labels(series);
        let service = ServiceId::from(&self.directory.series_resource(Signal::Logs, &labels));
        (service, labels.get(name).unwrap_or_default().to_owned())
    }

    async fn count_lines(
        &self,
        segment: &TimelineSegment,
        is_wanted: &ServiceFilter<'_>,
        series: &mut LogLevelSeries,
    ) -> Result<(), Error> {
        for selector in self.log_selectors(is_wanted) {
            let step_ms = segment.step_ms;
            let query = format!(
                "sum by ({SERVICE_LABELS}, {DETECTED_LEVEL}) (count_over_time({selector} [{step_ms}ms]))"
            );

            for found in self.session.evaluate_logql_in_steps(&query, segment.period, step_ms).await? {
                let (service, level) = self.split_labels(&found, DETECTED_LEVEL);
                let is_error = ERROR_LEVELS.contains(&level.as_str());

                let steps =
                    series.entry(service).or_insert_with(|| vec![Proportion::default(); self.timeline.len()]);
                for (time_ns, lines) in found.points {
                    let index = (time_ns / NANOS_PER_MS - segment.period.start_ms) / step_ms - 1;
                    if let Some(step) = steps[segment.steps.clone()].get_mut(index as usize) {
                        step.total += lines;
                        step.hits += if is_error { lines } else { 0.0 };
                    }
                }
            }
        }
        Ok(())
    }
}
