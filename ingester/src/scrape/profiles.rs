//! Pulls profiles from the scrape targets that have opted in, periodically and when an incident requests them.
//!
//! The puller runs in its own tasks, so scrapes never wait for it. It keeps no profile to subtract from the
//! next one: the target computes the differences, so neither its restart nor a new owner can distort a total.
//!
//! `schedule` decides when a target is due, and `pull` fetches and writes one profile. Incidents request profiles
//! through the configuration store, which every ingester may read.

mod pull;
mod schedule;

use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tricord_metadata_client::{ObjectCollection, ProfileRequest};
use tricord_model::{Labels, series_identity};
use tricord_runtime::now_ms;
use tricord_scrape_targets::{PprofMode, ProfileSettings, ScrapeTarget};

use self::pull::ProfilePull;
use self::schedule::{PullSchedule, REQUEST_TTL_MS, TICK_INTERVAL};
use super::target_loop::LoopConfig;
use super::writer::ScrapeWriter;

/// The number of profiles that are read, decoded and written at a time.
const MAX_CONCURRENT_WRITES: usize = 16;
/// A request that names a whole service is served by this number of its instances, across all scrapers.
const MAX_TARGETS_PER_REQUEST: usize = 3;
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A target that has opted in.
pub(super) struct ProfileCandidate<'a> {
    pub(super) target: &'a ScrapeTarget,
    pub(super) settings: &'a Arc<ProfileSettings>,
    /// The hash that determines the target's owner and offset.
    pub(super) hash: u64,
    /// The inputs of the scrape loop, if this process scrapes the target.
    pub(super) scrape: Option<LoopConfig>,
}

/// A target whose profiles this process pulls.
struct OwnedTarget {
    settings: Arc<ProfileSettings>,
    hash: u64,
    scrape: LoopConfig,
}

/// The targets of all jobs that have opted in.
#[derive(Default)]
pub(super) struct ProfiledTargets {
    owned: Vec<Arc<OwnedTarget>>,
    /// The pprof URL of each target by its key in requests, including the targets of other scrapers.
    urls: HashMap<u64, Url>,
}

impl ProfiledTargets {
    /// Selects one target for each pprof URL, because a process that is scraped twice must be profiled once. Every
    /// scraper selects the same target.
    pub(super) fn new(mut candidates: Vec<ProfileCandidate<'_>>) -> Self {
        candidates.sort_by_key(|one| (one.target.url.port() != one.settings.url.port(), one.hash));

        let mut targets = Self::default();
        let mut selected = HashSet::default();
        for ProfileCandidate { target, settings, hash, scrape } in candidates {
            let labels = target.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let key = ProfileRequest::target_key(&Labels::from_pairs(series_identity(labels)));
            targets.urls.entry(key).or_insert_with(|| settings.url.clone());

            if selected.insert(&settings.url)
                && let Some(scrape) = scrape.filter(|scrape| scrape.forced_error.is_none())
            {
                targets.owned.push(Arc::new(OwnedTarget { settings: settings.clone(), hash, scrape }));
            }
        }
        targets
    }

    /// Returns the pprof URLs that the current requests select.
    fn requested_urls(&self, requests: &[ProfileRequest], now_ms: i64) -> HashSet<&Url> {
        let current = requests.iter().filter(|request| now_ms.abs_diff(request.time_ms) < REQUEST_TTL_MS);
        let urls = current.flat_map(|request| {
            request.targets.iter().filter_map(|key| self.urls.get(key)).take(MAX_TARGETS_PER_REQUEST)
        });
        urls.collect()
    }
}

/// Pulls profiles until the future is dropped, which also aborts the running pulls.
pub(super) async fn run(writer: Arc<ScrapeWriter>, mut targets: watch::Receiver<Arc<ProfiledTargets>>) {
    if targets.wait_for(|targets| !targets.owned.is_empty()).await.is_err() {
        return;
    }

    let requests = Mutex::default();
    tokio::join!(watch_requests(&writer, &requests), start_pulls(&writer, &targets, &requests));
}

/// Keeps `requests` equal to the tenant's requests in the configuration store.
async fn watch_requests(writer: &ScrapeWriter, requests: &Mutex<Vec<ProfileRequest>>) {
    let cluster = &writer.ingester.forwarder.cluster;
    let mut changes = cluster.subscribe_store();
    let mut stored = ObjectCollection::<ProfileRequest>::new(cluster.clone(), &writer.tenant);

    loop {
        if let Err(error) = stored.refresh().await {
            tracing::debug!(%error, "cannot read the profile requests; will retry");
            sleep(STORE_RETRY_INTERVAL).await;
            continue;
        }

        *requests.lock() = stored.objects().flatten().map(|(request, _)| request).collect();
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn start_pulls(
    writer: &Arc<ScrapeWriter>,
    targets: &watch::Receiver<Arc<ProfiledTargets>>,
    requests: &Mutex<Vec<ProfileRequest>>,
) {
    let write_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_WRITES));
    let mut schedules: HashMap<Url, PullSchedule> = HashMap::default();
    let mut pulls = JoinSet::new();

    loop {
        let now_ms = now_ms();
        let targets = Arc::clone(&targets.borrow());
        let requested = targets.requested_urls(&requests.lock(), now_ms);

        for target in &targets.owned {
            let settings = &target.settings;
            let schedule = schedules.entry(settings.url.clone()).or_insert_with(|| PullSchedule::new(now_ms));
            let start_ms =
                schedule.advance(now_ms, settings.interval(), target.hash, requested.contains(&settings.url));
            let Some(start_ms) = start_ms else { continue };

            let is_uncovered = schedule.cover(start_ms, settings.duration(PprofMode::Delta));
            for &endpoint in
                settings.endpoints.iter().filter(|one| is_uncovered || one.mode == PprofMode::Level)
            {
                let pull = ProfilePull {
                    writer: writer.clone(),
                    target: target.clone(),
                    endpoint,
                    start_ms,
                    cpu_lock: schedule.cpu_lock.clone(),
                    write_permits: write_permits.clone(),
                };
                pulls.spawn(pull.run());
            }
        }

        schedules.retain(|_, schedule| !schedule.is_expired(now_ms));
        while pulls.try_join_next().is_some() {}
        sleep(TICK_INTERVAL).await;
    }
}
