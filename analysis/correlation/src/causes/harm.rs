//! Measures the harm to requests at the entry points, and follows it down the call graph to the sites that cause it.
//!
//! Each endpoint divides its harm between its own work and its calls, in proportion to their excess. A call passes
//! on as much as its callee explains, and keeps the rest.

use std::collections::BTreeMap;

use super::graph::{CallGraph, HarmKind};
use super::periods::AnalysisPeriods;
use super::symptom::{Symptom, SymptomKind, SymptomSite};
use crate::significance::Proportion;

/// The smallest harm that is reported.
pub(super) const HARM_THRESHOLD: f64 = 0.002;
/// Losing all of a request's time is this much as harmful as failing it.
pub const TIME_WEIGHT: f64 = 0.1;
/// The weight of the most affected entry point, which keeps a rare endpoint from being averaged away.
pub const WORST_ENTRY_WEIGHT: f64 = 0.1;
/// A slowdown is harmless unless it makes up this share of an entry point's time, and adds this many seconds.
const MIN_TIME_SHARE: f64 = 0.1;
const MIN_ADDED_SECONDS: f64 = 0.01;
/// Smaller parts of an entry point's harm are not followed, which bounds the number of paths.
const MIN_FOLLOWED_SHARE: f64 = 0.01;

/// The harm to the requests of one entry point.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntryHarm {
    /// The entry point's share of all requests.
    pub(super) weight: f64,
    pub(super) failed_share: f64,
    /// The part of `failed_share` that never arrived.
    pub(super) missing_share: f64,
    pub(super) time_share: f64,
    pub(super) added_seconds: f64,
}

impl EntryHarm {
    fn severity(&self) -> f64 {
        self.failed_share + TIME_WEIGHT * self.time_share
    }

    pub(super) fn is_mostly_failures(&self) -> bool {
        self.failed_share >= TIME_WEIGHT * self.time_share
    }

    /// Returns the entry point's part of [`Harm::total`], if it were the most affected one.
    pub(super) fn total(&self) -> f64 {
        (self.weight + WORST_ENTRY_WEIGHT) * self.severity()
    }
}

/// The harm that one symptom or suspect causes.
#[derive(Clone, Debug, Default)]
pub(super) struct Harm {
    /// The harm by node.
    pub(super) entries: BTreeMap<usize, EntryHarm>,
    /// The nodes through which the largest part of the harm flows, and that part.
    pub(super) path: Vec<usize>,
    path_harm: f64,
}

impl Harm {
    pub(super) fn total(&self) -> f64 {
        let overall: f64 = self.entries.values().map(|entry| entry.weight * entry.severity()).sum();
        overall + WORST_ENTRY_WEIGHT * self.entries.values().map(EntryHarm::severity).fold(0.0, f64::max)
    }

    pub(super) fn is_reported(&self) -> bool {
        self.total() >= HARM_THRESHOLD
    }

    fn add_entry(&mut self, node: usize, harm: EntryHarm) {
        let entry = self.entries.entry(node).or_default();
        entry.weight = harm.weight;
        entry.failed_share = (entry.failed_share + harm.failed_share).min(1.0);
        entry.missing_share = (entry.missing_share + harm.missing_share).min(1.0);
        entry.time_share += harm.time_share;
        entry.added_seconds += harm.added_seconds;
    }

    fn add_path(&mut self, path: &[usize], harm: EntryHarm) {
        self.add_entry(path[0], harm);
        if harm.total() > self.path_harm {
            self.path_harm = harm.total();
            self.path = path.to_vec();
        }
    }

    /// Adds the harm of a consequence. Its path is used only if there is none yet.
    pub(super) fn absorb(&mut self, other: &Self) {
        other.entries.iter().for_each(|(node, harm)| self.add_entry(*node, *harm));
        if self.path.is_empty() {
            self.path.clone_from(&other.path);
        }
    }
}

/// The harm by site and kind of symptom.
pub(super) struct HarmTracer<'a> {
    graph: &'a CallGraph,
    /// The number of requests at all entry points.
    total_requests: f64,
    by_site: BTreeMap<(SymptomSite, SymptomKind), Harm>,
    /// The nodes from the current entry point to the current node.
    path: Vec<usize>,
}

impl<'a> HarmTracer<'a> {
    /// Follows the harm of all `entries`.
    pub(super) fn new(graph: &'a CallGraph, entries: &[usize]) -> Self {
        let total_requests = entries.iter().map(|entry| graph.nodes[*entry].window.count).sum();
        let mut tracer = Self { graph, total_requests, by_site: BTreeMap::new(), path: Vec::new() };
        for entry in entries {
            for kind in HarmKind::ALL {
                tracer.follow(*entry, kind, 1.0);
            }
        }
        tracer
    }

