//! Stores the `retention` setting, so that a process that is started without it neither hides nor rejects old
//! data. Deletion does not depend on this module, because each shard's expiry entries also have the period.

use std::time::Duration;

use anyhow::{Context, Result};
use tricord_metadata_client::{ClusterHandle, ObjectCollection, StoredRetention};
use tricord_model::Tenant;
use tricord_proxy::Proxy;

use super::json_file;
use super::process::ProcessContext;
use crate::config::Settings;

const FILE_NAME: &str = "RETENTION";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Writes the setting to the data directory. If the setting was omitted, raises it to the stored period instead.
pub(super) fn sync_data_dir(settings: &mut Settings) -> Result<()> {
    let path = settings.data_dir.join(FILE_NAME);
    let configured = StoredRetention { period: settings.retention };
    if settings.has_explicit_retention {
        // A full disk must not prevent the start.
        if let Err(error) = json_file::write_if_changed(&path, &configured) {
            tracing::warn!(path = %path.display(), %error, "cannot store the retention period");
        }
        return Ok(());
    }

    let describe_error =
        || format!("cannot read the retention period in {}; set --retention", path.display());
    let stored: Option<StoredRetention> = json_file::read(&path).with_context(describe_error)?;
    if let Some(stored) = stored
        && stored.age_ms() > configured.age_ms()
    {
        tracing::info!(retention = %stored.period, "using the stored retention period; set --retention to change it");
        settings.retention = stored.period;
    }
    Ok(())
}

/// Writes the setting to the configuration store. If the setting was omitted, makes the proxy follow the stored
/// period instead. The proxy always follows the cutoff of retention by size.
pub(super) fn sync_cluster(process: &mut ProcessContext, cluster: ClusterHandle, proxy: Proxy) {
    let settings = &process.settings;
    let explicit = settings.has_explicit_retention.then_some(StoredRetention { period: settings.retention });

    // Hide nothing until the stored period is known. After a restore, even a single process has no file with it.
    if explicit.is_none() {
        proxy.engine().settings().set_stored_retention(i64::MAX);
    }

    let sync = async move {
        let mut unwritten = explicit;
        while let Err(error) = write_and_follow(&cluster, &proxy, &mut unwritten, explicit.is_none()).await {
            tracing::debug!(%error, "cannot access the stored retention period; will retry");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };

    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = sync => shutdown.cancelled().await,
        }
        Ok(())
    });
}

async fn write_and_follow(
    cluster: &ClusterHandle,
    proxy: &Proxy,
    unwritten: &mut Option<StoredRetention>,
    follows_period: bool,
) -> Result<()> {
    let settings = proxy.engine().settings();
    let mut maps = cluster.subscribe();

    maps.wait_for(|map| map.shard_count() > 0).await?;
    if let Some(retention) = *unwritten {
        retention.write(cluster).await?;
        *unwritten = None;
    }

    let mut changes = cluster.subscribe_store();
    let mut objects = ObjectCollection::<StoredRetention>::new(cluster.clone(), &Tenant::default());
    loop {
        objects.refresh().await?;
        if follows_period {
            let stored = objects.get(StoredRetention::KEY)?;
            settings.set_stored_retention(stored.map_or(0, |(retention, _)| retention.age_ms()));
        }

        let size_cutoff = objects.size_cutoff()?;
        settings.set_size_cutoff(size_cutoff.map_or(i64::MIN, |cutoff| cutoff.before_ms));
        changes.changed().await?;
    }
}
