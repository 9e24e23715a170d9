//! Finds the places at which operations fail or are slow for a reason that nothing downstream explains.
//!
//! Statistical significance only filters these symptoms. [`harm`](super::harm) ranks them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::deviation::{Deviation, DeviationCourse, SampleCounts};
use super::graph::{CallGraph, HarmKind};
use super::periods::AnalysisPeriods;
use super::slowness::{SlowThreshold, find_slow_thresholds};
use crate::reader::{CallTarget, FailureExample, Operation, StepCell};
use crate::resource::ServiceId;
use crate::significance::{Proportion, SIGNIFICANT_SURPRISE, binomial_surprise, g_test_surprise};

/// Slow requests come in bursts, for example during garbage collection, and several thresholds are tested.
const SIGNIFICANT_SLOWNESS_SURPRISE: f64 = 6.5;
const MIN_FAILURES: f64 = 3.0;
/// Shares fluctuate, so a rise by this factor is normal.
const NORMAL_FACTOR: f64 = 1.5;
/// An operation without a baseline is compared with this many successes.
const ASSUMED_BASELINE_SAMPLES: f64 = 10.0;
/// The number of abnormal steps that a symptom needs.
const MIN_FAILING_STEPS: usize = 2;
const MIN_SLOW_STEPS: usize = 3;
/// Calls per request must rise by this number, and by [`NORMAL_FACTOR`].
const MIN_EXTRA_CALLS_PER_REQUEST: f64 = 0.5;
const MIN_REQUESTS: f64 = 10.0;
const MAX_TRIALS_PER_STEP: f64 = 3.0;
/// An operation belongs to a symptom if it has this part of the excess of the most affected one.
const MIN_RELATIVE_EXCESS: f64 = 0.1;

/// A service's own work, or its calls to one target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SymptomSite {
    pub(super) service: ServiceId,
    /// [`CallTarget::Unknown`] stands for the service's own work. A target service has no endpoint.
    pub(super) target: CallTarget,
}

impl SymptomSite {
    pub(super) fn new(operation: &Operation) -> Self {
        let target = match &operation.target {
            _ if operation.role.is_inbound() => CallTarget::Unknown,
            CallTarget::Service(service, _) => CallTarget::Service(service.clone(), Arc::default()),
            target => target.clone(),
        };
        Self { service: operation.service().clone(), target }
    }

    pub(super) fn own_work(service: &ServiceId) -> Self {
        Self { service: service.clone(), target: CallTarget::Unknown }
    }
}

/// The operation groups of each site.
pub(super) type SiteGroups = BTreeMap<SymptomSite, Vec<usize>>;

/// What is abnormal at a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SymptomKind {
    Failures,
    Slowness,
    /// Requests make more calls than before.
    ExtraCalls,
    /// Requests or messages are no longer processed.
    Silence,
}

/// Decides which cells of a symptom's operations are abnormal.
#[derive(Clone, Debug)]
pub(super) enum CellTest {
    /// Own failures with this exception type or status.
    Failure(Arc<str>),
    /// The threshold of each group.
    Slow(BTreeMap<usize, SlowThreshold>),
    /// The symptom is not a property of single cells.
    None,
}

impl CellTest {
    pub(super) fn is_hit(&self, group: usize, operation: &Operation, cell: &StepCell) -> bool {
        match self {
            Self::Failure(failure) => operation.has_own_failure(failure),
            Self::Slow(thresholds) => thresholds.get(&group).is_some_and(|threshold| threshold.is_slow(cell)),
            Self::None => true,
        }
    }

    /// Counts the samples of `groups` by step.
    fn count_by_step(
        &self,
        graph: &CallGraph,
        groups: &[usize],
        periods: &AnalysisPeriods,
    ) -> Vec<Proportion> {
        let mut steps = vec![Proportion::default(); periods.step_count()];
        for group in groups {
            for (operation, cell) in graph.cells_of(&[*group]) {
                steps[usize::from(cell.step)].add(cell.samples.into(), self.is_hit(*group, operation, cell));
            }
        }
        steps
    }
}

