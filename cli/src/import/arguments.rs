//! The flags of `tricord import`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use tricord_import::SeriesFilter;
use tricord_ingester::decode::exposition::normalize_bucket_bound;
use tricord_model::METRIC_NAME;

use super::http_source::HttpSourceOptions;
use crate::client::ClientOptions;
use crate::query;

const MIN_SLICE: Duration = Duration::from_secs(60);
const MAX_SLICE: Duration = Duration::from_secs(31 * 86_400);

const HELP: &str = "\
An interrupted import resumes when you run the same command again. Existing samples are kept, so repeating it is safe.
The exit code is 1 if the import is incomplete, or if samples were rejected or are missing when it reads some back.

Examples:
  tricord import tsdb /var/lib/prometheus/snapshots/NAME
  tricord import remote-read http://prometheus:9090 --start 2026-01-01T00:00:00Z --drop-external-labels
  tricord import victoriametrics http://victoriametrics:8428 --start 2026-01-01T00:00:00Z
  tricord import victoriametrics export.jsonl.gz --url PROXY:7300 --write-url INGESTER:7300";

/// Imports metric history from Prometheus or VictoriaMetrics
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct ImportArguments {
    #[command(subcommand)]
    pub(super) command: ImportCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Imports Prometheus or Thanos TSDB blocks
    Tsdb {
        /// A data directory, a snapshot, a copy of a Thanos bucket or one block
        dir: PathBuf,
        #[command(flatten)]
        options: ImportOptions,
    },
    /// Imports from a server that supports Prometheus remote read
    RemoteRead {
        /// URL of the server or of its remote read endpoint, optionally with NAME:PASSWORD@
        #[arg(value_name = "URL")]
        source: String,
        /// Remove the external labels that Prometheus adds to remote read responses
        #[arg(long)]
        drop_external_labels: bool,
        #[command(flatten)]
        http: HttpSourceOptions,
        #[command(flatten)]
        options: ImportOptions,
    },
    /// Imports a VictoriaMetrics export in JSON lines, optionally compressed with gzip
    #[command(name = "victoriametrics")]
    VictoriaMetrics {
        /// A file, - for stdin, or the URL of the server or of its export endpoint
        #[arg(value_name = "FILE|URL")]
        source: String,
        #[command(flatten)]
        http: HttpSourceOptions,
        #[command(flatten)]
        options: ImportOptions,
    },
}

impl ImportCommand {
    pub(super) fn options(&self) -> &ImportOptions {
        match self {
            Self::Tsdb { options, .. }
            | Self::RemoteRead { options, .. }
            | Self::VictoriaMetrics { options, .. } => options,
        }
    }
}

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(super) struct ImportOptions {
    #[command(flatten)]
    pub(super) client: ClientOptions,
    /// URL of the ingester that receives the samples [default: --url]
    #[arg(long, value_name = "URL")]
    pub(super) write_url: Option<String>,
    /// Import only series that match this selector; can be repeated
    #[arg(long = "match", value_name = "SELECTOR")]
    pub(super) selectors: Vec<String>,
    /// Start of the time range, as RFC 3339 or Unix seconds; required if the source is a URL
    #[arg(long)]
    pub(super) start: Option<String>,
    /// End of the time range (inclusive), as RFC 3339 or Unix seconds
    #[arg(long)]
    end: Option<String>,
    /// Set a label on every series; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Remove a label from every series; can be repeated
    #[arg(long = "drop-label", value_name = "NAME")]
    dropped_labels: Vec<String>,
    /// Write `le` and `quantile` values as Prometheus 3 does, such as 1.0 instead of 1
    #[arg(long)]
    normalize_buckets: bool,
    /// Skip samples that are older than the server's retention period instead of failing
    #[arg(long)]
    pub(super) skip_expired: bool,
    /// Time range that is imported for all series before the next one [default: 6h for blocks, 2h for URLs]
    #[arg(long, value_name = "DURATION", value_parser = parse_slice)]
    pub(super) slice: Option<Duration>,
    /// File that records the progress [default: a file in $XDG_STATE_HOME/tricord]
    #[arg(long, value_name = "FILE")]
    pub(super) checkpoint: Option<PathBuf>,
    /// Read and count the samples without writing them
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl ImportOptions {
    pub(super) fn series_filter(&self) -> Result<SeriesFilter> {
        let parse = |text: &String| {
            tricord_promql::parser::parse_selector(text).map_err(|error| anyhow!("--match {text}: {error}"))
        };
        ensure!(
            self.dropped_labels.iter().all(|name| name != METRIC_NAME),
            "--drop-label cannot remove {METRIC_NAME}"
        );
        for (index, (name, _)) in self.labels.iter().enumerate() {
            ensure!(self.labels[..index].iter().all(|label| label.0 != *name), "--label sets {name} twice");
        }
        let normalize: fn(&str) -> Option<String> = normalize_bucket_bound;
        Ok(SeriesFilter {
            selectors: self.selectors.iter().map(parse).collect::<Result<_>>()?,
            dropped_names: self.dropped_labels.clone(),
            dropped_labels: Vec::new(),
            added_labels: self.labels.clone(),
            normalize_bound: self.normalize_buckets.then_some(normalize),
            ha_replicas: None,
        })
    }

    /// Describes `filter` for the identity of a checkpoint.
    pub(super) fn filter_identity(&self, filter: &SeriesFilter) -> String {
        let labels = (&filter.dropped_names, &filter.dropped_labels, &filter.added_labels);
        format!("{:?}", (&self.selectors, labels, self.normalize_buckets))
    }

    pub(super) fn time_range(&self) -> Result<RangeInclusive<i64>> {
        let time = |text: &str| query::parse_time(text).map(jiff::Timestamp::as_millisecond);
        let start_ms = self.start.as_deref().map(time).transpose().context("--start")?.unwrap_or(i64::MIN);
        let end_ms = self.end.as_deref().map(time).transpose().context("--end")?.unwrap_or(i64::MAX);
        ensure!(start_ms <= end_ms, "--end must not be earlier than --start");
        Ok(start_ms..=end_ms)
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((METRIC_NAME, _)) => Err("the metric name cannot be replaced".to_owned()),
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("use NAME=VALUE".to_owned()),
    }
}

fn parse_slice(text: &str) -> Result<Duration, String> {
    let slice = crate::parse_duration(text)?;
    if (MIN_SLICE..=MAX_SLICE).contains(&slice) {
        Ok(slice)
    } else {
        Err("use a duration from 1m to 31d".to_owned())
    }
}
