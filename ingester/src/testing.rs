//! Test fixtures: an in-memory fake data node, and an ingester connected to a cluster of such nodes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tricord_metadata_client::Cluster;
use tricord_model::{
    Batch, BatchView, Epoch, Labels, LabelsView, LogsChunk, NodeId, SeriesBatch, ShardId, Value,
};
use tricord_routing::{NodeInfo, NodeRole, ShardConfig, ShardMap};
use tricord_runtime::{MemoryBudget, Rate, TokenBuckets};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error as WireError, ErrorKind, ResponseStream};

use crate::{Config, Deps, Ingester};

/// A fault that a fake node applies to one write request.
pub(crate) enum Trick {
    /// Fails the whole call.
    Fail(WireError),
    /// Fails one shard and accepts the others.
    FailShard(u32, WireError),
    /// Installs a new shard map and then fails the call.
    Move(Cluster, ShardMap),
    /// Stores the data, but reports this number of samples as rejected.
    Refuse(u64),
    /// Reports samples older than this timestamp as rejected, as a real data node does.
    RefuseBefore(i64),
    /// Stores the data, but reports this number of log records as rejected.
    RefuseLogs(u64),
    /// Never responds.
    Hang,
}

/// A log record that a fake node received.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) stream: Labels,
    pub(crate) time_ns: i64,
    pub(crate) line: String,
    pub(crate) metadata: Labels,
}

impl Record {
    pub(crate) fn level(&self) -> &str {
        self.metadata.get("detected_level").unwrap_or_default()
    }
}

/// An in-memory data node.
#[derive(Default)]
pub(crate) struct FakeNode {
    pub(crate) taken: Mutex<Vec<(ShardId, u64, String, Batch)>>,
    pub(crate) calls: Mutex<usize>,
    pub(crate) tricks: Mutex<VecDeque<Trick>>,
    /// Encoded size of each received batch.
    pub(crate) sizes: Mutex<Vec<usize>>,
    /// The shared rate limit buckets. They never refill, because the clock is fixed.
    pub(crate) rates: TokenBuckets,
    /// Whether to act as an older version that does not support shared rate limits.
    pub(crate) is_old: AtomicBool,
    /// The labels received so far, by fingerprint.
    pub(crate) known: Mutex<BTreeMap<u128, Labels>>,
    /// Log records in arrival order.
    pub(crate) records: Mutex<Vec<Record>>,
}

impl FakeNode {
    pub(crate) fn trick(&self, trick: Trick) {
        self.tricks.lock().push_back(trick);
    }

    /// Returns all received batches merged into one.
    pub(crate) fn batch(&self) -> Batch {
        let mut all = Batch::default();
        for (_, _, _, batch) in self.taken.lock().iter() {
            all.series.extend(batch.series.clone());
            all.metadata.extend(batch.metadata.clone());
            all.spans.extend(batch.spans.clone());
        }
        all
    }

    /// Decodes a shard's batch. Returns `None` if it omits the labels of an unknown series.
    fn read(&self, bytes: &[u8]) -> Option<Batch> {
        self.sizes.lock().push(bytes.len());
        let view = BatchView::read(bytes).unwrap();
        let spans = view.decode_spans().unwrap();
        let BatchView { series, metadata, logs, .. } = view;
        logs.into_iter().for_each(|chunk| self.read_chunk(chunk));
        let mut known = self.known.lock();
        let mut batch = Batch { metadata, spans, ..Batch::default() };
        for one in &series {
            let labels = match one.labels {
                LabelsView::Known => known.get(&one.fingerprint)?.clone(),
                _ => one.decode_labels().unwrap(),
            };
            known.insert(one.fingerprint, labels.clone());
            batch.series.push(SeriesBatch {
                labels,
                samples: one.samples().iter().collect(),
                exemplars: one.exemplars().to_vec(),
                delta: one.is_delta(),
            });
        }
        Some(batch)
    }

