//! Test fixtures: an in-memory fake data node, and an ingester connected to a cluster of such nodes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{
    Batch, BatchView, Epoch, Labels, LabelsView, LogsChunk, NodeId, SampleValue, SeriesBatch, ShardId,
};
use tricord_profile::ProfileChunk;
use tricord_routing::{FORMAT_LEVEL, NodeInfo, ShardConfig, ShardMap};
use tricord_runtime::{MemoryBudget, TokenBuckets, TokenRate};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error as WireError, ErrorKind};

use crate::{Config, Ingester, IngesterDeps};

/// A fault that a fake node applies to one write request.
pub(crate) enum InjectedFault {
    /// Fails the whole call.
    Fail(WireError),
    /// Fails one shard and accepts the others.
    FailShard(u32, WireError),
    /// Installs a new shard map and then fails the call.
    MoveShards(ClusterHandle, ShardMap),
    /// Stores the data, but reports this number of samples as rejected.
    RejectSamples(u64),
    /// Reports samples older than this timestamp as rejected, as a real data node does.
    RejectBefore(i64),
    /// Stores the data, but reports this number of log records as rejected.
    RejectLogs(u64),
    /// Never responds.
    Hang,
}

/// A log record that a fake node received.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedRecord {
    pub(crate) stream: Labels,
    pub(crate) time_ns: i64,
    pub(crate) line: String,
    pub(crate) metadata: Labels,
}

impl ReceivedRecord {
    pub(crate) fn level(&self) -> &str {
        self.metadata.get("detected_level").unwrap_or_default()
    }
}

/// An in-memory data node.
#[derive(Default)]
pub(crate) struct FakeNode {
    pub(crate) writes: Mutex<Vec<(ShardId, u64, String, Batch)>>,
    pub(crate) calls: Mutex<usize>,
    pub(crate) faults: Mutex<VecDeque<InjectedFault>>,
    /// Encoded size of each received batch.
    pub(crate) batch_sizes: Mutex<Vec<usize>>,
    /// The shared rate limit buckets. They never refill, because the clock is fixed.
    pub(crate) rates: TokenBuckets,
    /// Whether calls to the shared rate limit buckets fail.
    pub(crate) fails_rate_calls: AtomicBool,
    /// The labels received so far, by fingerprint.
    pub(crate) known_labels: Mutex<BTreeMap<u128, Labels>>,
    /// Log records in arrival order.
    pub(crate) records: Mutex<Vec<ReceivedRecord>>,
    /// Profile chunks in arrival order, each with the series limit that was sent with it.
    pub(crate) profiles: Mutex<Vec<(ProfileChunk, Option<u64>)>>,
}

impl FakeNode {
    pub(crate) fn inject(&self, fault: InjectedFault) {
        self.faults.lock().push_back(fault);
    }

    /// Returns all received batches merged into one.
    pub(crate) fn batch(&self) -> Batch {
        let mut merged = Batch::default();
        for (_, _, _, batch) in self.writes.lock().iter() {
            merged.series.extend(batch.series.clone());
            merged.metadata.extend(batch.metadata.clone());
            merged.spans.extend(batch.spans.clone());
        }
        merged
    }

    /// Decodes a shard's batch. Returns `None` if it omits the labels of an unknown series.
    fn decode_batch(&self, bytes: &[u8]) -> Option<Batch> {
        self.batch_sizes.lock().push(bytes.len());
        let view = BatchView::read(bytes).unwrap();
        let spans = view.decode_spans().unwrap();
        let BatchView { series, metadata, logs, .. } = view;
        logs.into_iter().for_each(|chunk| self.read_chunk(chunk));
        let mut known_labels = self.known_labels.lock();
        let mut batch = Batch { metadata, spans, ..Batch::default() };
        for view in &series {
            let labels = match view.labels {
                LabelsView::Omitted => known_labels.get(&view.fingerprint)?.clone(),
                _ => view.decode_labels().unwrap(),
            };
            known_labels.insert(view.fingerprint, labels.clone());
            batch.series.push(SeriesBatch {
                labels,
                samples: view.samples().iter().collect(),
                exemplars: view.exemplars().to_vec(),
                delta: view.is_delta(),
            });
        }
        Some(batch)
    }

