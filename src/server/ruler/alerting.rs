//! Applies the Alertmanager URLs from the settings and the alerting configuration of `--alerting-config` or
//! `--scrape-config`, which is reloaded on change.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use tricord_alertmanager::{AlertSender, Config};
use tricord_ruler::Ruler;

use crate::config::file::read_text;
use crate::config::{
    FileContent, PrometheusAlertingFile, Settings, WatchedFile, digest, open_prometheus_file,
};
use crate::server::process::ProcessContext;

/// The text of the alerting configuration, and the directory that its relative paths are resolved against.
#[derive(Clone, PartialEq)]
struct AlertingContent {
    text: String,
    dir: PathBuf,
}

impl FileContent for AlertingContent {
    type ParsedConfig = Config;
    const DESCRIPTION: &'static str = "alerting configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("alerting_config".to_owned(), digest(&self.text)))
    }

    fn read(path: &Path) -> Result<Self> {
        let dir = path.parent().unwrap_or(Path::new("")).to_owned();
        Ok(Self { text: read_text(path)?, dir })
    }

    fn parse(&self) -> Result<Config> {
        Ok(Config::parse(&self.text, &self.dir)?)
    }
}

/// The sources of the Alertmanager configuration.
pub(super) struct AlertingSources {
    urls: Vec<String>,
    file: Option<WatchedFile<AlertingContent>>,
    /// The scrape configuration, unless `file` replaces it.
    prometheus: Option<PrometheusAlertingFile>,
}

impl AlertingSources {
    /// Validates the Alertmanager URLs and reads the alerting configuration file, if one is set.
    pub(super) fn open(settings: &Settings) -> Result<Self> {
        let urls = settings.alertmanager.clone();
        with_urls(Config::default(), &urls)?;
        let file = WatchedFile::open(&settings.alerting_config)?;
        let mut prometheus = None;
        if file.is_none() {
            prometheus = open_prometheus_file(&settings.scrape_config)?;
        } else if !settings.scrape_config.as_os_str().is_empty() {
            tracing::warn!(
                "ignoring alerting and external_labels in --scrape-config, because --alerting-config is set"
            );
        }
        Ok(Self { urls, file, prometheus })
    }

    /// Returns whether a URL or an alerting configuration file is set, or the scrape configuration has
    /// Alertmanagers.
    pub(super) fn is_configured(&self) -> bool {
        !self.urls.is_empty()
            || self.file.is_some()
            || self.prometheus.as_ref().is_some_and(|file| !file.parsed.is_empty())
    }

    /// Applies the configuration now and after each change of the file.
    pub(super) fn watch(
        self,
        process: &mut ProcessContext,
        ruler: Ruler,
        sender: AlertSender,
        external_url: String,
    ) {
        let Self { urls, file, prometheus } = self;
        let apply = move |config: Config| {
            ruler.set_external_url_and_labels(&external_url, config.external_labels(), config.owner());
            match with_urls(config, &urls) {
                Ok(config) => sender.apply(config),
                // Not expected, because the URLs were validated at startup.
                Err(error) => {
                    tracing::error!(
                        error = format!("{error:#}"),
                        "cannot apply the alerting configuration; keeping the previous Alertmanagers"
                    )
                }
            }
        };

        match (file, prometheus) {
            (Some(file), _) => file.watch(process, "tricord_alerting_config_last_reload_successful", apply),
            (None, Some(file)) => {
                file.watch(process, "tricord_scrape_config_alerting_last_reload_successful", apply);
            }
            (None, None) => apply(Config::default()),
        }
    }
}

fn with_urls(mut config: Config, urls: &[String]) -> Result<Config> {
    for url in urls {
        config.add_url(url).map_err(|error| anyhow!(error)).context("setting alertmanager")?;
    }
    Ok(config)
}
