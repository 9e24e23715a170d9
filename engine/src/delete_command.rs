//! Sends a request to delete data or to pin traces to the primaries of shards, and waits until each has
//! acknowledged it.
//!
//! `ClusterHandle::call_primaries` retries until the deadline, which is safe because deletes are idempotent.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tricord_metadata_client::DeleteCommand;
use tricord_model::codec::Writer;
use tricord_model::{DeletionSpec, ShardId, Tenant};
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use crate::engine::Engine;
use crate::error::Error;
use crate::scatter::format_shards;

/// Upper limit on the timeout of a delete.
const MAX_DELETE_TIMEOUT: Duration = Duration::from_secs(30);

/// Applies `deletion` on the shards that `is_selected` accepts, given a shard and the number of shards.
pub(crate) async fn delete_in_shards(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
    is_selected: impl Fn(ShardId, u32) -> bool + Send,
) -> Result<(), Error> {
    let cluster = engine.scatter().cluster();
    let deadline = Instant::now() + engine.settings().query_timeout.min(MAX_DELETE_TIMEOUT);

    let mut bytes = Vec::new();
    deletion.encode(&mut Writer::new(&mut bytes));
    if bytes.len() > DeletionSpec::MAX_BYTES {
        return Err(Error::BadData(format!(
            "the selectors exceed the limit of {} bytes; send fewer selectors per request",
            DeletionSpec::MAX_BYTES
        )));
    }

    let map = cluster.map_with_shards(deadline).await?;
    let mut parts: Vec<_> = map.shards.iter().map(|config| (config.shard, Bytes::new())).collect();
    parts.retain(|(shard, _)| is_selected(*shard, map.shard_count()));

    let delete = DeleteCommand { tenant, deletion: bytes.into() };
    let responses = cluster.call_primaries(&delete, parts, deadline).await;
    let failed: BTreeMap<ShardId, WireError> =
        responses.into_iter().filter_map(|(shard, response)| Some((shard, response.err()?))).collect();
    if failed.is_empty() { Ok(()) } else { Err(combine_shard_errors(&failed)) }
}

/// Returns an error that lists the failed shards, grouped by reason.
pub(crate) fn combine_shard_errors(failed: &BTreeMap<ShardId, WireError>) -> Error {
    let mut reasons: BTreeMap<&str, Vec<ShardId>> = BTreeMap::new();
    for (shard, error) in failed {
        // Data nodes prefix errors with the shard. Remove the prefix so that equal reasons form one group.
        let reason = error.message.strip_prefix(&format!("shard {shard}: ")).unwrap_or(&error.message);
        reasons.entry(reason).or_default().push(*shard);
    }

    let noun = |shards: &[ShardId]| if shards.len() == 1 { "shard" } else { "shards" };
    let reasons = reasons
        .iter()
        .map(|(reason, shards)| format!("{} {}: {reason}", noun(shards), format_shards(shards)))
        .collect::<Vec<_>>();
    let message = format!(
        "the request failed on some shards; retry it, which has no effect on the other shards: {}",
        reasons.join("; ")
    );

    match failed.values().find(|error| !error.retryable()).map(|error| error.kind) {
        Some(WireKind::Limit) => Error::Execution(message),
        Some(WireKind::Invalid | WireKind::TenantDeleted) => Error::BadData(message),
        Some(WireKind::Internal | WireKind::Corrupt) => Error::Internal(message),
        _ => Error::Unavailable(message),
    }
}
