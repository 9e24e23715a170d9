//! A seeded model of rollouts on a virtual clock. `ROLLOUT_SEEDS` sets the number of seeds.
//!
//! A run is a series of episodes. Each is constructed so that the manual calls it either a failure or harmless,
//! and a proxy restart or failover can precede each of its messages. The model notes only what the administrator
//! and the agents did. After each episode, the state of the rollout and the offers to new agents must follow
//! from these notes.

use std::collections::BTreeSet;
use std::ops::Range;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_api::types::agents::{ConfigStatus, PolicySpec, RolloutState, SamplingRates};
use tricord_model::HumanDuration;

use super::server::VirtualServer;
use super::{description, keepalive, new_agent, offered_body, policies, spec};
use crate::opamp::{AgentMessage, ConfigReport};

const POLICY: &str = "p";
const BASE_PRIORITY: i32 = 5;
const EPISODES: usize = 24;
/// Also the time for which bad health must last.
const POLL_INTERVAL_MS: i64 = 15_000;
const SILENCE_TIMEOUT_MS: i64 = 30_000;
const OBSERVATION_MS: i64 = 120_000;
/// An episode that must be observed starts at least this long before an observation period ends.
const MARGIN_MS: i64 = 35_000;
/// The number of restorable revisions that a policy keeps, and of others.
const HISTORY: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Episode {
    Revise,
    Promote,
    RollBack,
    Wait,
    Fetch,
    Apply,
    Reject,
    StayUnhealthy,
    CrashLoop,
    Hiccup,
    UnhealthyBeforeOffer,
    FallSilent,
    ShutDown,
    FailInOutage,
}

#[derive(Default)]
struct Revision {
    hash: String,
    spec: PolicySpec,
    changed_ms: i64,
    first_run_ms: Option<i64>,
    run_by: BTreeSet<usize>,
    failed_by: BTreeSet<usize>,
    /// By the administrator, or because most agents were silent.
    is_withdrawn: bool,
}

impl Revision {
    fn is_halted(&self) -> bool {
        self.is_withdrawn || self.failed_by.len() > self.spec.rollout.max_failures
    }

    fn is_for_all(&self) -> bool {
        self.spec.rollout.percent == 100 && !self.is_halted()
    }

    fn has_worked(&self) -> bool {
        self.spec.config.is_none() || !self.run_by.is_subset(&self.failed_by)
    }

    fn is_complete_at(&self, time_ms: i64) -> bool {
        let run_ms = if self.spec.config.is_some() { self.first_run_ms } else { Some(self.changed_ms) };
        self.is_for_all()
            && run_ms.is_some_and(|run_ms| time_ms >= run_ms.max(self.changed_ms) + OBSERVATION_MS)
    }
}

#[derive(Default)]
struct Agent {
    is_canary: bool,
    reports_status: bool,
    reports_health: bool,
    sequence: u64,
    status: Option<ConfigReport>,
    is_unhealthy: bool,
    is_away: bool,
    /// The hash of the revision that the agent should run.
    assigned: String,
    assigned_ms: i64,
    /// How often the agent has become unhealthy since `assigned_ms`.
    crashes: u32,
}

impl Agent {
    fn health(&self) -> Option<Result<(), String>> {
        let health = if self.is_unhealthy { Err("crashed".to_owned()) } else { Ok(()) };
        self.reports_health.then_some(health)
    }

    /// Returns the hash of the revision that the agent runs.
    fn running(&self) -> Option<&String> {
        if !self.reports_status {
            return Some(&self.assigned);
        }
        self.status
            .as_ref()
            .filter(|report| report.status == ConfigStatus::Applied)
            .map(|report| &report.hash)
    }
}

struct Model {
    rng: StdRng,
    server: VirtualServer,
    agents: Vec<Agent>,
    revisions: Vec<Revision>,
    has_faults: bool,
    /// The end of the last observation period without a fault. A fault may extend the periods that end later.
    calm_ms: i64,
}

