//! Sends writes and deletes to the primaries of shards.
//!
//! The parts of a request are batched by node, and all nodes are called concurrently. If a shard fails
//! because the shard map changed, its node is unreachable or its primary is not serving yet, it is retried
//! with the newest map until the deadline. A pending call is abandoned and retried when one of its shards gets
//! another primary. Requests must therefore be idempotent.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_runtime::Backoff;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind};

use crate::ClusterHandle;

/// Initial retry backoff. It doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Time in which a healthy node responds after it has handed over a shard.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(250);
/// Approximate size limit of one message to a node. A larger part is sent in a message of its own.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// A type of request to primaries. It defines the RPC to send and how to handle failures.
pub trait PrimaryRequest: Sync {
    /// Sends `message` to its node. Wrap the call in [`PrimaryMessage::with_deadline`] to enforce the
    /// deadline.
    fn send(&self, message: &PrimaryMessage)
    -> impl Future<Output = Result<pb::WriteResponse, Error>> + Send;

    /// Decides how to handle the failure of a shard.
    fn on_failure(&self, error: &Error) -> FailureAction {
        if is_transient(error) { FailureAction::Retry } else { FailureAction::FailShard }
    }

    /// Called before a shard is retried after the given error.
    fn on_retry(&self, _error: &Error) {}
}

/// The action to take when a shard's part of a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureAction {
    /// Retry the shard.
    Retry,
    /// Fail this shard, but keep retrying the other shards.
    FailShard,
    /// Fail this shard and stop retrying all other shards.
    FailRequest,
}

/// Returns whether a retry of the same request may succeed.
#[must_use]
pub fn is_transient(error: &Error) -> bool {
    // `NotFound` means that the node is no longer in the shard map, and the next map names its replacement.
    error.retryable() || error.kind == ErrorKind::NotFound
}

/// A batch of shard parts for one node.
pub struct PrimaryMessage {
    /// The destination node.
    pub node: NodeId,
    /// The client for that node.
    pub service: Arc<dyn DataNode>,
    /// The shard map in which the node is the primary of these shards.
    pub map: Arc<ShardMap>,
    /// One part per shard.
    pub parts: Vec<ShardPart>,
    /// The deadline of the entire request.
    pub deadline: Instant,
}

/// The part of a request that goes to one shard.
#[derive(Clone, Debug)]
pub struct ShardPart {
    /// The destination shard.
    pub shard: ShardId,
    /// The shard's epoch in the shard map.
    pub epoch: Epoch,
    /// The shard-specific payload, which may be empty.
    pub body: Bytes,
}

impl PrimaryMessage {
    /// Returns the remaining time, to be sent with the request. It is at least 1, because 0 selects the
    /// node's default timeout.
    #[must_use]
    pub fn timeout_ms(&self) -> u64 {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        (remaining.as_millis() as u64).max(1)
    }

    /// Awaits `call` until the deadline.
    ///
    /// # Errors
    /// The error of `call`, or `Timeout`.
    pub async fn with_deadline<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let result = timeout_at(self.deadline, call).await;
        result.unwrap_or_else(|_| Err(Error::new(ErrorKind::Timeout, "request timed out")))
    }
}

/// A shard that was not acknowledged, with its payload and error.
type FailedShard = (ShardId, Bytes, Error);

