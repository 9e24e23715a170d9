//! Connects the receivers and scrape jobs in the configuration store to this process.

use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};

use axum::Router;
use tricord_alertmanager::AlertSender;
use tricord_metadata_client::ClusterHandle;
use tricord_notifications::Notifier;
use tricord_stored_config::{SecretKeyFile, StoredReceivers, StoredScrapeJobs};

use crate::config::Settings;
use crate::server::process::ProcessContext;

const DEFAULT_KEY_FILE: &str = "secret.key";
const ALERTMANAGER_WARNING: &str =
    "cannot send alerts to an external Alertmanager; see the logs of the proxies";

/// The parts of the stored setup that the roles of a process share.
pub(super) struct StoredSetup {
    key_file: Arc<SecretKeyFile>,
    pub(super) scrape_jobs: Arc<StoredScrapeJobs>,
    pub(super) are_receivers_loaded: Arc<AtomicBool>,
    /// Set if the process has a proxy.
    destinations: OnceLock<(Notifier, AlertSender)>,
}

impl StoredSetup {
    pub(super) fn new(settings: &Settings, cluster: &ClusterHandle, is_single_process: bool) -> Self {
        let key_file = Arc::new(if settings.secret_key_file.as_os_str().is_empty() {
            SecretKeyFile::new(settings.data_dir.join(DEFAULT_KEY_FILE), is_single_process)
        } else {
            SecretKeyFile::new(settings.secret_key_file.clone(), false)
        });

        let scrape_jobs =
            StoredScrapeJobs::new(cluster.clone(), Arc::clone(&key_file), settings.scrape_tenant());
        Self {
            key_file,
            scrape_jobs: Arc::new(scrape_jobs),
            are_receivers_loaded: Arc::default(),
            destinations: OnceLock::new(),
        }
    }

    /// Returns whether this process cannot use a stored receiver or scrape job, usually because the secret key is missing.
    pub(super) fn has_unusable_entries(&self) -> bool {
        self.key_file.warning().is_some()
    }

    /// Returns the warnings about secrets, receivers and Alertmanagers for the cluster status.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &'static str> {
        let failures = self.destinations.get().map_or([None, None], |(notifier, sender)| {
            let has_failed = !sender.failing_alertmanagers(|_| true).is_empty();
            [notifier.warning(), has_failed.then_some(ALERTMANAGER_WARNING)]
        });
        self.key_file.warning().into_iter().chain(failures.into_iter().flatten())
    }

    /// Applies the stored receivers to `notifier` until shutdown, and returns the routes of the setup API and the notifier.
    pub(super) fn start_api(
        &self,
        process: &mut ProcessContext,
        cluster: &ClusterHandle,
        notifier: Notifier,
        sender: AlertSender,
        unusable_receivers: Arc<AtomicU32>,
    ) -> Router {
        let notifier_routes =
            tricord_notifications::routes(notifier.clone(), &process.memory, &process.metrics);
        self.destinations.get_or_init(|| (notifier.clone(), sender));
        let key_file = Arc::clone(&self.key_file);
        let is_loaded = Arc::clone(&self.are_receivers_loaded);
        let receivers = Arc::new(StoredReceivers::new(
            cluster.clone(),
            key_file,
            notifier,
            unusable_receivers,
            is_loaded,
        ));
        let routes = tricord_stored_config::routes(
            Arc::clone(&receivers),
            Arc::clone(&self.scrape_jobs),
            notifier_routes,
        );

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
