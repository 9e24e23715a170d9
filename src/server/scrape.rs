//! Starts the scraper, and applies the jobs of `--scrape-config`, of operator objects and of the configuration store to it.

use std::sync::Arc;

use tokio::sync::watch;
use tricord_ingester::{Ingester, ScrapeConfig, Scraper, TargetRegistry, publish_pushed_groups};
use tricord_metadata_client::NodeAddress;
use tricord_stored_config::StoredScrapeJobs;

use crate::config::ScrapeConfigFile;
use crate::server::operator::{self, MonitorParser};
use crate::server::process::ProcessContext;

/// Scrapes until shutdown, and returns the status of this process's targets. Without a file and monitors, scraping starts with
/// the first stored job.
pub(super) fn start(
    file: Option<ScrapeConfigFile>,
    stored: Arc<StoredScrapeJobs>,
    process: &mut ProcessContext,
    ingester: &Arc<Ingester>,
    address: &NodeAddress,
) -> Arc<TargetRegistry> {
    let only_stored_jobs = file.is_none() && !process.settings.operator.enabled;
    let tenant = process.settings.scrape_tenant();
    let scraper = Scraper::new(ingester.clone(), tenant, address.http.clone(), &process.metrics);
    let targets = scraper.targets();

    let mut configs = watch_local_jobs(file, process);
    let mut stored_jobs = stored.subscribe();
    let mut first_jobs = stored.subscribe();

    let configured = scraper.clone();
    let apply_changes = async move {
        loop {
            let mut config = configs.borrow_and_update().clone();
            stored_jobs.borrow_and_update().add_to(&mut config);
            configured.apply(config);

            tokio::select! {
                Ok(()) = configs.changed() => {}
                Ok(()) = stored_jobs.changed() => {}
                else => return,
            }
        }
    };

    let shutdown = process.frontend_shutdown.clone();
    let scrape = async move {
        tokio::select! {
            _ = first_jobs.wait_for(|jobs| !only_stored_jobs || !jobs.is_empty()) => {}
            () = shutdown.cancelled() => return,
        }
        scraper.run(only_stored_jobs, shutdown).await;
    };

    process.spawn_frontend(async move {
        tokio::select! {
            // The scraper must have its first configuration when it starts.
            biased;
            () = apply_changes => {}
            () = stored.watch() => {}
            () = scrape => {}
        }
        Ok(())
    });
    targets
}

/// Repeats the samples of pushed groups until shutdown.
pub(super) fn start_publisher(process: &mut ProcessContext, ingester: &Arc<Ingester>, address: &NodeAddress) {
    let publish = publish_pushed_groups(Arc::clone(ingester), address.http.clone());
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = publish => {}
            () = shutdown.cancelled() => {}
        }
        Ok(())
    });
}

/// Returns a receiver of the jobs in `file` together with those of monitors.
fn watch_local_jobs(
    file: Option<ScrapeConfigFile>,
    process: &mut ProcessContext,
) -> watch::Receiver<ScrapeConfig> {
    let has_monitors = process.settings.operator.enabled;
    let (config_sender, configs) = watch::channel(ScrapeConfig::default());
    let (parser_sender, parsers) = watch::channel(MonitorParser::default());

    if let Some(file) = file {
        let config_sender = config_sender.clone();
        file.watch(process, "tricord_scrape_config_last_reload_successful", move |config| {
            if has_monitors {
                parser_sender.send_modify(|parser| parser.file = config)
            } else {
                drop(config_sender.send_replace(config))
            }
        });
    }

    if has_monitors {
        operator::watch(process, parsers, move |parser, loaded| {
            let mut config = parser.file.clone();
            config.jobs.extend(loaded.items);
            config.is_incomplete = !loaded.is_complete;
            config.warnings = loaded.warnings;
            config_sender.send_replace(config);
        });
    }
    configs
}
