//! A cohort is some of a service's processes in one period. This module selects and loads its data by minute.

use std::sync::Arc;

use futures::future::try_join4;
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, build_selectors, format_selector, format_span_condition};
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_model::{METRIC_NAME, Matcher, Signal};
use tricord_promql::value::EvalGrid;

use super::requests::RequestData;
use crate::changes::split_image;
use crate::definitions::EntityDefinitions;
use crate::period::{MINUTE_MS, NANOS_PER_MS, Period};
use crate::reader::{EntityDirectory, Operation, OperationOptions, SystemReader, Timeline};
use crate::resource::{REQUEST_SPAN, ServiceId};
use crate::session::CorrelationSession;
use crate::significance::Proportion;

/// If the service has more spans in a period, only a sample of its traces is read.
const MAX_SPANS: u64 = 500_000;
/// Counters of CPU seconds, in order of preference.
const CPU_METRICS: [&str; 6] = [
    "process_cpu_seconds_total",
    "process_cpu_time_seconds_total",
    "container_cpu_usage_seconds_total",
    "container_cpu_time_seconds_total",
    "k8s_pod_cpu_time_seconds_total",
    "jvm_cpu_time_seconds_total",
];
/// Gauges of bytes, in order of preference.
const MEMORY_METRICS: [&str; 4] = [
    "process_resident_memory_bytes",
    "process_memory_usage_bytes",
    "container_memory_working_set_bytes",
    "k8s_pod_memory_working_set_bytes",
];

/// The catalog entries of one service.
#[derive(Clone, Copy)]
pub(super) struct ServiceEntries<'a> {
    /// The entries of all services, because selectors must exclude the other services.
    pub(super) directory: &'a Arc<EntityDirectory>,
    pub(super) definitions: &'a Arc<EntityDefinitions>,
    pub(super) service: &'a ServiceId,
}

fn has_version(entry: &CatalogEntry, version: &str) -> bool {
    !version.is_empty()
        && (entry.resource.version == version || split_image(&entry.resource.image).1 == version)
}

impl<'a> ServiceEntries<'a> {
    fn contains(self, entry: &CatalogEntry) -> bool {
        entry.resource.service == self.service.name && ServiceId::from(&entry.resource) == *self.service
    }

    pub(super) fn iter(self) -> impl Iterator<Item = &'a CatalogEntry> {
        self.directory.entries().iter().filter(move |entry| self.contains(entry))
    }

    pub(super) fn has_versions(self) -> bool {
        self.iter().any(|entry| !entry.resource.version.is_empty())
    }

    /// Returns the time of the latest data of a version.
    pub(super) fn last_seen_ms(self, version: &str) -> Option<i64> {
        let entries = self.iter().filter(|entry| has_version(entry, version) && !entry.is_span_metrics());
        entries.map(|entry| entry.last_seen_ms).max()
    }

    fn select(self, period: Period, is_selected: impl Fn(&CatalogEntry) -> bool) -> Cohort {
        let [traces, logs, metrics] = [Signal::Traces, Signal::Logs, Signal::Metrics].map(|signal| {
            build_selectors(self.directory.entries(), signal, |entry: &CatalogEntry| {
                self.contains(entry) && !entry.is_capture() && is_selected(entry)
            })
        });
        Cohort {
            period,
            traces,
            logs,
            metrics,
            service: self.service.clone(),
            version: String::new(),
            accepts_unversioned: false,
            directory: self.directory.clone(),
            definitions: self.definitions.clone(),
        }
    }

    /// Selects all processes of the service.
    pub(super) fn cohort(self, period: Period) -> Cohort {
        self.select(period, |_| true)
    }

    /// Selects the processes of one version.
    pub(super) fn version_cohort(self, period: Period, version: &str) -> Cohort {
        Cohort { version: version.to_owned(), ..self.select(period, |entry| has_version(entry, version)) }
    }
}

/// The names of a service's CPU and memory metrics, if it has any.
#[derive(Clone, Copy)]
pub(super) struct UsageMetrics {
    pub(super) cpu: Option<&'static str>,
    pub(super) memory: Option<&'static str>,
}

