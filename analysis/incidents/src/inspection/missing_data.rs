//! Finds the data that has stopped arriving, and tells a dead service from an outage of ingestion.
//!
//! If nearly all sources stop together, their common path has failed. If they stop sending only one signal, the pipeline of
//! that signal has failed, unless their requests have stopped too. A source or a host that stops alone has died.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::changes::entry_query;
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{
    EntityDirectory, OperationOptions, OperationSums, Timeline, service_entity,
};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::{count_of, describe_entity, format_time_of_day, new_finding};
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::Signal;

use super::InspectionRequest;
use super::context::{InspectedResources, InspectionContext, WINDOW_MS};
use super::hosts::find_machines;
use super::rule_results::load_sent;
use super::sources::{
    MAX_STOP_SPREAD_MS, PauseSampler, SourceActivity, can_have_requests, entry_host, find_common_stop,
    list_hosts, list_sources, source_entity,
};
use crate::matching::is_open;

pub(super) const CHECK_NAME: &str = "missing data";
/// The symptom of the only source, whose silence leaves the health of everything unknown. The web UI matches it.
const ONLY_SOURCE_SYMPTOM: &str = "missing all data";
/// The name of the pipeline of all signals.
const ALL_SIGNALS: &str = "all signals";
const MIN_SILENCE_MS: i64 = 2 * MINUTE_MS;
/// If all sources have been silent for a time in this range, the cause of late data is still unknown.
const UNDECIDED_SILENCE_MS: [i64; 2] = [30_000, 4 * MINUTE_MS];
/// An outage also takes the spans that were still in a buffer, which are up to this much older than the last metrics.
const MAX_BUFFERED_MS: i64 = 30_000;
/// A single silent source is a finding for this long. Its incident lasts until it sends data again.
const MAX_SOURCE_SILENCE_MS: i64 = HOUR_MS;
/// A source that ran for less time may be a job, unless it is as old as the tenant's data.
const MIN_SERVICE_LIFETIME_MS: i64 = 4 * HOUR_MS;
/// The same for a host, which autoscaling may add for the busy hours of a day.
const MIN_HOST_LIFETIME_MS: i64 = DAY_MS;
const MAX_START_SPREAD_MS: i64 = 5 * MINUTE_MS;
/// An outage is reported for this long.
const MAX_OUTAGE_MS: i64 = DAY_MS;
/// The traffic continues if it has this part of its earlier rate. Health checks alone do not reach it.
const MIN_CONTINUING_TRAFFIC: f64 = 0.5;

/// The result of the check.
#[derive(Default)]
pub(super) struct MissingData {
    /// The number of sources that were checked.
    pub(super) sources: usize,
    pub(super) findings: Vec<Finding>,
    /// Whether requests may be missing from the data although they were served.
    pub(super) lacks_requests: bool,
}

/// Returns whether a finding says that no data arrives, so that nothing else can be checked.
pub(crate) fn is_total_outage(finding: &Finding) -> bool {
    finding.kind == FindingKind::IngestionOutage && finding.entity.name == ALL_SIGNALS
}

/// Returns whether a finding is about one source or host that has stopped sending.
pub(crate) fn is_silent_source(finding: &Finding) -> bool {
    finding.kind == FindingKind::Silence && finding.check == CHECK_NAME
}

/// Returns the time at which the sources of an outage began to stop, if its incident is open and it is still reported.
pub(super) fn find_outage_start_ms(context: &InspectionContext<'_>) -> Option<i64> {
    let outages =
        context.incidents.iter().filter(|one| is_open(one) && one.cause.kind == FindingKind::IngestionOutage);
    let starts_ms = outages.filter_map(|one| Some(one.cause.onset_s? * 1000 - MAX_STOP_SPREAD_MS));
    starts_ms.filter(|start_ms| *start_ms > context.window.end_ms - MAX_OUTAGE_MS).min()
}

struct MissingDataCheck<'a> {
    session: &'a CorrelationSession<'a>,
    request: &'a InspectionRequest,
    /// The catalog entries, without the results of rules.
    entries: &'a [CatalogEntry],
    time_ms: i64,
    /// A single source whose last data is older than this time is not reported.
    horizon_ms: i64,
    /// The time of the last data of nearly all sources, if their pause may be the start of an outage.
    paused_ms: Option<i64>,
    pauses: PauseSampler<'a>,
}

