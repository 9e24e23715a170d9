//! Tests of ruler leases, including a randomized simulation with faults.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tricord_metadata_client::RuleBuckets;
use tricord_model::HumanDuration;

use super::*;

const LEASE_MS: u64 = 1_000;
const STEP_MS: u64 = 20;

fn keeper(now: Instant) -> Keeper {
    Keeper::new(&Config { rule_lease: HumanDuration::from_millis(LEASE_MS), ..Config::default() }, now)
}

/// A clock that runs slightly fast or slow.
#[derive(Clone, Copy)]
struct Clock {
    start: Instant,
    rate: f64,
}

impl Clock {
    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_secs_f64(ms as f64 * self.rate / 1_000.0)
    }
}

/// A simulated process that evaluates rules.
struct Process {
    id: String,
    clock: Clock,
    held: RuleBuckets,
    /// ID of the last request. Responses to earlier requests are ignored.
    asked: u64,
    asks_at: u64,
    sleeps_until: u64,
}

/// An in-flight request, or its response if `response` is set.
struct Message {
    at: u64,
    member: usize,
    number: u64,
    sent: Instant,
    said: pb::LeaseRulesRequest,
    answer: Option<pb::LeaseRulesResponse>,
}

/// Simulates three members with one leader, rulers that join and leave, and a network that delays and drops
/// messages.
struct World {
    rng: StdRng,
    now: u64,
    start: Instant,
    state: State,
    members: Vec<(Keeper, Clock)>,
    leader: usize,
    term: u64,
    stopped_until: u64,
    /// The leader's uncommitted command, and the time at which it commits.
    decided: Option<(u64, Command)>,
    processes: Vec<Process>,
    messages: Vec<Message>,
    count: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let (start, mut rng) = (Instant::now(), StdRng::seed_from_u64(seed));
        let members = (0..3).map(|_| (keeper(start), clock(start, &mut rng))).collect();
        Self {
            rng,
            now: 0,
            start,
            state: State::default(),
            members,
            leader: 0,
            term: 1,
            stopped_until: 0,
            decided: None,
            processes: Vec::new(),
            messages: Vec::new(),
            count: 0,
        }
    }

    fn join(&mut self) {
        self.count += 1;
        self.processes.push(Process {
            id: format!("p{}", self.count),
            clock: clock(self.start, &mut self.rng),
            held: RuleBuckets::default(),
            asked: 0,
            asks_at: self.now,
            sleeps_until: 0,
        });
    }

    fn send(&mut self, process: usize, leaving: bool, rough: bool) {
        self.count += 1;
        let process = &mut self.processes[process];
        process.asked = self.count;
        process.asks_at = self.now + LEASE_MS / 4;
        let said = pb::LeaseRulesRequest {
            ruler: process.id.clone(),
            held: process.held.held(),
            leaving,
            ..Default::default()
        };
        let (sent, number) = (process.clock.at(self.now), process.asked);
        let at = self.now + self.delay(rough);
        let message = Message { at, member: self.leader, number, sent, said, answer: None };
        if !rough || self.rng.random_bool(0.95) {
            self.messages.push(message);
        }
    }

    fn delay(&mut self, rough: bool) -> u64 {
        let most = if rough && self.rng.random_bool(0.05) { LEASE_MS * 2 } else { 30 };
        self.rng.random_range(0..=most)
    }

    fn faults(&mut self) {
        if self.rng.random_bool(0.005) {
            // On a leader change, the uncommitted command is either committed or lost.
            if let Some((_, command)) = self.decided.take().filter(|_| self.rng.random_bool(0.5)) {
                self.state.apply(command);
            }
            self.leader = self.rng.random_range(0..self.members.len());
            self.term += 1;
            self.stopped_until = 0;
        }
        if self.rng.random_bool(0.002) {
            self.stopped_until = self.now + self.rng.random_range(0..LEASE_MS * 3);
        }
        if self.processes.len() < 6 && self.rng.random_bool(0.02) {
            self.join();
        }
        let all: Vec<usize> = (0..self.processes.len()).collect();
        let Some(one) = all.choose(&mut self.rng).copied() else { return };
        match self.rng.random_range(0..1_000) {
            0..5 => drop(self.processes.remove(one)),
            5..10 => {
                self.send(one, true, true);
                self.processes.remove(one);
            }
            10..20 => self.processes[one].sleeps_until = self.now + self.rng.random_range(0..LEASE_MS * 3),
            _ => {}
        }
    }

    fn step(&mut self, rough: bool) {
        self.now += STEP_MS;
        if rough {
            self.faults();
        }
        if self.decided.as_ref().is_some_and(|(at, _)| *at <= self.now)
            && let Some((_, command)) = self.decided.take()
        {
            self.state.apply(command);
        }
        if self.decided.is_none() && self.stopped_until <= self.now {
            let (keeper, clock) = &mut self.members[self.leader];
            let decision = keeper.look(&self.state, self.term, clock.at(self.now));
            self.decided = decision.map(|command| (self.now + self.rng.random_range(0..100), command));
        }
        for process in 0..self.processes.len() {
            let Process { asks_at, sleeps_until, .. } = self.processes[process];
            if asks_at.max(sleeps_until) <= self.now {
                self.send(process, false, rough);
            }
        }
        let messages = std::mem::take(&mut self.messages);
        let (due, later): (Vec<Message>, _) =
            messages.into_iter().partition(|message| message.at <= self.now);
        self.messages = later;
        due.into_iter().for_each(|message| self.deliver(message, rough));
    }

    fn deliver(&mut self, mut message: Message, rough: bool) {
        if let Some(answer) = &message.answer {
            let asker = self.processes.iter_mut().find(|process| process.asked == message.number);
            if let Some(process) = asker {
                if process.sleeps_until > self.now {
                    message.at = process.sleeps_until;
                    self.messages.push(message);
                    return;
                }
                process.held = process.held.renewed(answer, message.sent);
                process.asks_at = self.now + answer.next_ms;
            }
            return;
        }
        // A former leader cannot confirm its leadership, so it drops the request.
        if message.member != self.leader {
            return;
        }
        if self.stopped_until > self.now {
            message.at = self.stopped_until;
            self.messages.push(message);
            return;
        }
        let (keeper, clock) = &mut self.members[self.leader];
        message.answer = Some(keeper.answer(&self.state, self.term, &message.said, clock.at(self.now)));
        message.at = self.now + self.delay(rough);
        self.messages.push(message);
    }

    /// Returns the number of active leases of each ruler, and asserts that no bucket has two holders.
    fn held(&self, seed: u64) -> Vec<usize> {
        let mut owners = [None; RULE_BUCKETS as usize];
        let mut counts = Vec::new();
        for process in &self.processes {
            counts.push(0);
            for (bucket, _) in process.held.running(process.clock.at(self.now)) {
                let id = process.id.as_str();
                let before = owners[bucket as usize].replace(id);
                assert_eq!(before, None, "seed {seed}, {} ms: bucket {bucket} is with {id} too", self.now);
                *counts.last_mut().unwrap() += 1;
            }
        }
        counts
    }
}

