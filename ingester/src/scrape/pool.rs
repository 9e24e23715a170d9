//! The targets of one job: relabels what discovery finds, and runs a scrape loop for each owned target.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::Mutex;
use tricord_discovery::{Discovery, DiscoveryManager};
use tricord_http_client::HttpClient;
use tricord_relabel::LabelSet;
use tricord_scrape_targets::{
    ActiveTarget, ConfigError, ScrapeJob, ScrapePoolStatus, ScrapeTarget, TargetOwnership, build_target,
};
use xxhash_rust::xxh3::Xxh3;

use super::profiles::ProfileCandidate;
use super::target_loop::{LoopConfig, LoopHandle};
use super::writer::ScrapeWriter;

/// Maximum number of invalid targets that the status reports per job.
const MAX_TARGET_ERRORS: usize = 10;

/// The result of relabeling each discovered label set. `Ok(None)` is a dropped target.
type RelabelResults = HashMap<Arc<LabelSet>, Result<Option<ScrapeTarget>, ConfigError>>;
/// Identifies a target within its job: the hash of its labels, and its URL.
type TargetKey = (u64, reqwest::Url);

/// The targets of a job. Dropping the pool stops its scrape loops without staleness markers.
pub(super) struct ScrapePool {
    job: Arc<ScrapeJob>,
    client: HttpClient,
    discovery: Discovery,
    discovery_errors: Vec<String>,
    writer: Arc<ScrapeWriter>,
    relabeled: RelabelResults,
    /// Whether `relabeled` is from an earlier version of the job.
    is_outdated: bool,
    loops: BTreeMap<TargetKey, LoopHandle>,
}

impl ScrapePool {
    pub(super) fn new(job: Arc<ScrapeJob>, discovery: &DiscoveryManager, writer: Arc<ScrapeWriter>) -> Self {
        Self {
            client: HttpClient::new(job.http.clone()),
            discovery: discovery.subscribe(&job.sources),
            discovery_errors: Vec::new(),
            job,
            writer,
            relabeled: RelabelResults::default(),
            is_outdated: false,
            loops: BTreeMap::new(),
        }
    }

    /// Replaces the job after a reload. The old targets remain until the job's new sources have responded.
    pub(super) fn with_job(mut self, job: Arc<ScrapeJob>, discovery: &DiscoveryManager) -> Self {
        if Arc::ptr_eq(&job, &self.job) {
            return self;
        }
        if job.http != self.job.http {
            self.client = HttpClient::new(job.http.clone());
        }
        Self { discovery: discovery.subscribe(&job.sources), job, is_outdated: true, ..self }
    }

    /// Stops the scrape loops of a job that is no longer configured, and marks their series as stale.
    pub(super) fn remove(self) {
        self.loops.into_values().for_each(LoopHandle::remove);
    }

    pub(super) fn name(&self) -> &str {
        &self.job.name
    }

    /// Returns whether every discovery source has succeeded or failed once.
    pub(super) fn is_ready(&self) -> bool {
        self.discovery.is_ready()
    }

    /// Relabels the targets that are new since the last call. Returns whether targets or errors have changed.
    pub(super) async fn refresh_targets(&mut self) -> bool {
        if self.is_outdated && !self.is_ready() {
            return false;
        }
        let errors = self.discovery.errors();
        if !self.discovery.take_changed() && errors == self.discovery_errors {
            return false;
        }
        self.discovery_errors = errors;

        let mut known = std::mem::take(&mut self.relabeled);
        if std::mem::take(&mut self.is_outdated) {
            known.clear();
        }

        let job = self.job.clone();
        let discovered = self.discovery.targets();
        let relabel = move |labels: Arc<LabelSet>| {
            let result = known.remove(&labels).unwrap_or_else(|| build_target(&job, &labels));
            (labels, result)
        };
        self.relabeled = tricord_runtime::blocking(|| discovered.into_iter().map(relabel).collect()).await;
        true
    }

