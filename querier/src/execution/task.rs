//! Executes one fragment over many shards, in batches that several threads can process.
//!
//! Batches are merged as the proxy merges partials from several nodes, so the result does not depend on how
//! shards are assigned to batches. Small batches also bound memory: the data of a batch is freed after its
//! partial is merged.

mod clock;
mod merge;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::{ShardId, Tenant};
use tricord_runtime::fair_scheduler;
use tricord_storage::{Reader, Store};
use tricord_wire::Error;

use super::limit::{self, LimitCutoff};
use super::metric::{Budget, PreparedFragment};
use super::{dispatch, trace};
use clock::Clock;
use merge::PartialMerger;

/// Target number of batches: enough for the threads to finish together, and few enough to keep merging cheap.
const BATCHES: usize = 16;
/// Remaining work that would take longer than this is shared with other threads. For less work, waking them
/// costs more than it saves.
const PARALLELISM_THRESHOLD: Duration = Duration::from_micros(400);
/// Target maximum duration of a batch, so that its samples are still in the CPU cache when they are used.
const LONG_BATCH: Duration = Duration::from_micros(1_500);
/// Maximum growth factor of the batch size after fast batches. The matching series may be concentrated on a
/// few shards.
const GROWTH: usize = 4;
/// Batches grow only for time ranges up to this length. Over longer ranges, even a few series justify several
/// threads.
const SHORT_MS: i64 = 6 * 3_600_000;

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
pub(crate) enum Progress {
    /// No unclaimed batch remains.
    Done,
    /// The worker yields. The remaining batches should be queued after other work.
    StepsBack,
}

/// The shards that one worker has processed, and the time it took.
#[derive(Clone, Copy, Debug, Default)]
struct WorkerProgress {
    shards: usize,
    took: Duration,
}

impl WorkerProgress {
    fn add(&mut self, shards: usize, took: Duration) {
        *self = Self { shards: self.shards + shards, took: self.took + took };
    }

    /// Estimates how many shards can be processed in `time`.
    fn shards_in(self, time: Duration) -> usize {
        (self.shards as u128 * time.as_nanos() / self.took.as_nanos().max(1)) as usize
    }
}

/// The execution state of one fragment, shared by its workers.
pub(crate) struct Task {
    store: Arc<Store>,
    tenant: Tenant,
    fragment: Fragment,
    prepared: Option<PreparedFragment>,
    shards: Vec<ShardId>,
    /// The default number of shards per batch.
    size: usize,
    /// The index of the first unclaimed shard.
    next: AtomicUsize,
    budget: Budget,
    cutoff: LimitCutoff,
    cancelled: Arc<AtomicBool>,
    done: Mutex<Option<PartialMerger>>,
    /// The total duration of all batches, or `None` after a batch has read files.
    computed: Mutex<Option<Duration>>,
}

impl Task {
    /// Creates a task over some shards of a tenant.
    ///
    /// # Errors
    /// `Invalid` if the fragment's expression cannot be parsed.
    pub(crate) fn new(
        store: Arc<Store>,
        tenant: Tenant,
        shards: Vec<ShardId>,
        fragment: Fragment,
        cancelled: Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        let prepared = match &fragment.body {
            FragmentBody::Promql(promql) => Some(PreparedFragment::new(promql, fragment.limits, &cancelled)?),
            _ => None,
        };
        let size = if can_be_cut(&fragment.body) { shards.len().div_ceil(BATCHES) } else { shards.len() };
        let size = size.max(1);
        let budget = Budget::new(fragment.limits);
        let (next, done) = (AtomicUsize::new(0), Mutex::new(None));
        let cutoff = LimitCutoff::default();
        let computed = Mutex::new(Some(Duration::ZERO));
        Ok(Self {
            store,
            tenant,
            fragment,
            prepared,
            shards,
            size,
            next,
            budget,
            cutoff,
            cancelled,
            done,
            computed,
        })
    }