fn clock(start: Instant, rng: &mut StdRng) -> Clock {
    Clock { start, rate: rng.random_range(0.98..1.02) }
}

#[test]
fn no_bucket_is_with_two_whatever_happens() {
    for seed in 0..60 {
        let mut world = World::new(seed);
        let mut most = 0;
        for _ in 0..LEASE_MS * 60 / STEP_MS {
            world.step(true);
            most = most.max(world.held(seed).iter().sum());
        }
        assert_eq!(most, RULE_BUCKETS as usize, "seed {seed}: never all at work");
        world.stopped_until = 0;
        world.join();
        for _ in 0..LEASE_MS * 10 / STEP_MS {
            world.step(false);
            world.held(seed);
        }
        let held = world.held(seed);
        let (least, most) = (held.iter().min().unwrap(), held.iter().max().unwrap());
        assert!(held.iter().sum::<usize>() == 256 && most - least <= 1, "seed {seed}: {held:?}");
        // A stable assignment causes no further writes.
        let revision = world.state.rules.revision;
        (0..LEASE_MS * 3 / STEP_MS).for_each(|_| world.step(false));
        assert_eq!(world.state.rules.revision, revision, "seed {seed}");
    }
}

/// A single leader that rulers call directly, without a network.
struct Scene {
    keeper: Keeper,
    state: State,
    term: u64,
    now: Instant,
    held: BTreeMap<&'static str, RuleBuckets>,
}

