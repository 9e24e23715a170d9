//! Gathers the details and findings that the analysis of requests calls for, and ranks the suspects.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use tricord_api::types::causes::{CausesReport, CausesVerdict, SampledPeriod};
use tricord_api::types::changes::Change;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::Error;
use tricord_model::{Signal, TraceId, format_timestamp, is_compatible};

use super::finding::Finding;
use super::graph::{EndpointNode, Totals};
use super::report::CauseBuilder;
use super::request_analysis::{RequestAnalysis, is_selected};
use super::summary::describe_change;
use super::suspect::{BlameContext, HarmfulSymptom, Suspect, target_entity};
use super::symptom::{Symptom, SymptomKind};
use super::{AnalysisDepth, behavior, cpu_profile, error_logs, event_findings, metric_anomalies, restarts};
use crate::changes::{list_changes, list_shared_changes};
use crate::log_fields::level_filter;
use crate::period::{MINUTE_MS, Period};
use crate::reader::{
    CallTarget, FailureExample, MetricSeries, OperationSource, SystemReader, describe_rejection, host_entity,
    host_name, load_log_example, load_span_example, service_entity,
};
use crate::resource::ServiceId;
use crate::wording::{count_of, format_time_of_day};

const MAX_CAUSES: usize = 3;
const MAX_ROUTINE_CAUSES: usize = 1_000;
/// The most symptoms whose blame is decided, and the most failures whose message is loaded.
const MAX_SYMPTOMS: usize = 100;
const MAX_EXAMPLES: usize = 10;
/// Changes are searched this long before the window.
const MAX_CHANGE_AGE_MS: i64 = 60 * MINUTE_MS;
/// The score of a severe symptom that harms no requests, such as a failure that the caller handles.
const HANDLED_SYMPTOM_SCORE: f64 = 2.0;

/// The steps of one request after its operations have been analyzed.
pub(super) struct Investigation<'a> {
    reader: &'a SystemReader<'a>,
    filter: &'a ServiceId,
    analysis: RequestAnalysis,
    depth: AnalysisDepth,
    /// The services in scope whose requests come from spans.
    traced: BTreeSet<ServiceId>,
    checked: Vec<String>,
}

impl<'a> Investigation<'a> {
    pub(super) fn new(
        reader: &'a SystemReader<'a>,
        filter: &'a ServiceId,
        analysis: RequestAnalysis,
        depth: AnalysisDepth,
    ) -> Self {
        let traced = analysis.services_from(Signal::Traces);
        let measured = analysis.services_from(Signal::Metrics);

        let sources = [("spans", traced.len()), ("request metrics", measured.len())];
        let used = sources.into_iter().filter(|(_, count)| *count > 0);
        let checked =
            used.map(|(source, count)| format!("{source} of {}", count_of(count, "service"))).collect();
        Self { reader, filter, analysis, depth, traced, checked }
    }

