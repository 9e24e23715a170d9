//! One fragment over many shards: cut into batches that several threads work off, and put together again.
//!
//! Every answer that is put together here is one that the proxy would also accept from several nodes, so it does not
//! matter how shards fall into batches. Small batches bound the memory too: what a batch has read is gone when it is
//! folded.

mod clock;
mod merge;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::{ShardId, Tenant};
use tricord_runtime::fair;
use tricord_storage::{Reader, Store};
use tricord_wire::Error;

use super::limit::{self, Reached};
use super::metric::{Budget, Prepared};
use super::{dispatch, trace};
use clock::Clock;
use merge::Joined;

/// How many batches the shards are cut into at most: enough for the threads to finish together, and few enough that
/// folding what they yield costs little.
const BATCHES: usize = 16;
/// Work that takes longer is shared with other threads; to wake them for less takes longer than it saves.
const WORTH_HELP: Duration = Duration::from_micros(400);
/// What a batch should take at most: then the samples that it has read are still in the processor's cache when they are used.
const LONG_BATCH: Duration = Duration::from_micros(1_500);
/// After a quick batch the next one has so many times as many shards at most: series may lie on a few of them only.
const GROWTH: usize = 4;
/// Over a longer time a few series take long enough to be shared between threads, wherever they lie.
const SHORT_MS: i64 = 6 * 3_600_000;

/// What other threads are called for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Help {
    /// There is more to compute than one thread should.
    ToCompute,
    /// This thread mostly waits for the disk, which could serve others meanwhile.
    ToWait,
}

/// How a thread leaves a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Progress {
    /// Nothing is left to begin.
    Done,
    /// The rest should run on another thread, behind the work of others.
    StepsBack,
}

/// What a thread has done of a task so far.
#[derive(Clone, Copy, Debug, Default)]
struct Worked {
    shards: usize,
    took: Duration,
}

impl Worked {
    fn add(&mut self, shards: usize, took: Duration) {
        *self = Self { shards: self.shards + shards, took: self.took + took };
    }

    /// How many more shards would take about so long.
    fn shards_in(self, time: Duration) -> usize {
        (self.shards as u128 * time.as_nanos() / self.took.as_nanos().max(1)) as usize
    }
}

/// A fragment at work.
pub(crate) struct Task {
    store: Arc<Store>,
    tenant: Tenant,
    fragment: Fragment,
    prepared: Option<Prepared>,
    shards: Vec<ShardId>,
    /// How many shards a batch has, unless those before were quick.
    size: usize,
    /// The place of the first shard that nobody has begun with.
    next: AtomicUsize,
    budget: Budget,
    reached: Reached,
    cancelled: Arc<AtomicBool>,
    done: Mutex<Option<Joined>>,
    /// What all batches have taken together; `None` once one of them has needed files.
    computed: Mutex<Option<Duration>>,
}

