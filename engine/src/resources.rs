//! The permit and the memory reservation that a query holds until its result has been sent.

use std::time::Duration;

use tricord_fragment::{Partial, PartialBody};
use tricord_model::allocation;
use tricord_promql::value::{QueryValue, SeriesColumn};
use tricord_runtime::{MemoryBudget, MemoryReservation};
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use crate::admission::QueryPermit;
use crate::error::Error;

/// Partials up to this size are merged on the async threads, which is faster than handing them to the
/// blocking pool.
pub(crate) const MAX_INLINE_MERGE_BYTES: u64 = 32 << 10;
/// Responses up to this size need no reservation, so that small lookups still succeed under memory pressure.
const MAX_UNRESERVED_BYTES: u64 = 64 << 10;
/// How long a response waits for other queries to release memory. The query keeps its permit during the wait,
/// which delays queued queries.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Estimated size of a series without its values: the labels and the vector headers.
pub(crate) const SERIES_BYTES: u64 = 256;
/// Estimated size of a log line without its text.
pub(crate) const LINE_BYTES: u64 = 64;
/// Estimated size of a native histogram.
const HISTOGRAM_BYTES: u64 = 512;

/// A permit and a memory reservation, both optional and both released on drop.
#[derive(Debug, Default)]
pub struct QueryResources {
    permit: Option<QueryPermit>,
    memory: Option<MemoryReservation>,
}

impl QueryResources {
    /// Holds `permit` and no memory.
    #[must_use]
    pub fn new(permit: QueryPermit) -> Self {
        Self { permit: Some(permit), memory: None }
    }

    /// Reserves `bytes` without waiting. Returns `None` if the budget is exhausted.
    pub(crate) fn try_reserve(bytes: u64, budget: &MemoryBudget) -> Option<Self> {
        let mut growing = GrowingReservation { bytes, ..GrowingReservation::new(budget) };
        growing.try_grow().then(|| growing.into_resources())
    }

    /// Takes over the memory reservation of `other`, and its permit if `self` has none.
    pub fn join(&mut self, other: Self) {
        self.permit = self.permit.take().or(other.permit);
        match (&mut self.memory, other.memory) {
            (Some(memory), Some(other_memory)) => memory.merge(other_memory),
            (memory, other_memory) => *memory = memory.take().or(other_memory),
        }
    }

    /// Returns whether the query still holds its permit.
    pub(crate) fn has_permit(&self) -> bool {
        self.permit.is_some()
    }

    /// Releases the permit so that the next query can run, and keeps the memory reservation.
    pub fn release_permit(&mut self) {
        self.permit = None;
    }

    /// Sets the size of the memory reservation to `bytes`.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if the budget is exhausted, or [`Error::Execution`] if `bytes` exceeds the whole
    /// budget.
    pub fn resize(&mut self, bytes: u64, budget: &MemoryBudget) -> Result<(), Error> {
        let fits = match bytes {
            ..=MAX_UNRESERVED_BYTES => {
                self.memory = None;
                true
            }
            _ => self.memory.get_or_insert_with(|| budget.empty_reservation()).try_resize(bytes),
        };
        if fits { Ok(()) } else { Err(reject_reservation(bytes, budget).into()) }
    }
}

/// A memory reservation that grows as the chunks of a data node's response arrive.
pub struct GrowingReservation<'a> {
    budget: &'a MemoryBudget,
    memory: Option<MemoryReservation>,
    bytes: u64,
}

impl<'a> GrowingReservation<'a> {
    /// Creates an empty reservation.
    #[must_use]
    pub fn new(budget: &'a MemoryBudget) -> Self {
        Self { budget, memory: None, bytes: 0 }
    }

    /// Reserves `bytes` more. Waits up to two seconds if other queries hold the memory.
    ///
    /// # Errors
    /// `Overloaded` if the wait times out, or `Limit` if the total exceeds the entire budget.
    pub async fn add(&mut self, bytes: u64) -> Result<(), WireError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.try_grow() {
            return Ok(());
        }
        if self.bytes > self.budget.limit() {
            return Err(reject_reservation(self.bytes, self.budget));
        }
        let wait = async {
            while !self.try_grow() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(MEMORY_WAIT_TIMEOUT, wait)
            .await
            .map_err(|_| reject_reservation(self.bytes, self.budget))
    }

