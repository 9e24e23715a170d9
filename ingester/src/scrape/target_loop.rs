//! The task that scrapes one target on its schedule.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tricord_http_client::HttpClient;
use tricord_runtime::now_ms;
use tricord_scrape_targets::{ActiveTarget, ScrapeReport, ScrapeSettings};

use super::convert::{Scrape, ScrapeResult};
use super::fetch::fetch;
use super::labeler::SeriesLabeler;
use super::probe;
use super::series_cache::SeriesCache;
use super::writer::ScrapeWriter;

/// Offsets are multiples of this step. Scrapes that start together share timer wakeups and WAL syncs.
const OFFSET_STEP_MS: u64 = 250;
/// A scrape that starts later than this gets its actual time, so that rates stay accurate.
const MAX_START_DELAY_MS: i64 = 1000;

/// The inputs of a scrape loop, which may change between scrapes.
#[derive(Clone)]
pub(super) struct LoopConfig {
    pub(super) status: Arc<ActiveTarget>,
    pub(super) settings: Arc<ScrapeSettings>,
    pub(super) client: HttpClient,
    /// If set, every scrape fails with this error and sends no request.
    pub(super) forced_error: Option<String>,
}

/// Controls a scrape loop. Dropping it stops the loop after the running scrape, without staleness markers.
pub(super) struct LoopHandle {
    status: Arc<ActiveTarget>,
    /// `None` means that the target was removed.
    config: watch::Sender<Option<LoopConfig>>,
}

impl LoopHandle {
    /// Starts a loop. `target_hash` determines the offset of its scrapes.
    pub(super) fn start(config: LoopConfig, target_hash: u64, writer: Arc<ScrapeWriter>) -> Self {
        let (sender, updates) = watch::channel(Some(config.clone()));
        let handle = Self { status: config.status.clone(), config: sender };
        let target_loop = TargetLoop { config, target_hash, writer: writer.clone(), cache: None };
        writer.tasks.spawn(target_loop.run(updates));
        handle
    }

    pub(super) fn with_config(self, config: LoopConfig) -> Self {
        let status = config.status.clone();
        self.config.send_replace(Some(config));
        Self { status, ..self }
    }

    /// Stops the loop and marks the target's series as stale.
    pub(super) fn remove(self) {
        self.config.send_replace(None);
    }

    pub(super) fn status(&self) -> Arc<ActiveTarget> {
        self.status.clone()
    }

    pub(super) fn config(&self) -> Option<LoopConfig> {
        self.config.borrow().clone()
    }
}

struct TargetLoop {
    config: LoopConfig,
    target_hash: u64,
    writer: Arc<ScrapeWriter>,
    /// `None` before the first scrape.
    cache: Option<SeriesCache>,
}

impl TargetLoop {
    async fn run(mut self, mut updates: watch::Receiver<Option<LoopConfig>>) {
        let mut scheduled_ms = self.next_scrape_ms(now_ms());
        loop {
            // If the clock was set back during a scrape, the next one is too far away.
            scheduled_ms = scheduled_ms.min(self.next_scrape_ms(now_ms() + MAX_START_DELAY_MS));

            tokio::select! {
                biased;
                changed = updates.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let Some(config) = updates.borrow_and_update().clone() else { break };
                    let old = std::mem::replace(&mut self.config, config);
                    if old.status.target.interval != self.interval() {
                        scheduled_ms = self.next_scrape_ms(now_ms());
                    }
                }
                // Box the future, so that an idle target does not keep the memory of a running scrape.
                () = sleep(time_until(scheduled_ms)) => scheduled_ms = Box::pin(self.scrape_at(scheduled_ms)).await,
            }
        }

