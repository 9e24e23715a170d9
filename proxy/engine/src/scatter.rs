//! Runs a fragment on one in-sync replica per shard and collects the partials. Handles replica selection,
//! retries, hedging and deadlines. Dropping the future cancels the calls in flight.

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

/// The shards on which a fragment runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shards {
    /// All shards.
    All,
    /// Every n-th shard, starting with the first. Spans are sharded by trace id, so this is a uniform sample
    /// of traces.
    EveryNth(NonZeroUsize),
    /// The shard that stores the tenant's spans of a trace.
    OfTrace(TraceId),
    /// The shard that stores the tenant's series of a scrape target.
    OfTarget(Target),
}

/// A fragment to run.
#[derive(Clone, Debug)]
pub struct Job {
    /// The tenant whose data is read.
    pub tenant: Tenant,
    /// The shards to read.
    pub shards: Shards,
    /// The fragment that the data nodes execute.
    pub fragment: Fragment,
    /// How replicas are selected.
    pub spread: ReplicaSelection,
    /// The deadline of the query.
    pub deadline: Instant,
}

/// The cost of one call to a data node.
#[derive(Clone, Debug)]
pub struct CallReport {
    /// The node.
    pub node: NodeId,
    /// The shards that the response covers.
    pub shards: Vec<ShardId>,
    /// The statistics that the node reported.
    pub stats: FragmentStats,
    /// Time from request to last byte, in microseconds.
    pub micros: u64,
    /// Size of the encoded partial, in bytes.
    pub bytes: u64,
}

/// The responses of the data nodes to a fragment.
#[derive(Debug, Default)]
pub struct ScatterResult {
    /// One partial per successful call, in arbitrary order.
    pub partials: Vec<Partial>,
    /// Shards that have no live replica, are corrupt on all live replicas, or are possibly stale.
    pub missing: Vec<MissingShard>,
    /// The cost of each successful call.
    pub calls: Vec<CallReport>,
    /// The memory reservation of the partials.
    pub(crate) held: QueryResources,
}

impl ScatterResult {
    /// Adds the result for another tenant.
    pub(crate) fn add(&mut self, other: Self) {
        self.partials.extend(other.partials);
        self.calls.extend(other.calls);
        self.held.join(other.held);
        self.missing.extend(other.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }
}

/// Concurrency limit and timeouts of [`Scatter`].
#[derive(Clone, Copy, Debug)]
pub struct ScatterConfig {
    /// Maximum number of requests to data nodes in flight, over all queries.
    pub max_in_flight: usize,
    /// How long to retry replicas before a shard counts as missing.
    pub retry_for: Duration,
    /// Maximum delay before a call is also sent to another replica. The delay is shorter if the recent p95
    /// latency is lower. `None` disables hedging.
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

/// Minimum interval between warnings about partial results.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Sends fragments to data nodes.
pub struct Scatter {
    cluster: Cluster,
    local: OnceLock<local::Local>,
    permits: Arc<Semaphore>,
    config: ScatterConfig,
    metrics: Metrics,
    /// The memory budget for partials.
    memory: MemoryBudget,
    turn: AtomicU64,
    hedges: hedge::HedgeBudget,
    recent: hedge::LatencyTracker,
    told_missing: LogLimiter,
}

impl Scatter {
    /// Creates an executor for the data nodes of `cluster`.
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

    /// Returns the cluster client.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Runs a fragment and collects its partials.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the cluster has no shards yet, [`Error::Timeout`] at the deadline, and any
    /// data node error that a retry on another replica would not fix. A shard without a live replica is not
    /// an error; it is listed in [`ScatterResult::missing`].
    pub async fn run(&self, job: &Job) -> Result<ScatterResult, Error> {
        if let Some(done) = self.at_once(job) {
            return Ok(done);
        }
        // The future is large. Unboxed, it would be copied by every async function that awaits this one, for
        // every query.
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

    /// Counts missing and possibly stale shards, and logs a rate-limited warning.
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

    /// Returns the shards of `job`. If the shard map is empty, waits up to `retry_timeout` for a newer map.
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

    /// Schedules a retry for the shards of a failed call, or returns the error if a retry cannot help.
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
            // One of the shards is corrupt. Request each separately to identify it.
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
            // `NotFound` means that the node has since been removed from the shard map.
            WireKind::Unavailable | WireKind::NotFound | WireKind::Overloaded => true,
            // Retry once, because the node may be faulty. A bug would fail on every replica.
            WireKind::Internal => {
                !refused.shards.iter().any(|shard| progress.tried.iter().any(|(s, _)| s == shard))
            }
            // The node uses the query's deadline, so the query has timed out.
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

/// Returns the shards of `job`. `map` must have at least one shard.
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

/// Groups a node's shards into one request, or into one request per shard if `isolate_shards` is set.
fn batches(shards: Vec<(ShardId, Epoch)>, alone: bool) -> Vec<Vec<(ShardId, Epoch)>> {
    if alone { shards.into_iter().map(|shard| vec![shard]).collect() } else { vec![shards] }
}

/// Returns the shards without a response. If the last error came from a live node that was overloaded or
/// failed internally, returns that error instead.
fn missing(progress: Progress) -> Result<Vec<MissingShard>, Error> {
    match progress.last_error {
        _ if progress.waiting.is_empty() => Ok(vec![]),
        Some(error) if matches!(error.kind, WireKind::Overloaded | WireKind::Internal) => Err(error.into()),
        _ => Ok(MissingShard::of(progress.waiting, &progress.damaged)),
    }
}
