//! Tests of ruler leases, including a randomized simulation with faults.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tricord_metadata_client::RuleBuckets;
use tricord_model::HumanDuration;

use super::*;

const LEASE_MS: u64 = 1_000;
const STEP_MS: u64 = 20;

fn new_manager(now: Instant) -> RulerLeaseManager {
    RulerLeaseManager::new(
        &Config { rule_lease: HumanDuration::from_millis(LEASE_MS), ..Config::default() },
        now,
    )
}

/// A clock that runs slightly fast or slow.
#[derive(Clone, Copy)]
struct DriftingClock {
    start: Instant,
    rate: f64,
}

impl DriftingClock {
    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_secs_f64(ms as f64 * self.rate / 1_000.0)
    }
}

/// A simulated process that evaluates rules.
struct SimRuler {
    id: String,
    clock: DriftingClock,
    leases: RuleBuckets,
    /// ID of the last request. Responses to earlier requests are ignored.
    last_request: u64,
    next_request_at: u64,
    paused_until: u64,
}

/// An in-flight request, or its response if `response` is set.
struct LeaseMessage {
    deliver_at: u64,
    member: usize,
    request_id: u64,
    sent: Instant,
    request: pb::LeaseRulesRequest,
    response: Option<pb::LeaseRulesResponse>,
}

/// Simulates three members with one leader, rulers that join and leave, and a network that delays and drops
/// messages.
struct LeaseSimulation {
    rng: StdRng,
    now: u64,
    start: Instant,
    state: ClusterState,
    members: Vec<(RulerLeaseManager, DriftingClock)>,
    leader: usize,
    term: u64,
    leader_paused_until: u64,
    /// The leader's uncommitted command, and the time at which it commits.
    pending_command: Option<(u64, MetadataCommand)>,
    rulers: Vec<SimRuler>,
    messages: Vec<LeaseMessage>,
    last_id: u64,
}

impl LeaseSimulation {
    fn new(seed: u64) -> Self {
        let (start, mut rng) = (Instant::now(), StdRng::seed_from_u64(seed));
        let members = (0..3).map(|_| (new_manager(start), random_clock(start, &mut rng))).collect();
        Self {
            rng,
            now: 0,
            start,
            state: ClusterState::default(),
            members,
            leader: 0,
            term: 1,
            leader_paused_until: 0,
            pending_command: None,
            rulers: Vec::new(),
            messages: Vec::new(),
            last_id: 0,
        }
    }

    fn join(&mut self) {
        self.last_id += 1;
        self.rulers.push(SimRuler {
            id: format!("p{}", self.last_id),
            clock: random_clock(self.start, &mut self.rng),
            leases: RuleBuckets::default(),
            last_request: 0,
            next_request_at: self.now,
            paused_until: 0,
        });
    }

    fn send(&mut self, ruler: usize, leaving: bool, with_faults: bool) {
        self.last_id += 1;
        let ruler = &mut self.rulers[ruler];
        ruler.last_request = self.last_id;
        ruler.next_request_at = self.now + LEASE_MS / 4;
        let request = pb::LeaseRulesRequest {
            ruler: ruler.id.clone(),
            held: ruler.leases.to_proto(),
            leaving,
            ..Default::default()
        };
        let (sent, request_id) = (ruler.clock.at(self.now), ruler.last_request);
        let deliver_at = self.now + self.delay(with_faults);
        let message =
            LeaseMessage { deliver_at, member: self.leader, request_id, sent, request, response: None };
        if !with_faults || self.rng.random_bool(0.95) {
            self.messages.push(message);
        }
    }

    fn delay(&mut self, with_faults: bool) -> u64 {
        let max_delay = if with_faults && self.rng.random_bool(0.05) { LEASE_MS * 2 } else { 30 };
        self.rng.random_range(0..=max_delay)
    }

