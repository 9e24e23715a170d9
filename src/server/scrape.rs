//! Starts the scraper for `--scrape-config`, and applies changes of the file to it.

use std::sync::Arc;

use tricord_ingester::{Ingester, Scraper, TargetRegistry};
use tricord_metadata_client::NodeAddress;

use crate::config::ScrapeConfigFile;
use crate::server::process::ProcessContext;

/// Scrapes the jobs in `file` until shutdown. Returns the status of this process's targets, or `None` without
/// a file.
pub(super) fn start(
    file: Option<ScrapeConfigFile>,
    process: &mut ProcessContext,
    ingester: &Arc<Ingester>,
    address: &NodeAddress,
) -> Option<Arc<TargetRegistry>> {
    let file = file?;
    let tenant = file.content.tenant().clone();
    let scraper = Scraper::new(ingester.clone(), tenant, address.http.clone(), &process.metrics);
    let targets = scraper.targets();

    let scraper_for_reload = scraper.clone();
    file.watch(process, "tricord_scrape_config_last_reload_successful", move |config| {
        scraper_for_reload.apply(config);
    });

    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        scraper.run(shutdown).await;
        Ok(())
    });
    Some(targets)
}