    fn try_grow(&mut self) -> bool {
        let bytes = self.bytes;
        bytes <= MAX_UNRESERVED_BYTES
            || self.memory.get_or_insert_with(|| self.budget.empty_reservation()).try_resize(bytes)
    }

    /// Shrinks the reservation to `bytes` after a partial has been decoded and its encoded form dropped.
    /// Never grows it.
    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
        if let Some(memory) = &mut self.memory {
            memory.shrink(memory.bytes().saturating_sub(bytes));
        }
    }

    /// Converts the reservation into resources without a permit.
    #[must_use]
    pub fn into_resources(self) -> QueryResources {
        QueryResources { permit: None, memory: self.memory }
    }
}

/// Drops a value with many allocations in the blocking pool.
pub fn drop_in_background(large: impl Send + 'static) {
    let account = allocation::current_account();
    tokio::task::spawn_blocking(move || allocation::with_account(account, || drop(large)));
}

/// Counts a failed reservation of `bytes` and returns its error.
fn reject_reservation(bytes: u64, budget: &MemoryBudget) -> WireError {
    budget.record_rejection();
    let limit_mib = budget.limit() >> 20;
    if bytes > budget.limit() {
        let message = format!(
            "the query needs {} MiB of memory, which exceeds the limit of {limit_mib} MiB for all \
             queries; select fewer series, a shorter range or a longer step, or raise the setting \
             memory_limit",
            bytes >> 20
        );
        return WireError::new(WireKind::Limit, message);
    }
    let message = format!(
        "the query memory budget of {limit_mib} MiB is exhausted; retry later, run fewer concurrent \
         queries, or raise the setting memory_limit"
    );
    WireError::overloaded(message, Duration::from_secs(2))
}

/// Estimates the memory size of a partial whose encoding has `encoded` bytes.
#[must_use]
pub fn estimate_partial_bytes(partial: &Partial, encoded: u64) -> u64 {
    let items = match &partial.body {
        PartialBody::Columns(columns) => return estimate_columns_bytes(columns),
        // The spans' messages point into the encoded buffer.
        PartialBody::Spans(spans) => spans.len(),
        PartialBody::Names(names) => names.len(),
        PartialBody::Series(series) => series.len(),
        PartialBody::Raw(series) => series.len(),
        PartialBody::Catalog(records) => records.len(),
        PartialBody::LogSeries(states) => return encoded.max(states.memory_bytes() as u64),
        PartialBody::Profiles(result) => return encoded.max(result.memory_bytes() as u64),
        PartialBody::OperationStats(stats) => return encoded.max(stats.memory_bytes()),
        PartialBody::LogStreams(streams) => streams.len(),
        PartialBody::LogLines(lines) => {
            return encoded
                + lines.lines.len() as u64 * LINE_BYTES
                + lines.labels.len() as u64 * SERIES_BYTES;
        }
        _ => 0,
    };
    encoded.saturating_add(items as u64 * SERIES_BYTES)
}

pub(crate) fn estimate_columns_bytes(columns: &[SeriesColumn]) -> u64 {
    let column_bytes = |column: &SeriesColumn| {
        SERIES_BYTES + column.floats.len() as u64 * 8 + column.histograms.len() as u64 * HISTOGRAM_BYTES
    };
    columns.iter().map(column_bytes).sum()
}

/// Estimates the memory size of a query's value.
pub(crate) fn estimate_value_bytes(value: &QueryValue) -> u64 {
    match value {
        QueryValue::Scalar(values) => values.len() as u64 * 8,
        QueryValue::String(text) => text.len() as u64,
        QueryValue::Vector(columns) => estimate_columns_bytes(columns),
        QueryValue::Matrix(series) => {
            let points_bytes = |points: &tricord_model::SeriesPoints| {
                points.len() as u64 * 16 + points.histograms.len() as u64 * HISTOGRAM_BYTES
            };
            series.iter().map(|(_, points)| SERIES_BYTES + points_bytes(points)).sum()
        }
    }
}
