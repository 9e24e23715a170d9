//! Decides which responses with a 4xx status are failures.
//!
//! Rejections that replace successes harm users. Rejections on top of the usual successes, such as those of a crawler,
//! do not. Both ends of a call get the same outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_fragment::operation_stats::OperationOutcome;

use super::deviation::Deviation;
use super::graph::CallGraph;
use super::periods::AnalysisPeriods;
use crate::reader::{ANY_REJECTION, Operation, describe_rejection};
use crate::resource::ServiceId;
use crate::significance::{MIN_EXPECTED_HITS, Proportion, SIGNIFICANT_SURPRISE, g_test_surprise};

/// The expected traffic is that of this many steps before the onset, because it varies during the day.
const REFERENCE_STEPS: usize = 20;
/// The observed successes must be about 20 times as likely if the rejections replace some as if they are additional.
const MIN_LOG_LIKELIHOOD_RATIO: f64 = 3.0;
/// A loss of more than this many successes per added rejection has another reason.
const MAX_LOSS_RATIO: f64 = 4.0;
/// Failed calls explain rejections if there are at least this many for each.
const MIN_FAILED_CALL_RATIO: f64 = 0.5;
/// A call that exceeds a rate limit is a problem even if the requests are additional.
const TOO_MANY_REQUESTS: u16 = 429;

/// A service and a status with which it responds.
pub(super) type RejectionKey = (ServiceId, u16);

/// The rejections of a service with one status, which have become more frequent.
struct RisingRejections {
    added: f64,
    is_significant: bool,
    replaces_successes: bool,
}

/// Reads the course of rejections from a graph.
struct RejectionAnalysis<'a> {
    graph: &'a CallGraph,
    periods: &'a AnalysisPeriods,
}

impl RejectionAnalysis<'_> {
    /// Returns the matching operations among all operations of some groups, and their share in the baseline.
    fn count(&self, groups: &[usize], is_hit: impl Fn(&Operation) -> bool) -> (Vec<Proportion>, Proportion) {
        let mut steps = vec![Proportion::default(); self.periods.step_count()];
        for operation in self.graph.parts_of(groups) {
            let is_hit = is_hit(operation);
            operation.cells.iter().for_each(|cell| steps[usize::from(cell.step)].add(cell.count, is_hit));
        }
        let baseline = self.periods.baseline_steps().map(|step| steps[step]).sum();
        (steps, baseline)
    }

    /// Returns the number of matching operations in the window, beyond their share in the baseline.
    fn count_added(&self, groups: &[usize], is_hit: impl Fn(&Operation) -> bool) -> f64 {
        let (steps, baseline) = self.count(groups, is_hit);
        let window: Proportion = steps[self.periods.window_steps.clone()].iter().copied().sum();
        window.hits - baseline.share() * window.total
    }

    /// Returns the lost successes of a group among those that were expected since the onset of `rejections`.
    fn count_lost(&self, group: usize, rejections: &Deviation) -> Proportion {
        let (steps, baseline) = self.count(&[group], |one| !one.is_failed() && one.rejection.is_none());
        let sum = |range: Range<usize>| steps[range].iter().copied().sum::<Proportion>();
        let reference = rejections.onset.saturating_sub(REFERENCE_STEPS)..rejections.onset;
        let affected = rejections.affected_steps(self.periods);

        let time_ratio =
            self.periods.duration_ms(affected.clone()) / self.periods.duration_ms(reference.clone());
        let expected = sum(reference).total * time_ratio * baseline.share();
        Proportion { hits: expected - sum(affected).hits, total: expected }
    }

    fn find_rise(&self, groups: &[usize], status: u16) -> Option<RisingRejections> {
        let has_status = |operation: &Operation| operation.rejection == Some(status);
        let totals = self.graph.totals(groups, |step| self.periods.window_steps.contains(&step));
        let samples_per_count = totals.mean(totals.samples);
        let added = self.count_added(groups, has_status);
        if added * samples_per_count < MIN_EXPECTED_HITS {
            return None;
        }

        let to_samples = |counts: Proportion| Proportion {
            hits: counts.hits * samples_per_count,
            total: counts.total * samples_per_count,
        };
        let (steps, baseline) = self.count(groups, has_status);
        let deviation =
            Deviation::new(steps.into_iter().map(to_samples).collect(), baseline.share(), self.periods);
        let surprise =
            g_test_surprise(deviation.sum(self.periods.window_steps.clone()), to_samples(baseline));

        // The successes are lost at the rejecting endpoints or, after a change of the routes, at others.
        let losses: Vec<_> =
            groups.iter().map(|group| (*group, self.count_lost(*group, &deviation))).collect();
        let rejecting = losses.iter().filter(|(group, _)| self.count_added(&[*group], has_status) > 0.0);
        let halved = losses.iter().filter(|(_, lost)| lost.share() >= 0.5);
        let totals: [Proportion; 2] =
            [rejecting.map(|(_, lost)| *lost).sum(), halved.map(|(_, lost)| *lost).sum()];

        let replaces_successes = totals.into_iter().any(|lost| {
            // The number of successes has a Poisson distribution, whose variance is its mean.
            let log_ratio = samples_per_count * added * (lost.hits - added / 2.0) / lost.total;
            log_ratio >= MIN_LOG_LIKELIHOOD_RATIO && lost.hits <= MAX_LOSS_RATIO * added
        });
        Some(RisingRejections { added, is_significant: surprise >= SIGNIFICANT_SURPRISE, replaces_successes })
    }

    /// Adds the rejections that failed calls explain, such as those of a fallback or of a proxy.
    fn add_inherited(
        &self,
        rising: &BTreeMap<RejectionKey, RisingRejections>,
        harmful: &mut BTreeSet<RejectionKey>,
    ) {
        loop {
            let inherited = rising
                .iter()
                .filter(|(key, rise)| rise.is_significant && !harmful.contains(key))
                .find(|((service, _), rise)| {
                    let is_failure = |call: &Operation| {
                        (call.is_failed() && call.rejection.is_none()) || is_rejected_by(call, harmful)
                    };
                    let calls = self.graph.groups_of(service, |node| &node.outbound);
                    let requests = self.graph.groups_of(service, |node| &node.inbound);
                    let unreported = self.count_added(&calls, is_failure)
                        - self.count_added(&requests, Operation::is_failed);
                    unreported >= MIN_FAILED_CALL_RATIO * rise.added
                });

            let Some((key, _)) = inherited else { return };
            harmful.insert(key.clone());
        }
    }
}