/// A significant change at one site.
#[derive(Clone, Debug)]
pub(super) struct Symptom {
    pub(super) site: SymptomSite,
    pub(super) kind: SymptomKind,
    /// The affected operation groups, the most affected first. There is at least one.
    pub(super) groups: Vec<usize>,
    pub(super) test: CellTest,
    pub(super) deviation: Deviation,
    pub(super) course: DeviationCourse,
    /// The surprise divided by its threshold.
    pub(super) strength: f64,
    /// The details of one failure, once they have been loaded.
    pub(super) example: FailureExample,
}

impl Symptom {
    /// Returns the exception type or the status of the failures.
    pub(super) fn failure(&self) -> &str {
        if let CellTest::Failure(failure) = &self.test { failure } else { "" }
    }

    /// Returns whether a service fails requests by itself, without an exception that shows why.
    pub(super) fn is_unexplained_failure(&self) -> bool {
        self.kind == SymptomKind::Failures
            && self.site.target == CallTarget::Unknown
            && self.example.exception.is_empty()
    }

    /// Returns the affected share of the operations since the onset.
    pub(super) fn share(&self, periods: &AnalysisPeriods) -> f64 {
        self.deviation.sum(self.deviation.affected_steps(periods)).share()
    }

    /// Like [`Self::share`], but among the operations of any groups.
    pub(super) fn share_among(&self, groups: &[usize], graph: &CallGraph, periods: &AnalysisPeriods) -> f64 {
        let steps = self.test.count_by_step(graph, groups, periods);
        steps[self.deviation.affected_steps(periods)].iter().copied().sum::<Proportion>().share()
    }

    /// Returns the operation that has the most abnormal samples since the onset.
    pub(super) fn typical_operation<'a>(
        &self,
        graph: &'a CallGraph,
        periods: &AnalysisPeriods,
    ) -> &'a Operation {
        let group = self.groups[0];
        let steps = self.deviation.affected_steps(periods);
        let hits = |operation: &Operation| -> f64 {
            let cells = operation.cells.iter().filter(|cell| steps.contains(&cell.step.into()));
            cells.filter(|cell| self.test.is_hit(group, operation, cell)).map(|cell| cell.count).sum()
        };
        let parts = graph.groups[group].parts.iter().map(|part| &graph.operations[*part]);
        parts.max_by(|a, b| hits(a).total_cmp(&hits(b))).unwrap_or(graph.operation(group))
    }

    /// Returns the mean time of the most affected operation since the onset, and in the baseline. With traces, it
    /// excludes the time downstream.
    pub(super) fn mean_seconds(&self, graph: &CallGraph, periods: &AnalysisPeriods) -> [f64; 2] {
        let group = &graph.groups[self.groups[0]];
        let affected_steps = self.deviation.affected_steps(periods);
        let affected = graph.totals(&self.groups[..1], |step| affected_steps.contains(&step));
        [affected, group.baseline]
            .map(|totals| totals.mean(if group.is_linked { totals.self_seconds } else { totals.seconds }))
    }
}

/// The counts of each group of a site.
type GroupCounts = Vec<(usize, SampleCounts)>;
/// A test and its results.
type Hypothesis = (CellTest, GroupCounts);

/// Finds the symptoms of a graph.
pub(super) struct SymptomDetector<'a> {
    pub(super) graph: &'a CallGraph,
    pub(super) periods: &'a AnalysisPeriods,
}