/// The agents' messages.
impl Model {
    fn inject_fault(&mut self) {
        match self.rng.random_range(0..16) {
            0 => self.server.restart_proxy(),
            1 | 2 => self.server.fail_over(),
            _ => {}
        }
    }

    /// Sends the changed parts of an agent's state, and then the full state if the server requests it.
    fn send(&mut self, index: usize, mut message: AgentMessage) {
        let now_ms = self.server.now_ms;
        let agent = &self.agents[index];
        let running = agent.running().filter(|_| !agent.is_unhealthy && !message.is_disconnecting);
        if let Some(revision) = self.revisions.iter_mut().find(|revision| Some(&revision.hash) == running) {
            revision.run_by.insert(index);
            revision.first_run_ms.get_or_insert(now_ms);
        }

        loop {
            if self.has_faults {
                self.inject_fault();
            }
            let agent = &mut self.agents[index];
            agent.sequence += 1;
            message.uid = keepalive(index as u32).uid;
            message.sequence = Some(agent.sequence);
            message.accepts_config = Some(true);
            message.omits_status = Some(!agent.reports_status);

            let response = self.server.handle(&message);
            if message.is_disconnecting {
                return;
            }
            if !response.needs_full_state {
                break;
            }
            message = AgentMessage {
                health: agent.health(),
                config: agent.status.clone(),
                ..description(index as u32)
            };
        }

        let agent = &mut self.agents[index];
        let assigned = self.server.assignment(&message);
        if agent.assigned != assigned {
            agent.assigned = assigned.to_owned();
            agent.assigned_ms = now_ms;
            agent.crashes = 0;
        }
    }

    fn poll(&mut self, index: usize) {
        self.send(index, AgentMessage::default());
    }

    fn report_status(&mut self, index: usize, hash: &str, status: ConfigStatus) {
        let agent = &mut self.agents[index];
        agent.status = agent.reports_status.then(|| ConfigReport {
            hash: hash.to_owned(),
            status,
            error: String::new(),
        });
        let message = AgentMessage { config: agent.status.clone(), ..Default::default() };
        self.send(index, message);
    }

    fn report_health(&mut self, index: usize, is_healthy: bool) {
        let agent = &mut self.agents[index];
        agent.is_unhealthy = !is_healthy;
        agent.crashes += u32::from(!is_healthy);
        let message = AgentMessage { health: agent.health(), ..Default::default() };
        self.send(index, message);
    }

    /// Applies offers until there is no other.
    fn apply(&mut self, index: usize) {
        self.poll(index);
        loop {
            let hash = self.agents[index].assigned.clone();
            self.report_status(index, &hash, ConfigStatus::Applied);
            if self.agents[index].assigned == hash {
                return;
            }
        }
    }

    fn pass_poll_intervals(&mut self, count: i64) {
        for _ in 0..count {
            self.server.advance(POLL_INTERVAL_MS);
            for index in self.agent_indices() {
                if !self.agents[index].is_away {
                    self.poll(index);
                }
            }
            self.server.check();
        }
    }
}

/// The episodes.
impl Model {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let half = policies(&[("old", 100), ("new", 50)]);
        let mut agents = Vec::new();
        for instance in 0..rng.random_range(1..=4_u32) {
            agents.push(Agent {
                is_canary: offered_body(&half, instance) == "new",
                reports_status: rng.random_bool(0.7),
                reports_health: rng.random_bool(0.8),
                ..Default::default()
            });
        }

        let mut base = PolicySpec { priority: BASE_PRIORITY, ..spec("base", 100) };
        base.rollout.silence_timeout = HumanDuration::ZERO;
        let mut server = VirtualServer::default();
        server.set_policy("base", base);

