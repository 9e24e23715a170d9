//! Connects the receivers and scrape jobs in the configuration store to this process.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use axum::Router;
use tricord_metadata_client::ClusterHandle;
use tricord_notifications::Notifier;
use tricord_setup::{SecretKeyFile, StoredReceivers, StoredScrapeJobs};

use crate::config::Settings;
use crate::server::process::ProcessContext;

const DEFAULT_KEY_FILE: &str = "secret.key";

/// The parts of the stored setup that the roles of a process share.
pub(super) struct StoredSetup {
    pub(super) key_file: Arc<SecretKeyFile>,
    pub(super) scrape_jobs: Arc<StoredScrapeJobs>,
}

impl StoredSetup {
    pub(super) fn new(settings: &Settings, cluster: &ClusterHandle, is_single_process: bool) -> Self {
        let key_file = Arc::new(match settings.secret_key_file.as_os_str().is_empty() {
            true => SecretKeyFile::new(settings.data_dir.join(DEFAULT_KEY_FILE), is_single_process),
            false => SecretKeyFile::new(settings.secret_key_file.clone(), false),
        });

        let scrape_jobs =
            StoredScrapeJobs::new(cluster.clone(), Arc::clone(&key_file), settings.scrape_tenant());
        Self { key_file, scrape_jobs: Arc::new(scrape_jobs) }
    }

    /// Applies the stored receivers to `notifier` until shutdown, and returns the routes of the API.
    pub(super) fn start_api(
        &self,
        process: &mut ProcessContext,
        cluster: &ClusterHandle,
        notifier: Notifier,
        unusable_receivers: Arc<AtomicU32>,
    ) -> Router {
        let key_file = Arc::clone(&self.key_file);
        let receivers =
            Arc::new(StoredReceivers::new(cluster.clone(), key_file, notifier, unusable_receivers));
        let routes = tricord_setup::routes(Arc::clone(&receivers), Arc::clone(&self.scrape_jobs));

        let shutdown = process.frontend_shutdown.clone();
        process.spawn_frontend(async move {
            tokio::select! {
                () = receivers.watch() => {}
                () = shutdown.cancelled() => {}
            }
            Ok(())
        });
        routes
    }
}
