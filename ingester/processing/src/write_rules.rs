//! Write relabeling of metrics: compiles each tenant's rules once per revision, and tracks what they discard.
//!
//! The rules are part of the shard map, so an ingester that can route a request also has its rules. The router
//! applies them before limits and routing.

mod collisions;

use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tricord_model::{Sample, SampleValue, SeriesData, Tenant};
use tricord_relabel::{WriteRules, WriteRulesError};
use tricord_routing::ShardMap;

use crate::outcome::WrittenCounts;
use collisions::{CollisionDetector, RecentSamples};

/// Rules that the first request compiles, while concurrent requests wait.
type LazyRules = Arc<OnceCell<Result<Arc<WriteRules>, WriteRulesError>>>;

/// Cache of compiled rules, which all requests of an ingester share.
#[derive(Default)]
pub struct WriteRuleCache {
    /// A revision identifies both the tenant and the text of its rules.
    by_revision: Mutex<HashMap<u64, LazyRules>>,
    recent_samples: Arc<RecentSamples>,
}

impl WriteRuleCache {
    /// Returns the rules that `map` has for `tenant`, if any.
    ///
    /// # Errors
    /// A message for the client if the rules do not compile, which is possible only if a proxy of another
    /// version validated them.
    pub async fn for_request(&self, map: &ShardMap, tenant: &Tenant) -> Result<Option<RequestRules>, String> {
        let Some(stored) = map.write_rules.get(tenant.as_str()) else { return Ok(None) };
        let lazy_rules = self.entry(map, stored.revision);
        let text = Arc::clone(&stored.text);
        let compile = move || tricord_runtime::blocking(move || WriteRules::parse(&text).map(Arc::new));
        let rules = lazy_rules.get_or_init(compile).await.clone().map_err(|error| {
            format!("cannot compile the write relabeling rules of tenant {tenant}; replace them: {error}")
        })?;
        let collisions = CollisionDetector::new(Arc::clone(&self.recent_samples), stored.revision);
        Ok(Some(RequestRules { revision: stored.revision, rules, collisions }))
    }

    /// Returns the entry for `revision`. Adding an entry evicts the revisions that `map` has replaced.
    fn entry(&self, map: &ShardMap, revision: u64) -> LazyRules {
        let mut entries = self.by_revision.lock();
        if !entries.contains_key(&revision) {
            entries.retain(|cached, _| {
                *cached > map.version || map.write_rules.values().any(|rules| rules.revision == *cached)
            });
        }
        Arc::clone(entries.entry(revision).or_default())
    }
}

/// The rules that apply to one request, with the request's collision state.
#[derive(Debug)]
pub struct RequestRules {
    pub(crate) revision: u64,
    pub(crate) rules: Arc<WriteRules>,
    collisions: CollisionDetector,
}

impl RequestRules {
    #[cfg(test)]
    pub(crate) fn for_test(revision: u64, text: &str) -> Self {
        let rules = Arc::new(WriteRules::parse(text).unwrap());
        Self { revision, rules, collisions: CollisionDetector::new(Arc::default(), revision) }
    }

    /// Forgets the request's samples, so that later ones do not collide with them.
    pub(crate) fn clear(&mut self) {
        self.collisions.clear();
    }

    /// Counts the collisions among the samples of a rewritten series. Returns the remaining samples if some
    /// must be discarded.
    pub(crate) fn remove_collisions(
        &mut self,
        fingerprint: u128,
        data: &SeriesData<'_>,
        counts: &mut RelabelCounts,
    ) -> Option<Vec<Sample>> {
        let mut remaining: Option<Vec<Sample>> = None;
        for (index, sample) in data.samples.iter().enumerate() {
            let is_repeated = self.collisions.collides_in_request(fingerprint, sample);
            let collides = is_repeated || self.collisions.collides_with_recent(fingerprint, sample);
            counts.collisions += u64::from(collides);

            // The earlier request may have failed, so let the shard choose the first sample. A shard would
            // reject a conflicting increment with an error, though.
            if is_repeated || (collides && data.delta) {
                counts.count_discarded(sample);
                remaining.get_or_insert_with(|| data.samples[..index].to_vec());
            } else if let Some(remaining) = &mut remaining {
                remaining.push(sample.clone());
            }
        }

        remaining
    }
}

/// Counts of what write relabeling did to a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RelabelCounts {
    /// Samples of dropped series.
    pub dropped: u64,
    /// Samples that have the series and timestamp of an earlier sample.
    pub collisions: u64,
    /// Data that is acknowledged without being forwarded.
    discarded: WrittenCounts,
}

impl RelabelCounts {
    /// Counts the data of a dropped series.
    pub(crate) fn count_dropped(&mut self, data: &SeriesData<'_>) {
        self.dropped += data.samples.len() as u64;
        self.discarded.exemplars += data.exemplars.len() as u64;
        data.samples.iter().for_each(|sample| self.count_discarded(sample));
    }

    fn count_discarded(&mut self, sample: &Sample) {
        match sample.value {
            SampleValue::Float(_) => self.discarded.samples += 1,
            SampleValue::Histogram(_) => self.discarded.histograms += 1,
        }
    }

    /// Adds the discarded data to the counts for the client. Prometheus treats a remote write 2.0 response
    /// that reports nothing as written as a failure.
    pub fn add_to(self, mut written: WrittenCounts) -> WrittenCounts {
        written.samples += self.discarded.samples;
        written.histograms += self.discarded.histograms;
        written.exemplars += self.discarded.exemplars;
        written
    }
}
