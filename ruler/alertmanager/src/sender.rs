//! Tracks the current Alertmanagers, and distributes alerts to their send queues.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use reqwest::Url;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tricord_discovery::{Discovery, TargetGroup};
use tricord_runtime::{Metrics, Shutdown};

use crate::alertmanager_set::AlertmanagerSet;
use crate::config::Config;
use crate::metrics::NotifierMetrics;
use crate::notification::Notification;
use crate::send_queue::{Options, SendQueue};

/// Poll interval for service discovery.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The response to `GET /api/v1/alertmanagers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Alertmanagers {
    /// The Alertmanagers that receive alerts.
    pub active_alertmanagers: Vec<Alertmanager>,
    /// The targets that relabeling dropped.
    pub dropped_alertmanagers: Vec<Alertmanager>,
}

/// An entry of an [`AlertmanagerList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Alertmanager {
    /// The URL that alerts are posted to, without credentials.
    pub url: String,
}

/// Sends alerts to all configured Alertmanagers. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Sender(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: Options,
    metrics: NotifierMetrics,
    state: RwLock<State>,
    /// Notified when a new configuration is applied.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    config: Arc<Config>,
    /// Incremented for each new configuration, so that discovery results for an older one can be ignored.
    version: u64,
    /// One element per Alertmanager set of `config`, in the same order.
    sets: Vec<SetState>,
    /// Queues whose send loop has not started yet.
    new: Vec<Arc<SendQueue>>,
}

/// The current targets and queues of one Alertmanager set.
#[derive(Debug, Default)]
struct SetState {
    /// The latest service discovery result.
    found: Vec<TargetGroup>,
    queues: Vec<Arc<SendQueue>>,
    dropped: Vec<String>,
}

impl Sender {
    /// Creates a sender without any Alertmanagers.
    #[must_use]
    pub fn new(options: Options, metrics: &Metrics) -> Self {
        let options = Options {
            queue_capacity: options.queue_capacity.max(1),
            batch_size: options.batch_size.max(1),
            ..options
        };
        let metrics = NotifierMetrics::new(metrics);
        metrics.capacity.set(i64::try_from(options.queue_capacity).unwrap_or(i64::MAX));
        Self(Arc::new(Inner { options, metrics, state: RwLock::default(), changed: Notify::new() }))
    }

    /// Replaces the configuration. An Alertmanager that is still configured keeps its queued alerts.
    pub fn apply(&self, config: Config) {
        let mut state = self.0.state.write();
        let config = Arc::new(config);
        let former = mem::replace(&mut state.config, Arc::clone(&config));
        let sets = mem::take(&mut state.sets);
        // If a set's discovery sources are unchanged, keep its discovered targets until the next refresh.
        let found = |entry: &AlertmanagerSet| {
            let known = former.entries.iter().zip(&sets).find(|(known, _)| known.sources == entry.sources);
            known.map(|(_, set)| set.found.clone()).unwrap_or_default()
        };
        state.sets = config
            .entries
            .iter()
            .map(|entry| SetState { found: found(entry), ..SetState::default() })
            .collect();
        state.version += 1;
        let mut spare = sets.into_iter().flat_map(|set| set.queues).collect();
        for at in 0..config.entries.len() {
            self.connect(&mut state, at, &mut spare);
        }
        self.close(&state, spare);
        drop(state);
        self.0.changed.notify_one();
    }

    /// Assigns a queue to each target of the set at `index`, reusing the queues in `old_queues` that have the
    /// same URL.
    fn connect(&self, state: &mut State, at: usize, spare: &mut Vec<Arc<SendQueue>>) {
        let State { config, sets, new, .. } = state;
        let (Some(entry), Some(set)) = (config.entries.get(at), sets.get_mut(at)) else { return };
        let targets = entry.targets(&set.found);
        for error in targets.wrong {
            tracing::warn!(error, "no alerts are sent to one of the Alertmanagers that were found");
        }
        set.dropped = targets.dropped;
        let queue = |url: Url| match spare.iter().position(|queue| queue.url == url) {
            Some(at) => {
                let queue = spare.swap_remove(at);
                queue.set_http(&entry.http);
                queue
            }
            None => {
                let metrics = self.0.metrics.for_target(url.as_str());
                let queue = Arc::new(SendQueue::new(url, Arc::clone(&entry.http), self.0.options, metrics));
                new.push(Arc::clone(&queue));
                queue
            }
        };
        set.queues = targets.active.into_iter().map(queue).collect();
    }

