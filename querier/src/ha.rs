//! The coordinator of HA pairs: keeps the elections of each HA cluster whose shard has this node as primary.
//!
//! Elections are not in the WAL, but their copies merge in any order. Ingesters send their copy with each claim,
//! `replication` keeps one on each replica of the shard, and every node saves its copies in a file.

mod election;
mod groups;
mod replication;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tricord_model::{Epoch, ShardId, Tenant};
use tricord_runtime::{LogLimiter, Metrics as Registry, Shutdown, blocking, sleep_aligned};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use crate::replica::ReplicaManager;
use election::{ClaimOutcome, Grants, OwnerChange};
use groups::{Claim, ClaimDecision, MAIN_GROUP, SavedGroup, TargetGroups};

const FILE_NAME: &str = "ha-elections.json";
const MAX_FILE_BYTES: u64 = 256 << 20;
/// Maximum number of HA clusters on a node, for all tenants.
const MAX_CLUSTERS: usize = 100_000;
/// Maximum number of targets on a node, for all tenants.
const MAX_TARGETS: usize = 1_000_000;
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The time between saves grows by [`SAVE_INTERVAL`] per this number of targets, which bounds disk writes.
const TARGETS_PER_SAVE_INTERVAL: usize = 20_000;
/// An election without claims is deleted after this time.
const ELECTION_TTL_MS: i64 = 30 * 60_000;
/// An election without claims leaves the metrics after this time, because its shard may have moved.
const METRIC_TTL_MS: i64 = 2 * 60_000;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

type MetricLabels = Vec<(String, String)>;
type RecoveredEpoch = Arc<tokio::sync::Mutex<Option<Epoch>>>;

#[derive(Default)]
struct ElectionEntry {
    groups: TargetGroups,
    last_claim_ms: i64,
    /// The labels under which the elected replica is currently reported.
    metric_labels: Option<MetricLabels>,
    /// Whether this node has decided a claim since it last copied the entry to the followers.
    has_uncopied_claims: bool,
}

impl ElectionEntry {
    fn to_saved(&self, (tenant, cluster): &(Tenant, String)) -> SavedElection {
        SavedElection {
            tenant: tenant.clone(),
            cluster: cluster.clone(),
            last_claim_ms: self.last_claim_ms,
            grants: self.groups.grants(MAIN_GROUP),
            groups: self.groups.to_saved(),
        }
    }

    /// Merges the grants of a copy. Unless the copy is older, up to `max_targets` of its targets replace the entry's.
    fn merge(&mut self, saved: SavedElection, max_targets: usize) {
        let is_older = saved.last_claim_ms < self.last_claim_ms;
        if !is_older {
            self.last_claim_ms = saved.last_claim_ms;
            self.groups.clear_targets();
        }

        self.groups.merge(MAIN_GROUP, saved.grants);
        self.groups.restore(saved.groups, saved.last_claim_ms, if is_older { 0 } else { max_targets });
    }
}

#[derive(Default)]
struct ElectionTable {
    /// By tenant and HA cluster.
    entries: BTreeMap<(Tenant, String), ElectionEntry>,
    cluster_counts: TenantCounts,
    target_counts: TenantCounts,
    has_unsaved_changes: bool,
}

impl ElectionTable {
    fn recount(&mut self) {
        self.cluster_counts = TenantCounts::default();
        self.target_counts = TenantCounts::default();
        for ((tenant, _), entry) in &self.entries {
            self.cluster_counts.add(tenant, 1);
            self.target_counts.add(tenant, entry.groups.target_count());
        }
    }
}

/// Each tenant's use of a shared capacity.
#[derive(Default)]
struct TenantCounts {
    by_tenant: BTreeMap<Tenant, usize>,
    total: usize,
}

impl TenantCounts {
    fn add(&mut self, tenant: &Tenant, count: usize) {
        *self.by_tenant.entry(tenant.clone()).or_default() += count;
        self.total += count;
    }

    /// Returns the number of items that a tenant may add. It may use half of the capacity that the other
    /// tenants leave, so it cannot exhaust the table.
    fn remaining(&self, tenant: &Tenant, capacity: usize) -> usize {
        let used = self.by_tenant.get(tenant).copied().unwrap_or(0);
        capacity.saturating_sub(self.total + used) / 2
    }
}

