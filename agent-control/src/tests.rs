//! Tests of selection, revisions and rollouts, without storage.

mod failures;
mod model;
mod server;

use serde_json::json;
use tricord_api::types::agents::{AgentIdentity, ConfigStatus, PolicySpec, RolloutHalt};
use tricord_engine::edit_lock::ETag;

use crate::agent::AgentState;
use crate::observation::Observation;
use crate::opamp::{AgentMessage, ConfigReport};
use crate::policy::PolicySet;
use crate::spec::{is_selected, parse_policy};

fn spec(body: &str, percent: u64) -> PolicySpec {
    serde_json::from_value(json!({"config": {"body": body}, "rollout": {"percent": percent}})).unwrap()
}

/// Returns the snapshot after a series of updates to one policy, each of which an agent has run.
fn policies(updates: &[(&str, u64)]) -> PolicySet {
    let mut set = PolicySet::default();
    for (body, percent) in updates {
        set.loaded_ms += 1;
        set.policies = vec![set.revise("p", spec(body, *percent), false).unwrap().unwrap()];

        let hash = set.policies[0].current.hash.clone();
        let evidence = set.evidence.entry("p".to_owned()).or_default().entry(hash).or_default();
        evidence.record("witness", &Observation { has_run: true, ..Default::default() }, set.loaded_ms);
    }
    set
}

fn halt(set: &mut PolicySet, number: u64) {
    let revision = set.policies[0].revisions().find(|revision| revision.number == number).unwrap();
    set.halts.insert(revision.hash.clone(), RolloutHalt { time_ms: 0, reason: String::new() });
}

fn keepalive(instance: u32) -> AgentMessage {
    AgentMessage { uid: vec![instance as u8; 16].into(), ..Default::default() }
}

fn description(instance: u32) -> AgentMessage {
    let identity = Some(AgentIdentity { instance: instance.to_string(), ..Default::default() });
    AgentMessage { identity, sequence: Some(2), accepts_config: Some(true), ..keepalive(instance) }
}

fn new_agent(instance: u32) -> AgentState {
    let mut state = AgentState::default();
    state.apply(&description(instance), 0);
    state
}

fn report(state: &mut AgentState, hash: &str, status: ConfigStatus) {
    let config = Some(ConfigReport { hash: hash.to_owned(), status, error: String::new() });
    state.apply(&AgentMessage { config, ..Default::default() }, 0);
}

fn offered_body(set: &PolicySet, instance: u32) -> String {
    new_agent(instance).assign(set).unwrap().file.body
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
fn etag_does_not_depend_on_fields_that_older_releases_drop() {
    let set = policies(&[("a", 100), ("b", 100)]);
    let stored = serde_json::to_string(&set.policies[0]).unwrap();
    let stripped = stored.replace(r#","standing":"provisional""#, "");
    assert_ne!(stripped, stored);
    assert_eq!(
        set.etag(&set.policies[0]).to_string(),
        ETag::from_content(format!("[{stripped},false]").as_bytes()).to_string()
    );
}

#[test]
fn agent_that_reverts_is_not_offered_the_failed_revision_again() {
    let (set, mut agent) = (policies(&[("old", 100), ("new", 100)]), new_agent(0));
    let offer = agent.assign(&set).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Failed);
    report(&mut agent, &set.policies[0].fallbacks[0].hash, ConfigStatus::Applied);
    assert!(agent.assign(&set).is_none());
    assert_eq!(agent.config_status(), ConfigStatus::Failed);
}

#[test]
fn agent_that_restarts_without_its_configuration_gets_it_again() {
    let (set, mut agent) = (policies(&[("a", 100)]), new_agent(0));
    let offer = agent.assign(&set).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Applied);
    for (sequence, is_offered) in [(7, false), (0, true)] {
        let identity = Some(agent.identity.clone());
        agent.apply(&AgentMessage { identity, sequence: Some(sequence), ..Default::default() }, 0);
        assert_eq!(agent.assign(&set).is_some(), is_offered);
    }
}

#[test]
fn rollback_reaches_an_agent_that_rejected_the_previous_revision() {
    let (mut set, mut agent) = (policies(&[("old", 100), ("new", 100)]), new_agent(0));
    report(&mut agent, &set.policies[0].fallbacks[0].hash, ConfigStatus::Failed);
    let offer = agent.assign(&set).unwrap();
    report(&mut agent, &offer.hash, ConfigStatus::Applied);
    halt(&mut set, 2);
    assert_eq!(agent.assign(&set).unwrap().file.body, "old");
}

#[test]
fn agent_keeps_its_configuration_if_no_revision_is_left() {
    let mut halted = policies(&[("a", 100)]);
    halt(&mut halted, 1);
    let deleted = PolicySet { loaded_ms: 9, ..Default::default() };

    for withdrawn in [halted, deleted] {
        let mut agent = new_agent(0);
        let offer = agent.assign(&policies(&[("a", 100)])).unwrap();
        report(&mut agent, &offer.hash, ConfigStatus::Applied);

        // A stale cache does not undo the assignment.
        assert!(agent.assign(&PolicySet::default()).is_none());
        assert_eq!(agent.config_status(), ConfigStatus::Applied);

        assert!(agent.assign(&withdrawn).is_none());
        assert_eq!(agent.config_status(), ConfigStatus::None);
    }
}
