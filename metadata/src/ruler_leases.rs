//! Leases on rule evaluation. Rule groups are hashed into [`RULE_BUCKETS`] buckets. The leader distributes
//! the buckets among the live rulers and grants each ruler renewable leases on its buckets. A bucket is never
//! leased to two rulers at the same time.
//!
//! Bucket ownership is replicated and changes only when a ruler joins, yields or leaves. Leases exist only in the
//! leader's memory, so a renewal writes nothing. These rules keep leases exclusive:
//!
//! - A lease starts when the ruler sends its request. The leader confirms its leadership with a majority
//!   before it responds, so every lease from a previous leader started before the current term.
//! - A bucket is leased only after all other rulers' leases on it have expired. If this leader has no record
//!   of the bucket's last lease, it waits one full lease duration from the start of its term. It does not
//!   wait if the owner reports a lease that was granted under the bucket's current assignment, because then
//!   no other lease can exist.
//! - A ruler is removed from the replicated list of rulers only after all its leases have expired, so an
//!   empty list means that there are no leases.
//!
//! The holder of a lease also sends notifications. A ruler that can decrypt fewer receivers than another one therefore
//! gets no renewals of buckets, and loses them when its leases expire. So does a ruler without notification files
//! while another one has them. Such a ruler stays registered, so that the others list its file groups.
//!
//! Only some rulers may have a group from a file, so each such group has its own lease. The owner of the group's
//! bucket gets it if it has the group. Otherwise the first ruler that requests the lease gets and keeps it. A new
//! leader learns these leases from their holders, so it grants a lease of which it has no record only after all
//! rulers have reported, or after one lease duration.
//!
//! [`RulerLeaseManager`] makes the decisions. It does no I/O and takes the time as an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tricord_metadata_client::RULE_BUCKETS;
use tricord_wire::proto::metadata as pb;

use crate::config::Config;
use crate::state::{ClusterState, MetadataCommand, RulerAssignment, RulerInfo};

/// Maximum number of rulers. Any additional ruler would get no bucket.
const MAX_RULERS: usize = RULE_BUCKETS as usize;
/// Retry delay for a ruler that is joining or leaving, because the leader is about to change the assignment.
const FAST_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The last request of a ruler.
struct LastRequest {
    time: Instant,
    /// The time of the last request in which the ruler did not yield, or `None` if it should have no buckets.
    eligible_at: Option<Instant>,
    address: String,
    unusable_receivers: u32,
    has_notification_files: Option<bool>,
    file_groups: FileGroups,
}

impl LastRequest {
    /// Returns whether this ruler can send notifications that the sender of `request` cannot.
    fn is_preferred_to(&self, request: &pb::LeaseRulesRequest) -> bool {
        let has_missing_files =
            self.has_notification_files == Some(true) && request.has_notification_files == Some(false);
        self.unusable_receivers < request.unusable_receivers
            || (self.unusable_receivers == request.unusable_receivers && has_missing_files)
    }
}

/// The file groups that a ruler has.
enum FileGroups {
    /// The ruler has sent no request in this term.
    Unreported,
    /// The ruler's version evaluates the file groups in its buckets without separate leases.
    ByBucket,
    Listed(BTreeSet<u32>),
}

/// The leader's in-memory record of rulers and their leases. None of it is replicated.
pub(crate) struct RulerLeaseManager {
    lease: Duration,
    /// The term in which this member is the leader. `term_start` is when it first observed that term.
    term: Option<u64>,
    term_start: Instant,
    last_tick: Instant,
    last_requests: BTreeMap<String, LastRequest>,
    /// Rulers that are being removed. They get no leases until they are removed and the given time has
    /// passed.
    departing: BTreeMap<String, Instant>,
    /// The holder and expiry time of the last lease on each bucket and file group.
    leases: BTreeMap<u32, (String, Instant)>,
}

