//! Leases on rule evaluation. The leader distributes the buckets of rule groups among the live rulers and
//! grants each ruler renewable leases on its buckets. A bucket is never leased to two rulers at the same
//! time.
//!
//! Bucket ownership is replicated and changes only when a ruler joins or leaves. Leases exist only in the
//! leader's memory, so a renewal writes nothing. These rules keep leases exclusive:
//!
//! - A lease starts when its request was sent. The leader confirms its leadership with a majority after that,
//!   so every lease from a previous leader starts before the next leader's term.
//! - A bucket is leased only after all other rulers' leases on it have expired: at the time that this leader
//!   recorded, or otherwise one full lease after its term started. If the owner has held a lease since the
//!   bucket was assigned to it, no other lease can exist.
//! - A ruler is removed from the list only after all its leases have expired, so an empty list means that
//!   there are no leases.
//!
//! [`Keeper`] makes the decisions. It does no I/O and takes the time as an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tricord_metadata_client::RULE_BUCKETS;
use tricord_wire::proto::metadata as pb;

use crate::config::Config;
use crate::state::{Assignment, Command, Ruler, State};

/// Maximum number of rulers. Any additional ruler would get no bucket.
const MAX_RULERS: usize = RULE_BUCKETS as usize;
/// Retry delay for a ruler that is joining or leaving, because the leader is about to change the assignment.
const SOON: Duration = Duration::from_millis(200);

/// The leader's in-memory record of rulers and their leases. None of it is replicated.
pub(crate) struct Keeper {
    lease: Duration,
    /// The term in which this member is the leader. `term_start` is when it first observed that term.
    term: Option<u64>,
    began: Instant,
    looked: Instant,
    /// The time of each ruler's last request, and its address.
    heard: BTreeMap<String, (Instant, String)>,
    /// Rulers that are being removed. They get no leases until they are removed and the given time has
    /// passed.
    ending: BTreeMap<String, Instant>,
    /// The holder and expiry time of the last lease on each bucket.
    lent: BTreeMap<u32, (String, Instant)>,
}

