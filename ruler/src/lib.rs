//! The ruler: evaluates recording and alerting rule groups, writes their results and sends alerts to
//! Alertmanagers and to the built-in [`Notifier`].
//!
//! `tricord_rules` computes the results of an evaluation. This crate schedules evaluations, runs their
//! queries and handles failures. After all results of an evaluation are acknowledged, the ruler writes a
//! sample of `tricord_rule_group_completed`. The next holder of the group's lease ([`GroupStore::lease`])
//! resumes after that sample.
//!
//! `recover` reads back a group's progress and state, `runner` chooses the next evaluation and `evaluation`
//! performs it. `enrichment` adds labels and hints to outgoing alerts, and `incidents` decides which alerts
//! belong to the same incident. `scheduled` runs the groups of SQL rules and roll-ups through
//! [`ScheduledBackend`]. `late_data` makes both kinds of groups see the data that arrives late. `alert_route`
//! chooses where alerts go, and `stall_alert` reports groups that make no progress.
//!
//! The ruler reaches other roles through [`QueryBackend`], [`CorrelationBackend`] and [`SampleWriter`]. It
//! gets its groups through [`GroupStore`], which [`ClusterGroupStore`] implements on cluster metadata and
//! rule files.

mod alert_route;
mod api;
mod backend;
mod config;
mod context;
mod enrichment;
mod evaluation;
mod group_status;
mod group_store;
mod groups;
mod incident_alerts;
mod incidents;
mod late_data;
mod metrics;
mod outage_backoff;
mod recover;
mod rule_files;
mod runner;
mod scheduled;
mod stall_alert;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tricord_model::Tenant;
use tricord_notifications::Notifier;
use tricord_rules::{EvaluationSettings, RuleGroup};
use tricord_runtime::Shutdown;

pub use backend::{
    BackendError, CorrelationBackend, ErrorLogs, PeriodOutput, QueryBackend, QueryOutput, QueryScope,
    SampleWriter, ScheduledBackend, ServiceHints, Temporality,
};
pub use config::{Config, ConfigError, IncidentNotifications, ServiceAnnotations};
pub use context::RulerDeps;
pub use enrichment::IncidentLookup;
pub use group_store::{ClusterGroupStore, RuleObjectStatus};
pub use groups::{GroupKey, GroupMap, GroupSet, GroupStore, GroupStoreError, PROVIDED_NAMESPACE};
pub use incident_alerts::IncidentAlerts;
pub use incidents::{
    AlertIdentity, BlamedEntity, CallEdge, RankedCause, ResolvedService, ServiceCandidate, ServiceCatalog,
    ServiceChange, ServiceId,
};
pub use rule_files::{check_rule_reload, parse_rule_files, parse_rule_object};

use context::RulerContext;
use enrichment::AlertEnricher;
use runner::GroupRunner;
use stall_alert::StallAlert;

/// Poll interval for rule group changes.
const GROUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the ruler. Clones share the same state.
#[derive(Clone)]
pub struct Ruler {
    context: Arc<RulerContext>,
    enricher: Arc<AlertEnricher>,
    notifier: Option<Notifier>,
    is_enabled: bool,
}

impl Ruler {
    /// Creates a ruler without starting it.
    ///
    /// # Errors
    /// If a setting in `config` is invalid.
    pub fn new(config: &Config, deps: RulerDeps) -> Result<Self, ConfigError> {
        config.check()?;
        let enricher = Arc::new(AlertEnricher::new(config, Arc::clone(&deps.correlation)));
        let context = Arc::new(RulerContext::new(config, deps));
        Ok(Self { context, enricher, notifier: None, is_enabled: config.enabled })
    }

    /// Returns the lookups for the notifier, which share the ruler's caches. Links start with `external_url`.
    #[must_use]
    pub fn incident_lookup(&self, external_url: &str) -> IncidentLookup {
        IncidentLookup::new(Arc::clone(&self.enricher), external_url)
    }

    /// Returns a ruler that also runs `notifier` and sends it the alerts of its tenants.
    #[must_use]
    pub fn with_notifier(self, notifier: Notifier) -> Self {
        Self { notifier: Some(notifier), ..self }
    }

    /// Sets the external URL and labels for templates and notifications. They apply from the next evaluation.
    /// If `owner` is set, only that tenant gets the labels.
    pub fn set_external_url_and_labels(
        &self,
        external_url: &str,
        external_labels: &BTreeMap<String, String>,
        owner: Option<&Tenant>,
    ) {
        let mut settings = self.context.settings.write();
        let mut next = EvaluationSettings::clone(&settings);
        next.external_url.clear();
        next.external_url.push_str(external_url);
        next.external_labels.clone_from(external_labels);

        if let Some(owner) = owner {
            self.context.tenant_settings.write().insert(owner.clone(), Arc::new(next.clone()));
            next.external_labels.clear();
        }
        if next != **settings {
            *settings = Arc::new(next);
        }
    }

