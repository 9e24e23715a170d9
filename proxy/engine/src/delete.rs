//! Sends a delete, or a pin of traces, to the primaries of all shards and waits until each has acknowledged
//! it.
//!
//! `Cluster::call_primaries` retries until the deadline, which is safe because deletes are idempotent.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tricord_metadata_client::{PrimaryMessage, PrimaryRequest, ShardPart};
use tricord_model::codec::Writer;
use tricord_model::{Deletion, ShardId, Tenant};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use crate::engine::Engine;
use crate::error::Error;
use crate::scatter::shard_numbers;

/// Upper limit on the timeout of a delete.
const MAX_DELETE_TIME: Duration = Duration::from_secs(30);

/// Applies `deletion` on all shards.
///
/// # Errors
/// Names the shards that did not acknowledge the delete, and the reasons. The other shards have applied it.
pub async fn delete(engine: &Engine, tenant: &Tenant, deletion: &Deletion) -> Result<(), Error> {
    let cluster = engine.scatter().cluster();
    let deadline = Instant::now() + engine.settings().query_timeout.min(MAX_DELETE_TIME);
    let mut bytes = Vec::new();
    deletion.encode(&mut Writer::new(&mut bytes));
    if bytes.len() > Deletion::MAX_BYTES {
        let text = format!("the selectors take more than {} bytes: send fewer at once", Deletion::MAX_BYTES);
        return Err(Error::BadData(text));
    }
    let map = cluster.map_with_shards(deadline).await?;
    let parts = map.shards.iter().map(|config| (config.shard, Bytes::new())).collect();
    let delete = Delete { tenant, deletion: bytes.into() };
    let answers = cluster.call_primaries(&delete, parts, deadline).await;
    let failed: BTreeMap<ShardId, WireError> =
        answers.into_iter().filter_map(|(shard, answer)| Some((shard, answer.err()?))).collect();
    if failed.is_empty() { Ok(()) } else { Err(refused(&failed)) }
}

/// The delete request to the primaries. Unlike a write, it waits for an overloaded node, because it is small
/// and clients do not retry it automatically.
struct Delete<'a> {
    tenant: &'a Tenant,
    deletion: Bytes,
}

impl PrimaryRequest for Delete<'_> {
    async fn send(&self, message: &PrimaryMessage) -> Result<pb::WriteResponse, WireError> {
        let shard = |part: &ShardPart| pb::ShardEpoch { shard: part.shard.0, epoch: part.epoch.0 };
        let request = pb::DeleteRequest {
            cluster_id: message.map.cluster_id.clone(),
            tenant: self.tenant.as_str().to_owned(),
            shards: message.parts.iter().map(shard).collect(),
            deletion: self.deletion.clone(),
            timeout_ms: message.timeout_ms(),
        };
        let answer = message.answer(message.service.delete(request)).await;
        answer.map_err(|error| WireError { message: format!("data node {}: {error}", message.node), ..error })
    }
}

/// Returns an error that lists the failed shards, grouped by reason.
fn refused(failed: &BTreeMap<ShardId, WireError>) -> Error {
    let mut reasons: BTreeMap<&str, Vec<ShardId>> = BTreeMap::new();
    for (shard, error) in failed {
        // Data nodes prefix errors with the shard. Remove the prefix so that equal reasons form one group.
        let why = error.message.strip_prefix(&format!("shard {shard}: ")).unwrap_or(&error.message);
        reasons.entry(why).or_default().push(*shard);
    }
    let word = |shards: &[ShardId]| if shards.len() == 1 { "shard" } else { "shards" };
    let reasons = reasons
        .iter()
        .map(|(why, shards)| format!("{} {}: {why}", word(shards), shard_numbers(shards)))
        .collect::<Vec<_>>();
    let text = format!(
        "not every shard has taken it; send it again, which changes nothing on the others: {}",
        reasons.join("; ")
    );
    match failed.values().find(|error| !error.retryable()).map(|error| error.kind) {
        Some(WireKind::Limit) => Error::Execution(text),
        Some(WireKind::Invalid) => Error::BadData(text),
        Some(WireKind::Internal | WireKind::Corrupt) => Error::Internal(text),
        _ => Error::Unavailable(text),
    }
}