/// The data of a cohort. Each list has one element per minute, or is empty if the cohort lacks the signal.
#[derive(Clone)]
pub(super) struct CohortData {
    pub(super) requests: RequestData,
    /// The error lines among all log lines.
    pub(super) error_logs: Vec<Proportion>,
    /// The mean cores and bytes per process. NaN marks a minute without samples.
    pub(super) cpu: Vec<f64>,
    pub(super) memory: Vec<f64>,
}

/// A period, and the alternative selectors of the processes in each signal.
pub(super) struct Cohort {
    period: Period,
    traces: Vec<Vec<Matcher>>,
    logs: Vec<Vec<Matcher>>,
    metrics: Vec<Vec<Matcher>>,
    service: ServiceId,
    /// The version that selects the processes' request metrics, or an empty string for all versions.
    version: String,
    accepts_unversioned: bool,
    directory: Arc<EntityDirectory>,
    definitions: Arc<EntityDefinitions>,
}

impl Cohort {
    /// Uses the selectors of `fallback` for the signals in which this cohort selects nothing, and also accepts request
    /// metrics without a version.
    pub(super) fn or(self, fallback: Self) -> Self {
        let or = |own: Vec<Vec<Matcher>>, other| if own.is_empty() { other } else { own };
        Self {
            version: if self.metrics.is_empty() { fallback.version } else { self.version },
            accepts_unversioned: true,
            traces: or(self.traces, fallback.traces),
            logs: or(self.logs, fallback.logs),
            metrics: or(self.metrics, fallback.metrics),
            ..self
        }
    }

    fn minutes(&self) -> usize {
        (self.period.duration_ms() / MINUTE_MS) as usize
    }

    fn request_condition(&self) -> String {
        format!("({}) && {REQUEST_SPAN}", format_span_condition(&self.traces))
    }

    /// Returns a TraceQL query that applies a metrics function to all requests.
    pub(super) fn requests_query(&self, function: &str) -> String {
        format!("{{ {} }} | {function}", self.request_condition())
    }

    /// Returns a TraceQL query that applies a metrics function to the successful requests.
    pub(super) fn successes_query(&self, function: &str) -> String {
        format!("{{ {} && status != error }} | {function}", self.request_condition())
    }

    /// Returns a TraceQL query for the number of outbound calls.
    pub(super) fn calls_query(&self) -> String {
        let condition = format_span_condition(&self.traces);
        format!("{{ ({condition}) && (kind = client || kind = producer) }} | count_over_time() by (name)")
    }

