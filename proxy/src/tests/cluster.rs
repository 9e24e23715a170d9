//! The test fixture: a real proxy in front of fake data nodes that keep their data in memory.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::Value;
use tower::ServiceExt;
use tricord_engine::EngineMetrics;
use tricord_fragment::trace::TraceSummary;
use tricord_fragment::{
    CardinalityStats, Fragment, FragmentBody, FragmentStats, LabelQuery, Partial, PartialBody,
};
use tricord_metadata_client::ClusterHandle;
use tricord_model::{
    ByteSize, Epoch, HumanDuration, Labels, Matcher, MetricMetadata, NodeId, Sample, SeriesPoints, ShardId,
    SpanRecord, Tenant, TraceId,
};
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::eval::{
    AggregateParam, BroadcastOperand, EvalOptions, NoRemoteParts, PartialSpec, RemotePartResults,
    evaluate_part, evaluate_partial,
};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_routing::{NodeInfo, ShardConfig, ShardMap, series_shard};
use tricord_runtime::MemoryBudget;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error as WireError, ErrorKind, ResponseStream};

use super::logs::{MemoryLogs, TestStream};
use crate::{Config, Proxy, ProxyDeps};

/// In-memory series and their samples.
#[derive(Clone, Default)]
pub(super) struct MemoryStorage(pub(super) Vec<(Labels, SeriesPoints)>);

impl Storage for MemoryStorage {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let in_range = |t_ms: i64| t_ms > selection.after_ms && t_ms <= selection.until_ms;
        let mut found: Vec<(Labels, SeriesPoints)> = Vec::new();
        for (labels, points) in self.0.iter().filter(|(labels, _)| matches(labels, selection.matchers)) {
            let points: SeriesPoints = points.iter().filter(|sample| in_range(sample.t_ms)).collect();
            if !points.is_empty() {
                found.push((labels.clone(), points));
            }
        }
        found.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(found)
    }
}

fn matches(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
}

/// A tenant's series by shard, and its logs.
type TenantData = (HashMap<ShardId, MemoryStorage>, MemoryLogs);

/// A data node with in-memory data and fault injection.
#[derive(Default)]
pub(super) struct FakeNode {
    /// The series of all shards. A request reads only the shards that it lists.
    pub(super) shards: HashMap<ShardId, MemoryStorage>,
    /// The logs of all shards.
    pub(super) logs: Mutex<MemoryLogs>,
    /// Per-tenant data. Tenants without an entry share `shards` and `logs`.
    tenant_data: Mutex<HashMap<String, TenantData>>,
    /// Errors for upcoming execute calls. Each call pops one.
    pub(super) injected_errors: Mutex<Vec<WireError>>,
    /// The same for delete calls.
    pub(super) delete_errors: Mutex<Vec<WireError>>,
    /// Whether this node reports a gap in the cold data of every shard.
    pub(super) lacks_cold_data: AtomicBool,
    /// Shards for which this node reports corruption.
    pub(super) corrupt_shards: Mutex<Vec<ShardId>>,
    /// Whether the node has lost its lease, and so serves only requests that accept stale data.
    pub(super) lease_expired: AtomicBool,
    /// Whether execute calls never return.
    pub(super) hangs: AtomicBool,
    /// The delete requests that the node accepted.
    pub(super) deletes: Mutex<Vec<pb::DeleteRequest>>,
    /// The number of pending deletes to report after cleaning tombstones.
    pub(super) pending_deletes: AtomicUsize,
    /// The number of execute calls received.
    pub(super) execute_calls: AtomicUsize,
}

impl FakeNode {
    fn run(&self, request: &pb::ExecuteRequest) -> Result<Partial, WireError> {
        let mut partial = self.run_fragment(request)?;
        if self.lacks_cold_data.load(Ordering::Relaxed) {
            let gap = |target: &pb::ShardEpoch| tricord_fragment::ColdGap {
                shard: ShardId(target.shard),
                from_ms: 0,
                until_ms: 1,
            };
            partial.stats.cold.gaps.extend(request.shards.iter().map(gap));
        }
        Ok(partial)
    }

