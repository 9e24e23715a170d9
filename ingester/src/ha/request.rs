//! The HA state of one write request: its replicas, their sample times, and the time ranges that they own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::Instant;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{SeriesData, Tenant};
use tricord_runtime::GaugeGuard;
use tricord_wire::proto::datanode as pb;

use super::HaTracker;
use super::claim::send_claim;
use crate::error::Error;
use crate::outcome::WrittenCounts;

/// Maximum time for which a standby's request is held. Prometheus' default `remote_timeout` is 30 seconds.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a held request repeats its claim.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of distinct replicas in a request. Each needs a claim.
const MAX_REPLICAS: usize = 256;
/// Maximum length of a cluster or replica name.
const MAX_NAME_BYTES: usize = 256;
/// The group of a target that the coordinator has not assigned to another one.
const MAIN_GROUP: u64 = 0;

/// The election of a target group, and the time ranges that one replica owns in it.
#[derive(Clone)]
pub(super) struct GroupOwnership {
    election: pb::HaElection,
    owned: Vec<RangeInclusive<i64>>,
}

impl GroupOwnership {
    fn new(election: pb::HaElection, replica: &str) -> Self {
        Self { owned: owned_ranges(&election, replica), election }
    }

    #[inline]
    pub(super) fn owns(&self, time_ms: i64) -> bool {
        self.owned.iter().any(|range| range.contains(&time_ms))
    }

    fn owned_between(&self, min_ms: i64, max_ms: i64) -> Vec<RangeInclusive<i64>> {
        let clipped = self.owned.iter().map(|range| min_ms.max(*range.start())..=max_ms.min(*range.end()));
        clipped.filter(|range| !range.is_empty()).collect()
    }
}

/// The part of a request that belongs to one replica of an HA cluster.
pub(super) struct ReplicaSamples {
    cluster: String,
    replica: String,
    cache_id: u64,
    /// The group of each target in the request, if it is known, by target hash.
    targets: HashMap<u64, Option<u64>>,
    /// The main group and the groups of the targets.
    groups: BTreeMap<u64, GroupOwnership>,
    /// The oldest and newest time of all samples and exemplars.
    min_ms: i64,
    max_ms: i64,
    /// The newest sample time that is not beyond the request's horizon.
    claim_ms: i64,
}

impl ReplicaSamples {
    /// Adds a target to the claim, and returns the ownership of its samples.
    #[inline]
    pub(super) fn add_target(&mut self, tracker: &HaTracker, target: u64) -> &GroupOwnership {
        let cache_id = self.cache_id;
        let cached_group = || tracker.target_groups.get(&(cache_id, target)).flatten();
        let group = self.targets.entry(target).or_insert_with(cached_group).unwrap_or(MAIN_GROUP);

        self.groups.entry(group).or_insert_with(|| {
            let election = tracker.group_elections.get(&(cache_id, group)).unwrap_or_default();
            GroupOwnership::new(election, &self.replica)
        })
    }

    /// Records the times of a series. Exemplars and samples after `horizon_ms` do not extend the claim: a
    /// target with a wrong clock must neither block a standby nor take time ranges away from it.
    #[inline]
    pub(super) fn observe(&mut self, data: &SeriesData<'_>, horizon_ms: i64) {
        for sample in data.samples {
            (self.min_ms, self.max_ms) = (self.min_ms.min(sample.t_ms), self.max_ms.max(sample.t_ms));
            if sample.t_ms <= horizon_ms {
                self.claim_ms = self.claim_ms.max(sample.t_ms);
            }
        }
        for exemplar in data.exemplars {
            (self.min_ms, self.max_ms) = (self.min_ms.min(exemplar.t_ms), self.max_ms.max(exemplar.t_ms));
        }
    }

    /// Returns the time to claim. If no sample extends the claim, this is the oldest time.
    pub(super) fn claimed_time_ms(&self) -> i64 {
        self.claim_ms.max(self.min_ms)
    }