impl MissingDataCheck<'_> {
    /// Returns the time before which a source must have stopped to count as silent. A common pause may be the start of an
    /// outage, so only the sources that stopped too early to belong to that outage count.
    fn silent_ms(&self) -> i64 {
        self.paused_ms.map_or(self.time_ms - MIN_SILENCE_MS, |paused_ms| paused_ms - MAX_STOP_SPREAD_MS)
    }

    /// Returns a finding whose text continues `since 14:02 UTC, `.
    fn describe(
        &self,
        entity: EntityId,
        source: &SourceActivity<'_>,
        text: &str,
        next_step: &str,
    ) -> Finding {
        let since_ms = source.last_seen_ms();
        let evidence = CauseEvidence {
            kind: EvidenceKind::MissingData,
            description: format!("since {}, {text}", format_time_of_day(since_ms)),
            language: source.latest.signal.into(),
            query: entry_query(source.latest),
            period: Period { start_ms: since_ms, end_ms: self.time_ms }.widen(15 * MINUTE_MS, 0),
            count: None,
        };

        let kind = if entity.kind == EntityKind::Pipeline {
            FindingKind::IngestionOutage
        } else {
            FindingKind::Silence
        };
        let finding = new_finding(kind, entity, evidence, next_step);
        Finding {
            symptom: CHECK_NAME.to_owned(),
            check: CHECK_NAME.to_owned(),
            onset_s: Some(since_ms / 1000),
            ..finding
        }
    }

    /// Returns the sources that stopped together, if the silence is unusual for any of them.
    async fn find_outage<'a, 'b>(
        &mut self,
        sources: &'a [SourceActivity<'b>],
        signals: &[Signal],
    ) -> Result<Option<&'a [SourceActivity<'b>]>, Error> {
        let Some(stopped) = find_common_stop(sources, self.silent_ms()) else { return Ok(None) };
        for source in stopped {
            if self.pauses.is_overdue(source, signals, 1).await? {
                return Ok(Some(stopped));
            }
        }
        Ok(None)
    }

    async fn check_all_signals(&mut self, sources: &[SourceActivity<'_>]) -> Result<Option<Finding>, Error> {
        let Some(stopped @ [.., last]) = self.find_outage(sources, &Signal::ALL).await? else {
            return Ok(None);
        };

        let finding = if stopped.len() == 1 {
            let name = describe_entity(&last.entity);
            let text = format!(
                "{name} has sent no data; it was the only source, so ingestion may have failed instead"
            );
            let next_step = format!("check that {name} and its collector are running");
            let finding = self.describe(last.entity.clone(), last, &text, &next_step);
            Finding { symptom: ONLY_SOURCE_SYMPTOM.to_owned(), ..finding }
        } else {
            let text = format!(
                "no data has arrived from {} that stopped together, so ingestion has probably failed and their health is unknown",
                count_of(stopped.len(), "source")
            );
            let next_step = "check the collectors, their network path and credentials, and the rejected data";
            self.describe(pipeline_entity(ALL_SIGNALS), last, &text, next_step)
        };
        Ok(Some(Finding { severity: Severity::Critical, ..finding }))
    }

    /// Returns the requests of some services in the window that ends at `end_ms`.
    async fn count_requests(&self, services: &BTreeSet<&EntityId>, end_ms: i64) -> Result<f64, Error> {
        let resources =
            InspectedResources::for_timeline(self.session, Timeline::until(end_ms, WINDOW_MS, 1)).await?;
        let set = resources
            .reader(self.session, self.request)
            .await?
            .read_operations(OperationOptions::default())
            .await?;

        let mut all = OperationSums::by_service(&set.operations, 1);
        all.retain(|service, _| services.contains(&service_entity(service)));
        Ok(all.values().filter_map(OperationSums::requests).map(|steps| steps[0].count).sum())
    }

    /// Checks the pipeline of one signal. `alive` are the sources that still send some signal.
    async fn check_signal(
        &mut self,
        signal: Signal,
        alive: &BTreeSet<&EntityId>,
    ) -> Result<Option<Finding>, Error> {
        let sources = list_sources(self.entries, Some(signal));
        let Some(stopped @ [_, .., last]) = self.find_outage(&sources, &[signal]).await? else {
            return Ok(None);
        };

        let services: BTreeSet<&EntityId> = stopped.iter().map(|source| &source.entity).collect();
        if signal != Signal::Metrics && !services.is_disjoint(alive) {
            let before = self.count_requests(&services, last.last_seen_ms()).await?;
            let after = self.count_requests(&services, self.paused_ms.unwrap_or(self.time_ms)).await?;
            if after == 0.0 || after < MIN_CONTINUING_TRAFFIC * before {
                return Ok(None);
            }
        }

        let name = signal.as_str();
        let text = format!(
            "no {name} have arrived from {}, although other data has",
            count_of(stopped.len(), "source")
        );
        let next_step = format!("check the pipeline for {name} in the collectors, and the rejected data");
        let finding = self.describe(pipeline_entity(name), last, &text, &next_step);

        let severity = if services.is_disjoint(alive) { Severity::Critical } else { Severity::Warning };
        Ok(Some(Finding { severity, path: services.into_iter().cloned().collect(), ..finding }))
    }

    /// Returns the severity of each silent source. It is a problem if it ran for `lifetime_ms`, or since the tenant's first
    /// data. It is critical for a service that sent metrics for that long, because those continue without traffic.
    async fn rate_silences(
        &self,
        sources: &[&SourceActivity<'_>],
        lifetime_ms: i64,
    ) -> Result<Vec<Severity>, Error> {
        let Some(earliest_ms) = sources.iter().map(|source| source.last_seen_ms()).min() else {
            return Ok(Vec::new());
        };

        let history = Period { start_ms: earliest_ms, end_ms: self.time_ms };
        let result =
            self.session.list_resources(history.widen(lifetime_ms + 2 * MAX_START_SPREAD_MS, 0)).await;
        let entries = self.session.skip_over_limit("the age of silent sources", result)?;
        let directory = EntityDirectory::new(entries.unwrap_or_default());

        let mut starts_ms: BTreeMap<EntityId, i64> = BTreeMap::new();
        let mut metrics_ms: BTreeMap<EntityId, (i64, i64)> = BTreeMap::new();
        for entry in directory.entries().iter().filter(|entry| !entry.is_span_metrics()) {
            if entry.signal == Signal::Metrics && entry.is_original() {
                let (first_ms, last_ms) = metrics_ms.entry(source_entity(entry)).or_insert((i64::MAX, 0));
                *first_ms = entry.first_seen_ms.min(*first_ms);
                *last_ms = entry.last_seen_ms.max(*last_ms);
            }

            let entities = entry_host(entry).into_iter().chain([source_entity(entry)]);
            for entity in entities.filter(|entity| !entity.name.is_empty()) {
                let start_ms = starts_ms.entry(entity).or_insert(i64::MAX);
                *start_ms = entry.first_seen_ms.min(*start_ms);
            }
        }

        let oldest_ms = starts_ms.values().copied().min().unwrap_or(0);
        let severities = sources.iter().map(|source| {
            let is_lasting = |(first_ms, last_ms): &(i64, i64)| last_ms - first_ms >= lifetime_ms;
            if source.entity.kind == EntityKind::Service
                && metrics_ms.get(&source.entity).is_some_and(is_lasting)
            {
                return Severity::Critical;
            }

            let latest_start_ms = (oldest_ms + MAX_START_SPREAD_MS).max(source.last_seen_ms() - lifetime_ms);
            let is_long_running = starts_ms.is_empty()
                || starts_ms.get(&source.entity).is_some_and(|start_ms| *start_ms <= latest_start_ms);
            if is_long_running { Severity::Warning } else { Severity::Info }
        });
        Ok(severities.collect())
    }

    /// Checks the services or hosts that are silent while the sources `alive` are not.
    async fn check_sources(
        &mut self,
        silent: Vec<&SourceActivity<'_>>,
        lifetime_ms: i64,
        alive: &BTreeSet<&EntityId>,
    ) -> Result<Vec<Finding>, Error> {
        let mut overdue = Vec::new();
        for source in silent {
            if self.pauses.is_overdue(source, &Signal::ALL, 2).await? {
                overdue.push(source);
            }
        }
        let severities = self.rate_silences(&overdue, lifetime_ms).await?;

        let findings = overdue.into_iter().zip(severities).map(|(source, severity)| {
            let entity = source.entity.clone();
            let name = describe_entity(&entity);
            let text =
                format!("{name} has sent no data, while {} did", count_of(alive.len(), "other source"));

            // A service that has died with its host shares the incident.
            let service = source_entity(source.latest);
            let has_died_too = service != entity && !alive.contains(&service);
            let path = if has_died_too { vec![service, entity.clone()] } else { Vec::new() };

            let finding = self.describe(entity, source, &text, &format!("check whether {name} is running"));
            Finding { severity, path, ..finding }
        });
        Ok(findings.collect())
    }

    async fn run(mut self) -> Result<MissingData, Error> {
        let sources = list_sources(self.entries, None);
        let mut missing = MissingData { sources: sources.len(), ..MissingData::default() };
        if let Some(finding) = self.check_all_signals(&sources).await? {
            return Ok(MissingData { findings: vec![finding], lacks_requests: true, ..missing });
        }

        let [recent_ms, earlier_ms] = UNDECIDED_SILENCE_MS.map(|silence_ms| self.time_ms - silence_ms);
        let stopped = find_common_stop(&sources, recent_ms).unwrap_or_default();
        self.paused_ms =
            stopped.last().map(SourceActivity::last_seen_ms).filter(|last_ms| *last_ms > earlier_ms);
        if self.paused_ms.is_some() {
            // No request is missing between two samples of the usual interval.
            let since_ms = stopped[0].last_seen_ms() - MAX_BUFFERED_MS;
            missing.lacks_requests = self.pauses.has_late_requests(self.entries, since_ms).await?;
        }

        let silent_ms = self.silent_ms();
        let (silent, alive) = sources.split_at(sources.partition_point(|one| one.last_seen_ms() < silent_ms));
        let alive: BTreeSet<&EntityId> = alive.iter().map(|source| &source.entity).collect();
        if alive.is_empty() {
            return Ok(missing);
        }

        let mut explained = BTreeSet::new();
        for signal in Signal::ALL {
            let Some(mut finding) = self.check_signal(signal, &alive).await? else { continue };
            missing.lacks_requests |= can_have_requests(signal);
            explained.extend(std::mem::take(&mut finding.path));
            missing.findings.push(finding);
        }

        let reported_ms = self.horizon_ms..silent_ms;
        let is_unexplained = |source: &SourceActivity<'_>| {
            reported_ms.contains(&source.last_seen_ms()) && !explained.contains(&source_entity(source.latest))
        };
        let services = Vec::from_iter(
            silent
                .iter()
                .filter(|source| source.entity.kind == EntityKind::Service && is_unexplained(source)),
        );
        let all_hosts = list_hosts(self.entries, None);
        let mut hosts = Vec::from_iter(all_hosts.iter().filter(|host| is_unexplained(host)));

        let definitions = &self.request.definitions;
        let machines = find_machines(self.session, definitions, self.entries, &hosts, self.time_ms).await?;
        hosts.retain(|host| machines.contains(&host.entity));

        missing.findings.extend(self.check_sources(hosts, MIN_HOST_LIFETIME_MS, &alive).await?);
        missing.findings.extend(self.check_sources(services, MIN_SERVICE_LIFETIME_MS, &alive).await?);
        Ok(missing)
    }
}

fn pipeline_entity(name: &str) -> EntityId {
    EntityId { kind: EntityKind::Pipeline, name: name.to_owned(), ..EntityId::default() }
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<MissingData, Error> {
    let InspectionContext { session, request, window, .. } = *context;
    let time_ms = window.end_ms;
    let mut entries: &[CatalogEntry] = &context.sent;

    // The sources that do not return after an outage are reported, however long it has lasted.
    let recent_ms = time_ms - MAX_SOURCE_SILENCE_MS;
    let horizon_ms = find_outage_start_ms(context).map_or(recent_ms, |start_ms| start_ms.min(recent_ms));

    // In a long outage, the recent history has little or no data.
    let older;
    let sources = list_sources(entries, None);
    if sources.is_empty() || horizon_ms < recent_ms || find_common_stop(&sources, time_ms - HOUR_MS).is_some()
    {
        older = load_sent(session, window.widen(MAX_OUTAGE_MS, 0)).await?;
        entries = &older;
    }

    let pauses = PauseSampler::new(session, time_ms);
    MissingDataCheck { session, request, entries, time_ms, horizon_ms, paused_ms: None, pauses }.run().await
}
