//! Stores policies and halts as documents, and logs every change.
//!
//! A policy is the document `policy/NAME`, and a halt is `halt/HASH`. They have the same kind, so one read
//! returns a consistent snapshot.

use std::cmp::Reverse;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use tricord_api::types::agents::{PolicySpec, RolloutHalt};
use tricord_correlation::changes::{NewChange, record_change};
use tricord_correlation::{CorrelationSession, ServiceId};
use tricord_model::Tenant;
use tricord_proxy_engine::edit_lock::{self, Precondition};
use tricord_proxy_engine::{Engine, Error, QueryContext, documents};
use tricord_runtime::now_ms;

use crate::policy::{AgentPolicy, PolicySet};
use crate::spec::validate_policy;

const DOCUMENT_KIND: &str = "agent-policies";
const POLICY_PREFIX: &str = "policy/";
const HALT_PREFIX: &str = "halt/";
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// An administrator's change to a policy.
#[derive(Debug)]
pub enum PolicyChange {
    /// Creates or replaces the policy.
    Set {
        /// The new definition.
        spec: Box<PolicySpec>,
        /// Allows the content of a halted revision to roll out again.
        is_retry: bool,
    },
    /// Sets the percentage of agents that get the current revision.
    SetPercent(u64),
    /// Halts the current revision.
    Rollback,
    /// Deletes the policy.
    Delete,
}

/// The stored policies of one tenant.
pub(crate) struct PolicyStore<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) tenant: &'a Tenant,
}