    fn read_chunk(&self, chunk: &[u8]) {
        let chunk = LogsChunk::read(chunk.to_vec().into()).unwrap();
        let mut records = self.records.lock();
        chunk.decompress().unwrap().for_each(|stream, row| {
            records.push(ReceivedRecord {
                stream: chunk.streams()[stream as usize].labels.clone(),
                time_ns: row.time_ns,
                line: row.line.to_owned(),
                metadata: Labels::from_pairs(row.metadata.iter().copied()),
            });
        });
    }

    fn store_batch(&self, tenant: &str, write: &pb::ShardWrite, batch: Batch) -> pb::WriteCounts {
        let is_float = |s: &&tricord_model::Sample| matches!(s.value, SampleValue::Float(_));
        let samples = || batch.series.iter().flat_map(|series| &series.samples);
        let mut profiles = 0;
        for chunk in BatchView::read(&write.batch).unwrap().profiles {
            let chunk = ProfileChunk::decode(chunk).unwrap();
            profiles += chunk.profiles.len() as u64;
            self.profiles.lock().push((chunk, write.series.map(|quota| quota.allowed)));
        }
        let counts = pb::WriteCounts {
            profiles,
            samples: samples().filter(is_float).count() as u64,
            histograms: samples().filter(|s| !is_float(s)).count() as u64,
            exemplars: batch.series.iter().map(|series| series.exemplars.len() as u64).sum(),
            spans: batch.spans.len() as u64,
            ..pb::WriteCounts::default()
        };
        self.writes.lock().push((ShardId(write.shard), write.epoch, tenant.to_owned(), batch));
        counts
    }
}

#[async_trait::async_trait]
impl DataNode for FakeNode {
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, WireError> {
        *self.calls.lock() += 1;
        let fault = self.faults.lock().pop_front();
        let (mut shard_failure, mut rejected, mut reject_before_ms, mut rejected_logs) =
            (None, 0, i64::MIN, 0);
        match fault {
            Some(InjectedFault::Fail(error)) => return Err(error),
            Some(InjectedFault::MoveShards(cluster, map)) => {
                cluster.set_map(map);
                return Err(WireError::new(ErrorKind::NotServing, "not the primary any more"));
            }
            Some(InjectedFault::Hang) => return std::future::pending().await,
            Some(InjectedFault::FailShard(shard, error)) => shard_failure = Some((shard, error)),
            Some(InjectedFault::RejectSamples(samples)) => rejected = samples,
            Some(InjectedFault::RejectBefore(time_ms)) => reject_before_ms = time_ms,
            Some(InjectedFault::RejectLogs(records)) => rejected_logs = records,
            None => {}
        }
        let write_shard = |write: &pb::ShardWrite| {
            if let Some((_, error)) = shard_failure.as_ref().filter(|(shard, _)| *shard == write.shard) {
                return pb::ShardWriteResult {
                    shard: write.shard,
                    failure: Some(error.to_failure()),
                    counts: None,
                };
            }
            let Some(batch) = self.decode_batch(&write.batch) else {
                let error = WireError::new(ErrorKind::UnknownSeries, "send the labels");
                return pb::ShardWriteResult {
                    shard: write.shard,
                    failure: Some(error.to_failure()),
                    counts: None,
                };
            };
            let samples = (0u32..).zip(&batch.series).flat_map(|(index, series)| {
                series.samples.iter().filter(|sample| sample.t_ms < reject_before_ms).map(move |_| index)
            });
            let rejected_series: Vec<u32> = samples.collect();
            let rejected = rejected + rejected_series.len() as u64;
            let mut counts = self.store_batch(&request.tenant, write, batch);
            counts.samples -= rejected;
            (counts.rejected_samples, counts.refused_series) = (rejected, rejected_series);
            counts.rejected_logs = rejected_logs;
            if rejected + rejected_logs > 0 {
                counts.reasons.push("too far in the future".to_owned());
            }
            pb::ShardWriteResult { shard: write.shard, failure: None, counts: Some(counts) }
        };
        Ok(pb::WriteResponse { shards: request.shards.iter().map(write_shard).collect() })
    }