        let mut model = Self { rng, server, agents, revisions: Vec::new(), has_faults: true, calm_ms: 0 };
        model.revise();
        model
    }

    fn agent_indices(&self) -> Range<usize> {
        0..self.agents.len()
    }

    fn current(&self) -> usize {
        self.revisions.len() - 1
    }

    /// Returns the revision that an agent should run, or `None` for the base policy.
    fn assigned(&self, index: usize) -> Option<usize> {
        self.revisions.iter().position(|revision| revision.hash == self.agents[index].assigned)
    }

    fn is_revision_observed(&self, number: usize) -> bool {
        let soon_ms = self.server.now_ms + MARGIN_MS;
        let revision = &self.revisions[number];
        soon_ms < revision.changed_ms + OBSERVATION_MS
            || (number == self.current() && !revision.is_complete_at(soon_ms))
    }

    fn is_agent_observed(&self, index: usize, number: usize) -> bool {
        self.is_revision_observed(number)
            && self.server.now_ms + MARGIN_MS < self.agents[index].assigned_ms + OBSERVATION_MS
    }

    fn is_complete(&self, number: usize) -> bool {
        number == self.current() && self.revisions[number].is_complete_at(self.calm_ms)
    }

    fn play(&mut self, episode: Episode, index: usize) {
        let current = self.current();
        match episode {
            Episode::Revise => self.revise(),
            Episode::Promote => self.promote(),
            Episode::RollBack => {
                self.server.roll_back(POLICY);
                self.revisions[current].is_withdrawn = true;
            }
            Episode::Wait => self.wait(),
            Episode::Fetch => self.poll(index),
            Episode::Apply => self.apply(index),
            Episode::Reject => self.reject(index),
            Episode::StayUnhealthy | Episode::CrashLoop | Episode::Hiccup | Episode::UnhealthyBeforeOffer => {
                self.lose_health(episode, index);
            }
            Episode::FallSilent => self.fall_silent(),
            Episode::ShutDown => self.shut_down(),
            Episode::FailInOutage => self.fail_in_outage(index),
        }
    }

    fn wait(&mut self) {
        self.has_faults = self.rng.random_bool(0.3);
        self.pass_poll_intervals(OBSERVATION_MS / POLL_INTERVAL_MS + 1);
        if !self.has_faults {
            self.calm_ms = self.server.now_ms;
        }
        self.has_faults = true;
    }

    /// An agent becomes unhealthy while Tricord is down, and cannot report it before its observation period ends.
    fn fail_in_outage(&mut self, index: usize) {
        self.apply(index);
        let Some(number) = self.assigned(index).filter(|_| self.agents[index].reports_health) else { return };
        if !self.is_agent_observed(index, number) {
            return;
        }

        self.server.advance(2 * OBSERVATION_MS);
        self.server.restart_proxy();
        self.report_health(index, false);
        self.pass_poll_intervals(1);
        self.report_health(index, true);
        self.revisions[number].failed_by.insert(index);
    }

    fn revise(&mut self) {
        let kept = self.revisions.iter().filter(|revision| revision.is_for_all());
        let (worked, others): (Vec<&Revision>, Vec<&Revision>) =
            kept.partition(|revision| revision.has_worked());
        if worked.len() > HISTORY || others.len() > HISTORY {
            return;
        }

        let number = self.revisions.len();
        let mut spec = spec(&number.to_string(), if self.rng.random_bool(0.25) { 50 } else { 100 });
        spec.priority = if self.rng.random_bool(0.15) { 0 } else { 10 };
        spec.config = spec.config.filter(|_| self.rng.random_bool(0.9));
        spec.sampling = Some(SamplingRates { rate: number as f64 / 64.0, ..Default::default() });
        spec.rollout.max_failures = usize::from(self.rng.random_bool(0.35));
        spec.rollout.silence_timeout = HumanDuration::from_millis(SILENCE_TIMEOUT_MS as u64);
        spec.rollout.observation_period = HumanDuration::from_millis(OBSERVATION_MS as u64);

        let hash = self.server.set_policy(POLICY, spec.clone());
        self.revisions.push(Revision { hash, spec, changed_ms: self.server.now_ms, ..Default::default() });
    }

    fn promote(&mut self) {
        let revision = self.revisions.last_mut().unwrap();
        if revision.spec.rollout.percent < 100 && !revision.is_halted() {
            revision.spec.rollout.percent = 100;
            revision.changed_ms = self.server.now_ms;
            self.server.set_policy(POLICY, revision.spec.clone());
        }
    }

    fn reject(&mut self, index: usize) {
        self.poll(index);
        let Some(number) = self.assigned(index).filter(|_| self.agents[index].reports_status) else { return };
        if self.rng.random_bool(0.3) {
            self.revise();
        }
        let hash = self.revisions[number].hash.clone();

        if self.is_complete(number) {
            self.report_status(index, &hash, ConfigStatus::Failed);
            self.report_status(index, &hash, ConfigStatus::Applied);
        } else if self.is_revision_observed(number) {
            let earlier = self.agents[index].running().cloned();
            self.report_status(index, &hash, ConfigStatus::Failed);
            self.revisions[number].failed_by.insert(index);

            // The agent does nothing more, succeeds at its second attempt, or reverts.
            let outcomes = [None, Some(hash), earlier];
            if let Some(applied) = &outcomes[self.rng.random_range(0..outcomes.len())] {
                self.report_status(index, applied, ConfigStatus::Applied);
            }
        }
    }

    fn lose_health(&mut self, episode: Episode, index: usize) {
        self.apply(index);
        let Some(number) = self.assigned(index).filter(|_| self.agents[index].reports_health) else { return };
        let Agent { assigned_ms, crashes, .. } = self.agents[index];
        let is_observed = self.is_agent_observed(index, number);
        let is_late = self.is_complete(number)
            || (number == self.current() && self.calm_ms > assigned_ms + OBSERVATION_MS);

        match episode {
            Episode::StayUnhealthy if is_observed || is_late => {
                self.report_health(index, false);
                self.pass_poll_intervals(1);
                self.report_health(index, true);
            }
            Episode::CrashLoop if is_observed || is_late => {
                for _ in crashes..3 {
                    self.report_health(index, false);
                    self.report_health(index, true);
                }
            }
            Episode::Hiccup if crashes < 2 => {
                self.report_health(index, false);
                self.report_health(index, true);
            }
            Episode::UnhealthyBeforeOffer if crashes < 2 => {
                self.report_health(index, false);
                self.revise();
                self.poll(index);
                if self.assigned(index) != Some(number) {
                    let hash = self.agents[index].assigned.clone();
                    self.report_status(index, &hash, ConfigStatus::Applied);
                    self.pass_poll_intervals(1);
                }
                self.report_health(index, true);
            }
            _ => {}
        }

        if is_observed && matches!(episode, Episode::StayUnhealthy | Episode::CrashLoop) {
            self.revisions[number].failed_by.insert(index);
        }
    }

    /// Some agents exceed the silence timeout by a second. A fault restarts the timeout, so it can only come first.
    fn fall_silent(&mut self) {
        self.has_faults = false;
        for index in self.agent_indices() {
            self.apply(index);
        }
        let current = self.current();
        let members: Vec<usize> =
            self.agent_indices().filter(|index| self.assigned(*index) == Some(current)).collect();

        if members.iter().all(|index| self.is_agent_observed(*index, current)) {
            let silent: Vec<usize> = members.iter().copied().filter(|_| self.rng.random_bool(0.7)).collect();
            if self.rng.random_bool(0.5) {
                self.server.fail_over();
            }
            self.server.check();

            for index in &silent {
                self.agents[*index].is_away = true;
            }
            self.pass_poll_intervals(SILENCE_TIMEOUT_MS / POLL_INTERVAL_MS);
            self.server.advance(1000);

            self.come_back();
            self.revisions[current].is_withdrawn |= members.len() > 1 && 2 * silent.len() > members.len();
            self.pass_poll_intervals(1);
        }
        self.has_faults = true;
    }

    fn shut_down(&mut self) {
        for index in self.agent_indices() {
            self.send(index, AgentMessage { is_disconnecting: true, ..Default::default() });
            self.agents[index].is_away = true;
        }
        self.server.check();
        self.pass_poll_intervals(SILENCE_TIMEOUT_MS / POLL_INTERVAL_MS + 1);
        self.come_back();
    }

    fn come_back(&mut self) {
        for index in self.agent_indices() {
            self.agents[index].is_away = false;
            self.poll(index);
        }
        self.server.check();
    }
}

