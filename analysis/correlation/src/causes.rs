//! Root cause analysis: compares a window with a baseline, and names the entities that harm requests.
//!
//! 1. The [reader](crate::reader) returns the requests and calls of all services, from spans or from metrics.
//! 2. [`request_analysis`] finds the [`symptom`]s that nothing downstream explains, and their onsets. It follows the
//!    [`harm`] at the entry points through the call [`graph`] to those symptoms. Some [`rejections`] count as failures.
//! 3. Abnormal metrics, restarts, Kubernetes events, error logs and profiles are [`finding`]s, which explain how an
//!    entity fails. If requests show no clear harm, the [`behavior`] of sampled traces is searched too.
//! 4. [`suspect`] assigns symptoms and findings to entities, and [`consequences`] merges the entities that only suffer
//!    from others or from [`triggers`]. [`location`] narrows a suspect to an instance or a host, and
//!    [`change_attribution`] to a change.
//! 5. [`report`] writes each cause, with a [`summary`], its [`confidence`] and its [`evidence`].
//!
//! Nothing is trained. Knowledge of attribute names, exporters and error messages is in the
//! [definitions](crate::definitions).

mod behavior;
mod change_attribution;
mod confidence;
mod consequences;
mod cpu_profile;
mod deviation;
mod earlier_incidents;
mod error_logs;
mod event_findings;
mod evidence;
mod failure_text;
mod finding;
mod graph;
mod harm;
mod investigation;
mod loader;
mod location;
mod metric_anomalies;
mod periods;
mod phrases;
mod rejections;
mod report;
mod request_analysis;
mod restarts;
mod sample;
mod silence;
mod slowness;
mod summary;
mod suspect;
mod symptom;
mod triggers;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join;
use tricord_api::types::causes::CausesReport;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;

use crate::definitions::EntityDefinitions;
use crate::period::{MINUTE_MS, Period};
use crate::reader::{EntityDirectory, OperationOptions, SystemReader, Timeline, assign_exporters};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
pub use failure_text::shorten;
pub use harm::{TIME_WEIGHT, WORST_ENTRY_WEIGHT};
use investigation::Investigation;
use periods::{AnalysisPeriods, align_baseline};
pub use periods::{MIN_STEP_MS, default_baseline, history_of};
use request_analysis::RequestAnalysis;

/// Newer data is not analyzed. Its spans and log lines may still be in transit, and would seem to have vanished.
pub const EXPORT_DELAY_MS: i64 = 15_000;

/// The onset is searched until this long after its earlier estimate.
const ONSET_MARGIN_MS: i64 = 2 * MINUTE_MS;
/// The number of times that the search for an onset continues further in the past.
const MAX_ONSET_SEARCHES: usize = 3;

/// The symptom of a cause whose requests or messages are missing.
pub const SILENCE_SYMPTOM: &str = "missing requests";

/// Knowledge that makes an analysis cheaper or more precise.
#[derive(Clone, Debug, Default)]
pub struct AnalysisHints {
    /// The only services whose metrics can matter.
    pub services: Option<BTreeSet<ServiceId>>,
    /// The times at which earlier incidents have recovered. A problem that was absent then has a later onset.
    pub recoveries_ms: Vec<i64>,
    /// Whether health metrics matter only if requests have a symptom.
    pub needs_symptom: bool,
    /// Whether the analysis repeats every minute. The default baseline then moves less often, and its spans are cached.
    pub is_periodic: bool,
    /// Whether all metrics are derived from spans that are stored too.
    pub has_only_span_metrics: bool,
    /// Whether requests may be missing from the data although they were served. Their absence is then no symptom.
    pub lacks_requests: bool,
}

