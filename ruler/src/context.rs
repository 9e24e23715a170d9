//! State shared by all group runners and the HTTP API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tricord_alertmanager::Sender;
use tricord_model::HumanDuration;
use tricord_rules::Settings;

use crate::config::Config;
use crate::groups::{GroupKey, Groups};
use crate::metrics::Metrics;
use crate::outside::{Queries, Store};
use crate::seen::{Known, Seen};

/// How long rule queries fail immediately after one found data unavailable. Each attempt takes seconds, which
/// would delay resending alerts.
const UNAVAILABLE_BACKOFF: Duration = Duration::from_secs(2);

/// The services that the binary provides to a ruler.
pub struct Deps {
    /// The rule groups and their leases.
    pub groups: Arc<dyn Groups>,
    /// Executes rule queries.
    pub queries: Arc<dyn Queries>,
    /// Writes rule results.
    pub store: Arc<dyn Store>,
    /// Sends alerts to Alertmanagers.
    pub sender: Sender,
    /// The registry for the ruler's metrics.
    pub metrics: tricord_runtime::Metrics,
}

/// The dependencies, limits and group statuses of one ruler.
pub(crate) struct RulerContext {
    pub(crate) groups: Arc<dyn Groups>,
    pub(crate) queries: Arc<dyn Queries>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) sender: Sender,
    pub(crate) metrics: Metrics,
    pub(crate) settings: RwLock<Arc<Settings>>,
    pub(crate) catch_up_ms: i64,
    /// Limits concurrent rule evaluations.
    pub(crate) running: Semaphore,
    /// Limits the groups that catch up on missed evaluations, so that groups on schedule have priority.
    pub(crate) late: Semaphore,
    /// When and why a query last found data unavailable.
    pub(crate) away: Mutex<Option<(Instant, String)>>,
    pub(crate) seen: RwLock<BTreeMap<GroupKey, Arc<Seen>>>,
}

impl RulerContext {
    pub(crate) fn new(config: &Config, deps: Deps) -> Self {
        let Deps { groups, queries, store, sender, metrics } = deps;
        let settings = Settings {
            interval_ms: millis(config.evaluation_interval),
            query_offset_ms: millis(config.query_offset),
            resend_delay_ms: millis(config.resend_delay),
            ..Settings::default()
        };
        Self {
            groups,
            queries,
            store,
            sender,
            metrics: Metrics::new(&metrics),
            settings: RwLock::new(Arc::new(settings)),
            catch_up_ms: millis(config.catch_up),
            running: Semaphore::new(config.max_concurrent_evaluations),
            late: Semaphore::new(config.max_concurrent_evaluations.div_ceil(2)),
            away: Mutex::default(),
            seen: RwLock::default(),
        }
    }

    /// Returns the reason if a query found data unavailable within [`UNAVAILABLE_BACKOFF`].
    pub(crate) fn away(&self) -> Option<String> {
        let away = self.away.lock();
        away.as_ref().filter(|(at, _)| at.elapsed() < UNAVAILABLE_BACKOFF).map(|(_, why)| why.clone())
    }

    pub(crate) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.read())
    }

    /// Registers a status cell for a group, replacing that of an earlier runner with the same key.
    pub(crate) fn see(&self, key: &GroupKey) -> Arc<Seen> {
        let seen = Arc::new(Seen::default());
        self.seen.write().insert(key.clone(), Arc::clone(&seen));
        seen
    }

    /// Removes a group's status cell and metrics, unless a newer runner has replaced the cell.
    pub(crate) fn forget(&self, key: &GroupKey, seen: &Arc<Seen>) {
        let mut all = self.seen.write();
        if all.get(key).is_some_and(|known| Arc::ptr_eq(known, seen)) {
            all.remove(key);
            self.metrics.forget(key);
        }
    }

    /// Returns the status of a group that this process evaluates.
    pub(crate) fn known(&self, key: &GroupKey) -> Option<Arc<Known>> {
        self.seen.read().get(key).and_then(|seen| seen.get())
    }
}

fn millis(duration: HumanDuration) -> i64 {
    duration.as_millis().cast_signed()
}
