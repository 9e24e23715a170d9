//! Executes one fragment over many shards, in batches that several threads can process.
//!
//! Batches are merged as the proxy merges partials from several nodes, so the result does not depend on how
//! shards are assigned to batches. Small batches also bound memory: the data of a batch is freed after its
//! partial is merged.

mod batch_size;
mod clock;
mod merge;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{ShardId, TagMapping, Tenant, allocation};
use tricord_runtime::{MemoryBudget, fair_scheduler};
use tricord_storage::{ColdReads, Store, StoreReader};
use tricord_wire::Error;

use super::dispatch::PreparedBody;
use super::limit::{self, LimitCutoff};
use super::log::{PreparedLines, PreparedSeries};
use super::metric::{FragmentBudget, PreparedFragment};
use super::profile::{self, ProfileBudget};
use super::{dispatch, trace};
use batch_size::{TARGET_BATCH_COUNT, WorkerProgress};
use clock::ThreadClock;
use merge::PartialMerger;

/// Estimated memory that a worker needs for each line of a log query's limit, including parsed labels.
const WORKER_BYTES_PER_LINE: u64 = 2 << 10;
/// The I/O workers of a log query should together need at most the query budget divided by this value.
const IO_WORKER_MEMORY_DIVISOR: u64 = 8;
/// The series partitions of a PromQL aggregation together need at most the query budget divided by this value.
const PARTITION_MEMORY_DIVISOR: u64 = 4;
/// Maximum size of a series partition, which keeps it far below the default of `max_samples`.
const MAX_PARTITION_BYTES: u64 = 64 << 20;

/// The kind of additional workers that a task needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WorkerKind {
    /// The task is CPU-bound and has too much work for one thread.
    Compute,
    /// The task mostly waits for the disk, which could serve more reads concurrently.
    Io,
}

/// The reason why a worker leaves a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WorkerOutcome {
    /// No unclaimed batch remains.
    Done,
    /// The worker yields. The remaining batches should be queued after other work.
    Yielded,
}

/// The shards that a worker has claimed.
struct ShardBatch<'a> {
    shards: &'a [ShardId],
    /// The index of the pass. Only a trace search visits the shards more than once.
    pass: usize,
    /// The number of unclaimed shards in this pass.
    remaining: usize,
}

/// The execution state of one fragment, shared by its workers.
pub struct FragmentTask {
    store: Arc<Store>,
    tenant: Tenant,
    fragment: Fragment,
    prepared: PreparedBody,
    tags: Option<Arc<TagMapping>>,
    downsampling: Option<Arc<Vec<DownsamplingCutoff>>>,
    shards: Vec<ShardId>,
    /// The default number of shards per batch.
    batch_size: usize,
    /// The number of claimed shards, summed over all passes.
    next_shard: AtomicUsize,
    budget: FragmentBudget,
    /// The size of the PromQL values that all workers hold, in bytes.
    value_bytes: AtomicUsize,
    max_io_worker_bytes: u64,
    cutoff: LimitCutoff,
    cancelled: Arc<AtomicBool>,
    /// `None` for an inline run, which reads no files.
    cold_reads: Option<Arc<ColdReads>>,
    merged: Mutex<Option<PartialMerger>>,
    /// The total duration of all batches, or `None` after a batch has read files.
    compute_time: Mutex<Option<Duration>>,
}

