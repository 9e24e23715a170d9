//! Finds the data that has stopped arriving, and tells a dead service from an outage of ingestion.
//!
//! If nearly all sources stop together, their common path has failed. If they stop sending only one signal, the pipeline of
//! that signal has failed, unless their requests have stopped too. A source that stops alone has died.

use std::collections::BTreeSet;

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
use tricord_model::Signal;
use tricord_proxy_engine::Error;

use super::InspectionRequest;
use super::context::{InspectedResources, InspectionContext, WINDOW_MS};
use super::sources::{PauseSampler, SourceActivity, find_common_stop, list_sources};

pub(super) const CHECK_NAME: &str = "missing data";
/// The name of the pipeline of all signals.
const ALL_SIGNALS: &str = "all signals";
const MIN_SILENCE_MS: i64 = 2 * MINUTE_MS;
/// If all sources have been silent for a time in this range, it is too early to tell why requests are missing.
const UNDECIDED_SILENCE_MS: [i64; 2] = [30_000, 4 * MINUTE_MS];
/// After this time, a single silent source is assumed to have been removed.
const MAX_SOURCE_SILENCE_MS: i64 = HOUR_MS;
/// A source that ran for less time may be a job, unless it is as old as the tenant's data.
const MIN_SERVICE_LIFETIME_MS: i64 = 4 * HOUR_MS;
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

struct MissingDataCheck<'a> {
    session: &'a CorrelationSession<'a>,
    request: &'a InspectionRequest,
    directory: &'a EntityDirectory,
    time_ms: i64,
    pauses: PauseSampler<'a>,
}

impl MissingDataCheck<'_> {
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
        let Some(stopped) = find_common_stop(sources, self.time_ms - MIN_SILENCE_MS) else { return Ok(None) };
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
            self.describe(
                last.entity.clone(),
                last,
                &text,
                &format!("check that {name} and its collector are running"),
            )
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
        let sources = list_sources(self.directory.entries(), Some(signal));
        let Some(stopped @ [_, .., last]) = self.find_outage(&sources, &[signal]).await? else {
            return Ok(None);
        };

        let services: BTreeSet<&EntityId> = stopped.iter().map(|source| &source.entity).collect();
        if signal != Signal::Metrics && !services.is_disjoint(alive) {
            let before = self.count_requests(&services, last.last_seen_ms()).await?;
            let after = self.count_requests(&services, self.time_ms).await?;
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

    /// Checks the sources that are silent while `alive_count` others are not.
    async fn check_sources(
        &mut self,
        silent: Vec<&SourceActivity<'_>>,
        alive_count: usize,
    ) -> Result<Vec<Finding>, Error> {
        let mut overdue = Vec::new();
        for source in silent {
            if self.pauses.is_overdue(source, &Signal::ALL, 2).await? {
                overdue.push(source);
            }
        }
        if overdue.is_empty() {
            return Ok(Vec::new());
        }

        let history = Period { start_ms: self.time_ms, end_ms: self.time_ms };
        let history = history.widen(MIN_SERVICE_LIFETIME_MS + MAX_SOURCE_SILENCE_MS, 0);
        let directory = EntityDirectory::new(self.session.list_resources(history).await?);
        let known = list_sources(directory.entries(), None);
        let oldest_ms = known.iter().map(|source| source.first_seen_ms).min().unwrap_or(0);

        let findings = overdue.into_iter().map(|source| {
            let started_ms =
                (oldest_ms + MAX_START_SPREAD_MS).max(source.last_seen_ms() - MIN_SERVICE_LIFETIME_MS);
            let is_long_running =
                known.iter().any(|own| own.entity == source.entity && own.first_seen_ms <= started_ms);
            // Hosts come and go with autoscaling.
            let is_service = is_long_running && source.entity.kind == EntityKind::Service;

            let name = describe_entity(&source.entity);
            let text =
                format!("{name} has sent no data, while {} did", count_of(alive_count, "other source"));
            let finding = self.describe(
                source.entity.clone(),
                source,
                &text,
                &format!("check whether {name} is running"),
            );
            Finding { severity: if is_service { Severity::Warning } else { Severity::Info }, ..finding }
        });
        Ok(findings.collect())
    }

    async fn run(mut self) -> Result<MissingData, Error> {
        let sources = list_sources(self.directory.entries(), None);
        let mut missing = MissingData { sources: sources.len(), ..MissingData::default() };
        if let Some(finding) = self.check_all_signals(&sources).await? {
            return Ok(MissingData { findings: vec![finding], lacks_requests: true, ..missing });
        }

        let [recent_ms, earlier_ms] = UNDECIDED_SILENCE_MS.map(|silence_ms| self.time_ms - silence_ms);
        let stopped = find_common_stop(&sources, recent_ms).and_then(<[_]>::last);
        missing.lacks_requests = stopped.is_some_and(|source| source.last_seen_ms() > earlier_ms);

        let (silent, alive) = sources
            .split_at(sources.partition_point(|one| one.last_seen_ms() < self.time_ms - MIN_SILENCE_MS));
        let alive: BTreeSet<&EntityId> = alive.iter().map(|source| &source.entity).collect();
        if alive.is_empty() || missing.lacks_requests {
            return Ok(missing);
        }

        let mut explained = BTreeSet::new();
        for signal in Signal::ALL {
            let Some(mut finding) = self.check_signal(signal, &alive).await? else { continue };
            missing.lacks_requests |= matches!(signal, Signal::Traces | Signal::Metrics);
            explained.extend(std::mem::take(&mut finding.path));
            missing.findings.push(finding);
        }

        let recent =
            silent.iter().filter(|source| source.last_seen_ms() >= self.time_ms - MAX_SOURCE_SILENCE_MS);
        let unexplained = recent.filter(|source| !explained.contains(&source.entity)).collect();
        missing.findings.extend(self.check_sources(unexplained, alive.len()).await?);
        Ok(missing)
    }
}

fn pipeline_entity(name: &str) -> EntityId {
    EntityId { kind: EntityKind::Pipeline, name: name.to_owned(), ..EntityId::default() }
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<MissingData, Error> {
    let InspectionContext { session, request, window, .. } = *context;
    let mut directory = &context.resources.directory;

    // In a long outage, the recent history has little or no data.
    let older;
    let sources = list_sources(directory.entries(), None);
    let has_original_data = sources.iter().any(|source| source.latest.is_original());
    if !has_original_data || find_common_stop(&sources, window.end_ms - HOUR_MS).is_some() {
        older = EntityDirectory::new(session.list_resources(window.widen(MAX_OUTAGE_MS, 0)).await?);
        directory = &older;
    }

    let time_ms = window.end_ms;
    MissingDataCheck { session, request, directory, time_ms, pauses: PauseSampler::new(session, time_ms) }
        .run()
        .await
}