    fn inject_faults(&mut self) {
        if self.rng.random_bool(0.005) {
            // On a leader change, the uncommitted command is either committed or lost.
            if let Some((_, command)) = self.pending_command.take().filter(|_| self.rng.random_bool(0.5)) {
                self.state.apply(command);
            }
            self.leader = self.rng.random_range(0..self.members.len());
            self.term += 1;
            self.leader_paused_until = 0;
        }
        if self.rng.random_bool(0.002) {
            self.leader_paused_until = self.now + self.rng.random_range(0..LEASE_MS * 3);
        }
        if self.rulers.len() < 6 && self.rng.random_bool(0.02) {
            self.join();
        }
        let all: Vec<usize> = (0..self.rulers.len()).collect();
        let Some(victim) = all.choose(&mut self.rng).copied() else { return };
        match self.rng.random_range(0..1_000) {
            0..5 => drop(self.rulers.remove(victim)),
            5..10 => {
                self.send(victim, true, true);
                self.rulers.remove(victim);
            }
            10..20 => self.rulers[victim].paused_until = self.now + self.rng.random_range(0..LEASE_MS * 3),
            _ => {}
        }
    }

    fn step(&mut self, with_faults: bool) {
        self.now += STEP_MS;
        if with_faults {
            self.inject_faults();
        }
        if self.pending_command.as_ref().is_some_and(|(commit_at, _)| *commit_at <= self.now)
            && let Some((_, command)) = self.pending_command.take()
        {
            self.state.apply(command);
        }
        if self.pending_command.is_none() && self.leader_paused_until <= self.now {
            let (manager, clock) = &mut self.members[self.leader];
            let decision = manager.tick(&self.state, self.term, clock.at(self.now));
            self.pending_command =
                decision.map(|command| (self.now + self.rng.random_range(0..100), command));
        }
        for ruler in 0..self.rulers.len() {
            let SimRuler { next_request_at, paused_until, .. } = self.rulers[ruler];
            if next_request_at.max(paused_until) <= self.now {
                self.send(ruler, false, with_faults);
            }
        }
        let messages = std::mem::take(&mut self.messages);
        let (due, later): (Vec<LeaseMessage>, _) =
            messages.into_iter().partition(|message| message.deliver_at <= self.now);
        self.messages = later;
        due.into_iter().for_each(|message| self.deliver(message, with_faults));
    }

    fn deliver(&mut self, mut message: LeaseMessage, with_faults: bool) {
        if let Some(response) = &message.response {
            let requester = self.rulers.iter_mut().find(|ruler| ruler.last_request == message.request_id);
            if let Some(ruler) = requester {
                if ruler.paused_until > self.now {
                    message.deliver_at = ruler.paused_until;
                    self.messages.push(message);
                    return;
                }
                ruler.leases = ruler.leases.with_renewal(response, message.sent);
                ruler.next_request_at = self.now + response.next_ms;
            }
            return;
        }
        // A former leader cannot confirm its leadership, so it drops the request.
        if message.member != self.leader {
            return;
        }
        if self.leader_paused_until > self.now {
            message.deliver_at = self.leader_paused_until;
            self.messages.push(message);
            return;
        }
        let (manager, clock) = &mut self.members[self.leader];
        message.response =
            Some(manager.grant_leases(&self.state, self.term, &message.request, clock.at(self.now)));
        message.deliver_at = self.now + self.delay(with_faults);
        self.messages.push(message);
    }

    /// Returns the number of active leases of each ruler, and asserts that no bucket has two holders.
    fn bucket_counts(&self, seed: u64) -> Vec<usize> {
        let mut owners = [None; RULE_BUCKETS as usize];
        let mut counts = Vec::new();
        for ruler in &self.rulers {
            counts.push(0);
            for (bucket, _) in ruler.leases.active_leases(ruler.clock.at(self.now)) {
                let id = ruler.id.as_str();
                let before = owners[bucket as usize].replace(id);
                assert_eq!(
                    before, None,
                    "seed {seed}, {} ms: bucket {bucket} is also leased to {id}",
                    self.now
                );
                *counts.last_mut().unwrap() += 1;
            }
        }
        counts
    }
}