    /// Returns the handlers of `tricord_api::routes::rules`.
    pub fn routes(&self) -> Router {
        api::routes(self.context.clone(), self.enricher.clone())
    }

    /// Runs the ruler until shutdown: keeps `store` up to date, evaluates the groups leased to this process
    /// and sends alerts.
    ///
    /// `store` must be the value passed as [`RulerDeps::groups`]. Unless the notifier has tenants, no leases are
    /// requested until a group exists. If `has_alertmanagers` is also false when users add one, the ruler logs that
    /// alerts are not sent. Without [`Config::enabled`], no leases are requested at all.
    pub async fn run_in_cluster(
        &self,
        store: &ClusterGroupStore,
        has_alertmanagers: bool,
        shutdown: &Shutdown,
    ) {
        let notifier = self.notifier.as_ref();
        // The sender and the notifier stop last, so that they drain the alerts of the final evaluations.
        let stop_sending = Shutdown::new();

        let wait_if_disabled = || async {
            if !self.is_enabled {
                shutdown.cancelled().await;
            }
        };

        let log_missing_destination = async {
            wait_if_disabled().await;
            store.wait_for_group(|key| !key.is_provided(), shutdown).await;
            if !has_alertmanagers && !notifier.is_some_and(Notifier::has_tenants) && !shutdown.is_triggered()
            {
                tracing::info!(
                    "no Alertmanager is configured, so alerts are not sent; add a receiver in the web UI, or set \
                     --alertmanager-config FILE or --alertmanager URL"
                );
            }
        };

        let evaluate = async {
            wait_if_disabled().await;
            store.wait_for_group(|_| true, shutdown).await;
            store.wait_for_placement(shutdown).await;
            store.wait_for_objects(shutdown).await;
            if !shutdown.is_triggered() {
                store.acquire_leases();
                self.run(shutdown.clone()).await;
            }
            stop_sending.trigger();
        };

        // The notifier needs neither rule groups nor shards, because it also receives alerts over HTTP.
        let notify = async {
            if let Some(notifier) = notifier {
                let acquire_leases = async {
                    wait_if_disabled().await;
                    tokio::select! {
                        () = notifier.wait_for_tenant() => {}
                        () = shutdown.cancelled() => {}
                    }
                    store.wait_for_objects(shutdown).await;
                    if !shutdown.is_triggered() {
                        store.acquire_leases();
                    }
                };
                tokio::join!(acquire_leases, notifier.run(stop_sending.clone()));
            }
        };

        let expire_tables = async {
            wait_if_disabled().await;
            store.wait_for_objects(shutdown).await;
            tokio::select! {
                () = scheduled::expire_orphaned_tables(&self.context) => {}
                () = shutdown.cancelled() => {}
            }
        };

        let use_leases = async {
            tokio::join!(evaluate, notify);
            store.release_leases().await;
        };
        tokio::join!(
            use_leases,
            expire_tables,
            log_missing_destination,
            self.context.sender.run(stop_sending.clone()),
            store.watch_metadata(shutdown)
        );
    }

    /// Evaluates groups until shutdown.
    async fn run(&self, shutdown: Shutdown) {
        let mut runners = JoinSet::new();
        let mut running: BTreeMap<GroupKey, watch::Sender<Option<Arc<RuleGroup>>>> = BTreeMap::new();
        let mut revision = None;
        let mut stall_alert = StallAlert::default();

        while !shutdown.is_triggered() {
            while let Some(joined) = runners.try_join_next() {
                if let Err(error) = joined {
                    tracing::error!(%error, "rule group task panicked and will be restarted; this is a bug");
                }
            }

            let count = running.len();
            running.retain(|_, runner| !runner.is_closed());
            let set = self.context.groups.all();
            if revision != Some(set.revision) || running.len() != count {
                revision = Some(set.revision);
                self.context.update_scheduled_metrics(&set.groups);
                running.retain(|key, runner| {
                    let still_exists = set.groups.contains_key(key);
                    if !still_exists {
                        runner.send_replace(None);
                    }
                    still_exists
                });

                for (key, group) in &set.groups {
                    if let Some(runner) = running.get(key) {
                        runner.send_if_modified(|current| {
                            let has_changed = current.as_ref() != Some(group);
                            if has_changed {
                                *current = Some(Arc::clone(group));
                            }
                            has_changed
                        });
                        continue;
                    }

                    let (sender, definition) = watch::channel(Some(Arc::clone(group)));
                    let runner = GroupRunner::new(
                        self.context.clone(),
                        self.enricher.clone(),
                        self.notifier.clone(),
                        key.clone(),
                        definition,
                        shutdown.clone(),
                    );
                    runners.spawn(runner.run());
                    running.insert(key.clone(), sender);
                }
            }

            stall_alert.send_if_due(self);
            let _ = tokio::time::timeout(GROUP_POLL_INTERVAL, shutdown.cancelled()).await;
        }

        while runners.join_next().await.is_some() {}
        self.enricher.stop();
    }
}