impl FragmentTask {
    /// Creates a task over some shards of a tenant.
    ///
    /// # Errors
    /// `Invalid` if the fragment's expression cannot be parsed.
    pub fn new(
        store: Arc<Store>,
        tenant: Tenant,
        shards: Vec<ShardId>,
        fragment: Fragment,
        memory: &MemoryBudget,
        cancelled: Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        let (fragment, tags) = fragment.split_tags();
        let (fragment, downsampling) =
            fragment.split_downsampling().map_err(|error| super::invalid(error.to_string()))?;

        let prepared = match &fragment.body {
            FragmentBody::Promql(promql) => {
                let partition_bytes = max_partition_bytes(memory, shards.len());
                let prepared = PreparedFragment::new(
                    promql,
                    tags.clone(),
                    fragment.limits,
                    partition_bytes,
                    &cancelled,
                )?;
                PreparedBody::Promql(Box::new(prepared))
            }
            FragmentBody::LogLines(query) => {
                PreparedBody::LogLines(Box::new(PreparedLines::new(&fragment, query)?))
            }
            FragmentBody::LogSeries(query) => {
                PreparedBody::LogSeries(Box::new(PreparedSeries::new(&fragment, query)?))
            }
            #[cfg(feature = "sql")]
            FragmentBody::Sql(sql) => {
                let prepared =
                    super::sql::PreparedSql::new(sql, shards.len(), fragment.limits, memory, &cancelled);
                PreparedBody::Sql(Box::new(prepared))
            }
            FragmentBody::Profiles(_) => {
                PreparedBody::Profiles(ProfileBudget::new(fragment.limits, memory, &cancelled))
            }
            FragmentBody::TraceSearch(_) | FragmentBody::Traceql(_) => {
                PreparedBody::TraceSearch(Box::new(trace::prepare_search(&fragment, &cancelled)?))
            }
            FragmentBody::TraceqlSeries(query) => {
                let window_ms = store.window_ms();
                PreparedBody::TraceMetric(Box::new(trace::MetricQuery::new(
                    query,
                    window_ms,
                    fragment.limits,
                )?))
            }
            FragmentBody::OperationStats(query) => {
                PreparedBody::OperationStats(Box::new(trace::OperationScan::new(query, fragment.limits)))
            }
            _ => PreparedBody::None,
        };

        let batch_size = batch_size::default_size(&fragment.body, shards.len());

        let budget = FragmentBudget::new(fragment.limits);
        let next_shard = AtomicUsize::new(0);
        let merged = Mutex::new(None);
        let cutoff = LimitCutoff::default();
        let compute_time = Mutex::new(Some(Duration::ZERO));
        Ok(Self {
            store,
            tenant,
            fragment,
            prepared,
            tags,
            downsampling,
            shards,
            batch_size,
            next_shard,
            budget,
            value_bytes: AtomicUsize::new(0),
            max_io_worker_bytes: memory.limit() / IO_WORKER_MEMORY_DIVISOR,
            cutoff,
            cancelled,
            cold_reads: None,
            merged,
            compute_time,
        })
    }

    /// Makes the task one attempt of its query.
    pub fn with_cold_reads(self, attempt: Arc<ColdReads>) -> Self {
        Self { cold_reads: Some(attempt), ..self }
    }

    /// Evaluates all shards as one batch on this thread. Returns `None` if that needs files, runs past
    /// `deadline`, or fails.
    pub fn try_run_inline(self, deadline: Instant) -> Option<Partial> {
        self.store.is_replayed().then_some(())?;
        let reader = self.reader(&self.shards).ok()?.with_cache_only(deadline);
        let partial = self.evaluate(&reader).ok()?;
        self.finalize(PartialMerger::new(&self.fragment, partial)).ok()
    }

    /// Returns the total duration of all batches, or `None` if any batch read files.
    pub fn compute_time(&self) -> Option<Duration> {
        *self.compute_time.lock()
    }

    /// Returns the maximum number of threads that the task can use.
    pub(crate) fn max_parallelism(&self) -> usize {
        self.shards.len().div_ceil(self.batch_size)
    }

    /// Returns the value of `next_shard` after the last batch was claimed.
    fn total_shard_visits(&self) -> usize {
        match &self.prepared {
            PreparedBody::TraceSearch(search) => self.shards.len() * search.pass_count(),
            _ => self.shards.len(),
        }
    }

    /// Claims the next batch.
    fn next_batch(&self, progress: Option<WorkerProgress>) -> Option<ShardBatch<'_>> {
        let batch_size = match progress {
            Some(progress) => progress.next_batch_size(&self.fragment, self.batch_size),
            // The first batch is small and serves to estimate the cost of the rest.
            None if self.batch_size < self.shards.len() => self.batch_size.div_ceil(4),
            None => self.batch_size,
        };

        let shard_count = self.shards.len();
        let batch_len = |start: usize| batch_size.min(shard_count - start % shard_count);
        let advance = |start: usize| (start < self.total_shard_visits()).then(|| start + batch_len(start));
        let start = self.next_shard.fetch_update(Ordering::Relaxed, Ordering::Relaxed, advance).ok()?;

