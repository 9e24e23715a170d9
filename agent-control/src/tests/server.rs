//! The control plane on a virtual clock: the real decisions and encodings, with maps instead of I/O.

use std::collections::BTreeMap;

use tricord_api::types::agents::{PolicySpec, RolloutState};
use tricord_model::Epoch;

use crate::agent::{AgentRecord, AgentState};
use crate::encoding::{EncodedDocument, decode_documents, unused_documents};
use crate::exchange::Exchange;
use crate::opamp::{AgentMessage, ServerMessage};
use crate::policy::PolicySet;
use crate::rollout::RolloutReview;
use crate::silence::SilenceTracker;

#[derive(Default)]
struct RegistryEntry {
    sequence: u64,
    last_seen_ms: i64,
    state: AgentState,
}

/// One proxy and its data node. Only `documents` is durable.
#[derive(Default)]
pub(super) struct VirtualServer {
    pub(super) now_ms: i64,
    pub(super) documents: BTreeMap<String, Vec<u8>>,
    pub(super) policies: PolicySet,
    pub(super) write_count: usize,
    silence: SilenceTracker,
    registry: BTreeMap<String, RegistryEntry>,
    epoch: Epoch,
}

impl VirtualServer {
    pub(super) fn advance(&mut self, duration_ms: i64) {
        self.now_ms += duration_ms;
        self.policies.loaded_ms = self.now_ms;
    }

    pub(super) fn restart_proxy(&mut self) {
        self.silence = SilenceTracker::default();
    }

    pub(super) fn fail_over(&mut self) {
        self.registry.clear();
        self.epoch.0 += 1;
    }

    pub(super) fn put(&mut self, document: EncodedDocument) {
        self.write_count += 1;
        self.documents.insert(document.name, document.body);
        let documents = self.documents.iter().map(|(name, body)| (name.as_str(), body.as_slice()));
        self.policies = decode_documents(documents, self.now_ms).unwrap();
    }

    /// Sets a policy, and returns the hash of its current revision.
    pub(super) fn set_policy(&mut self, name: &str, spec: PolicySpec) -> String {
        let policy = self.policies.revise(name, spec, false).unwrap().unwrap();
        for unused in unused_documents(&self.policies) {
            self.documents.remove(&unused);
        }
        self.put(EncodedDocument::from_policy(&policy).unwrap());
        policy.current.hash
    }

    pub(super) fn roll_back(&mut self, name: &str) {
        let revision = &self.policies.find(name).unwrap().current;
        let halt = EncodedDocument::from_halt(revision, self.now_ms, String::new()).unwrap();
        self.put(halt);
    }

    pub(super) fn state(&self, name: &str) -> RolloutState {
        self.policies.state(self.policies.find(name).unwrap())
    }

    /// Returns the hash of the revision that the agent list shows for the sender of `message`.
    pub(super) fn assignment(&self, message: &AgentMessage) -> &str {
        &self.registry[&hex::encode(&message.uid)].state.assignment.hash
    }

    fn record(&self, uid: &str) -> Option<AgentRecord> {
        let entry = self.registry.get(uid)?;
        Some(AgentRecord {
            uid: uid.to_owned(),
            sequence: entry.sequence,
            last_seen_ms: entry.last_seen_ms,
            idle_ms: self.now_ms.abs_diff(entry.last_seen_ms),
            state: entry.state.clone(),
        })
    }

    pub(super) fn handle(&mut self, message: &AgentMessage) -> ServerMessage {
        let uid = hex::encode(&message.uid);
        let exchange = Exchange::new(self.record(&uid), message, &self.policies, self.now_ms);

        if exchange.is_changed {
            let encoded = serde_json::to_vec(&exchange.state).unwrap();
            self.registry.entry(uid.clone()).or_default().state = serde_json::from_slice(&encoded).unwrap();
        }
        if let Some(entry) = self.registry.get_mut(&uid) {
            entry.sequence = message.sequence.unwrap_or(entry.sequence);
            entry.last_seen_ms = self.now_ms;
        }

        if exchange.is_changed && exchange.has_unsaved_evidence(&self.policies) {
            self.review();
        }
        exchange.response
    }

    /// Runs the periodic check.
    pub(super) fn check(&mut self) {
        if self.policies.needs_checks() {
            self.review();
        }
    }

    fn review(&mut self) {
        let agents: Vec<AgentRecord> = self.registry.keys().filter_map(|uid| self.record(uid)).collect();
        let review = RolloutReview::new(&self.policies, &agents, &mut self.silence, self.epoch, self.now_ms);

        let mut writes = Vec::new();
        for halt in review.halts {
            writes.push(EncodedDocument::from_halt(halt.revision, self.now_ms, halt.reason).unwrap());
        }
        for (name, evidence) in review.evidence {
            writes.push(EncodedDocument::from_evidence(name, &evidence).unwrap());
        }
        for document in writes {
            self.put(document);
        }
    }
}