    pub(super) fn to_claim(&self, request: &HaRequest) -> pb::ClaimSamplesRequest {
        let targets = self.targets.iter().map(|(hash, group)| pb::HaTarget { hash: *hash, group: *group });
        let other_groups = self.groups.iter().filter(|(id, _)| **id != MAIN_GROUP);

        pb::ClaimSamplesRequest {
            tenant: request.tenant.as_str().to_owned(),
            ha_cluster: self.cluster.clone(),
            replica: self.replica.clone(),
            max_time_ms: self.claimed_time_ms(),
            failover_timeout_ms: request.tracker.failover_timeout_ms,
            known: self.groups.get(&MAIN_GROUP).map(|group| group.election.clone()),
            targets: targets.collect(),
            known_groups: other_groups.map(|(id, group)| (*id, group.election.clone())).collect(),
            ..Default::default()
        }
    }

    /// Applies the coordinator's response. Returns whether it changes the ownership of the observed time range.
    pub(super) fn apply_response(&mut self, response: pb::ClaimSamplesResponse) -> bool {
        let previous = self.groups.clone();
        let main_group = (MAIN_GROUP, response.election.unwrap_or_default());
        for (group, election) in response.groups.into_iter().chain([main_group]) {
            self.groups.insert(group, GroupOwnership::new(election, &self.replica));
        }

        // Each pair has the group of some targets before and after the response.
        let mut transitions: BTreeSet<(u64, u64)> = previous.keys().map(|group| (*group, *group)).collect();
        for target in response.moved_targets {
            let old_group = self.targets.insert(target.hash, target.group).flatten();
            transitions.insert((old_group.unwrap_or(MAIN_GROUP), target.group.unwrap_or(MAIN_GROUP)));
        }

        let owned = |group: &GroupOwnership| group.owned_between(self.min_ms, self.max_ms);
        transitions.iter().any(|(old, new)| previous.get(old).map(owned) != self.groups.get(new).map(owned))
    }
}

/// Returns the time ranges that `replica` owns. Before the first election, it is expected to own all of them.
fn owned_ranges(election: &pb::HaElection, replica: &str) -> Vec<RangeInclusive<i64>> {
    if election.changes.is_empty() {
        return vec![RangeInclusive::new(i64::MIN, i64::MAX)];
    }
    let ends = election.changes.iter().skip(1).map(|next| next.after_ms).chain([i64::MAX]);
    let ranges = election.changes.iter().zip(ends).filter(|(change, _)| change.replica == replica);
    ranges.map(|(change, end_ms)| change.after_ms.saturating_add(1)..=end_ms).collect()
}

/// The state that all decoding passes of a request share, so that they filter identically.
#[derive(Default)]
pub(super) struct RequestState {
    pub(super) replicas: Vec<ReplicaSamples>,
    /// For each cluster and replica name: the index in `replicas`, or the reason for rejecting its series.
    indexes: HashMap<(String, String), Result<usize, String>>,
    /// The index of the previous lookup. Most requests have only one replica.
    last_index: usize,
    /// The data that the latest pass discarded.
    pub(super) discarded: WrittenCounts,
}

impl RequestState {
    /// Returns the index of a replica in `replicas`, or the reason for rejecting its series.
    #[inline]
    pub(super) fn find_replica(
        &mut self,
        request: &HaRequest,
        cluster: &[u8],
        replica: &[u8],
    ) -> Result<usize, String> {
        let last = self.replicas.get(self.last_index);
        if !last.is_some_and(|last| last.cluster.as_bytes() == cluster && last.replica.as_bytes() == replica)
        {
            self.last_index = self.find_or_add_replica(request, cluster, replica)?;
        }
        Ok(self.last_index)
    }

    fn find_or_add_replica(
        &mut self,
        request: &HaRequest,
        cluster: &[u8],
        replica: &[u8],
    ) -> Result<usize, String> {
        let parse = |name: &[u8]| match std::str::from_utf8(name) {
            Ok(name) if name.len() <= MAX_NAME_BYTES => Ok(name.to_owned()),
            _ => Err(format!("HA cluster and replica names must be UTF-8 of at most {MAX_NAME_BYTES} bytes")),
        };
        let key = (parse(cluster)?, parse(replica)?);

        if let Some(index) = self.indexes.get(&key) {
            return index.clone();
        }
        if self.indexes.len() >= MAX_REPLICAS {
            return Err(format!("request has more than {MAX_REPLICAS} HA replicas; send smaller requests"));
        }

        let index = request.tracker.admit_cluster(&request.tenant, &key.0).map(|cached| {
            self.replicas.push(ReplicaSamples {
                cluster: key.0.clone(),
                replica: key.1.clone(),
                cache_id: cached.cache_id,
                targets: HashMap::default(),
                groups: BTreeMap::from([(MAIN_GROUP, GroupOwnership::new(cached.election, &key.1))]),
                min_ms: i64::MAX,
                max_ms: i64::MIN,
                claim_ms: i64::MIN,
            });
            self.replicas.len() - 1
        });
        self.indexes.insert(key, index.clone());
        index
    }
}

