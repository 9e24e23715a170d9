//! Repeats the deletions of tenants after a restore, so that it does not bring them back.

use std::time::Duration;

use anyhow::{Context, Result};
use tricord_metadata_client::ClusterHandle;
use tricord_object_storage::StorageLocation;
use tricord_routing::TenantDeletions;
use tricord_wire::proto::metadata::DeleteTenantRequest;
use tricord_wire::proto::metadata::delete_tenant_request::Action;

use crate::manifest::BackupManifest;
use crate::progress::ProgressReporter;
use crate::repository::list_backups;

/// A deletion that had not started may have been canceled after the backup, so the operator needs time to cancel it again.
const MIN_GRACE_MS: u64 = 86_400_000;

/// Returns the deletions that `restored` or a later backup of its cluster records.
pub(crate) async fn find_deletions(
    location: &StorageLocation,
    restored: &BackupManifest,
    reporter: ProgressReporter,
) -> TenantDeletions {
    let report = |error: anyhow::Error| {
        reporter.report_message(format!("cannot check later backups for deleted tenants: {error:#}"))
    };
    let directories = list_backups(location).await.map_err(report).unwrap_or_default();

    let mut deletions = restored.tenant_deletions.clone();
    for directory in directories {
        if directory.has_manifest()
            && directory.name > restored.name
            && let Ok(later) = BackupManifest::read(location, &directory.name).await.map_err(report)
            && later.cluster_id == restored.cluster_id
        {
            // A scheduled deletion may have been canceled. A finished one counts even if its name was released.
            deletions.retain(|_, deletion| deletion.has_started());
            deletions = later.tenant_deletions.into_iter().chain(deletions).collect();
        }
    }

    for tenant in deletions.keys() {
        reporter.report_message(format!(
            "the deletion of tenant {tenant} will be repeated; --keep-deleted-tenants prevents that"
        ));
    }
    deletions
}

/// Schedules each deletion with the rest of its grace period.
pub(crate) async fn repeat_deletions(
    cluster: &ClusterHandle,
    deletions: &TenantDeletions,
    timeout: Duration,
) -> Result<()> {
    for (tenant, deletion) in deletions {
        let request = DeleteTenantRequest {
            tenant: tenant.clone(),
            action: Action::Schedule.into(),
            grace_ms: if deletion.has_started() { 0 } else { deletion.remaining_ms.max(MIN_GRACE_MS) },
        };
        cluster.delete_tenant(request, timeout).await.with_context(|| {
            let names = Vec::from_iter(deletions.keys().cloned()).join(", ");
            format!("the restore has finished, but has brought back deleted tenants; run `tricord tenant delete` for {names}")
        })?;
    }
    Ok(())
}