    /// Closes the queues of removed Alertmanagers. Their queued alerts are still sent.
    fn close(&self, state: &State, spare: Vec<Arc<SendQueue>>) {
        spare.iter().for_each(|queue| queue.close());
        let active: usize = state.sets.iter().map(|set| set.queues.len()).sum();
        self.0.metrics.active.set(i64::try_from(active).unwrap_or(i64::MAX));
    }

    /// Applies a discovery result to the set at `index`, unless the configuration has changed since
    /// `config_version`.
    fn found(&self, version: u64, at: usize, groups: Vec<TargetGroup>) {
        let mut state = self.0.state.write();
        let is_new = state.version == version;
        let Some(set) = state.sets.get_mut(at).filter(|set| is_new && set.found != groups) else { return };
        set.found = groups;
        let mut spare = mem::take(&mut set.queues);
        self.connect(&mut state, at, &mut spare);
        self.close(&state, spare);
    }

    /// Enqueues alerts, in order, for every Alertmanager. Never blocks: if a queue overflows, its oldest
    /// alerts are dropped and counted.
    pub fn send(&self, notices: Vec<Notification>) {
        let state = self.0.state.read();
        let notices: Vec<Arc<Notification>> =
            notices.into_iter().filter_map(|notice| state.config.outgoing(notice)).map(Arc::new).collect();
        if notices.is_empty() {
            return;
        }
        for (entry, set) in
            state.config.entries.iter().zip(&state.sets).filter(|(_, set)| !set.queues.is_empty())
        {
            let notices = entry.relabelled(&notices);
            if !notices.is_empty() {
                set.queues.iter().for_each(|queue| queue.push(&notices));
            }
        }
    }

    /// Returns the active and dropped Alertmanagers.
    #[must_use]
    pub fn alertmanagers(&self) -> Alertmanagers {
        let state = self.0.state.read();
        let queues = state.sets.iter().flat_map(|set| &set.queues);
        let dropped = state.sets.iter().flat_map(|set| &set.dropped);
        Alertmanagers {
            active_alertmanagers: queues.map(|queue| Alertmanager { url: queue.url.to_string() }).collect(),
            dropped_alertmanagers: dropped.map(|url| Alertmanager { url: url.clone() }).collect(),
        }
    }

    /// Runs service discovery and the send queues until shutdown, then drains the queues for at most
    /// [`QueueOptions::drain_timeout`]. Trigger `shutdown` after the last call to [`AlertSender::send`].
    pub async fn run(&self, shutdown: Shutdown) {
        let mut queues = JoinSet::new();
        let (mut version, mut discoveries) = (0, Vec::new());
        while !shutdown.is_triggered() {
            let config = {
                let mut state = self.0.state.write();
                for queue in mem::take(&mut state.new) {
                    self.start(&mut queues, queue);
                }
                (state.version != version).then(|| (state.version, Arc::clone(&state.config)))
            };
            if let Some((newest, config)) = config {
                version = newest;
                let mut known = mem::take(&mut discoveries);
                let again = |entry: &AlertmanagerSet| Discovery::reuse_or_new(&entry.sources, &mut known);
                discoveries = config.entries.iter().map(again).collect();
            }
            let look = async {
                for (at, discovery) in discoveries.iter_mut().enumerate().filter(|(_, one)| one.has_sources())
                {
                    let groups = discovery.refresh().await;
                    self.found(version, at, groups);
                }
            };
            tokio::select! {
                () = look => {}
                () = shutdown.cancelled() => break,
            }
            if !self.0.state.read().new.is_empty() {
                continue;
            }
            tokio::select! {
                () = self.0.changed.notified() => {}
                () = sleep(LOOK_EVERY) => {}
                () = shutdown.cancelled() => break,
            }
            while queues.try_join_next().is_some() {}
        }
        {
            let mut state = self.0.state.write();
            for queue in mem::take(&mut state.new) {
                self.start(&mut queues, queue);
            }
            state.sets.iter().flat_map(|set| &set.queues).for_each(|queue| queue.close());
        }
        while queues.join_next().await.is_some() {}
    }

    fn start(&self, queues: &mut JoinSet<()>, queue: Arc<SendQueue>) {
        let sender = self.clone();
        queues.spawn(async move {
            queue.run().await;
            let state = sender.0.state.read();
            if !state.sets.iter().flat_map(|set| &set.queues).any(|known| known.url == queue.url) {
                sender.0.metrics.forget(queue.url.as_str());
            }
        });
    }
}