impl RulerLeaseManager {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        Self {
            lease: config.rule_lease.into(),
            term: None,
            term_start: now,
            last_tick: now,
            last_requests: BTreeMap::new(),
            departing: BTreeMap::new(),
            leases: BTreeMap::new(),
        }
    }

    /// Returns the lease duration plus 10% for clock drift between this member and the ruler.
    fn lease_with_grace(&self) -> Duration {
        self.lease + self.lease / 10
    }

    /// Called whenever this member is not the leader.
    pub(crate) fn step_down(&mut self) {
        self.term = None;
    }

    fn observe_term(&mut self, term: u64, now: Instant) {
        // Ignore an older term, which a concurrent request may have read before the term changed.
        if self.term.is_none_or(|known_term| known_term < term) {
            self.term = Some(term);
            self.term_start = now;
            self.last_requests.clear();
            self.departing.clear();
            self.leases.clear();
        }
    }

    /// Grants a ruler leases on those of its buckets that no other ruler may still hold. The caller must pass
    /// the latest state, and a majority must have confirmed leadership in `term` after the request arrived.
    pub(crate) fn grant_leases(
        &mut self,
        state: &ClusterState,
        term: u64,
        request: &pb::LeaseRulesRequest,
        now: Instant,
    ) -> pb::LeaseRulesResponse {
        self.observe_term(term, now);

        let unregistered = RulerInfo::default();
        let registered = state.rules.rulers.get(&request.ruler);
        let assigned = &registered.unwrap_or(&unregistered).buckets;
        for held in request.held.iter().filter(|held| assigned.get(&held.bucket) == Some(&held.epoch)) {
            self.leases.entry(held.bucket).or_insert_with(|| (request.ruler.clone(), now));
        }

        if request.leaving {
            self.last_requests.remove(&request.ruler);
            // An earlier request from this ruler may still be in flight.
            self.departing.insert(request.ruler.clone(), now + self.lease_with_grace());
            for (_, until) in self.leases.values_mut().filter(|(ruler, _)| *ruler == request.ruler) {
                *until = now;
            }
        }

        let is_over_limit =
            self.last_requests.len() >= MAX_RULERS && !self.last_requests.contains_key(&request.ruler);
        if self.departing.contains_key(&request.ruler) || is_over_limit {
            return self.response(Vec::new(), if is_over_limit { self.lease } else { FAST_RETRY_DELAY });
        }

        // A ruler that was removed still reports its expired leases, which must not win against the current ones.
        if registered.is_none() && request.file_groups.is_some() && !self.have_all_reported(state) {
            return self.response(Vec::new(), FAST_RETRY_DELAY);
        }

        let file_groups = match &request.file_groups {
            Some(groups) => FileGroups::Listed(groups.ids.iter().copied().collect()),
            None => FileGroups::ByBucket,
        };
        let last = LastRequest {
            time: now,
            eligible_at: self.last_requests.get(&request.ruler).and_then(|last| last.eligible_at),
            address: request.address.clone(),
            unusable_receivers: request.unusable_receivers,
            has_notification_files: request.has_notification_files,
            file_groups,
        };
        self.last_requests.insert(request.ruler.clone(), last);

        // A ruler that yielded under the previous leader continues to do so until it can be compared with all others.
        let is_undecided = registered.is_some() && assigned.is_empty() && !self.have_all_reported(state);
        if is_undecided || self.last_requests.values().any(|other| other.is_preferred_to(request)) {
            let groups = self.grant_file_groups(state, request, &[], now);
            return self.response(groups, self.lease / 4);
        }
        if let Some(last) = self.last_requests.get_mut(&request.ruler) {
            last.eligible_at = Some(now);
        }

        let mut next_request_delay = if assigned.is_empty() { FAST_RETRY_DELAY } else { self.lease / 4 };
        let mut buckets = Vec::new();
        let lease_with_grace = self.lease_with_grace();
        for (bucket, epoch) in assigned {
            let free_at = match self.leases.get(bucket) {
                Some((ruler, _)) if *ruler == request.ruler => now,
                Some((_, until)) => *until,
                None if *epoch == state.rules.first_assignment_revision => now,
                None => self.term_start + lease_with_grace,
            };
            if free_at <= now {
                self.leases.insert(*bucket, (request.ruler.clone(), now + lease_with_grace));
                buckets.push(pb::RuleBucket { bucket: *bucket, epoch: *epoch });
            } else {
                next_request_delay = next_request_delay.min(free_at - now);
            }
        }

        let groups = self.grant_file_groups(state, request, &buckets, now);
        buckets.extend(groups);
        self.response(buckets, next_request_delay)
    }

    /// Returns whether every registered ruler has requested leases in this term.
    fn have_all_reported(&self, state: &ClusterState) -> bool {
        state.rules.rulers.keys().all(|id| {
            self.last_requests.get(id).is_some_and(|last| !matches!(last.file_groups, FileGroups::Unreported))
        })
    }

    /// Grants a ruler leases on those of its file groups that are in its `buckets`, or that the owners of their
    /// buckets do not have.
    fn grant_file_groups(
        &mut self,
        state: &ClusterState,
        request: &pb::LeaseRulesRequest,
        buckets: &[pb::RuleBucket],
        now: Instant,
    ) -> Vec<pb::RuleBucket> {
        let Some(requested) = &request.file_groups else { return Vec::new() };

        let lease_with_grace = self.lease_with_grace();
        let previous_leases_end = self.term_start + lease_with_grace;
        if now < previous_leases_end {
            for held in request.held.iter().filter(|held| held.bucket >= RULE_BUCKETS) {
                self.leases
                    .entry(held.bucket)
                    .or_insert_with(|| (request.ruler.clone(), previous_leases_end));
            }
        }

        let mut owners: BTreeMap<u32, &FileGroups> = BTreeMap::new();
        let have_all_reported = self.have_all_reported(state);
        for (id, ruler) in &state.rules.rulers {
            match self.last_requests.get(id).map(|last| &last.file_groups) {
                None | Some(FileGroups::Unreported) => {}
                Some(groups) => owners.extend(ruler.buckets.keys().map(|bucket| (*bucket, groups))),
            }
        }

        let own_buckets: BTreeSet<u32> = buckets.iter().map(|lease| lease.bucket).collect();
        let mut granted = Vec::new();
        for id in requested.ids.iter().copied().filter(|id| *id >= RULE_BUCKETS) {
            let (is_holder, is_free) = match self.leases.get(&id) {
                Some((holder, until)) => (*holder == request.ruler, *until <= now),
                None => (false, have_all_reported || previous_leases_end <= now),
            };

            let bucket = id % RULE_BUCKETS;
            let is_eligible = match owners.get(&bucket) {
                _ if own_buckets.contains(&bucket) => true,
                Some(FileGroups::Listed(groups)) => !groups.contains(&id),
                Some(_) => false,
                None => is_holder,
            };

            if is_eligible && (is_holder || is_free) {
                self.leases.insert(id, (request.ruler.clone(), now + lease_with_grace));
                granted.push(pb::RuleBucket { bucket: id, epoch: 0 });
            }
        }
        granted
    }

    fn response(&self, buckets: Vec<pb::RuleBucket>, next_request_delay: Duration) -> pb::LeaseRulesResponse {
        // Round up, so that the old lease has expired when the ruler retries.
        let next_ms = next_request_delay.as_millis() as u64 + 1;
        pb::LeaseRulesResponse {
            buckets,
            lease_ms: self.lease.as_millis() as u64,
            next_ms,
            has_file_groups: true,
        }
    }

    /// Returns a command that redistributes the buckets if the set of live or yielding rulers has changed. Call
    /// this periodically.
    pub(crate) fn tick(&mut self, state: &ClusterState, term: u64, now: Instant) -> Option<MetadataCommand> {
        self.observe_term(term, now);

        let rules = &state.rules;
        let lease_with_grace = self.lease_with_grace();
        for (id, ruler) in &rules.rulers {
            if !self.departing.contains_key(id) {
                let has_buckets = !ruler.buckets.is_empty();
                let assumed = || LastRequest {
                    time: now,
                    eligible_at: has_buckets.then_some(now),
                    address: ruler.address.clone(),
                    unusable_receivers: if has_buckets { 0 } else { u32::MAX },
                    has_notification_files: None,
                    file_groups: FileGroups::Unreported,
                };
                self.last_requests.entry(id.clone()).or_insert_with(assumed);
            }
        }

        // A leader that was paused or starved of CPU has missed requests, so it must not expire rulers.
        if now.duration_since(self.last_tick) > self.lease / 2 {
            for last in self.last_requests.values_mut() {
                last.time = now;
                last.eligible_at = last.eligible_at.and(Some(now));
            }
        }
        self.last_tick = now;

        self.leases.retain(|id, (_, until)| *id < RULE_BUCKETS || now < *until);

        let departing = &mut self.departing;
        self.last_requests.retain(|id, last| {
            last.eligible_at = last.eligible_at.filter(|time| now.duration_since(*time) < lease_with_grace);
            let is_alive = now.duration_since(last.time) < lease_with_grace;
            if !is_alive {
                departing.insert(id.clone(), now);
            }
            is_alive
        });
        departing.retain(|id, until| rules.rulers.contains_key(id) || now < *until);

        // The buckets always have owners, because a leader that runs 0.3.0 assigns them only if the rulers change.
        let have_all_yielded = self.last_requests.values().all(|last| last.eligible_at.is_none());
        let eligible =
            self.last_requests.iter().filter(|(_, last)| have_all_yielded || last.eligible_at.is_some());
        let owners = eligible.map(|(id, _)| id);
        let current_owners =
            rules.rulers.iter().filter(|(_, ruler)| !ruler.buckets.is_empty()).map(|(id, _)| id);
        if self.last_requests.keys().eq(rules.rulers.keys()) && owners.clone().eq(current_owners) {
            return None;
        }

        let mut assignments = distribute_buckets(&rules.rulers, owners);
        let ruler = |(id, last): (&String, &LastRequest)| {
            (id.clone(), (last.address.clone(), assignments.remove(id).unwrap_or_default()))
        };
        let rulers = self.last_requests.iter().map(ruler).collect();
        Some(MetadataCommand::Rulers(RulerAssignment { expected: rules.assignment_revision, rulers }))
    }
}

