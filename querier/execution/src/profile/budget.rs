//! The limits and the memory reservation of a profile fragment.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tricord_fragment::QueryLimits;
use tricord_runtime::{MemoryBudget, MemoryReservation};
use tricord_wire::{Error, ErrorKind};

/// Results up to this size need no reservation, so that small lookups still succeed under memory pressure.
const MAX_UNRESERVED_BYTES: u64 = 64 << 10;
/// Retry delay suggested to a client while other queries hold the memory.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The limits that all batches of a fragment share, and their usage so far.
pub(crate) struct ProfileBudget {
    limits: QueryLimits,
    cancelled: Arc<AtomicBool>,
    held_rows: AtomicU64,
    memory: MemoryBudget,
    /// The sum of the batches' peak memory usage, and its reservation. A result is smaller than the state
    /// from which it was built, which leaves room for merging the batches.
    usage: Mutex<(u64, MemoryReservation)>,
}

impl ProfileBudget {
    /// Creates a budget that holds its reservation in `memory` until it is dropped.
    pub(crate) fn new(limits: QueryLimits, memory: &MemoryBudget, cancelled: &Arc<AtomicBool>) -> Self {
        Self {
            limits,
            cancelled: Arc::clone(cancelled),
            held_rows: AtomicU64::new(0),
            memory: memory.clone(),
            usage: Mutex::new((0, memory.empty_reservation())),
        }
    }

    fn charge_bytes(&self, added: u64) -> Result<(), Error> {
        let mut usage = self.usage.lock();
        let (bytes, reservation) = &mut *usage;
        *bytes += added;
        if *bytes > self.limits.max_bytes {
            return Err(limit_error(format!(
                "the query's result exceeds the limit of {} bytes on one data node; select fewer profiles, \
                 or raise the proxy's max_partial_bytes (per-tenant limit: max-query-bytes)",
                self.limits.max_bytes
            )));
        }

        if *bytes <= MAX_UNRESERVED_BYTES || reservation.try_resize(*bytes) {
            return Ok(());
        }

        self.memory.record_rejection();
        let limit_mib = self.memory.limit() >> 20;
        if *bytes > self.memory.limit() {
            return Err(limit_error(format!(
                "the query needs more than the {limit_mib} MiB of memory that a data node has for all \
                 queries; select fewer profiles, or raise the setting memory_limit"
            )));
        }

        let message = format!(
            "the query memory budget of {limit_mib} MiB is exhausted on a data node; retry later, or raise \
             the setting memory_limit"
        );
        Err(Error::overloaded(message, RETRY_AFTER))
    }
}

/// One batch's use of a [`ProfileBudget`]. Storage visitors cannot return errors, so the first error stops
/// the scan and is stored here.
pub(super) struct BatchUsage<'a> {
    budget: &'a ProfileBudget,
    /// The number of rows read.
    pub(super) rows: u64,
    peak_bytes: usize,
    error: Option<Error>,
}

impl<'a> BatchUsage<'a> {
    pub(super) fn new(budget: &'a ProfileBudget) -> Self {
        Self { budget, rows: 0, peak_bytes: 0, error: None }
    }

    /// Records the current size of the batch's result, and checks for cancellation.
    pub(super) fn update(&mut self, series: usize, bytes: usize) -> ControlFlow<()> {
        let result = self.try_update(series, bytes);
        self.break_on_error(result)
    }

    fn try_update(&mut self, series: usize, bytes: usize) -> Result<(), Error> {
        if self.budget.cancelled.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Cancelled, "the query was cancelled"));
        }
        check_series_count(series, self.budget.limits)?;
        if bytes > self.peak_bytes {
            self.budget.charge_bytes((bytes - self.peak_bytes) as u64)?;
            self.peak_bytes = bytes;
        }
        Ok(())
    }

    /// Counts rows that stay in memory, which `max_samples` limits.
    pub(super) fn hold_rows(&mut self, rows: u64) -> ControlFlow<()> {
        self.rows += rows;
        let limit = self.budget.limits.max_samples;
        if self.budget.held_rows.fetch_add(rows, Ordering::Relaxed) + rows <= limit {
            return ControlFlow::Continue(());
        }
        self.break_on_error(Err(limit_error(format!(
            "the selected profiles have more than {limit} samples on one data node; select fewer profiles, \
             or raise the proxy's max_samples (per-tenant limit: max-query-samples)"
        ))))
    }

    fn break_on_error(&mut self, result: Result<(), Error>) -> ControlFlow<()> {
        let Err(error) = result else { return ControlFlow::Continue(()) };
        self.error.get_or_insert(error);
        ControlFlow::Break(())
    }

    /// Returns the error that stopped the scan, if any.
    pub(super) fn take_error(&mut self) -> Result<(), Error> {
        self.error.take().map_or(Ok(()), Err)
    }
}

/// Fails if `count` exceeds `max_series`.
pub(super) fn check_series_count(count: usize, limits: QueryLimits) -> Result<(), Error> {
    if limits.max_series >= count as u64 {
        return Ok(());
    }
    Err(limit_error(format!(
        "the query matches more than {} profile series on one data node; narrow the matchers or the time \
         range, or raise the proxy's max_series",
        limits.max_series
    )))
}

fn limit_error(message: String) -> Error {
    Error::new(ErrorKind::Limit, message)
}
