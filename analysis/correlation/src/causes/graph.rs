//! The call graph of endpoints, with the failures and the time that each operation has above its baseline.
//!
//! An operation is compared only with itself, so a different mix of requests changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;
use std::sync::Arc;

use tricord_fragment::operation_stats::{OperationOutcome, OperationRole};

use super::periods::AnalysisPeriods;
use crate::reader::{CallTarget, Operation, StepCell};
use crate::resource::ServiceId;

/// An endpoint is an entry point if at least this share of its requests has no known caller.
const MIN_ENTRY_SHARE: f64 = 0.2;

/// The sums of some cells.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) samples: f64,
    pub(super) count: f64,
    pub(super) failures: f64,
    pub(super) own_failures: f64,
    pub(super) seconds: f64,
    pub(super) self_seconds: f64,
}

impl Totals {
    fn of_cell(cell: &StepCell, outcome: OperationOutcome) -> Self {
        Self {
            samples: cell.samples.into(),
            count: cell.count,
            failures: if outcome == OperationOutcome::Success { 0.0 } else { cell.count },
            own_failures: if outcome == OperationOutcome::OwnFailure { cell.count } else { 0.0 },
            seconds: cell.seconds,
            self_seconds: cell.self_seconds,
        }
    }

    /// Divides a sum by the count, or returns 0 if there is nothing to divide by.
    pub(super) fn mean(&self, sum: f64) -> f64 {
        if self.count > 0.0 { sum / self.count } else { 0.0 }
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.samples += other.samples;
        self.count += other.count;
        self.failures += other.failures;
        self.own_failures += other.own_failures;
        self.seconds += other.seconds;
        self.self_seconds += other.self_seconds;
    }
}

/// The two ways in which requests are harmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HarmKind {
    Failures,
    Time,
}

impl HarmKind {
    pub(super) const ALL: [Self; 2] = [Self::Failures, Self::Time];
}

/// Failures or seconds above the baseline. The index is a [`HarmKind`].
pub(super) type Excess = [f64; 2];

/// The operations of all processes of a service that differ only in their outcome.
#[derive(Debug)]
pub(super) struct OperationGroup {
    /// Indexes into [`CallGraph::operations`]. There is at least one.
    pub(super) parts: Vec<usize>,
    pub(super) node: usize,
    pub(super) window: Totals,
    pub(super) baseline: Totals,
    /// Whether traces separate the operation's own failures and time from those of its calls or its callee.
    pub(super) is_linked: bool,
    /// Whether the endpoint has failures without an error status, whose origin the traces therefore do not show.
    pub(super) has_unmarked_failures: bool,
    pub(super) excess: Excess,
    /// The part of the excess that nothing downstream explains.
    pub(super) own_excess: Excess,
    /// The calls beyond those that the endpoint's requests made in the baseline.
    pub(super) extra_calls: f64,
}

/// An endpoint of a service. Metrics have one node per service.
#[derive(Debug, Default)]
pub(super) struct EndpointNode {
    pub(super) service: ServiceId,
    pub(super) endpoint: Arc<str>,
    /// Indexes into [`CallGraph::groups`].
    pub(super) inbound: Vec<usize>,
    pub(super) outbound: Vec<usize>,
    pub(super) window: Totals,
    pub(super) baseline: Totals,
    pub(super) excess: Excess,
    /// The time that additional calls take.
    pub(super) extra_call_seconds: f64,
    pub(super) is_consumer: bool,
    /// Whether requests come from outside the observed services, or are messages.
    pub(super) is_entry: bool,
}

/// All operations of an analysis.
#[derive(Debug)]
pub(super) struct CallGraph {
    pub(super) operations: Vec<Operation>,
    pub(super) groups: Vec<OperationGroup>,
    pub(super) nodes: Vec<EndpointNode>,
    /// The nodes of each service.
    pub(super) services: BTreeMap<ServiceId, Vec<usize>>,
    /// The services that each service calls or sends messages to.
    dependencies: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
}