impl PolicyStore<'_> {
    fn context(&self) -> QueryContext {
        // Only clients create policies. Rollouts change policies that already exist.
        self.engine.context(self.tenant.clone().into(), now_ms()).with_client_origin()
    }

    pub(crate) async fn load(&self) -> Result<PolicySet, Error> {
        // Without a shard map, documents read as empty, as if every policy had been deleted.
        self.engine.scatter().cluster().map_with_shards(Instant::now() + LOAD_TIMEOUT).await?;
        let context = self.context().with_timeout(LOAD_TIMEOUT);
        let documents = documents::list(self.engine, &context, DOCUMENT_KIND).await?;
        let mut set = PolicySet { loaded_ms: context.now_ms(), ..PolicySet::default() };
        set.memory.resize(
            documents.iter().map(|document| document.body.len() as u64).sum(),
            self.engine.memory(),
        )?;
        for document in documents {
            let corrupt = |error: serde_json::Error| {
                Error::Internal(format!("corrupt document {:?}: {error}", document.name))
            };
            if let Some(hash) = document.name.strip_prefix(HALT_PREFIX) {
                set.halts.insert(hash.to_owned(), serde_json::from_slice(&document.body).map_err(corrupt)?);
            } else if document.name.starts_with(POLICY_PREFIX) {
                set.policies.push(serde_json::from_slice(&document.body).map_err(corrupt)?);
            }
        }
        // The sort is stable, and documents are sorted by name.
        set.policies.sort_by_key(|policy| Reverse(policy.current.spec.priority));
        Ok(set)
    }

    /// Applies a change to the latest state of a policy, and returns after it is durable.
    pub(crate) async fn apply(
        &self,
        name: &str,
        change: PolicyChange,
        precondition: &Precondition,
    ) -> Result<(), Error> {
        let mut outcome = None;
        let edit = async {
            let set = self.load().await?;
            edit_lock::check_precondition(precondition, set.find(name).ok().map(|policy| set.etag(policy)))?;
            outcome = self.write_change(&set, name, change).await?;
            Ok::<(), Error>(())
        };
        edit_lock::run(self.engine, &self.context(), DOCUMENT_KIND, precondition, Box::pin(edit)).await?;

        if let Some((policy, action)) = outcome {
            self.log_change(&policy, &action).await;
        }
        Ok(())
    }

    /// Writes a change. Returns the policy and the action to log, or `None` if nothing has changed.
    async fn write_change(
        &self,
        set: &PolicySet,
        name: &str,
        change: PolicyChange,
    ) -> Result<Option<(AgentPolicy, String)>, Error> {
        let revised = match change {
            PolicyChange::Set { spec, is_retry } => set.revise(name, *spec, is_retry)?,
            PolicyChange::SetPercent(percent) => {
                let mut spec = set.find(name)?.current.spec.clone();
                spec.rollout.percent = percent;
                validate_policy(&spec)?;
                set.revise(name, spec, false)?
            }
            PolicyChange::Rollback if set.is_halted(&set.find(name)?.current) => None,
            PolicyChange::Rollback => {
                let policy = set.find(name)?;
                self.put_halt(policy, "rolled back by an administrator".to_owned()).await?;
                return Ok(Some((policy.clone(), "rolled back".to_owned())));
            }
            PolicyChange::Delete => {
                let policy = set.find(name)?;
                self.remove(format!("{POLICY_PREFIX}{name}")).await?;
                return Ok(Some((policy.clone(), "deleted".to_owned())));
            }
        };
        let Some(policy) = revised else { return Ok(None) };

        self.put(format!("{POLICY_PREFIX}{name}"), &policy).await?;
        self.remove_unused_halts(set).await;

        let action = format!("rolled out to {}%", policy.current.spec.rollout.percent);
        Ok(Some((policy, action)))
    }

    /// Withdraws the current revision of `policy`, unless it is already halted. A newer revision is not affected.
    pub(crate) async fn halt(&self, policy: &AgentPolicy, reason: String) -> Result<(), Error> {
        let mut was_halted = false;
        let edit = async {
            was_halted = self.load().await?.is_halted(&policy.current);
            if was_halted { Ok(()) } else { self.put_halt(policy, reason).await }
        };
        edit_lock::run(
            self.engine,
            &self.context(),
            DOCUMENT_KIND,
            &Precondition::Unconditional,
            Box::pin(edit),
        )
        .await?;

        if !was_halted {
            self.log_change(policy, "rolled back").await;
        }
        Ok(())
    }

    async fn put_halt(&self, policy: &AgentPolicy, reason: String) -> Result<(), Error> {
        let halt = RolloutHalt { time_ms: now_ms(), reason };
        self.put(format!("{HALT_PREFIX}{}", policy.current.hash), &halt).await
    }

    async fn put(&self, name: String, value: &(impl Serialize + Sync)) -> Result<(), Error> {
        let body = serde_json::to_vec(value).map_err(|error| Error::Internal(error.to_string()))?;
        documents::put(self.engine, &self.context(), DOCUMENT_KIND, &name, body.into()).await
    }

    async fn remove(&self, name: String) -> Result<bool, Error> {
        documents::remove(self.engine, &self.context(), DOCUMENT_KIND, &name).await
    }

    /// Deletes the halts of revisions that no longer exist. The next change repeats a failed attempt.
    async fn remove_unused_halts(&self, set: &PolicySet) {
        for hash in set.halts.keys() {
            let is_used =
                set.policies.iter().any(|policy| policy.revisions().any(|revision| revision.hash == *hash));
            if !is_used && let Err(error) = self.remove(format!("{HALT_PREFIX}{hash}")).await {
                tracing::warn!(%error, "cannot delete the halt record of an old agent policy revision");
                return;
            }
        }
    }

    /// Logs a change. If the policy selects one service, also records it as a change of that service.
    async fn log_change(&self, policy: &AgentPolicy, action: &str) {
        let (name, revision, selector) =
            (policy.name.as_str(), policy.current.number, &policy.current.spec.selector);
        tracing::info!(
            tenant = self.tenant.as_str(),
            policy = name,
            revision,
            action,
            "agent policy changed"
        );
        if selector.service.is_empty() {
            return;
        }
        let change = NewChange {
            service: ServiceId {
                environment: selector.environment.clone(),
                namespace: String::new(),
                name: selector.service.clone(),
            },
            time_ms: None,
            kind: "agent_policy".to_owned(),
            version: String::new(),
            revision: String::new(),
            description: format!("agent policy {name}, revision {revision}: {action}"),
        };
        let session = CorrelationSession::new(self.engine, self.context());
        if let Err(error) = record_change(&session, &change, now_ms()).await {
            tracing::warn!(%error, policy = name, "cannot record the change event of an agent policy");
        }
    }
}
