//! Reads operations from spans, and identifies the system that each call goes to.
//!
//! A call whose trace has the callee's span needs no guess. The other calls, such as those to a service that is
//! down, go where the same calls went at other times. If they never had a callee, their address names them. Calls to
//! another cluster of a federation go where their [examples](crate::remote_calls) went.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};
use futures::future::try_join_all;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::Error;
use tricord_engine::operation_stats::SampledOperations;
use tricord_engine::traceql::SAMPLING_NOTICE;
use tricord_fragment::operation_stats::{
    Callee, OperationField, OperationKey, OperationOutcome, OperationRole, OperationStatsQuery, SpanExample,
};
use tricord_model::{Labels, Signal};

use super::directory::{is_loopback, join_address, split_address};
use super::operation::parse_rejection;
use super::{
    CallTarget, Operation, OperationOptions, OperationSet, OperationSource, PeerSystem, StepCell,
    SystemReader, TimelineSegment,
};
use crate::remote_calls::RemoteCallees;
use crate::resource::{ResourceId, ServiceId};

/// The operations of more spans are joined on the blocking pool.
const MAX_INLINE_SPANS: u64 = 1_000;

/// The cells of a key in all segments, and its example in the last segment.
type KeySeries = (Vec<StepCell>, Option<SpanExample>);

pub(super) async fn read(
    reader: &SystemReader<'_>,
    options: OperationOptions<'_>,
) -> Result<OperationSet, Error> {
    let mut set = OperationSet::default();
    if !reader.has_signal(Signal::Traces) {
        return Ok(set);
    }

    let segments = &reader.timeline.segments;
    let results = try_join_all(segments.iter().map(|segment| read_segment(reader, segment, options))).await;
    let Some(results) = reader.session.skip_over_limit("spans", results)? else { return Ok(set) };
    set.is_sampled = results.last().is_some_and(|samples| samples.iter().any(|sample| sample.scale > 1.0));
    set.has_sampled_storage =
        results.iter().flat_map(|clusters| clusters.iter()).any(|sample| sample.stats.has_sampled_storage);
    if set.has_sampled_storage {
        reader.session.warn(SAMPLING_NOTICE.to_owned());
    }

    let remote = match options.service {
        None => {
            RemoteCallees::load(reader.session, results.iter().flat_map(|clusters| clusters.iter()).collect())
                .await?
        }
        Some(_) => RemoteCallees::default(),
    };
    set.has_assumed_callees = !remote.is_empty();

    let segments = segments.clone();
    let is_heavy =
        results.iter().flat_map(|clusters| clusters.iter()).any(|one| one.stats.spans > MAX_INLINE_SPANS);
    let series = tricord_runtime::blocking_when(is_heavy, move || join_segments(&segments, &results)).await;
    set.operations = build_operations(reader, series, &remote);
    if options.is_for_causes {
        set.operations.iter_mut().for_each(mark_abandoned);
    }
    Ok(set)
}

/// Marks a call as failed if it has an error type but no error status, as after its caller has canceled it.
fn mark_abandoned(operation: &mut Operation) {
    let error_type = operation.span_key().and_then(|key| key.field(OperationField::ErrorType));
    let is_unmarked =
        operation.role == OperationRole::Call && !operation.is_failed() && operation.rejection.is_none();
    if let Some(failure) = error_type.filter(|_| is_unmarked).map(|value| value.text.clone()) {
        operation.failure = failure;
        operation.outcome = OperationOutcome::OwnFailure;
    }
}

async fn read_segment(
    reader: &SystemReader<'_>,
    segment: &TimelineSegment,
    options: OperationOptions<'_>,
) -> Result<Arc<[SampledOperations]>, Error> {
    let query = OperationStatsQuery {
        start_ns: segment.period.start_ns().unsigned_abs(),
        step_ns: segment.step_ms.unsigned_abs() * 1_000_000,
        steps: segment.steps.len() as u16,
        attributes: reader.definitions.span_attributes(),
        service: options.service.map(str::to_owned),
        buckets_self_time: options.is_for_causes,
        ..OperationStatsQuery::default()
    };

    if reader.is_periodic && segment.steps.start == 0 {
        return reader.session.read_cached_operations(query, segment.max_spans).await;
    }

    let is_inspected_window = options.is_for_causes && reader.timeline.segments.len() == 1;
    reader.session.read_shared_operations(query, segment.max_spans, is_inspected_window).await
}

