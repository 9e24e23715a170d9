//! Sends one request to a data node and assembles its streamed response.

use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use tricord_fragment::{Partial, PartialBody};
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_runtime::MemoryBudget;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use super::{CallReport, ScatterExecutor, ScatterJob};
use crate::resources::{GrowingReservation, QueryResources, estimate_partial_bytes};

/// Partials of at least this size are decoded in the blocking pool.
const MIN_BLOCKING_DECODE_BYTES: usize = 256 << 10;

/// Maximum number of spans for which capacity is allocated before they arrive.
const MAX_PREALLOCATED_SPANS: u64 = 1 << 20;

/// A successful response of a data node.
pub(super) struct NodeResponse {
    pub(super) partial: Partial,
    pub(super) report: CallReport,
    /// The memory reservation of the partial.
    pub(super) resources: QueryResources,
}

/// A failed call to a data node.
pub(super) struct NodeFailure {
    pub(super) node: NodeId,
    pub(super) shards: Vec<ShardId>,
    pub(super) error: WireError,
    /// Whether this proxy ran out of memory for the response, in which case a retry on another node would not
    /// help.
    pub(super) is_out_of_memory: bool,
}

impl ScatterExecutor {
    /// Runs the fragment on `node` for `shards`. With `allow_stale`, the response may omit the newest writes.
    pub(super) async fn call(
        &self,
        job: &ScatterJob,
        cluster_id: String,
        node: NodeId,
        shards: Vec<(ShardId, Epoch)>,
        fragment: Bytes,
        allow_stale: bool,
    ) -> Result<NodeResponse, NodeFailure> {
        let started = Instant::now();
        let ids: Vec<ShardId> = shards.iter().map(|(shard, _)| *shard).collect();
        let request = pb::ExecuteRequest {
            cluster_id,
            tenant: job.tenant.as_str().to_owned(),
            shards: shards
                .iter()
                .map(|(shard, epoch)| pb::ShardEpoch { shard: shard.0, epoch: epoch.0 })
                .collect(),
            fragment,
            timeout_ms: job.deadline.saturating_duration_since(started).as_millis().max(1) as u64,
            traceparent: tricord_telemetry::current_traceparent(),
            uncompressed: self.cluster.is_local(node),
            may_be_behind: allow_stale,
            in_parts: true,
            allows_cold_gaps: true,
        };

        let mut assembler = ResponseAssembler::new(&self.memory);
        let response = async {
            let _permit = self.permits.acquire().await.map_err(WireError::internal)?;
            let call =
                pin!(self.receive_response(node, request, job.fragment.limits.max_bytes, &mut assembler));
            self.cluster.monitor_call(call).await
        };

        match response.await {
            Ok(mut partial) => {
                let resources = assembler.memory.into_resources();
                let bytes = assembler.received_bytes;
                let latency = started.elapsed();

                // Probes would lower the hedge delay of the fragments that read data.
                if !job.fragment.is_change_probe() {
                    self.latencies.record(latency);
                }

                let report = self.record_call(node, ids, &mut partial, latency, bytes);
                Ok(NodeResponse { partial, report, resources })
            }
            Err(error) => {
                Err(NodeFailure { node, shards: ids, error, is_out_of_memory: assembler.is_out_of_memory })
            }
        }
    }

    /// Records the latency and size of a response, and moves the statistics from `partial` into the returned
    /// report.
    pub(super) fn record_call(
        &self,
        node: NodeId,
        shards: Vec<ShardId>,
        partial: &mut Partial,
        latency: Duration,
        bytes: u64,
    ) -> CallReport {
        let latency_micros = latency.as_micros() as u64;
        self.metrics.fragment_seconds.observe(latency_micros as f64 / 1e6);
        self.metrics.partial_bytes.inc_by(bytes);
        CallReport {
            node,
            shards,
            stats: std::mem::take(&mut partial.stats),
            latency_micros,
            bytes,
            cluster: None,
            cluster_shards: 0,
        }
    }

