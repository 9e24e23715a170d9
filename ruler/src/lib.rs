//! The ruler: evaluates groups of recording and alerting rules, writes what comes of them, and tells Alertmanagers.
//!
//! What a round of a group makes of data is for `tricord_rules` to say; here is when, over what, and what is done about
//! failures. A round is complete when all of its results are acknowledged; then a sample of
//! `tricord_rule_group_completed` says so. Whoever evaluates the group next goes on behind it: [`Groups::lease`] tells who
//! that is, `recover` reads back where the group is, `runner` decides which round is next, `round` evaluates it. What goes out
//! with alerts beyond what their rules say is looked up in `notices`, and `incidents` says which of them belong together.
//!
//! Other roles are behind [`Queries`] and [`Store`], and where groups come from is behind [`Groups`].

mod api;
mod config;
mod enrichment;
mod groups;
mod incidents;
mod metrics;
mod outside;
mod recover;
mod round;
mod runner;
mod seen;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tricord_alertmanager::Sender;
use tricord_model::HumanDuration;
use tricord_rules::{RuleGroup, Settings};
use tricord_runtime::Shutdown;

pub use api::ConfigurationOf;
pub use config::{Config, ServiceNotes};
pub use groups::{Error, GroupKey, GroupSet, Groups};
pub use outside::{Failure, Queries, Store, Trace};

use enrichment::AlertEnricher;
use metrics::Metrics;
use runner::Runner;
use seen::{Known, Seen};

/// How often it is looked whether groups have changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// After an answer that lacked data nobody asks for so long: each try takes seconds, and alerts are to be sent on meanwhile.
const AWAY_FOR: Duration = Duration::from_secs(2);

/// What a ruler needs of the process around it.
pub struct Deps {
    /// The groups, and who evaluates them.
    pub groups: Arc<dyn Groups>,
    /// Answers their queries.
    pub queries: Arc<dyn Queries>,
    /// Takes their results.
    pub store: Arc<dyn Store>,
    /// Takes their alerts.
    pub sender: Sender,
    /// Where metrics show.
    pub metrics: tricord_runtime::Metrics,
}

/// The ruler; clones are the same.
#[derive(Clone)]
pub struct Ruler(Arc<Shared>);

/// What all groups have in common.
struct Shared {
    groups: Arc<dyn Groups>,
    queries: Arc<dyn Queries>,
    store: Arc<dyn Store>,
    sender: Sender,
    metrics: Metrics,
    settings: RwLock<Arc<Settings>>,
    catch_up_ms: i64,
    /// Room for rules that are evaluated.
    running: Semaphore,
    /// Room for groups that make up for missed rounds: those that are in time come first.
    late: Semaphore,
    /// When data was away last, and why.
    away: Mutex<Option<(Instant, String)>>,
    seen: RwLock<BTreeMap<GroupKey, Arc<Seen>>>,
    enricher: AlertEnricher,
}

impl Ruler {
    /// A ruler that does nothing yet.
    ///
    /// # Errors
    /// The setting that makes no sense.
    pub fn new(config: &Config, deps: Deps) -> Result<Self, String> {
        config.check()?;
        let Deps { groups, queries, store, sender, metrics } = deps;
        let settings = Settings {
            interval_ms: millis(config.evaluation_interval),
            query_offset_ms: millis(config.query_offset),
            resend_delay_ms: millis(config.resend_delay),
            ..Settings::default()
        };
        Ok(Self(Arc::new(Shared {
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
            enricher: AlertEnricher::new(config),
        })))
    }

    /// Gives templates and notices what they tell of this system, from the next round on.
    pub fn introduce(&self, external_url: &str, external_labels: &BTreeMap<String, String>) {
        let mut settings = self.0.settings.write();
        let mut next = Settings::clone(&settings);
        next.external_url.clear();
        next.external_url.push_str(external_url);
        next.external_labels.clone_from(external_labels);
        if next != **settings {
            *settings = Arc::new(next);
        }
    }

    /// `/rules`, `/alerts` and `/alertmanagers`, relative to `/api/v1` of Prometheus' API.
    pub fn state_routes(&self) -> Router {
        api::state_routes(self.0.clone())
    }

    /// The API by which groups are listed and changed, relative to the path that clients know as `…/rules`.
    pub fn configuration_routes(&self, of: ConfigurationOf) -> Router {
        api::configuration_routes(self.0.clone(), of)
    }

    /// Evaluates groups until shutdown.
    pub async fn run(&self, shutdown: Shutdown) {
        let mut runners = JoinSet::new();
        let mut running: BTreeMap<GroupKey, watch::Sender<Option<Arc<RuleGroup>>>> = BTreeMap::new();
        let mut revision = None;
        while !shutdown.is_triggered() {
            while let Some(ended) = runners.try_join_next() {
                if let Err(error) = ended {
                    tracing::error!(%error, "the evaluation of a group broke off, and begins anew: this is a bug");
                }
            }
            let count = running.len();
            running.retain(|_, runner| !runner.is_closed());
            match self.0.groups.all().await {
                Ok(set) if revision != Some(set.revision) || running.len() != count => {
                    revision = Some(set.revision);
                    running.retain(|key, runner| {
                        let is_there = set.groups.contains_key(key);
                        if !is_there {
                            runner.send_replace(None);
                        }
                        is_there
                    });
                    for (key, group) in &set.groups {
                        if let Some(runner) = running.get(key) {
                            runner.send_if_modified(|known| {
                                let is_new = known.as_ref() != Some(group);
                                if is_new {
                                    *known = Some(Arc::clone(group));
                                }
                                is_new
                            });
                            continue;
                        }
                        let (sender, definition) = watch::channel(Some(Arc::clone(group)));
                        let runner = Runner::new(self.0.clone(), key.clone(), definition, shutdown.clone());
                        runners.spawn(runner.run());
                        running.insert(key.clone(), sender);
                    }
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "groups of rules cannot be read: those known go on"),
            }
            let _ = tokio::time::timeout(LOOK_EVERY, shutdown.cancelled()).await;
        }
        while runners.join_next().await.is_some() {}
    }
}

impl Shared {
    /// Why data was away a moment ago.
    fn away(&self) -> Option<String> {
        let away = self.away.lock();
        away.as_ref().filter(|(at, _)| at.elapsed() < AWAY_FOR).map(|(_, why)| why.clone())
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.read())
    }

    /// A place for what is known of a group. One that is evaluated anew under the same key takes the former one's.
    fn see(&self, key: &GroupKey) -> Arc<Seen> {
        let seen = Arc::new(Seen::default());
        self.seen.write().insert(key.clone(), Arc::clone(&seen));
        seen
    }

    /// Gives a place back.
    fn forget(&self, key: &GroupKey, seen: &Arc<Seen>) {
        let mut all = self.seen.write();
        if all.get(key).is_some_and(|known| Arc::ptr_eq(known, seen)) {
            all.remove(key);
            self.metrics.forget(key);
        }
    }

    /// What is known of a group here.
    fn known(&self, key: &GroupKey) -> Option<Arc<Known>> {
        self.seen.read().get(key).and_then(|seen| seen.get())
    }
}

fn millis(duration: HumanDuration) -> i64 {
    duration.as_millis().cast_signed()
}