impl Keeper {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        Self {
            lease: config.rule_lease.into(),
            term: None,
            began: now,
            looked: now,
            heard: BTreeMap::new(),
            ending: BTreeMap::new(),
            lent: BTreeMap::new(),
        }
    }

    /// Returns the lease duration plus 10% for clock drift between this member and the ruler.
    fn grace(&self) -> Duration {
        self.lease + self.lease / 10
    }

    /// Called whenever this member is not the leader.
    pub(crate) fn rest(&mut self) {
        self.term = None;
    }

    fn lead(&mut self, term: u64, now: Instant) {
        // A concurrent request may still pass the previous term.
        if self.term.is_none_or(|known| known < term) {
            self.term = Some(term);
            self.began = now;
            self.heard.clear();
            self.ending.clear();
            self.lent.clear();
        }
    }

    /// Grants a ruler leases on those of its buckets that no other ruler may still hold. The caller must pass
    /// the latest state, and a majority must have confirmed leadership in `term` after the request arrived.
    pub(crate) fn answer(
        &mut self,
        state: &State,
        term: u64,
        said: &pb::LeaseRulesRequest,
        now: Instant,
    ) -> pb::LeaseRulesResponse {
        self.lead(term, now);
        let none = Ruler::default();
        let known = state.rules.rulers.get(&said.ruler);
        let own = &known.unwrap_or(&none).buckets;
        for held in said.held.iter().filter(|held| own.get(&held.bucket) == Some(&held.epoch)) {
            self.lent.entry(held.bucket).or_insert_with(|| (said.ruler.clone(), now));
        }
        if said.leaving {
            self.heard.remove(&said.ruler);
            // An earlier request from this ruler may still be in flight.
            self.ending.insert(said.ruler.clone(), now + self.grace());
            for (_, until) in self.lent.values_mut().filter(|(ruler, _)| *ruler == said.ruler) {
                *until = now;
            }
        }
        let is_over = self.heard.len() >= MAX_RULERS && !self.heard.contains_key(&said.ruler);
        if self.ending.contains_key(&said.ruler) || is_over {
            return self.response(Vec::new(), if is_over { self.lease } else { SOON });
        }
        self.heard.insert(said.ruler.clone(), (now, said.address.clone()));
        let mut next = if known.is_some() { self.lease / 4 } else { SOON };
        let (mut buckets, grace) = (Vec::new(), self.grace());
        for (bucket, epoch) in own {
            let free = match self.lent.get(bucket) {
                Some((ruler, _)) if *ruler == said.ruler => now,
                Some((_, until)) => *until,
                None if *epoch == state.rules.first => now,
                None => self.began + grace,
            };
            if free <= now {
                self.lent.insert(*bucket, (said.ruler.clone(), now + grace));
                buckets.push(pb::RuleBucket { bucket: *bucket, epoch: *epoch });
            } else {
                next = next.min(free - now);
            }
        }
        self.response(buckets, next)
    }

    fn response(&self, buckets: Vec<pb::RuleBucket>, next: Duration) -> pb::LeaseRulesResponse {
        // Round up, so that the old lease has expired when the ruler retries.
        let next_ms = next.as_millis() as u64 + 1;
        pb::LeaseRulesResponse { buckets, lease_ms: self.lease.as_millis() as u64, next_ms }
    }

    /// Returns a command that redistributes the buckets if the set of live rulers has changed. Call this
    /// periodically.
    pub(crate) fn look(&mut self, state: &State, term: u64, now: Instant) -> Option<Command> {
        self.lead(term, now);
        let (rules, grace) = (&state.rules, self.grace());
        for (id, ruler) in &rules.rulers {
            if !self.ending.contains_key(id) {
                self.heard.entry(id.clone()).or_insert_with(|| (now, ruler.address.clone()));
            }
        }
        // A leader that was paused or starved of CPU has missed requests, so it must not expire rulers.
        if now.duration_since(self.looked) > self.lease / 2 {
            self.heard.values_mut().for_each(|(at, _)| *at = now);
        }
        self.looked = now;
        let ending = &mut self.ending;
        self.heard.retain(|id, (at, _)| {
            let lives = now.duration_since(*at) < grace;
            if !lives {
                ending.insert(id.clone(), now);
            }
            lives
        });
        ending.retain(|id, until| rules.rulers.contains_key(id) || now < *until);
        if self.heard.keys().eq(rules.rulers.keys()) {
            return None;
        }
        let shares = share(&rules.rulers, self.heard.keys());
        let ruler = |(id, buckets): (String, BTreeSet<u32>)| {
            let address = self.heard.get(&id).map(|(_, address)| address.clone()).unwrap_or_default();
            (id, (address, buckets))
        };
        let rulers = shares.into_iter().map(ruler).collect();
        Some(Command::Rulers(Assignment { expected: rules.assigned, rulers }))
    }
}

/// Distributes the buckets so that the counts differ by at most one, moving as few buckets as possible.
fn share<'a>(
    now: &BTreeMap<String, Ruler>,
    rulers: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, BTreeSet<u32>> {
    let had =
        |id: &String| now.get(id).map(|ruler| ruler.buckets.keys().copied().collect()).unwrap_or_default();
    let mut shares: Vec<(String, BTreeSet<u32>)> = rulers.map(|id| (id.clone(), had(id))).collect();
    // The rulers with the most buckets keep the remainder.
    shares.sort_by_key(|(_, buckets)| std::cmp::Reverse(buckets.len()));
    let (count, all) = (shares.len().max(1), RULE_BUCKETS as usize);
    let wanted = |at: usize| all / count + usize::from(at < all % count);
    for (at, (_, buckets)) in shares.iter_mut().enumerate() {
        while buckets.len() > wanted(at) {
            buckets.pop_last();
        }
    }
    let given: BTreeSet<u32> = shares.iter().flat_map(|(_, buckets)| buckets).copied().collect();
    let mut free = (0..RULE_BUCKETS).filter(|bucket| !given.contains(bucket));
    for (at, (_, buckets)) in shares.iter_mut().enumerate() {
        let missing = wanted(at) - buckets.len();
        buckets.extend(free.by_ref().take(missing));
    }
    shares.into_iter().collect()
}

#[cfg(test)]
mod tests;
