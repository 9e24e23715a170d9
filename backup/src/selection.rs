//! Selects the backup to restore.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use tricord_object_storage::StorageLocation;

use crate::manifest::BackupManifest;
use crate::manifest_cache::{ManifestCache, sort_by_data};
use crate::progress::ProgressReporter;
use crate::repository::resolve_backups;

/// Returns the backup whose directory is `target`, or the backup with the newest data if `target` is a location.
///
/// # Errors
/// If there is no backup, its manifest is unusable, or the user must choose. That is the case if the backups have
/// diverged, or belong to several clusters: after a data loss, the newest could be of the empty replacement cluster.
pub(crate) async fn find_backup(
    target: &StorageLocation,
    reporter: ProgressReporter,
) -> Result<(StorageLocation, BackupManifest)> {
    let (location, names) = resolve_backups(target).await?;
    let last_name = names.last().map_or("", String::as_str);
    let last = BackupManifest::read(&location, last_name).await?;
    if names.len() == 1 {
        return Ok((location, last));
    }

    let mut manifests = ManifestCache::default();
    let mut backups = Vec::new();
    for name in &names {
        match manifests.find(&location, name).await {
            Ok(summary) => backups.extend(summary.map(|summary| (name.clone(), summary))),
            Err(error) => reporter.report_message(format!("backup {name} is ignored: {error:#}")),
        }
    }

    let newest_by_cluster: BTreeMap<&str, &str> =
        backups.iter().map(|(name, backup)| (backup.cluster_id.as_str(), name.as_str())).collect();
    if newest_by_cluster.len() > 1 {
        let newest: Vec<String> = newest_by_cluster
            .into_iter()
            .map(|(cluster, name)| format!("{name} of cluster {cluster}"))
            .collect();
        bail!(
            "{} has backups of several clusters; append the name of a backup to the location (newest \
             backups: {})",
            location.display_name(),
            newest.join(", ")
        );
    }

    let mut backups = sort_by_data(backups);
    let (name, newest) = backups.pop().context("the backups were deleted while they were read")?;
    if let Some((other, _)) = backups.iter().rfind(|(_, other)| other.is_ahead_of(&newest)) {
        bail!(
            "backups {name} and {other} each have writes that the other lacks; append one name to the location"
        );
    }
    if name == last_name {
        return Ok((location, last));
    }

    reporter.report_message(format!("selected backup {name}, because it has later writes than {last_name}"));
    let manifest = BackupManifest::read(&location, &name).await?;
    Ok((location, manifest))
}
