//! Deduplication of HA pairs: Prometheus servers that scrape the same targets and write the same series.
//!
//! A data node coordinates each HA cluster, and divides sample time among its replicas. `filter` decodes a
//! request under the ingester's cached copy of that election. `request` then claims the request's samples
//! through `claim`, and reports whether the response requires decoding the request again.

mod claim;
mod filter;
mod request;

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tricord_model::Tenant;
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

struct CachedElection {
    /// Has no changes until the coordinator has responded.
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

    /// Returns the cached election of an HA cluster, which is empty for a new cluster. The error names the
    /// limit that a new cluster exceeds.
    fn admit_cluster(&self, tenant: &Tenant, cluster: &str) -> Result<pb::HaElection, String> {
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
            return Ok(cached.election.clone());
        }

        if clusters.len() >= self.max_clusters {
            return Err(format!(
                "HA cluster {cluster:?} exceeds the limit of {} HA clusters per tenant; raise \
                 ingester.ha_max_clusters",
                self.max_clusters
            ));
        }
        clusters.insert(cluster.to_owned(), CachedElection { election: Default::default(), last_used: now });
        Ok(pb::HaElection::default())
    }

    /// Caches the coordinator's response, unless a newer response has overtaken it.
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
