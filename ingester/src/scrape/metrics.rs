//! The scraper's own metrics.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tricord_runtime::Metrics;
use tricord_scrape_targets::ScrapePoolStatus;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct JobLabel {
    scrape_job: String,
}

/// The metrics that all jobs of a scraper share.
pub(super) struct ScrapeMetrics {
    targets: Family<JobLabel, Gauge>,
    discovery_errors: Family<JobLabel, Gauge>,
    pub(super) scrapes: Counter,
    pub(super) failed_scrapes: Counter,
    pub(super) skipped_scrapes: Counter,
    pub(super) dropped_samples: Counter,
    pub(super) buffered_bytes: Gauge,
    pub(super) profile_pulls: Counter,
    pub(super) failed_profile_pulls: Counter,
}

impl ScrapeMetrics {
    pub(super) fn new(registry: &Metrics) -> Self {
        Self {
            targets: registry.family("tricord_scrape_targets", "Targets that this ingester scrapes"),
            discovery_errors: registry
                .family("tricord_scrape_discovery_errors", "Failing discovery sources and invalid targets"),
            scrapes: registry.counter("tricord_scrapes_total", "Scrapes, including failed ones"),
            failed_scrapes: registry.counter("tricord_scrapes_failed_total", "Scrapes that set up to 0"),
            skipped_scrapes: registry.counter(
                "tricord_scrapes_skipped_total",
                "Scrapes that were skipped because the ingester was late",
            ),
            dropped_samples: registry.counter(
                "tricord_scrape_dropped_samples_total",
                "Scraped samples that were lost because they could be neither written nor buffered",
            ),
            buffered_bytes: registry
                .gauge("tricord_scrape_buffered_bytes", "Size of the scrapes that wait to be written again"),
            profile_pulls: registry
                .counter("tricord_profile_pulls_total", "Requests to pprof endpoints, including failed ones"),
            failed_profile_pulls: registry.counter(
                "tricord_profile_pulls_failed_total",
                "Requests to pprof endpoints that stored no profile",
            ),
        }
    }

    /// Replaces the per-job gauges.
    pub(super) fn record_targets(&self, pools: &[ScrapePoolStatus]) {
        self.targets.clear();
        self.discovery_errors.clear();
        for pool in pools {
            let label = JobLabel { scrape_job: pool.job.name.clone() };
            self.targets.get_or_create(&label).set(pool.active.len() as i64);
            self.discovery_errors.get_or_create(&label).set(pool.errors.len() as i64);
        }
    }
}
