//! Scales spans to the request counters, because most samplers do not record their rate.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_fragment::operation_stats::OperationRole;

use super::{Operation, Timeline};
use crate::resource::ServiceId;
use crate::significance::Proportion;

/// Smaller differences come from export delays, and from health checks that are not traced.
const MIN_FACTOR: f64 = 1.8;
/// Most services reject a smaller share of their requests all the time.
const MIN_REJECTED_SHARE: f64 = 0.05;
/// A rise of the spans by this factor may come from a sampler that keeps all slow or failed traces.
const MIN_RATE_GROWTH: f64 = 1.5;

/// Returns the same number for all services that traces connect.
fn number_applications(operations: &[Operation]) -> BTreeMap<&ServiceId, usize> {
    let mut numbers: BTreeMap<&ServiceId, usize> =
        operations.iter().map(Operation::service).zip(0..).collect();
    for operation in operations {
        let callee = operation.target.service().or(operation.consumer.as_deref());
        let own = numbers[operation.service()];
        if let Some(other) =
            callee.and_then(|callee| numbers.get(callee).copied()).filter(|other| *other != own)
        {
            numbers.values_mut().filter(|number| **number == other).for_each(|number| *number = own);
        }
    }
    numbers
}

/// Scales operations from spans, given the requests that services have `counted` in some steps. A trace is sampled as
/// a whole, so connected services share their factor. Returns whether any operation was scaled.
pub(super) fn scale_spans(
    operations: &mut [Operation],
    counted: &BTreeMap<ServiceId, f64>,
    steps: &Range<usize>,
) -> bool {
    let mut traced: BTreeMap<&ServiceId, f64> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|one| one.role == OperationRole::Serve && counted.contains_key(one.service()))
    {
        *traced.entry(operation.service()).or_default() += operation.count(|step| steps.contains(&step));
    }
    if traced.iter().all(|(service, spans)| counted[*service] < MIN_FACTOR * spans) {
        return false;
    }

    let applications = number_applications(operations);
    let mut sums: BTreeMap<usize, [f64; 2]> = BTreeMap::new();
    for (service, count) in traced.into_iter().filter(|(_, count)| *count > 0.0) {
        let [requests, spans] = sums.entry(applications[service]).or_default();
        *requests += counted[service];
        *spans += count;
    }

    let factor_of = |one: &Operation| {
        sums.get(&applications[one.service()]).map_or(1.0, |[requests, spans]| requests / spans)
    };
    let factors: Vec<f64> = operations.iter().map(factor_of).collect();
    let is_scaled = factors.iter().any(|factor| *factor >= MIN_FACTOR);
    for (operation, factor) in operations.iter_mut().zip(factors).filter(|(_, factor)| *factor >= MIN_FACTOR)
    {
        for cell in &mut operation.cells {
            cell.count *= factor;
            cell.seconds *= factor;
            cell.self_seconds *= factor;
        }
    }
    is_scaled
}

/// Returns the services whose spans may misrepresent the requests of the last segment: they are a sample with many
/// rejections, or their rate has risen.
pub(super) fn find_uncertain(operations: &[Operation], timeline: &Timeline) -> BTreeSet<ServiceId> {
    let [first, .., last] = timeline.segments.as_slice() else { return BTreeSet::new() };
    let mut rates: BTreeMap<&ServiceId, (f64, Proportion)> = BTreeMap::new();
    for request in operations.iter().filter(|one| one.role == OperationRole::Serve) {
        let [before, now] = [first, last].map(|segment| {
            request.count(|step| segment.steps.contains(&step)) / segment.period.duration_ms() as f64
        });
        let is_sampled =
            || request.cells.iter().any(|cell| cell.count >= MIN_FACTOR * f64::from(cell.samples));

        let (usual, rejected) = rates.entry(request.service()).or_default();
        *usual += before;
        rejected.add(now, request.rejection.is_some() && is_sampled());
    }

    rates.retain(|_, (usual, rejected)| {
        rejected.share() >= MIN_REJECTED_SHARE || rejected.total >= MIN_RATE_GROWTH * *usual
    });
    rates.into_keys().cloned().collect()
}
