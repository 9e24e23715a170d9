//! Which Alertmanagers there are at the moment, and what each of them is to get.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use reqwest::Url;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tricord_runtime::{Metrics, Shutdown};

use crate::config::Config;
use crate::discovery::Discovery;
use crate::entry::{Entry, Group};
use crate::link::Link;
use crate::meters::Meters;
use crate::notice::Notice;

/// How often files that name Alertmanagers are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Bounds of what is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The most alerts that wait for each Alertmanager. Beyond it the oldest are dropped.
    pub queue_capacity: usize,
    /// The most alerts in one request.
    pub batch_size: usize,
    /// How long alerts that wait are still sent after the shutdown.
    pub drain: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { queue_capacity: 10_000, batch_size: 256, drain: Duration::from_secs(10) }
    }
}

/// The answer of `GET /api/v1/alertmanagers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Alertmanagers {
    /// Those to which alerts are sent.
    pub active_alertmanagers: Vec<Alertmanager>,
    /// Those that relabelling left out.
    pub dropped_alertmanagers: Vec<Alertmanager>,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Alertmanager {
    /// Where alerts are sent, without a password.
    pub url: String,
}

/// Sends alerts to all Alertmanagers of a configuration. Clones are the same sender.
#[derive(Clone, Debug)]
pub struct Sender(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: Options,
    meters: Meters,
    state: RwLock<State>,
    /// There is another configuration.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    config: Arc<Config>,
    /// Counts configurations: what was looked for by an older one does not count.
    version: u64,
    /// For each entry of the configuration, in its order.
    sets: Vec<Set>,
    /// Links that nobody runs yet.
    new: Vec<Arc<Link>>,
}

/// The Alertmanagers of an entry.
#[derive(Debug, Default)]
struct Set {
    /// What discovery told last.
    found: Vec<Group>,
    links: Vec<Arc<Link>>,
    dropped: Vec<String>,
}

impl Sender {
    /// A sender that knows no Alertmanager yet.
    #[must_use]
    pub fn new(options: Options, metrics: &Metrics) -> Self {
        let options = Options {
            queue_capacity: options.queue_capacity.max(1),
            batch_size: options.batch_size.max(1),
            ..options
        };
        let meters = Meters::new(metrics);
        meters.capacity.set(i64::try_from(options.queue_capacity).unwrap_or(i64::MAX));
        Self(Arc::new(Inner { options, meters, state: RwLock::default(), changed: Notify::new() }))
    }

    /// Puts a configuration in force. What waits for an Alertmanager that stays is kept.
    pub fn apply(&self, config: Config) {
        let mut state = self.0.state.write();
        let config = Arc::new(config);
        let former = mem::replace(&mut state.config, Arc::clone(&config));
        let sets = mem::take(&mut state.sets);
        // The same files and names still tell the same, until they are looked at again.
        let found = |entry: &Entry| {
            let known = former.entries.iter().zip(&sets).find(|(known, _)| known.sources == entry.sources);
            known.map(|(_, set)| set.found.clone()).unwrap_or_default()
        };
        state.sets =
            config.entries.iter().map(|entry| Set { found: found(entry), ..Set::default() }).collect();
        state.version += 1;
        let mut spare = sets.into_iter().flat_map(|set| set.links).collect();
        for at in 0..config.entries.len() {
            self.connect(&mut state, at, &mut spare);
        }
        self.close(&state, spare);
        drop(state);
        self.0.changed.notify_one();
    }

    /// Gives an entry its links: spare ones where they lead to the same address.
    fn connect(&self, state: &mut State, at: usize, spare: &mut Vec<Arc<Link>>) {
        let State { config, sets, new, .. } = state;
        let (Some(entry), Some(set)) = (config.entries.get(at), sets.get_mut(at)) else { return };
        let targets = entry.targets(&set.found);
        for error in targets.wrong {
            tracing::warn!(error, "no alerts are sent to one of the Alertmanagers that were found");
        }
        set.dropped = targets.dropped;
        let link = |url: Url| match spare.iter().position(|link| link.url == url) {
            Some(at) => {
                let link = spare.swap_remove(at);
                link.set_http(&entry.http);
                link
            }
            None => {
                let meter = self.0.meters.of(url.as_str());
                let link = Arc::new(Link::new(url, Arc::clone(&entry.http), self.0.options, meter));
                new.push(Arc::clone(&link));
                link
            }
        };
        set.links = targets.active.into_iter().map(link).collect();
    }

