//! Merges the names under which one service appears: its addresses, its scrape job and a proxy's name for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_api::types::entities::EntityKind;
use tricord_fragment::operation_stats::OperationRole;
use tricord_model::is_compatible;

use super::directory::{is_loopback, split_address};
use super::{CallTarget, Operation, SystemReader};
use crate::resource::{ResourceId, ServiceId};

/// Two counts describe the same requests if they differ by at most this factor, and are at least this large.
const MAX_COUNT_RATIO: f64 = 1.15;
const MIN_MATCHED_COUNT: f64 = 100.0;
/// A scrape job with more failures than this multiple of a service's is not the same service.
const MAX_FAILURE_RATIO: f64 = 2.0;

fn is_same_count(a: f64, b: f64) -> bool {
    a.min(b) >= MIN_MATCHED_COUNT && a.max(b) <= MAX_COUNT_RATIO * a.min(b)
}

/// Returns the name of a callee that is not known to be a service, a database or a queue.
fn external_name(operation: &Operation) -> Option<&str> {
    let peer = operation.target.peer().filter(|peer| peer.id.kind == EntityKind::External)?;
    Some(&peer.id.name)
}

/// Counts the requests of each service in the first `steps` steps.
fn count_requests(operations: &[Operation], steps: usize) -> BTreeMap<ServiceId, f64> {
    let mut counts: BTreeMap<&ServiceId, f64> = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.role.is_inbound()) {
        *counts.entry(operation.service()).or_default() += operation.count(|step| step < steps);
    }
    counts.into_iter().map(|(service, count)| (service.clone(), count)).collect()
}

/// Replaces the external targets that are services, and removes the scrape jobs that duplicate a service.
pub(super) fn resolve(reader: &SystemReader<'_>, operations: &mut Vec<Operation>) {
    let directory = reader.directory;
    let mut requests = count_requests(operations, usize::MAX);
    let duplicates = find_duplicate_jobs(operations, &requests);
    operations.retain(|operation| !duplicates.contains(operation.service()));
    requests.retain(|service, _| !duplicates.contains(service));

    let serving: BTreeSet<ServiceId> = requests.keys().cloned().collect();
    let traced: BTreeSet<&ServiceId> =
        operations.iter().filter(|one| one.span_key().is_some()).map(Operation::service).collect();
    let untraced = serving.iter().filter(|service| !traced.contains(service)).cloned().collect();

    for operation in operations.iter_mut() {
        let Some(name) = external_name(operation) else { continue };
        let caller = operation.service();
        let is_namesake = |service: &&ServiceId| {
            service.name == name && is_compatible(&service.environment, &caller.environment)
        };

        // If a traced call had ever reached a traced service, its target would be known.
        let serving = if operation.span_key().is_some() { &untraced } else { &serving };

        // A proxy may append the source of its configuration, as in `cart@docker`.
        let callee = directory
            .find_callee(caller, name.split('@').next().unwrap_or(name))
            .or_else(|| serving.iter().find(is_namesake))
            .or_else(|| directory.find_at_address(caller, &operation.address, serving));
        if let Some(callee) = callee {
            operation.target = CallTarget::Service(Arc::new(callee.clone()), Arc::default());
        }
    }

    // During a fault, calls may not arrive, so the counts before the last segment are compared too.
    for steps in [usize::MAX, reader.timeline.last_steps().start] {
        match_by_traffic(operations, steps);
    }
}

