//! State shared by all group runners and the HTTP API.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tricord_alertmanager::AlertSender;
use tricord_model::{HumanDuration, Tenant};
use tricord_rules::{EvaluationSettings, ScheduledMetrics};
use tricord_runtime::TenantSemaphore;

use crate::backend::{CorrelationBackend, QueryBackend, SampleWriter, ScheduledBackend};
use crate::config::{Config, IncidentNotifications};
use crate::group_status::{GroupStatus, GroupStatusCell};
use crate::groups::{GroupKey, GroupMap, GroupStore};
use crate::metrics::RulerMetrics;
use crate::outage_backoff::OutageBackoff;

/// The services that the binary provides to a ruler.
pub struct RulerDeps {
    /// The rule groups and their leases.
    pub groups: Arc<dyn GroupStore>,
    /// Executes rule queries.
    pub queries: Arc<dyn QueryBackend>,
    /// Runs SQL rules and roll-ups.
    pub scheduled: Arc<dyn ScheduledBackend>,
    /// Looks up the data that enriches alerts.
    pub correlation: Arc<dyn CorrelationBackend>,
    /// Writes rule results.
    pub writer: Arc<dyn SampleWriter>,
    /// Sends alerts to Alertmanagers.
    pub sender: AlertSender,
    /// The registry for the ruler's metrics.
    pub metrics: tricord_runtime::Metrics,
}

/// The dependencies, limits and group statuses of one ruler.
pub(crate) struct RulerContext {
    pub(crate) groups: Arc<dyn GroupStore>,
    pub(crate) queries: Arc<dyn QueryBackend>,
    pub(crate) scheduled: Arc<dyn ScheduledBackend>,
    pub(crate) writer: Arc<dyn SampleWriter>,
    pub(crate) sender: AlertSender,
    pub(crate) metrics: RulerMetrics,
    pub(crate) settings: RwLock<Arc<EvaluationSettings>>,
    /// Replaces `settings` for the tenants that have their own external labels.
    pub(crate) tenant_settings: RwLock<BTreeMap<Tenant, Arc<EvaluationSettings>>>,
    pub(crate) scheduled_metrics: RwLock<ScheduledMetrics>,
    pub(crate) catch_up_ms: i64,
    pub(crate) inspection_interval_ms: i64,
    pub(crate) incident_notifications: IncidentNotifications,
    /// Limits concurrent rule evaluations.
    pub(crate) evaluation_permits: TenantSemaphore,
    /// Limits the groups that catch up on missed evaluations, so that groups on schedule have priority.
    pub(crate) catch_up_permits: TenantSemaphore,
    /// Limits concurrent scheduled rules. They have their own permits, so that they do not delay alerts.
    pub(crate) scheduled_permits: TenantSemaphore,
    /// Limits concurrent rechecks of PromQL rules, which must not delay evaluations.
    pub(crate) recheck_permits: TenantSemaphore,
    pub(crate) outage_backoff: Mutex<OutageBackoff>,
    pub(crate) statuses: RwLock<BTreeMap<GroupKey, Arc<GroupStatusCell>>>,
}

impl RulerContext {
    pub(crate) fn new(config: &Config, deps: RulerDeps) -> Self {
        let RulerDeps { groups, queries, scheduled, writer, sender, metrics, .. } = deps;
        let settings = EvaluationSettings {
            interval_ms: to_millis(config.evaluation_interval),
            query_offset_ms: to_millis(config.query_offset),
            resend_delay_ms: to_millis(config.resend_delay),
            ..EvaluationSettings::default()
        };

        Self {
            groups,
            queries,
            scheduled,
            writer,
            sender,
            metrics: RulerMetrics::new(&metrics),
            settings: RwLock::new(Arc::new(settings)),
            tenant_settings: RwLock::default(),
            scheduled_metrics: RwLock::default(),
            catch_up_ms: to_millis(config.catch_up),
            inspection_interval_ms: to_millis(config.inspection_interval),
            incident_notifications: config.incident_notifications,
            evaluation_permits: TenantSemaphore::new(config.max_concurrent_evaluations),
            catch_up_permits: TenantSemaphore::new(config.max_concurrent_evaluations.div_ceil(2)),
            scheduled_permits: TenantSemaphore::new(config.max_concurrent_evaluations.div_ceil(2)),
            recheck_permits: TenantSemaphore::new(config.max_concurrent_evaluations.div_ceil(4)),
            outage_backoff: Mutex::default(),
            statuses: RwLock::default(),
        }
    }

    pub(crate) fn settings(&self) -> Arc<EvaluationSettings> {
        Arc::clone(&self.settings.read())
    }

    /// Returns the settings with the external labels of `tenant`.
    pub(crate) fn settings_for(&self, tenant: &Tenant) -> Arc<EvaluationSettings> {
        let own_settings = self.tenant_settings.read().get(tenant).cloned();
        own_settings.unwrap_or_else(|| self.settings())
    }

    pub(crate) fn update_scheduled_metrics(&self, groups: &GroupMap) {
        let default_interval_ms = self.settings().interval_ms;
        let mut metrics = ScheduledMetrics::default();
        for (key, group) in groups {
            metrics.add_group(&key.tenant, group, default_interval_ms);
        }
        *self.scheduled_metrics.write() = metrics;
    }

    /// Registers a status cell for a group, replacing that of an earlier runner with the same key.
    pub(crate) fn register_group(&self, key: &GroupKey) -> Arc<GroupStatusCell> {
        let cell = Arc::new(GroupStatusCell::default());
        self.statuses.write().insert(key.clone(), Arc::clone(&cell));
        cell
    }

    /// Removes a group's status cell and metrics, unless a newer runner has replaced the cell.
    pub(crate) fn unregister_group(&self, key: &GroupKey, cell: &Arc<GroupStatusCell>) {
        let mut statuses = self.statuses.write();
        if statuses.get(key).is_some_and(|registered| Arc::ptr_eq(registered, cell)) {
            statuses.remove(key);
            self.metrics.remove_group(key);
        }
    }

    /// Returns the status of a group that this process evaluates.
    pub(crate) fn group_status(&self, key: &GroupKey) -> Option<Arc<GroupStatus>> {
        self.statuses.read().get(key).and_then(|cell| cell.get())
    }
}

fn to_millis(duration: HumanDuration) -> i64 {
    duration.as_millis().cast_signed()
}