        let (shards, unclaimed) = self.shards[start % shard_count..].split_at(batch_len(start));
        Some(ShardBatch { shards, pass: start / shard_count, remaining: unclaimed.len() })
    }

    /// Runs batches until none remain or the worker yields. Any number of threads can call this concurrently.
    /// Calls `request_workers`, possibly more than once, if more workers would help.
    ///
    /// # Errors
    /// Same as [`dispatch::evaluate`]. After an error, other workers claim no more batches.
    pub(crate) fn work(&self, request_workers: &dyn Fn(WorkerKind)) -> Result<WorkerOutcome, Error> {
        let result = self.run_batches(request_workers);
        if result.is_err() {
            self.next_shard.store(self.total_shard_visits(), Ordering::Relaxed);
        }
        result
    }

    fn run_batches(&self, request_workers: &dyn Fn(WorkerKind)) -> Result<WorkerOutcome, Error> {
        let mut merger: Option<PartialMerger> = None;
        let mut outcome = WorkerOutcome::Done;
        let mut progress: Option<WorkerProgress> = None;
        let clock = ThreadClock::start();
        let threshold = batch_size::parallelism_threshold(&self.fragment);

        loop {
            if progress.is_some()
                && self.next_shard.load(Ordering::Relaxed) < self.total_shard_visits()
                && fair_scheduler::should_deprioritize()
            {
                outcome = WorkerOutcome::Yielded;
                break;
            }
            fair_scheduler::yield_if_throttled();

            let Some(ShardBatch { shards, pass, remaining }) = self.next_batch(progress) else { break };
            let batch_start = Instant::now();
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(Error::new(tricord_wire::ErrorKind::Cancelled, "the query was cancelled"));
            }

            let reader = self.reader(shards)?;
            let partial = match &self.prepared {
                PreparedBody::TraceSearch(search) => self.search(search, &reader, shards, pass)?,
                _ => self.evaluate(&reader)?,
            };
            // `bytes_read` omits some scans, but includes every sample block.
            let has_read_blocks =
                !matches!(self.prepared, PreparedBody::Promql(_)) || reader.bytes_read() > 0;
            let used_files = reader.has_attempted_file_read();
            let has_large_result = batch_size::is_large_result(&partial.body);
            drop(reader);
            allocation::checkpoint();

            merger = Some(match merger {
                Some(merger) => merger.merge_partial(partial)?,
                None => PartialMerger::new(&self.fragment, partial),
            });
            if let Some(body) = merger.as_mut().and_then(PartialMerger::list_body_mut) {
                self.cutoff.trim_list(&self.fragment, body)?;
                self.apply_result_limit(body);
            }
            if let Some(merger) = &mut merger {
                self.stop_if_too_large(merger);
            }

            let elapsed = batch_start.elapsed();
            progress.get_or_insert_default().add(shards.len(), elapsed, has_large_result);
            self.record_batch(elapsed, used_files);
            if elapsed * remaining as u32 > threshold * shards.len().max(1) as u32 {
                let (wall_time, cpu_time) = clock.elapsed();
                // Low CPU time indicates disk waits only if the batch read stored blocks. Otherwise the
                // worker was waiting for a CPU, and I/O threads would only add contention.
                let is_io_bound = has_read_blocks && cpu_time < wall_time / 2;
                let uses_io_workers = is_io_bound && self.has_memory_for_io_workers();
                request_workers(if uses_io_workers { WorkerKind::Io } else { WorkerKind::Compute });
            }
        }

        let Some(mut combined) = merger else { return Ok(outcome) };
        loop {
            let stored = self.merged.lock().take();
            match stored {
                Some(stored) => combined = stored.merge(combined)?,
                None => {
                    let mut merged = self.merged.lock();
                    if merged.is_none() {
                        *merged = Some(combined);
                        return Ok(outcome);
                    }
                }
            }
        }
    }

    /// Ends a PromQL fragment if a batch has stopped, or if the values of all workers exceed the limit of its time slice.
    fn stop_if_too_large(&self, merger: &mut PartialMerger) {
        let PreparedBody::Promql(prepared) = &self.prepared else { return };

        if prepared.max_slice_bytes > 0 {
            let added = merger.take_added_value_bytes();
            merger.truncated |=
                prepared.exceeds_slice(self.value_bytes.fetch_add(added, Ordering::Relaxed) + added);
        }
        if merger.truncated {
            self.next_shard.store(self.total_shard_visits(), Ordering::Relaxed);
        }
    }

    /// Returns whether all batches may run concurrently. If a log query matches many lines, each worker collects its
    /// entire limit.
    fn has_memory_for_io_workers(&self) -> bool {
        let FragmentBody::LogLines(query) = &self.fragment.body else { return true };

        let has_filled_limit = self.cutoff.time_ns(query.forward).is_some();
        let bytes = u64::from(query.limit) * WORKER_BYTES_PER_LINE * self.max_parallelism() as u64;
        !has_filled_limit || bytes <= self.max_io_worker_bytes
    }

    /// Applies the fragment's limit to result series or log lines.
    fn apply_result_limit(&self, body: &mut PartialBody) {
        match (&self.fragment.body, body) {
            (FragmentBody::Promql(promql), PartialBody::Columns(columns)) => {
                self.cutoff.trim_columns(promql.series_limit, columns);
            }
            (FragmentBody::Raw(query), PartialBody::Raw(series)) => {
                self.cutoff.trim_raw_series(query.limit, series)
            }
            (FragmentBody::LogLines(query), PartialBody::LogLines(lines)) => {
                self.cutoff.trim_lines(query, lines);
            }
            _ => {}
        }
    }

    fn record_batch(&self, elapsed: Duration, used_files: bool) {
        let mut compute_time = self.compute_time.lock();
        *compute_time = compute_time.filter(|_| !used_files).map(|total| total + elapsed);
    }

    fn reader(&self, shards: &[ShardId]) -> Result<StoreReader, Error> {
        let reader = self.store.reader(shards, &self.tenant, self.fragment.horizon_ms);
        let reader = reader
            .with_pause_hook(fair_scheduler::yield_if_throttled)
            .with_background(self.fragment.limits.is_background)
            .with_downsampling(self.downsampling.clone())
            .with_cancel(Arc::clone(&self.cancelled))
            .with_cold_reads(self.cold_reads.clone());
        Ok(reader.with_log_retention(&self.fragment.expired_logs)?)
    }

    /// Runs one batch of a trace search. If no batch of its pass remains unclaimed afterward, also evaluates the
    /// deferred traces. The batch that finishes last always does, so no trace is left over.
    fn search(
        &self,
        search: &trace::TraceSearch,
        reader: &StoreReader,
        shards: &[ShardId],
        pass: usize,
    ) -> Result<Partial, Error> {
        let mut partial = trace::search(reader, search, shards, pass)?;
        if self.next_shard.load(Ordering::Relaxed) >= (pass + 1) * self.shards.len() {
            partial.stats.bytes += trace::assemble_deferred(search, |shards| self.reader(shards))?;
        }
        Ok(partial)
    }

    /// Evaluates one batch and charges its partial to the budget.
    fn evaluate(&self, reader: &StoreReader) -> Result<Partial, Error> {
        let prepared = &self.prepared;
        let tags = self.tags.as_ref();
        let cutoff = &self.cutoff;
        let partial = dispatch::evaluate(
            reader,
            &self.fragment,
            prepared,
            tags,
            &self.budget,
            cutoff,
            &self.cancelled,
        )?;
        self.budget.charge_result(&partial)?;
        Ok(partial)
    }

    /// Returns the merged partial. Call this after all workers have finished without an error.
    ///
    /// # Errors
    /// `Limit` if the merged result exceeds a limit.
    pub fn finish(&self) -> Result<Partial, Error> {
        let merger = self.merged.lock().take();
        let missing_result =
            || Error::new(tricord_wire::ErrorKind::Internal, "query fragment finished without a result");
        self.finalize(merger.ok_or_else(missing_result)?)
    }

    fn finalize(&self, merger: PartialMerger) -> Result<Partial, Error> {
        let mut partial = merger.finish()?;
        match &self.prepared {
            PreparedBody::Promql(prepared) if partial.truncated => {
                partial = prepared.stopped_partial(partial.stats)
            }
            PreparedBody::TraceSearch(search) => trace::finish_search(search, &mut partial)?,
            PreparedBody::TraceMetric(query) => partial.body = PartialBody::SpanSeries(query.finish()?),
            PreparedBody::OperationStats(scan) => partial.body = PartialBody::OperationStats(scan.finish()),
            _ => {}
        }

        limit::apply_limit(&self.fragment, &mut partial)?;
        trace::apply_list_limit(&self.fragment, &mut partial);
        profile::enforce_limits(self.fragment.limits, &partial)?;
        self.apply_result_limit(&mut partial.body);
        if let Some(attempt) = &self.cold_reads {
            partial.stats.cold = self.store.cold_read_stats(attempt, &self.tenant);
        }
        Ok(partial)
    }
}

/// Returns the memory for one worker's series partition, assuming that all batches run concurrently.
fn max_partition_bytes(memory: &MemoryBudget, shard_count: usize) -> u64 {
    let workers = shard_count.clamp(1, TARGET_BATCH_COUNT) as u64;
    (memory.limit() / PARTITION_MEMORY_DIVISOR / workers).min(MAX_PARTITION_BYTES)
}
