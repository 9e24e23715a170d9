//! `tricord cluster backup --every`: creates backups periodically. The newest backup in the location
//! determines when the next one is due, so a restart neither repeats nor skips a backup.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tricord_backup::{Reporter, newest_backup_time};
use tricord_http_server::{bind, serve_http};
use tricord_metadata_client::Cluster;
use tricord_runtime::Metrics;

use super::create::{BackupArguments, create, print_summary, wait_for_map};
use super::{REPORTER, open_location};
use crate::cli::{os, stderr};
use crate::config::{AccessFile, Settings, WebConfigFile, web_config};
use crate::server::auth;
use crate::server::process::Process;

/// The delay after the first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);
/// Reports progress rarely, because stderr is a log.
const LOG_REPORTER: Reporter = Reporter { progress_interval: Duration::from_secs(600), ..REPORTER };

/// The metrics of scheduled backups.
struct BackupMetrics {
    last_success: Gauge,
    duration: Gauge,
    written: Counter,
    failures: Counter,
}

impl BackupMetrics {
    fn new(metrics: &Metrics) -> Self {
        Self {
            last_success: metrics.gauge(
                "tricord_backup_last_success_timestamp_seconds",
                "When the newest backup in the place was begun; 0 where there is none",
            ),
            duration: metrics.gauge("tricord_backup_last_duration_seconds", "How long the last backup took"),
            written: metrics.counter("tricord_backup_written_bytes_total", "Bytes of new files of backups"),
            failures: metrics.counter("tricord_backup_failures_total", "Backups that failed"),
        }
    }

    fn note(&self, newest: jiff::Timestamp) {
        self.last_success.set(newest.as_second());
    }
}

/// Creates backups periodically until shutdown.
pub(crate) async fn run(cluster: &Cluster, arguments: &BackupArguments, settings: &Settings) -> Result<()> {
    let every = arguments.schedule.every.context("--every is not given")?;
    // Fail immediately on an invalid location, because retrying cannot fix it.
    open_location(&arguments.into)?;
    let shutdown = os::shutdown_on_signals()?;
    let mut process = Process::new(settings.clone());
    let metrics = BackupMetrics::new(&process.metrics);
    if let Some(file) = web_config::open_peers(&settings.rpc_tls)? {
        auth::follow_peers(file, &mut process);
    }
    if let Some(address) = &arguments.schedule.http_listen {
        let listener = bind(address, "--http-listen").await?;
        if let Some(file) = WebConfigFile::open(&settings.web_config)? {
            auth::follow_web_config(file, &mut process);
        }
        if let Some(file) = AccessFile::open(&settings.access)? {
            auth::follow_access(file, &mut process);
        }
        let router = process.health.router(&process.metrics);
        let (front, web) = (process.front.clone(), process.web.clone());
        process.on_front(async move { Ok(serve_http(listener, router, front, web).await?) });
    }
    let repeating = async {
        let mut failures = 0;
        loop {
            let wait = match backup_if_due(cluster, arguments, every, &metrics).await {
                Ok(wait) => {
                    failures = 0;
                    wait
                }
                Err(error) => {
                    metrics.failures.inc();
                    let wait = retry_delay(failures, every);
                    failures += 1;
                    stderr::print(&format!(
                        "tricord: there is no backup: {error:#}; the next try is in {} s\n",
                        wait.as_secs()
                    ));
                    wait
                }
            };
            tokio::time::sleep(wait).await;
        }
    };
    tokio::select! {
        ended = process.run(shutdown) => ended,
        () = repeating => Ok(()),
    }
}

/// Creates a backup if one is due, and returns the time until the next backup.
async fn backup_if_due(
    cluster: &Cluster,
    arguments: &BackupArguments,
    every: Duration,
    metrics: &BackupMetrics,
) -> Result<Duration> {
    let map = wait_for_map(cluster, arguments).await?;
    let location = open_location(&arguments.into)?;
    if let Some(newest) = newest_backup_time(&location, &map.cluster_id).await? {
        metrics.note(newest);
        if let Some(wait) = wait(newest, jiff::Timestamp::now(), every) {
            return Ok(wait);
        }
    }
    let started = Instant::now();
    let manifest = create(cluster, &map, arguments, LOG_REPORTER).await?;
    metrics.duration.set(i64::try_from(started.elapsed().as_secs())?);
    metrics.written.inc_by(manifest.new_bytes());
    metrics.note(manifest.created.parse()?);
    print_summary(&manifest, arguments)?;
    Ok(every.saturating_sub(started.elapsed()))
}

/// Returns the time until the next backup, or `None` if it is due. A start time in the future indicates clock
/// skew, so it also makes the backup due.
fn wait(newest: jiff::Timestamp, now: jiff::Timestamp, every: Duration) -> Option<Duration> {
    let age = Duration::try_from(now.duration_since(newest)).ok()?;
    every.checked_sub(age).filter(|wait| !wait.is_zero())
}

fn retry_delay(failures: u32, every: Duration) -> Duration {
    INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_BACKOFF).min(every)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_backup_is_due_by_the_newest_one() {
        let at = |second| jiff::Timestamp::from_second(second).unwrap();
        let day = Duration::from_secs(86_400);
        assert_eq!(wait(at(1_000), at(1_100), day), Some(Duration::from_secs(86_300)));
        assert_eq!(wait(at(1_000), at(90_000), day), None);
        assert_eq!(wait(at(1_001), at(1_000), day), None, "a clock was wrong");
    }

    #[test]
    fn failures_are_tried_again_sooner_than_the_next_backup() {
        let day = Duration::from_secs(86_400);
        let waits = [0, 1, 5, 40].map(|failures| retry_delay(failures, day).as_secs());
        assert_eq!(waits, [60, 120, 1_920, 3_600]);
        assert_eq!(retry_delay(3, Duration::from_secs(5)), Duration::from_secs(5));
    }
}
