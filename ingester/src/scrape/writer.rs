//! Writes scrapes in the background, and buffers them in memory while their shards are unavailable.
//!
//! The buffer holds responses as they were received, which usually means compressed. A retry decodes the
//! response again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tricord_model::Tenant;
use tricord_runtime::{Backoff, LogLimiter, MemoryBudget, Metrics, Shutdown};

use super::convert::{Scrape, ScrapeSummary};
use super::metrics::ScrapeMetrics;
use super::series_cache::SeriesCache;
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::route::RoutedRequest;

/// The number of buffered scrapes that are retried at a time. The others wait in order.
const RETRY_CONCURRENCY: usize = 8;
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Approximate memory of a task that waits in the buffer.
const TASK_BYTES: usize = 2048;
/// The buffer may use at most the process' memory limit divided by this value.
const BUFFER_MEMORY_DIVISOR: u64 = 8;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The destination of a scraper's samples.
pub(super) struct ScrapeWriter {
    pub(super) ingester: Arc<Ingester>,
    pub(super) tenant: Tenant,
    pub(super) metrics: ScrapeMetrics,
    /// The scrape loops and the writes.
    pub(super) tasks: TaskTracker,
    /// Triggered when the scraper stops.
    pub(super) draining: Shutdown,
    buffer: MemoryBudget,
    retry_permits: Semaphore,
    delay_log_limiter: LogLimiter,
    drop_log_limiter: LogLimiter,
    rejection_log_limiter: LogLimiter,
}

impl ScrapeWriter {
    pub(super) fn new(ingester: Arc<Ingester>, tenant: Tenant, metrics: &Metrics) -> Self {
        let max_bytes = ingester.in_flight.process_limit() / BUFFER_MEMORY_DIVISOR;
        Self {
            buffer: MemoryBudget::new(ingester.config().scrape_buffer_bytes.as_u64().min(max_bytes)),
            ingester,
            tenant,
            metrics: ScrapeMetrics::new(metrics),
            tasks: TaskTracker::new(),
            draining: Shutdown::new(),
            retry_permits: Semaphore::new(RETRY_CONCURRENCY),
            delay_log_limiter: LogLimiter::new(LOG_INTERVAL),
            drop_log_limiter: LogLimiter::new(LOG_INTERVAL),
            rejection_log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Converts a scrape and starts its write. Returns the updated cache without waiting for the shards.
    pub(super) async fn submit(
        self: &Arc<Self>,
        mut scrape: Scrape,
        mut cache: SeriesCache,
        mut reservation: InFlightReservation,
    ) -> (SeriesCache, ScrapeSummary) {
        let bytes = scrape.input_bytes();
        // Do not wait for a shard map here, because that would delay the next scrape.
        let mut router = self.ingester.new_router(&self.tenant, bytes * 16, Instant::now()).await.ok();

        let convert = move || {
            scrape.route_first(&mut cache, router.as_mut(), &mut reservation);
            (scrape, cache, router.map(|router| router.finish()), reservation)
        };
        let (scrape, cache, routed, reservation) =
            self.ingester.run_cpu_work(&self.tenant, bytes, convert).await;

        let summary = scrape.summary.clone();
        self.tasks.spawn(self.clone().write(Arc::new(scrape), routed, reservation));
        (cache, summary)
    }

    /// Waits up to `timeout` for running scrapes and writes.
    pub(super) async fn drain(&self, timeout: Duration) {
        self.draining.trigger();
        self.tasks.close();
        if tokio::time::timeout(timeout, self.tasks.wait()).await.is_err() {
            tracing::warn!(scrapes = self.tasks.len(), "stopping before all scrapes have been written");
        }
    }

    async fn write(
        self: Arc<Self>,
        scrape: Arc<Scrape>,
        routed: Option<RoutedRequest>,
        reservation: InFlightReservation,
    ) {
        let mut result = match routed {
            Some(routed) => Box::pin(self.send(&scrape, routed)).await,
            None => {
                Err(overloaded("the shard map is not available, or the tenant is rate limited".to_owned()))
            }
        };
        drop(reservation);

        if let Err(error) = result.as_ref().map_err(Error::clone)
            && error.retryable()
        {
            result = self.buffer_and_retry(&scrape, error).await;
        }

        if let Err(error) = result {
            self.metrics.dropped_samples.inc_by(scrape.sample_count() as u64);
            if let Some(suppressed) = self.drop_log_limiter.should_log() {
                tracing::warn!(%error, suppressed, "dropping a scrape that cannot be written or buffered");
            }
        }
    }

    /// Retries a scrape until it is written or fails permanently. Returns `error` if the buffer is full.
    async fn buffer_and_retry(&self, scrape: &Arc<Scrape>, error: Error) -> Result<(), Error> {
        if let Some(suppressed) = self.delay_log_limiter.should_log() {
            tracing::warn!(%error, suppressed, "a scrape cannot be written now");
        }

        let bytes = scrape.memory_bytes() + TASK_BYTES;
        let _buffered = self.buffer.try_reserve(bytes as u64).ok_or(error)?;
        let mut reservation = self.ingester.in_flight.begin();
        reservation.grow(bytes)?;
        self.metrics.buffered_bytes.inc_by(bytes as i64);

        let _permit = self.retry_permits.acquire().await;
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        let attempt = async || self.send(scrape, self.route_with_labels(scrape).await?.0).await;
        let result = loop {
            match Box::pin(attempt()).await {
                Err(error) if error.retryable() => tokio::time::sleep(backoff.next_delay()).await,
                result => break result,
            }
        };

        self.metrics.buffered_bytes.dec_by(bytes as i64);
        result
    }

    async fn send(&self, scrape: &Arc<Scrape>, mut routed: RoutedRequest) -> Result<(), Error> {
        for shard_batch in routed.rounds.iter_mut().flatten() {
            shard_batch.continuation = scrape.continuation();
        }

        let ingester = &self.ingester;
        let deadline = self.ingester.deadline();
        let mut forwarded = ingester.send(&self.tenant, routed, deadline).await?;
        if forwarded.needs_labels() {
            match self.route_with_labels(scrape).await {
                Ok((routed, _reservation)) => {
                    ingester.resend_with_labels(&self.tenant, routed, deadline, &mut forwarded).await;
                }
                Err(error) => forwarded.fail_resend(&error),
            }
        }

        let reasons = ingester.finish(forwarded, "scrape")?.rejected.reasons;
        if !reasons.is_empty()
            && let Some(suppressed) = self.rejection_log_limiter.should_log()
        {
            let [job, instance] =
                ["job", "instance"].map(|name| scrape.target_labels().get(name).map(String::as_str));
            tracing::warn!(
                job,
                instance,
                reasons = reasons.join("; "),
                suppressed,
                "scraped samples were rejected"
            );
        }
        Ok(())
    }

    async fn route_with_labels(
        &self,
        scrape: &Arc<Scrape>,
    ) -> Result<(RoutedRequest, InFlightReservation), Error> {
        let ingester = &self.ingester;
        let scrape = scrape.clone();
        let bytes = scrape.input_bytes();
        let mut router = ingester.new_router(&self.tenant, bytes * 16, ingester.deadline()).await?;
        let mut reservation = ingester.in_flight.begin();
        let route = move || {
            scrape.route_again(&mut router, &mut reservation).map_err(overloaded)?;
            Ok((router.finish(), reservation))
        };
        // Building labels costs several times as much as a cache lookup.
        ingester.run_cpu_work(&self.tenant, bytes * 8, route).await
    }
}

fn overloaded(message: String) -> Error {
    Error::Overloaded { message, retry_after: MAX_BACKOFF }
}
