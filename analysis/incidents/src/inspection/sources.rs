//! The times at which the sources of a tenant sent data, according to the resource catalog.
//!
//! The catalog has the first and the last time in each bucket of 10 minutes. The pause across the boundary of two buckets
//! is therefore exact, and serves as a sample of the pauses that are usual for a source.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use tricord_api::types::entities::EntityId;
use tricord_correlation::period::{MAX_REGULAR_INTERVAL_MS, MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{SystemReader, Timeline, host_entity, host_name, service_entity};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::{Labels, Signal};

use super::context::{HistoryKind, InspectionContext, metric_summary_key, round_down};
use super::rule_results::{BUCKET_MS, load_sent};

/// The number of boundaries at which pauses are sampled.
const SAMPLED_BOUNDARIES: i64 = 3;
/// Silence must be this multiple of the longest sampled pause. Metrics are periodic, and other signals are not.
const METRIC_PAUSE_FACTOR: i64 = 3;
const EVENT_PAUSE_FACTOR: i64 = 10;
/// Data is late if its usual pause is exceeded by more than this.
const MAX_JITTER_MS: i64 = 15_000;
/// A source with data in consecutive buckets is overdue after this time at the latest.
pub(super) const MAX_USUAL_SILENCE_MS: i64 = 3 * BUCKET_MS;
/// The sources of one outage stop within this time of each other.
pub(super) const MAX_STOP_SPREAD_MS: i64 = 3 * MINUTE_MS;
/// The share of the sources that an outage stops. Others may use a different path, such as scraping.
pub(super) const MIN_OUTAGE_SHARE: f64 = 0.75;
/// The estimated size of a cached metric name.
const METRIC_NAME_BYTES: usize = 64;

/// The data of a service or of a host, in one signal or in all.
#[derive(Clone, Debug)]
pub(super) struct SourceActivity<'a> {
    pub(super) entity: EntityId,
    pub(super) first_seen_ms: i64,
    /// The entry with the newest data.
    pub(super) latest: &'a CatalogEntry,
}

impl SourceActivity<'_> {
    pub(super) fn last_seen_ms(&self) -> i64 {
        self.latest.last_seen_ms
    }
}

pub(super) fn can_have_requests(signal: Signal) -> bool {
    matches!(signal, Signal::Traces | Signal::Metrics)
}

/// Returns the service of an entry, or else its host.
pub(super) fn source_entity(entry: &CatalogEntry) -> EntityId {
    let resource = &entry.resource;
    match resource.service.as_str() {
        "" => host_entity(&resource.environment, host_name(resource)),
        _ => service_entity(&ServiceId::from(resource)),
    }
}

/// Returns the host of an entry, unless that is for a pod. Kubernetes reports the state of the nodes that run pods.
pub(super) fn entry_host(entry: &CatalogEntry) -> Option<EntityId> {
    let resource = &entry.resource;
    resource.pod.is_empty().then(|| host_entity(&resource.environment, host_name(resource)))
}

/// Returns the sources that sent `signal`, or any signal, sorted by their last data.
pub(super) fn list_sources(entries: &[CatalogEntry], signal: Option<Signal>) -> Vec<SourceActivity<'_>> {
    list_activity(entries, signal, |entry| Some(source_entity(entry)))
}

/// Like [`list_sources`], for the hosts of all sources. One service, such as the job of an exporter, can have many hosts.
pub(super) fn list_hosts(entries: &[CatalogEntry], signal: Option<Signal>) -> Vec<SourceActivity<'_>> {
    list_activity(entries, signal, entry_host)
}

fn list_activity(
    entries: &[CatalogEntry],
    signal: Option<Signal>,
    entity_of: fn(&CatalogEntry) -> Option<EntityId>,
) -> Vec<SourceActivity<'_>> {
    let sent =
        entries.iter().filter(|entry| entry.is_original() && signal.is_none_or(|own| own == entry.signal));

    let mut sources: BTreeMap<EntityId, SourceActivity<'_>> = BTreeMap::new();
    for entry in sent {
        let Some(entity) = entity_of(entry) else { continue };
        let new =
            || SourceActivity { entity: entity.clone(), first_seen_ms: entry.first_seen_ms, latest: entry };
        let source = sources.entry(entity.clone()).or_insert_with(new);
        source.first_seen_ms = source.first_seen_ms.min(entry.first_seen_ms);
        if entry.last_seen_ms > source.last_seen_ms() {
            source.latest = entry;
        }
    }

    let mut sources: Vec<_> = sources.into_values().filter(|source| !source.entity.name.is_empty()).collect();
    sources.sort_by_key(SourceActivity::last_seen_ms);
    sources
}