    /// Evaluates all shards as one batch on this thread. Returns `None` if that needs files, runs past
    /// `deadline`, or fails.
    pub(crate) fn at_once(self, until: Instant) -> Option<Partial> {
        self.store.is_replayed().then_some(())?;
        let reader = self.reader(&self.shards).ok()?.without_waiting(until);
        let partial = self.evaluate(&reader).ok()?;
        self.finished(PartialMerger::new(&self.fragment, partial)).ok()
    }

    /// Returns the total duration of all batches, or `None` if any batch read files.
    pub(crate) fn computed(&self) -> Option<Duration> {
        *self.computed.lock()
    }

    /// Returns the maximum number of threads that the task can use.
    pub(crate) fn width(&self) -> usize {
        self.shards.len().div_ceil(self.size)
    }

    /// Claims the next batch. Returns its shards and the number of shards that remain.
    fn next_batch(&self, before: Option<WorkerProgress>) -> Option<(&[ShardId], usize)> {
        let size = match before {
            // The first batch is small and serves to estimate the cost of the rest.
            None if self.size < self.shards.len() => self.size.div_ceil(4),
            Some(worked) if may_grow(&self.fragment.body) => {
                let least = worked.shards_in(LONG_BATCH).clamp(1, self.size);
                worked.shards_in(PARALLELISM_THRESHOLD).min(worked.shards.saturating_mul(GROWTH)).max(least)
            }
            _ => self.size,
        };
        let at = self.next.fetch_add(size, Ordering::Relaxed);
        let (batch, left) =
            self.shards.get(at..)?.split_at_checked(size).unwrap_or((&self.shards[at..], &[]));
        (!batch.is_empty()).then_some((batch, left.len()))
    }

    /// Runs batches until none remain or the worker yields. Any number of threads can call this concurrently.
    /// Calls `request_workers`, possibly more than once, if more workers would help.
    ///
    /// # Errors
    /// Same as [`dispatch::evaluate`]. After an error, other workers claim no more batches.
    pub(crate) fn work(&self, call_helpers: &dyn Fn(WorkerKind)) -> Result<Progress, Error> {
        let result = self.run_batches(call_helpers);
        if result.is_err() {
            self.next.store(self.shards.len(), Ordering::Relaxed);
        }
        result
    }

