//! Probes the local cluster for new log lines.

use tricord_fragment::changes::{ChangeProbe, ChangeSummary, ShardPositions};
use tricord_fragment::{FragmentBody, PartialBody};
use tricord_model::Signal;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// Returns how far back the logs have changed after the positions `since`. The summary omits the shards that do not respond.
/// The probe reads only memory, and needs no permit.
///
/// # Errors
/// Without positions, the probe waits for shards and fails temporarily as a query does, because no later probe can find the
/// lines that arrive before a shard has a position. With positions, it never fails.
#[tricord_runtime::boxed_future]
pub async fn probe_log_changes(
    engine: &Engine,
    context: QueryContext,
    since: ShardPositions,
) -> Result<ChangeSummary, Error> {
    let is_first = since.is_empty();
    let context = if is_first { context } else { context.without_shard_wait() };
    let probe = FragmentBody::Changes(ChangeProbe { signal: Signal::Logs, since });
    let result = fetch(engine, &context, ShardSelection::All, ReplicaSelection::Few, probe).await;
    let result = match result {
        Err(error) if is_first && error.retryable() => return Err(error),
        result => result.unwrap_or_default(),
    };
    let missing = if is_first { context.check_missing(result.missing)? } else { result.missing };

    let mut merged = ChangeSummary::default();
    for partial in result.partials {
        if let PartialBody::Changes(summary) = partial.body {
            merged.merge(summary);
        }
    }
    for missing in &missing {
        merged.positions.remove(&missing.shard);
    }
    Ok(merged)
}
