//! A running metadata member: startup, the leader loop, and the RPCs that the other roles call.

mod admission;
mod batch;
mod bootstrap;
mod dead_node;
mod demotion;
mod finalization;
mod format_level;
mod handlers;
mod identify;
mod map_history;
mod members;
mod nodes;
mod records;
mod replication;
mod requests;
mod rules;
mod status;
mod superseded;
mod tenant_deletion;
mod tenant_settings;
mod unused_cluster;
mod watch;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc, watch as channel};
use tricord_metadata_client::{Dialer, TcpDialer};
use tricord_routing::{Demotion, PREVIOUS_FORMAT_LEVEL, check_cluster_level};
use tricord_runtime::{Metrics, Shutdown, sleep_aligned};
use tricord_wire::{Error, ErrorKind};

use crate::config::Config;
use crate::finalization_timer::FinalizationTimer;
use crate::leader::LeaderController;
use crate::metrics::MemberMetrics;
use crate::raft::{MetaKey, RaftDb, RaftGroup, RaftTiming};
use crate::ruler_leases::RulerLeaseManager;
use crate::scraper_leases::ScraperLeases;
use crate::state::{ClusterState, MetadataCommand};

/// A member is considered unresponsive after this time without a response. The leader contacts it several
/// times per second.
const LIVENESS_TIMEOUT_MS: u64 = 3_000;

/// Maximum interval between leader ticks in a single process. See `MetadataMember::is_standalone`.
const MAX_STANDALONE_TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The dependencies of a metadata member.
#[derive(Clone)]
pub struct MemberDeps {
    /// Connects to other members.
    pub dialer: Arc<dyn Dialer>,
    /// The registry for the member's metrics.
    pub metrics: Metrics,
}

impl MemberDeps {
    /// Returns dependencies that use gRPC over TCP and the given registry.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        Self { dialer: Arc::new(TcpDialer), metrics }
    }
}

