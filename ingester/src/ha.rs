//! Deduplication of HA pairs: Prometheus servers that scrape the same targets and write the same series.
//!
//! A data node coordinates each HA cluster. It groups the cluster's scrape targets, and divides each group's
//! sample time among the replicas. `filter` decodes a request under the ingester's cached copy of those
//! elections. `request` then claims the request's samples through `claim`, and reports whether the response
//! requires decoding the request again.

mod claim;
mod filter;
mod request;

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use quick_cache::sync::Cache;
use tricord_model::{Labels, Tenant};
use tricord_runtime::Metrics as Registry;
use tricord_wire::proto::datanode as pb;

use crate::config::Config;

pub(crate) use filter::HaFilter;
pub(crate) use request::HaRequest;

/// An HA cluster without requests is evicted after this time, and no longer counts toward the tenant's limit.
const CLUSTER_TTL: Duration = Duration::from_secs(30 * 60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of tenants with HA clusters.
const MAX_TENANTS: usize = 10_000;
const MAX_CACHED_TARGETS: usize = 500_000;
const MAX_CACHED_GROUPS: usize = 10_000;

#[derive(Clone)]
struct CachedElection {
    /// Identifies the tenant and HA cluster in the other caches. It is random, so their entries become
    /// unreachable when this one is evicted.
    cache_id: u64,
    /// The election of the main group. It has no changes until the coordinator has responded.
    election: pb::HaElection,
    last_used: Instant,
}

struct ElectionCache {
    /// The elections by tenant and HA cluster.
    tenants: HashMap<Tenant, HashMap<String, CachedElection>>,
    last_sweep: Instant,
}

/// The HA settings, cached elections and metrics that all requests share.
pub(crate) struct HaTracker {
    replica_label: String,
    cluster_label: String,
    failover_timeout_ms: u64,
    max_clusters: usize,
    cache: Mutex<ElectionCache>,
    /// The group of each target, by cache ID and target hash.
    target_groups: Cache<(u64, u64), Option<u64>>,
    /// The elections of all groups except the main groups, by cache ID and group.
    group_elections: Cache<(u64, u64), pb::HaElection>,
    discarded_samples: Counter,
    held_requests: Gauge,
}

impl HaTracker {
    /// Creates a tracker, or returns `None` if deduplication is disabled.
    pub(crate) fn new(config: &Config, registry: &Registry) -> Option<Arc<Self>> {
        if config.ha_replica_label.is_empty() {
            return None;
        }

        Some(Arc::new(Self {
            replica_label: config.ha_replica_label.clone(),
            cluster_label: config.ha_cluster_label.clone(),
            failover_timeout_ms: config.ha_failover_timeout.as_millis(),
            max_clusters: config.ha_max_clusters,
            cache: Mutex::new(ElectionCache { tenants: HashMap::default(), last_sweep: Instant::now() }),
            target_groups: Cache::new(MAX_CACHED_TARGETS),
            group_elections: Cache::new(MAX_CACHED_GROUPS),
            discarded_samples: registry.counter(
                "tricord_ingester_ha_discarded_samples_total",
                "Samples of standby HA replicas that were acknowledged but not stored",
            ),
            held_requests: registry.gauge(
                "tricord_ingester_ha_held_requests",
                "Requests of standby HA replicas that are waiting for the elected replica",
            ),
        }))
    }

    /// Gives an imported series the labels that deduplication gives to current samples, without an election.
    pub(crate) fn remove_replica_label(&self, labels: &mut Labels) {
        if labels.get(&self.cluster_label).is_some() && labels.get(&self.replica_label).is_some() {
            *labels = labels.filtered(|name| name != self.replica_label);
        }
    }

    /// Returns the cached election of an HA cluster, which is empty for a new cluster. The error names the
    /// limit that a new cluster exceeds.
    fn admit_cluster(&self, tenant: &Tenant, cluster: &str) -> Result<CachedElection, String> {
        let mut cache = self.cache.lock();
        let now = Instant::now();
        if now.duration_since(cache.last_sweep) >= SWEEP_INTERVAL {
            cache.last_sweep = now;
            cache.tenants.retain(|_, clusters| {
                clusters.retain(|_, cached| now.duration_since(cached.last_used) < CLUSTER_TTL);
                !clusters.is_empty()
            });
        }

        if cache.tenants.len() >= MAX_TENANTS && !cache.tenants.contains_key(tenant) {
            return Err(format!(
                "this ingester has reached its limit of {MAX_TENANTS} tenants with HA clusters"
            ));
        }

        let clusters = cache.tenants.entry(tenant.clone()).or_default();
        if let Some(cached) = clusters.get_mut(cluster) {
            cached.last_used = now;
            return Ok(cached.clone());
        }

        if clusters.len() >= self.max_clusters {
            return Err(format!(
                "HA cluster {cluster:?} exceeds the limit of {} HA clusters per tenant; raise \
                 ingester.ha_max_clusters",
                self.max_clusters
            ));
        }

        let cached =
            CachedElection { cache_id: rand::random(), election: Default::default(), last_used: now };
        clusters.insert(cluster.to_owned(), cached.clone());
        Ok(cached)
    }

    /// Caches the groups in the coordinator's response. The next claim corrects an outdated entry.
    fn cache_groups(&self, cache_id: u64, response: &pb::ClaimSamplesResponse) {
        for (group, election) in &response.groups {
            let key = (cache_id, *group);
            if self.group_elections.get(&key).is_none_or(|cached| election.newest_ms >= cached.newest_ms) {
                self.group_elections.insert(key, election.clone());
            }
        }

        for target in &response.moved_targets {
            self.target_groups.insert((cache_id, target.hash), target.group);
        }
    }

    /// Caches the election of the main group, unless a newer response has overtaken it.
    fn cache_election(&self, tenant: &Tenant, cluster: &str, election: &pb::HaElection) {
        let mut cache = self.cache.lock();
        if let Some(cached) = cache.tenants.get_mut(tenant).and_then(|clusters| clusters.get_mut(cluster))
            && (cached.election.changes.is_empty() || election.newest_ms >= cached.election.newest_ms)
        {
            cached.election = election.clone();
        }
    }
}

#[cfg(test)]
mod tests;
