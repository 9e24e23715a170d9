//! `tricord cluster backup --every`: creates backups periodically. The newest backup in the location
//! determines when the next one is due, so a restart neither repeats nor skips a backup.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tricord_backup::{ProgressReporter, newest_backup_time};
use tricord_cli::stderr;
use tricord_http_server::{bind, serve_http};
use tricord_ingester::Ingester;
use tricord_metadata_client::ClusterHandle;
use tricord_model::Tenant;
use tricord_runtime::Metrics;

use super::create::{BackupArguments, create_from_arguments, print_summary, wait_for_map};
use super::{REPORTER, open_location};
use crate::cli::cluster::metadata_addresses;
use crate::config::{AccessFile, Settings, WebConfigFile, web_config};
use crate::server::process::ProcessContext;
use crate::server::self_monitoring::internal_ingester;
use crate::server::{auth, rpc_secret};

/// The delay after the first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);
/// Interval at which the location is checked for lost files between two backups.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// Reports progress rarely, because the stderr of a long-running process usually goes to a log.
const LOG_REPORTER: ProgressReporter =
    ProgressReporter { progress_interval: Duration::from_secs(600), ..REPORTER };

/// Interval at which the metrics of `TricordBackupTooOld` are written to the cluster.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
const LAST_SUCCESS: &str = "tricord_backup_last_success_timestamp_seconds";
const INTERVAL: &str = "tricord_backup_interval_seconds";

/// The metrics of scheduled backups.
struct BackupMetrics {
    last_success: Gauge,
    duration: Gauge,
    written_bytes: Counter,
    failures: Counter,
}

impl BackupMetrics {
    fn new(metrics: &Metrics) -> Self {
        Self {
            last_success: metrics.gauge(
                LAST_SUCCESS,
                "Start time of the newest backup whose files all exist, or 0 if there is none",
            ),
            duration: metrics
                .gauge("tricord_backup_last_duration_seconds", "Duration of the last successful backup"),
            written_bytes: metrics
                .counter("tricord_backup_written_bytes_total", "Bytes written to new backup files"),
            failures: metrics.counter("tricord_backup_failures_total", "Failed backup attempts"),
        }
    }

    fn record_success(&self, newest: jiff::Timestamp) {
        self.last_success.set(newest.as_second());
    }
}

/// Writes the time of the last backup and the interval to the self-monitoring tenant. Never returns.
async fn report_to_cluster(ingester: &Ingester, metrics: &BackupMetrics, interval: Duration) {
    loop {
        let text =
            format!("{LAST_SUCCESS} {}\n{INTERVAL} {}\n", metrics.last_success.get(), interval.as_secs());
        if let Err(error) = ingester.import_text(&Tenant::self_monitoring(), &text).await {
            tracing::debug!(%error, "cannot write the time of the last backup");
        }
        tokio::time::sleep(REPORT_INTERVAL.min(interval)).await;
    }
}