/// Returns the sources that stopped together before `silent_since_ms`, if they were nearly all that ran then or run now.
pub(super) fn find_common_stop<'a, 'b>(
    sources: &'a [SourceActivity<'b>],
    silent_since_ms: i64,
) -> Option<&'a [SourceActivity<'b>]> {
    let silent = sources.partition_point(|source| source.last_seen_ms() < silent_since_ms);
    let groups = (0..silent).map(|last| {
        let earliest_ms = sources[last].last_seen_ms() - MAX_STOP_SPREAD_MS;
        sources.partition_point(|source| source.last_seen_ms() < earliest_ms)..last + 1
    });

    let outages =
        groups.filter(|group| group.len() as f64 >= MIN_OUTAGE_SHARE * (sources.len() - group.start) as f64);
    outages.max_by_key(ExactSizeIterator::len).map(|group| &sources[group])
}

/// Returns whether any resource sent its metrics only every few minutes, shortly before `time_ms`.
async fn has_rare_samples(session: &CorrelationSession<'_>, time_ms: i64) -> Result<bool, Error> {
    let boundary_ms = round_down(time_ms - MINUTE_MS - MAX_SCRAPE_INTERVAL_MS, BUCKET_MS);
    let before = Period { start_ms: boundary_ms - MAX_SCRAPE_INTERVAL_MS, end_ms: boundary_ms - 1 };
    let after = Period { start_ms: boundary_ms, end_ms: boundary_ms + MAX_SCRAPE_INTERVAL_MS };

    let fork = session.fork();
    let compute = async {
        let is_measured = |entry: &CatalogEntry| entry.signal == Signal::Metrics && !entry.is_span_metrics();
        let earlier = fork.list_resources(before).await?.into_iter().filter(is_measured);
        let last_ms: HashMap<Labels, i64> = earlier.map(|entry| (entry.labels, entry.last_seen_ms)).collect();

        let later = fork.list_resources(after).await?.into_iter().filter(is_measured);
        let mut pauses_ms = later.filter_map(|entry| Some(entry.first_seen_ms - last_ms.get(&entry.labels)?));
        Ok(vec![pauses_ms.any(|pause_ms| pause_ms > MAX_REGULAR_INTERVAL_MS)])
    };

    let key = metric_summary_key("rare samples".to_owned(), after.end_ms);
    Ok(session.load_summary(key, 0, &fork, Box::pin(compute)).await?[0])
}

/// Returns the metrics that may have rare samples.
#[tricord_runtime::boxed_future]
pub(super) async fn find_rare_metrics(context: &InspectionContext<'_>) -> Result<Vec<String>, Error> {
    if has_rare_samples(context.session, context.window.end_ms).await? {
        return Ok(context.reader.metric_names().iter().cloned().collect());
    }

    // The catalog does not show the rare samples of a resource that sends frequent ones too.
    let time_ms = context.settled_time_ms(BUCKET_MS);
    let timeline = Timeline::until(time_ms, MINUTE_MS, 1);

    let fork = context.fork_for_history(HistoryKind::SampleIntervals);
    let probe = async {
        let directory = &context.resources.directory;
        let reader = SystemReader::new(&fork, &context.request.definitions, directory, &timeline).await?;
        reader.find_rare_metrics().await
    };
    let compute = async { Ok(fork.skip_failed("the search for rare samples", probe.await)) };

    let key = metric_summary_key("rare metrics".to_owned(), time_ms);
    Ok(context.session.load_summary(key, METRIC_NAME_BYTES, &fork, Box::pin(compute)).await?.to_vec())
}

/// The first and the last time of each signal in one bucket.
#[derive(Default)]
struct BucketActivity {
    /// By source or host.
    sources: BTreeMap<(EntityId, Signal), Period>,
    /// By catalog entry. The instances of a source send at different times, so only these show their intervals.
    resources: HashMap<(Labels, Signal), Period>,
}

/// Tests whether silence is unusual. It loads each bucket at most once.
pub(super) struct PauseSampler<'a> {
    session: &'a CorrelationSession<'a>,
    time_ms: i64,
    buckets: BTreeMap<i64, BucketActivity>,
}

