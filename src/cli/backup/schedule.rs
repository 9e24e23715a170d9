//! `tricord cluster backup --every …`: a process that takes backups for ever. When the next one is due is told by the newest
//! one in the place, so that a restart takes none too early, and none is missed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tricord_metadata_client::Cluster;
use tricord_runtime::{Metrics, bind, serve_http};

use super::folders;
use super::manifest::Manifest;
use super::place::Place;
use super::progress::Progress;
use super::take::{TakeArguments, take, tell, wait_for_map};
use crate::cli::{self, stderr};
use crate::config::Settings;
use crate::config::web_config::{self, AccessFile, WebConfigFile};
use crate::server::auth;
use crate::server::process::Process;

/// After the first failure it is tried again after so long, after each further one twice as long.
const AGAIN_FIRST: Duration = Duration::from_secs(60);
const AGAIN_MOST: Duration = Duration::from_secs(3_600);

// When backups are taken. Not a doc comment: that would become the help of the command.
#[derive(Clone, Debug, Args)]
pub(crate) struct Schedule {
    /// Go on for ever, with a backup every so often, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = at_least_a_second, conflicts_with = "data_nodes")]
    pub(crate) every: Option<Duration>,
    /// Serve /metrics and /health/live here, with --every
    #[arg(id = "metrics_listen", long = "http-listen", value_name = "HOST:PORT", requires = "every")]
    http_listen: Option<String>,
}

fn at_least_a_second(text: &str) -> Result<Duration, String> {
    match cli::seconds(text)? {
        every if every < Duration::from_secs(1) => Err("give a second or more".to_owned()),
        every => Ok(every),
    }
}

/// What the process says of its backups.
struct Numbers {
    last_success: Gauge,
    duration: Gauge,
    written: Counter,
    failures: Counter,
}

impl Numbers {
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

/// Takes backups until the process is stopped.
pub(crate) async fn follow(cluster: &Cluster, arguments: &TakeArguments, settings: &Settings) -> Result<()> {
    let every = arguments.schedule.every.context("--every is not given")?;
    // What is wrong with the arguments does not get better.
    Place::open(&arguments.into)?;
    let shutdown = crate::cli::os::shutdown_on_signals()?;
    let mut process = Process::new(settings.clone());
    let numbers = Numbers::new(&process.metrics);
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
            let wait = match once_due(cluster, arguments, every, &numbers).await {
                Ok(wait) => {
                    failures = 0;
                    wait
                }
                Err(error) => {
                    numbers.failures.inc();
                    let wait = again_after(failures, every);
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

/// Takes a backup unless there is one that is new enough; answers when the next one is due.
async fn once_due(
    cluster: &Cluster,
    arguments: &TakeArguments,
    every: Duration,
    numbers: &Numbers,
) -> Result<Duration> {
    let map = wait_for_map(cluster, arguments).await?;
    let place = Place::open(&arguments.into)?;
    if let Some(newest) = newest(&place, &map.cluster_id).await? {
        numbers.note(newest);
        if let Some(wait) = wait(newest, jiff::Timestamp::now(), every) {
            return Ok(wait);
        }
    }
    let started = Instant::now();
    let manifest = take(cluster, &map, arguments, Progress::for_log()).await?;
    numbers.duration.set(i64::try_from(started.elapsed().as_secs())?);
    numbers.written.inc_by(manifest.new_bytes());
    numbers.note(manifest.created.parse()?);
    tell(&manifest, arguments)?;
    Ok(every.saturating_sub(started.elapsed()))
}

/// When a cluster's newest backup was begun.
async fn newest(place: &Place, cluster_id: &str) -> Result<Option<jiff::Timestamp>> {
    for folder in folders::list(place).await?.iter().rev().filter(|folder| folder.is_whole()) {
        // A damaged one is as good as none.
        let Ok(manifest) = Manifest::read(place, &folder.name).await else { continue };
        if manifest.cluster_id == cluster_id {
            return Ok(Some(manifest.created.parse()?));
        }
    }
    Ok(None)
}

/// How long the next backup has time; `None` if it is due. One of the future tells that a clock was wrong.
fn wait(newest: jiff::Timestamp, now: jiff::Timestamp, every: Duration) -> Option<Duration> {
    let age = Duration::try_from(now.duration_since(newest)).ok()?;
    every.checked_sub(age).filter(|wait| !wait.is_zero())
}

fn again_after(failures: u32, every: Duration) -> Duration {
    AGAIN_FIRST.saturating_mul(2_u32.saturating_pow(failures)).min(AGAIN_MOST).min(every)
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
        let waits = [0, 1, 5, 40].map(|failures| again_after(failures, day).as_secs());
        assert_eq!(waits, [60, 120, 1_920, 3_600]);
        assert_eq!(again_after(3, Duration::from_secs(5)), Duration::from_secs(5));
    }
}