    /// Returns a LogQL query for the lines per minute and level.
    pub(super) fn levels_query(&self) -> String {
        let by_level = |inner: String| format!("sum by ({DETECTED_LEVEL}) ({inner})");
        let count =
            |matchers: &[Matcher]| by_level(format!("count_over_time({} [1m])", format_selector(matchers)));
        if let [matchers] = self.logs.as_slice() {
            return count(matchers);
        }
        // Without a distinguishing label, `or` would drop the counts of the later alternatives.
        let labeled = self.logs.iter().enumerate().map(|(index, matchers)| {
            format!(r#"label_replace({}, "selector", "{index}", "{DETECTED_LEVEL}", ".*")"#, count(matchers))
        });
        by_level(labeled.collect::<Vec<_>>().join(" or "))
    }

    /// Returns the PromQL union of the cohort's series of a metric, after `wrap` is applied to each selector.
    fn metric_union(&self, name: &str, wrap: fn(String) -> String) -> String {
        let selectors = self.metrics.iter().map(|matchers| {
            let mut matchers = matchers.clone();
            matchers.insert(0, Matcher::equal(METRIC_NAME, name));
            wrap(format_selector(&matchers))
        });
        selectors.collect::<Vec<_>>().join(" or ")
    }

    /// Returns a PromQL query for the mean usage per process.
    pub(super) fn usage_query(&self, name: &str) -> String {
        let series = if name.ends_with("_total") {
            self.metric_union(name, |selector| format!("rate({selector}[2m])"))
        } else {
            self.metric_union(name, |selector| selector)
        };
        format!("avg(sum by (instance, pod, k8s_pod_name) ({series}))")
    }

    fn grid(&self) -> EvalGrid {
        EvalGrid {
            start_ms: self.period.start_ms + MINUTE_MS,
            end_ms: self.period.end_ms,
            step_ms: MINUTE_MS,
        }
    }

    /// Returns the preferred CPU and memory metrics that the cohort has at the end of its period.
    pub(super) async fn find_usage_metrics(
        &self,
        session: &CorrelationSession<'_>,
    ) -> Result<UsageMetrics, Error> {
        let mut found = Vec::new();
        if !self.metrics.is_empty() {
            let mut counts = Vec::new();
            for name in CPU_METRICS.into_iter().chain(MEMORY_METRICS) {
                let series = self.metric_union(name, |selector| selector);
                counts.push(format!(r#"label_replace(count({series}), "metric", "{name}", "", "")"#));
            }
            let grid =
                EvalGrid { start_ms: self.period.end_ms, end_ms: self.period.end_ms, step_ms: 5 * MINUTE_MS };
            let result = session.evaluate_promql(&counts.join(" or "), grid).await;
            found = session.skip_over_limit("CPU and memory", result)?.unwrap_or_default();
        }
        let exists = |name: &&str| {
            found.iter().any(|series| !series.is_empty() && series.labels.get("metric") == Some(*name))
        };
        Ok(UsageMetrics {
            cpu: CPU_METRICS.into_iter().find(exists),
            memory: MEMORY_METRICS.into_iter().find(exists),
        })
    }

    pub(super) async fn load(
        &self,
        session: &CorrelationSession<'_>,
        metrics: UsageMetrics,
    ) -> Result<CohortData, Error> {
        let (requests, error_logs, cpu, memory) = try_join4(
            self.load_requests(session),
            self.load_levels(session),
            self.load_usage(session, metrics.cpu),
            self.load_usage(session, metrics.memory),
        )
        .await?;
        Ok(CohortData { requests, error_logs, cpu, memory })
    }

    fn contains(&self, operation: &Operation) -> bool {
        let Some(key) = operation.span_key() else {
            let version = &operation.process.version;
            let is_accepted = *version == self.version || (self.accepts_unversioned && version.is_empty());
            return *operation.service() == self.service && (self.version.is_empty() || is_accepted);
        };
        let is_match =
            |matcher: &Matcher| matcher.matches(key.resource.get(&matcher.name).unwrap_or_default());
        self.traces.iter().any(|matchers| matchers.iter().all(is_match))
    }

    async fn load_requests(&self, session: &CorrelationSession<'_>) -> Result<RequestData, Error> {
        let mut timeline = Timeline::default();
        timeline.push(self.period, MINUTE_MS, self.minutes() as i64, MAX_SPANS);
        let reader = SystemReader::new(session, &self.definitions, &self.directory, &timeline).await?;

        let options = OperationOptions { service: Some(&self.service.name), is_for_causes: false };
        let mut operations = reader.read_operations(options).await?.operations;
        operations.retain(|operation| self.contains(operation));
        Ok(RequestData::new(&operations, self.minutes(), !self.traces.is_empty()))
    }

    async fn load_levels(&self, session: &CorrelationSession<'_>) -> Result<Vec<Proportion>, Error> {
        if self.logs.is_empty() {
            return Ok(Vec::new());
        }
        let levels = session.evaluate_logql_in_steps(&self.levels_query(), self.period, MINUTE_MS).await;
        let mut minutes = vec![Proportion::new(0, 0); self.minutes()];
        for series in session.skip_over_limit("log levels", levels)?.unwrap_or_default() {
            let is_error = series.labels.iter().any(|(_, level)| ERROR_LEVELS.contains(&level.as_str()));
            for (time_ns, lines) in series.points {
                let index = (time_ns / NANOS_PER_MS - self.period.start_ms) / MINUTE_MS - 1;
                if let Some(minute) = minutes.get_mut(index as usize) {
                    minute.total += lines;
                    minute.hits += if is_error { lines } else { 0.0 };
                }
            }
        }
        Ok(minutes)
    }

    async fn load_usage(
        &self,
        session: &CorrelationSession<'_>,
        name: Option<&str>,
    ) -> Result<Vec<f64>, Error> {
        let Some(name) = name.filter(|_| !self.metrics.is_empty()) else { return Ok(Vec::new()) };
        let result = session.evaluate_promql(&self.usage_query(name), self.grid()).await;
        let series = session.skip_over_limit("CPU and memory", result)?.unwrap_or_default();
        Ok(series.into_iter().next().map(|series| series.floats).unwrap_or_default())
    }
}
