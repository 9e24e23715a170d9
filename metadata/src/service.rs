//! A metadata member: its bootstrap, its part in the Raft group, and the calls of the other roles.

mod bootstrap;
mod calls;
mod gone;
mod level;
mod members;
mod rules;
mod superseded;
mod unused;
mod watch;
mod who;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch as channel};
use tricord_metadata_client::{Dial, Tcp};
use tricord_runtime::{Metrics, Shutdown};
use tricord_wire::{Error, ErrorKind};

use crate::config::Config;
use crate::leader::Controller;
use crate::metrics::MemberMetrics;
use crate::raft::{Disk, Group, Key, Timing};
use crate::rulers::Keeper;
use crate::state::{Command, State};

/// A member that has not answered for so long is silent: the leader asks several times a second.
const SILENT_MS: u64 = 3_000;

/// What a member is given from outside.
#[derive(Clone)]
pub struct Deps {
    /// How other members are reached.
    pub dial: Arc<dyn Dial>,
    /// Where its metrics go.
    pub metrics: Metrics,
}

impl Deps {
    /// gRPC over TCP, and this registry.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        Self { dial: Arc::new(Tcp), metrics }
    }
}

/// A running metadata member; the calls are those of [`tricord_wire::Metadata`].
pub struct Member {
    /// Itself, for work that goes on when its caller goes away.
    own: Weak<Member>,
    config: Config,
    dial: Arc<dyn Dial>,
    disk: Arc<Disk>,
    states: Arc<channel::Sender<Arc<State>>>,
    /// None until the member has an identity.
    group: RwLock<Option<Arc<Group>>>,
    /// One bootstrap or membership change at a time.
    changing: tokio::sync::Mutex<()>,
    /// One change of rules at a time.
    changing_rules: tokio::sync::Mutex<()>,
    controller: Mutex<Controller>,
    rulers: Mutex<Keeper>,
    /// The leader that people were last told of, 0 for none.
    told: AtomicU64,
    /// Wakes the leader's loop.
    wake: Notify,
    metrics: MemberMetrics,
    /// Whoever took this process for a member while it had no identity.
    call: Mutex<Option<who::Call>>,
    started: Instant,
    /// Whether another group has taken the place of this member's.
    superseded: AtomicBool,
    shutdown: Shutdown,
}

/// Opens a member's store, joins its group where it has one, and starts its work. In a single process
/// (`auto_init`) the cluster exists on return; elsewhere the member waits for `tricord cluster init`.
///
/// # Errors
/// `Invalid` for settings that make no sense or a store of a newer format, `Corrupt` for a damaged store, `Internal`
/// when the directory cannot be opened.
pub async fn start(config: Config, deps: Deps, shutdown: Shutdown) -> Result<Arc<Member>, Error> {
    config.check()?;
    config.check_members()?;
    let dir = config.data_dir.clone();
    let disk = tokio::task::spawn_blocking(move || Disk::open(&dir)).await.map_err(Error::internal)??;
    let superseded = disk.get::<u64>(Key::Superseded)?;
    let member = Arc::new_cyclic(|own| Member {
        own: own.clone(),
        controller: Mutex::new(Controller::new(&config, Instant::now())),
        rulers: Mutex::new(Keeper::new(&config, Instant::now())),
        told: AtomicU64::new(0),
        metrics: MemberMetrics::new(&deps.metrics),
        dial: deps.dial,
        disk: Arc::new(disk),
        states: Arc::new(channel::Sender::new(Arc::default())),
        group: RwLock::new(None),
        changing: tokio::sync::Mutex::new(()),
        changing_rules: tokio::sync::Mutex::new(()),
        wake: Notify::new(),
        call: Mutex::default(),
        started: Instant::now(),
        superseded: AtomicBool::new(superseded.is_some()),
        config,
        shutdown,
    });
    member.resume().await?;
    tokio::spawn(member.clone().work());
    if member.config.auto_init {
        member.bootstrap_alone().await?;
    } else if member.creates() {
        tokio::spawn(member.clone().create());
    } else if member.group().is_none() && member.config.create_among.is_empty() {
        let advertise = &member.config.advertise;
        tracing::info!(
            "this metadata member has an empty directory, and belongs to no cluster. For a new cluster run `tricord cluster \
             init --metadata …` once, with the addresses of all members. Where there is one, `tricord cluster join \
             {advertise} --metadata …` makes this a further member, and `tricord cluster replace MEMBER {advertise} \
             --metadata …` one in the place of a member that is lost, with the addresses of the others"
        );
    }
    Ok(member)
}

impl Member {
    /// Whether the member takes part in a cluster with a leader; the error says what is missing.
    ///
    /// # Errors
    /// A text for people.
    pub fn readiness(&self) -> Result<(), String> {
        let group = self.joined().map_err(|error| error.message)?;
        if !self.state().is_bootstrapped() {
            return Err("the cluster is being created".to_owned());
        }
        let current = group.leadership().current;
        if current { Ok(()) } else { Err("no leader is known".to_owned()) }
    }

