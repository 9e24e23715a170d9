//! Tracks the current Alertmanagers, and distributes alerts to their send queues.

use std::mem;
use std::sync::Arc;

use futures::future::select_all;
use parking_lot::RwLock;
use reqwest::Url;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tricord_discovery::{Discovery, DiscoveryManager};
use tricord_model::Tenant;
use tricord_relabel::LabelSet;
use tricord_runtime::{Metrics, Shutdown};

use crate::alertmanager_set::AlertmanagerSet;
use crate::config::Config;
use crate::metrics::SenderMetrics;
use crate::notification::Notification;
use crate::send_queue::{QueueOptions, SendQueue};

/// The response to `GET /api/v1/alertmanagers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AlertmanagerList {
    /// The Alertmanagers that receive alerts.
    pub active_alertmanagers: Vec<AlertmanagerTarget>,
    /// The targets that relabeling dropped.
    pub dropped_alertmanagers: Vec<AlertmanagerTarget>,
}

/// An entry of an [`AlertmanagerList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AlertmanagerTarget {
    /// The URL that alerts are posted to, without credentials.
    pub url: String,
}

/// Sends alerts to all configured Alertmanagers. Clones share the same state.
#[derive(Clone, Debug)]
pub struct AlertSender(Arc<SenderShared>);

#[derive(Debug)]
struct SenderShared {
    options: QueueOptions,
    metrics: SenderMetrics,
    state: RwLock<SenderState>,
    /// Notified when a new configuration is applied.
    config_changed: Notify,
}

#[derive(Debug, Default)]
struct SenderState {
    config: Arc<Config>,
    /// Incremented for each new configuration, so that discovery results for an older one can be ignored.
    config_version: u64,
    /// One element per Alertmanager set of `config`, in the same order.
    sets: Vec<SetState>,
    /// Queues whose send loop has not started yet.
    unstarted: Vec<Arc<SendQueue>>,
}

/// The current targets and queues of one Alertmanager set.
#[derive(Debug, Default)]
struct SetState {
    /// The static targets and the latest service discovery result.
    discovered: Vec<Arc<LabelSet>>,
    queues: Vec<Arc<SendQueue>>,
    dropped: Vec<String>,
}

impl AlertSender {
    /// Creates a sender without any Alertmanagers.
    #[must_use]
    pub fn new(options: QueueOptions, metrics: &Metrics) -> Self {
        let options = QueueOptions {
            queue_capacity: options.queue_capacity.max(1),
            batch_size: options.batch_size.max(1),
            ..options
        };
        let metrics = SenderMetrics::new(metrics);
        metrics.queue_capacity.set(i64::try_from(options.queue_capacity).unwrap_or(i64::MAX));
        Self(Arc::new(SenderShared {
            options,
            metrics,
            state: RwLock::default(),
            config_changed: Notify::new(),
        }))
    }

    /// Replaces the configuration. An Alertmanager that is still configured keeps its queued alerts.
    pub fn apply(&self, config: Config) {
        let mut state = self.0.state.write();
        let config = Arc::new(config);
        let previous = mem::replace(&mut state.config, Arc::clone(&config));
        let previous_sets = mem::take(&mut state.sets);
        // If a set's discovery sources are unchanged, keep its discovered targets until the next refresh.
        let previous_targets = |set_config: &AlertmanagerSet| {
            let old_set = previous
                .sets
                .iter()
                .zip(&previous_sets)
                .find(|(old_set, _)| old_set.sources == set_config.sources);
            old_set.map_or_else(
                || set_config.sources.static_targets().to_vec(),
                |(_, set)| set.discovered.clone(),
            )
        };
        state.sets = config
            .sets
            .iter()
            .map(|set_config| SetState { discovered: previous_targets(set_config), ..SetState::default() })
            .collect();
        state.config_version += 1;
        let mut old_queues = previous_sets.into_iter().flat_map(|set| set.queues).collect();
        for index in 0..config.sets.len() {
            self.assign_queues(&mut state, index, &mut old_queues);
        }
        self.close_unused(&state, old_queues);
        drop(state);
        self.0.config_changed.notify_one();
    }