impl Task {
    /// A task over some shards of a tenant.
    ///
    /// # Errors
    /// `Invalid` where the fragment's expression cannot be read.
    pub(crate) fn new(
        store: Arc<Store>,
        tenant: Tenant,
        shards: Vec<ShardId>,
        fragment: Fragment,
        cancelled: Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        let prepared = match &fragment.body {
            FragmentBody::Promql(promql) => Some(Prepared::new(promql, fragment.limits, &cancelled)?),
            _ => None,
        };
        let size = if can_be_cut(&fragment.body) { shards.len().div_ceil(BATCHES) } else { shards.len() };
        let size = size.max(1);
        let budget = Budget::new(fragment.limits);
        let (next, done) = (AtomicUsize::new(0), Mutex::new(None));
        let reached = Reached::default();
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
            reached,
            cancelled,
            done,
            computed,
        })
    }

    /// The answer, of all shards at once and on this thread; `None` where that needs files, is not done by `until`, or fails.
    pub(crate) fn at_once(self, until: Instant) -> Option<Partial> {
        self.store.is_replayed().then_some(())?;
        let reader = self.reader(&self.shards).ok()?.without_waiting(until);
        let partial = self.over(&reader).ok()?;
        self.finished(Joined::of(&self.fragment, partial)).ok()
    }

    /// What all threads have taken for it together; `None` where they have needed files.
    pub(crate) fn computed(&self) -> Option<Duration> {
        *self.computed.lock()
    }

    /// How many threads it can use.
    pub(crate) fn width(&self) -> usize {
        self.shards.len().div_ceil(self.size)
    }

    /// Takes the shards of the next batch, and how many are left behind it.
    fn next_batch(&self, before: Option<Worked>) -> Option<(&[ShardId], usize)> {
        let size = match before {
            // The first is small: by it the thread that begins sees what the others will take.
            None if self.size < self.shards.len() => self.size.div_ceil(4),
            Some(worked) if may_grow(&self.fragment.body) => {
                let least = worked.shards_in(LONG_BATCH).clamp(1, self.size);
                worked.shards_in(WORTH_HELP).min(worked.shards.saturating_mul(GROWTH)).max(least)
            }
            _ => self.size,
        };
        let at = self.next.fetch_add(size, Ordering::Relaxed);
        let (batch, left) =
            self.shards.get(at..)?.split_at_checked(size).unwrap_or((&self.shards[at..], &[]));
        (!batch.is_empty()).then_some((batch, left.len()))
    }

    /// Works batches off until none is left; any number of threads may do so. Others are called with `call_helpers`,
    /// perhaps more than once, where that is worth it.
    ///
    /// # Errors
    /// `Limit` where the fragment passes one of its limits or its series do not allow the operation, `Invalid` where it
    /// makes no sense, `Cancelled` once the flag is set, and what storage fails with. Other threads stop then.
    pub(crate) fn work(&self, call_helpers: &dyn Fn(Help)) -> Result<Progress, Error> {
        let result = self.work_off(call_helpers);
        if result.is_err() {
            self.next.store(self.shards.len(), Ordering::Relaxed);
        }
        result
    }

    fn work_off(&self, call_helpers: &dyn Fn(Help)) -> Result<Progress, Error> {
        let mut joined: Option<Joined> = None;
        let mut progress = Progress::Done;
        let mut worked: Option<Worked> = None;
        let clock = Clock::start();
        loop {
            if worked.is_some()
                && self.next.load(Ordering::Relaxed) < self.shards.len()
                && fair::should_step_back()
            {
                progress = Progress::StepsBack;
                break;
            }
            fair::let_others_pass();
            let Some((shards, left)) = self.next_batch(worked) else { break };
            let began = Instant::now();
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(Error::new(tricord_wire::ErrorKind::Cancelled, "the query was cancelled"));
            }
            let reader = self.reader(shards)?;
            let partial = self.over(&reader)?;
            // Not all scans are counted, but all blocks of samples are.
            let has_read = self.prepared.is_none() || reader.bytes_read() > 0;
            let has_needed_files = reader.has_needed_files();
            drop(reader);
            joined = Some(match joined {
                Some(joined) => joined.with(partial)?,
                None => Joined::of(&self.fragment, partial),
            });
            if let Some(body) = joined.as_mut().and_then(Joined::list) {
                self.reached.fold(&self.fragment, body)?;
                self.keep_first(body);
            }
            let took = began.elapsed();
            worked.get_or_insert_default().add(shards.len(), took);
            self.note_batch(took, has_needed_files);
            if took * left as u32 > WORTH_HELP * shards.len().max(1) as u32 {
                let (passed, computed) = clock.read();
                // Whoever has read no files has waited for a processor, and more threads would wait longer.
                call_helpers(if has_read && computed < passed / 2 { Help::ToWait } else { Help::ToCompute });
            }
        }
        let Some(mut mine) = joined else { return Ok(progress) };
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

    /// Leaves only as many series with values as are wanted.
    fn keep_first(&self, body: &mut PartialBody) {
        match (&self.fragment.body, body) {
            (FragmentBody::Promql(promql), PartialBody::Columns(columns)) => {
                self.reached.fold_columns(promql.first, columns);
            }
            (FragmentBody::Raw(query), PartialBody::Raw(series)) => {
                self.reached.fold_raw(query.limit, series)
            }
            (FragmentBody::LogLines(query), PartialBody::LogLines(lines)) => {
                self.reached.fold_lines(query, lines);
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
        let reader = reader.with_pauses(fair::let_others_pass).with_cancel(Arc::clone(&self.cancelled));
        Ok(reader.without_logs(&self.fragment.past_logs)?)
    }

    /// What the shards of a reader answer.
    fn over(&self, reader: &Reader) -> Result<Partial, Error> {
        let (prepared, reached) = (self.prepared.as_ref(), &self.reached);
        let partial =
            dispatch::over(reader, &self.fragment, prepared, &self.budget, reached, &self.cancelled)?;
        self.budget.keep(&partial)?;
        Ok(partial)
    }

    /// The answer, once all threads are done without an error.
    ///
    /// # Errors
    /// `Limit` where the batches together have more results than they may.
    pub(crate) fn finish(&self) -> Result<Partial, Error> {
        let joined = self.done.lock().take();
        let lost = || Error::new(tricord_wire::ErrorKind::Internal, "a fragment ended without an answer");
        self.finished(joined.ok_or_else(lost)?)
    }

    fn finished(&self, joined: Joined) -> Result<Partial, Error> {
        let mut partial = joined.finish();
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

/// Whether batches may have more shards after quick ones: nothing that lies on few of them takes long.
fn may_grow(body: &FragmentBody) -> bool {
    match body {
        FragmentBody::Promql(promql) => promql.grid.end_ms.saturating_sub(promql.grid.start_ms) <= SHORT_MS,
        FragmentBody::Raw(query) => query.end_ms.saturating_sub(query.start_ms) <= SHORT_MS,
        FragmentBody::LabelNames(_) | FragmentBody::LabelValues { .. } | FragmentBody::Series(_) => true,
        _ => false,
    }
}