/// The problem to explain.
#[derive(Clone, Debug)]
pub struct CausesRequest {
    /// The service in which the problem is observed. An empty name selects all entry points.
    pub service: ServiceId,
    /// The period with the problem.
    pub window: Period,
    /// A period without the problem. By default, it is an hour before the window.
    pub baseline: Option<Period>,
    /// The start of the problem, if it is known to be old. The default baseline is then before it.
    pub onset_ms: Option<i64>,
    /// What inspection already knows.
    pub hints: AnalysisHints,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

impl CausesRequest {
    /// Returns the part of the window whose data has arrived, in whole seconds.
    fn analyzed_window(&self) -> Result<Period, Error> {
        let window = self.window;
        if self
            .baseline
            .is_some_and(|baseline| baseline.start_ms < window.end_ms && window.start_ms < baseline.end_ms)
        {
            return Err(Error::BadData("the baseline must not overlap the window".to_owned()));
        }

        let end_ms = window.end_ms.min(self.now_ms - EXPORT_DELAY_MS);
        let [start_ms, end_ms] = [window.start_ms, end_ms].map(|time_ms| time_ms - time_ms.rem_euclid(1_000));
        if end_ms <= start_ms {
            let delay_s = EXPORT_DELAY_MS / 1000;
            return Err(Error::BadData(format!(
                "the window must last a second and start more than {delay_s} seconds ago, because newer data may be incomplete"
            )));
        }
        Ok(Period { start_ms, end_ms })
    }

    /// Returns the window, extended back to the onset of an old problem.
    fn period_after_lead(&self) -> Result<Period, Error> {
        let window = self.analyzed_window()?;
        let start_ms =
            self.onset_ms.map_or(window.start_ms, |onset_ms| window.start_ms.min(onset_ms + ONSET_MARGIN_MS));
        Ok(Period { start_ms, ..window })
    }

    /// Returns the catalog entries of all periods that the analysis reads.
    async fn load_catalog(
        &self,
        session: &CorrelationSession<'_>,
        window: Period,
    ) -> Result<Vec<CatalogEntry>, Error> {
        let history = history_of(window, self.baseline);
        let baseline = self.baseline.unwrap_or(history);
        let start_ms = history.start_ms.min(baseline.start_ms);
        session.list_resources(Period { start_ms, end_ms: history.end_ms.max(baseline.end_ms) }).await
    }
}

/// How far an analysis searches if requests show no clear harm.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AnalysisDepth {
    /// Searches all signals, because a user has observed a problem.
    Thorough,
    /// Omits sampled traces, metrics without a definition and the profiles of unsuspected services, so that it can run
    /// every minute. It reports more causes, because problems may be unrelated.
    Routine,
}

/// The causes, and the data that other checks need too.
pub struct SystemAnalysis {
    /// The ranked causes.
    pub report: CausesReport,
    timeline: Timeline,
    /// The services whose rejections with a 4xx status have replaced successes.
    pub(crate) rejecting: BTreeSet<ServiceId>,
}

impl SystemAnalysis {
    /// Returns the onset of the first cause if it is at the start of the lead, so that the real one may be earlier.
    fn unbounded_onset_ms(&self, given_baseline: Option<Period>) -> Option<i64> {
        let [_, lead, _] = self.timeline.segments.as_slice() else { return None };
        let start_ms = lead.period.start_ms;
        let onset_ms = self.report.causes.first().filter(|cause| cause.harm.is_some())?.onset? as i64 * 1000;

        let has_earlier_time =
            given_baseline.is_none_or(|baseline| baseline.end_ms + ONSET_MARGIN_MS < start_ms);
        (has_earlier_time && onset_ms <= start_ms + 2 * lead.step_ms).then_some(onset_ms)
    }
}

/// Ranks the likely causes of a problem.
///
/// # Errors
/// Fails if the baseline overlaps the window, if a query exceeds a limit or times out, or if a shard is
/// missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn find_causes(
    session: &CorrelationSession<'_>,
    request: &CausesRequest,
) -> Result<CausesReport, Error> {
    let mut analysis = analyze_system(session, request, AnalysisDepth::Thorough).await?;
    for _ in 0..MAX_ONSET_SEARCHES {
        let Some(onset_ms) = analysis.unbounded_onset_ms(request.baseline) else { break };
        let request = CausesRequest { onset_ms: Some(onset_ms), ..request.clone() };
        let Ok(earlier) = analyze_system(session, &request, AnalysisDepth::Thorough).await else {
            session.warn(
                "the first cause may have started earlier, but the older data could not be read".to_owned(),
            );
            break;
        };

        let causes = earlier.report.causes.first().zip(analysis.report.causes.first());
        if !causes.is_some_and(|(found, known)| {
            found.service == known.service && found.onset.is_some() && found.onset < known.onset
        }) {
            break;
        }
        analysis = earlier;
    }
    Ok(analysis.report)
}