    fn run_fragment(&self, request: &pb::ExecuteRequest) -> Result<Partial, WireError> {
        if let Some(error) = self.injected_errors.lock().pop() {
            return Err(error);
        }
        if self.lease_expired.load(Ordering::Relaxed) && !request.may_be_behind {
            return Err(WireError::new(ErrorKind::NotServing, "may not answer at the moment"));
        }
        if request.shards.iter().any(|shard| self.corrupt_shards.lock().contains(&ShardId(shard.shard))) {
            return Err(WireError::new(ErrorKind::Corrupt, "damaged by the test"));
        }
        let fragment = Fragment::decode(&request.fragment).unwrap();
        let tenant_data = self.tenant_data.lock();
        let tenant_override = tenant_data.get(&request.tenant);
        let logs = tenant_override.map_or_else(|| self.logs.lock().clone(), |(_, logs)| logs.clone());
        if let Some(partial) = logs.run(request, &fragment) {
            return partial;
        }
        let shards = tenant_override.map_or(&self.shards, |(shards, _)| shards);
        let mut storage = MemoryStorage::default();
        for shard in &request.shards {
            storage.0.extend(shards.get(&ShardId(shard.shard)).cloned().unwrap_or_default().0);
        }
        run_fragment(&storage, &fragment.body)
    }
}

fn run_fragment(storage: &MemoryStorage, body: &FragmentBody) -> Result<Partial, WireError> {
    let series = |query: &LabelQuery| -> Vec<Labels> {
        let matches_any = |labels: &Labels| {
            query.matchers.is_empty() || query.matchers.iter().any(|set| matches(labels, set))
        };
        let found: BTreeSet<Labels> = storage.0.iter().map(|(l, _)| l.clone()).filter(matches_any).collect();
        found.into_iter().collect()
    };
    let names = |names: BTreeSet<String>| Partial::new(PartialBody::Names(names.into_iter().collect()));
    Ok(match body {
        FragmentBody::Promql(fragment) => return run_promql(storage, fragment),
        FragmentBody::Raw(query) => {
            let selection = SelectRequest {
                matchers: &query.matchers[0],
                after_ms: query.start_ms - 1,
                until_ms: query.end_ms,
                max_samples: u64::MAX,
                any_order: false,
            };
            let series = storage.select(&selection).unwrap();
            let samples = series.iter().map(|(_, points)| points.len() as u64).sum();
            let stats = FragmentStats { samples, series: series.len() as u64, ..FragmentStats::default() };
            Partial { stats, ..Partial::new(PartialBody::Raw(series)) }
        }
        FragmentBody::Estimate(query) => {
            let in_range = |t_ms: &&i64| (query.start_ms..=query.end_ms).contains(*t_ms);
            let matching = series(query);
            let points = storage.0.iter().filter(|(labels, _)| matching.contains(labels));
            let samples = points.map(|(_, points)| points.t_ms.iter().filter(in_range).count() as u64).sum();
            let series = matching.len() as u64;
            Partial::new(PartialBody::Estimate(tricord_fragment::CostEstimate { series, samples }))
        }
        FragmentBody::Series(query) => Partial::new(PartialBody::Series(series(query))),
        FragmentBody::LabelNames(query) => names(
            series(query)
                .iter()
                .flat_map(|l| l.iter().map(|(n, _)| n.to_owned()).collect::<Vec<_>>())
                .collect(),
        ),
        FragmentBody::LabelValues { name, query } => {
            names(series(query).iter().filter_map(|labels| labels.get(name).map(str::to_owned)).collect())
        }
        FragmentBody::Exemplars(_) => Partial::new(PartialBody::Exemplars(vec![])),
        FragmentBody::Catalog(_) => Partial::new(PartialBody::Catalog(vec![])),
        FragmentBody::Metadata { .. } => {
            let entry =
                |help: &str| ("up".to_owned(), MetricMetadata { help: help.into(), ..Default::default() });
            Partial::new(PartialBody::Metadata(vec![entry("a"), entry("b")]))
        }
        FragmentBody::Cardinality { .. } => {
            let counts = CardinalityStats { series: storage.0.len() as u64, ..CardinalityStats::default() };
            Partial::new(PartialBody::Cardinality(counts))
        }
        FragmentBody::TraceById(query) => Partial::new(PartialBody::Spans(vec![SpanRecord {
            trace_id: TraceId(query.trace_id),
            span_id: [1; 8],
            start_ns: 1,
            end_ns: 2,
            ..SpanRecord::default()
        }])),
        FragmentBody::TraceSearch(_) | FragmentBody::Traceql(_) => {
            let found = |id| TraceSummary { trace_id: [id; 16], ..TraceSummary::default() };
            Partial::new(PartialBody::Traces(vec![found(1), found(2)]))
        }
        _ => return Err(WireError::new(ErrorKind::Invalid, "not part of this test")),
    })
}