/// A running metadata member. It implements [`tricord_wire::Metadata`].
pub struct MetadataMember {
    /// Used to spawn tasks that outlive the request that started them.
    weak_self: Weak<MetadataMember>,
    config: Config,
    dialer: Arc<dyn Dialer>,
    disk: Arc<RaftDb>,
    states: Arc<channel::Sender<Arc<ClusterState>>>,
    map_history: Arc<Mutex<map_history::MapHistory>>,
    /// The commands that wait for the next batch.
    command_queue: mpsc::Sender<batch::QueuedCommand>,
    /// `None` until the member has an identity.
    group: RwLock<Option<Arc<RaftGroup>>>,
    /// Serializes bootstrap, membership changes, replication changes, and the checkpoints and finalization of an upgrade.
    membership_lock: tokio::sync::Mutex<()>,
    /// Whether `min_insync` is about to be lowered. See the `replication` module.
    is_lowering_min_insync: AtomicBool,
    /// Serializes rule group changes.
    rules_lock: tokio::sync::Mutex<()>,
    controller: Mutex<LeaderController>,
    ruler_leases: Mutex<RulerLeaseManager>,
    scraper_leases: Mutex<ScraperLeases>,
    deletions: Mutex<tenant_deletion::DeletionProgress>,
    /// The running time of an upgrade that is not finalized, and the term in which this member measured it.
    finalization_timer: Mutex<Option<(u64, FinalizationTimer)>>,
    /// ID of the leader that was last logged, or 0 for none.
    logged_leader: AtomicU64,
    /// Wakes the leader loop.
    wake: Notify,
    metrics: MemberMetrics,
    /// The last call from an existing cluster that arrived while this process had no identity.
    foreign_call: Mutex<Option<identify::ForeignClusterCall>>,
    /// The ID of the cluster that the other roles of this process belong to.
    process_cluster: OnceLock<String>,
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
pub async fn start(
    config: Config,
    deps: MemberDeps,
    shutdown: Shutdown,
) -> Result<Arc<MetadataMember>, Error> {
    config.validate()?;
    config.validate_initial_members()?;

    let dir = config.data_dir.clone();
    let disk = tokio::task::spawn_blocking(move || RaftDb::open(&dir)).await.map_err(Error::internal)??;
    let superseded = disk.get::<u64>(MetaKey::Superseded)?;

    let (command_queue, queued_commands) = mpsc::channel(batch::MAX_QUEUED_COMMANDS);
    let member = Arc::new_cyclic(|weak_self| MetadataMember {
        weak_self: weak_self.clone(),
        controller: Mutex::new(LeaderController::new(&config, Instant::now())),
        ruler_leases: Mutex::new(RulerLeaseManager::new(&config, Instant::now())),
        scraper_leases: Mutex::default(),
        deletions: Mutex::default(),
        finalization_timer: Mutex::default(),
        logged_leader: AtomicU64::new(0),
        metrics: MemberMetrics::new(&deps.metrics),
        dialer: deps.dialer,
        disk: Arc::new(disk),
        states: Arc::new(channel::Sender::new(Arc::default())),
        map_history: Arc::default(),
        command_queue,
        group: RwLock::new(None),
        membership_lock: tokio::sync::Mutex::new(()),
        is_lowering_min_insync: AtomicBool::new(false),
        rules_lock: tokio::sync::Mutex::new(()),
        wake: Notify::new(),
        foreign_call: Mutex::default(),
        process_cluster: config.data_node_cluster.clone().map(OnceLock::from).unwrap_or_default(),
        started: Instant::now(),
        superseded: AtomicBool::new(superseded.is_some()),
        config,
        shutdown,
    });

    member.resume().await?;
    member.check_not_a_copy().await?;
    tokio::spawn(member.clone().run_leader_loop());
    tokio::spawn(member.clone().run_deletions());
    tokio::spawn(member.clone().run_finalization_timer());
    tokio::spawn(member.disk.clone().compact_after_purges(member.shutdown.clone()));
    tokio::spawn(member.clone().run_snapshots());
    tokio::spawn(member.clone().run_batch_writer(queued_commands));

    if member.config.auto_init {
        member.bootstrap_single_member().await?;
    } else if member.should_create_cluster() {
        tokio::spawn(member.clone().create_cluster_with_retry());
    } else if member.group().is_none() && member.config.create_among.is_empty() {
        let advertise = &member.config.advertise;
        tracing::info!(
            "this metadata member has an empty directory and belongs to no cluster. To create a \
             cluster, run `tricord cluster init --metadata …` once with the addresses of all members. To \
             add this member to an existing cluster, run `tricord cluster join {advertise} --metadata \
             …`, or `tricord cluster replace MEMBER {advertise} --metadata …` to replace a lost member, \
             with the addresses of the other members"
        );
    }
    Ok(member)
}

impl MetadataMember {
    /// Checks that the member belongs to a cluster, and that it is the leader or a leader has reached it.
    ///
    /// # Errors
    /// A user-facing reason why the member is not ready.
    pub fn readiness(&self) -> Result<(), String> {
        let group = self.require_group().map_err(|error| error.message)?;
        let state = self.state();
        if state.is_bootstrapped() && !group.leader_status().has_leader {
            return Err("no leader is known".to_owned());
        }
        check_serving(&state).map_err(|error| error.message)
    }

    /// Returns the state that this member has applied. It may lag the leader's state.
    #[must_use]
    pub fn state(&self) -> Arc<ClusterState> {
        self.states.borrow().clone()
    }

    /// Returns the addresses of the other members, as far as this member knows them.
    #[must_use]
    pub fn other_members(&self) -> Vec<String> {
        self.group().map(|group| group.other_members()).unwrap_or_default()
    }

    fn group(&self) -> Option<Arc<RaftGroup>> {
        self.group.read().clone()
    }

    /// Starts a snapshot whenever the log has grown large, until shutdown. Raft's own policy only counts entries.
    async fn run_snapshots(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = self.disk.wait_for_large_log() => {}
            }