/// An element of the JSON array in the file, and in the messages between replicas.
#[derive(Serialize, Deserialize)]
struct SavedElection {
    tenant: Tenant,
    cluster: String,
    last_claim_ms: i64,
    /// The grants of the main group.
    grants: Grants,
    #[serde(default)]
    groups: BTreeMap<u64, SavedGroup>,
}

/// Decides the claims of ingesters, and saves the elections.
pub(crate) struct HaCoordinator {
    table: Mutex<ElectionTable>,
    /// The lock serializes saves. Acquire it before `table`.
    path: Mutex<PathBuf>,
    /// The epoch in which each shard's elections were last read from its other replicas. Claims wait for the
    /// inner lock during that read.
    recovered_epochs: Mutex<BTreeMap<ShardId, RecoveredEpoch>>,
    owner_changed: Notify,
    elected: Family<MetricLabels, Gauge>,
    failovers: Counter,
    save_log_limiter: LogLimiter,
    limit_log_limiter: LogLimiter,
}

impl HaCoordinator {
    /// Loads the elections that were saved in `dir`, and ignores a missing or corrupt file. Blocks on I/O.
    pub(crate) fn open(dir: &Path, registry: &Registry) -> Self {
        let path = dir.join(FILE_NAME);
        let saved = read_elections(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "ignoring unreadable or corrupt HA elections");
            }
            Vec::new()
        });

        let mut table = ElectionTable::default();
        for saved in saved.into_iter().take(MAX_CLUSTERS) {
            let key = (saved.tenant.clone(), saved.cluster.clone());
            table.entries.entry(key).or_default().merge(saved, MAX_TARGETS);
        }
        table.recount();

        Self {
            table: Mutex::new(table),
            path: Mutex::new(path),
            recovered_epochs: Mutex::default(),
            owner_changed: Notify::new(),
            elected: registry.family(
                "tricord_querier_ha_elected_replica",
                "1 for the elected replica of each HA cluster that this node coordinates",
            ),
            failovers: registry
                .counter("tricord_querier_ha_failovers_total", "Failovers to the standby of an HA cluster"),
            save_log_limiter: LogLimiter::new(LOG_INTERVAL),
            limit_log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Decides a claim. The caller has checked that this node is the primary of the request's shard.
    pub(crate) fn claim(
        &self,
        request: pb::ClaimSamplesRequest,
        now_ms: i64,
    ) -> Result<pb::ClaimSamplesResponse, Error> {
        let key = (Tenant::new(&request.tenant)?, request.ha_cluster);
        let mut guard = self.table.lock();
        let table = &mut *guard;
        if !table.entries.contains_key(&key) {
            if table.cluster_counts.remaining(&key.0, MAX_CLUSTERS) == 0 {
                let message = format!(
                    "the tenant has used its share of this data node's limit of {MAX_CLUSTERS} HA clusters; \
                     use fewer values of the cluster label"
                );
                return Err(Error::new(ErrorKind::Limit, message));
            }
            table.cluster_counts.add(&key.0, 1);
        }

        table.has_unsaved_changes = true;
        let entry = table.entries.entry(key.clone()).or_default();
        entry.last_claim_ms = now_ms;
        entry.has_uncopied_claims = true;
        entry.groups.merge(MAIN_GROUP, grants_from_proto(request.known.unwrap_or_default()));
        for (group, election) in request.known_groups {
            entry.groups.merge(group, grants_from_proto(election));
        }

        let previous_count = entry.groups.target_count();
        let decision = entry.groups.claim(&Claim {
            replica: &request.replica,
            targets: &request.targets,
            max_time_ms: request.max_time_ms,
            now_ms,
            timeout_ms: i64::try_from(request.failover_timeout_ms).unwrap_or(i64::MAX),
            max_new_targets: table.target_counts.remaining(&key.0, MAX_TARGETS),
        });
        table.target_counts.add(&key.0, entry.groups.target_count() - previous_count);

        let tenant = key.0.as_str();
        let cluster = key.1.as_str();
        self.report_decision(tenant, cluster, &request.replica, &decision);

        let owner = entry.groups.main_owner().unwrap_or_default();
        let labels = [("tenant", tenant), ("ha_cluster", cluster), ("replica", owner)]
            .map(|(name, value)| (name.to_owned(), escape_label_value(value)));
        self.report_owner(entry, Some(labels.into()));

        let election = |group: u64| grants_to_proto(&entry.groups.grants(group));
        let other_groups = decision.outcomes.keys().filter(|group| **group != MAIN_GROUP);
        Ok(pb::ClaimSamplesResponse {
            election: Some(election(MAIN_GROUP)),
            must_wait: decision.outcomes.values().any(|outcome| *outcome == ClaimOutcome::Wait),
            groups: other_groups.map(|group| (*group, election(*group))).collect(),
            moved_targets: decision.moved_targets,
        })
    }

    /// Logs failovers and exceeded limits, and triggers a save and a copy after a change of owner.
    fn report_decision(&self, tenant: &str, cluster: &str, replica: &str, decision: &ClaimDecision) {
        for (group, outcome) in &decision.outcomes {
            match outcome {
                ClaimOutcome::FailedOver { previous, after_ms } => {
                    tracing::info!(
                        tenant,
                        cluster,
                        previous = previous.as_str(),
                        replica,
                        after_ms = *after_ms,
                        "HA cluster failed over to another replica"
                    );
                    self.failovers.inc();
                    self.owner_changed.notify_one();
                }
                // Other groups are too frequent: a standby gets one whenever it finds a new target first.
                ClaimOutcome::Elected if *group == MAIN_GROUP => self.owner_changed.notify_one(),
                _ => {}
            }
        }

        if decision.is_over_limit && self.limit_log_limiter.should_log().is_some() {
            tracing::warn!(
                tenant,
                cluster,
                "HA cluster exceeds the limit of targets or target groups; further targets are stored only \
                 from the elected replica, so give each pair its own value of ingester.ha_cluster_label"
            );
        }
    }

    fn report_owner(&self, entry: &mut ElectionEntry, labels: Option<MetricLabels>) {
        if entry.metric_labels == labels {
            return;
        }
        if let Some(labels) = &labels {
            self.elected.get_or_create(labels).set(1);
        }
        if let Some(previous) = std::mem::replace(&mut entry.metric_labels, labels) {
            self.elected.remove(&previous);
        }
    }

    /// Expires, saves and copies elections periodically and after each change of owner, until shutdown.
    pub(crate) async fn run(self: Arc<Self>, replicas: Arc<ReplicaManager>, shutdown: Shutdown) {
        loop {
            let extra_intervals = self.table.lock().target_counts.total / TARGETS_PER_SAVE_INTERVAL;
            let interval = SAVE_INTERVAL * (1 + extra_intervals as u32);
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.owner_changed.notified() => {}
                () = sleep_aligned(interval) => {}
            }
            let coordinator = self.clone();
            blocking(move || {
                coordinator.expire(tricord_runtime::now_ms());
                coordinator.save();
            })
            .await;
            self.copy_to_followers(&replicas).await;
        }
    }

    fn expire(&self, now_ms: i64) {
        let mut table = self.table.lock();
        let count = table.entries.len();
        table.entries.retain(|_, entry| {
            let idle_ms = now_ms.saturating_sub(entry.last_claim_ms);
            if idle_ms > METRIC_TTL_MS {
                self.report_owner(entry, None);
            }
            entry.groups.expire(now_ms);
            idle_ms <= ELECTION_TTL_MS
        });

        table.recount();
        if table.entries.len() < count {
            table.has_unsaved_changes = true;
        }
    }

    /// Removes the elections of the tenants that `is_deleted` selects, and saves the rest. Blocks on I/O.
    pub(crate) fn remove_tenants(&self, is_deleted: impl Fn(&Tenant) -> bool) {
        let mut table = self.table.lock();
        let count = table.entries.len();
        table.entries.retain(|(tenant, _), entry| {
            if is_deleted(tenant) {
                self.report_owner(entry, None);
            }
            !is_deleted(tenant)
        });

        table.recount();
        if table.entries.len() < count {
            table.has_unsaved_changes = true;
        }
        drop(table);
        self.save();
    }

    /// Writes the elections to the file if they have changed, and logs a failure. Blocks on I/O.
    pub(crate) fn save(&self) {
        let path = self.path.lock();
        let mut table = self.table.lock();
        if !std::mem::take(&mut table.has_unsaved_changes) {
            return;
        }

        let saved: Vec<SavedElection> =
            table.entries.iter().map(|(key, entry)| entry.to_saved(key)).collect();
        drop(table);

        let json = serde_json::to_vec(&saved).map_err(io::Error::from);
        if let Err(error) = json.and_then(|json| tricord_file_io::replace(&path, &json)) {
            self.table.lock().has_unsaved_changes = true;
            if let Some(suppressed) = self.save_log_limiter.should_log() {
                tracing::warn!(%error, suppressed, path = %path.display(), "cannot save HA elections");
            }
        }
    }
}