/// Distributes the buckets so that the counts differ by at most one, moving as few buckets as possible.
fn distribute_buckets<'a>(
    current: &BTreeMap<String, RulerInfo>,
    rulers: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, BTreeSet<u32>> {
    let current_buckets = |id: &String| {
        current.get(id).map(|ruler| ruler.buckets.keys().copied().collect()).unwrap_or_default()
    };
    let mut assignments: Vec<(String, BTreeSet<u32>)> =
        rulers.map(|id| (id.clone(), current_buckets(id))).collect();

    // If the buckets do not divide evenly, the rulers that currently have the most buckets get one extra
    // each.
    assignments.sort_by_key(|(_, buckets)| std::cmp::Reverse(buckets.len()));
    let count = assignments.len().max(1);
    let total = RULE_BUCKETS as usize;
    let quota = |index: usize| total / count + usize::from(index < total % count);
    for (index, (_, buckets)) in assignments.iter_mut().enumerate() {
        while buckets.len() > quota(index) {
            buckets.pop_last();
        }
    }

    let assigned: BTreeSet<u32> = assignments.iter().flat_map(|(_, buckets)| buckets).copied().collect();
    let mut unassigned = (0..RULE_BUCKETS).filter(|bucket| !assigned.contains(bucket));
    for (index, (_, buckets)) in assignments.iter_mut().enumerate() {
        let missing = quota(index) - buckets.len();
        buckets.extend(unassigned.by_ref().take(missing));
    }
    assignments.into_iter().collect()
}

#[cfg(test)]
mod tests;