fn join_segments(
    segments: &[TimelineSegment],
    results: &[Arc<[SampledOperations]>],
) -> Vec<(OperationKey, KeySeries)> {
    let mut series: Vec<(&OperationKey, KeySeries)> = Vec::new();
    let samples = results.iter().enumerate();
    let samples = samples.flat_map(|(index, clusters)| clusters.iter().map(move |sample| (index, sample)));
    for (index, SampledOperations { stats, scale, .. }) in samples {
        let first_step = segments[index].steps.start as u16;
        let samples_per_count = stats.spans as f64 / stats.weighted_spans.max(1) as f64;

        for (key, operation) in &stats.operations {
            let cells = Vec::from_iter(operation.cells.iter().map(|cell| StepCell {
                step: first_step + cell.step,
                bucket: cell.bucket,
                samples: (cell.count as f64 * samples_per_count) as f32,
                count: cell.count as f64 * scale,
                seconds: cell.duration_ns as f64 * scale / 1e9,
                self_seconds: cell.self_ns as f64 * scale / 1e9,
            }));
            series.push((key, (cells, (index + 1 == segments.len()).then_some(operation.example))));
        }
    }

    // Each sample is sorted, so a stable sort only merges them.
    series.sort_by_key(|(key, _)| *key);
    series.dedup_by(|(key, (cells, example)), (kept_key, (kept_cells, kept_example))| {
        let is_same = key == kept_key;
        if is_same {
            kept_cells.append(cells);
            *kept_example = (*example).max(*kept_example);
        }
        is_same
    });
    series.into_iter().map(|(key, own)| (key.clone(), own)).collect()
}

/// Returns the host and the port that a call went to.
fn call_address(key: &OperationKey) -> (&str, &str) {
    let (host, port) = split_address(key.text(OperationField::Address));
    (host, if port.is_empty() { key.text(OperationField::Port) } else { port })
}

