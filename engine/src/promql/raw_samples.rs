//! Raw samples for the selectors that are not pushed down.
//!
//! Only the evaluator knows which selections it makes. It runs over the samples fetched so far and records
//! the missing selections, which are fetched before it runs again.

use std::sync::Arc;

use parking_lot::Mutex;
use tricord_model::{Labels, Matcher, SeriesPoints};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};

use crate::error::{TOO_MANY_SAMPLES, TOO_MANY_SAMPLES_HINT};

/// The matchers and time range of a selection that the evaluator made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingSelection {
    pub(super) matchers: Vec<Matcher>,
    pub(super) after_ms: i64,
    pub(super) until_ms: i64,
}

type SharedSeries = Arc<Vec<(Labels, SeriesPoints)>>;

/// The samples fetched so far, and the selections that missed the cache.
#[derive(Debug, Default)]
pub(super) struct RawSampleCache {
    entries: Vec<(PendingSelection, SharedSeries)>,
    misses: Mutex<Vec<PendingSelection>>,
}

impl Clone for RawSampleCache {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), misses: Mutex::default() }
    }
}

impl RawSampleCache {
    /// Returns the selections that missed the cache since the last call.
    pub(super) fn take_misses(&self) -> Vec<PendingSelection> {
        std::mem::take(&mut self.misses.lock())
    }

    /// Returns whether the cache contains no series.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.iter().all(|(_, series)| series.is_empty())
    }

    /// Adds the samples of a selection.
    pub(super) fn insert(&mut self, key: PendingSelection, series: Vec<(Labels, SeriesPoints)>) {
        self.entries.push((key, Arc::new(series)));
    }
}

impl Storage for RawSampleCache {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let key = PendingSelection {
            matchers: selection.matchers.to_vec(),
            after_ms: selection.after_ms,
            until_ms: selection.until_ms,
        };
        let Some((_, series)) = self.entries.iter().find(|(cached, _)| *cached == key) else {
            let mut misses = self.misses.lock();
            if !misses.contains(&key) {
                misses.push(key);
            }
            return Ok(vec![]);
        };

        let samples: usize = series.iter().map(|(_, points)| points.len()).sum();
        if samples as u64 > selection.max_samples {
            let message = format!("{TOO_MANY_SAMPLES}: {TOO_MANY_SAMPLES_HINT}");
            return Err(StorageError::Limit(message));
        }
        Ok(series.to_vec())
    }

    fn yield_point(&self) {
        tricord_runtime::fair_scheduler::yield_if_throttled();
    }
}