impl<'a> PauseSampler<'a> {
    pub(super) fn new(session: &'a CorrelationSession<'a>, time_ms: i64) -> Self {
        Self { session, time_ms, buckets: BTreeMap::new() }
    }

    async fn load_bucket(&self, index: i64) -> Result<BucketActivity, Error> {
        let period = Period { start_ms: index * BUCKET_MS, end_ms: (index + 1) * BUCKET_MS - 1 };
        let entries = load_sent(self.session, period).await?;

        let mut activity = BucketActivity::default();
        for signal in Signal::ALL {
            for source in
                list_hosts(&entries, Some(signal)).into_iter().chain(list_sources(&entries, Some(signal)))
            {
                let period = Period { start_ms: source.first_seen_ms, end_ms: source.last_seen_ms() };
                activity.sources.insert((source.entity, signal), period);
            }
        }
        for entry in entries {
            let period = Period { start_ms: entry.first_seen_ms, end_ms: entry.last_seen_ms };
            activity.resources.insert((entry.labels, entry.signal), period);
        }
        Ok(activity)
    }

    async fn load_buckets(&mut self, first: i64, last: i64) -> Result<(), Error> {
        for index in first..=last {
            if !self.buckets.contains_key(&index) {
                let activity = self.load_bucket(index).await?;
                self.buckets.insert(index, activity);
            }
        }
        Ok(())
    }

    /// Returns when the next data of an entry is due, according to its pauses after the loaded `buckets`.
    fn due_ms(&self, entry: &CatalogEntry, buckets: Range<i64>) -> i64 {
        let key = (entry.labels.clone(), entry.signal);
        let pauses_ms = buckets.filter_map(|index| {
            let [before, after] = [index, index + 1].map(|index| self.buckets[&index].resources.get(&key));
            Some(after?.start_ms - before?.end_ms)
        });

        // A longer pause may have been an outage. Without any, the data counts as continuous.
        entry.last_seen_ms + pauses_ms.min().unwrap_or(0) + MAX_JITTER_MS
    }

    /// Returns whether any metrics or spans of `entries` were due at `since_ms` or later, and have not arrived.
    pub(super) async fn has_late_requests(
        &mut self,
        entries: &[CatalogEntry],
        since_ms: i64,
    ) -> Result<bool, Error> {
        let last = self.time_ms / BUCKET_MS;
        let first = last - SAMPLED_BOUNDARIES;
        self.load_buckets(first, last).await?;

        let is_late =
            |entry: &CatalogEntry| (since_ms..self.time_ms).contains(&self.due_ms(entry, first..last));
        Ok(entries
            .iter()
            .any(|entry| entry.is_original() && can_have_requests(entry.signal) && is_late(entry)))
    }

    /// Returns whether a source has been silent for much longer than it used to pause in one of `signals`. It must have run
    /// across at least `min_boundaries` boundaries.
    pub(super) async fn is_overdue(
        &mut self,
        source: &SourceActivity<'_>,
        signals: &[Signal],
        min_boundaries: i64,
    ) -> Result<bool, Error> {
        let last = source.last_seen_ms() / BUCKET_MS;
        let first = (source.first_seen_ms / BUCKET_MS).max(last - SAMPLED_BOUNDARIES);
        if last - first < min_boundaries {
            return Ok(false);
        }

        self.load_buckets(first, last).await?;

        // Instances with a long interval can send just before and just after every boundary.
        if source.latest.signal == Signal::Metrics && self.time_ms < self.due_ms(source.latest, first..last) {
            return Ok(false);
        }

        let silence_ms = self.time_ms - source.last_seen_ms();
        let is_overdue = |signal: &Signal| {
            let key = (source.entity.clone(), *signal);
            let factor = if *signal == Signal::Metrics { METRIC_PAUSE_FACTOR } else { EVENT_PAUSE_FACTOR };
            (first..last).all(|index| {
                let [before, after] = [index, index + 1].map(|index| self.buckets[&index].sources.get(&key));
                before.zip(after).is_some_and(|(before, after)| {
                    (factor * (after.start_ms - before.end_ms)).min(MAX_USUAL_SILENCE_MS) <= silence_ms
                })
            })
        };
        Ok(signals.iter().any(is_overdue))
    }
}