    /// Closes links that lead to nobody's Alertmanager any more. What waits there is still sent.
    fn close(&self, state: &State, spare: Vec<Arc<Link>>) {
        spare.iter().for_each(|link| link.close());
        let active: usize = state.sets.iter().map(|set| set.links.len()).sum();
        self.0.meters.active.set(i64::try_from(active).unwrap_or(i64::MAX));
    }

    /// Takes over what discovery tells for an entry.
    fn found(&self, version: u64, at: usize, groups: Vec<Group>) {
        let mut state = self.0.state.write();
        let is_new = state.version == version;
        let Some(set) = state.sets.get_mut(at).filter(|set| is_new && set.found != groups) else { return };
        set.found = groups;
        let mut spare = mem::take(&mut set.links);
        self.connect(&mut state, at, &mut spare);
        self.close(&state, spare);
    }

    /// Has alerts sent, in their order, to every Alertmanager. Never waits: what cannot be sent is dropped and counted.
    pub fn send(&self, notices: Vec<Notice>) {
        let state = self.0.state.read();
        let notices: Vec<Arc<Notice>> =
            notices.into_iter().filter_map(|notice| state.config.outgoing(notice)).map(Arc::new).collect();
        if notices.is_empty() {
            return;
        }
        for (entry, set) in
            state.config.entries.iter().zip(&state.sets).filter(|(_, set)| !set.links.is_empty())
        {
            let notices = entry.relabelled(&notices);
            if !notices.is_empty() {
                set.links.iter().for_each(|link| link.push(&notices));
            }
        }
    }

    /// The Alertmanagers that are known at the moment.
    #[must_use]
    pub fn alertmanagers(&self) -> Alertmanagers {
        let state = self.0.state.read();
        let links = state.sets.iter().flat_map(|set| &set.links);
        let dropped = state.sets.iter().flat_map(|set| &set.dropped);
        Alertmanagers {
            active_alertmanagers: links.map(|link| Alertmanager { url: link.url.to_string() }).collect(),
            dropped_alertmanagers: dropped.map(|url| Alertmanager { url: url.clone() }).collect(),
        }
    }

    /// Does the work, until shutdown and then for as long as alerts wait and [`Options::drain`] allows. Trigger the shutdown
    /// when nobody sends any more.
    pub async fn run(&self, shutdown: Shutdown) {
        let mut links = JoinSet::new();
        let (mut version, mut discoveries) = (0, Vec::new());
        while !shutdown.is_triggered() {
            let config = {
                let mut state = self.0.state.write();
                for link in mem::take(&mut state.new) {
                    self.start(&mut links, link);
                }
                (state.version != version).then(|| (state.version, Arc::clone(&state.config)))
            };
            if let Some((newest, config)) = config {
                version = newest;
                let mut known = mem::take(&mut discoveries);
                let again = |entry: &Entry| Discovery::again(&entry.sources, &mut known);
                discoveries = config.entries.iter().map(again).collect();
            }
            let look = async {
                for (at, discovery) in discoveries.iter_mut().enumerate().filter(|(_, one)| one.is_needed()) {
                    let groups = discovery.look().await;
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
            while links.try_join_next().is_some() {}
        }
        {
            let mut state = self.0.state.write();
            for link in mem::take(&mut state.new) {
                self.start(&mut links, link);
            }
            state.sets.iter().flat_map(|set| &set.links).for_each(|link| link.close());
        }
        while links.join_next().await.is_some() {}
    }

    fn start(&self, links: &mut JoinSet<()>, link: Arc<Link>) {
        let sender = self.clone();
        links.spawn(async move {
            link.run().await;
            let state = sender.0.state.read();
            if !state.sets.iter().flat_map(|set| &set.links).any(|known| known.url == link.url) {
                sender.0.meters.forget(link.url.as_str());
            }
        });
    }
}