    /// The state that this member has applied, which may be behind.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.states.borrow().clone()
    }

    fn group(&self) -> Option<Arc<Group>> {
        self.group.read().clone()
    }

    /// The group, once there is a cluster.
    fn joined(&self) -> Result<Arc<Group>, Error> {
        if self.superseded.load(Ordering::Relaxed) {
            return Err(self.gave_way());
        }
        self.group().ok_or_else(|| self.no_cluster())
    }

    /// The group, if this member leads it and the cluster is bootstrapped.
    fn leading(&self) -> Result<Arc<Group>, Error> {
        let group = self.joined()?;
        group.check_leads()?;
        if !self.state().is_bootstrapped() {
            return Err(Error::new(ErrorKind::Unavailable, "the cluster is being created"));
        }
        Ok(group)
    }

    /// Runs something to its end even when the caller goes away: a bootstrap or a change of members that stops half-way
    /// could leave an identity on a disk that nobody acts on.
    async fn finish<T, Work>(&self, work: impl FnOnce(Arc<Self>) -> Work) -> Result<T, Error>
    where
        T: Send + 'static,
        Work: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let stopping = || Error::new(ErrorKind::Unavailable, "this metadata member stops");
        let own = self.own.upgrade().ok_or_else(stopping)?;
        tokio::spawn(work(own)).await.map_err(|_| stopping())?
    }

    fn timing(&self) -> Timing {
        Timing {
            heartbeat_ms: self.config.heartbeat_interval.as_millis(),
            election_ms: self.config.election_timeout.as_millis(),
        }
    }

    /// The leader's duties, until shutdown.
    async fn work(self: Arc<Self>) {
        let tick = Duration::from_millis((self.config.node_lease.as_millis() / 15).clamp(10, 200));
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                () = self.wake.notified() => {}
                () = tokio::time::sleep(tick) => {}
            }
            self.look().await;
        }
        let group = self.group();
        if let Some(group) = group {
            group.stop().await;
        }
    }

    /// One round of the leader's duties.
    async fn look(&self) {
        let Ok(group) = self.joined() else { return };
        let leadership = group.leadership();
        let state = self.state();
        self.metrics.show(&leadership, &state);
        let leader = if leadership.current { leadership.leader } else { 0 };
        if self.told.swap(leader, Ordering::Relaxed) != leader {
            match leader {
                0 => tracing::warn!(term = leadership.term, "no metadata member leads"),
                _ => tracing::info!(leader, term = leadership.term, "a metadata member leads"),
            }
        }
        if !leadership.mine {
            self.controller.lock().rest();
            self.rulers.lock().rest();
            self.metrics.show_members(0, 0);
            return;
        }
        let members = group.members();
        let is_silent = |(member, ..): &&(u64, String, bool)| {
            group.heard_age_ms(*member).is_none_or(|age_ms| age_ms > SILENT_MS)
        };
        self.metrics.show_members(members.len(), members.iter().filter(is_silent).count());
        let commands = if state.is_bootstrapped() {
            let mut commands = self.controller.lock().look(&state, leadership.term, Instant::now());
            commands.extend(self.next_level(&group, &state));
            let mut rulers = self.rulers.lock();
            // Not the state from above: calls may have shown the keeper a newer one.
            commands.extend(rulers.look(&self.state(), leadership.term, Instant::now()));
            commands
        } else {
            let identity = group.identity();
            let recovery = identity.recovery.clone().map(Command::Recover);
            vec![recovery.unwrap_or_else(|| Command::Bootstrap(identity.bootstrap.clone()))]
        };
        for command in commands {
            tracing::debug!(?command, "the metadata leader decides");
            announce(&command, &state);
            if let Err(error) = group.write(command).await {
                tracing::warn!(%error, "a decision of the metadata leader was not taken");
                return;
            }
            // What follows from it need not wait for the next tick.
            self.wake.notify_one();
        }
    }
}

/// Tells people about what matters.
fn announce(command: &Command, state: &State) {
    match command {
        Command::Bootstrap(bootstrap) => {
            tracing::info!(
                cluster = bootstrap.cluster_id,
                shards = bootstrap.shards,
                "the cluster is created"
            );
        }
        Command::Recover(from) => {
            tracing::warn!(
                cluster = from.cluster_id,
                version = from.version,
                "the metadata group is formed anew"
            );
        }
        Command::Liveness(changes) => {
            for (id, alive) in changes {
                let role = state.nodes.get(id).map_or("node", |node| node.info.role.as_str());
                let now = if *alive { "alive" } else { "dead" };
                tracing::info!(node = id.0, role, "node is {now}");
            }
        }
        Command::FormatLevel(level) => {
            tracing::info!(level, "everything that stores data is upgraded: newer formats are used");
        }
        Command::Rulers(to) => {
            tracing::info!(rulers = to.rulers.len(), "the evaluation of rules is shared anew");
        }
        Command::Plan(changes) => tracing::info!(changes = changes.len(), "the shard map changes"),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
