//! The permit and the memory reservation that a query holds until its result has been sent.

use std::time::Duration;

use tricord_fragment::{Partial, PartialBody};
use tricord_promql::value::{Column, QueryValue};
use tricord_runtime::{MemoryBudget, Reservation};
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use crate::admission::Permit;
use crate::error::Error;

/// Partials up to this size are merged on the async threads, which is faster than handing them to the blocking pool.
pub(crate) const LIGHT_PARTIAL_BYTES: u64 = 32 << 10;
/// Answers of data nodes up to this size are not counted: lookups go on while memory is short.
const UNCOUNTED_BYTES: u64 = 64 << 10;
/// How long an answer waits for memory that others are about to give back, and how often it looks. It keeps its permit
/// meanwhile, for which others wait.
const MEMORY_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// What a series takes beside its values: labels, and the lists that it is made of.
pub(crate) const SERIES_BYTES: u64 = 256;
/// What a line takes beside its text.
pub(crate) const LINE_BYTES: u64 = 64;
/// What a native histogram takes, about.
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

    /// So many bytes, if there is room for them now.
    pub(crate) fn at_once(bytes: u64, budget: &MemoryBudget) -> Option<Self> {
        let mut growing = GrowingReservation { bytes, ..GrowingReservation::new(budget) };
        growing.fits().then(|| growing.held())
    }

    /// Adds what something else holds.
    pub(crate) fn join(&mut self, other: Self) {
        self.permit = self.permit.take().or(other.permit);
        match (&mut self.memory, other.memory) {
            (Some(memory), Some(more)) => memory.join(more),
            (none, more) => *none = none.take().or(more),
        }
    }

    /// Whether the query still has its permit.
    pub(crate) fn has_permit(&self) -> bool {
        self.permit.is_some()
    }

    /// Lets the next query in, though this one still holds its memory.
    pub fn release_permit(&mut self) {
        self.permit = None;
    }

    /// Counts what is held now, after something was computed or dropped.
    ///
    /// # Errors
    /// [`Error::Overloaded`] where there is no room for more.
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

/// Memory for what a data node answers, which is known bit by bit.
pub(crate) struct GrowingReservation<'a> {
    budget: &'a MemoryBudget,
    memory: Option<Reservation>,
    bytes: u64,
}

impl<'a> GrowingReservation<'a> {
    pub(crate) fn new(budget: &'a MemoryBudget) -> Self {
        Self { budget, memory: None, bytes: 0 }
    }

    /// Reserves more, and waits a little for it where others hold it.
    ///
    /// # Errors
    /// `Overloaded` where there is no room after that, `Limit` where there never is.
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

    /// Counts what is held once a part of the answer is decoded and its encoded form is gone; never more than was reserved.
    pub(crate) fn settle(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
        if let Some(memory) = &mut self.memory {
            memory.shrink(memory.bytes().saturating_sub(bytes));
        }
    }

    /// What is held in the end.
    pub(crate) fn held(self) -> QueryResources {
        QueryResources { permit: None, memory: self.memory }
    }
}

/// Drops a value with many allocations in the blocking pool.
pub fn drop_aside(large: impl Send + 'static) {
    tokio::task::spawn_blocking(move || drop(large));
}

/// The error of a query that finds no room for so many bytes.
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

/// About how many bytes a partial takes in memory, given how many its encoding has.
pub(crate) fn partial_bytes(partial: &Partial, encoded: u64) -> u64 {
    let items = match &partial.body {
        PartialBody::Columns(columns) => return columns_bytes(columns),
        // Their messages stay in the encoding.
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

/// About how many bytes the value of a query takes in memory.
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
