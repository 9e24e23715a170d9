//! The documents that store a tenant's policies.
//!
//! A policy is the document `policy/NAME`, its evidence is `evidence/NAME`, and a halt is `halt/HASH`. They are
//! separate, so that the work of a rollout cannot overwrite a concurrent update of the policy.

use serde::Serialize;
use tricord_api::types::agents::RolloutHalt;
use tricord_engine::Error;

use crate::observation::PolicyEvidence;
use crate::policy::{AgentPolicy, PolicyRevision, PolicySet};

pub(crate) const POLICY_PREFIX: &str = "policy/";
const EVIDENCE_PREFIX: &str = "evidence/";
const HALT_PREFIX: &str = "halt/";

/// A document to write.
pub(crate) struct EncodedDocument {
    pub(crate) name: String,
    pub(crate) body: Vec<u8>,
}

impl EncodedDocument {
    fn new(prefix: &str, key: &str, value: &impl Serialize) -> Result<Self, Error> {
        let body = serde_json::to_vec(value).map_err(|error| Error::Internal(error.to_string()))?;
        Ok(Self { name: format!("{prefix}{key}"), body })
    }

    pub(crate) fn from_policy(policy: &AgentPolicy) -> Result<Self, Error> {
        Self::new(POLICY_PREFIX, &policy.name, policy)
    }

    pub(crate) fn from_evidence(policy_name: &str, evidence: &PolicyEvidence) -> Result<Self, Error> {
        Self::new(EVIDENCE_PREFIX, policy_name, evidence)
    }

    pub(crate) fn from_halt(revision: &PolicyRevision, time_ms: i64, reason: String) -> Result<Self, Error> {
        Self::new(HALT_PREFIX, &revision.hash, &RolloutHalt { time_ms, reason })
    }
}

/// Decodes the names and bodies of documents, which must be sorted by name.
pub(crate) fn decode_documents<'a>(
    documents: impl Iterator<Item = (&'a str, &'a [u8])>,
    loaded_ms: i64,
) -> Result<PolicySet, Error> {
    let mut set = PolicySet { loaded_ms, ..PolicySet::default() };
    for (name, body) in documents {
        let corrupt =
            |error: serde_json::Error| Error::Internal(format!("corrupt document {name:?}: {error}"));
        if let Some(hash) = name.strip_prefix(HALT_PREFIX) {
            set.halts.insert(hash.to_owned(), serde_json::from_slice(body).map_err(corrupt)?);
        } else if let Some(policy_name) = name.strip_prefix(EVIDENCE_PREFIX) {
            set.evidence.insert(policy_name.to_owned(), serde_json::from_slice(body).map_err(corrupt)?);
        } else if name.starts_with(POLICY_PREFIX) {
            set.policies.push(serde_json::from_slice(body).map_err(corrupt)?);
        }
    }
    set.sort_by_priority();
    Ok(set)
}

/// Returns the names of the documents whose policy or revision no longer exists.
pub(crate) fn unused_documents(set: &PolicySet) -> Vec<String> {
    let halts = set.halts.keys().filter(|hash| set.find_revision(hash).is_none());
    let evidence = set.evidence.keys().filter(|name| set.find(name).is_err());

    let mut names: Vec<String> = halts.map(|hash| format!("{HALT_PREFIX}{hash}")).collect();
    names.extend(evidence.map(|name| format!("{EVIDENCE_PREFIX}{name}")));
    names
}
