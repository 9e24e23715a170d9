//! Reads and writes the documents of policies, and logs every change.
//!
//! All documents have the same kind, so one read returns a consistent snapshot.

use std::time::Duration;

use tokio::time::Instant;
use tricord_api::types::agents::PolicySpec;
use tricord_correlation::changes::{NewChange, record_change};
use tricord_correlation::{CorrelationSession, ServiceId};
use tricord_engine::edit_lock::{self, Precondition};
use tricord_engine::resources::QueryResources;
use tricord_engine::{Engine, Error, QueryContext, documents};
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use crate::encoding::{EncodedDocument, POLICY_PREFIX, decode_documents, unused_documents};
use crate::policy::{PolicyRevision, PolicySet};
use crate::rollout::HaltDecision;
use crate::spec::validate_policy;

const DOCUMENT_KIND: &str = "agent-policies";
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
        let mut memory = QueryResources::default();
        memory.resize(
            documents.iter().map(|document| document.body.len() as u64).sum(),
            self.engine.memory(),
        )?;

        let encoded = documents.iter().map(|document| (document.name.as_str(), &document.body[..]));
        let mut set = decode_documents(encoded, context.now_ms())?;
        set.memory = memory;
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

        if let Some((revision, action)) = outcome {
            self.log_change(name, &revision, &action).await;
        }
        Ok(())
    }

    /// Writes a change. Returns the revision and the action to log, or `None` if nothing has changed.
    async fn write_change(
        &self,
        set: &PolicySet,
        name: &str,
        change: PolicyChange,
    ) -> Result<Option<(PolicyRevision, String)>, Error> {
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
                let revision = &set.find(name)?.current;
                self.put_halt(revision, "rolled back by an administrator".to_owned()).await?;
                return Ok(Some((revision.clone(), "rolled back".to_owned())));
            }
            PolicyChange::Delete => {
                let policy = set.find(name)?;
                self.remove(format!("{POLICY_PREFIX}{name}")).await?;
                return Ok(Some((policy.current.clone(), "deleted".to_owned())));
            }
        };
        let Some(policy) = revised else { return Ok(None) };

        self.put(EncodedDocument::from_policy(&policy)?).await?;
        self.remove_unused(set).await;

        let action = format!("rolled out to {}%", policy.current.spec.rollout.percent);
        Ok(Some((policy.current, action)))
    }

    /// Withdraws a revision, unless it is already halted. Other revisions are not affected.
    pub(crate) async fn halt(&self, decision: HaltDecision<'_>) -> Result<(), Error> {
        let HaltDecision { policy, revision, reason } = decision;
        let mut was_halted = false;
        let edit = async {
            was_halted = self.load().await?.is_halted(revision);
            if was_halted { Ok(()) } else { self.put_halt(revision, reason).await }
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
            self.log_change(&policy.name, revision, "rolled back").await;
        }
        Ok(())
    }

    async fn put_halt(&self, revision: &PolicyRevision, reason: String) -> Result<(), Error> {
        self.put(EncodedDocument::from_halt(revision, now_ms(), reason)?).await
    }

    pub(crate) async fn put(&self, document: EncodedDocument) -> Result<(), Error> {
        documents::put(self.engine, &self.context(), DOCUMENT_KIND, &document.name, document.body.into())
            .await
    }

    async fn remove(&self, name: String) -> Result<bool, Error> {
        documents::remove(self.engine, &self.context(), DOCUMENT_KIND, &name).await
    }

    /// Deletes the halts and evidence that nothing refers to. The next change repeats a failed attempt.
    async fn remove_unused(&self, set: &PolicySet) {
        for name in unused_documents(set) {
            if let Err(error) = self.remove(name).await {
                tracing::warn!(%error, "cannot delete a record of an old agent policy revision");
                return;
            }
        }
    }

    /// Logs a change. If the policy selects one service, also records it as a change of that service.
    async fn log_change(&self, name: &str, revision: &PolicyRevision, action: &str) {
        let selector = &revision.spec.selector;
        let revision = revision.number;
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