fn is_rejected_by(call: &Operation, rejections: &BTreeSet<RejectionKey>) -> bool {
    call.rejection.zip(call.target.service()).is_some_and(|(status, callee)| {
        rejections.iter().any(|(service, own)| service == callee && [*own, ANY_REJECTION].contains(&status))
    })
}

/// Sets the outcome of the rejected operations, and returns the significant rejections that are harmless. The
/// requests in `counted` take precedence over those in `graph`.
pub(super) fn classify(
    graph: &mut CallGraph,
    counted: &CallGraph,
    periods: &AnalysisPeriods,
) -> Vec<RejectionKey> {
    let analysis = RejectionAnalysis { graph, periods };
    let mut rising = BTreeMap::new();
    for service in graph.services.keys() {
        let graph = counted.or(analysis.graph, service);
        let analysis = RejectionAnalysis { graph, periods };
        let groups = graph.groups_of(service, |node| &node.inbound);
        let statuses: BTreeSet<u16> =
            graph.parts_of(&groups).filter(|one| !one.is_failed()).filter_map(|one| one.rejection).collect();
        for status in statuses {
            rising.extend(analysis.find_rise(&groups, status).map(|rise| ((service.clone(), status), rise)));
        }
    }

    let replacing = rising.iter().filter(|(_, rise)| rise.replaces_successes);
    let mut harmful: BTreeSet<RejectionKey> = replacing.map(|(key, _)| key.clone()).collect();
    analysis.add_inherited(&rising, &mut harmful);

    // Rejected calls are harmless only if the service passes most of them on.
    rising.retain(|key @ (service, status), rise| {
        let calls = graph.groups_of(service, |node| &node.outbound);
        let rejected_calls = analysis.count_added(&calls, |call| call.rejection == Some(*status));
        !harmful.contains(key) && rise.added >= MIN_FAILED_CALL_RATIO * rejected_calls
    });

    for operation in &mut graph.operations {
        let Some(status) = operation.rejection else { continue };
        let key = (operation.service().clone(), status);
        let is_inherited = is_rejected_by(operation, &harmful);

        if is_inherited || harmful.contains(&key) {
            let is_linked = is_inherited && operation.span_key().is_some_and(|key| key.callee.is_some());
            operation.outcome =
                if is_linked { OperationOutcome::InheritedFailure } else { OperationOutcome::OwnFailure };
            operation.failure = describe_rejection(status).into();
        } else if rising.contains_key(&key) && !operation.role.is_inbound() && status != TOO_MANY_REQUESTS {
            operation.outcome = OperationOutcome::Success;
        }
    }

    rising.retain(|_, rise| rise.is_significant);
    rising.into_keys().collect()
}
