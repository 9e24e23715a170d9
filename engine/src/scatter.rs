//! Runs a fragment on one in-sync replica per shard and collects the partials. Handles replica selection,
//! retries, hedging and deadlines. Dropping the future cancels the calls in flight.

mod assign;
mod call;
mod cold_gaps;
mod hedge;
mod local;
mod missing;
mod missing_members;
mod retry;
mod stale_reads;

use std::collections::HashSet;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tricord_fragment::{Fragment, FragmentStats, Partial};
use tricord_metadata_client::ClusterHandle;
use tricord_model::{Epoch, NodeId, ShardId, Tenant, TraceId};
use tricord_routing::{ShardMap, target_shard, trace_shard};
use tricord_runtime::{LogLimiter, MemoryBudget};
use tricord_wire::ErrorKind as WireKind;

use crate::cluster_name::ClusterName;
use crate::error::{Error, timed_out};
use crate::metrics::EngineMetrics;
use crate::plan::target::ScrapeTarget;
use crate::resources::QueryResources;
use call::NodeResponse;
use retry::RetryState;

pub use assign::ReplicaSelection;
pub(crate) use missing::format_shards;
pub use missing::{MissingReason, MissingShard, describe_missing, format_shard_ranges};
pub use missing_members::MemberGap;

/// The shards on which a fragment runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardSelection {
    /// All shards.
    All,
    /// Every n-th shard, starting with the first. Spans are sharded by trace ID, so this is a uniform sample
    /// of traces.
    EveryNth(NonZeroUsize),
    /// The shard that stores the tenant's spans of a trace.
    Trace(TraceId),
    /// The shard that stores the tenant's series of a scrape target.
    Target(ScrapeTarget),
}

/// A fragment to run.
#[derive(Clone, Debug)]
pub struct ScatterJob {
    /// The tenant whose data is read.
    pub tenant: Tenant,
    /// The shards to read.
    pub shards: ShardSelection,
    /// The fragment that the data nodes execute.
    pub fragment: Fragment,
    /// How replicas are selected.
    pub replica_selection: ReplicaSelection,
    /// The deadline of the query.
    pub deadline: Instant,
    /// Whether to wait for a shard without a live replica before reporting it as missing.
    pub awaits_missing_shards: bool,
}

/// The cost of one call to a data node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CallReport {
    /// The federation member that has the node, or `None` for the local cluster.
    #[serde(skip)]
    pub cluster: Option<ClusterName>,
    /// The node.
    pub node: NodeId,
    /// The shards that the response covers.
    pub shards: Vec<ShardId>,
    /// The number of shards in the node's cluster. Only a remote member sets it.
    #[serde(default)]
    pub cluster_shards: usize,
    /// The statistics that the node reported.
    pub stats: FragmentStats,
    /// Time from request to last byte, in microseconds.
    pub latency_micros: u64,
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
    /// The cost of each successful call. For Tricord clusters, the order is that of the partials.
    pub calls: Vec<CallReport>,
    /// The memory reservation of the partials.
    pub(crate) resources: QueryResources,
}

impl ScatterResult {
    fn extend(&mut self, responses: impl IntoIterator<Item = NodeResponse>) {
        for NodeResponse { partial, report, resources } in responses {
            self.partials.push(partial);
            self.calls.push(report);
            self.resources.join(resources);
        }
    }
}