    /// Starts, updates and stops scrape loops, so that one runs for each owned target.
    pub(super) fn sync_loops(&mut self, ownership: &TargetOwnership) {
        // Several discovered label sets may yield one target. Choose the same one on every scraper.
        let mut targets: BTreeMap<TargetKey, (&ScrapeTarget, &Arc<LabelSet>)> = BTreeMap::new();
        for (discovered, result) in &self.relabeled {
            let Ok(Some(target)) = result else { continue };
            let key = (hash_labels(&target.labels), target.url.clone());
            let chosen = targets.entry(key).or_insert((target, discovered));
            if discovered < chosen.1 {
                *chosen = (target, discovered);
            }
        }

        let count = targets.len();
        let limit = self.job.settings.target_limit;
        let forced_error = (limit > 0 && count > limit)
            .then(|| format!("target_limit exceeded (number of targets: {count}, limit: {limit})"));

        let mut old_loops = std::mem::take(&mut self.loops);
        for (key, (target, discovered)) in targets {
            // A loop that is dropped here writes no staleness markers, because another scraper continues.
            let running = old_loops.remove(&key);
            if !ownership.owns(&self.job.name, key.0) {
                continue;
            }

            let status = match running.as_ref().map(LoopHandle::status) {
                Some(status) if status.target == *target => status,
                _ => Arc::new(ActiveTarget {
                    target: target.clone(),
                    discovered: Mutex::default(),
                    last_scrape: Mutex::default(),
                    profile_errors: Mutex::default(),
                }),
            };
            status.discovered.lock().clone_from(discovered);

            let config = LoopConfig {
                status,
                settings: self.job.settings.clone(),
                client: self.client.clone(),
                forced_error: forced_error.clone(),
            };
            let handle = match running {
                Some(handle) => handle.with_config(config),
                None => LoopHandle::start(config, key.0, self.writer.clone()),
            };
            self.loops.insert(key, handle);
        }

        old_loops.into_values().for_each(LoopHandle::remove);
    }

    /// Returns the targets that have opted in to profiling, including those of other scrapers.
    pub(super) fn profile_candidates(&self) -> impl Iterator<Item = ProfileCandidate<'_>> {
        self.relabeled.values().flatten().flatten().filter_map(|target| {
            let settings = target.profiles.as_ref()?.as_ref().ok()?;
            let hash = hash_labels(&target.labels);
            let scrape = self.loops.get(&(hash, target.url.clone())).and_then(LoopHandle::config);
            Some(ProfileCandidate { target, settings, hash, scrape })
        })
    }

    pub(super) fn status(&self) -> ScrapePoolStatus {
        let mut dropped = Vec::new();
        let mut invalid = Vec::new();
        for (discovered, result) in &self.relabeled {
            match result {
                Ok(Some(ScrapeTarget { profiles: Some(Err(error)), .. })) => invalid.push(error.clone()),
                Ok(Some(_)) => {}
                Ok(None) => dropped.push(discovered.clone()),
                Err(error) => invalid.push(error.to_string()),
            }
        }

        dropped.sort_unstable_by(|a, b| (a.get("__address__"), a).cmp(&(b.get("__address__"), b)));
        let dropped_count = dropped.len();
        if self.job.settings.keep_dropped_targets > 0 {
            dropped.truncate(self.job.settings.keep_dropped_targets);
        }

        invalid.sort_unstable();
        invalid.dedup();
        invalid.truncate(MAX_TARGET_ERRORS);

        ScrapePoolStatus {
            job: self.job.clone(),
            active: self.loops.values().map(LoopHandle::status).collect(),
            dropped,
            dropped_count,
            errors: [self.discovery_errors.clone(), invalid].concat(),
        }
    }
}

/// Returns the hash that determines a target's owner and offset. It must be the same in every version.
fn hash_labels(labels: &LabelSet) -> u64 {
    let mut hasher = Xxh3::new();
    for text in labels.iter().flat_map(|(name, value)| [name, value]) {
        hasher.update(text.as_bytes());
        hasher.update(&[0xff]);
    }
    hasher.digest()
}