    fn read_chunk(&self, chunk: &[u8]) {
        let chunk = LogsChunk::read(chunk.to_vec().into()).unwrap();
        let mut records = self.records.lock();
        chunk.open().unwrap().for_each(|stream, row| {
            records.push(Record {
                stream: chunk.streams()[stream as usize].labels.clone(),
                time_ns: row.time_ns,
                line: row.line.to_owned(),
                metadata: Labels::from_pairs(row.metadata.iter().copied()),
            });
        });
    }

    fn take(&self, tenant: &str, write: &pb::ShardWrite, batch: Batch) -> pb::WriteCounts {
        let floats = |s: &&tricord_model::Sample| matches!(s.value, Value::Float(_));
        let samples = || batch.series.iter().flat_map(|series| &series.samples);
        let counts = pb::WriteCounts {
            samples: samples().filter(floats).count() as u64,
            histograms: samples().filter(|s| !floats(s)).count() as u64,
            exemplars: batch.series.iter().map(|series| series.exemplars.len() as u64).sum(),
            spans: batch.spans.len() as u64,
            ..pb::WriteCounts::default()
        };
        self.taken.lock().push((ShardId(write.shard), write.epoch, tenant.to_owned(), batch));
        counts
    }
}

fn no<T>() -> Result<T, WireError> {
    Err(WireError::new(ErrorKind::Internal, "not part of this test"))
}

#[async_trait::async_trait]
impl DataNode for FakeNode {
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, WireError> {
        *self.calls.lock() += 1;
        let trick = self.tricks.lock().pop_front();
        let (mut failing, mut refused, mut from_ms, mut refused_logs) = (None, 0, i64::MIN, 0);
        match trick {
            Some(Trick::Fail(error)) => return Err(error),
            Some(Trick::Move(cluster, map)) => {
                cluster.set_map(map);
                return Err(WireError::new(ErrorKind::NotServing, "not the primary any more"));
            }
            Some(Trick::Hang) => return std::future::pending().await,
            Some(Trick::FailShard(shard, error)) => failing = Some((shard, error)),
            Some(Trick::Refuse(samples)) => refused = samples,
            Some(Trick::RefuseBefore(time_ms)) => from_ms = time_ms,
            Some(Trick::RefuseLogs(records)) => refused_logs = records,
            None => {}
        }
        let answer = |write: &pb::ShardWrite| {
            if let Some((_, error)) = failing.as_ref().filter(|(shard, _)| *shard == write.shard) {
                return pb::ShardWriteResult {
                    shard: write.shard,
                    failure: Some(error.to_failure()),
                    counts: None,
                };
            }
            let Some(batch) = self.read(&write.batch) else {
                let error = WireError::new(ErrorKind::UnknownSeries, "send the labels");
                return pb::ShardWriteResult {
                    shard: write.shard,
                    failure: Some(error.to_failure()),
                    counts: None,
                };
            };
            let samples = (0u32..).zip(&batch.series).flat_map(|(at, series)| {
                series.samples.iter().filter(|sample| sample.t_ms < from_ms).map(move |_| at)
            });
            let refused_series: Vec<u32> = samples.collect();
            let refused = refused + refused_series.len() as u64;
            let mut counts = self.take(&request.tenant, write, batch);
            counts.samples -= refused;
            (counts.rejected_samples, counts.refused_series) = (refused, refused_series);
            counts.rejected_logs = refused_logs;
            if refused + refused_logs > 0 {
                counts.reasons.push("too far in the future".to_owned());
            }
            pb::ShardWriteResult { shard: write.shard, failure: None, counts: Some(counts) }
        };
        Ok(pb::WriteResponse { shards: request.shards.iter().map(answer).collect() })
    }

    async fn delete(&self, _: pb::DeleteRequest) -> Result<pb::WriteResponse, WireError> {
        no()
    }

    async fn take_rate(&self, request: pb::TakeRateRequest) -> Result<pb::TakeRateResponse, WireError> {
        if self.is_old.load(Ordering::Relaxed) {
            return no();
        }
        let allowed = Rate { rate: request.rate, burst: request.burst };
        let taken = self.rates.take(&request.tenant, request.items, allowed, Duration::ZERO);
        Ok(pb::TakeRateResponse { wait_us: taken.err().map_or(0, |wait| wait.as_micros() as u64) })
    }

