//! The analysis of requests and calls. It is a pure function of the operations.

use std::collections::BTreeSet;

use tricord_model::{Signal, is_compatible};

use super::deviation::DeviationCourse;
use super::earlier_incidents::exclude_incidents;
use super::graph::{CallGraph, HarmKind};
use super::harm::HarmTracer;
use super::periods::AnalysisPeriods;
use super::rejections::{self, RejectionKey};
use super::silence;
use super::suspect::HarmfulSymptom;
use super::symptom::{SiteGroups, Symptom, SymptomDetector, SymptomKind, SymptomSite};
use crate::reader::OperationSet;
use crate::resource::ServiceId;

/// Without traces, a symptom is the site's own if its callees leave this share of its excess unexplained.
const MIN_OWN_SHARE: f64 = 0.3;

/// The symptoms of the services that may affect a request's service.
pub(super) struct RequestAnalysis {
    pub(super) graph: CallGraph,
    /// The graph of [`OperationSet::counted_requests`].
    pub(super) counted: CallGraph,
    pub(super) periods: AnalysisPeriods,
    /// The services that are candidates.
    pub(super) scope: BTreeSet<ServiceId>,
    /// The nodes at which harm is measured.
    pub(super) entries: Vec<usize>,
    pub(super) sites: SiteGroups,
    pub(super) symptoms: Vec<HarmfulSymptom>,
    /// The symptoms that ended early in the window.
    pub(super) earlier: Vec<Symptom>,
    /// The rejections of the services in scope that have risen without a loss of successes.
    pub(super) harmless_rejections: Vec<RejectionKey>,
    /// The services that send neither spans nor request metrics.
    pub(super) unmeasured: BTreeSet<ServiceId>,
}

/// Returns whether a filter selects a service. An empty name selects all services of the namespace and environment.
pub(super) fn is_selected(filter: &ServiceId, service: &ServiceId) -> bool {
    let pairs = [
        (&filter.name, &service.name),
        (&filter.namespace, &service.namespace),
        (&filter.environment, &service.environment),
    ];
    pairs.into_iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
}

/// Returns the selected services with everything downstream or, if their calls lead nowhere, with their neighbors.
fn find_scope(graph: &CallGraph, filter: &ServiceId, mut known: BTreeSet<ServiceId>) -> BTreeSet<ServiceId> {
    known.extend(graph.services.keys().cloned());
    let selected: Vec<ServiceId> =
        known.iter().filter(|service| is_selected(filter, service)).cloned().collect();
    let mut scope = graph.reachable(selected.clone());

    let mut nodes = selected.iter().filter_map(|service| graph.services.get(service)).flatten();
    let shows_calls = nodes.any(|node| {
        let node = &graph.nodes[*node];
        !node.outbound.is_empty()
            || graph.parts_of(&node.inbound).any(|operation| operation.span_key().is_some())
    });
    let has_unresolved_calls = graph.operations.iter().any(|call| {
        call.span_key().is_none() && call.target.is_unresolved() && scope.contains(call.service())
    });
    if !shows_calls || has_unresolved_calls {
        let is_neighbor = |other: &ServiceId| {
            selected.iter().any(|own| {
                (own.environment == other.environment || (has_unresolved_calls && own.environment.is_empty()))
                    && is_compatible(&own.namespace, &other.namespace)
            })
        };
        scope.extend(known.into_iter().filter(is_neighbor));
    }
    scope
}

fn is_own_symptom(graph: &CallGraph, symptom: &Symptom) -> bool {
    let kind = match symptom.kind {
        SymptomKind::Failures => HarmKind::Failures,
        SymptomKind::Slowness => HarmKind::Time,
        SymptomKind::ExtraCalls | SymptomKind::Silence => return true,
    };
    let group = &graph.groups[symptom.groups[0]];
    let is_exact = group.is_linked && !(kind == HarmKind::Failures && group.has_unmarked_failures);
    is_exact || group.own_excess[kind as usize] >= MIN_OWN_SHARE * group.excess[kind as usize]
}

impl RequestAnalysis {
    /// Analyzes the services that `filter` selects. `known` are the services of the catalog.
    pub(super) fn new(
        set: OperationSet,
        mut periods: AnalysisPeriods,
        filter: &ServiceId,
        known: BTreeSet<ServiceId>,
        has_default_baseline: bool,
    ) -> Self {
        let mut graph = CallGraph::new(set.operations);
        let counted = CallGraph::new(set.counted_requests);
        let unmeasured =
            known.iter().filter(|service| !graph.services.contains_key(service)).cloned().collect();
        let scope = find_scope(&graph, filter, known);
        let is_entry = |index: &usize| {
            let node = &graph.nodes[*index];
            let is_selected =
                is_selected(filter, &node.service) && (node.is_entry || !filter.name.is_empty());
            !node.inbound.is_empty() && (is_selected || (node.is_consumer && scope.contains(&node.service)))
        };
        let entries: Vec<usize> = (0..graph.nodes.len()).filter(is_entry).collect();

        if has_default_baseline {
            exclude_incidents(&graph, &entries, &mut periods);
        }
        let mut harmless_rejections = rejections::classify(&mut graph, &counted, &periods);
        harmless_rejections.retain(|(service, _)| scope.contains(service));
        graph.compare(&periods);

        let mut sites = SiteGroups::new();
        for group in (0..graph.groups.len()).filter(|group| scope.contains(graph.operation(*group).service()))
        {
            sites.entry(SymptomSite::new(graph.operation(group))).or_default().push(group);
        }

        let has_baseline = |site: &SymptomSite| {
            graph.services[&site.service].iter().any(|node| graph.nodes[*node].baseline.count > 0.0)
        };
        let is_comparable = entries.iter().any(|entry| graph.nodes[*entry].baseline.count > 0.0);
        let mut found = SymptomDetector { graph: &graph, periods: &periods }.detect(&sites);
        found.retain(|symptom| {
            (is_comparable || has_baseline(&symptom.site)) && is_own_symptom(&graph, symptom)
        });
        found.extend(silence::detect(&graph, &entries, &periods));
        let earlier = found.extract_if(.., |symptom| symptom.course == DeviationCourse::Earlier).collect();

        let tracer = HarmTracer::new(&graph, &entries);
        let sustained = found.into_iter().filter(|symptom| symptom.course == DeviationCourse::Sustained);
        let symptoms = sustained
            .map(|symptom| HarmfulSymptom { harm: tracer.harm_of(&symptom, &periods), symptom })
            .collect();
        Self {
            graph,
            counted,
            periods,
            scope,
            entries,
            sites,
            symptoms,
            earlier,
            harmless_rejections,
            unmeasured,
        }
    }

    /// Returns the services in scope whose requests come from a signal.
    pub(super) fn services_from(&self, signal: Signal) -> BTreeSet<ServiceId> {
        let operations = self.sites.values().map(|groups| self.graph.operation(groups[0]));
        operations
            .filter(|operation| operation.signal() == signal)
            .map(|operation| operation.service().clone())
            .collect()
    }
}