fn random_clock(start: Instant, rng: &mut StdRng) -> DriftingClock {
    DriftingClock { start, rate: rng.random_range(0.98..1.02) }
}

#[test]
fn leases_stay_exclusive_under_random_faults() {
    let seeds = std::env::var("LEASE_SEEDS").map_or(10, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut simulation = LeaseSimulation::new(seed);
        let mut max_leased = 0;
        for _ in 0..LEASE_MS * 60 / STEP_MS {
            simulation.step(true);
            max_leased = max_leased.max(simulation.bucket_counts(seed).iter().sum());
        }
        assert_eq!(max_leased, RULE_BUCKETS as usize, "seed {seed}: the buckets were never all leased");
        simulation.leader_paused_until = 0;
        simulation.join();
        for _ in 0..LEASE_MS * 10 / STEP_MS {
            simulation.step(false);
            simulation.bucket_counts(seed);
        }
        let counts = simulation.bucket_counts(seed);
        let (min, max) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
        assert!(counts.iter().sum::<usize>() == 256 && max - min <= 1, "seed {seed}: {counts:?}");
        // A stable assignment causes no further writes.
        let revision = simulation.state.rules.revision;
        (0..LEASE_MS * 3 / STEP_MS).for_each(|_| simulation.step(false));
        assert_eq!(simulation.state.rules.revision, revision, "seed {seed}");
    }
}

/// A single leader that rulers call directly, without a network.
struct Fixture {
    manager: RulerLeaseManager,
    state: ClusterState,
    term: u64,
    now: Instant,
    leases: BTreeMap<&'static str, RuleBuckets>,
    without_key: Vec<&'static str>,
    has_notification_files: BTreeMap<&'static str, bool>,
    /// The file groups of each ruler. A ruler without an entry behaves like 0.3.0.
    files: BTreeMap<&'static str, Vec<u32>>,
}

impl Fixture {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            manager: new_manager(now),
            state: ClusterState::default(),
            term: 1,
            now,
            leases: BTreeMap::new(),
            without_key: Vec::new(),
            has_notification_files: BTreeMap::new(),
            files: BTreeMap::new(),
        }
    }

    fn request_leases(&mut self, ruler: &'static str, leaving: bool) {
        let leases = self.leases.entry(ruler).or_default();
        let request = pb::LeaseRulesRequest {
            ruler: ruler.into(),
            held: leases.to_proto(),
            leaving,
            unusable_receivers: self.without_key.contains(&ruler).into(),
            has_notification_files: self.has_notification_files.get(ruler).copied(),
            file_groups: self.files.get(ruler).map(|ids| pb::FileGroups { ids: ids.clone() }),
            ..Default::default()
        };
        let response = self.manager.grant_leases(&self.state, self.term, &request, self.now);
        *leases = if leaving { RuleBuckets::default() } else { leases.with_renewal(&response, self.now) };
    }

    /// Advances time by `ms` in steps of 100 ms, with a lease request from each of `rulers` per step.
    fn advance(&mut self, ms: u64, rulers: &[&'static str]) {
        for _ in 0..ms / 100 {
            self.now += Duration::from_millis(100);
            rulers.iter().for_each(|ruler| self.request_leases(ruler, false));
            if let Some(command) = self.manager.tick(&self.state, self.term, self.now) {
                self.state.apply(command);
            }
        }
    }

    fn bucket_count(&self, ruler: &str) -> usize {
        self.leases[ruler].active_leases(self.now).count()
    }
}

#[test]
fn a_ruler_without_the_secret_key_has_leases_only_if_no_live_ruler_has_the_key() {
    let mut fixture = Fixture::new();
    fixture.without_key = vec!["a", "b"];
    let check = |fixture: &mut Fixture, rulers: &[&'static str], expected: &[usize]| {
        fixture.advance(5 * LEASE_MS, rulers);
        assert_eq!(Vec::from_iter(rulers.iter().map(|ruler| fixture.bucket_count(ruler))), expected);
    };

    check(&mut fixture, &["a", "b"], &[128, 128]);
    fixture.term += 1;
    check(&mut fixture, &["a", "b"], &[128, 128]);
    check(&mut fixture, &["a", "b", "c"], &[0, 0, 256]);
    check(&mut fixture, &["a", "b"], &[128, 128]);
    fixture.without_key = vec!["a"];
    check(&mut fixture, &["a", "b"], &[0, 256]);
}

