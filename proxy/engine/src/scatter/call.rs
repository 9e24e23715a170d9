//! Sends one request to a data node and assembles its streamed response.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use tricord_fragment::{Partial, PartialBody};
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_runtime::MemoryBudget;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use super::{CallReport, Job, Scatter};
use crate::resources::{GrowingReservation, QueryResources, partial_bytes};

/// Partials of at least this size are decoded in the blocking pool.
const DECODE_ASIDE_BYTES: usize = 256 << 10;

/// Maximum number of spans for which capacity is allocated before they arrive.
const MAX_PREALLOCATED_SPANS: u64 = 1 << 20;

/// A successful response of a data node.
pub(super) struct NodeResponse {
    pub(super) partial: Partial,
    pub(super) report: CallReport,
    /// The memory reservation of the partial.
    pub(super) held: QueryResources,
}

/// A failed call to a data node.
pub(super) struct NodeFailure {
    pub(super) node: NodeId,
    pub(super) shards: Vec<ShardId>,
    pub(super) error: WireError,
    /// Whether this proxy ran out of memory for the response, in which case a retry on another node would not
    /// help.
    pub(super) is_own: bool,
}

impl Scatter {
    /// Runs the fragment on `node` for `shards`. With `allow_stale`, the response may omit the newest writes.
    pub(super) async fn call(
        &self,
        job: &Job,
        cluster_id: String,
        node: NodeId,
        shards: Vec<(ShardId, Epoch)>,
        fragment: Bytes,
        may_be_behind: bool,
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
            may_be_behind,
            in_parts: true,
        };
        let mut incoming = ResponseAssembler::new(&self.memory);
        let answer = async {
            let _permit = self.permits.acquire().await.map_err(WireError::internal)?;
            self.collect(node, request, job.fragment.limits.max_bytes, &mut incoming).await
        };
        match answer.await {
            Ok(mut partial) => {
                let (held, bytes) = (incoming.memory.held(), incoming.size);
                let took = started.elapsed();
                self.recent.note(took);
                let report = self.report(node, ids, &mut partial, took, bytes);
                Ok(NodeResponse { partial, report, held })
            }
            Err(error) => Err(NodeFailure { node, shards: ids, error, is_own: incoming.is_own }),
        }
    }

    /// Records the latency and size of a response, and moves the statistics from `partial` into the returned
    /// report.
    pub(super) fn report(
        &self,
        node: NodeId,
        shards: Vec<ShardId>,
        partial: &mut Partial,
        took: Duration,
        bytes: u64,
    ) -> CallReport {
        let micros = took.as_micros() as u64;
        self.metrics.fragment_seconds.observe(micros as f64 / 1e6);
        self.metrics.partial_bytes.inc_by(bytes);
        CallReport { node, shards, stats: std::mem::take(&mut partial.stats), micros, bytes }
    }

    /// Sends the request and assembles the response. A node in this process passes its buffers without
    /// copying.
    async fn collect(
        &self,
        node: NodeId,
        request: pb::ExecuteRequest,
        max_bytes: u64,
        answer: &mut ResponseAssembler<'_>,
    ) -> Result<Partial, WireError> {
        let client = self.cluster.data_node(node)?;
        let mut chunks = client.execute(request).await?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            if answer.size + chunk.partial.len() as u64 > max_bytes {
                let text = format!(
                    "data node {node} answers with more than {max_bytes} bytes: aggregate more, ask for a shorter \
                     range or a longer step, or raise the proxy's max_partial_bytes (a tenant's own \
                     limit: max-query-bytes)"
                );
                return Err(WireError::new(WireKind::Limit, text));
            }
            answer.add(chunk).await?;
        }
        answer.end().await
    }
}

/// Assembles a response from its chunks. A response may consist of several partials.
struct ResponseAssembler<'a> {
    memory: GrowingReservation<'a>,
    /// The chunks of the current, incomplete partial.
    pieces: Vec<Bytes>,
    /// Total bytes received.
    size: u64,
    partial: Option<Partial>,
    /// Estimated memory size of the decoded partial, in bytes.
    held: u64,
    /// Whether a memory reservation failed.
    is_own: bool,
}

impl<'a> ResponseAssembler<'a> {
    fn new(memory: &'a MemoryBudget) -> Self {
        Self {
            memory: GrowingReservation::new(memory),
            pieces: Vec::new(),
            size: 0,
            partial: None,
            held: 0,
            is_own: false,
        }
    }

    async fn reserve(&mut self, bytes: u64) -> Result<(), WireError> {
        let reserved = self.memory.add(bytes).await;
        self.is_own = reserved.is_err();
        reserved
    }

    async fn add(&mut self, chunk: pb::ExecuteChunk) -> Result<(), WireError> {
        self.size += chunk.partial.len() as u64;
        self.reserve(chunk.partial.len() as u64).await?;
        self.pieces.push(chunk.partial);
        if chunk.ends_partial { self.decode().await } else { Ok(()) }
    }

    /// Decodes the buffered chunks and appends the partial to the previous ones.
    async fn decode(&mut self) -> Result<(), WireError> {
        let bytes = whole(std::mem::take(&mut self.pieces));
        let inflated = Partial::inflated_len(&bytes);
        self.reserve(inflated).await?;
        let more = decode(bytes).await?;
        self.held += partial_bytes(&more, inflated);
        self.memory.settle(self.held);
        match (&mut self.partial, more) {
            (none @ None, mut first) => {
                // Preallocate for the known span count, because reallocation briefly needs both the old and
                // the new buffer.
                if let (PartialBody::Spans(spans), false) = (&mut first.body, first.truncated) {
                    let all = first.stats.spans.min(MAX_PREALLOCATED_SPANS) as usize;
                    spans.reserve_exact(all.saturating_sub(spans.len()));
                }
                *none = Some(first);
            }
            (
                Some(Partial { body: PartialBody::Spans(spans), .. }),
                Partial { body: PartialBody::Spans(more), .. },
            ) => spans.extend(more),
            _ => return Err(WireError::internal("the parts of an answer are of different kinds")),
        }
        Ok(())
    }

    /// Returns the partial after the stream has ended. Older data nodes do not mark the last chunk of a
    /// partial.
    async fn end(&mut self) -> Result<Partial, WireError> {
        if !self.pieces.is_empty() || self.partial.is_none() {
            self.decode().await?;
        }
        self.partial.take().ok_or_else(|| WireError::internal("a data node answered nothing"))
    }
}

/// Concatenates chunks, and frees each as soon as it has been copied.
fn whole(mut pieces: Vec<Bytes>) -> Bytes {
    if pieces.len() <= 1 {
        return pieces.pop().unwrap_or_default();
    }
    let mut whole = Vec::with_capacity(pieces.iter().map(Bytes::len).sum());
    pieces.into_iter().for_each(|piece| whole.extend_from_slice(&piece));
    whole.into()
}

async fn decode(bytes: Bytes) -> Result<Partial, WireError> {
    let broken = |error: tricord_fragment::Error| WireError::new(WireKind::Internal, error.to_string());
    let is_heavy = bytes.len() >= DECODE_ASIDE_BYTES;
    tricord_runtime::blocking_when(is_heavy, move || Partial::decode_shared(bytes)).await.map_err(broken)
}