    /// Divides `share` of the entry point's harm at a node.
    fn follow(&mut self, index: usize, kind: HarmKind, share: f64) {
        let graph = self.graph;
        let node = &graph.nodes[index];
        if share < MIN_FOLLOWED_SHARE || node.excess[kind as usize] <= 0.0 || self.path.contains(&index) {
            return;
        }

        let own = |group: &usize| graph.groups[*group].own_excess[kind as usize].max(0.0);
        let downstream = |group: &usize| match graph.operation(*group).target.service() {
            Some(_) => (graph.groups[*group].excess[kind as usize] - own(group)).max(0.0),
            None => 0.0,
        };
        let groups = || node.inbound.iter().chain(&node.outbound);
        let extra_seconds = if kind == HarmKind::Time { node.extra_call_seconds.max(0.0) } else { 0.0 };
        let explained =
            groups().map(own).chain(node.outbound.iter().map(downstream)).sum::<f64>() + extra_seconds;
        let share_per_excess = share / explained.max(node.excess[kind as usize]);

        self.path.push(index);
        let symptom = if kind == HarmKind::Time { SymptomKind::Slowness } else { SymptomKind::Failures };
        for group in groups() {
            self.record(*group, symptom, own(group) * share_per_excess);
        }

        let repeated = node.outbound.iter().map(|group| {
            let totals = &graph.groups[*group];
            (*group, totals.extra_calls * totals.window.mean(totals.window.seconds))
        });
        if let Some((group, _)) = repeated.max_by(|a, b| a.1.total_cmp(&b.1)) {
            self.record(group, SymptomKind::ExtraCalls, extra_seconds * share_per_excess);
        }

        for group in node.outbound.iter().filter(|group| downstream(group) > 0.0) {
            let callees = graph.callee_nodes(*group);
            let excess = |callee: &usize| graph.nodes[*callee].excess[kind as usize].max(0.0);
            let total: f64 = callees.iter().map(excess).sum();
            for callee in callees.iter().filter(|callee| excess(callee) > 0.0) {
                self.follow(*callee, kind, downstream(group) * share_per_excess * excess(callee) / total);
            }
        }
        self.path.pop();
    }

    fn record(&mut self, group: usize, kind: SymptomKind, share: f64) {
        if share <= 0.0 {
            return;
        }

        let entry = &self.graph.nodes[self.path[0]];
        let mut harm = EntryHarm { weight: entry.window.count / self.total_requests, ..EntryHarm::default() };
        if kind == SymptomKind::Failures {
            harm.failed_share = share * entry.window.mean(entry.excess[HarmKind::Failures as usize]);
        } else {
            let seconds = share * entry.excess[HarmKind::Time as usize];
            harm.time_share = seconds / entry.window.seconds;
            harm.added_seconds = entry.window.mean(seconds);
        }

        let site = SymptomSite::new(self.graph.operation(group));
        self.by_site.entry((site, kind)).or_default().add_path(&self.path, harm);
    }

    /// Returns the harm of a symptom.
    pub(super) fn harm_of(&self, symptom: &Symptom, periods: &AnalysisPeriods) -> Harm {
        if symptom.kind == SymptomKind::Silence {
            return self.harm_of_silence(symptom, periods);
        }

        let mut harm = self.by_site.get(&(symptom.site.clone(), symptom.kind)).cloned().unwrap_or_default();
        harm.entries.retain(|_, entry| {
            entry.failed_share > 0.0
                || (entry.time_share >= MIN_TIME_SHARE && entry.added_seconds >= MIN_ADDED_SECONDS)
        });
        harm
    }

    /// Missing requests count like failed ones.
    fn harm_of_silence(&self, symptom: &Symptom, periods: &AnalysisPeriods) -> Harm {
        let busiest = &self.graph.groups[symptom.groups[0]];
        let missing = symptom.deviation.sum(symptom.deviation.affected_steps(periods)).hits;
        let expected = Proportion { hits: missing, ..symptom.deviation.sum(periods.window_steps.clone()) };
        let requests = expected.total / busiest.baseline.mean(busiest.baseline.samples);

        let share = expected.share();
        let weight = requests / (self.total_requests + requests * share);
        let mut harm = Harm::default();
        harm.add_path(
            &[busiest.node],
            EntryHarm { weight, failed_share: share, missing_share: share, ..EntryHarm::default() },
        );
        harm
    }
}