impl CallGraph {
    /// Groups the operations. [`Self::compare`] fills in the totals.
    pub(super) fn new(operations: Vec<Operation>) -> Self {
        let mut grouped: BTreeMap<_, BTreeMap<_, Vec<usize>>> = BTreeMap::new();
        for (index, operation) in operations.iter().enumerate() {
            let groups = grouped.entry((operation.service(), &operation.endpoint)).or_default();
            groups.entry((operation.role, &operation.name, &operation.target)).or_default().push(index);
        }

        let mut groups = Vec::new();
        let mut nodes = Vec::new();
        let mut services: BTreeMap<ServiceId, Vec<usize>> = BTreeMap::new();
        for ((service, endpoint), node_groups) in grouped {
            let mut node =
                EndpointNode { service: service.clone(), endpoint: endpoint.clone(), ..Default::default() };
            for ((role, _, target), parts) in node_groups {
                let is_traced = |part: &usize| {
                    operations[*part]
                        .span_key()
                        .is_some_and(|key| target.service().is_none() || key.callee.is_some())
                };
                node.is_consumer |= role == OperationRole::Consume;
                if role.is_inbound() { &mut node.inbound } else { &mut node.outbound }.push(groups.len());
                groups.push(OperationGroup {
                    is_linked: parts.iter().any(is_traced),
                    has_unmarked_failures: false,
                    parts,
                    node: nodes.len(),
                    window: Totals::default(),
                    baseline: Totals::default(),
                    excess: Excess::default(),
                    own_excess: Excess::default(),
                    extra_calls: 0.0,
                });
            }
            services.entry(service.clone()).or_default().push(nodes.len());
            nodes.push(node);
        }

        let dependencies = find_dependencies(&operations);
        let mut graph = Self { operations, groups, nodes, services, dependencies };
        graph.forget_self_times_of_incomplete_calls();
        graph.find_entries();
        graph
    }

    /// If a successful call usually has a callee's span but lacks it, its time was not spent in transit.
    fn forget_self_times_of_incomplete_calls(&mut self) {
        for part in self.groups.iter().filter(|group| group.is_linked).flat_map(|group| &group.parts) {
            let operation = &mut self.operations[*part];
            let lacks_callee = operation.span_key().is_some_and(|key| key.callee.is_none());
            if lacks_callee && operation.target.service().is_some() && !operation.is_failed() {
                operation
                    .cells
                    .iter_mut()
                    .for_each(|cell| *cell = StepCell { bucket: 0, self_seconds: 0.0, ..*cell });
            }
        }
    }

    fn find_entries(&mut self) {
        let count = |groups: &[usize]| self.cells_of(groups).map(|(_, cell)| cell.count).sum::<f64>();
        let requests: Vec<f64> = self.nodes.iter().map(|node| count(&node.inbound)).collect();

        let has_durations = |groups: &[usize]| {
            self.cells_of(groups).any(|(one, cell)| cell.seconds > 0.0 || one.span_key().is_some())
        };

        let mut called = vec![0.0; self.nodes.len()];
        // A caller that serves no requests, such as a load generator, is outside the system.
        for node in self.nodes.iter().filter(|node| !node.inbound.is_empty()) {
            for group in &node.outbound {
                let callees = self.callee_nodes(*group);
                let total: f64 = callees.iter().map(|callee| requests[*callee]).sum();
                let calls = count(&[*group]);

                // Calls without durations cannot show the harm of a slow callee, which therefore remains an entry point.
                let is_timed = has_durations(&[*group]);
                for callee in callees
                    .into_iter()
                    .filter(|callee| is_timed || !has_durations(&self.nodes[*callee].inbound))
                {
                    called[callee] += calls * requests[callee] / total.max(1.0);
                }
            }
        }

        for ((node, requests), called) in self.nodes.iter_mut().zip(requests).zip(called) {
            node.is_entry =
                requests > 0.0 && (node.is_consumer || called <= (1.0 - MIN_ENTRY_SHARE) * requests);
        }
    }