/// Returns the scrape jobs that have the hosts and the requests of a service that reports its own host names.
fn find_duplicate_jobs(operations: &[Operation], requests: &BTreeMap<ServiceId, f64>) -> BTreeSet<ServiceId> {
    let mut reported: BTreeMap<&ServiceId, BTreeSet<&str>> = BTreeMap::new();
    let mut scraped = reported.clone();
    let mut calling_own_host = BTreeSet::new();
    let mut failures: BTreeMap<&ServiceId, f64> = BTreeMap::new();
    for operation in operations {
        let process = &operation.process;
        let own_host =
            if process.node.is_empty() { split_address(&process.instance).0 } else { &process.node };
        let called_host = split_address(&operation.address).0;

        if operation.role.is_inbound() {
            *failures.entry(&process.service).or_default() += operation.count(|_| operation.is_failed());
            let is_scraped = process.node.is_empty() && operation.span_key().is_none();
            if is_scraped { &mut scraped } else { &mut reported }
                .entry(&process.service)
                .or_default()
                .insert(own_host);
        } else if called_host == own_host || is_loopback(called_host) {
            calling_own_host.insert(&process.service);
        }
    }

    // A service has as many requests as a neighbor that it calls for each of them.
    for services in [&mut reported, &mut scraped] {
        services.retain(|service, hosts| !calling_own_host.contains(service) && !hosts.contains(""));
    }
    let duplicates = scraped.into_iter().filter(|(job, job_hosts)| {
        reported.iter().any(|(service, hosts)| {
            hosts == job_hosts
                && service != job
                && is_same_count(requests[*service], requests[*job])
                && failures[job] <= MAX_FAILURE_RATIO * failures[service]
        })
    });
    duplicates.map(|(job, _)| job.clone()).collect()
}

/// Links the backend of an entry point to the only service without a known caller that serves as many requests.
fn match_by_traffic(operations: &mut [Operation], steps: usize) {
    let is_backend = |call: &Operation| call.span_key().is_none() && call.target.is_unresolved();
    if !operations.iter().any(is_backend) {
        return;
    }

    let mut uncalled = count_requests(operations, steps);
    let mut backends: BTreeMap<ServiceId, BTreeMap<CallTarget, Vec<usize>>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        if let Some(callee) = operation.target.service() {
            uncalled.remove(callee);
        } else if is_backend(operation) {
            backends
                .entry(operation.service().clone())
                .or_default()
                .entry(operation.target.clone())
                .or_default()
                .push(index);
        }
    }

    // A match in both directions would not show which service is the caller.
    let mut link = |caller: &ServiceId, calls: &[usize]| {
        let count = calls.iter().map(|call| operations[*call].count(|step| step < steps)).sum();
        let mut matching = uncalled.iter().filter(|(service, requests)| {
            is_same_count(count, **requests)
                && !backends.contains_key(service)
                && is_compatible(&service.environment, &caller.environment)
        });
        let Some((callee, _)) = matching.next().filter(|_| matching.next().is_none()) else { return false };

        let target = CallTarget::Service(Arc::new(callee.clone()), Arc::default());
        calls.iter().for_each(|call| operations[*call].target = target.clone());
        true
    };

    for (caller, own) in backends.iter().filter(|(caller, _)| uncalled.contains_key(caller)) {
        let unmatched: Vec<usize> =
            own.values().filter(|calls| !link(caller, calls)).flatten().copied().collect();

        // A proxy may have a backend for each route of one service.
        link(caller, &unmatched);
    }
}

/// Lists a proxy's calls as the requests of each backend that does not measure its own.
pub(super) fn add_backend_requests(operations: &mut Vec<Operation>, is_proxied: impl Fn(&Operation) -> bool) {
    let serving = count_requests(operations, usize::MAX);
    let mut requests = Vec::new();
    for call in operations.iter_mut().filter(|operation| is_proxied(operation)) {
        let named =
            external_name(call).map(|name| ServiceId { name: name.to_owned(), ..ServiceId::default() });
        let backend = call.target.service().cloned().or(named);
        let Some(service) = backend.filter(|service| !serving.contains_key(service)) else { continue };

        call.target = CallTarget::Service(Arc::new(service.clone()), Arc::default());
        requests.push(Operation {
            process: Arc::new(ResourceId { service, ..ResourceId::default() }),
            role: OperationRole::Serve,
            target: CallTarget::Unknown,
            ..call.clone()
        });
    }
    operations.extend(requests);
}