fn run_promql(
    storage: &MemoryStorage,
    fragment: &tricord_fragment::PromqlFragment,
) -> Result<Partial, WireError> {
    let mut expr = parse(&fragment.expr, &ParserOptions::default()).unwrap();
    let nodes = expr.number_nodes();
    let options = EvalOptions {
        lookback_ms: fragment.lookback_ms,
        delayed_name_removal: fragment.delayed_name_removal,
        count_steps: fragment.count_steps,
        histogram_stats: fragment.histogram_stats,
        ..EvalOptions::new(fragment.query_grid)
    };
    let to_wire_error =
        |error: tricord_promql::eval::EvalError| WireError::new(ErrorKind::Limit, error.to_string());
    let (body, annotations, stats) = match &fragment.aggregate {
        None => {
            let (columns, annotations, stats) =
                evaluate_part(&expr, fragment.grid, storage, &NoRemoteParts, &options)
                    .map_err(to_wire_error)?;
            (PartialBody::Columns(columns), annotations, stats)
        }
        Some(spec) => {
            let param = AggregateParam::from_values(&spec.param);
            let spec = PartialSpec::with_node_numbers(spec.op, spec.grouping.clone(), param, nodes);
            let operand = decode_operand(&fragment.operand, &expr);
            let remote_parts =
                operand.as_ref().map_or(&NoRemoteParts as &dyn RemotePartResults, |operand| operand);
            let (groups, annotations, stats) =
                evaluate_partial(&spec, &expr, fragment.grid, storage, remote_parts, &options)
                    .map_err(to_wire_error)?;
            (PartialBody::Groups(groups), annotations, stats)
        }
    };
    let stats = FragmentStats {
        samples: stats.samples_read,
        series: stats.series,
        peak_samples: stats.peak_samples,
        steps: stats.steps,
        ..FragmentStats::default()
    };
    Ok(Partial { annotations, stats, truncated: false, body })
}

/// Returns the operand that the proxy has sent for the join at the root of `expr`, if any.
fn decode_operand(encoded: &[u8], expr: &Expr) -> Option<BroadcastOperand> {
    if encoded.is_empty() {
        return None;
    }
    let ExprKind::Binary(binary) = &expr.kind else { panic!("only a join has an operand") };
    let PartialBody::Columns(columns) = Partial::decode(encoded).unwrap().body else {
        panic!("expected columns")
    };
    Some(BroadcastOperand::new(columns, binary.matching.as_ref().unwrap()))
}

#[async_trait::async_trait]
impl DataNode for FakeNode {
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, WireError> {
        let discard =
            |part: &pb::ShardWrite| pb::ShardWriteResult { shard: part.shard, ..Default::default() };
        Ok(pb::WriteResponse { shards: request.shards.iter().map(discard).collect() })
    }

    async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, WireError> {
        if let Some(error) = self.delete_errors.lock().pop() {
            return Err(error);
        }
        let success_result = |shard_epoch: &pb::ShardEpoch| pb::ShardWriteResult {
            shard: shard_epoch.shard,
            ..Default::default()
        };
        let shards = request.shards.iter().map(success_result).collect();
        self.deletes.lock().push(request);
        Ok(pb::WriteResponse { shards })
    }

    async fn execute(
        &self,
        request: pb::ExecuteRequest,
    ) -> Result<ResponseStream<pb::ExecuteChunk>, WireError> {
        // Archives are empty, and neither faults nor counts apply to them.
        let partial = if Tenant::from_internal_name(&request.tenant)?.is_archive() {
            MemoryLogs::default().run(&request, &Fragment::decode(&request.fragment).unwrap()).unwrap()?
        } else {
            self.execute_calls.fetch_add(1, Ordering::Relaxed);
            if self.hangs.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            self.run(&request)?
        };

        // Use 100-byte chunks, because a stream may split a partial at any offset.
        let bytes = partial.encode().map_err(WireError::internal)?;
        let count = bytes.len().div_ceil(100);
        let chunk = |(index, bytes): (usize, &[u8])| {
            Ok(pb::ExecuteChunk { partial: bytes.to_vec().into(), ends_partial: index + 1 == count })
        };
        let chunks: Vec<_> = bytes.chunks(100).enumerate().map(chunk).collect();
        Ok(futures::stream::iter(chunks).boxed())
    }

