//! Finds the deletions that followed a backup, so that its restore does not bring back tenants, data or credentials.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use tricord_metadata_client::ClusterHandle;
use tricord_model::{RecordedDeletion, SignInRequirement, TokenCredential, TokenCredentials};
use tricord_object_storage::StorageLocation;
use tricord_routing::{TenantDeletion, TenantDeletions};
use tricord_wire::proto::metadata::DeleteTenantRequest;
use tricord_wire::proto::metadata::delete_tenant_request::Action;

use crate::manifest::BackupManifest;
use crate::manifest_cache::{ManifestCache, sort_by_data};
use crate::progress::ProgressReporter;
use crate::repository::{BackupDirectory, list_backups};

/// A deletion that had not started may have been canceled after the backup, so the operator needs time to cancel it again.
const MIN_GRACE_MS: u64 = 86_400_000;

/// The deletions that a restore repeats.
pub(crate) struct LaterDeletions {
    pub(crate) tenants: TenantDeletions,
    pub(crate) data: BTreeSet<RecordedDeletion>,
}

impl LaterDeletions {
    /// Returns the deletions of tenants that `restored` or a later backup of its cluster records, and the deletes and
    /// erasures that only a later backup records. Unless `keeps_data` is set, also removes from `restored` the tokens and users
    /// that a later backup no longer has.
    ///
    /// # Errors
    /// If some of the deletions are unknown, unless `keeps_data` is set.
    pub(crate) async fn find(
        location: &StorageLocation,
        restored: &mut BackupManifest,
        keeps_data: bool,
        reporter: ProgressReporter,
    ) -> Result<Self> {
        let mut deletions = Self { tenants: restored.tenant_deletions.clone(), data: BTreeSet::new() };
        let (names, mut errors) = list_later_backups(location, restored).await;
        for name in &names {
            let result = BackupManifest::read(location, name).await;
            let Ok(later) = result.map_err(|error| errors.push(error)) else { continue };

            // The last backup also records what an earlier one could not read.
            if let Some(omission) = later.omission().filter(|_| names.last() == Some(name)) {
                errors.push(anyhow!("backup {name} lacks {omission}"));
            }

            if !keeps_data {
                repeat_revocations(&mut restored.credentials, &later.credentials, reporter);
                restored.configuration.update_users(&later.configuration, reporter);
            }

            // A scheduled deletion may have been canceled. A finished one counts even if its name was released.
            deletions.tenants.retain(|_, deletion| deletion.has_started());
            deletions.tenants = later.tenant_deletions.into_iter().chain(deletions.tenants).collect();
            deletions.data.extend(later.data_deletions.into_iter().flatten());
        }

        for error in errors {
            let message = format!("cannot check later backups for deletions: {error:#}");
            ensure!(
                keeps_data,
                "{message}; use --keep-deleted-data to restore anyway, which may bring back deleted data, tenants and credentials"
            );
            reporter.report_message(message);
        }

        // Repeating an earlier deletion would remove the matching data that was written after it.
        if let Some(earlier) = &restored.data_deletions {
            for deletion in earlier {
                deletions.data.remove(deletion);
            }
        } else {
            let created: jiff::Timestamp = restored.created.parse()?;
            deletions.data.retain(|deletion| deletion.time_ms >= created.as_millisecond());
        }
        Ok(deletions)
    }

    /// Drops the deletions that the operator has declined or that a tenant's deletion covers, and reports the others.
    pub(crate) fn select(&mut self, keeps_tenants: bool, keeps_data: bool, reporter: ProgressReporter) {
        self.tenants.retain(|_, _| !keeps_tenants);
        for tenant in self.tenants.keys() {
            reporter.report_message(format!(
                "the deletion of tenant {tenant} will be repeated; --keep-deleted-tenants prevents that"
            ));
        }

        let is_deleted = |tenant: &str| self.tenants.get(tenant).is_some_and(TenantDeletion::has_started);
        self.data.retain(|deletion| !keeps_data && !is_deleted(&deletion.tenant));
        let tenants: BTreeSet<&str> = self.data.iter().map(|deletion| deletion.tenant.as_str()).collect();
        for tenant in tenants {
            reporter.report_message(format!(
                "later deletes and erasures in tenant {tenant} will be repeated; --keep-deleted-data prevents that"
            ));
        }
    }
}

/// Removes the tokens and secrets that are missing from `later`, and gives the remaining tokens their later permissions.
fn repeat_revocations(tokens: &mut TokenCredentials, later: &TokenCredentials, reporter: ProgressReporter) {
    tokens.retain(|name, token| {
        match later.get(name) {
            Some(later_token) => {
                let mut secrets = later_token.secrets.clone();
                secrets.retain(|hash, _| token.secrets.contains_key(hash));
                *token = TokenCredential { secrets, ..later_token.clone() };
            }
            // Revoking this token would open the restored data to everyone.
            None if SignInRequirement::from_token(token).is_some() => {}
            None => token.secrets.clear(),
        }

        let is_revoked = token.secrets.is_empty();
        if is_revoked {
            reporter.report_message(format!("token {name} is skipped: it was revoked after the backup"));
        }
        !is_revoked
    });
}

/// Returns the names of the backups of the same cluster that follow `restored`, oldest first, and the errors that may have
/// hidden others. Any unreadable manifest counts, because only its content determines the order.
async fn list_later_backups(
    location: &StorageLocation,
    restored: &BackupManifest,
) -> (Vec<String>, Vec<Error>) {
    let directories = match list_backups(location).await {
        Ok(directories) => directories,
        Err(error) => return (Vec::new(), vec![error]),
    };

    let mut manifests = ManifestCache::default();
    let mut backups = Vec::new();
    let mut errors = Vec::new();
    for directory in directories.into_iter().filter(BackupDirectory::has_manifest) {
        match manifests.find(location, &directory.name).await {
            Ok(Some(backup)) if backup.cluster_id == restored.cluster_id => {
                backups.push((directory.name, backup))
            }
            Ok(_) => {}
            Err(error) => errors.push(error),
        }
    }

    // If `--keep` has just deleted the manifest of `restored`, all remaining backups count as later.
    let sorted = sort_by_data(backups);
    let first_later = sorted.iter().position(|(name, _)| *name == restored.name).map_or(0, |index| index + 1);
    (sorted.into_iter().skip(first_later).map(|(name, _)| name).collect(), errors)
}

/// Schedules each tenant's deletion with the rest of its grace period.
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
