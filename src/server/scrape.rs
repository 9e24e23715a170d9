//! Starts the scraper for `--scrape-config` and operator objects, and applies their changes to it.

use std::sync::Arc;

use tokio::sync::watch;
use tricord_ingester::{Ingester, Scraper, TargetRegistry};
use tricord_metadata_client::NodeAddress;

use crate::config::ScrapeConfigFile;
use crate::server::operator::{self, MonitorParser};
use crate::server::process::ProcessContext;
use crate::server::role::ProcessRole;

/// Scrapes the jobs in `file` and those of monitors until shutdown. Returns the status of this process's
/// targets, or `None` if neither is configured.
pub(super) fn start(
    role: ProcessRole,
    file: Option<ScrapeConfigFile>,
    process: &mut ProcessContext,
    ingester: &Arc<Ingester>,
    address: &NodeAddress,
) -> Option<Arc<TargetRegistry>> {
    let has_monitors = role.has_ingester() && process.settings.operator.enabled;
    if file.is_none() && !has_monitors {
        return None;
    }

    let tenant = process.settings.scrape_tenant();
    let scraper = Scraper::new(ingester.clone(), tenant, address.http.clone(), &process.metrics);
    let targets = scraper.targets();

    let (parser_sender, parsers) = watch::channel(MonitorParser::default());
    if let Some(file) = file {
        let scraper = scraper.clone();
        file.watch(
            process,
            "tricord_scrape_config_last_reload_successful",
            move |config| match has_monitors {
                true => parser_sender.send_modify(|parser| parser.file = config),
                false => scraper.apply(config),
            },
        );
    }

    if has_monitors {
        let scraper = scraper.clone();
        operator::watch(process, parsers, move |parser, loaded| {
            let mut config = parser.file.clone();
            config.jobs.extend(loaded.items);
            config.is_incomplete = !loaded.is_complete;
            config.warnings = loaded.warnings;
            scraper.apply(config);
        });
    }

    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        scraper.run(shutdown).await;
        Ok(())
    });
    Some(targets)
}