    async fn flush(&self, request: pb::FlushRequest) -> Result<pb::FlushResponse, WireError> {
        let merged = u64::from(request.merge);
        let pending = if request.clean { self.pending_deletes.load(Ordering::Relaxed) } else { 0 };
        let deletes_left = pending as u64;
        Ok(pb::FlushResponse { windows: 2, bytes: 10, merged, merged_bytes: merged * 7, deletes_left })
    }
}

/// Distributes series over shards with the production routing function.
fn partition_by_shard(tenant: &Tenant, data: &MemoryStorage, shards: u32) -> HashMap<ShardId, MemoryStorage> {
    let mut by_shard: HashMap<ShardId, MemoryStorage> = HashMap::new();
    for series in &data.0 {
        by_shard.entry(series_shard(tenant, &series.0, shards)).or_default().0.push(series.clone());
    }
    by_shard
}

/// A proxy over fake nodes.
pub(super) struct FakeCluster {
    pub(super) nodes: Vec<Arc<FakeNode>>,
    pub(super) handle: ClusterHandle,
    pub(super) proxy: Proxy,
    router: Router,
    metrics: EngineMetrics,
    /// The memory budget of queries.
    pub(super) memory: MemoryBudget,
}

impl FakeCluster {
    /// Creates a cluster that stores `data` in `shards` shards, each replicated on `replicas` of the `nodes`
    /// nodes.
    pub(super) fn new(data: &MemoryStorage, shards: u32, nodes: u64, replicas: u64) -> Self {
        Self::with_config(data, shards, nodes, replicas, Config::default())
    }

    /// Like [`FakeCluster::new`], with custom proxy settings.
    pub(super) fn with_config(
        data: &MemoryStorage,
        shards: u32,
        nodes: u64,
        replicas: u64,
        config: Config,
    ) -> Self {
        Self::with_memory_limit(1 << 28, data, (shards, nodes, replicas), config)
    }

    /// Like [`FakeCluster::with_config`], with a memory budget for queries in bytes.
    pub(super) fn with_memory_limit(
        memory_limit: u64,
        data: &MemoryStorage,
        (shards, nodes, replicas): (u32, u64, u64),
        config: Config,
    ) -> Self {
        let by_shard = partition_by_shard(&Tenant::default(), data, shards);
        let configs = (0..shards).map(|shard| {
            let in_sync: Vec<_> =
                (0..replicas).map(|replica| NodeId((u64::from(shard) + replica) % nodes + 1)).collect();
            let primary = in_sync.first().copied();
            ShardConfig { shard: ShardId(shard), epoch: Epoch(1), primary, in_sync, joining: vec![] }
        });
        let infos = (1..=nodes).map(|id| NodeInfo::querier(NodeId(id), &format!("127.0.0.1:{id}")));
        let map = ShardMap {
            version: 1,
            cluster_id: "test".to_owned(),
            shards: configs.collect(),
            nodes: infos.collect(),
            replicas: replicas as u32,
            min_insync: 1,
            ..ShardMap::default()
        };
        let cluster = ClusterHandle::fixed(map);
        let fakes: Vec<_> = (1..=nodes)
            .map(|id| {
                let node = Arc::new(FakeNode { shards: by_shard.clone(), ..FakeNode::default() });
                cluster.set_local(NodeId(id), node.clone());
                node
            })
            .collect();
        let config = Config {
            retention: HumanDuration::ZERO,
            // The fake nodes have no WAL, which the cache would probe for changes.
            result_cache_bytes: ByteSize::mib(0),
            missing_shard_wait: HumanDuration::from_millis(100),
            hedge_after: HumanDuration::from_millis(50),
            ..config
        };
        let (metrics, memory) = (tricord_runtime::Metrics::new(), MemoryBudget::new(memory_limit));
        let deps = ProxyDeps {
            entity_definitions: Arc::default(),
            is_inspection_enabled: false,
            cluster: cluster.clone(),
            metrics,
            memory: memory.clone(),
            spill_dir: None,
            scheduler: tricord_runtime::FairScheduler::new(),
            shutdown: tricord_runtime::Shutdown::new(),
            ingestion_limits: Arc::new(|_: &tricord_model::Tenant| tricord_model::LimitOverrides::default()),
        };
        let proxy = Proxy::new(config, deps).unwrap();
        Self {
            nodes: fakes,
            handle: cluster,
            router: proxy.router(crate::RuleRoutes::default()).fallback(crate::not_found),
            metrics: proxy.engine().metrics().clone(),
            memory,
            proxy,
        }
    }