    /// Assigns a queue to each target of the set at `index`, reusing the queues in `old_queues` that have the
    /// same URL.
    fn assign_queues(&self, state: &mut SenderState, index: usize, old_queues: &mut Vec<Arc<SendQueue>>) {
        let SenderState { config, sets, unstarted, .. } = state;
        let (Some(set_config), Some(set)) = (config.sets.get(index), sets.get_mut(index)) else { return };
        let targets = set_config.resolve_targets(&set.discovered);
        for error in targets.errors {
            tracing::warn!(error, "skipping a discovered Alertmanager with an invalid address");
        }
        set.dropped = targets.dropped;
        let queue = |url: Url| match old_queues.iter().position(|queue| queue.url == url) {
            Some(index) => {
                let queue = old_queues.swap_remove(index);
                queue.set_http(&set_config.http);
                queue
            }
            None => {
                let metrics = self.0.metrics.for_target(url.as_str());
                let queue = Arc::new(SendQueue::new(url, set_config.http.clone(), self.0.options, metrics));
                unstarted.push(Arc::clone(&queue));
                queue
            }
        };
        set.queues = targets.active.into_iter().map(queue).collect();
    }

    /// Closes the queues of removed Alertmanagers. Their queued alerts are still sent.
    fn close_unused(&self, state: &SenderState, old_queues: Vec<Arc<SendQueue>>) {
        old_queues.iter().for_each(|queue| queue.close());
        let active: usize = state.sets.iter().map(|set| set.queues.len()).sum();
        self.0.metrics.active_alertmanagers.set(i64::try_from(active).unwrap_or(i64::MAX));
    }

    /// Applies a discovery result to the set at `index`, unless the configuration has changed since
    /// `config_version`.
    fn update_discovered(&self, config_version: u64, index: usize, targets: Vec<Arc<LabelSet>>) {
        let mut state = self.0.state.write();
        let is_current = state.config_version == config_version;
        let Some(set) = state.sets.get_mut(index).filter(|set| is_current && set.discovered != targets)
        else {
            return;
        };
        set.discovered = targets;
        let mut old_queues = mem::take(&mut set.queues);
        self.assign_queues(&mut state, index, &mut old_queues);
        self.close_unused(&state, old_queues);
    }

    /// Enqueues alerts, in order, for every Alertmanager of their tenant. Never blocks: if a queue overflows,
    /// alerts are dropped and counted.
    pub fn send(&self, notifications: Vec<Notification>) {
        let state = self.0.state.read();
        let notifications: Vec<Arc<Notification>> = notifications
            .into_iter()
            .filter_map(|notification| state.config.prepare_alert(notification))
            .map(Arc::new)
            .collect();
        if notifications.is_empty() {
            return;
        }
        for (set_config, set) in
            state.config.sets.iter().zip(&state.sets).filter(|(_, set)| !set.queues.is_empty())
        {
            let notifications = set_config.relabel_alerts(&notifications);
            if !notifications.is_empty() {
                set.queues.iter().for_each(|queue| queue.push(&notifications));
            }
        }
    }

    /// Applies the external labels, the global relabeling rules and the tenant label as [`Self::send`] does,
    /// for alerts that go to another destination.
    #[must_use]
    pub fn prepare_alerts(&self, notifications: Vec<Notification>) -> Vec<Notification> {
        let config = Arc::clone(&self.0.state.read().config);
        notifications.into_iter().filter_map(|notification| config.prepare_alert(notification)).collect()
    }