    fn run_batches(&self, call_helpers: &dyn Fn(WorkerKind)) -> Result<Progress, Error> {
        let mut merger: Option<PartialMerger> = None;
        let mut progress = Progress::Done;
        let mut worked: Option<WorkerProgress> = None;
        let clock = Clock::start();
        loop {
            if worked.is_some()
                && self.next.load(Ordering::Relaxed) < self.shards.len()
                && fair_scheduler::should_deprioritize()
            {
                progress = Progress::StepsBack;
                break;
            }
            fair_scheduler::yield_if_throttled();
            let Some((shards, left)) = self.next_batch(worked) else { break };
            let began = Instant::now();
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(Error::new(tricord_wire::ErrorKind::Cancelled, "the query was cancelled"));
            }
            let reader = self.reader(shards)?;
            let partial = self.evaluate(&reader)?;
            // `bytes_read` omits some scans, but includes every sample block.
            let has_read = self.prepared.is_none() || reader.bytes_read() > 0;
            let has_needed_files = reader.has_needed_files();
            drop(reader);
            merger = Some(match merger {
                Some(merger) => merger.with(partial)?,
                None => PartialMerger::new(&self.fragment, partial),
            });
            if let Some(body) = merger.as_mut().and_then(PartialMerger::list) {
                self.cutoff.fold(&self.fragment, body)?;
                self.keep_first(body);
            }
            let took = began.elapsed();
            worked.get_or_insert_default().add(shards.len(), took);
            self.note_batch(took, has_needed_files);
            if took * left as u32 > PARALLELISM_THRESHOLD * shards.len().max(1) as u32 {
                let (passed, computed) = clock.read();
                // A worker that read no files was waiting for a CPU, so more threads would only add
                // contention.
                call_helpers(if has_read && computed < passed / 2 {
                    WorkerKind::Io
                } else {
                    WorkerKind::Compute
                });
            }
        }
        let Some(mut mine) = merger else { return Ok(progress) };
        loop {
            let others = self.done.lock().take();
            match others {
                Some(others) => mine = others.and(mine)?,
                None => {
                    let mut done = self.done.lock();
                    if done.is_none() {
                        *done = Some(mine);
                        return Ok(progress);
                    }
                }
            }
        }
    }

    /// Applies the fragment's limit to result series or log lines.
    fn keep_first(&self, body: &mut PartialBody) {
        match (&self.fragment.body, body) {
            (FragmentBody::Promql(promql), PartialBody::Columns(columns)) => {
                self.cutoff.fold_columns(promql.first, columns);
            }
            (FragmentBody::Raw(query), PartialBody::Raw(series)) => self.cutoff.fold_raw(query.limit, series),
            (FragmentBody::LogLines(query), PartialBody::LogLines(lines)) => {
                self.cutoff.fold_lines(query, lines);
            }
            _ => {}
        }
    }

    fn note_batch(&self, took: Duration, has_needed_files: bool) {
        let mut computed = self.computed.lock();
        *computed = computed.filter(|_| !has_needed_files).map(|before| before + took);
    }

    fn reader(&self, shards: &[ShardId]) -> Result<Reader, Error> {
        let reader = self.store.reader(shards, &self.tenant, self.fragment.horizon_ms);
        let reader =
            reader.with_pauses(fair_scheduler::yield_if_throttled).with_cancel(Arc::clone(&self.cancelled));
        Ok(reader.without_logs(&self.fragment.past_logs)?)
    }

    /// Evaluates one batch and charges its partial to the budget.
    fn evaluate(&self, reader: &Reader) -> Result<Partial, Error> {
        let (prepared, cutoff) = (self.prepared.as_ref(), &self.cutoff);
        let partial =
            dispatch::evaluate(reader, &self.fragment, prepared, &self.budget, cutoff, &self.cancelled)?;
        self.budget.keep(&partial)?;
        Ok(partial)
    }

    /// Returns the merged partial. Call this after all workers have finished without an error.
    ///
    /// # Errors
    /// `Limit` if the merged result exceeds a limit.
    pub(crate) fn finish(&self) -> Result<Partial, Error> {
        let merger = self.done.lock().take();
        let lost = || Error::new(tricord_wire::ErrorKind::Internal, "a fragment ended without an answer");
        self.finished(merger.ok_or_else(lost)?)
    }

    fn finished(&self, merger: PartialMerger) -> Result<Partial, Error> {
        let mut partial = merger.finish();
        limit::cut(&self.fragment, &mut partial)?;
        trace::bound(&self.fragment, &mut partial)?;
        self.keep_first(&mut partial.body);
        Ok(partial)
    }
}

fn can_be_cut(body: &FragmentBody) -> bool {
    matches!(
        body,
        FragmentBody::Promql(_)
            | FragmentBody::Raw(_)
            | FragmentBody::LabelNames(_)
            | FragmentBody::LabelValues { .. }
            | FragmentBody::Series(_)
            | FragmentBody::LogLines(_)
            | FragmentBody::LogSeries(_)
            | FragmentBody::LogStreams(_)
            | FragmentBody::Operations { .. }
            | FragmentBody::SpanTags { .. }
            | FragmentBody::SpanTagValues { .. }
            | FragmentBody::TraceqlSeries(_)
            | FragmentBody::TraceqlValues(_)
    )
}

/// Returns whether batches can grow after fast batches, which is safe if work concentrated on a few shards is
/// still short.
fn may_grow(body: &FragmentBody) -> bool {
    match body {
        FragmentBody::Promql(promql) => promql.grid.end_ms.saturating_sub(promql.grid.start_ms) <= SHORT_MS,
        FragmentBody::Raw(query) => query.end_ms.saturating_sub(query.start_ms) <= SHORT_MS,
        FragmentBody::LabelNames(_) | FragmentBody::LabelValues { .. } | FragmentBody::Series(_) => true,
        _ => false,
    }
}