/// Deduplicates one write request.
pub(crate) struct HaRequest {
    pub(super) tracker: Arc<HaTracker>,
    tenant: Tenant,
    /// The request's arrival time plus the failover timeout.
    pub(super) horizon_ms: i64,
    pub(super) state: Mutex<RequestState>,
}

impl HaRequest {
    pub(crate) fn new(tracker: Arc<HaTracker>, tenant: Tenant, now_ms: i64) -> Self {
        let horizon_ms = now_ms.saturating_add_unsigned(tracker.failover_timeout_ms);
        Self { tracker, tenant, horizon_ms, state: Mutex::default() }
    }

    /// Claims the decoded samples of each replica, and waits while a standby is ahead of the elected replica.
    /// `timeout` applies to each call to a coordinator. Returns whether the request must be decoded again.
    ///
    /// # Errors
    /// [`Error::StandbyAhead`] if the wait times out, [`Error::Unavailable`] if a coordinator fails.
    pub(crate) async fn claim(&self, cluster: &ClusterHandle, timeout: Duration) -> Result<bool, Error> {
        let requests: Vec<_> =
            self.state.lock().replicas.iter().map(|samples| samples.to_claim(self)).collect();
        let claims: Vec<_> =
            requests.into_iter().map(|request| self.claim_replica(cluster, request, timeout)).collect();
        let responses = try_join_all(claims).await?;

        let mut has_changed = false;
        for (samples, response) in self.state.lock().replicas.iter_mut().zip(responses) {
            self.tracker.cache_groups(samples.cache_id, &response);
            has_changed |= samples.apply_response(response);
        }
        Ok(has_changed)
    }

    /// Repeats a claim until the ownership of its samples is final, and returns the last response.
    async fn claim_replica(
        &self,
        cluster: &ClusterHandle,
        mut request: pb::ClaimSamplesRequest,
        timeout: Duration,
    ) -> Result<pb::ClaimSamplesResponse, Error> {
        let hold_deadline = Instant::now() + HOLD_TIMEOUT;
        let mut held = None;
        loop {
            let response = send_claim(cluster, &self.tenant, request.clone(), Instant::now() + timeout).await;
            let response = response.map_err(|error| Error::Unavailable {
                message: format!("the coordinator of HA cluster {:?} failed: {error}", request.ha_cluster),
                retry_after: Duration::from_secs(1),
                written: Box::default(),
                rejected: Box::default(),
            })?;

            let election = response.election.clone().unwrap_or_default();
            self.tracker.cache_election(&self.tenant, &request.ha_cluster, &election);
            if !response.must_wait {
                return Ok(response);
            }

            if Instant::now() >= hold_deadline {
                return Err(Error::StandbyAhead(format!(
                    "standby replica {:?} of HA cluster {:?} is ahead of the elected replica; retry until \
                     the elected replica catches up or is replaced",
                    request.replica, request.ha_cluster
                )));
            }

            request.known = Some(election);
            request.known_groups.extend(response.groups);
            held.get_or_insert_with(|| GaugeGuard::new(&self.tracker.held_requests));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Counts the discarded data of an acknowledged request, and adds it to `written`. A remote write 2.0
    /// client treats unwritten samples as a failure.
    pub(crate) fn acknowledge_discarded(&self, written: &mut WrittenCounts) {
        let discarded = self.state.lock().discarded;
        self.tracker.discarded_samples.inc_by(discarded.items());
        written.samples += discarded.samples;
        written.histograms += discarded.histograms;
        written.exemplars += discarded.exemplars;
    }
}
