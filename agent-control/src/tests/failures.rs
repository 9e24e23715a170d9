//! Tests of the failures that halt a rollout, and of the revision that a rollback restores.

use std::ops::Range;

use serde_json::{Value, json};
use tricord_api::types::agents::{ConfigStatus, RolloutState};
use tricord_model::protobuf::put;
use tricord_model::time_units::MINUTE_MS;

use super::server::VirtualServer;
use super::{description, keepalive, offered_body, spec};
use crate::encoding::EncodedDocument;
use crate::opamp::{AgentMessage, ConfigReport};

/// Fetches the offer for an agent, and reports `status` for it.
fn answer_offer(server: &mut VirtualServer, instance: u32, status: ConfigStatus) {
    let hash = server.handle(&description(instance)).offer.unwrap().hash;
    let config = Some(ConfigReport { hash, status, error: String::new() });
    server.handle(&AgentMessage { config, ..keepalive(instance) });
}

/// A first revision that all of its agents have applied.
struct Fleet {
    server: VirtualServer,
    size: u32,
}

impl Fleet {
    fn new(size: u32, max_failures: usize) -> Self {
        let mut spec = spec("a", 100);
        spec.rollout.max_failures = max_failures;

        let mut server = VirtualServer::default();
        server.set_policy("p", spec);
        for instance in 0..size {
            answer_offer(&mut server, instance, ConfigStatus::Applied);
        }
        Self { server, size }
    }

    /// Returns agents without `ReportsRemoteConfig` in a rollout that stays below 100%.
    fn canaries(size: u32) -> Self {
        let mut server = VirtualServer::default();
        server.set_policy("p", spec("a", 99));
        Self { server, size }.describe(0..size)
    }

    /// Sends the full state of healthy agents without `ReportsRemoteConfig`.
    fn describe(mut self, instances: Range<u32>) -> Self {
        for instance in instances {
            self.server.handle(&AgentMessage { omits_status: Some(true), ..description(instance) });
        }
        self
    }

    /// Stops all of Tricord for some time. The first check precedes the first message.
    fn outage(mut self, minutes: i64) -> Self {
        self.server.advance(minutes * MINUTE_MS);
        self.server.restart_proxy();
        self.server.fail_over();
        self.server.check();
        self
    }

    /// Reports an error, or good health if `error` is empty.
    fn report_health(mut self, instance: u32, error: &str) -> Self {
        let mut health = Vec::new();
        put::varint(1, u64::from(error.is_empty()), &mut health);
        put::bytes(3, error.as_bytes(), &mut health);

        let mut message = Vec::new();
        put::bytes(1, &keepalive(instance).uid, &mut message);
        put::bytes(5, &health, &mut message);

        self.server.handle(&AgentMessage::decode(&message).unwrap());
        self
    }

    /// Lets time pass, while the first `silent` agents send nothing.
    fn wait(mut self, minutes: u32, silent: u32) -> Self {
        for _ in 0..minutes {
            self.server.advance(MINUTE_MS);
            for instance in silent..self.size {
                self.server.handle(&keepalive(instance));
            }
            self.server.check();
        }
        self
    }

    fn is_halted(&self) -> bool {
        self.server.state("p") == RolloutState::Halted
    }
}

#[test]
fn only_failures_in_the_observation_period_halt_the_rollout() {
    assert!(Fleet::new(3, 0).report_health(0, "no memory").wait(1, 0).is_halted());
    assert!(!Fleet::new(3, 1).report_health(0, "no memory").wait(1, 0).is_halted());
    assert!(Fleet::new(3, 0).wait(9, 0).report_health(0, "no memory").wait(1, 0).is_halted());
    assert!(!Fleet::new(3, 0).wait(11, 0).report_health(0, "no memory").wait(1, 0).is_halted());

    assert!(Fleet::new(3, 0).wait(3, 2).is_halted());
    assert!(!Fleet::new(3, 0).wait(11, 0).wait(3, 2).is_halted());
}

#[test]
fn proxy_restart_restarts_the_silence_timeout() {
    let mut fleet = Fleet::new(3, 0).wait(2, 2);
    fleet.server.restart_proxy();
    let fleet = fleet.wait(3, 2);
    assert!(!fleet.is_halted());
    assert!(fleet.wait(1, 2).is_halted());
}

#[test]
fn rollout_completes_only_while_agents_can_report() {
    let state = |fleet: &Fleet| fleet.server.state("p");
    let fleet = Fleet::new(3, 0).wait(9, 0);
    assert_eq!(state(&fleet), RolloutState::Observing);
    let fleet = fleet.wait(1, 0).outage(60);
    assert_eq!(state(&fleet), RolloutState::Complete);
    assert!(fleet.server.policies.revise("p", spec("a", 100), false).unwrap().is_none());

    let fleet = Fleet::new(3, 0).wait(1, 0).outage(60).describe(0..3).wait(2, 0);
    assert_eq!(state(&fleet), RolloutState::Observing);
    assert_eq!(state(&fleet.wait(1, 0)), RolloutState::Complete);
}