/// The invariants.
impl Model {
    fn check_invariants(&self) -> Result<(), String> {
        let (current, earlier) = self.revisions.split_last().unwrap();

        // A revision halts if and only if too many agents have failed, and completes only after one has run it.
        let state = self.server.state(POLICY);
        let may_be_extended = current.spec.config.is_some() && !current.is_complete_at(self.calm_ms);
        let expected_state = match current {
            _ if current.is_halted() => RolloutState::Halted,
            _ if current.is_for_all() && may_be_extended && state == RolloutState::Observing => state,
            _ if current.is_complete_at(self.server.now_ms) => RolloutState::Complete,
            _ if current.is_for_all() => RolloutState::Observing,
            _ => RolloutState::RollingOut,
        };
        expect_equal("state", state, expected_state)?;

        // A rollback restores the priority, configuration and sampling rate of the last revision that worked.
        let restored = earlier.iter().rfind(|revision| revision.is_for_all() && revision.has_worked());
        let ruling = if current.is_halted() { restored } else { Some(current) };
        let beats_base = ruling.is_some_and(|revision| revision.spec.priority > BASE_PRIORITY);

        for (instance, agent) in (0..).zip(&self.agents) {
            let expected = if current.is_halted() || current.is_for_all() || agent.is_canary {
                ruling
            } else {
                restored.or(earlier.iter().rfind(|revision| revision.is_for_all()))
            };

            let config = expected.and_then(|revision| revision.spec.config.as_ref()).filter(|_| beats_base);
            let body = offered_body(&self.server.policies, instance);
            expect_equal("offer", body.as_str(), config.map_or("base", |file| file.body.as_str()))?;

            let sampled =
                self.server.policies.resolve(&new_agent(instance).identity, |spec| spec.sampling.is_some());
            let sampled = sampled.map(|(_, revision)| &revision.spec);
            expect_equal("sampling policy", sampled, expected.map(|revision| &revision.spec))?;
        }
        Ok(())
    }
}

fn expect_equal<T: PartialEq + std::fmt::Debug>(subject: &str, actual: T, expected: T) -> Result<(), String> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("the {subject} is {actual:?} instead of {expected:?}"))
    }
}

#[test]
fn rollouts_advance_only_on_evidence() {
    use Episode::*;
    let common = [Revise, Revise, Revise, Revise, Apply, Apply, Reject, Reject, StayUnhealthy, CrashLoop];
    let rare =
        [Promote, RollBack, Wait, Fetch, Hiccup, UnhealthyBeforeOffer, FallSilent, ShutDown, FailInOutage];
    let choices = [&common[..], &rare[..]].concat();

    for seed in 0..tricord_testkit::env_number("ROLLOUT_SEEDS", 200_u64) {
        let mut model = Model::new(seed);
        let mut history = Vec::new();
        for _ in 0..EPISODES {
            let episode = choices[model.rng.random_range(0..choices.len())];
            let index = model.rng.random_range(0..model.agents.len());
            history.push((episode, index));

            model.play(episode, index);
            if let Err(violation) = model.check_invariants() {
                panic!("seed {seed}: {violation}, after the episodes and agents {history:?}");
            }
        }
    }
}