    async fn take_rate(&self, request: pb::TakeRateRequest) -> Result<pb::TakeRateResponse, WireError> {
        if self.fails_rate_calls.load(Ordering::Relaxed) {
            return Err(WireError::internal("the rate limiter has failed"));
        }
        let token_rate = TokenRate { rate: request.rate, burst: request.burst };
        let result = self.rates.take(&request.tenant, request.items, token_rate, Duration::ZERO);
        Ok(pb::TakeRateResponse { wait_us: result.err().map_or(0, |wait| wait.as_micros() as u64) })
    }
}

/// Returns a shard map that assigns `shards` shards to `primaries` round-robin.
pub(crate) fn shard_map(version: u64, shards: u32, primaries: &[u64]) -> ShardMap {
    let shard = |index: u32| {
        let primary = NodeId(primaries[index as usize % primaries.len()]);
        ShardConfig {
            shard: ShardId(index),
            epoch: Epoch(version),
            primary: Some(primary),
            in_sync: vec![primary],
            joining: Vec::new(),
        }
    };
    let node = |id: &u64| NodeInfo::querier(NodeId(*id), "");
    ShardMap {
        version,
        cluster_id: "test".to_owned(),
        shards: (0..shards).map(shard).collect(),
        nodes: primaries.iter().map(node).collect(),
        replicas: 1,
        min_insync: 1,
        format_level: FORMAT_LEVEL,
        ..ShardMap::default()
    }
}

/// An ingester connected to two fake nodes with four shards each.
pub(crate) struct IngesterFixture {
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) cluster: ClusterHandle,
    pub(crate) nodes: [Arc<FakeNode>; 2],
    pub(crate) metrics: tricord_runtime::Metrics,
    pub(crate) memory: MemoryBudget,
}

pub(crate) fn setup(config: Config) -> IngesterFixture {
    let cluster = ClusterHandle::fixed(shard_map(1, 8, &[1, 2]));
    let nodes = [Arc::new(FakeNode::default()), Arc::new(FakeNode::default())];
    for (id, node) in (1..).zip(&nodes) {
        cluster.set_local(NodeId(id), Arc::<FakeNode>::clone(node));
    }
    let (metrics, memory) = (tricord_runtime::Metrics::new(), MemoryBudget::new(1 << 30));
    let deps = IngesterDeps {
        cluster: cluster.clone(),
        metrics: metrics.clone(),
        memory: memory.clone(),
        scheduler: tricord_runtime::FairScheduler::new(),
    };
    IngesterFixture { ingester: Ingester::new(config, deps), cluster, nodes, metrics, memory }
}

/// Creates a second ingester that writes to the same nodes.
pub(crate) fn another_ingester(setup: &IngesterFixture, config: Config) -> Arc<Ingester> {
    let metrics = tricord_runtime::Metrics::new();
    Ingester::new(
        config,
        IngesterDeps {
            cluster: setup.cluster.clone(),
            metrics,
            memory: setup.memory.clone(),
            scheduler: tricord_runtime::FairScheduler::new(),
        },
    )
}

impl IngesterFixture {
    /// Returns the log records from both nodes, sorted by timestamp.
    pub(crate) fn records(&self) -> Vec<ReceivedRecord> {
        let mut merged: Vec<ReceivedRecord> =
            self.nodes.iter().flat_map(|node| node.records.lock().clone()).collect();
        merged.sort_by_key(|record| record.time_ns);
        merged
    }

    /// Returns the batches from both nodes merged into one.
    pub(crate) fn batch(&self) -> Batch {
        let [mut merged, second] = [self.nodes[0].batch(), self.nodes[1].batch()];
        merged.series.extend(second.series);
        merged.metadata.extend(second.metadata);
        merged.spans.extend(second.spans);
        merged
    }
}