impl SymptomDetector<'_> {
    pub(super) fn detect(&self, sites: &SiteGroups) -> Vec<Symptom> {
        let mut symptoms = Vec::new();
        for (site, groups) in sites {
            symptoms.extend(self.detect_failures(site, groups));
            symptoms.extend(self.detect_slowness(site, groups));
            symptoms.extend(self.detect_extra_calls(site, groups));
        }
        symptoms
    }

    /// Returns whether any of the groups has an own excess of a kind.
    fn has_own_excess(&self, groups: &[usize], kind: HarmKind) -> bool {
        groups.iter().any(|group| self.graph.groups[*group].own_excess[kind as usize] > 0.0)
    }

    fn detect_failures(&self, site: &SymptomSite, groups: &[usize]) -> Option<Symptom> {
        if !self.has_own_excess(groups, HarmKind::Failures) {
            return None;
        }

        let failed =
            self.graph.parts_of(groups).filter(|operation| operation.has_own_failure(&operation.failure));
        let failures: BTreeSet<&Arc<str>> = failed.map(|operation| &operation.failure).collect();
        let hypotheses = failures.into_iter().map(|failure| {
            let test = CellTest::Failure(failure.clone());
            let counts = groups.iter().map(|group| (*group, self.count_failures(*group, failure)));
            (test, counts.collect())
        });

        let strength = |counts: SampleCounts| {
            let total = counts.baseline.total.max(ASSUMED_BASELINE_SAMPLES);
            let normal =
                Proportion { hits: (counts.expected_share() * NORMAL_FACTOR).min(1.0) * total, total };
            let surprise =
                if counts.window.hits < MIN_FAILURES { 0.0 } else { g_test_surprise(counts.window, normal) };
            surprise / SIGNIFICANT_SURPRISE
        };
        self.choose(site, SymptomKind::Failures, hypotheses, strength, MIN_FAILING_STEPS)
    }

    fn count_failures(&self, group: usize, failure: &str) -> SampleCounts {
        let totals = &self.graph.groups[group];
        let mut window = Proportion { hits: 0.0, total: totals.window.samples };
        let mut baseline = Proportion { hits: 0.0, total: totals.baseline.samples };

        let groups = [group];
        for cell in
            self.graph.parts_of(&groups).filter(|one| one.has_own_failure(failure)).flat_map(|one| &one.cells)
        {
            if self.periods.window_steps.contains(&cell.step.into()) {
                window.hits += f64::from(cell.samples);
            } else if self.periods.is_baseline[usize::from(cell.step)] {
                baseline.hits += f64::from(cell.samples);
            }
        }
        SampleCounts { window, baseline, expected_hits: window.total * baseline.share() }
    }

    fn detect_slowness(&self, site: &SymptomSite, groups: &[usize]) -> Option<Symptom> {
        if !self.has_own_excess(groups, HarmKind::Time) {
            return None;
        }

        let mut levels: Vec<(BTreeMap<usize, SlowThreshold>, GroupCounts)> = Vec::new();
        // A call outside of any request may be a long poll, which takes longer when there is less work.
        let is_awaited =
            |group: &&usize| !self.graph.nodes[self.graph.groups[**group].node].inbound.is_empty();
        for group in groups.iter().filter(is_awaited) {
            for (level, (threshold, counts)) in
                find_slow_thresholds(self.graph, *group, self.periods).into_iter().enumerate()
            {
                levels.resize_with(levels.len().max(level + 1), Default::default);
                levels[level].0.insert(*group, threshold);
                levels[level].1.push((*group, counts));
            }
        }

        let hypotheses = levels.into_iter().map(|(thresholds, counts)| (CellTest::Slow(thresholds), counts));
        let strength = |counts: SampleCounts| {
            binomial_surprise(counts.window, counts.expected_share() * NORMAL_FACTOR)
                / SIGNIFICANT_SLOWNESS_SURPRISE
        };
        self.choose(site, SymptomKind::Slowness, hypotheses, strength, MIN_SLOW_STEPS)
    }

    /// Returns the strongest significant hypothesis, preferring those that last. Each is tested on all groups
    /// together and on each group alone, because a fault may affect one of many operations.
    fn choose(
        &self,
        site: &SymptomSite,
        kind: SymptomKind,
        hypotheses: impl Iterator<Item = Hypothesis>,
        strength: impl Fn(SampleCounts) -> f64,
        min_steps: usize,
    ) -> Option<Symptom> {
        let pool = |counts: &[(usize, SampleCounts)]| SampleCounts {
            window: counts.iter().map(|(_, counts)| counts.window).sum(),
            baseline: counts.iter().map(|(_, counts)| counts.baseline).sum(),
            expected_hits: counts.iter().map(|(_, counts)| counts.expected_hits).sum(),
        };

        let symptoms = hypotheses.filter_map(|(test, mut counts)| {
            let strength =
                counts.iter().map(|(_, counts)| strength(*counts)).fold(strength(pool(&counts)), f64::max);
            if strength < 1.0 {
                return None;
            }

            counts.sort_by(|a, b| b.1.excess().total_cmp(&a.1.excess()));
            let min_excess = counts.first()?.1.excess() * MIN_RELATIVE_EXCESS;
            counts.retain(|(_, counts)| counts.excess() >= min_excess);
            let mut groups: Vec<usize> = counts.iter().map(|(group, _)| *group).collect();
            if kind == SymptomKind::Slowness {
                let seconds = |group: &usize| self.graph.groups[*group].own_excess[HarmKind::Time as usize];
                groups.sort_by(|a, b| seconds(b).total_cmp(&seconds(a)));
            }

            let steps = test.count_by_step(self.graph, &groups, self.periods);
            let deviation = Deviation::new(steps, pool(&counts).baseline.share(), self.periods);

            // A group whose problem ended before the onset must not describe the current one.
            if deviation.onset > self.periods.window_steps.start {
                groups.sort_by_cached_key(|group| {
                    let steps = test.count_by_step(self.graph, &[*group], self.periods);
                    steps[deviation.affected_steps(self.periods)].iter().all(|step| step.hits == 0.0)
                });
            }

            let course = deviation.course(self.periods, min_steps);
            let example = FailureExample::default();
            (!groups.is_empty()).then(|| Symptom {
                site: site.clone(),
                kind,
                groups,
                test,
                deviation,
                course,
                strength,
                example,
            })
        });

        let is_sustained = |symptom: &Symptom| symptom.course == DeviationCourse::Sustained;
        symptoms.max_by(|a, b| is_sustained(a).cmp(&is_sustained(b)).then(a.strength.total_cmp(&b.strength)))
    }

    /// Finds the call of a site that takes the most additional time by being made more often.
    fn detect_extra_calls(&self, site: &SymptomSite, groups: &[usize]) -> Option<Symptom> {
        let graph = self.graph;
        let is_repeated = |group: &usize| {
            let group = &graph.groups[*group];
            let node = &graph.nodes[group.node];
            node.extra_call_seconds > 0.0
                && node.window.samples.min(node.baseline.samples) >= MIN_REQUESTS
                && group.extra_calls >= MIN_EXTRA_CALLS_PER_REQUEST * node.window.count
                && group.window.count >= NORMAL_FACTOR * (group.window.count - group.extra_calls)
        };
        let seconds = |group: &usize| {
            let group = &graph.groups[*group];
            group.extra_calls * group.window.mean(group.window.seconds)
        };
        let group =
            groups.iter().copied().filter(is_repeated).max_by(|a, b| seconds(a).total_cmp(&seconds(b)))?;

        let totals = &graph.groups[group];
        let node = &graph.nodes[totals.node];
        let limit = node.baseline.mean(totals.baseline.count).midpoint(node.window.mean(totals.window.count));
        let calls = graph.totals_by_step(&[group], self.periods);
        let steps = graph.totals_by_step(&node.inbound, self.periods).into_iter().zip(calls).map(
            |(requests, calls)| {
                let is_above = calls.count > limit * requests.count;
                Proportion { hits: if is_above { requests.samples } else { 0.0 }, total: requests.samples }
            },
        );
        let steps: Vec<Proportion> = steps.collect();

        // Requests of one step are similar, so a step counts as only a few trials.
        let count_steps = |selected: &mut dyn Iterator<Item = usize>| -> Proportion {
            let trials =
                selected.map(|step| (steps[step].share(), steps[step].total.min(MAX_TRIALS_PER_STEP)));
            trials.map(|(share, total)| Proportion { hits: share * total, total }).sum()
        };
        let baseline = count_steps(&mut self.periods.baseline_steps());
        let surprise = g_test_surprise(count_steps(&mut self.periods.window_steps.clone()), baseline);

        let deviation = Deviation::new(steps, baseline.share(), self.periods);
        let symptom = Symptom {
            site: site.clone(),
            kind: SymptomKind::ExtraCalls,
            groups: vec![group],
            test: CellTest::None,
            course: deviation.course(self.periods, MIN_SLOW_STEPS),
            deviation,
            strength: surprise / SIGNIFICANT_SURPRISE,
            example: FailureExample::default(),
        };
        (symptom.strength >= 1.0).then_some(symptom)
    }
}