    fn context(&self) -> BlameContext<'_> {
        let RequestAnalysis { graph, counted, periods, sites, .. } = &self.analysis;
        BlameContext {
            graph,
            counted,
            periods,
            sites,
            definitions: self.reader.definitions,
            directory: self.reader.directory,
        }
    }

    pub(super) async fn run(mut self, metrics: Vec<MetricSeries>) -> Result<CausesReport, Error> {
        let symptoms = self.load_examples().await?;

        // The message of a failure can name a service to which no call is recorded.
        let blamed = self.context().find_suspects(symptoms.clone(), Vec::new());
        self.analysis.scope.extend(blamed.iter().map(Suspect::service));

        let mut findings = self.check_metrics(metrics, "health metrics").await;
        findings.extend(restarts::detect(
            self.reader.directory.entries(),
            &self.analysis.scope,
            &self.analysis.periods,
        ));
        let RequestAnalysis { scope, periods, .. } = &self.analysis;
        let events = event_findings::detect(self.reader, self.filter, scope, periods).await?;
        self.checked.extend((!events.is_empty()).then(|| "Kubernetes events".to_owned()));
        findings.extend(events);
        let mut suspects = self.rank(symptoms.clone(), findings.clone());

        let is_clear = suspects.first().is_some_and(|suspect| self.has_clear_harm(suspect));
        let searches_everything = !is_clear && self.depth == AnalysisDepth::Thorough;
        let suspected: BTreeSet<ServiceId> = suspects.iter().map(Suspect::service).collect();
        let profiled = if searches_everything { &self.analysis.scope } else { &suspected };
        let logged = &(if is_clear { &suspected } else { &self.analysis.scope }
            | &self.unmeasured_dependencies(&suspects));
        let (functions, errors) = futures::try_join!(
            cpu_profile::detect(self.reader, profiled, &self.analysis.periods),
            error_logs::detect(self.reader, logged, &self.analysis.periods),
        )?;
        findings.extend(functions.into_iter().chain(errors));

        let has_logs = !is_clear && !self.reader.log_selectors(|service| logged.contains(service)).is_empty();
        self.checked.extend(has_logs.then(|| "error logs".to_owned()));
        if searches_everything {
            findings.extend(self.search_other_signals().await?);
        }

        // Harmless rejections take other code paths, and have their own log lines.
        let is_rejecting =
            |service: &ServiceId| self.analysis.harmless_rejections.iter().any(|(own, _)| own == service);
        findings.retain(|one| {
            one.role.is_some() || suspected.contains(&one.service) || !is_rejecting(&one.service)
        });
        suspects = self.rank(symptoms, findings);

        let changes = self.load_changes(&suspects).await?;
        if suspects.iter().any(|suspect| suspect.harm.is_reported()) {
            let reloads = self.reader.read_reloads().await?;
            suspects = self.context().merge_by_trigger(suspects, &reloads, &changes);
        }

        self.report(&suspects, &changes).await
    }

    /// Returns the services without request data whose logs may explain the failures of a suspect.
    fn unmeasured_dependencies(&self, suspects: &[Suspect]) -> BTreeSet<ServiceId> {
        let failures = suspects
            .iter()
            .filter_map(|suspect| suspect.symptoms.first())
            .filter(|one| one.is_unexplained_failure());
        let may_be_called = |service: &&ServiceId| {
            failures.clone().map(|symptom| &symptom.site.service).any(|caller| {
                if self.traced.contains(caller) {
                    self.analysis.scope.contains(*service)
                } else {
                    is_compatible(&caller.environment, &service.environment)
                }
            })
        };
        self.analysis.unmeasured.iter().filter(may_be_called).cloned().collect()
    }

    /// Returns the symptoms that may matter, with the messages of the failures.
    async fn load_examples(&mut self) -> Result<Vec<HarmfulSymptom>, Error> {
        let mut symptoms = std::mem::take(&mut self.analysis.symptoms);
        symptoms.sort_by(|a, b| b.harm.total().total_cmp(&a.harm.total()));
        symptoms.truncate(if self.depth == AnalysisDepth::Routine {
            MAX_ROUTINE_CAUSES
        } else {
            MAX_SYMPTOMS
        });

        let failures =
            symptoms.iter_mut().filter(|one| one.symptom.kind == SymptomKind::Failures).take(MAX_EXAMPLES);
        let load = async |one: &mut HarmfulSymptom| {
            one.symptom.example = self.load_example(&one.symptom).await?;
            Ok::<_, Error>(())
        };
        let loads: Vec<_> = failures.map(&load).collect();
        try_join_all(loads).await?;
        Ok(symptoms)
    }

    /// Returns the details of a failure from a span or, if a service records none there, from its error lines.
    async fn load_example(&self, symptom: &Symptom) -> Result<FailureExample, Error> {
        let RequestAnalysis { graph, periods, .. } = &self.analysis;
        let mut trace_filter = String::new();
        if let OperationSource::Spans { example: Some(span), .. } =
            symptom.typical_operation(graph, periods).source
        {
            let example = load_span_example(self.reader.session, span).await?;
            if !example.message.is_empty() || !example.exception.is_empty() {
                return Ok(example);
            }
            trace_filter = format!(" | trace_id=\"{}\"", TraceId(span.trace_id));
        }

        let selectors = self.reader.log_selectors(|service| *service == symptom.site.service);
        for selector in selectors.iter().filter(|_| symptom.site.target == CallTarget::Unknown) {
            let query = format!("{selector}{trace_filter} {}", level_filter(true));
            if let Some(example) = load_log_example(self.reader.session, &query, periods.window).await? {
                return Ok(example);
            }
        }
        Ok(FailureExample::default())
    }

    /// Returns the services in scope, the systems that they call and the hosts that they run on.
    fn related_entities(&self) -> BTreeSet<EntityId> {
        let scope = &self.analysis.scope;
        let mut related: BTreeSet<EntityId> = scope.iter().map(service_entity).collect();
        let groups = self.analysis.sites.values().flatten();
        related
            .extend(groups.filter_map(|group| target_entity(&self.analysis.graph.operation(*group).target)));

        let resources = self.reader.directory.entries().iter().map(|entry| &entry.resource);
        for resource in resources.filter(|resource| scope.contains(&ServiceId::from(*resource))) {
            let environments = [resource.environment.as_str(), ""];
            related.extend(environments.map(|environment| host_entity(environment, host_name(resource))));
        }
        related
    }

    /// Returns the system that the selected service reports on, if the service is the exporter of exactly one. With
    /// several systems, the problem of one would be blamed for an alert about another.
    fn exported_entity(&self, metrics: &[MetricSeries]) -> Option<EntityId> {
        let is_exported = |series: &&MetricSeries| {
            let service = &series.process.service;
            series.entity.kind != EntityKind::Service
                && is_selected(self.filter, service)
                && !self.analysis.graph.services.contains_key(service)
        };

        let mut entities = metrics.iter().filter(is_exported).map(|series| &series.entity);
        let first = entities.next()?;
        entities.all(|entity| entity == first).then(|| first.clone())
    }

    /// Returns the abnormal series of the related entities. Without spans, the databases, caches and queues that a
    /// service uses are unknown, so all of them count.
    async fn check_metrics(&mut self, mut metrics: Vec<MetricSeries>, what: &str) -> Vec<Finding> {
        let mut related = self.related_entities();
        related.extend(self.exported_entity(&metrics));

        let has_spans = !self.traced.is_empty();
        metrics.retain(|series| {
            let is_store =
                !matches!(series.entity.kind, EntityKind::Service | EntityKind::Host | EntityKind::External);
            let may_be_related = (self.filter.name.is_empty() && series.entity.kind != EntityKind::Service)
                || (is_store && !has_spans && !self.analysis.scope.is_empty());
            let is_selected = series.entity.kind == EntityKind::Service
                && is_selected(self.filter, &series.process.service);
            is_selected
                || related.contains(&series.entity)
                || (may_be_related && is_compatible(&self.filter.environment, &series.entity.environment))
        });

        self.checked.extend((!metrics.is_empty()).then(|| format!("{} series of {what}", metrics.len())));
        let periods = self.analysis.periods.clone();
        let mut findings =
            tricord_runtime::blocking_when(true, move || metric_anomalies::detect(&metrics, &periods)).await;

        // The exporter of a database is not a service of its own.
        let stores: BTreeSet<ServiceId> = findings
            .iter()
            .filter(|one| one.entity.kind != EntityKind::Service)
            .map(|one| one.service.clone())
            .collect();
        findings.retain(|one| {
            one.entity.kind != EntityKind::Service
                || !stores.contains(&one.service)
                || self.analysis.graph.services.contains_key(&one.service)
        });
        findings
    }

    fn has_clear_harm(&self, suspect: &Suspect) -> bool {
        let is_clear =
            |symptom: &Symptom| symptom.kind != SymptomKind::Slowness || self.context().is_severe(symptom);
        suspect.harm.is_reported() && suspect.symptoms.iter().chain(&suspect.consequences).any(is_clear)
    }

    /// Searches the signals that show a fault even if requests seem normal or are not measured.
    async fn search_other_signals(&mut self) -> Result<Vec<Finding>, Error> {
        let periods = &self.analysis.periods;
        let traced = &self.traced;
        let mut findings = behavior::detect(self.reader.session, self.filter, traced, periods).await?;

        self.checked
            .extend((!traced.is_empty()).then(|| "child spans and log lines of sampled traces".to_owned()));

        if self.analysis.entries.is_empty() && !self.analysis.scope.is_empty() {
            let metrics = self.reader.read_undefined_metrics().await?;
            findings.extend(self.check_metrics(metrics, "other metrics").await);
        }
        Ok(findings)
    }

    /// Returns the score of a suspect that harms no requests.
    fn strength(&self, suspect: &Suspect) -> f64 {
        let is_severe = suspect.symptoms.iter().any(|symptom| self.context().is_severe(symptom));
        let strongest = suspect.findings.first().map_or(0.0, |finding| finding.score);
        strongest.max(if is_severe { HANDLED_SYMPTOM_SCORE } else { 0.0 })
    }

    /// Returns the suspects to report: first those that harm requests, then those with strong evidence.
    fn rank(&self, symptoms: Vec<HarmfulSymptom>, findings: Vec<Finding>) -> Vec<Suspect> {
        let context = self.context();
        let suspects =
            context.merge_consequences(context.merge_by_host(context.find_suspects(symptoms, findings)));
        let (mut ranked, mut harmless): (Vec<_>, Vec<_>) =
            suspects.into_iter().partition(|suspect| suspect.harm.is_reported());

        // Next to a clear cause, the metrics and logs of other entities mostly show its effects.
        let is_clear = ranked.first().is_some_and(|suspect| self.has_clear_harm(suspect));
        for suspect in &mut harmless {
            suspect.symptoms.retain(|symptom| context.is_severe(symptom));
        }
        harmless
            .retain(|suspect| self.strength(suspect) >= 1.0 && !(is_clear && suspect.symptoms.is_empty()));
        harmless.sort_by(|a, b| self.strength(b).total_cmp(&self.strength(a)));

        ranked.extend(harmless);
        ranked.truncate(if self.depth == AnalysisDepth::Routine { MAX_ROUTINE_CAUSES } else { MAX_CAUSES });
        ranked
    }

    /// Returns the recent changes of the suspects' services, newest first.
    async fn load_changes(&self, suspects: &[Suspect]) -> Result<Vec<Change>, Error> {
        if suspects.is_empty() {
            return Ok(Vec::new());
        }

        let session = self.reader.session;
        let periods = &self.analysis.periods;
        let start_ms = periods
            .step_start_ms(periods.first_recent_step)
            .min(periods.window.widen(MAX_CHANGE_AGE_MS, 0).start_ms);
        let period = Period { start_ms, ..periods.window };
        let changes = if self.reader.is_periodic {
            list_shared_changes(session, period).await
        } else {
            list_changes(session, period).await
        };

        let mut changes = session.skip_over_limit("changes", changes)?.unwrap_or_default();
        changes.retain(|change| suspects.iter().any(|suspect| change.service.matches(&suspect.service())));
        Ok(changes)
    }

    async fn report(&self, suspects: &[Suspect], changes: &[Change]) -> Result<CausesReport, Error> {
        let context = self.context();
        let session = self.reader.session;
        let builds = suspects.iter().map(|suspect| {
            CauseBuilder::new(context, suspect, suspects, changes).build(session, self.strength(suspect))
        });
        let mut causes = try_join_all(builds).await?;
        for index in 1..causes.len() {
            causes[index].score = causes[index].score.min(causes[index - 1].score);
        }

        let mut checked = self.checked.clone();
        let is_blamed = |change: &&Change| {
            causes
                .iter()
                .filter_map(|cause| cause.change.as_ref())
                .any(|blamed| blamed.sort_key() == change.sort_key())
        };
        for change in changes.iter().filter(|change| !is_blamed(change)).take(MAX_CAUSES) {
            checked.push(format!(
                "{} at {} does not explain the onset",
                describe_change(change),
                format_time_of_day(change.time_ms)
            ));
        }
        for (service, status) in self.analysis.harmless_rejections.iter().take(MAX_CAUSES) {
            checked.push(format!(
                "{service} rejects more requests with {}, but has not lost successes",
                describe_rejection(*status)
            ));
        }
        for symptom in self.analysis.earlier.iter().take(MAX_CAUSES) {
            checked.push(format!(
                "an earlier problem of {} ended in the first half of the window",
                symptom.site.service
            ));
        }

        let periods = &self.analysis.periods;
        let window = SampledPeriod { period: periods.window, traces: self.count_traces(|node| node.window) };
        let baseline =
            SampledPeriod { period: periods.baseline, traces: self.count_traces(|node| node.baseline) };
        if self.depth == AnalysisDepth::Thorough {
            self.warn_if_empty(&window, &baseline);
        }

        let verdict = if causes.is_empty() { CausesVerdict::Inconclusive } else { CausesVerdict::Found };
        Ok(CausesReport { verdict, causes, window, baseline, checked })
    }

    fn count_traces(&self, totals: fn(&EndpointNode) -> Totals) -> usize {
        let graph = &self.analysis.graph;
        let nodes = self.analysis.entries.iter().map(|entry| &graph.nodes[*entry]);
        let traced = nodes.filter(|node| graph.operation(node.inbound[0]).span_key().is_some());
        traced.map(|node| totals(node).samples).sum::<f64>().round() as usize
    }

    fn warn_if_empty(&self, window: &SampledPeriod, baseline: &SampledPeriod) {
        let subject = if self.filter.name.is_empty() {
            "any service".to_owned()
        } else {
            format!("service {}", self.filter)
        };
        let warning = if self.checked.is_empty() {
            let end = format_timestamp(window.period.end_ms);
            format!(
                "found no traces of {subject}, and no metrics or logs, in the window that ends at {end}, so \
                 there is nothing to compare"
            )
        } else if window.traces > 0 && baseline.traces == 0 {
            format!("the baseline has no traces of {subject}, so there is nothing to compare")
        } else {
            return;
        };
        self.reader.session.warn(warning);
    }
}
