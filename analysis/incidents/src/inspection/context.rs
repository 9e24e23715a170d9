//! The data that all checks of one inspection share.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::incidents::Incident;
use tricord_api::types::inspection::Finding;
use tricord_correlation::causes::{EXPORT_DELAY_MS, MIN_STEP_MS, default_baseline, history_of};
use tricord_correlation::period::{MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{
    EntityDirectory, MetricSeries, Operation, OperationOptions, OperationSums, RequestSums, SystemReader,
    Timeline, assign_exporters,
};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::count_of;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_engine::summary_reuse::SummaryKey;
use tricord_model::Signal;

use super::{InspectionRequest, rule_results};
use crate::frozen_baselines::FrozenBaselines;
use crate::matching::{has_finding, is_open};

/// The length of the period whose requests are compared with the baseline.
pub(super) const WINDOW_MS: i64 = 2 * MINUTE_MS;
/// The interval of the checks whose problems take longer than this to develop.
pub(super) const TREND_INTERVAL_MS: i64 = 5 * MINUTE_MS;
/// Each kind of history is read for at most this long. A later inspection continues with the missing summaries.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(15);
/// A service that has sent nothing for this long is down rather than idle.
pub(super) const MIN_DEAD_MS: i64 = 90_000;
/// The estimated size of the texts of a cached finding.
pub(super) const FINDING_BYTES: usize = 1_500;
pub(super) const OPERATION_OPTIONS: OperationOptions<'static> =
    OperationOptions { service: None, is_for_causes: true };

pub(super) fn round_down(time_ms: i64, interval_ms: i64) -> i64 {
    time_ms - time_ms.rem_euclid(interval_ms)
}

pub(super) fn metric_summary_key(name: String, end_ms: i64) -> SummaryKey {
    SummaryKey { name, signals: vec![Signal::Metrics], end_ms }
}

/// Returns a timeline for the checks of slow trends, which tolerate rare scrapes.
pub(super) fn trend_timeline(end_ms: i64, step_ms: i64, steps: i64) -> Timeline {
    Timeline::until(end_ms, step_ms, steps).with_scrape_interval(MAX_SCRAPE_INTERVAL_MS)
}

fn is_exported(kind: EntityKind) -> bool {
    matches!(kind, EntityKind::Database | EntityKind::Cache | EntityKind::Queue)
}

/// Old data with its own timeout, so that one slow check does not disable the others.
#[derive(Clone, Copy)]
pub(super) enum HistoryKind {
    Requests,
    ErrorLogs,
    HealthMetrics,
    SampleIntervals,
}

/// A timeline and the resources that its readers know.
pub(super) struct InspectedResources {
    pub(super) timeline: Timeline,
    pub(super) directory: EntityDirectory,
}

impl InspectedResources {
    /// Returns the window of a request in steps of a minute, with the resources of its recent history.
    pub(super) async fn load(
        session: &CorrelationSession<'_>,
        request: &InspectionRequest,
    ) -> Result<Self, Error> {
        let end_ms = round_down(request.time_ms.min(request.now_ms - EXPORT_DELAY_MS).max(0), 1_000);
        let window = Period::new("inspected time", end_ms - WINDOW_MS, end_ms)?;
        let directory = EntityDirectory::new(session.list_resources(history_of(window, None)).await?);
        Ok(Self { timeline: Timeline::until(end_ms, MINUTE_MS, WINDOW_MS / MINUTE_MS), directory })
    }

    pub(super) async fn for_timeline(
        session: &CorrelationSession<'_>,
        timeline: Timeline,
    ) -> Result<Self, Error> {
        let directory = EntityDirectory::new(session.list_resources(timeline.period()).await?);
        Ok(Self { timeline, directory })
    }

    /// Returns whether there are spans that no span metrics count, as after an import.
    pub(super) fn has_uncounted_spans(&self) -> bool {
        let entries = self.directory.entries();
        let start_ms = self.timeline.period().start_ms;
        let is_counter = |entry: &CatalogEntry| {
            entry.is_span_metrics() && entry.first_seen_ms <= start_ms + TREND_INTERVAL_MS
        };
        entries.iter().any(|entry| entry.signal == Signal::Traces) && !entries.iter().any(is_counter)
    }

    /// Returns a reader that takes the requests of traced services from their spans.
    pub(super) async fn reader<'a>(
        &'a self,
        session: &'a CorrelationSession<'a>,
        request: &'a InspectionRequest,
    ) -> Result<SystemReader<'a>, Error> {
        let reader =
            SystemReader::new(session, &request.definitions, &self.directory, &self.timeline).await?;
        Ok(reader.without_repeated_spans())
    }
}

/// One inspection, with the requests of its window.
pub(super) struct InspectionContext<'a> {
    pub(super) session: &'a CorrelationSession<'a>,
    pub(super) request: &'a InspectionRequest,
    pub(super) resources: &'a InspectedResources,
    /// The entries of `resources`, without the results of rules.
    pub(super) sent: Cow<'a, [CatalogEntry]>,
    pub(super) incidents: &'a [Incident],
    /// The reader of the window.
    pub(super) reader: SystemReader<'a>,
    pub(super) window: Period,
    /// The baseline of the services that have no frozen one.
    pub(super) baseline: Period,
    pub(super) frozen: FrozenBaselines,
    operations: Vec<Operation>,
    pub(super) services: BTreeMap<ServiceId, OperationSums>,
    pub(super) wants_minor_findings: bool,
    /// Whether requests may be missing from the data although they were served. The check for missing data sets it.
    pub(super) lacks_requests: bool,
    /// The time at which each [`HistoryKind`] was first needed.
    history_starts: [OnceLock<Instant>; 4],
}