/// Runs root cause analysis, and returns its report together with the data that it read.
#[tricord_runtime::boxed_future]
pub async fn analyze_system(
    session: &CorrelationSession<'_>,
    request: &CausesRequest,
    depth: AnalysisDepth,
) -> Result<SystemAnalysis, Error> {
    let directory = EntityDirectory::new(request.load_catalog(session, request.period_after_lead()?).await?);
    analyze_entities(session, request, depth, &directory).await
}

/// Like [`analyze_system`], given the resources of the window, the baseline and the time between them.
#[tricord_runtime::boxed_future]
pub async fn analyze_entities(
    session: &CorrelationSession<'_>,
    request: &CausesRequest,
    depth: AnalysisDepth,
    directory: &EntityDirectory,
) -> Result<SystemAnalysis, Error> {
    let window = request.analyzed_window()?;
    let after_lead = request.period_after_lead()?;
    let entries = directory
        .entries()
        .iter()
        .filter(|entry| !entry.is_span_metrics() && !entry.resource.service.is_empty());
    let known: BTreeSet<ServiceId> = entries.map(|entry| ServiceId::from(&entry.resource)).collect();

    let baseline = request.baseline.unwrap_or_else(|| {
        let exact = default_baseline(after_lead, directory, &request.service);
        if request.hints.is_periodic { align_baseline(exact) } else { exact }
    });
    let periods = AnalysisPeriods::new(window, baseline, after_lead.start_ms)
        .with_recoveries(&request.hints.recoveries_ms);

    let timeline = periods.timeline.clone();
    let mut reader = if request.hints.has_only_span_metrics {
        SystemReader::without_metrics(session, &request.definitions, directory, &timeline)
    } else {
        SystemReader::new(session, &request.definitions, directory, &timeline).await?
    };
    reader.is_periodic = request.hints.is_periodic;
    reader.scope = request.hints.services.as_ref();
    if depth == AnalysisDepth::Routine {
        reader = reader.without_repeated_spans();
    }

    let options = OperationOptions { service: None, is_for_causes: true };
    let needs_symptom = request.hints.needs_symptom;
    let read_metrics =
        async { if needs_symptom { Ok(Vec::new()) } else { reader.read_health_metrics().await } };
    let (mut operations, mut metrics) = try_join(reader.read_operations(options), read_metrics).await?;
    // A routine analysis runs in every inspection, where a warning means that the inspection is incomplete.
    if operations.is_scaled && depth == AnalysisDepth::Thorough {
        session.warn("the spans are a sample, so their counts are scaled to request counters".to_owned());
    }
    assign_exporters(&mut metrics, &operations.operations);
    operations
        .operations
        .retain(|operation| reader.scope.is_none_or(|scope| scope.contains(operation.service())));

    let filter = request.service.clone();
    let has_default_baseline = request.baseline.is_none();
    let known =
        known.into_iter().chain(metrics.iter().map(|series| series.process.service.clone())).collect();
    let analyze = move || RequestAnalysis::new(operations, periods, &filter, known, has_default_baseline);
    let mut analysis = tricord_runtime::blocking_when(true, analyze).await;
    if request.hints.lacks_requests {
        analysis.symptoms.retain(|found| found.symptom.kind != symptom::SymptomKind::Silence);
    }

    if needs_symptom && !analysis.symptoms.is_empty() {
        metrics = reader.read_health_metrics().await?;
        assign_exporters(&mut metrics, &analysis.graph.operations);
        analysis.scope.extend(metrics.iter().map(|series| series.process.service.clone()));
    }

    let rejected = analysis
        .graph
        .operations
        .iter()
        .filter(|one| one.role.is_inbound() && one.rejection.is_some() && one.is_failed());
    let rejecting = rejected.map(|one| one.service().clone()).collect();
    let report = Investigation::new(&reader, &request.service, analysis, depth).run(metrics).await?;
    Ok(SystemAnalysis { report, timeline, rejecting })
}
