//! A running metadata member: startup, the leader loop, and the RPCs that the other roles call.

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

/// A member is considered unresponsive after this time without a response. The leader contacts it several
/// times per second.
const SILENT_MS: u64 = 3_000;

/// The dependencies of a metadata member.
#[derive(Clone)]
pub struct Deps {
    /// Connects to other members.
    pub dial: Arc<dyn Dial>,
    /// The registry for the member's metrics.
    pub metrics: Metrics,
}

impl Deps {
    /// Returns dependencies that use gRPC over TCP and the given registry.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        Self { dial: Arc::new(Tcp), metrics }
    }
}

/// A running metadata member. It implements [`tricord_wire::Metadata`].
pub struct Member {
    /// Used to spawn tasks that outlive the request that started them.
    own: Weak<Member>,
    config: Config,
    dial: Arc<dyn Dial>,
    disk: Arc<Disk>,
    states: Arc<channel::Sender<Arc<State>>>,
    /// `None` until the member has an identity.
    group: RwLock<Option<Arc<Group>>>,
    /// Serializes bootstrap and membership changes.
    changing: tokio::sync::Mutex<()>,
    /// Serializes rule group changes.
    changing_rules: tokio::sync::Mutex<()>,
    controller: Mutex<Controller>,
    rulers: Mutex<Keeper>,
    /// ID of the leader that was last logged, or 0 for none.
    told: AtomicU64,
    /// Wakes the leader loop.
    wake: Notify,
    metrics: MemberMetrics,
    /// The last call from an existing cluster that arrived while this process had no identity.
    call: Mutex<Option<who::Call>>,
    started: Instant,
    /// Whether a recovered group has replaced this member's group.
    superseded: AtomicBool,
    shutdown: Shutdown,
}

/// Opens the member's store, rejoins its Raft group if it has one, and starts the leader loop. With
/// `auto_init` (single-process mode), the cluster exists on return. Otherwise a new member waits until the
/// cluster is created or it is added to one.
///
/// # Errors
/// `Invalid` for invalid settings or a store in a newer format, `Corrupt` for a corrupt store, or `Internal`
/// if the directory cannot be opened.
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
    /// Checks that the member belongs to a cluster that has a leader.
    ///
    /// # Errors
    /// A user-facing reason why the member is not ready.
    pub fn readiness(&self) -> Result<(), String> {
        let group = self.joined().map_err(|error| error.message)?;
        if !self.state().is_bootstrapped() {
            return Err("the cluster is being created".to_owned());
        }
        let current = group.leadership().current;
        if current { Ok(()) } else { Err("no leader is known".to_owned()) }
    }

    /// Returns the state that this member has applied. It may lag the leader's state.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.states.borrow().clone()
    }

    fn group(&self) -> Option<Arc<Group>> {
        self.group.read().clone()
    }

    /// Returns the Raft group. Fails if this member has no cluster or its group was superseded.
    fn joined(&self) -> Result<Arc<Group>, Error> {
        if self.superseded.load(Ordering::Relaxed) {
            return Err(self.gave_way());
        }
        self.group().ok_or_else(|| self.no_cluster())
    }

    /// Returns the Raft group if this member is the leader and the cluster is bootstrapped.
    fn leading(&self) -> Result<Arc<Group>, Error> {
        let group = self.joined()?;
        group.check_leads()?;
        if !self.state().is_bootstrapped() {
            return Err(Error::new(ErrorKind::Unavailable, "the cluster is being created"));
        }
        Ok(group)
    }

    /// Runs `work` in a separate task, so that it completes even if the caller disconnects. An interrupted
    /// bootstrap or membership change could leave an unused identity on a member's disk.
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

    /// Calls `tick` periodically and when woken, until shutdown.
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

    /// Updates the metrics and, if this member is the leader, proposes the commands that are due.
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
            // Read the state again, because concurrent lease requests may have passed a newer one to the
            // lease manager.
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
            // Run any follow-up commands without waiting for the next tick.
            self.wake.notify_one();
        }
    }
}

/// Logs the commands that are relevant to operators.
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