/// Identifies similar calls by the calling service and the address, and optionally by the endpoint and the name.
type CallSite<'a> = (&'a ServiceId, (&'a str, &'a str), Option<[&'a str; 2]>);

/// Finds the targets of calls.
struct TargetResolver<'a> {
    reader: &'a SystemReader<'a>,
    remote: &'a RemoteCallees,
    /// The number of calls that reached each callee.
    callees: HashMap<CallSite<'a>, BTreeMap<&'a Callee, f64>>,
    /// The ports of each host in each environment.
    ports: HashMap<(&'a str, &'a str), BTreeSet<&'a str>>,
    /// The number of calls that each instrumentation scope recorded, by service and statement.
    scopes: HashMap<(&'a ServiceId, &'a str, &'a str), BTreeMap<&'a str, f64>>,
}

impl<'a> TargetResolver<'a> {
    fn call_sites(service: &'a ServiceId, key: &'a OperationKey) -> [CallSite<'a>; 2] {
        let address = call_address(key);
        [(service, address, Some([&*key.endpoint, &*key.name])), (service, address, None)]
    }

    fn callee(&self, key: &'a OperationKey) -> Option<&'a Callee> {
        key.callee.as_ref().or_else(|| Some(&self.remote.get(key)?.callee))
    }

    fn add(&mut self, service: &'a ServiceId, key: &'a OperationKey, count: f64) {
        if let Some(callee) = self.callee(key).filter(|_| key.role == OperationRole::Call) {
            for site in Self::call_sites(service, key) {
                *self.callees.entry(site).or_default().entry(callee).or_default() += count;
            }
        }

        let (host, port) = call_address(key);
        if !port.is_empty() {
            self.ports.entry((&service.environment, host)).or_default().insert(port);
        }
        if let Some(statement) = key.field(OperationField::Statement) {
            let site = (service, key.text(OperationField::DatabaseSystem), &*statement.text);
            *self.scopes.entry(site).or_default().entry(&key.scope).or_default() += count;
        }
    }

    /// Returns whether another library, such as an ORM, recorded the same statement more often.
    fn is_duplicate(&self, service: &'a ServiceId, key: &'a OperationKey) -> bool {
        let site = (service, key.text(OperationField::DatabaseSystem), key.text(OperationField::Statement));
        let scopes = self.scopes.get(&site).into_iter().flatten();
        scopes.min_by(|a, b| b.1.total_cmp(a.1)).is_some_and(|(scope, _)| **scope != *key.scope)
    }

    fn callee_target(&self, callee: &Callee, endpoint: Arc<str>) -> CallTarget {
        CallTarget::Service(self.reader.directory.span_service(&callee.service), endpoint)
    }

    /// Returns the service that the same calls reached at other times, if they all reached the same one.
    fn usual_target(&self, service: &'a ServiceId, key: &'a OperationKey) -> Option<CallTarget> {
        let [exact, by_address] = Self::call_sites(service, key);
        let has_address = !call_address(key).0.is_empty();
        let callees = self.callees.get(&exact).or(self.callees.get(&by_address).filter(|_| has_address))?;

        let (usual, _) = callees.iter().max_by(|a, b| a.1.total_cmp(b.1))?;
        let is_only_service = callees.keys().all(|callee| callee.service == usual.service);
        is_only_service.then(|| self.callee_target(usual, usual.endpoint.clone()))
    }

    fn resolve(&self, service: &'a ServiceId, key: &'a OperationKey) -> CallTarget {
        use OperationField::{
            Database, DatabaseSystem, Destination, MessagingSystem, PeerService, Statement,
        };

        let (host, port) = call_address(key);
        let has_several_ports =
            self.ports.get(&(&service.environment, host)).is_some_and(|ports| ports.len() > 1);
        let needs_port = !port.is_empty() && !host.is_empty() && (has_several_ports || is_loopback(host));
        let address = if needs_port { format!("{host}:{port}") } else { host.to_owned() };

        let peer = |kind: EntityKind, system: &str, names: &[&str]| {
            let name = names.iter().find(|name| !name.is_empty())?;
            let environment = service.environment.clone();
            let id = EntityId { kind, environment, name: (*name).to_owned(), ..EntityId::default() };
            Some(Arc::new(PeerSystem { id, system: system.into() }))
        };
        let declared = key.text(PeerService);
        let broker = key.text(MessagingSystem);
        let database = key.text(DatabaseSystem);

        let target = if key.role == OperationRole::Serve {
            None
        } else if key.role != OperationRole::Call || !broker.is_empty() {
            peer(EntityKind::Queue, broker, &[key.text(Destination), &address, broker]).map(CallTarget::Peer)
        } else if let Some(callee) = self.callee(key) {
            Some(self.callee_target(callee, callee.endpoint.clone()))
        } else if !database.is_empty() {
            let definitions = self.reader.definitions;
            let is_cache = definitions.caches.iter().any(|cache| cache == database);
            let is_connection = key.field(Statement).is_none() && definitions.is_connection_span(&key.name);

            let kind = if is_cache { EntityKind::Cache } else { EntityKind::Database };
            let system = peer(kind, database, &[declared, &address, key.text(Database), database]);
            system.map(if is_connection { CallTarget::Connection } else { CallTarget::Peer })
        } else {
            let named = || {
                [declared, host].into_iter().find_map(|name| self.reader.directory.find_callee(service, name))
            };
            self.usual_target(service, key)
                .or_else(|| Some(CallTarget::Service(Arc::new(named()?.clone()), Arc::default())))
                .or_else(|| peer(EntityKind::External, "", &[declared, &address]).map(CallTarget::Peer))
        };
        target.unwrap_or(CallTarget::Unknown)
    }
}

/// Returns the exception type of a failure, or else its status.
fn describe_failure(key: &OperationKey) -> Arc<str> {
    let status = key.text(OperationField::StatusCode);
    let error_type = key.text(OperationField::ErrorType);

    // A client library may raise an exception for a status, which then says more.
    let has_response = key.role == OperationRole::Call && status.parse::<u32>().is_ok_and(|code| code >= 400);
    let is_specific_type = !error_type.is_empty() && error_type != status && error_type != "_OTHER";
    match key.outcome {
        OperationOutcome::Success => Arc::default(),
        _ if !key.exception.is_empty() && !has_response => key.exception.clone(),
        _ if is_specific_type && !has_response => error_type.into(),
        _ if !status.is_empty() => format!("status {status}").into(),
        _ => Arc::default(),
    }
}

fn build_operations(
    reader: &SystemReader<'_>,
    series: Vec<(OperationKey, KeySeries)>,
    remote: &RemoteCallees,
) -> Vec<Operation> {
    let mut processes: HashMap<Labels, Arc<ResourceId>> = HashMap::new();
    for (key, _) in &series {
        let resolve = || Arc::new(reader.directory.span_process(&key.resource));
        processes.entry(key.resource.clone()).or_insert_with(resolve);
    }
    let service_of = |key: &OperationKey| &processes[&key.resource].service;

    let mut resolver = TargetResolver {
        reader,
        remote,
        callees: HashMap::new(),
        ports: HashMap::new(),
        scopes: HashMap::new(),
    };
    for (key, (cells, _)) in series.iter().filter(|(key, _)| !key.role.is_inbound()) {
        resolver.add(service_of(key), key, cells.iter().map(|cell| cell.count).sum());
    }
    let resolve =
        |key| (!resolver.is_duplicate(service_of(key), key)).then(|| resolver.resolve(service_of(key), key));
    let targets: Vec<Option<CallTarget>> = series.iter().map(|(key, _)| resolve(key)).collect();
    drop(resolver);

    let operations = series.into_iter().zip(targets).filter_map(|((key, (cells, example)), target)| {
        let consumer = key.callee.as_ref().filter(|_| key.role == OperationRole::Produce);
        let is_inherited = key.outcome == OperationOutcome::OwnFailure
            && remote.get(&key).is_some_and(|callee| callee.has_failed);
        Some(Operation {
            process: processes[&key.resource].clone(),
            role: key.role,
            endpoint: key.endpoint.clone(),
            name: key.field(OperationField::Statement).map_or(&key.name, |statement| &statement.text).clone(),
            target: target?,
            address: join_address(key.text(OperationField::Address), key.text(OperationField::Port)),
            consumer: consumer.map(|callee| reader.directory.span_service(&callee.service)),
            outcome: if is_inherited { OperationOutcome::InheritedFailure } else { key.outcome },
            failure: describe_failure(&key),
            rejection: parse_rejection(key.text(OperationField::StatusCode)),
            cells,
            source: OperationSource::Spans { key, example },
        })
    });
    operations.collect()
}
