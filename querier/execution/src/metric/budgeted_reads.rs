//! Reads samples for the PromQL evaluator, and charges them to the limits of the fragment.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_fragment::{Partial, PartialBody, QueryLimits};
use tricord_model::{Labels, Matcher, SeriesPoints};
use tricord_promql::eval::{self, EvalError};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_runtime::fair_scheduler;
use tricord_storage::{SeriesPartition, StoreReader};
use tricord_wire::ErrorKind;

use crate::{Error, too_many_bytes};

/// The limits that all batches of a fragment share, and their usage so far.
pub(crate) struct FragmentBudget {
    pub(super) limits: QueryLimits,
    samples: AtomicU64,
    series: AtomicU64,
    result_bytes: AtomicU64,
}

impl FragmentBudget {
    pub(crate) fn new(limits: QueryLimits) -> Self {
        let samples = AtomicU64::new(0);
        let series = AtomicU64::new(0);
        let result_bytes = AtomicU64::new(0);
        Self { limits, samples, series, result_bytes }
    }

    pub(super) fn remaining_samples(&self) -> u64 {
        self.limits.max_samples.saturating_sub(self.samples.load(Ordering::Relaxed))
    }

    /// Charges series and samples to the budget. Fails if either limit is exceeded.
    pub(super) fn charge_read(&self, series: u64, samples: u64) -> Result<(), String> {
        if self.samples.fetch_add(samples, Ordering::Relaxed) + samples > self.limits.max_samples {
            return Err(too_many_samples(self.limits.max_samples));
        }
        if self.series.fetch_add(series, Ordering::Relaxed) + series > self.limits.max_series {
            return Err(format!(
                "the query's selectors match more than {} series on one data node: narrow them, or raise the proxy's \
                 max_series",
                self.limits.max_series
            ));
        }
        Ok(())
    }

    /// Charges the size of a batch's result, which stays in memory until all batches have finished.
    pub(crate) fn charge_result(&self, partial: &Partial) -> Result<(), Error> {
        let bytes: u64 = match &partial.body {
            PartialBody::Columns(columns) => {
                columns.iter().map(|column| column.floats.len() as u64 * 8 + MIN_SERIES_LABEL_BYTES).sum()
            }
            PartialBody::Raw(series) => {
                series.iter().map(|(_, points)| points.len() as u64 * 16 + MIN_SERIES_LABEL_BYTES).sum()
            }
            _ => return Ok(()),
        };
        if self.result_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.limits.max_bytes {
            return Err(too_many_bytes(self.limits.max_bytes));
        }
        Ok(())
    }
}

/// A lower bound for the size of a series' labels.
const MIN_SERIES_LABEL_BYTES: u64 = 32;

pub(super) fn too_many_samples(limit: u64) -> String {
    format!(
        "query processing would load too many samples into memory in query execution: more than {limit} \
         on one data node; select fewer series or a shorter range, or raise the proxy's max_samples \
         (per-tenant limit: max-query-samples)"
    )
}

pub(super) fn count_samples(series: &[(Labels, SeriesPoints)]) -> u64 {
    series.iter().map(|(_, points)| points.len() as u64).sum()
}

/// A read that exceeded the limit of its partition.
pub(super) struct OversizedRead {
    pub(super) matchers: Vec<Matcher>,
    pub(super) range: (i64, i64),
}

/// Implements the PromQL evaluator's storage trait over a storage reader.
pub(super) struct StorageAdapter<'a> {
    pub(super) reader: &'a StoreReader,
    pub(super) budget: &'a FragmentBudget,
    /// Series that sort after these labels are skipped.
    pub(super) last_series: Option<&'a Labels>,
    /// The series to read, and the limit for their samples.
    pub(super) partition: Option<&'a SeriesPartition<'a>>,
    pub(super) oversized_read: Cell<Option<OversizedRead>>,
    pub(super) charged_series: Cell<u64>,
    pub(super) charged_samples: Cell<u64>,
    /// The first corruption error. The evaluator's error type has no kind for corruption, but the caller
    /// needs it to retry on another replica.
    pub(super) corruption_error: Mutex<Option<Error>>,
}

impl<'a> StorageAdapter<'a> {
    pub(super) fn new(reader: &'a StoreReader, budget: &'a FragmentBudget) -> Self {
        Self {
            reader,
            budget,
            last_series: None,
            partition: None,
            oversized_read: Cell::new(None),
            charged_series: Cell::new(0),
            charged_samples: Cell::new(0),
            corruption_error: Mutex::new(None),
        }
    }

    fn charge(&self, series: &[(Labels, SeriesPoints)]) -> Result<(), StorageError> {
        let samples = if self.budget.limits.exempts_pushdown { 0 } else { count_samples(series) };
        let series = series.len() as u64;

        self.charged_series.set(self.charged_series.get() + series);
        self.charged_samples.set(self.charged_samples.get() + samples);
        self.budget.charge_read(series, samples).map_err(StorageError::Limit)
    }

    /// Reverts all charges, because the reads will be repeated.
    pub(super) fn refund(&self) {
        self.budget.series.fetch_sub(self.charged_series.take(), Ordering::Relaxed);
        self.budget.samples.fetch_sub(self.charged_samples.take(), Ordering::Relaxed);
    }

    /// Converts an evaluation error to an RPC error. A recorded corruption error takes precedence.
    pub(super) fn map_error(&self, error: &EvalError) -> Error {
        self.corruption_error.lock().take().unwrap_or_else(|| to_wire_error(error))
    }
}

impl Storage for StorageAdapter<'_> {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let max_samples = selection.max_samples.min(self.budget.remaining_samples());
        let SelectRequest { matchers, after_ms, until_ms, .. } = *selection;
        let range = (after_ms, until_ms);
        let series =
            self.reader.select_with_margin(matchers, range, max_samples, self.last_series, self.partition);
        if matches!(series, Err(tricord_storage::Error::PartitionTooLarge)) {
            self.oversized_read.set(Some(OversizedRead { matchers: matchers.to_vec(), range }));
        }

        let mut series = series.map_err(|error| match error.kind() {
            ErrorKind::Limit => StorageError::Limit(too_many_samples(self.budget.limits.max_samples)),
            ErrorKind::Cancelled => StorageError::Cancelled,
            kind => {
                let message = error.to_string();
                if kind == ErrorKind::Corrupt {
                    self.corruption_error.lock().get_or_insert_with(|| error.into());
                }
                StorageError::Failed(message)
            }
        })?;

        self.charge(&series)?;
        if !selection.any_order && self.last_series.is_none() {
            fair_scheduler::sort_by(&mut series, |(a, _), (b, _)| a.cmp(b));
        }
        Ok(series)
    }

    fn yield_point(&self) {
        self.reader.check_deadline();
        fair_scheduler::yield_if_throttled();
    }
}

/// Converts an evaluation error to an RPC error.
fn to_wire_error(error: &EvalError) -> Error {
    use tricord_wire::ErrorKind as K;
    let kind = match error.kind() {
        eval::ErrorKind::BadData => K::Invalid,
        // The data or a limit caused the error. Every replica would fail the same way, so the caller must not
        // retry.
        eval::ErrorKind::Execution => K::Limit,
        eval::ErrorKind::Canceled => K::Cancelled,
        eval::ErrorKind::Internal => K::Internal,
    };
    let message = match error {
        EvalError::TooManySamples(_) => format!(
            "{error}: select fewer series, a shorter range or a longer step, or raise the proxy's \
             max_samples (per-tenant limit: max-query-samples)"
        ),
        _ => error.to_string(),
    };
    Error::new(kind, message)
}
