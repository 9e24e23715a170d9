//! Reads a cluster's deletes and erasures for a backup, and repeats them after a restore. The commands run their own
//! query engine for this, so that they need no proxy, and a repeated deletion has the same effects as the original.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use tricord_cli::stderr;
use tricord_engine::erasure::MAX_FOUND_TRACES;
use tricord_engine::{Engine, Error, deletion_log};
use tricord_incidents::deletion;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{DeletionSpec, DeletionTarget, HumanDuration, RecordedDeletion, Tenant, TraceId};
use tricord_runtime::{MemoryBudget, Metrics};
use tricord_wire::proto::datanode::FlushRequest;

const ENGINE_MEMORY_BYTES: u64 = 1 << 30;
/// Data nodes reject timestamps that are further in the future than this.
const MAX_FUTURE_MS: i64 = 600_000;

fn start_engine(cluster: &ClusterHandle) -> Result<Engine> {
    let config = tricord_proxy::Config { retention: HumanDuration::ZERO, ..tricord_proxy::Config::default() };
    let memory = MemoryBudget::new(ENGINE_MEMORY_BYTES);
    Ok(Engine::new(config.engine_settings()?, cluster.clone(), &Metrics::new(), memory))
}

/// Returns the deletions that the cluster has recorded. After a failure it returns `None`, so that the backup can still
/// save the data before it fails.
pub(super) async fn read(cluster: &ClusterHandle) -> Result<Option<Vec<RecordedDeletion>>> {
    let deletions = deletion_log::read(&start_engine(cluster)?).await.inspect_err(|error| {
        stderr::print(&format!("tricord: cannot read the deletion log: {error}\n"));
    });
    Ok(deletions.ok())
}

/// Repeats all `deletions`, even if some fail.
pub(super) async fn repeat(cluster: &ClusterHandle, deletions: Vec<RecordedDeletion>) -> Result<()> {
    let mut targets = Vec::new();
    let mut erased: BTreeMap<Tenant, Vec<TraceId>> = BTreeMap::new();
    for recorded in deletions {
        let tenant = Tenant::new(&recorded.tenant)?;
        match recorded.decode_target()? {
            DeletionTarget::Records(spec) if spec.is_erasure() => {
                erased.entry(tenant).or_default().extend(spec.erased_traces);
            }
            DeletionTarget::Records(mut spec) => {
                // An open time range must not include what clients have written since the restore.
                spec.end_ms = spec.end_ms.min(recorded.time_ms.saturating_add(MAX_FUTURE_MS));
                if spec.start_ms <= spec.end_ms {
                    targets.push((tenant, DeletionTarget::Records(spec)));
                }
            }
            target => targets.push((tenant, target)),
        }
    }

    // Erasures are combined, because each one holds a tombstone until all files are rewritten.
    for (tenant, ids) in erased {
        let erasures = ids.chunks(MAX_FOUND_TRACES).filter_map(|ids| DeletionSpec::erasure(ids.to_vec()));
        targets.extend(erasures.map(|erasure| (tenant.clone(), DeletionTarget::Records(erasure))));
    }

    let engine = start_engine(cluster)?;
    let mut failures = 0;
    for (tenant, target) in &targets {
        let mut result = deletion::repeat(&engine, tenant, target).await;
        if matches!(result, Err(Error::Execution(_))) {
            // A cleanup that fails on one node may still have freed the quota that this deletion needs.
            if let Err(error) = clean_tombstones(cluster).await {
                stderr::print(&format!("tricord: cannot clean tombstones: {error}\n"));
            }
            result = deletion::repeat(&engine, tenant, target).await;
        }
        if let Err(error) = result {
            failures += 1;
            stderr::print(&format!("tricord: cannot repeat a deletion in tenant {tenant}: {error}\n"));
        }
    }
    ensure!(
        failures == 0,
        "the restore has finished, but has brought back the data of {failures} deletes or erasures; repeat them, or \
         empty all data directories and restore again"
    );
    Ok(())
}

/// Frees the tenants' quotas of tombstones, which the deletes of many days can exceed.
async fn clean_tombstones(cluster: &ClusterHandle) -> Result<(), Error> {
    let map = cluster.map();
    let nodes: BTreeSet<_> = map.shards.iter().filter_map(|shard| shard.primary).collect();
    for node in nodes {
        cluster.data_node(node)?.flush(FlushRequest { clean: true, ..FlushRequest::default() }).await?;
    }
    Ok(())
}