        Box::pin(self.mark_stale(scheduled_ms)).await;
    }

    fn interval(&self) -> Duration {
        self.config.status.target.interval
    }

    fn next_scrape_ms(&self, after_ms: i64) -> i64 {
        next_scrape_ms(after_ms, self.interval(), self.target_hash)
    }

    /// Runs the scrape that is due, and returns the time of the next one.
    async fn scrape_at(&mut self, scheduled_ms: i64) -> i64 {
        let start_ms = now_ms();
        let interval_ms = self.interval().as_millis() as i64;
        let delay_ms = start_ms - scheduled_ms;
        if delay_ms.abs() >= interval_ms {
            // The process was paused or overloaded, or the clock was changed.
            self.writer.metrics.skipped_scrapes.inc();
            return self.next_scrape_ms(start_ms);
        }
        let time_ms = if delay_ms.abs() <= MAX_START_DELAY_MS { scheduled_ms } else { start_ms };
        let report = self.scrape(time_ms).await;
        *self.config.status.last_scrape.lock() = Some(report);
        scheduled_ms + interval_ms
    }

    async fn scrape(&mut self, time_ms: i64) -> ScrapeReport {
        let LoopConfig { status, settings, client, forced_error } = &self.config;
        let ingester = &self.writer.ingester;
        let metrics = &self.writer.metrics;

        let started = Instant::now();
        let mut reservation = ingester.in_flight.begin();
        let mut probe_error = None;
        let response = match (forced_error, &settings.probe) {
            (Some(error), _) => Err(error.clone()),
            (None, Some(probe_settings)) => {
                let (body, error) = probe::run(client, &status.target, probe_settings).await;
                probe_error = error;
                Ok(body)
            }
            (None, None) => {
                fetch(client, &status.target, settings, ingester.config(), &mut reservation).await
            }
        };

        let mut report =
            ScrapeReport { start_ms: time_ms, duration: started.elapsed(), samples: 0, error: None };
        // Even if the target is not at fault, its alerts have no data, and only `up` can report that.
        let result = response.map_or_else(ScrapeResult::Failed, ScrapeResult::Response);

        let scrape = Scrape::new(self.labeler(), time_ms, report.duration, result);
        let cache = self.cache.take().unwrap_or_default();
        let (cache, summary) = self.writer.submit(scrape, cache, reservation).await;
        self.cache = Some(cache);

        metrics.scrapes.inc();
        metrics.failed_scrapes.inc_by(summary.error.is_some().into());

        (report.samples, report.error) = (summary.scraped, summary.error.or(probe_error));
        report
    }

    fn labeler(&self) -> SeriesLabeler {
        SeriesLabeler {
            target: self.config.status.clone(),
            settings: self.config.settings.clone(),
            normalizes_buckets: self.writer.ingester.config().scrape_normalize_buckets,
        }
    }

    /// Writes staleness markers at the time of the first scrape that did not happen.
    ///
    /// It waits for another interval first. If the target reappears on any scraper in time for that scrape,
    /// the real samples have the same timestamp as the markers, and they win because they arrive first. The
    /// primary also drops the marker of a series that another target has continued in the meantime.
    async fn mark_stale(mut self, missed_ms: i64) {
        let Some(cache) = self.cache.take() else { return };
        let delay = time_until(missed_ms) + self.interval().mul_f64(1.1);
        if tokio::time::timeout(delay, self.writer.draining.cancelled()).await.is_ok() {
            return;
        }

        // An exposed timestamp can be in the future.
        let first_ms = cache.newest_ms.saturating_add(1).min(missed_ms);
        let result = ScrapeResult::TargetRemoved { continuation: (first_ms, now_ms()) };
        let scrape = Scrape::new(self.labeler(), missed_ms, Duration::ZERO, result);
        self.writer.submit(scrape, cache, self.writer.ingester.in_flight.begin()).await;
    }
}

pub(super) fn time_until(time_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(time_ms - now_ms()).unwrap_or(0))
}

/// Returns the first scheduled time of a target after `after_ms`.
pub(super) fn next_scrape_ms(after_ms: i64, interval: Duration, target_hash: u64) -> i64 {
    let interval_ms = (interval.as_millis() as u64).max(1);
    let offset_ms = (target_hash % interval_ms / OFFSET_STEP_MS * OFFSET_STEP_MS) as i64;
    let interval_ms = interval_ms as i64;
    after_ms + interval_ms - (after_ms - offset_ms).rem_euclid(interval_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_depends_only_on_the_target_and_interval() {
        let interval = Duration::from_secs(15);
        for (after_ms, expected_ms) in [(0, 4250), (4249, 4250), (4250, 19_250), (1_500_000, 1_504_250)] {
            assert_eq!(next_scrape_ms(after_ms, interval, 34_321), expected_ms);
        }
        assert_eq!(next_scrape_ms(1050, Duration::from_millis(100), u64::MAX), 1100);
    }
}