    /// Sends the request and assembles the response. A node in this process passes its buffers without
    /// copying.
    async fn receive_response(
        &self,
        node: NodeId,
        request: pb::ExecuteRequest,
        max_bytes: u64,
        assembler: &mut ResponseAssembler<'_>,
    ) -> Result<Partial, WireError> {
        let client = self.cluster.data_node(node)?;
        let mut chunks = client.execute(request).await?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            if assembler.received_bytes + chunk.partial.len() as u64 > max_bytes {
                let message = format!(
                    "data node {node} returned more than {max_bytes} bytes; aggregate more, use a \
                     shorter range or a longer step, or raise the proxy's max_partial_bytes (per-tenant \
                     limit: max-query-bytes)"
                );
                return Err(WireError::new(WireKind::Limit, message));
            }
            assembler.add(chunk).await?;
        }
        assembler.finish()
    }
}

/// Assembles a response from its chunks. A response may consist of several partials.
struct ResponseAssembler<'a> {
    memory: GrowingReservation<'a>,
    /// The chunks of the current, incomplete partial.
    chunks: Vec<Bytes>,
    /// Total bytes received.
    received_bytes: u64,
    partial: Option<Partial>,
    /// Estimated memory size of the decoded partial, in bytes.
    decoded_bytes: u64,
    /// Whether a memory reservation failed.
    is_out_of_memory: bool,
}

impl<'a> ResponseAssembler<'a> {
    fn new(memory: &'a MemoryBudget) -> Self {
        Self {
            memory: GrowingReservation::new(memory),
            chunks: Vec::new(),
            received_bytes: 0,
            partial: None,
            decoded_bytes: 0,
            is_out_of_memory: false,
        }
    }

    async fn reserve(&mut self, bytes: u64) -> Result<(), WireError> {
        let reserved = self.memory.add(bytes).await;
        self.is_out_of_memory = reserved.is_err();
        reserved
    }

    async fn add(&mut self, chunk: pb::ExecuteChunk) -> Result<(), WireError> {
        self.received_bytes += chunk.partial.len() as u64;
        self.reserve(chunk.partial.len() as u64).await?;
        self.chunks.push(chunk.partial);
        if chunk.ends_partial { self.decode().await } else { Ok(()) }
    }

    /// Decodes the buffered chunks and appends the partial to the previous ones.
    async fn decode(&mut self) -> Result<(), WireError> {
        let bytes = concatenate(std::mem::take(&mut self.chunks));
        let decompressed_len = Partial::decompressed_len(&bytes);
        self.reserve(decompressed_len).await?;
        let next = decode_partial(bytes).await?;
        self.decoded_bytes += estimate_partial_bytes(&next, decompressed_len);
        self.memory.shrink_to(self.decoded_bytes);

        match (&mut self.partial, next) {
            (slot @ None, mut first) => {
                // Preallocate for the known span count, because reallocation briefly needs both the old and
                // the new buffer.
                if let (PartialBody::Spans(spans), false) = (&mut first.body, first.truncated) {
                    let span_count = first.stats.spans.min(MAX_PREALLOCATED_SPANS) as usize;
                    spans.reserve_exact(span_count.saturating_sub(spans.len()));
                }
                *slot = Some(first);
            }
            (
                Some(Partial { body: PartialBody::Spans(spans), .. }),
                Partial { body: PartialBody::Spans(next_spans), .. },
            ) => spans.extend(next_spans),
            _ => {
                return Err(WireError::internal(
                    "data node returned several partials that cannot be combined",
                ));
            }
        }
        Ok(())
    }

    /// Returns the partial after the stream has ended.
    fn finish(&mut self) -> Result<Partial, WireError> {
        let partial = self.partial.take().filter(|_| self.chunks.is_empty());
        partial.ok_or_else(|| WireError::internal("data node returned an incomplete response"))
    }
}

/// Concatenates chunks, and frees each as soon as it has been copied.
fn concatenate(mut chunks: Vec<Bytes>) -> Bytes {
    if chunks.len() <= 1 {
        return chunks.pop().unwrap_or_default();
    }
    let mut buffer = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
    chunks.into_iter().for_each(|chunk| buffer.extend_from_slice(&chunk));
    buffer.into()
}

async fn decode_partial(bytes: Bytes) -> Result<Partial, WireError> {
    let to_wire_error =
        |error: tricord_fragment::Error| WireError::new(WireKind::Internal, error.to_string());
    let is_heavy = bytes.len() >= MIN_BLOCKING_DECODE_BYTES;
    tricord_runtime::blocking_when(is_heavy, move || Partial::decode_shared(bytes))
        .await
        .map_err(to_wire_error)
}
