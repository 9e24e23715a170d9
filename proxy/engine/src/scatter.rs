//! Runs a fragment on one in-sync replica per shard and collects the partials. Handles replica selection, retries, hedging
//! and deadlines. Dropping the future cancels the calls in flight.

mod assign;
mod call;
mod hedge;
mod local;
mod missing;
mod progress;
mod stale_reads;

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tricord_fragment::{Fragment, FragmentStats, Partial};
use tricord_metadata_client::Cluster;
use tricord_model::{Epoch, NodeId, ShardId, Tenant, TraceId};
use tricord_routing::{ShardMap, target_shard, trace_shard};
use tricord_runtime::{LogLimiter, MemoryBudget};
use tricord_wire::ErrorKind as WireKind;

use crate::error::{Error, timed_out};
use crate::metrics::Metrics;
use crate::plan::target::Target;
use crate::resources::QueryResources;
use call::NodeResponse;
use progress::Progress;

pub use assign::ReplicaSelection;
pub(crate) use missing::shard_numbers;
pub use missing::{MissingReason, MissingShard, missing_text, shard_ranges};

/// Which shards a fragment runs over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shards {
    /// All of them.
    All,
    /// Every n-th shard, starting with the first. Spans are sharded by trace id, so this is a uniform sample of traces.
    EveryNth(NonZeroUsize),
    /// The one where the tenant's spans of a trace lie.
    OfTrace(TraceId),
    /// The one where the tenant's series of a target lie.
    OfTarget(Target),
}

/// A fragment to run.
#[derive(Clone, Debug)]
pub struct Job {
    /// Whose data.
    pub tenant: Tenant,
    /// Where.
    pub shards: Shards,
    /// What.
    pub fragment: Fragment,
    /// How it is spread over replicas.
    pub spread: ReplicaSelection,
    /// When the asker gives up.
    pub deadline: Instant,
}

/// What one node did for a fragment.
#[derive(Clone, Debug)]
pub struct CallReport {
    /// The node.
    pub node: NodeId,
    /// The shards it answered for.
    pub shards: Vec<ShardId>,
    /// What it says it has cost.
    pub stats: FragmentStats,
    /// Time from request to last byte, in microseconds.
    pub micros: u64,
    /// Size of the encoded partial, in bytes.
    pub bytes: u64,
}

/// The answers to a fragment.
#[derive(Debug, Default)]
pub struct ScatterResult {
    /// One per node that was asked, in no order that means anything.
    pub partials: Vec<Partial>,
    /// Shards for which no live replica answered, none with undamaged data, or none that is sure to have the newest writes.
    pub missing: Vec<MissingShard>,
    /// Who did what.
    pub calls: Vec<CallReport>,
    /// The memory that the partials take.
    pub(crate) held: QueryResources,
}