    /// Returns the active and dropped Alertmanagers that serve any of `tenants`.
    #[must_use]
    pub fn alertmanagers(&self, tenants: &[Tenant]) -> AlertmanagerList {
        let state = self.0.state.read();
        let sets = state.config.sets.iter().zip(&state.sets);
        let visible = sets.filter(|(set_config, _)| tenants.iter().any(|tenant| set_config.serves(tenant)));

        let queues = visible.clone().flat_map(|(_, set)| &set.queues);
        let dropped = visible.flat_map(|(_, set)| &set.dropped);
        AlertmanagerList {
            active_alertmanagers: queues
                .map(|queue| AlertmanagerTarget { url: queue.url.to_string() })
                .collect(),
            dropped_alertmanagers: dropped.map(|url| AlertmanagerTarget { url: url.clone() }).collect(),
        }
    }

    /// Returns the URLs of the Alertmanagers whose last request failed, among those that serve a tenant for which
    /// `is_visible` returns true, or all tenants.
    #[must_use]
    pub fn failing_alertmanagers(&self, is_visible: impl Fn(&Tenant) -> bool) -> Vec<String> {
        let state = self.0.state.read();
        let sets = state.config.sets.iter().zip(&state.sets);
        let visible = sets.filter(|(set_config, _)| set_config.owner.as_ref().is_none_or(&is_visible));

        let queues = visible.flat_map(|(_, set)| &set.queues);
        queues.filter(|queue| queue.is_failing()).map(|queue| queue.url.to_string()).collect()
    }

    /// Runs service discovery and the send queues until shutdown, then drains the queues for at most
    /// [`QueueOptions::drain_timeout`]. Trigger `shutdown` after the last call to [`AlertSender::send`].
    pub async fn run(&self, shutdown: Shutdown) {
        let mut queues = JoinSet::new();
        let manager = DiscoveryManager::default();
        let (mut config_version, mut discoveries) = (0, Vec::<Discovery>::new());
        while !shutdown.is_triggered() {
            let config = {
                let mut state = self.0.state.write();
                for queue in mem::take(&mut state.unstarted) {
                    self.spawn_queue(&mut queues, queue);
                }
                (state.config_version != config_version)
                    .then(|| (state.config_version, Arc::clone(&state.config)))
            };
            if let Some((latest_version, config)) = config {
                config_version = latest_version;
                // The previous subscriptions are dropped afterwards, so unchanged sources keep running.
                discoveries =
                    config.sets.iter().map(|set_config| manager.subscribe(&set_config.sources)).collect();
            }
            for (index, discovery) in discoveries.iter_mut().enumerate() {
                if discovery.take_changed() {
                    self.update_discovered(config_version, index, discovery.targets());
                }
            }
            if !self.0.state.read().unstarted.is_empty() {
                continue;
            }
            tokio::select! {
                () = self.0.config_changed.notified() => {}
                () = wait_for_change(&mut discoveries) => {}
                () = shutdown.cancelled() => break,
            }
            while queues.try_join_next().is_some() {}
        }
        {
            let mut state = self.0.state.write();
            for queue in mem::take(&mut state.unstarted) {
                self.spawn_queue(&mut queues, queue);
            }
            state.sets.iter().flat_map(|set| &set.queues).for_each(|queue| queue.close());
        }
        while queues.join_next().await.is_some() {}
    }

    fn spawn_queue(&self, queues: &mut JoinSet<()>, queue: Arc<SendQueue>) {
        let sender = self.clone();
        queues.spawn(async move {
            queue.run().await;
            let state = sender.0.state.read();
            if !state.sets.iter().flat_map(|set| &set.queues).any(|active| active.url == queue.url) {
                sender.0.metrics.remove_target(queue.url.as_str());
            }
        });
    }
}

/// Waits until the targets of any Alertmanager set change.
async fn wait_for_change(discoveries: &mut [Discovery]) {
    if discoveries.is_empty() {
        return std::future::pending().await;
    }
    let changes: Vec<_> = discoveries.iter_mut().map(Discovery::changed).map(Box::pin).collect();
    select_all(changes).await;
}