impl ClusterHandle {
    /// Sends each part to the primary of its shard, and returns the counts or the error for each shard.
    /// `parts` must contain at most one part per shard. A shard that is still failing at the deadline reports
    /// its last error.
    pub async fn call_primaries(
        &self,
        request: &impl PrimaryRequest,
        parts: Vec<(ShardId, Bytes)>,
        deadline: Instant,
    ) -> BTreeMap<ShardId, Result<pb::WriteCounts, Error>> {
        let mut outcomes = BTreeMap::new();
        let mut pending = parts;
        let mut backoff = None;
        let started = Instant::now();
        loop {
            let mut map_updates = self.subscribe();
            let map = map_updates.borrow_and_update().clone();
            // The timeout grows, so that a series of handovers cannot restart a slow write forever.
            let handover_timeout = HANDOVER_TIMEOUT.max(started.elapsed());
            let failed =
                self.try_primaries(request, &map, pending, deadline, handover_timeout, &mut outcomes).await;
            if failed.is_empty() {
                return outcomes;
            }

            let mut retries = Vec::new();
            let mut should_stop = false;
            for (shard, body, error) in failed {
                match request.on_failure(&error) {
                    FailureAction::Retry => retries.push((shard, body, error)),
                    action => {
                        should_stop |= action == FailureAction::FailRequest;
                        outcomes.insert(shard, Err(error));
                    }
                }
            }

            should_stop |= self.is_cut_off_from(retries.iter().map(|(shard, ..)| *shard));

            let delay =
                backoff.get_or_insert_with(|| Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF)).next_delay();
            if retries.is_empty() || should_stop || Instant::now() + delay >= deadline {
                outcomes.extend(retries.into_iter().map(|(shard, _, error)| (shard, Err(error))));
                return outcomes;
            }
            retries.iter().for_each(|(_, _, error)| request.on_retry(error));
            // A new shard map ends the backoff early. The minimum delay prevents a busy loop.
            sleep(delay / 4).await;
            let _ = timeout(delay - delay / 4, map_updates.changed()).await;
            pending = retries.into_iter().map(|(shard, body, _)| (shard, body)).collect();

            // A primary may reject the first attempt in a new epoch, but is ready soon after it.
            let latest = self.map();
            if pending.iter().any(|(shard, _)| latest.shard(*shard) != map.shard(*shard)) {
                backoff = None;
            }
        }
    }

    /// Returns whether this process cannot reach the primary of one of `shards`, and its own data node was demoted
    /// instead of that primary. No failover will follow, so the client must retry through another process.
    fn is_cut_off_from(&self, mut shards: impl Iterator<Item = ShardId>) -> bool {
        let map = self.map();
        if !map.demoted_nodes().into_iter().any(|node| self.is_local(node)) {
            return false;
        }

        let unreachable = self.unreachable_nodes();
        shards.any(|shard| primary_of(&map, shard).is_some_and(|node| unreachable.contains(&node)))
    }

    /// Completes when the node is no longer the primary of any part of `message`, or `handover_timeout` after it has
    /// lost the first. A faulty node may never respond, and one pending shard delays the whole response.
    async fn wait_for_replacement(&self, message: &PrimaryMessage, handover_timeout: Duration) -> Error {
        let node = message.node;
        let has_moved = |map: &ShardMap, part: &ShardPart| primary_of(map, part.shard) != Some(node);

        let mut maps = self.subscribe();
        drop(maps.wait_for(|map| message.parts.iter().any(|part| has_moved(map, part))).await);
        let all_moved = maps.wait_for(|map| message.parts.iter().all(|part| has_moved(map, part)));
        drop(timeout(handover_timeout, all_moved).await);

        Error::new(
            ErrorKind::NotServing,
            format!("data node {node} stopped being the primary during the request"),
        )
    }

    /// Makes one attempt. Adds the acknowledged shards to `outcomes` and returns the failed shards.
    async fn try_primaries(
        &self,
        request: &impl PrimaryRequest,
        map: &Arc<ShardMap>,
        parts: Vec<(ShardId, Bytes)>,
        deadline: Instant,
        handover_timeout: Duration,
        outcomes: &mut BTreeMap<ShardId, Result<pb::WriteCounts, Error>>,
    ) -> Vec<FailedShard> {
        let (messages, mut failed) = group_by_primary(map, parts);
        let calls = messages.into_iter().map(|(node, parts)| {
            let map = Arc::clone(map);
            async move {
                let service = match self.data_node(node) {
                    Ok(service) => service,
                    Err(error) => return (parts, Err(error)),
                };
                let message = PrimaryMessage { node, service, map, parts, deadline };
                let response = {
                    let call = pin!(request.send(&message));
                    tokio::select! {
                        biased;
                        response = self.monitor_call(call) => response,
                        error = self.wait_for_replacement(&message, handover_timeout) => Err(error),
                    }
                };
                (message.parts, response)
            }
        });
        for (parts, response) in join_all(calls).await {
            let mut results = response.map(|response| VecDeque::from(response.shards));
            for ShardPart { shard, body, .. } in parts {
                let result = match &mut results {
                    Ok(results) => take_result(results, shard),
                    Err(error) => Err(error.clone()),
                };
                match result {
                    Ok(pb::ShardWriteResult { failure: None, counts, .. }) => {
                        outcomes.insert(shard, Ok(counts.unwrap_or_default()));
                    }
                    Ok(pb::ShardWriteResult { failure: Some(failure), .. }) => {
                        failed.push((shard, body, failure.into()));
                    }
                    Err(error) => failed.push((shard, body, error)),
                }
            }
        }
        failed
    }
}

fn primary_of(map: &ShardMap, shard: ShardId) -> Option<NodeId> {
    map.shard(shard)?.primary
}

/// Removes and returns a shard's result. Nodes respond in the order of the request, so it is normally the first.
fn take_result(
    results: &mut VecDeque<pb::ShardWriteResult>,
    shard: ShardId,
) -> Result<pb::ShardWriteResult, Error> {
    let index = results.iter().position(|result| result.shard == shard.0);
    let result = index.and_then(|index| results.remove(index));
    result.ok_or_else(|| Error::internal("the data node's response has no result for the shard"))
}

/// Batches parts by primary into messages of limited size. Also returns the parts whose shard has no primary.
fn group_by_primary(
    map: &ShardMap,
    parts: Vec<(ShardId, Bytes)>,
) -> (Vec<(NodeId, Vec<ShardPart>)>, Vec<FailedShard>) {
    let mut messages: BTreeMap<NodeId, Vec<(usize, Vec<ShardPart>)>> = BTreeMap::new();
    let mut unplaced = Vec::new();
    for (shard, body) in parts {
        let primary = map.shard(shard).and_then(|config| Some((config.primary?, config.epoch)));
        let Some((node, epoch)) = primary else {
            unplaced.push((shard, body, Error::new(ErrorKind::Unavailable, "the shard has no primary")));
            continue;
        };
        let size = body.len();
        let part = ShardPart { shard, epoch, body };
        let messages = messages.entry(node).or_default();
        match messages.last_mut().filter(|(message_bytes, _)| message_bytes + size <= MAX_MESSAGE_BYTES) {
            Some((message_bytes, parts)) => {
                *message_bytes += size;
                parts.push(part);
            }
            None => messages.push((size, vec![part])),
        }
    }
    let messages = messages
        .into_iter()
        .flat_map(|(node, messages)| messages.into_iter().map(move |(_, parts)| (node, parts)));
    (messages.collect(), unplaced)
}