impl ScatterResult {
    /// Adds what was answered for another tenant.
    pub(crate) fn add(&mut self, other: Self) {
        self.partials.extend(other.partials);
        self.calls.extend(other.calls);
        self.held.join(other.held);
        self.missing.extend(other.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }
}

/// Bounds of scattering.
#[derive(Clone, Copy, Debug)]
pub struct ScatterConfig {
    /// Requests to data nodes in flight, over all queries.
    pub max_in_flight: usize,
    /// How long to look for a live replica before a shard counts as missing.
    pub retry_for: Duration,
    /// How long a node may take at most before another replica is asked too: that is sooner where nearly all calls are
    /// answered sooner. `None` never asks twice.
    pub hedge_after: Option<Duration>,
}

impl Default for ScatterConfig {
    fn default() -> Self {
        Self {
            max_in_flight: 256,
            retry_for: Duration::from_secs(2),
            hedge_after: Some(Duration::from_secs(2)),
        }
    }
}

/// How often the log says that answers are partial.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Sends fragments to data nodes.
pub struct Scatter {
    cluster: Cluster,
    local: OnceLock<local::Local>,
    permits: Arc<Semaphore>,
    config: ScatterConfig,
    metrics: Metrics,
    /// What partials may take.
    memory: MemoryBudget,
    turn: AtomicU64,
    hedges: hedge::HedgeBudget,
    recent: hedge::LatencyTracker,
    told_missing: LogLimiter,
}

impl Scatter {
    /// A scatterer over a cluster.
    #[must_use]
    pub fn new(cluster: Cluster, config: ScatterConfig, metrics: Metrics, memory: MemoryBudget) -> Self {
        let permits = Arc::new(Semaphore::new(config.max_in_flight));
        Self {
            cluster,
            local: OnceLock::new(),
            permits,
            config,
            metrics,
            memory,
            turn: AtomicU64::new(0),
            hedges: hedge::HedgeBudget::default(),
            recent: hedge::LatencyTracker::default(),
            told_missing: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// The cluster it asks.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Runs a fragment and collects its partials.
    ///
    /// # Errors
    /// [`Error::Unavailable`] before the cluster has shards, [`Error::Timeout`] at the deadline, and what data nodes
    /// answer where another replica would answer the same. A shard without a live replica is no error: it is named in
    /// [`ScatterResult::missing`].
    pub async fn run(&self, job: &Job) -> Result<ScatterResult, Error> {
        if let Some(done) = self.at_once(job) {
            return Ok(done);
        }
        // Boxed: its size would be copied with every query, by each function that waits for this one.
        let run = Box::pin(self.run_to_end(job));
        let left = job.deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, run).await {
            Ok(result) => result,
            Err(_) => Err(timed_out()),
        }
    }

    async fn run_to_end(&self, job: &Job) -> Result<ScatterResult, Error> {
        let waiting = self.shards(job).await?;
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let encoded: bytes::Bytes = job.fragment.encode()?.into();
        let mut progress = Progress::new(waiting, Instant::now());
        let mut done = ScatterResult::default();
        let mut in_flight = FuturesUnordered::new();
        loop {
            let map = self.cluster.map();
            let waiting = progress.take_waiting(&map);
            let local = |node| self.cluster.is_local(node);
            let assigned = assign::assign(&map, &waiting, &progress.tried, &local, job.spread, turn);
            for (node, shards) in assigned.by_node {
                for shards in batches(shards, progress.alone) {
                    in_flight.push(self.ask(job, map.clone(), node, shards, encoded.clone()));
                }
            }
            progress.waiting = assigned.nobody;
            match in_flight.next().await {
                Some(Ok(answers)) => {
                    for NodeResponse { partial, report, held } in answers {
                        done.partials.push(partial);
                        done.calls.push(report);
                        done.held.join(held);
                    }
                }
                Some(Err(refused)) => self.refused(refused, &mut progress)?,
                None => {
                    match progress.next_round(&map, self.config.retry_for, job.deadline, Instant::now()) {
                        Some(wait) => _ = self.cluster.newer_than(map.version, wait).await,
                        None => break,
                    }
                }
            }
        }
        self.ask_survivors(job, &encoded, &mut progress, &mut done).await?;
        done.missing.extend(missing(progress)?);
        self.tell_missing(&done.missing);
        Ok(done)
    }

    /// Counts the shards that an answer lacks, and says now and then which.
    fn tell_missing(&self, missing: &[MissingShard]) {
        let (absent, behind) = (MissingShard::numbers(missing), MissingShard::behind(missing));
        self.metrics.missing_shards.inc_by(absent.len() as u64);
        self.metrics.behind_shards.inc_by(behind.len() as u64);
        if !missing.is_empty()
            && let Some(others) = self.told_missing.should_log()
        {
            let (absent, behind) = (shard_numbers(&absent), shard_numbers(&behind));
            tracing::warn!(
                absent,
                behind,
                others,
                "answers lack shards that have no live replica or are damaged, or the newest writes of some"
            );
        }
    }

    /// The shards to ask, once the cluster has any.
    async fn shards(&self, job: &Job) -> Result<Vec<ShardId>, Error> {
        let mut map = self.cluster.map();
        if map.shards.is_empty()
            && let Ok(newer) = self.cluster.newer_than(map.version, self.config.retry_for).await
        {
            map = newer;
        }
        if let Some(backup) = &map.restore.backup {
            return Err(Error::Unavailable(format!("the cluster is being restored from backup {backup}")));
        }
        if map.shards.is_empty() {
            let text = "the cluster has no shards yet: it was not initialized, or metadata cannot be reached";
            return Err(Error::Unavailable(text.to_owned()));
        }
        Ok(shards_of(job, &map))
    }

    fn refused(&self, refused: call::NodeFailure, progress: &mut Progress) -> Result<(), Error> {
        if refused.is_own {
            return Err(refused.error.into());
        }
        if refused.error.kind == WireKind::NotServing {
            progress.held_back.extend(refused.shards.iter().map(|shard| (*shard, refused.node)));
        }
        let elsewhere = match refused.error.kind {
            WireKind::StaleEpoch | WireKind::NotServing => {
                progress.alone |= refused.shards.len() > 1 && !progress.tried.is_empty();
                true
            }
            // One of them is damaged: which one shows when each is asked for alone.
            WireKind::Corrupt if refused.shards.len() > 1 => {
                progress.alone = true;
                progress.waiting.extend(refused.shards);
                return Ok(());
            }
            WireKind::Corrupt => {
                tracing::warn!(node = refused.node.0, error = %refused.error, "a data node met damage");
                progress.damaged.extend(&refused.shards);
                true
            }
            // NotFound: the node has left the map since.
            WireKind::Unavailable | WireKind::NotFound | WireKind::Overloaded => true,
            // A machine may be broken; a bug would be everywhere.
            WireKind::Internal => {
                !refused.shards.iter().any(|shard| progress.tried.iter().any(|(s, _)| s == shard))
            }
            // The node's deadline is the query's own.
            WireKind::Timeout => return Err(timed_out()),
            _ => false,
        };
        if !elsewhere {
            return Err(refused.error.into());
        }
        self.metrics.retries.inc();
        tracing::debug!(node = refused.node.0, error = %refused.error, "a data node refused a fragment");
        progress.retry(refused.node, refused.shards, refused.error);
        Ok(())
    }
}

/// The shards that a job is for, of a map that has any.
fn shards_of(job: &Job, map: &ShardMap) -> Vec<ShardId> {
    match &job.shards {
        Shards::All => map.shards.iter().map(|config| config.shard).collect(),
        Shards::EveryNth(n) => map.shards.iter().step_by(n.get()).map(|config| config.shard).collect(),
        Shards::OfTrace(id) => vec![trace_shard(&job.tenant, id, map.shards.len() as u32)],
        Shards::OfTarget(Target { job: name, instance }) => {
            vec![target_shard(&job.tenant, name, instance, map.shards.len() as u32)]
        }
    }
}

/// One request per node, or one per shard.
fn batches(shards: Vec<(ShardId, Epoch)>, alone: bool) -> Vec<Vec<(ShardId, Epoch)>> {
    if alone { shards.into_iter().map(|shard| vec![shard]).collect() } else { vec![shards] }
}

/// The shards that nobody answered for; a node that is alive and fails is an error rather than a missing shard.
fn missing(progress: Progress) -> Result<Vec<MissingShard>, Error> {
    match progress.last_error {
        _ if progress.waiting.is_empty() => Ok(vec![]),
        Some(error) if matches!(error.kind, WireKind::Overloaded | WireKind::Internal) => Err(error.into()),
        _ => Ok(MissingShard::of(progress.waiting, &progress.damaged)),
    }
}