    /// Returns this graph if it has `service`, and otherwise `fallback`.
    pub(super) fn or<'a>(&'a self, fallback: &'a Self, service: &ServiceId) -> &'a Self {
        if self.services.contains_key(service) { self } else { fallback }
    }

    /// Returns an operation that has the group's service, role, name and target.
    pub(super) fn operation(&self, group: usize) -> &Operation {
        &self.operations[self.groups[group].parts[0]]
    }

    /// Returns the inbound or the outbound groups of all endpoints of a service.
    pub(super) fn groups_of(
        &self,
        service: &ServiceId,
        side: fn(&EndpointNode) -> &Vec<usize>,
    ) -> Vec<usize> {
        let nodes = self.services.get(service).into_iter().flatten();
        nodes.flat_map(|node| side(&self.nodes[*node])).copied().collect()
    }

    pub(super) fn parts_of<'a>(&'a self, groups: &'a [usize]) -> impl Iterator<Item = &'a Operation> {
        groups.iter().flat_map(|group| &self.groups[*group].parts).map(|part| &self.operations[*part])
    }

    pub(super) fn cells_of<'a>(
        &'a self,
        groups: &'a [usize],
    ) -> impl Iterator<Item = (&'a Operation, &'a StepCell)> {
        self.parts_of(groups).flat_map(|operation| operation.cells.iter().map(move |cell| (operation, cell)))
    }

    /// Adds up the cells of the steps for which `is_included` is true.
    pub(super) fn totals(&self, groups: &[usize], is_included: impl Fn(usize) -> bool) -> Totals {
        let mut totals = Totals::default();
        for (operation, cell) in self.cells_of(groups).filter(|(_, cell)| is_included(cell.step.into())) {
            totals += Totals::of_cell(cell, operation.outcome);
        }
        totals
    }

    pub(super) fn totals_by_step(&self, groups: &[usize], periods: &AnalysisPeriods) -> Vec<Totals> {
        let mut steps = vec![Totals::default(); periods.step_count()];
        for (operation, cell) in self.cells_of(groups) {
            steps[usize::from(cell.step)] += Totals::of_cell(cell, operation.outcome);
        }
        steps
    }

    /// Returns the node that a group's calls reach or, if the endpoint is unknown, all nodes of the callee.
    pub(super) fn callee_nodes(&self, group: usize) -> Vec<usize> {
        let CallTarget::Service(service, endpoint) = &self.operation(group).target else { return Vec::new() };
        let nodes = self.services.get(&**service).map_or(&[][..], Vec::as_slice);
        let is_served = |node: &usize| !self.nodes[*node].inbound.is_empty();

        let exact = nodes.binary_search_by_key(&endpoint, |node| &self.nodes[*node].endpoint).ok();
        match exact.map(|position| nodes[position]).filter(is_served) {
            Some(node) => vec![node],
            None => nodes.iter().copied().filter(is_served).collect(),
        }
    }

    /// Returns `services` and everything downstream of them.
    pub(super) fn reachable(&self, services: impl IntoIterator<Item = ServiceId>) -> BTreeSet<ServiceId> {
        let mut pending = Vec::from_iter(services);
        let mut reached = BTreeSet::new();
        while let Some(service) = pending.pop() {
            if !reached.contains(&service) {
                pending.extend(self.dependencies.get(&service).into_iter().flatten().cloned());
                reached.insert(service);
            }
        }
        reached
    }

    /// Compares the window with the baseline.
    pub(super) fn compare(&mut self, periods: &AnalysisPeriods) {
        for index in 0..self.groups.len() {
            let window = self.totals(&[index], |step| periods.window_steps.contains(&step));
            let baseline = self.totals(&[index], |step| periods.is_baseline[step]);
            let above = |sum: fn(&Totals) -> f64| sum(&window) - window.count * baseline.mean(sum(&baseline));
            // All failures of a new operation are excess, but its time counts as that of additional calls.
            let seconds_above = |sum| if baseline.count > 0.0 { above(sum) } else { 0.0 };

            let group = &mut self.groups[index];
            group.excess = [above(|totals| totals.failures), seconds_above(|totals| totals.seconds)];
            group.own_excess =
                [above(|totals| totals.own_failures), seconds_above(|totals| totals.self_seconds)];
            group.window = window;
            group.baseline = baseline;
        }

        for node in &mut self.nodes {
            for group in node.inbound.iter().map(|group| &self.groups[*group]) {
                node.window += group.window;
                node.baseline += group.baseline;
                HarmKind::ALL
                    .into_iter()
                    .for_each(|kind| node.excess[kind as usize] += group.excess[kind as usize]);
            }

            for group in node.outbound.iter().filter(|_| node.baseline.count > 0.0) {
                let group = &mut self.groups[*group];
                let typical = if group.baseline.count > 0.0 { group.baseline } else { group.window };
                group.extra_calls =
                    group.window.count - node.window.count * node.baseline.mean(group.baseline.count);
                node.extra_call_seconds += group.extra_calls * typical.mean(typical.seconds);
            }
        }
        self.subtract_downstream_excess(periods);
    }

    /// Estimates the own excess of the groups that traces do not link.
    fn subtract_downstream_excess(&mut self, periods: &AnalysisPeriods) {
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let node = &self.nodes[group.node];
            let is_unmarked = |one: &Operation| {
                one.has_unmarked_failure() && one.count(|step| periods.window_steps.contains(&step)) > 0.0
            };
            let has_unmarked_failures = self.operation(index).role.is_inbound()
                && self.parts_of(&[index]).chain(self.parts_of(&node.outbound)).any(is_unmarked);
            if group.is_linked && !has_unmarked_failures {
                continue;
            }

            let own_excess = HarmKind::ALL.map(|kind| {
                let positive = |excess: Excess| excess[kind as usize].max(0.0);
                let (total, downstream): (f64, f64) = if self.operation(index).role.is_inbound() {
                    (
                        positive(node.excess),
                        node.outbound.iter().map(|call| positive(self.groups[*call].excess)).sum(),
                    )
                } else {
                    let callees = self.callee_nodes(index).into_iter();
                    (positive(group.excess), callees.map(|callee| positive(self.nodes[callee].excess)).sum())
                };
                if total > downstream { positive(group.excess) * (1.0 - downstream / total) } else { 0.0 }
            });

            let group = &mut self.groups[index];
            let [failures, seconds] = group.own_excess;
            group.own_excess = if group.is_linked {
                [failures.min(own_excess[HarmKind::Failures as usize]), seconds]
            } else {
                own_excess
            };
            group.has_unmarked_failures = has_unmarked_failures;
        }
    }
}

fn find_dependencies(operations: &[Operation]) -> BTreeMap<ServiceId, BTreeSet<ServiceId>> {
    let mut consumers: BTreeMap<&CallTarget, BTreeSet<&ServiceId>> = BTreeMap::new();
    for operation in
        operations.iter().filter(|one| one.role == OperationRole::Consume && one.target.peer().is_some())
    {
        consumers.entry(&operation.target).or_default().insert(operation.service());
    }

    let mut edges: BTreeSet<(&ServiceId, &ServiceId)> = BTreeSet::new();
    for operation in operations.iter().filter(|operation| !operation.role.is_inbound()) {
        let by_queue = consumers.get(&operation.target).into_iter().flatten().copied();
        let callees = by_queue.chain(operation.target.service()).chain(operation.consumer.as_deref());
        edges.extend(callees.map(|callee| (operation.service(), callee)));
    }

    let mut dependencies: BTreeMap<ServiceId, BTreeSet<ServiceId>> = BTreeMap::new();
    for (caller, callee) in edges {
        dependencies.entry(caller.clone()).or_default().insert(callee.clone());
    }
    dependencies
}
