//! Requests to the primaries of shards: writes and deletes.
//!
//! Each node gets one message with the parts of all its shards, and all nodes are asked at once. What fails because the
//! map moved on, a node is away or a primary does not serve yet is sent again under the newest map until the deadline. So
//! only requests that change nothing when they are repeated may be sent this way.

use std::collections::BTreeMap;
use std::future::Future;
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

use crate::Cluster;

/// The first wait before trying again; it doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// About how many bytes one message to a node carries.
const MESSAGE_BYTES: usize = 16 << 20;

/// A kind of request to primaries: how a node is asked, and what follows from a failure.
pub trait PrimaryRequest: Sync {
    /// Asks one node, by [`PrimaryMessage::answer`] so that the deadline holds.
    fn send(&self, message: &PrimaryMessage)
    -> impl Future<Output = Result<pb::WriteResponse, Error>> + Send;

    /// Decides what follows from the failure of a shard.
    fn on_failure(&self, error: &Error) -> OnFailure {
        if may_pass(error) { OnFailure::Retry } else { OnFailure::GiveUp }
    }

    /// Learns that a shard is about to be tried again after this failure.
    fn retrying(&self, _error: &Error) {}
}

/// What follows from the failure of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// The shard is tried again.
    Retry,
    /// The shard has failed; others are still tried again.
    GiveUp,
    /// The shard has failed, and with it the request: no other shard is tried again either.
    Stop,
}

/// Whether the same request may succeed a moment later.
#[must_use]
pub fn may_pass(error: &Error) -> bool {
    // A node that the map no longer has (`NotFound`) has been replaced by the next map.
    error.retryable() || error.kind == ErrorKind::NotFound
}

/// What one node is sent.
pub struct PrimaryMessage {
    /// The node.
    pub node: NodeId,
    /// Its service.
    pub service: Arc<dyn DataNode>,
    /// The map by which it is the primary of the shards.
    pub map: Arc<ShardMap>,
    /// The parts of its shards.
    pub parts: Vec<ShardPart>,
    /// When the whole request is given up.
    pub deadline: Instant,
}

/// A shard's part of a request.
#[derive(Clone, Debug)]
pub struct ShardPart {
    /// The shard.
    pub shard: ShardId,
    /// Its epoch in the map.
    pub epoch: Epoch,
    /// What is for this shard alone; may be empty.
    pub body: Bytes,
}

impl PrimaryMessage {
    /// The time that is left, for the request to carry; at least 1, as 0 stands for the node's own limit.
    #[must_use]
    pub fn timeout_ms(&self) -> u64 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        (left.as_millis() as u64).max(1)
    }

    /// Waits for the node's answer until the deadline.
    ///
    /// # Errors
    /// The call's, or `Timeout`.
    pub async fn answer<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let answer = timeout_at(self.deadline, call).await;
        answer.unwrap_or_else(|_| Err(Error::new(ErrorKind::Timeout, "no answer in time")))
    }
}

/// A shard that was not acknowledged, with what it is sent.
type Failed = (ShardId, Bytes, Error);

impl Cluster {
    /// Sends each shard's primary its part of a request, and answers what each shard acknowledged or why it did not. Every
    /// shard may have one part. A shard that is still failing when the time is over has its last failure.
    pub async fn call_primaries(
        &self,
        request: &impl PrimaryRequest,
        parts: Vec<(ShardId, Bytes)>,
        deadline: Instant,
    ) -> BTreeMap<ShardId, Result<pb::WriteCounts, Error>> {
        let mut answers = BTreeMap::new();
        let (mut pending, mut backoff) = (parts, Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF));
        loop {
            let mut changed = self.changed();
            let map = changed.borrow_and_update().clone();
            let failed = self.try_primaries(request, map, pending, deadline, &mut answers).await;
            let (mut again, mut is_over) = (Vec::new(), false);
            for (shard, body, error) in failed {
                match request.on_failure(&error) {
                    OnFailure::Retry => again.push((shard, body, error)),
                    verdict => {
                        is_over |= verdict == OnFailure::Stop;
                        answers.insert(shard, Err(error));
                    }
                }
            }
            let wait = backoff.next_delay();
            if again.is_empty() || is_over || Instant::now() + wait >= deadline {
                answers.extend(again.into_iter().map(|(shard, _, error)| (shard, Err(error))));
                return answers;
            }
            again.iter().for_each(|(_, _, error)| request.retrying(error));
            // A newer map is a reason to try at once, but not in a tight loop.
            sleep(wait / 4).await;
            let _ = timeout(wait - wait / 4, changed.changed()).await;
            pending = again.into_iter().map(|(shard, body, _)| (shard, body)).collect();
        }
    }

    /// Asks every primary once; notes what is acknowledged and returns the rest.
    async fn try_primaries(
        &self,
        request: &impl PrimaryRequest,
        map: Arc<ShardMap>,
        parts: Vec<(ShardId, Bytes)>,
        deadline: Instant,
        answers: &mut BTreeMap<ShardId, Result<pb::WriteCounts, Error>>,
    ) -> Vec<Failed> {
        let (messages, mut failed) = by_node(&map, parts);
        let calls = messages.into_iter().map(|(node, parts)| {
            let map = map.clone();
            async move {
                let service = match self.data_node(node) {
                    Ok(service) => service,
                    Err(error) => return (parts, Err(error)),
                };
                let message = PrimaryMessage { node, service, map, parts, deadline };
                let answer = request.send(&message).await;
                (message.parts, answer)
            }
        });
        for (parts, answer) in join_all(calls).await {
            let mut results = answer.map(|answer| {
                answer.shards.into_iter().map(|result| (result.shard, result)).collect::<BTreeMap<_, _>>()
            });
            for ShardPart { shard, body, .. } in parts {
                let result = match &mut results {
                    Ok(results) => results.remove(&shard.0).ok_or_else(no_answer),
                    Err(error) => Err(error.clone()),
                };
                match result {
                    Ok(pb::ShardWriteResult { failure: None, counts, .. }) => {
                        answers.insert(shard, Ok(counts.unwrap_or_default()));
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

fn no_answer() -> Error {
    Error::internal("the data node did not answer for it")
}

/// Parts by the node that is their shard's primary, in messages of a bounded size, and those whose shard has none.
fn by_node(map: &ShardMap, parts: Vec<(ShardId, Bytes)>) -> (Vec<(NodeId, Vec<ShardPart>)>, Vec<Failed>) {
    let mut messages: BTreeMap<NodeId, Vec<(usize, Vec<ShardPart>)>> = BTreeMap::new();
    let mut unplaced = Vec::new();
    for (shard, body) in parts {
        let placed = map.shard(shard).and_then(|config| Some((config.primary?, config.epoch)));
        let Some((node, epoch)) = placed else {
            unplaced.push((shard, body, Error::new(ErrorKind::Unavailable, "it has no primary")));
            continue;
        };
        let size = body.len();
        let part = ShardPart { shard, epoch, body };
        let messages = messages.entry(node).or_default();
        match messages.last_mut().filter(|(filled, _)| filled + size <= MESSAGE_BYTES) {
            Some((filled, parts)) => {
                *filled += size;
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