#[test]
fn a_ruler_without_notification_files_has_buckets_only_if_no_live_ruler_has_them() {
    let mut fixture = Fixture::new();
    fixture.has_notification_files = BTreeMap::from([("a", false), ("b", true)]);
    fixture.files = BTreeMap::from([("a", Vec::new()), ("b", Vec::new())]);
    fixture.advance(5 * LEASE_MS, &["a", "b"]);
    assert_eq!((fixture.bucket_count("a"), fixture.bucket_count("b")), (0, 256));

    // A new leader moves no buckets, even if the ruler without the files reports first.
    let before = fixture.state.rules.rulers.clone();
    fixture.term += 1;
    fixture.advance(200, &["a"]);
    assert_eq!(fixture.state.rules.rulers, before);

    // An earlier version does not report its files, so it shares the buckets.
    fixture.advance(5 * LEASE_MS, &["a", "c"]);
    assert_eq!((fixture.bucket_count("a"), fixture.bucket_count("c")), (128, 128));
}

#[test]
fn a_file_group_is_leased_to_one_of_the_rulers_that_have_it() {
    let groups = Vec::from_iter(RULE_BUCKETS..2 * RULE_BUCKETS);
    let group_counts = |fixture: &Fixture, rulers: &[&'static str]| {
        let held = |ruler: &&'static str| {
            let leases = fixture.leases[ruler].active_leases(fixture.now);
            Vec::from_iter(leases.map(|(id, _)| id).filter(|id| *id >= RULE_BUCKETS))
        };
        let counts = Vec::from_iter(rulers.iter().map(|ruler| held(ruler).len()));
        let distinct = BTreeSet::from_iter(rulers.iter().flat_map(held));
        assert_eq!(distinct.len(), counts.iter().sum::<usize>(), "a group has two holders");
        counts
    };
    let check = |fixture: &mut Fixture, rulers: &[&'static str], expected: &[usize]| {
        for _ in 0..5 * LEASE_MS / 100 {
            fixture.advance(100, rulers);
            group_counts(fixture, rulers);
        }
        assert_eq!(group_counts(fixture, rulers), expected);
    };

    let mut fixture = Fixture::new();
    fixture.files = BTreeMap::from([("a", groups.clone()), ("b", Vec::new())]);
    check(&mut fixture, &["a", "b"], &[256, 0]);

    // The holder keeps its groups under a new leader, even before the owner of their buckets reports.
    fixture.term += 1;
    fixture.advance(LEASE_MS, &["a"]);
    assert_eq!(group_counts(&fixture, &["a"]), [256]);
    check(&mut fixture, &["a", "b"], &[256, 0]);

    // A file arrives together with a new leader, and is later removed from the first ruler.
    fixture.term += 1;
    fixture.files.insert("b", groups);
    check(&mut fixture, &["b", "a"], &[128, 128]);
    fixture.files.insert("a", Vec::new());
    check(&mut fixture, &["a", "b"], &[0, 256]);

    // An earlier version evaluates the groups in its buckets without reporting them.
    fixture.files.remove("a");
    check(&mut fixture, &["a", "b"], &[0, 128]);

    // A ruler that gets no buckets still runs the groups that only it has.
    fixture.files.insert("a", Vec::new());
    fixture.without_key = vec!["b"];
    check(&mut fixture, &["a", "b"], &[0, 256]);

    // It stays registered, because the other rulers list only the groups of registered peers.
    assert!(fixture.state.rules.rulers["b"].buckets.is_empty());
}