    /// Gives a tenant its own series and log streams.
    pub(super) fn set_tenant_data(&self, tenant: &str, data: &MemoryStorage, streams: &[TestStream]) {
        let shards = self.handle.map().shards.len() as u32;
        let by_shard = partition_by_shard(&Tenant::new(tenant).unwrap(), data, shards);
        for node in &self.nodes {
            let logs = MemoryLogs { streams: streams.to_vec(), shards };
            node.tenant_data.lock().insert(tenant.to_owned(), (by_shard.clone(), logs));
        }
    }

    /// Marks the other nodes as dead, so that the first node loses its lease and may have stale data.
    pub(super) fn lose_all_but_first_node(&self) {
        let mut map = ShardMap { version: 2, min_insync: 2, ..(*self.handle.map()).clone() };
        map.nodes.iter_mut().filter(|node| node.id != NodeId(1)).for_each(|node| node.alive = false);
        assert!(self.handle.set_map(map));
        self.nodes[0].lease_expired.store(true, Ordering::Relaxed);
    }

    pub(super) fn router(&self) -> Router {
        self.router.clone()
    }

    pub(super) fn metrics(&self) -> &EngineMetrics {
        &self.metrics
    }

    /// Polls until `condition` is true. Panics after 30 seconds.
    pub(super) async fn wait_until(&self, mut condition: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting for the condition");
            tokio::task::yield_now().await;
        }
    }

    pub(super) async fn send(&self, request: Request<Body>) -> (StatusCode, HeaderMap, Vec<u8>) {
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        (parts.status, parts.headers, to_bytes(body, usize::MAX).await.unwrap().to_vec())
    }

    pub(super) async fn get(&self, path: &str) -> (StatusCode, Value) {
        let (status, _, body) = self.send(Request::get(path).body(Body::empty()).unwrap()).await;
        let json =
            serde_json::from_slice(&body).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&body)));
        (status, json)
    }

    pub(super) async fn post(&self, path: &str, form: &str) -> (StatusCode, Value) {
        let request = Request::post(path).header("content-type", "application/x-www-form-urlencoded");
        let (status, _, body) = self.send(request.body(Body::from(form.to_owned())).unwrap()).await;
        (status, serde_json::from_slice(&body).unwrap())
    }
}

/// Percent-encodes every byte of `text`.
pub(super) fn url_encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Returns 3 jobs with 4 instances each, scraped every 15 s from 0 to 600 s, and a few series without
/// `instance`.
pub(super) fn example_series() -> MemoryStorage {
    let mut series = Vec::new();
    let mut add = |pairs: &[(&str, &str)], value: &dyn Fn(i64) -> f64| {
        let points = (0..=40).map(|index| Sample::float(index * 15_000, value(index))).collect();
        series.push((Labels::from_pairs(pairs.iter().copied()), points));
    };
    for job in 0..3i64 {
        for instance in 0..4i64 {
            let (job_name, instance_name) = (format!("job-{job}"), format!("host-{instance}:9100"));
            let target = [("job", job_name.as_str()), ("instance", instance_name.as_str())];
            let seed = (job * 4 + instance + 1) as f64;
            add(&[("__name__", "up"), target[0], target[1]], &|index| f64::from(index % 7 != instance));
            add(&[("__name__", "requests_total"), target[0], target[1], ("code", "200")], &|index| {
                index as f64 * seed * 1.1
            });
            add(&[("__name__", "requests_total"), target[0], target[1], ("code", "500")], &|index| {
                index as f64 * seed / 3.0
            });
            for (bucket, le) in ["0.1", "0.5", "1", "+Inf"].into_iter().enumerate() {
                let rate = seed * (bucket + 1) as f64;
                add(&[("__name__", "latency_bucket"), target[0], target[1], ("le", le)], &|index| {
                    index as f64 * rate
                });
            }
        }
        let job_name = format!("job-{job}");
        add(&[("__name__", "limits"), ("job", &job_name)], &|_| 10.0 * (job + 1) as f64);
    }
    add(&[("__name__", "tiny")], &|index| 1e-17 * index as f64);
    add(&[("__name__", "huge"), ("sign", "plus")], &|index| 1e300 + index as f64);
    add(&[("__name__", "huge"), ("sign", "minus")], &|index| -1e300 + index as f64);
    add(&[("__name__", "k")], &|_| 2.0);
    MemoryStorage(series)
}
