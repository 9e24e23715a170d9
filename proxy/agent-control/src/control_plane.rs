//! The entry points for agents, samplers and administrators.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tricord_api::types::agents::{
    AgentIdentity, AgentList, AgentListParams, ConfigStatus, PolicyReport, SamplingRates,
};
use tricord_model::Tenant;
use tricord_proxy_engine::edit_lock::Precondition;
use tricord_proxy_engine::{Engine, Error};
use tricord_runtime::{Metrics, Shutdown};

use crate::opamp::{AgentMessage, ServerMessage};
use crate::registry;
use crate::report::{describe_policy, filter_agents};
use crate::store::{PolicyChange, PolicyStore};
use crate::watcher::PolicyWatcher;

/// Maximum number of tenants whose policies one proxy watches.
const MAX_WATCHERS: usize = 10_000;

/// The control plane of one proxy. Its methods fail with [`Error::Unavailable`] if they need a missing shard.
pub struct ControlPlane {
    engine: Arc<Engine>,
    watchers: Mutex<HashMap<Tenant, Arc<PolicyWatcher>>>,
    shutdown: Shutdown,
    messages: Counter,
    halts: Counter,
}

impl ControlPlane {
    /// Creates a control plane. It does no work for a tenant before the tenant's first request.
    #[must_use]
    pub fn new(engine: Arc<Engine>, metrics: &Metrics, shutdown: Shutdown) -> Arc<Self> {
        Arc::new(Self {
            engine,
            watchers: Mutex::default(),
            shutdown,
            messages: metrics.counter("tricord_proxy_opamp_messages_total", "OpAMP messages and keepalives"),
            halts: metrics
                .counter("tricord_proxy_agent_rollout_halts_total", "Rollouts halted because agents failed"),
        })
    }

    fn store<'a>(&'a self, tenant: &'a Tenant) -> PolicyStore<'a> {
        PolicyStore { engine: &self.engine, tenant }
    }

    /// Returns the tenant's watcher, and starts it if necessary.
    fn watcher(self: &Arc<Self>, tenant: &Tenant) -> Result<Arc<PolicyWatcher>, Error> {
        let mut watchers = self.watchers.lock();
        if let Some(watcher) = watchers.get(tenant) {
            return Ok(Arc::clone(watcher));
        }
        if watchers.len() >= MAX_WATCHERS {
            return Err(Error::Overloaded {
                message: format!("this proxy has reached its limit of {MAX_WATCHERS} tenants with agents"),
                retry_after: Duration::from_secs(60),
            });
        }
        let watcher = Arc::new(PolicyWatcher::new());
        watchers.insert(tenant.clone(), Arc::clone(&watcher));
        tokio::spawn(Arc::clone(self).run_watcher(tenant.clone(), Arc::clone(&watcher)));
        Ok(watcher)
    }

    async fn run_watcher(self: Arc<Self>, tenant: Tenant, watcher: Arc<PolicyWatcher>) {
        let store = self.store(&tenant);
        tokio::select! {
            () = watcher.run(&store, &self.halts) => {}
            () = self.shutdown.cancelled() => {
                watcher.publish(&Err(Error::Unavailable("this proxy is shutting down".to_owned())));
            }
        }
        self.watchers.lock().remove(&tenant);
    }

    /// Records an agent's message, and returns the response.
    ///
    /// # Errors
    /// [`Error::Execution`] if there are too many agents.
    pub async fn handle_message(
        self: &Arc<Self>,
        tenant: &Tenant,
        message: &AgentMessage,
    ) -> Result<ServerMessage, Error> {
        self.messages.inc();
        let watcher = self.watcher(tenant)?;
        let policies = watcher.policies().await?;
        let mut snapshot = registry::update(&self.engine, tenant, message, None).await?;
        let known = snapshot.agents.pop();
        let is_in_sequence = known
            .as_ref()
            .is_some_and(|known| message.sequence.is_none_or(|next| next == known.sequence.wrapping_add(1)));
        // A message with a description is taken as the full state. Some clients number a message when they
        // queue it, so requesting the state after each gap would never end.
        let needs_full_state = !is_in_sequence && message.identity.is_none();
        let mut response = ServerMessage { uid: message.uid.clone(), offer: None, needs_full_state };
        if known.is_none() && needs_full_state {
            return Ok(response);
        }
        let previous = known.unwrap_or_default().state;
        let mut state = previous.clone();
        state.apply(message, snapshot.now_ms);
        response.offer = state.assign(&policies, snapshot.now_ms);
        if state != previous {
            registry::update(&self.engine, tenant, message, Some(&state)).await?;
            if state.config_status() == ConfigStatus::Failed {
                watcher.request_check();
            }
        } else if message.sequence.is_none() {
            // The open connection has already delivered this offer.
            response.offer = None;
        }
        Ok(response)
    }

    /// Returns the rates of the policy that selects a sampler, from the cache.
    pub async fn sampling_rates(
        self: &Arc<Self>,
        tenant: &Tenant,
        sampler: &AgentIdentity,
    ) -> Result<Option<SamplingRates>, Error> {
        let policies = self.watcher(tenant)?.policies().await?;
        let selected = policies.resolve(sampler, |spec| spec.sampling.is_some());
        Ok(selected.and_then(|(_, revision)| revision.spec.sampling.clone()))
    }

    /// Lists the tenant's agents.
    pub async fn list_agents(&self, tenant: &Tenant, filter: &AgentListParams) -> Result<AgentList, Error> {
        let snapshot = registry::list(&self.engine, tenant).await?;
        Ok(filter_agents(snapshot.agents, filter))
    }

    /// Returns the policy `name`, or all policies, and a warning if their agents could not be counted.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the named policy does not exist.
    pub async fn list_policies(
        self: &Arc<Self>,
        tenant: &Tenant,
        name: Option<&str>,
    ) -> Result<(Vec<PolicyReport>, Option<String>), Error> {
        let set = self.watcher(tenant)?.reload(&self.store(tenant)).await?;
        let policies = match name {
            Some(name) => std::slice::from_ref(set.find(name)?),
            None => set.policies.as_slice(),
        };
        let snapshot = registry::list(&self.engine, tenant).await;
        let agents = snapshot.as_ref().ok().map(|snapshot| snapshot.agents.as_slice());
        let reports = policies.iter().map(|policy| describe_policy(&set, policy, agents)).collect();
        Ok((reports, snapshot.err().map(|error| format!("cannot count agents: {error}"))))
    }

    /// Changes a policy durably, and returns it unless it has been deleted.
    ///
    /// # Errors
    /// [`Error::BadData`] if the change is invalid, or [`Error::NotFound`] if it needs an existing policy.
    pub async fn change_policy(
        self: &Arc<Self>,
        tenant: &Tenant,
        name: &str,
        change: PolicyChange,
        precondition: &Precondition,
    ) -> Result<Option<PolicyReport>, Error> {
        let (watcher, store) = (self.watcher(tenant)?, self.store(tenant));
        store.apply(name, change, precondition).await?;
        let set = watcher.reload(&store).await?;
        Ok(set.find(name).ok().map(|policy| describe_policy(&set, policy, None)))
    }
}