fn read_elections(path: &Path) -> io::Result<Vec<SavedElection>> {
    Ok(serde_json::from_slice(&tricord_file_io::read_limited(path, MAX_FILE_BYTES)?)?)
}

/// Escapes a label value for the text format, which `prometheus_client` does not do.
fn escape_label_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn grants_from_proto(election: pb::HaElection) -> Grants {
    let change = |pb::HaOwnerChange { replica, after_ms, elected_ms }: pb::HaOwnerChange| OwnerChange {
        after_ms,
        elected_ms,
        replica,
    };
    Grants { changes: election.changes.into_iter().map(change).collect(), newest_ms: election.newest_ms }
}

fn grants_to_proto(grants: &Grants) -> pb::HaElection {
    let change = |change: &OwnerChange| pb::HaOwnerChange {
        replica: change.replica.clone(),
        after_ms: change.after_ms,
        elected_ms: change.elected_ms,
    };
    pb::HaElection { changes: grants.changes.iter().map(change).collect(), newest_ms: grants.newest_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn must_wait(coordinator: &HaCoordinator, replica: &str, time_ms: i64) -> bool {
        let request = pb::ClaimSamplesRequest {
            tenant: "shop".to_owned(),
            ha_cluster: "e\"u".to_owned(),
            replica: replica.to_owned(),
            max_time_ms: time_ms,
            failover_timeout_ms: 30_000,
            ..Default::default()
        };
        coordinator.claim(request, time_ms).unwrap().must_wait
    }

    #[test]
    fn elections_survive_a_restart_unless_the_file_is_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let open = || HaCoordinator::open(dir.path(), &Registry::new());
        let coordinator = open();
        assert!(!must_wait(&coordinator, "a", 1000));
        coordinator.save();
        assert!(must_wait(&open(), "b", 2000));
        std::fs::write(dir.path().join(FILE_NAME), "[{").unwrap();
        assert!(!must_wait(&open(), "b", 2000));
    }

    #[test]
    fn cluster_limit_applies_per_tenant() {
        let dir = tempfile::tempdir().unwrap();
        let coordinator = HaCoordinator::open(dir.path(), &Registry::new());
        let is_admitted = |tenant: &str, cluster: usize| {
            let request = pb::ClaimSamplesRequest {
                tenant: tenant.to_owned(),
                ha_cluster: cluster.to_string(),
                ..Default::default()
            };
            coordinator.claim(request, 0).is_ok()
        };

        let limit = MAX_CLUSTERS / 2;
        assert!((0..limit).all(|cluster| is_admitted("busy", cluster)));
        assert!(!is_admitted("busy", limit));
        assert!(is_admitted("busy", 0));
        assert!(is_admitted("quiet", 0));

        coordinator.expire(0);
        assert!(!is_admitted("busy", limit));
        coordinator.expire(ELECTION_TTL_MS + 1);
        assert!(is_admitted("busy", limit));
    }

    #[test]
    fn idle_elections_expire() {
        let (dir, registry) = (tempfile::tempdir().unwrap(), Registry::new());
        let coordinator = HaCoordinator::open(dir.path(), &registry);
        assert!(!must_wait(&coordinator, "a", 0));
        assert!(registry.encode().contains(r#"{tenant="shop",ha_cluster="e\"u",replica="a"} 1"#));
        coordinator.expire(ELECTION_TTL_MS + 1);
        assert!(!registry.encode().contains("shop"));
        assert!(!must_wait(&coordinator, "b", ELECTION_TTL_MS + 1));
    }
}