#[test]
fn outage_extends_only_unfinished_observation_periods() {
    for (minutes, is_halted) in [(1, true), (20, false)] {
        let restarted = || Fleet::canaries(100).wait(minutes, 0).outage(60);

        // Only the roster has the agents from 20 on. One agent alone might be outside the rollout.
        for instance in [1, 90] {
            let fleet = restarted().describe(0..100).report_health(instance, "no memory");
            let fleet = fleet.report_health(instance + 1, "no memory").wait(1, 0);
            assert_eq!(fleet.is_halted(), is_halted, "{minutes} {instance}");
        }
        assert_eq!(restarted().wait(3, 100).is_halted(), is_halted, "{minutes}");
    }
}

#[test]
fn silence_after_a_failover_is_counted_against_the_whole_fleet() {
    for (returning, is_halted) in [(0..30, true), (30..100, false)] {
        let mut fleet = Fleet::new(100, 0).wait(1, 0).outage(0);
        for _ in 0..3 {
            fleet = fleet.describe(returning.clone()).wait(1, 100);
        }
        assert_eq!(fleet.is_halted(), is_halted, "{returning:?}");
    }
}

#[test]
fn lost_recovery_does_not_halt_the_rollout() {
    let mut fleet = Fleet::new(3, 0).report_health(0, "restarting");
    fleet.server.advance(MINUTE_MS);
    assert!(fleet.server.handle(&AgentMessage { sequence: Some(9), ..keepalive(0) }).needs_full_state);
    assert!(!fleet.report_health(0, "").wait(1, 0).is_halted());
}

#[test]
fn unchanged_fleet_causes_few_writes() {
    let fleet = Fleet::canaries(100).wait(1, 0);
    let earlier = fleet.server.write_count;
    assert!(fleet.wait(60, 0).server.write_count <= earlier + 2);
}

#[test]
fn crash_loop_halts_the_rollout() {
    let errors = ["crashed", "", "crashed", "", "crashed", ""];
    assert!(errors.iter().fold(Fleet::new(3, 0), |fleet, error| fleet.report_health(0, error)).is_halted());
}

#[test]
fn agent_outside_the_stored_sample_halts_the_rollout() {
    assert!(Fleet::new(30, 0).report_health(29, "no memory").wait(1, 0).is_halted());
}

#[test]
fn stopping_an_agent_does_not_halt_the_rollout() {
    for size in 1..=3 {
        assert!(!Fleet::new(size, 0).wait(3, 1).is_halted(), "{size}");
        assert!(!Fleet::new(size, 0).report_health(0, "stopping").wait(3, 1).is_halted(), "{size}");
    }

    // Supervisors announce their shutdown, so all of them may stop.
    let stop = |fleet: Fleet, instance| fleet.report_health(instance, "Supervisor is shutdown");
    assert!(!(0..3).fold(Fleet::new(3, 0), stop).wait(3, 3).is_halted());
}

#[test]
fn unreported_revisions_do_not_displace_the_one_that_worked() {
    let mut server = Fleet::new(1, 0).server;
    for number in 0..10 {
        server.set_policy("p", spec(&format!("broken {number}"), 100));
    }
    answer_offer(&mut server, 0, ConfigStatus::Failed);
    assert_eq!(offered_body(&server.policies, 1), "a");

    // Release 0.3.0 restores the first fallback.
    let stored: Value = serde_json::from_slice(&server.documents["policy/p"]).unwrap();
    assert_eq!(stored["fallbacks"][0]["spec"]["config"]["body"], "a");
}

#[test]
fn policy_stored_without_evidence_continues() {
    let revision = |number: u64, body: &str| {
        let hash = format!("tricord:{number:016x}");
        json!({"number": number, "hash": hash, "spec": {"config": {"body": body}}})
    };
    let fallbacks = [revision(2, "broken"), revision(1, "working")];
    let policy = json!({"name": "p", "updated_ms": 0, "current": revision(3, "new"), "fallbacks": fallbacks});

    let mut server = VirtualServer::default();
    server.put(EncodedDocument { name: "policy/p".to_owned(), body: policy.to_string().into_bytes() });
    server.advance(60 * MINUTE_MS);
    answer_offer(&mut server, 0, ConfigStatus::Applied);
    assert_eq!(server.state("p"), RolloutState::Complete);

    server.roll_back("p");
    assert_eq!(offered_body(&server.policies, 1), "broken");
    answer_offer(&mut server, 0, ConfigStatus::Failed);
    assert_eq!(offered_body(&server.policies, 1), "working");
}
