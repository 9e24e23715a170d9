//! Applies a tenant's retention to the snapshots that incidents and hooks create.
//!
//! Such a snapshot covers minutes, so it expires as a whole when its start does. Its state shows that immediately, and it
//! is deleted after the grace period. Log retention rules need no grace period here, because the live data has one.

use tricord_api::types::snapshots::{Snapshot, SnapshotState};
use tricord_engine::delete::{delete_unchecked, may_match};
use tricord_engine::{Engine, Error};
use tricord_logql::certain;
use tricord_model::{DeletionSpec, Tenant};

use super::document::{SnapshotStore, archive_tenant, is_automatic_before};

/// Deletes the lines of each log retention rule that has reached the start of an automatic snapshot.
pub(super) async fn delete_expired_logs(
    engine: &Engine,
    tenant: &Tenant,
    snapshot: &Snapshot,
    now_ms: i64,
) -> Result<(), Error> {
    let archive = archive_tenant(snapshot, tenant)?;
    let mut rules = engine.settings().retention.expired_logs(tenant, now_ms);
    rules.retain(|rule| is_automatic_before(snapshot, rule.before_ms));

    for rule in rules {
        let log = certain::parse_rule(&rule.selector)?;
        let deletion = DeletionSpec {
            log_query: Some(log.to_string()),
            selectors: vec![log.matchers],
            start_ms: snapshot.start_s * 1000,
            end_ms: (snapshot.end_s + 1) * 1000,
            ..DeletionSpec::default()
        };
        if may_match(engine, &archive, &deletion).await {
            delete_unchecked(engine, &archive, &deletion).await?;
        }
    }
    Ok(())
}

/// Deletes the automatic snapshots that start before `cutoff_ms`, and the expired lines of the others. Returns the names of
/// the deleted snapshots.
///
/// # Errors
/// Fails if a shard is missing.
#[tricord_runtime::boxed_future]
pub async fn remove_expired(
    engine: &Engine,
    tenant: &Tenant,
    now_ms: i64,
    cutoff_ms: i64,
) -> Result<Vec<String>, Error> {
    let store = SnapshotStore::new(engine, tenant);
    let mut deleted = Vec::new();
    for snapshot in store.list().await? {
        if snapshot.state == SnapshotState::Ready {
            delete_expired_logs(engine, tenant, &snapshot, now_ms).await?;
        } else if snapshot.state != SnapshotState::Copying && is_automatic_before(&snapshot, cutoff_ms) {
            deleted.push(snapshot.name.clone());
            store.discard(snapshot).await?;
        }
    }
    Ok(deleted)
}
