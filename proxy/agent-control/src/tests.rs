//! Tests of selection, revisions and rollouts, without storage.

use std::time::Duration;

use serde_json::json;
use tricord_api::types::agents::{AgentIdentity, ConfigStatus, PolicySpec, RolloutHalt, RolloutState};
use tricord_model::protobuf::put;
use tricord_model::time_units::MINUTE_MS;

use crate::agent::{AgentRecord, AgentState};
use crate::opamp::{AgentMessage, ConfigReport};
use crate::policy::PolicySet;
use crate::rollout::halt_reason;
use crate::spec::{is_selected, parse_policy};

fn spec(body: &str, percent: u64) -> PolicySpec {
    serde_json::from_value(json!({"config": {"body": body}, "rollout": {"percent": percent}})).unwrap()
}

/// Returns the snapshot after a series of updates to one policy.
fn policies(updates: &[(&str, u64)]) -> PolicySet {
    let mut set = PolicySet::default();
    for (body, percent) in updates {
        set.loaded_ms += 1;
        set.policies = vec![set.revise("p", spec(body, *percent), false).unwrap().unwrap()];
    }
    set
}

fn halt(set: &mut PolicySet, number: u64) {
    let revision = set.policies[0].revisions().find(|revision| revision.number == number).unwrap();
    set.halts.insert(revision.hash.clone(), RolloutHalt { time_ms: 0, reason: String::new() });
}

fn new_agent(instance: u32) -> AgentState {
    let identity = Some(AgentIdentity { instance: instance.to_string(), ..Default::default() });
    let mut state = AgentState::default();
    state.apply(&AgentMessage { identity, accepts_config: Some(true), ..Default::default() }, 0);
    state
}

fn report(state: &mut AgentState, hash: &str, status: ConfigStatus) {
    let config = Some(ConfigReport { hash: hash.to_owned(), status, error: String::new() });
    state.apply(&AgentMessage { config, ..Default::default() }, 0);
}

fn offered_body(set: &PolicySet, instance: u32) -> String {
    new_agent(instance).assign(set, 0).unwrap().file.body
}

#[test]
fn version_ranges_compare_numbers() {
    let json = br#"{"selector": {"min_version": "1.9", "max_version": "2"}, "sampling": {"rate": 1}}"#;
    let selector = parse_policy(json).unwrap().selector;
    let matches = |version: &str| {
        is_selected(&selector, &AgentIdentity { version: version.to_owned(), ..Default::default() })
    };
    assert_eq!(["1.9.0", "v1.10.2", "1.9b0", "1.9.dev1"].map(matches), [true; 4]);
    assert_eq!(["1.8.99", "2.0.0", "", "latest"].map(matches), [false; 4]);
}