            let Some(group) = self.group() else { continue };
            if let Err(error) = group.start_snapshot().await {
                tracing::warn!(%error, "cannot start a snapshot of the Raft log");
            }
        }
    }

    /// Returns the Raft group. Fails if this member has no cluster or its group was superseded.
    fn require_group(&self) -> Result<Arc<RaftGroup>, Error> {
        if self.superseded.load(Ordering::Relaxed) {
            return Err(self.superseded_error());
        }
        self.group().ok_or_else(|| self.no_cluster_error())
    }

    /// Returns the Raft group if this member is the leader and may serve clients.
    fn require_leader(&self) -> Result<Arc<RaftGroup>, Error> {
        let group = self.require_group()?;
        group.require_leader()?;
        check_serving(&self.state())?;
        Ok(group)
    }

    /// Runs `work` in a separate task, so that it completes even if the caller disconnects. An interrupted
    /// bootstrap or membership change could leave an unused identity on a member's disk.
    async fn run_to_completion<T, Work>(&self, work: impl FnOnce(Arc<Self>) -> Work) -> Result<T, Error>
    where
        T: Send + 'static,
        Work: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let stopping = || Error::new(ErrorKind::Unavailable, "this metadata member is shutting down");
        let member = self.weak_self.upgrade().ok_or_else(stopping)?;
        tokio::spawn(work(member)).await.map_err(|_| stopping())?
    }

    fn timing(&self) -> RaftTiming {
        RaftTiming {
            heartbeat_ms: self.config.heartbeat_interval.as_millis(),
            election_ms: self.config.election_timeout.as_millis(),
        }
    }

    /// Calls `tick` periodically and when woken, until shutdown.
    async fn run_leader_loop(self: Arc<Self>) {
        let tick_interval = Duration::from_millis((self.config.node_lease.as_millis() / 15).clamp(10, 200));
        // A gap of half a lease between two ticks counts as a stall.
        let shortest_lease_ms = self.config.node_lease.as_millis().min(self.config.rule_lease.as_millis());
        let standalone_interval =
            Duration::from_millis(shortest_lease_ms / 5 * 2).min(MAX_STANDALONE_TICK_INTERVAL);

        loop {
            let interval = if self.is_standalone() { standalone_interval } else { tick_interval };
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                () = self.wake.notified() => {}
                () = sleep_aligned(interval) => {}
            }
            self.tick().await;
        }

        let group = self.group();
        if let Some(group) = group {
            group.stop().await;
        }
    }

    /// Returns whether this process is the whole cluster and has finished starting. There is then no other
    /// node to fail over to, and the registration of one wakes the leader loop.
    fn is_standalone(&self) -> bool {
        let state = self.state();
        self.config.auto_init
            && state.nodes.len() == 1
            && state.format_level >= PREVIOUS_FORMAT_LEVEL
            && state.shards.iter().all(|shard| shard.primary.is_some_and(|node| state.is_alive(node)))
            && self.group().is_some_and(|group| group.members().len() == 1)
    }

    /// Updates the metrics and, if this member is the leader, proposes the commands that are due.
    async fn tick(&self) {
        let Ok(group) = self.require_group() else { return };
        let status = group.leader_status();
        let state = self.state();
        self.metrics.update(&status, &state);
        self.metrics.scrapers.set(self.scraper_leases.lock().count_scrapers(Instant::now()) as i64);

        let leader = if status.has_leader { status.leader } else { 0 };
        if self.logged_leader.swap(leader, Ordering::Relaxed) != leader {
            match leader {
                0 => tracing::warn!(term = status.term, "the metadata group has no leader"),
                _ => tracing::info!(leader, term = status.term, "metadata leader elected"),
            }
        }

        if !status.is_leader {
            self.controller.lock().step_down();
            self.ruler_leases.lock().step_down();
            self.metrics.update_members(0, 0);
            self.metrics.setting_conflicts.set(0);
            return;
        }

        if let Ok(_guard) = self.membership_lock.try_lock()
            && let Err(error) = group.update_sole_address(&self.config.advertise).await
        {
            tracing::warn!(%error, "cannot update the address of this metadata member");
        }

        let members = group.members();
        let is_unresponsive = |(member, ..): &&(u64, String, bool)| {
            group.last_contact_age_ms(*member).is_none_or(|age_ms| age_ms > LIVENESS_TIMEOUT_MS)
        };
        self.metrics.update_members(members.len(), members.iter().filter(is_unresponsive).count());
        self.metrics.setting_conflicts.set(self.controller.lock().processes.setting_conflicts().len() as i64);

        let commands = if !state.is_bootstrapped() {
            let identity = group.identity();
            let recovery = identity.recovery.clone().map(MetadataCommand::Recover);
            vec![recovery.unwrap_or_else(|| MetadataCommand::Bootstrap(identity.bootstrap.clone()))]
        } else if state.format_level < PREVIOUS_FORMAT_LEVEL {
            // Processes that need a lower level are refused, so there is nothing to wait for.
            vec![MetadataCommand::FormatLevel(PREVIOUS_FORMAT_LEVEL)]
        } else {
            let mut commands = self.controller.lock().tick(&state, status.term, Instant::now());
            let mut ruler_leases = self.ruler_leases.lock();
            // Read the state again, because a concurrent lease request may already have given the lease
            // manager a newer state.
            commands.extend(ruler_leases.tick(&self.state(), status.term, Instant::now()));
            commands
        };

        for command in commands {
            tracing::debug!(?command, "metadata leader proposing command");
            log_command(&command, &state);
            if let Err(error) = group.write(command).await {
                tracing::warn!(%error, "failed to commit a command of the metadata leader");
                return;
            }
            // Run any follow-up commands without waiting for the next tick.
            self.wake.notify_one();
        }
    }
}