impl<'a> InspectionContext<'a> {
    pub(super) async fn new(
        session: &'a CorrelationSession<'a>,
        request: &'a InspectionRequest,
        resources: &'a InspectedResources,
        incidents: &'a [Incident],
    ) -> Result<Self, Error> {
        let window = resources.timeline.period();
        let reader = resources.reader(session, request).await?;
        let sent =
            rule_results::discount(session, resources.directory.entries(), history_of(window, None)).await?;
        let frozen = FrozenBaselines::new(incidents, window.end_ms / 1000);

        // With these steps, root cause analysis need not read the spans of the window again.
        let timeline = Timeline::until(window.end_ms, MIN_STEP_MS, WINDOW_MS / MIN_STEP_MS);
        let operations =
            reader.with_timeline(session, &timeline).read_operations(OPERATION_OPTIONS).await?.operations;

        Ok(Self {
            session,
            request,
            resources,
            sent,
            incidents,
            reader,
            window,
            baseline: frozen
                .of_tenant
                .unwrap_or_else(|| default_baseline(window, &resources.directory, &ServiceId::default())),
            frozen,
            services: OperationSums::by_service(&operations, timeline.steps.len()),
            operations,
            history_starts: Default::default(),
            wants_minor_findings: request.wants_minor_findings && resources.directory.is_small(),
            lacks_requests: false,
        })
    }

    /// Returns the resources that have sent data in the last `max_pause_ms`.
    pub(super) fn list_running(&self, max_pause_ms: i64) -> impl Iterator<Item = &CatalogEntry> {
        self.sent.iter().filter(move |entry| {
            entry.last_seen_ms > self.window.end_ms - max_pause_ms && entry.is_original()
        })
    }

    /// Returns whether the metrics of the window and of its recent history only repeat stored spans.
    pub(super) fn has_only_span_metrics(&self) -> bool {
        let entries = self.resources.directory.entries().iter();
        !self.reader.has_metrics()
            && entries.filter(|entry| entry.signal == Signal::Metrics).all(CatalogEntry::is_span_metrics)
            && self.reader.are_all_services_traced()
    }

    /// Returns the open incident that has the problem of a finding.
    pub(super) fn find_incident(&self, finding: &Finding) -> Option<&Incident> {
        self.incidents.iter().find(|incident| is_open(incident) && has_finding(incident, finding))
    }

    /// Returns the requests that a service has served in the window.
    pub(super) fn requests_of(&self, service: &ServiceId) -> RequestSums {
        RequestSums::from_steps(
            self.services.get(service).and_then(OperationSums::requests).unwrap_or_default(),
        )
    }

    /// Returns a session for a summary that reads days of data.
    pub(super) fn fork_for_history(&self, kind: HistoryKind) -> CorrelationSession<'a> {
        let started = self.history_starts[kind as usize].get_or_init(Instant::now);
        self.session.fork().with_timeout(HISTORY_TIMEOUT.saturating_sub(started.elapsed()))
    }

    pub(super) fn baseline_of(&self, service: &ServiceId) -> Period {
        self.frozen.of_services.get(service).copied().unwrap_or(self.baseline)
    }

    /// Returns the last multiple of `interval_ms` whose data has arrived, so that its summaries stay valid.
    pub(super) fn settled_time_ms(&self, interval_ms: i64) -> i64 {
        round_down(self.window.end_ms - MINUTE_MS, interval_ms)
    }

    /// Returns a timeline with only the inspected time.
    pub(super) fn instant(&self, scrape_interval_ms: i64) -> Timeline {
        Timeline::until(self.window.end_ms, MINUTE_MS, 1).with_scrape_interval(scrape_interval_ms)
    }

    /// Lists the kinds of data that the checks read.
    pub(super) fn describe_data(&self) -> Vec<String> {
        let mut checked = Vec::new();
        for (source, is_traced) in [("spans", true), ("request metrics", false)] {
            let count = self.services.values().filter(|sums| sums.is_traced == is_traced).count();
            checked.extend((count > 0).then(|| format!("{source} of {}", count_of(count, "service"))));
        }

        let definitions = &self.request.definitions;
        let metrics = definitions.metrics.iter().flat_map(|metric| &metric.names);
        let mut names = metrics.chain(definitions.conditions.iter().flat_map(|condition| &condition.names));
        checked.extend(names.any(|name| self.reader.has_metric(name)).then(|| "health metrics".to_owned()));
        checked.extend(self.reader.has_signal(Signal::Logs).then(|| "error logs".to_owned()));
        checked
    }

    /// Returns the database, cache or queue that services call for each one that an exporter reports.
    pub(super) async fn find_peers(&self) -> Result<BTreeMap<EntityId, EntityId>, Error> {
        let mut series: Vec<MetricSeries> = self
            .reader
            .read_selected_metrics(&|definition| is_exported(definition.entity).then(String::new))
            .await?;

        let exported = Vec::from_iter(series.iter().map(|one| one.entity.clone()));
        assign_exporters(&mut series, &self.operations);
        Ok(exported.into_iter().zip(series.into_iter().map(|one| one.entity)).collect())
    }

    /// Gives the findings of exporters the entities that root cause analysis uses.
    pub(super) async fn assign_peers(&self, findings: &mut [Finding]) -> Result<(), Error> {
        if findings.iter().any(|finding| is_exported(finding.entity.kind)) {
            let peers = self.find_peers().await?;
            for entity in
                findings.iter_mut().flat_map(|finding| finding.path.iter_mut().chain([&mut finding.entity]))
            {
                *entity = peers.get(entity).unwrap_or(entity).clone();
            }
        }
        Ok(())
    }
}
