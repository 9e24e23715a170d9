//! The permit and the memory reservation that a query holds until its result has been sent.

use std::time::Duration;

use tricord_fragment::{Partial, PartialBody};
use tricord_promql::value::{Column, QueryValue};
use tricord_runtime::{MemoryBudget, Reservation};
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use crate::admission::Permit;
use crate::error::Error;

/// Partials up to this size are merged on the async threads, which is faster than handing them to the
/// blocking pool.
pub(crate) const LIGHT_PARTIAL_BYTES: u64 = 32 << 10;
/// Responses up to this size need no reservation, so that small lookups still succeed under memory pressure.
const UNCOUNTED_BYTES: u64 = 64 << 10;
/// How long a response waits for other queries to release memory. The query keeps its permit during the wait,
/// which delays queued queries.
const MEMORY_WAIT: Duration = Duration::from_secs(2);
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
    permit: Option<Permit>,
    memory: Option<Reservation>,
}

impl QueryResources {
    /// Holds `permit` and no memory.
    #[must_use]
    pub fn new(permit: Permit) -> Self {
        Self { permit: Some(permit), memory: None }
    }

    /// Reserves `bytes` without waiting. Returns `None` if the budget is exhausted.
    pub(crate) fn at_once(bytes: u64, budget: &MemoryBudget) -> Option<Self> {
        let mut growing = GrowingReservation { bytes, ..GrowingReservation::new(budget) };
        growing.fits().then(|| growing.held())
    }

    /// Takes over the memory reservation of `other`, and its permit if `self` has none.
    pub(crate) fn join(&mut self, other: Self) {
        self.permit = self.permit.take().or(other.permit);
        match (&mut self.memory, other.memory) {
            (Some(memory), Some(more)) => memory.join(more),
            (none, more) => *none = none.take().or(more),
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
            ..=UNCOUNTED_BYTES => {
                self.memory = None;
                true
            }
            _ => self.memory.get_or_insert_with(|| budget.empty()).try_resize(bytes),
        };
        if fits { Ok(()) } else { Err(refuse(bytes, budget).into()) }
    }
}

/// A memory reservation that grows as the chunks of a data node's response arrive.
pub(crate) struct GrowingReservation<'a> {
    budget: &'a MemoryBudget,
    memory: Option<Reservation>,
    bytes: u64,
}

impl<'a> GrowingReservation<'a> {
    pub(crate) fn new(budget: &'a MemoryBudget) -> Self {
        Self { budget, memory: None, bytes: 0 }
    }

    /// Reserves `bytes` more. Waits up to [`MEMORY_WAIT_TIMEOUT`] if other queries hold the memory.
    ///
    /// # Errors
    /// `Overloaded` if the wait times out, or `Limit` if the total exceeds the entire budget.
    pub(crate) async fn add(&mut self, bytes: u64) -> Result<(), WireError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.fits() {
            return Ok(());
        }
        if self.bytes > self.budget.limit() {
            return Err(refuse(self.bytes, self.budget));
        }
        let waited = async {
            while !self.fits() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(MEMORY_WAIT, waited).await.map_err(|_| refuse(self.bytes, self.budget))
    }

    fn fits(&mut self) -> bool {
        let bytes = self.bytes;
        bytes <= UNCOUNTED_BYTES || self.memory.get_or_insert_with(|| self.budget.empty()).try_resize(bytes)
    }

    /// Shrinks the reservation to `bytes` after a partial has been decoded and its encoded form dropped.
    /// Never grows it.
    pub(crate) fn settle(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
        if let Some(memory) = &mut self.memory {
            memory.shrink(memory.bytes().saturating_sub(bytes));
        }
    }

    /// Converts the reservation into resources without a permit.
    pub(crate) fn held(self) -> QueryResources {
        QueryResources { permit: None, memory: self.memory }
    }
}

/// Drops a value with many allocations in the blocking pool.
pub fn drop_aside(large: impl Send + 'static) {
    tokio::task::spawn_blocking(move || drop(large));
}

/// Counts a failed reservation of `bytes` and returns its error.
fn refuse(bytes: u64, budget: &MemoryBudget) -> WireError {
    budget.count_refusal();
    let limit_mib = budget.limit() >> 20;
    if bytes > budget.limit() {
        let text = format!(
            "the query takes {} MiB of memory, and all queries together may take {limit_mib} MiB: ask for fewer series, \
             a shorter range or a longer step, or raise the setting memory_limit",
            bytes >> 20
        );
        return WireError::new(WireKind::Limit, text);
    }
    let text = format!(
        "queries and their answers hold the {limit_mib} MiB of memory that they may take: come back shortly, ask for \
         less at once, or raise the setting memory_limit"
    );
    WireError::overloaded(text, Duration::from_secs(2))
}

/// Estimates the memory size of a partial whose encoding has `encoded` bytes.
pub(crate) fn partial_bytes(partial: &Partial, encoded: u64) -> u64 {
    let items = match &partial.body {
        PartialBody::Columns(columns) => return columns_bytes(columns),
        // The spans' messages point into the encoded buffer.
        PartialBody::Spans(spans) => spans.len(),
        PartialBody::Names(names) => names.len(),
        PartialBody::Series(series) => series.len(),
        PartialBody::Raw(series) => series.len(),
        PartialBody::LogSeries(folded) => return encoded.max(folded.bytes() as u64),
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

fn columns_bytes(columns: &[Column]) -> u64 {
    let of = |column: &Column| {
        SERIES_BYTES + column.floats.len() as u64 * 8 + column.histograms.len() as u64 * HISTOGRAM_BYTES
    };
    columns.iter().map(of).sum()
}

/// Estimates the memory size of a query's value.
pub(crate) fn value_bytes(value: &QueryValue) -> u64 {
    match value {
        QueryValue::Scalar(values) => values.len() as u64 * 8,
        QueryValue::String(text) => text.len() as u64,
        QueryValue::Vector(columns) => columns_bytes(columns),
        QueryValue::Matrix(series) => {
            let of = |points: &tricord_model::Points| {
                points.len() as u64 * 16 + points.histograms.len() as u64 * HISTOGRAM_BYTES
            };
            series.iter().map(|(_, points)| SERIES_BYTES + of(points)).sum()
        }
    }
}