impl Scene {
    fn new() -> Self {
        let now = Instant::now();
        Self { keeper: keeper(now), state: State::default(), term: 1, now, held: BTreeMap::new() }
    }

    fn ask(&mut self, ruler: &'static str, leaving: bool) {
        let held = self.held.entry(ruler).or_default();
        let said =
            pb::LeaseRulesRequest { ruler: ruler.into(), held: held.held(), leaving, ..Default::default() };
        let answer = self.keeper.answer(&self.state, self.term, &said, self.now);
        *held = if leaving { RuleBuckets::default() } else { held.renewed(&answer, self.now) };
    }

    /// Advances time by `ms` in steps of 100 ms, with a lease request from each of `rulers` per step.
    fn pass(&mut self, ms: u64, rulers: &[&'static str]) {
        for _ in 0..ms / 100 {
            self.now += Duration::from_millis(100);
            rulers.iter().for_each(|ruler| self.ask(ruler, false));
            if let Some(command) = self.keeper.look(&self.state, self.term, self.now) {
                self.state.apply(command);
            }
        }
    }

    fn count(&self, ruler: &str) -> usize {
        self.held[ruler].running(self.now).count()
    }
}

#[test]
fn a_successor_waits_for_the_old_lease_and_not_after_a_goodbye() {
    let mut scene = Scene::new();
    scene.pass(200, &["a"]);
    assert_eq!(scene.count("a"), 256, "nobody was there before");
    scene.pass(800, &["a", "b"]);
    assert_eq!(
        (scene.count("a"), scene.count("b")),
        (256, 0),
        "what goes to another ends when it was to end"
    );
    scene.pass(500, &["a", "b"]);
    assert_eq!((scene.count("a"), scene.count("b")), (128, 128));
    // Ruler `a` dies without releasing its leases.
    scene.pass(1_000, &["b"]);
    assert_eq!(scene.count("b"), 128);
    scene.pass(300, &["b"]);
    assert_eq!(scene.count("b"), 256);
    scene.pass(1_500, &["b", "c"]);
    scene.ask("b", true);
    scene.pass(200, &["c"]);
    assert_eq!(scene.count("c"), 256);
}

#[test]
fn running_leases_outlive_their_leader() {
    let mut scene = Scene::new();
    scene.pass(2_000, &["a", "b"]);
    let revision = scene.state.rules.revision;
    scene.term += 1;
    scene.pass(100, &["a", "b"]);
    assert_eq!((scene.count("a"), scene.count("b"), scene.state.rules.revision), (128, 128, revision));
    let renewed = scene.held["a"]
        .running(scene.now)
        .all(|(_, lease)| lease.until > scene.now + Duration::from_millis(900));
    assert!(renewed);
    // A ruler without a lease must wait for any leases that the previous leader granted.
    scene.pass(100, &["a", "c"]);
    scene.term += 1;
    scene.pass(1_000, &["a", "b", "c"]);
    assert_eq!(scene.count("c"), 0);
    scene.pass(300, &["a", "b", "c"]);
    assert_eq!(scene.count("c"), 85);
}

#[test]
fn shares_are_even_and_move_little() {
    let mut state = State::default();
    let mut assign = |ids: &[&str]| {
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        let before = state.rules.rulers.clone();
        let shares = share(&before, ids.iter());
        let had = |(id, buckets): (&String, &BTreeSet<u32>)| {
            let had = before.get(id).map(|ruler| ruler.buckets.clone()).unwrap_or_default();
            buckets.iter().filter(|bucket| !had.contains_key(bucket)).count()
        };
        let moved: usize = shares.iter().map(had).sum();
        let sizes: Vec<usize> = shares.values().map(BTreeSet::len).collect();
        let rulers = shares.into_iter().map(|(id, buckets)| (id, (String::new(), buckets))).collect();
        state.apply(Command::Rulers(Assignment { expected: state.rules.assigned, rulers }));
        (sizes, moved)
    };
    assert_eq!(assign(&["a"]), (vec![256], 256));
    assert_eq!(assign(&["a", "b"]), (vec![128, 128], 128));
    assert_eq!(assign(&["a", "b", "c"]), (vec![86, 85, 85], 85));
    assert_eq!(assign(&["a", "b", "c"]), (vec![86, 85, 85], 0));
    assert_eq!(assign(&["b", "c"]), (vec![128, 128], 86));
    assert_eq!(assign(&[]), (vec![], 0));
}