#[test]
fn an_expired_lease_on_a_file_group_is_not_renewed_by_a_new_leader() {
    let mut fixture = Fixture::new();
    fixture.files = BTreeMap::from([("a", vec![RULE_BUCKETS]), ("b", vec![RULE_BUCKETS])]);
    fixture.advance(2 * LEASE_MS, &["a"]);
    fixture.advance(5 * LEASE_MS, &["b"]);

    fixture.term += 1;
    fixture.advance(100, &["a", "b"]);
    let is_holder = |ruler: &str| fixture.leases[ruler].lease(RULE_BUCKETS, fixture.now).is_some();
    assert!(!is_holder("a") && is_holder("b"));
}

#[test]
fn new_owner_waits_for_old_lease_unless_released() {
    let mut fixture = Fixture::new();
    fixture.advance(200, &["a"]);
    assert_eq!(fixture.bucket_count("a"), 256, "the first ruler does not have to wait");
    fixture.advance(800, &["a", "b"]);
    assert_eq!(
        (fixture.bucket_count("a"), fixture.bucket_count("b")),
        (256, 0),
        "a reassigned bucket stays with its old owner until the lease expires"
    );
    fixture.advance(500, &["a", "b"]);
    assert_eq!((fixture.bucket_count("a"), fixture.bucket_count("b")), (128, 128));
    // Ruler `a` dies without releasing its leases.
    fixture.advance(1_000, &["b"]);
    assert_eq!(fixture.bucket_count("b"), 128);
    fixture.advance(300, &["b"]);
    assert_eq!(fixture.bucket_count("b"), 256);
    fixture.advance(1_500, &["b", "c"]);
    fixture.request_leases("b", true);
    fixture.advance(200, &["c"]);
    assert_eq!(fixture.bucket_count("c"), 256);
}

#[test]
fn active_leases_survive_leader_change() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &["a", "b"]);
    let revision = fixture.state.rules.revision;
    fixture.term += 1;
    fixture.advance(100, &["a", "b"]);
    assert_eq!(
        (fixture.bucket_count("a"), fixture.bucket_count("b"), fixture.state.rules.revision),
        (128, 128, revision)
    );
    let renewed = fixture.leases["a"]
        .active_leases(fixture.now)
        .all(|(_, lease)| lease.until > fixture.now + Duration::from_millis(900));
    assert!(renewed);
    // A ruler without a lease must wait for any leases that the previous leader granted.
    fixture.advance(100, &["a", "c"]);
    fixture.term += 1;
    fixture.advance(1_000, &["a", "b", "c"]);
    assert_eq!(fixture.bucket_count("c"), 0);
    fixture.advance(300, &["a", "b", "c"]);
    assert_eq!(fixture.bucket_count("c"), 85);
}

#[test]
fn distributes_buckets_evenly_with_minimal_moves() {
    let mut state = ClusterState::default();
    let mut assign = |ids: &[&str]| {
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        let before = state.rules.rulers.clone();
        let assignments = distribute_buckets(&before, ids.iter());
        let count_moved = |(id, buckets): (&String, &BTreeSet<u32>)| {
            let previous = before.get(id).map(|ruler| ruler.buckets.clone()).unwrap_or_default();
            buckets.iter().filter(|bucket| !previous.contains_key(bucket)).count()
        };
        let moved: usize = assignments.iter().map(count_moved).sum();
        let sizes: Vec<usize> = assignments.values().map(BTreeSet::len).collect();
        let rulers = assignments.into_iter().map(|(id, buckets)| (id, (String::new(), buckets))).collect();
        state.apply(MetadataCommand::Rulers(RulerAssignment {
            expected: state.rules.assignment_revision,
            rulers,
        }));
        (sizes, moved)
    };
    assert_eq!(assign(&["a"]), (vec![256], 256));
    assert_eq!(assign(&["a", "b"]), (vec![128, 128], 128));
    assert_eq!(assign(&["a", "b", "c"]), (vec![86, 85, 85], 85));
    assert_eq!(assign(&["a", "b", "c"]), (vec![86, 85, 85], 0));
    assert_eq!(assign(&["b", "c"]), (vec![128, 128], 86));
    assert_eq!(assign(&[]), (vec![], 0));
}