impl ScatterResult {
    /// Adds the result for another tenant or federation member.
    pub(crate) fn add(&mut self, other: Self) {
        self.partials.extend(other.partials);
        self.calls.extend(other.calls);
        self.resources.join(other.resources);
        self.missing.extend(other.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }
}

/// Concurrency limit and timeouts of [`ScatterExecutor`].
#[derive(Clone, Debug)]
pub struct ScatterConfig {
    /// Maximum number of requests to data nodes in flight, over all queries.
    pub max_in_flight: usize,
    /// How long to retry replicas before a shard counts as missing.
    pub retry_timeout: Duration,
    /// Maximum delay before a call is also sent to another replica. The delay is shorter if the recent p95
    /// latency is lower. `None` disables hedging.
    pub hedge_after: Option<Duration>,
    /// Whether successive queries prefer different replicas of a shard.
    pub rotates_replicas: bool,
    /// The zone whose replicas are preferred, or empty for no preference.
    pub zone: String,
}

impl Default for ScatterConfig {
    fn default() -> Self {
        Self {
            max_in_flight: 256,
            retry_timeout: Duration::from_secs(2),
            hedge_after: Some(Duration::from_secs(2)),
            rotates_replicas: true,
            zone: String::new(),
        }
    }
}

/// Minimum interval between warnings about partial results.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Sends fragments to data nodes.
pub struct ScatterExecutor {
    cluster: ClusterHandle,
    local: OnceLock<local::LocalDataNode>,
    permits: Arc<Semaphore>,
    config: ScatterConfig,
    metrics: EngineMetrics,
    /// The memory budget for partials.
    memory: MemoryBudget,
    rotation: AtomicU64,
    hedge_budget: hedge::HedgeBudget,
    latencies: hedge::LatencyTracker,
    missing_log_limiter: LogLimiter,
}

impl ScatterExecutor {
    /// Creates an executor for the data nodes of `cluster`.
    #[must_use]
    pub fn new(
        cluster: ClusterHandle,
        config: ScatterConfig,
        metrics: EngineMetrics,
        memory: MemoryBudget,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(config.max_in_flight));
        Self {
            cluster,
            local: OnceLock::new(),
            permits,
            config,
            metrics,
            memory,
            rotation: AtomicU64::new(0),
            hedge_budget: hedge::HedgeBudget::default(),
            latencies: hedge::LatencyTracker::default(),
            missing_log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Returns the cluster client.
    #[must_use]
    pub fn cluster(&self) -> &ClusterHandle {
        &self.cluster
    }

    /// Runs a fragment and collects its partials.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the cluster has no shards yet, [`Error::Timeout`] at the deadline, and any
    /// data node error that a retry on another replica would not fix. A shard without a live replica is not
    /// an error; it is listed in [`ScatterResult::missing`].
    #[tricord_runtime::boxed_future]
    pub async fn run(&self, job: &ScatterJob) -> Result<ScatterResult, Error> {
        if let Some(result) = self.try_run_inline(job) {
            return Ok(result);
        }

        let run = self.memory.query().run(self.run_with_retries(job));
        let remaining = job.deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(remaining, run).await {
            Ok(result) => result?,
            Err(_) => Err(timed_out()),
        }
    }

    async fn run_with_retries(&self, job: &ScatterJob) -> Result<ScatterResult, Error> {
        let waiting = self.resolve_shards(job).await?;
        let rotation = match self.config.rotates_replicas {
            // If a probe advanced the rotation, queries would skip every second replica.
            true if job.fragment.is_change_probe() => self.rotation.load(Ordering::Relaxed),
            true => self.rotation.fetch_add(1, Ordering::Relaxed),
            false => waiting.first().map_or(0, |shard| shard.0.into()),
        };
        let encoded: bytes::Bytes = job.fragment.encode()?.into();

        let mut state = RetryState::new(waiting, Instant::now());
        let mut result = ScatterResult::default();
        let mut in_flight = FuturesUnordered::new();
        let mut round_version = None;
        loop {
            let map = self.cluster.map();
            // A shard map that arrives during a round also ends the wait after that round.
            let version = *round_version.get_or_insert(map.version);
            let waiting = state.take_waiting(&map);
            let assigned = self.assign_replicas(job, &map, &waiting, &state.tried, rotation);

            for (node, shards) in assigned.by_node {
                for shards in split_into_requests(shards, state.isolate_shards) {
                    in_flight.push(self.call_with_hedging(job, map.clone(), node, shards, encoded.clone()));
                }
            }
            state.waiting = assigned.unassigned;

            match in_flight.next().await {
                Some(Ok(responses)) => result.extend(responses),
                Some(Err(failure)) => self.handle_failure(failure, &mut state)?,
                None => {
                    let timeout =
                        if job.awaits_missing_shards { self.config.retry_timeout } else { Duration::ZERO };
                    let Some(wait) = state.next_round(&map, timeout, job.deadline, Instant::now()) else {
                        break;
                    };
                    // The replicas of a new shard map may reject the first attempt, but are ready soon after it.
                    if self.cluster.wait_for_newer_map(version, wait).await.is_ok() {
                        state.backoff.reset();
                    }
                    round_version = None;
                }
            }
        }

        self.fill_cold_gaps(job, &encoded, &state, &mut result).await;
        self.run_stale_reads(job, &encoded, &mut state, &mut result).await?;
        result.missing.extend(collect_missing(state)?);
        result.missing.extend(MissingShard::from_cold_gaps(&result.calls));
        if !job.fragment.is_change_probe() {
            self.report_missing(&result.missing);
        }
        Ok(result)
    }

    fn assign_replicas(
        &self,
        job: &ScatterJob,
        map: &ShardMap,
        shards: &[ShardId],
        tried: &HashSet<(ShardId, NodeId)>,
        rotation: u64,
    ) -> assign::ReplicaAssignment {
        let is_local = |node| self.cluster.is_local(node);
        let suspects = self.cluster.suspect_nodes();
        let preferences =
            assign::NodePreferences { is_local: &is_local, zone: &self.config.zone, suspects: &suspects };
        assign::assign_replicas(map, shards, tried, preferences, job.replica_selection, rotation)
    }

    /// Counts missing and possibly stale shards, and logs a rate-limited warning.
    fn report_missing(&self, missing: &[MissingShard]) {
        let unavailable = MissingShard::unavailable_ids(missing);
        let stale = MissingShard::stale_ids(missing);
        self.metrics.missing_shards.inc_by(unavailable.len() as u64);
        self.metrics.stale_shards.inc_by(stale.len() as u64);
        if !missing.is_empty()
            && let Some(suppressed) = self.missing_log_limiter.should_log()
        {
            let unavailable = format_shards(&unavailable);
            let stale = format_shards(&stale);
            tracing::warn!(
                unavailable,
                stale,
                suppressed,
                "shards are unavailable, corrupt, possibly stale or lack cold data"
            );
        }
    }

    /// Returns the shards of `job`. If the shard map is empty, waits up to `retry_timeout` for a newer map.
    async fn resolve_shards(&self, job: &ScatterJob) -> Result<Vec<ShardId>, Error> {
        let mut map = self.cluster.map();
        if map.shards.is_empty()
            && let Ok(newer) = self.cluster.wait_for_newer_map(map.version, self.config.retry_timeout).await
        {
            map = newer;
        }
        map.check_not_deleted(&job.tenant).map_err(Error::TenantDeleted)?;
        if let Some(backup) = &map.restore.backup {
            return Err(Error::Unavailable(format!("the cluster is being restored from backup {backup}")));
        }
        if map.shards.is_empty() {
            let message = "the cluster has no shards yet: it is not initialized, or the metadata service is \
                 unreachable";
            return Err(Error::Unavailable(message.to_owned()));
        }
        Ok(select_shards(job, &map))
    }

    /// Schedules a retry for the shards of a failed call, or returns the error if a retry cannot help.
    fn handle_failure(&self, failure: call::NodeFailure, state: &mut RetryState) -> Result<(), Error> {
        if failure.is_out_of_memory {
            return Err(failure.error.into());
        }
        if failure.error.kind == WireKind::NotServing {
            state.not_serving.extend(failure.shards.iter().map(|shard| (*shard, failure.node)));
        }

        let should_retry = match failure.error.kind {
            WireKind::StaleEpoch | WireKind::NotServing => {
                state.isolate_shards |= failure.shards.len() > 1 && !state.tried.is_empty();
                true
            }
            // One of the shards is corrupt. Request each separately to identify it.
            WireKind::Corrupt if failure.shards.len() > 1 => {
                state.isolate_shards = true;
                state.waiting.extend(failure.shards);
                return Ok(());
            }
            WireKind::Corrupt => {
                tracing::warn!(node = failure.node.0, error = %failure.error, "data node reported corrupt data");
                state.corrupt.extend(&failure.shards);
                true
            }
            // `NotFound` means that the node has since been removed from the shard map.
            WireKind::Unavailable | WireKind::NotFound | WireKind::Overloaded => true,
            // Retry once, because the node may be faulty. A bug would fail on every replica.
            WireKind::Internal => {
                !failure.shards.iter().any(|shard| state.tried.iter().any(|(s, _)| s == shard))
            }
            // The node uses the query's deadline, so the query has timed out.
            WireKind::Timeout => return Err(timed_out()),
            _ => false,
        };
        if !should_retry {
            return Err(failure.error.into());
        }

        self.metrics.retries.inc();
        tracing::debug!(node = failure.node.0, error = %failure.error, "fragment failed on a data node; retrying");
        state.retry(failure.node, failure.shards, failure.error);
        Ok(())
    }
}

/// Returns the shards of `job`. `map` must have at least one shard.
fn select_shards(job: &ScatterJob, map: &ShardMap) -> Vec<ShardId> {
    match &job.shards {
        ShardSelection::All => map.shards.iter().map(|config| config.shard).collect(),
        ShardSelection::EveryNth(n) => {
            map.shards.iter().step_by(n.get()).map(|config| config.shard).collect()
        }
        ShardSelection::Trace(id) => vec![trace_shard(&job.tenant, id, map.shards.len() as u32)],
        ShardSelection::Target(ScrapeTarget { job: name, instance }) => {
            vec![target_shard(&job.tenant, name, instance, map.shards.len() as u32)]
        }
    }
}

/// Groups a node's shards into one request, or into one request per shard if `isolate_shards` is set.
fn split_into_requests(shards: Vec<(ShardId, Epoch)>, isolate_shards: bool) -> Vec<Vec<(ShardId, Epoch)>> {
    if isolate_shards { shards.into_iter().map(|shard| vec![shard]).collect() } else { vec![shards] }
}

/// Returns the shards without a response. If the last error came from a live node that was overloaded or
/// failed internally, returns that error instead.
fn collect_missing(state: RetryState) -> Result<Vec<MissingShard>, Error> {
    match state.last_error {
        _ if state.waiting.is_empty() => Ok(vec![]),
        Some(error) if matches!(error.kind, WireKind::Overloaded | WireKind::Internal) => Err(error.into()),
        _ => Ok(MissingShard::from_shards(state.waiting, &state.corrupt)),
    }
}