/// Fails until the cluster exists and has at least the format level of the previous release. Clients therefore neither see nor
/// change a state that follows older rules. A leader that runs this release raises the level before it does anything else.
fn check_serving(state: &ClusterState) -> Result<(), Error> {
    if !state.is_bootstrapped() {
        return Err(Error::new(ErrorKind::Unavailable, "the cluster is being created"));
    }
    check_cluster_level(state.format_level).map_err(|message| Error::new(ErrorKind::Unavailable, message))
}

/// Logs the commands that are relevant to operators.
fn log_command(command: &MetadataCommand, state: &ClusterState) {
    match command {
        MetadataCommand::Bootstrap(bootstrap) => {
            tracing::info!(cluster = bootstrap.cluster_id, shards = bootstrap.shards, "creating the cluster");
        }
        MetadataCommand::Recover(recovery) => {
            tracing::warn!(
                cluster = recovery.cluster_id,
                version = recovery.version,
                "recovering the metadata group"
            );
        }
        MetadataCommand::Liveness(changes) => {
            for (id, alive) in changes {
                let role = state.nodes.get(id).map_or("node", |node| node.info.role.as_str());
                let liveness = if *alive { "alive" } else { "dead" };
                tracing::info!(node = id.0, role, "node is {liveness}");
            }
        }
        MetadataCommand::Batch(commands) => commands.iter().for_each(|command| log_command(command, state)),
        MetadataCommand::Demote(changes) => {
            for (id, demotion) in changes {
                let address = state.nodes.get(id).map_or("", |node| &node.info.rpc);
                match demotion {
                    Some(Demotion { reason, detail }) => {
                        tracing::warn!(node = id.0, address, reason, detail, "demoting a data node")
                    }
                    None => tracing::info!(node = id.0, address, "readmitting a data node"),
                }
            }
        }
        MetadataCommand::FormatLevel(level) => tracing::info!(level, "raising the format level"),
        MetadataCommand::Rulers(assignment) => {
            tracing::info!(rulers = assignment.rulers.len(), "redistributing rule evaluation");
        }
        MetadataCommand::Plan(changes) => tracing::info!(changes = changes.len(), "updating the shard map"),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