#[test]
fn invalid_definitions_are_rejected() {
    for (json, expected) in [
        ("{}", "set config"),
        ("\u{feff}{}", "set config"),
        (r#"{"sampling": {"rate": 1}, "selector": {"service": ""}}"#, "empty selector field"),
        (r#"{"config": {"body": " "}}"#, "config.body is empty"),
        (r#"{"selector": {"servce": "a"}}"#, "unknown field"),
        (r#"{"sampling": {"rate": 1, "operations": {"a": 2}}}"#, "rate 2"),
        (r#"{"sampling": {"rate": 1}, "rollout": {"percent": 101}}"#, "exceeds 100"),
        (r#"{"sampling": {"rate": 1}, "selector": {"min_version": "new"}}"#, "not a version"),
    ] {
        let error = parse_policy(json.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn raising_the_percentage_only_adds_agents() {
    let members = |percent: u64| -> Vec<u32> {
        let set = policies(&[("old", 100), ("new", percent)]);
        (0..2000).filter(|instance| offered_body(&set, *instance) == "new").collect()
    };
    let (tenth, half) = (members(10), members(50));
    assert!((160..240).contains(&tenth.len()) && (900..1100).contains(&half.len()));
    assert!(tenth.iter().all(|instance| half.contains(instance)));
}

#[test]
fn rollback_skips_partial_and_halted_revisions() {
    let mut set = policies(&[("a", 100), ("b", 100), ("c", 50), ("d", 100)]);
    halt(&mut set, 2);
    assert_eq!(offered_body(&set, 0), "d");
    halt(&mut set, 4);
    assert_eq!(offered_body(&set, 0), "a");
    assert!(set.revise("p", spec("d", 10), false).is_err());
    assert!(!set.is_halted(&set.revise("p", spec("d", 100), true).unwrap().unwrap().current));
}

#[test]
fn rollout_completes_after_the_observation_period() {
    let mut set = policies(&[("a", 100)]);
    assert_eq!(set.active_rollouts().len(), 1);
    set.loaded_ms += 10 * MINUTE_MS;
    assert_eq!(set.state(&set.policies[0]), RolloutState::Complete);
    assert!(set.revise("p", spec("a", 100), false).unwrap().is_none());
}

#[test]
fn agent_that_reverts_is_not_offered_the_failed_revision_again() {
    let (set, mut agent) = (policies(&[("old", 100), ("new", 100)]), new_agent(0));
    let offer = agent.assign(&set, 0).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Failed);
    report(&mut agent, &set.policies[0].fallbacks[0].hash, ConfigStatus::Applied);
    assert!(agent.assign(&set, 0).is_none());
    assert_eq!(agent.config_status(), ConfigStatus::Failed);
}

#[test]
fn agent_that_restarts_without_its_configuration_gets_it_again() {
    let (set, mut agent) = (policies(&[("a", 100)]), new_agent(0));
    let offer = agent.assign(&set, 0).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Applied);
    for (sequence, is_offered) in [(7, false), (0, true)] {
        let identity = Some(agent.identity.clone());
        agent.apply(&AgentMessage { identity, sequence: Some(sequence), ..Default::default() }, 0);
        assert_eq!(agent.assign(&set, 0).is_some(), is_offered);
    }
}

#[test]
fn rollback_reaches_an_agent_that_rejected_the_previous_revision() {
    let (mut set, mut agent) = (policies(&[("old", 100), ("new", 100)]), new_agent(0));
    report(&mut agent, &set.policies[0].fallbacks[0].hash, ConfigStatus::Failed);
    let offer = agent.assign(&set, 0).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Applied);
    halt(&mut set, 2);
    assert_eq!(agent.assign(&set, 0).unwrap().file.body, "old");
}

#[test]
fn agent_keeps_its_configuration_if_no_revision_is_left() {
    let mut halted = policies(&[("a", 100)]);
    halt(&mut halted, 1);
    let deleted = PolicySet { loaded_ms: 9, ..Default::default() };

    for withdrawn in [halted, deleted] {
        let mut agent = new_agent(0);
        let offer = agent.assign(&policies(&[("a", 100)]), 0).unwrap();
        report(&mut agent, &offer.hash, ConfigStatus::Applied);

        // A stale cache does not undo the assignment.
        assert!(agent.assign(&PolicySet::default(), 0).is_none());
        assert_eq!(agent.config_status(), ConfigStatus::Applied);

        assert!(agent.assign(&withdrawn, 0).is_none());
        assert_eq!(agent.config_status(), ConfigStatus::None);
    }
}

/// Reports an error at `time_ms`, or good health if `error` is empty.
fn report_health(agent: &mut AgentRecord, time_ms: i64, error: &str) {
    let mut health = Vec::new();
    put::varint(1, u64::from(error.is_empty()), &mut health);
    put::bytes(3, error.as_bytes(), &mut health);

    let mut message = Vec::new();
    put::bytes(1, &[7; 16], &mut message);
    put::bytes(5, &health, &mut message);

    agent.state.apply(&AgentMessage::decode(&message).unwrap(), time_ms);
    agent.last_seen_ms = time_ms;
}

/// Reports bad health for a minute.
fn stay_unhealthy(agent: &mut AgentRecord, since_ms: i64) {
    report_health(agent, since_ms, "no memory");
    report_health(agent, since_ms + MINUTE_MS, "no memory");
}

fn fall_silent(agent: &mut AgentRecord) {
    agent.idle_ms = 180_000;
}

/// A first revision that all of its agents have applied.
#[derive(Clone, Copy)]
struct Fleet {
    size: u32,
    max_failures: usize,
    uptime_s: u64,
}

impl Fleet {
    const THREE: Self = Self { size: 3, max_failures: 0, uptime_s: 600 };

    /// Returns whether the rollout halts after `change` has affected `count` agents.
    fn halts(self, count: usize, change: fn(&mut AgentRecord)) -> bool {
        let set = policies(&[("a", 100)]);
        let mut revision = set.policies[0].current.clone();
        revision.spec.rollout.max_failures = self.max_failures;

        let mut agents = Vec::new();
        for instance in 0..self.size {
            let mut state = new_agent(instance);
            state.assign(&set, 0);
            report(&mut state, &revision.hash, ConfigStatus::Applied);
            agents.push(AgentRecord { state, ..Default::default() });
        }

        agents.iter_mut().take(count).for_each(change);
        halt_reason(&revision, &agents, Duration::from_secs(self.uptime_s)).is_some()
    }
}

#[test]
fn only_failures_that_follow_an_offer_halt_the_rollout() {
    let fleet = Fleet::THREE;
    assert!(fleet.halts(1, |agent| stay_unhealthy(agent, MINUTE_MS)));
    assert!(!Fleet { max_failures: 1, ..fleet }.halts(1, |agent| stay_unhealthy(agent, MINUTE_MS)));
    assert!(!fleet.halts(1, |agent| stay_unhealthy(agent, 0)));
    assert!(!fleet.halts(1, |agent| stay_unhealthy(agent, 11 * MINUTE_MS)));

    assert!(fleet.halts(2, fall_silent));
    assert!(!Fleet { uptime_s: 60, ..fleet }.halts(2, fall_silent));
    assert!(!fleet.halts(2, |agent| (agent.idle_ms, agent.state.is_disconnected) = (180_000, true)));
    assert!(!fleet.halts(2, |agent| (agent.idle_ms, agent.last_seen_ms) = (180_000, 11 * MINUTE_MS)));
}

#[test]
fn crash_loop_halts_the_rollout() {
    assert!(Fleet::THREE.halts(1, |agent| {
        for (second, error) in (1..).zip(["crashed", "", "crashed", "", "crashed"]) {
            report_health(agent, second * 1000, error);
        }
    }));
}

#[test]
fn stopping_an_agent_does_not_halt_the_rollout() {
    for size in 1..=3 {
        let fleet = Fleet { size, ..Fleet::THREE };
        assert!(!fleet.halts(1, fall_silent), "{size}");
        assert!(!fleet.halts(1, |agent| report_health(agent, MINUTE_MS, "stopping")), "{size}");
    }

    // Supervisors announce their shutdown, so all of them may stop.
    assert!(!Fleet::THREE.halts(3, |agent| {
        report_health(agent, MINUTE_MS, "Supervisor is shutdown");
        fall_silent(agent);
    }));
}