/// Creates backups periodically until shutdown.
pub(crate) async fn run(
    cluster: &ClusterHandle,
    arguments: &BackupArguments,
    settings: &Settings,
) -> Result<()> {
    let interval = arguments.schedule.every.context("--every is required")?;
    // Fail immediately on an invalid location, because retrying cannot fix it.
    open_location(&arguments.into)?;
    let shutdown = tricord_cli::shutdown_on_signals()?;
    let mut process = ProcessContext::new(settings.clone());
    process.reload_on_sighup()?;
    let metrics = BackupMetrics::new(&process.metrics);
    process.metrics.gauge(INTERVAL, "Interval between backups").set(i64::try_from(interval.as_secs())?);
    let ingester = internal_ingester(&process, cluster.clone());
    if let Some(file) = web_config::load_rpc_tls(&settings.rpc_tls)? {
        auth::watch_rpc_tls(file, &mut process);
    }
    if let Some(address) = &arguments.schedule.http_listen {
        let listener = bind(address, "--http-listen").await?;
        if let Some(file) = WebConfigFile::open(&settings.web_config)? {
            auth::watch_web_config(file, &mut process);
        }
        if let Some(file) = AccessFile::open(&settings.access)? {
            auth::watch_access(file, &mut process);
        }
        let router = process.health.router(&process.metrics);
        let (frontend_shutdown, client_auth) =
            (process.frontend_shutdown.clone(), process.client_auth.clone());
        process.spawn_frontend(async move {
            Ok(serve_http(listener, router, frontend_shutdown, client_auth).await?)
        });
    }
    let backup_loop = async {
        let mut failures = 0;
        loop {
            // The server may have been down before.
            rpc_secret::discover(&metadata_addresses(settings)).await;

            let wait = match backup_if_due(cluster, arguments, interval, &metrics).await {
                Ok(wait) => {
                    failures = 0;
                    wait.min(CHECK_INTERVAL)
                }
                Err(error) => {
                    metrics.failures.inc();
                    let wait = retry_delay(failures, interval);
                    failures += 1;
                    stderr::print(&format!(
                        "tricord: backup failed: {error:#}; retrying in {} s\n",
                        wait.as_secs()
                    ));
                    wait
                }
            };
            tokio::time::sleep(wait).await;
        }
    };
    tokio::select! {
        result = process.run(shutdown) => result,
        () = backup_loop => Ok(()),
        () = report_to_cluster(&ingester, &metrics, interval), if settings.own_telemetry => Ok(()),
    }
}

/// Creates a backup if one is due, and returns the time until the next backup.
async fn backup_if_due(
    cluster: &ClusterHandle,
    arguments: &BackupArguments,
    interval: Duration,
    metrics: &BackupMetrics,
) -> Result<Duration> {
    let map = wait_for_map(cluster, arguments).await?;
    let location = open_location(&arguments.into)?;
    let newest = newest_backup_time(&location, &map.cluster_id).await?;
    metrics.record_success(newest.unwrap_or_default());
    if let Some(wait) = newest.and_then(|newest| time_until_due(newest, jiff::Timestamp::now(), interval)) {
        return Ok(wait);
    }

    let started = Instant::now();
    let manifest = create_from_arguments(cluster, &map, arguments, LOG_REPORTER).await?;
    metrics.duration.set(i64::try_from(started.elapsed().as_secs())?);
    metrics.written_bytes.inc_by(manifest.new_bytes());
    metrics.record_success(manifest.created.parse()?);
    print_summary(&manifest, arguments)?;
    Ok(interval.saturating_sub(started.elapsed()))
}

/// Returns the time until the next backup, or `None` if it is due. A start time in the future indicates clock
/// skew, so it also makes the backup due.
fn time_until_due(newest: jiff::Timestamp, now: jiff::Timestamp, interval: Duration) -> Option<Duration> {
    let age = Duration::try_from(now.duration_since(newest)).ok()?;
    interval.checked_sub(age).filter(|wait| !wait.is_zero())
}

fn retry_delay(failures: u32, interval: Duration) -> Duration {
    INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_BACKOFF).min(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_backup_is_due_one_interval_after_newest() {
        let timestamp = |second| jiff::Timestamp::from_second(second).unwrap();
        let day = Duration::from_secs(86_400);
        assert_eq!(
            time_until_due(timestamp(1_000), timestamp(1_100), day),
            Some(Duration::from_secs(86_300))
        );
        assert_eq!(time_until_due(timestamp(1_000), timestamp(90_000), day), None);
        assert_eq!(
            time_until_due(timestamp(1_001), timestamp(1_000), day),
            None,
            "a start time in the future makes the backup due"
        );
    }

    #[test]
    fn retry_delay_grows_and_is_capped_by_interval() {
        let day = Duration::from_secs(86_400);
        let waits = [0, 1, 5, 40].map(|failures| retry_delay(failures, day).as_secs());
        assert_eq!(waits, [60, 120, 1_920, 3_600]);
        assert_eq!(retry_delay(3, Duration::from_secs(5)), Duration::from_secs(5));
    }
}