    async fn replicate(&self, _: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, WireError> {
        no()
    }

    async fn beacon(&self, _: pb::BeaconRequest) -> Result<pb::BeaconResponse, WireError> {
        no()
    }

    async fn install_snapshot(
        &self,
        _: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, WireError> {
        no()
    }

    async fn backup(&self, _: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, WireError> {
        no()
    }

    async fn restore(&self, _: ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotResponse, WireError> {
        no()
    }

    async fn execute(&self, _: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, WireError> {
        no()
    }

    async fn flush(&self, _: pb::FlushRequest) -> Result<pb::FlushResponse, WireError> {
        no()
    }

    async fn status(&self, _: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, WireError> {
        no()
    }
}

/// Returns a shard map that assigns `shards` shards to `primaries` round-robin.
pub(crate) fn map(version: u64, shards: u32, primaries: &[u64]) -> ShardMap {
    let shard = |at: u32| {
        let primary = NodeId(primaries[at as usize % primaries.len()]);
        ShardConfig {
            shard: ShardId(at),
            epoch: Epoch(version),
            primary: Some(primary),
            in_sync: vec![primary],
            joining: Vec::new(),
        }
    };
    let node = |id: &u64| NodeInfo {
        id: NodeId(*id),
        role: NodeRole::Querier,
        rpc: String::new(),
        http: String::new(),
        zone: String::new(),
        version: String::new(),
        alive: true,
        draining: false,
    };
    ShardMap {
        version,
        cluster_id: "test".to_owned(),
        shards: (0..shards).map(shard).collect(),
        nodes: primaries.iter().map(node).collect(),
        replicas: 1,
        min_insync: 1,
        ..ShardMap::default()
    }
}

/// An ingester connected to two fake nodes with four shards each.
pub(crate) struct Setup {
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) cluster: Cluster,
    pub(crate) nodes: [Arc<FakeNode>; 2],
    pub(crate) metrics: tricord_runtime::Metrics,
    pub(crate) memory: MemoryBudget,
}

pub(crate) fn setup(config: Config) -> Setup {
    let cluster = Cluster::fixed(map(1, 8, &[1, 2]));
    let nodes = [Arc::new(FakeNode::default()), Arc::new(FakeNode::default())];
    for (id, node) in (1..).zip(&nodes) {
        cluster.set_local(NodeId(id), Arc::<FakeNode>::clone(node));
    }
    let (metrics, memory) = (tricord_runtime::Metrics::new(), MemoryBudget::new(1 << 30));
    let deps = Deps {
        cluster: cluster.clone(),
        metrics: metrics.clone(),
        memory: memory.clone(),
        scheduler: tricord_runtime::FairScheduler::new(),
    };
    Setup { ingester: Ingester::new(config, deps), cluster, nodes, metrics, memory }
}

/// Creates a second ingester that writes to the same nodes.
pub(crate) fn another(setup: &Setup, config: Config) -> Arc<Ingester> {
    let metrics = tricord_runtime::Metrics::new();
    Ingester::new(
        config,
        Deps {
            cluster: setup.cluster.clone(),
            metrics,
            memory: setup.memory.clone(),
            scheduler: tricord_runtime::FairScheduler::new(),
        },
    )
}

impl Setup {
    /// Returns the log records from both nodes, sorted by timestamp.
    pub(crate) fn records(&self) -> Vec<Record> {
        let mut all: Vec<Record> = self.nodes.iter().flat_map(|node| node.records.lock().clone()).collect();
        all.sort_by_key(|record| record.time_ns);
        all
    }

    /// Returns the batches from both nodes merged into one.
    pub(crate) fn batch(&self) -> Batch {
        let [mut all, more] = [self.nodes[0].batch(), self.nodes[1].batch()];
        all.series.extend(more.series);
        all.metadata.extend(more.metadata);
        all.spans.extend(more.spans);
        all
    }
}
