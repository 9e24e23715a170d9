//! The scraper: discovers the targets of a `prometheus.yml`, scrapes this ingester's share of them, and writes
//! the samples through the ordinary write path.
//!
//! Every scraper discovers all targets, and [`ScraperMembership`] decides which ones it owns. A target is scraped
//! at a fixed offset in its interval, which depends only on its labels, and its samples get that scheduled time.
//! If two scrapers own a target during a handover, they write the same timestamps and the first write wins.
//!
//! `pool` keeps one `target_loop` running for each owned target of a job. The loop gets a response from
//! `fetch`, turns it into shard batches with `convert`, and passes them to `writer`, which retries failed
//! writes in the background. `profiles` pulls the profiles of the targets that have opted in. For a job with probes,
//! `probe` takes the place of `fetch`.

mod convert;
mod fetch;
mod labeler;
mod metrics;
mod pool;
mod probe;
mod profiles;
mod series_cache;
mod target_loop;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tricord_discovery::DiscoveryManager;
use tricord_model::Tenant;
use tricord_runtime::{Metrics, Shutdown};
use tricord_scrape_targets::{ScrapeConfig, ScraperMembership, TargetOwnership, TargetRegistry};

use self::pool::ScrapePool;
use self::profiles::ProfiledTargets;
use self::writer::ScrapeWriter;
use crate::ingester::Ingester;

/// Interval for applying discovery changes. It bounds the relabeling work when targets change constantly.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// A new scraper takes over targets after its first discovery, or after this timeout.
const FIRST_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that a shutdown waits for running scrapes and their writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Scrapes targets for one tenant. Clones share their state.
#[derive(Clone)]
pub struct Scraper {
    writer: Arc<ScrapeWriter>,
    address: String,
    config: watch::Sender<ScrapeConfig>,
    registry: Arc<TargetRegistry>,
    profiled: watch::Sender<Arc<ProfiledTargets>>,
}

impl Scraper {
    /// Creates a scraper without jobs. `address` is the HTTP address at which proxies read its targets.
    #[must_use]
    pub fn new(ingester: Arc<Ingester>, tenant: Tenant, address: String, metrics: &Metrics) -> Self {
        Self {
            registry: Arc::new(TargetRegistry::new(tenant.clone())),
            writer: Arc::new(ScrapeWriter::new(ingester, tenant, metrics)),
            address,
            config: watch::Sender::default(),
            profiled: watch::Sender::default(),
        }
    }

    /// Replaces the configuration. Targets that remain keep their schedule and their series.
    pub fn apply(&self, config: ScrapeConfig) {
        self.registry.set_warnings(config.warnings.clone());
        self.config.send_if_modified(|current| {
            let has_same_jobs = current.jobs.iter().map(Arc::as_ptr).eq(config.jobs.iter().map(Arc::as_ptr));
            let is_modified = !has_same_jobs
                || current.is_incomplete != config.is_incomplete
                || current.unusable_jobs != config.unusable_jobs;
            *current = config;
            is_modified
        });
    }

    /// Returns the state of this scraper's targets.
    #[must_use]
    pub fn targets(&self) -> Arc<TargetRegistry> {
        self.registry.clone()
    }

    /// Scrapes until shutdown, and then hands the targets over to the other scrapers. `only_stored_jobs` must be set if
    /// this process has neither a file nor monitors.
    pub async fn run(self, only_stored_jobs: bool, shutdown: Shutdown) {
        let discovery = DiscoveryManager::default();
        let started = Instant::now();
        let mut configs = self.config.subscribe();
        let mut config = configs.borrow_and_update().clone();
        let mut pools = self.reconfigure(Vec::new(), &config, &discovery);

        let mut ticks = tokio::time::interval(SYNC_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !pools.iter().all(ScrapePool::is_ready) && started.elapsed() < FIRST_DISCOVERY_TIMEOUT {
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = ticks.tick() => {}
            }
        }

        let cluster = self.writer.ingester.forwarder.cluster.clone();
        let membership = ScraperMembership::join(
            cluster,
            self.writer.tenant.clone(),
            self.address.clone(),
            only_stored_jobs,
        );
        membership.set_unusable_jobs(&config.unusable_jobs);
        let mut ownership = membership.ownership();
        let mut owned = ownership.borrow_and_update().clone();
        let mut is_forced = true;
        if !config.is_incomplete {
            membership.take_over();
        }

        let puller = tokio::spawn(profiles::run(self.writer.clone(), self.profiled.subscribe()));

        loop {
            let knows_all_targets = !config.is_incomplete && pools.iter().all(ScrapePool::is_ready);
            self.sync(&mut pools, &owned, is_forced).await;
            if knows_all_targets {
                membership.take_over();
            }

            is_forced = tokio::select! {
                () = shutdown.cancelled() => break,
                Ok(()) = configs.changed() => {
                    config = configs.borrow_and_update().clone();
                    pools = self.reconfigure(pools, &config, &discovery);
                    membership.set_unusable_jobs(&config.unusable_jobs);
                    true
                }
                Ok(()) = ownership.changed() => {
                    owned = ownership.borrow_and_update().clone();
                    true
                }
                _ = ticks.tick() => false,
            };
        }

        // Keep scraping until the other scrapers have taken over.
        membership.leave().await;
        puller.abort();
        drop(pools);
        self.writer.drain(DRAIN_TIMEOUT).await;
    }

    /// Returns a pool for each job, reusing the pool of the same name. The targets of other pools are removed.
    fn reconfigure(
        &self,
        old_pools: Vec<ScrapePool>,
        config: &ScrapeConfig,
        discovery: &DiscoveryManager,
    ) -> Vec<ScrapePool> {
        let mut old_pools: BTreeMap<String, ScrapePool> =
            old_pools.into_iter().map(|pool| (pool.name().to_owned(), pool)).collect();
        let pools = config.jobs.iter().map(|job| match old_pools.remove(&job.name) {
            Some(pool) => pool.with_job(job.clone(), discovery),
            None => ScrapePool::new(job.clone(), discovery, self.writer.clone()),
        });
        let pools = pools.collect();
        old_pools.into_values().for_each(ScrapePool::remove);
        pools
    }

    /// Starts and stops scrape loops in the pools whose targets have changed, or in all pools if `is_forced`.
    async fn sync(&self, pools: &mut [ScrapePool], ownership: &TargetOwnership, is_forced: bool) {
        let mut has_changed = is_forced;
        for pool in pools.iter_mut() {
            if pool.refresh_targets().await || is_forced {
                pool.sync_loops(ownership);
                has_changed = true;
            }
        }
        if has_changed {
            let statuses: Vec<_> = pools.iter().map(ScrapePool::status).collect();
            self.writer.metrics.record_targets(&statuses);
            self.registry.set_pools(statuses);

            let candidates = pools.iter().flat_map(ScrapePool::profile_candidates).collect();
            self.profiled.send_replace(Arc::new(ProfiledTargets::new(candidates)));
        }
    }
}
