//! Raw samples for the selectors that are not pushed down.
//!
//! Only the evaluator knows which selections it makes. It runs over the samples fetched so far and records
//! the missing selections, which are fetched before it runs again.

use std::sync::Arc;

use parking_lot::Mutex;
use tricord_model::{Labels, Matcher, Points};
use tricord_promql::storage::{Selection, Storage, StorageError};

use crate::error::{TOO_MANY_SAMPLES, TOO_MANY_SAMPLES_HINT};

/// The matchers and time range of a selection that the evaluator made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingSelection {
    pub(super) matchers: Vec<Matcher>,
    pub(super) after_ms: i64,
    pub(super) until_ms: i64,
}

type Series = Arc<Vec<(Labels, Points)>>;

/// The samples fetched so far, and the selections that missed the cache.
#[derive(Debug, Default)]
pub(super) struct RawSampleCache {
    known: Vec<(PendingSelection, Series)>,
    wanted: Mutex<Vec<PendingSelection>>,
}

impl Clone for RawSampleCache {
    fn clone(&self) -> Self {
        Self { known: self.known.clone(), wanted: Mutex::default() }
    }
}

impl RawSampleCache {
    /// Returns the selections that missed the cache since the last call.
    pub(super) fn take_wanted(&self) -> Vec<PendingSelection> {
        std::mem::take(&mut self.wanted.lock())
    }

    /// Returns whether the cache contains no series.
    pub(super) fn is_empty(&self) -> bool {
        self.known.iter().all(|(_, series)| series.is_empty())
    }

    /// Adds the samples of a selection.
    pub(super) fn put(&mut self, wanted: PendingSelection, series: Vec<(Labels, Points)>) {
        self.known.push((wanted, Arc::new(series)));
    }
}

impl Storage for RawSampleCache {
    fn select(&self, selection: &Selection<'_>) -> Result<Vec<(Labels, Points)>, StorageError> {
        let wanted = PendingSelection {
            matchers: selection.matchers.to_vec(),
            after_ms: selection.after_ms,
            until_ms: selection.until_ms,
        };
        let Some((_, series)) = self.known.iter().find(|(known, _)| *known == wanted) else {
            let mut missing = self.wanted.lock();
            if !missing.contains(&wanted) {
                missing.push(wanted);
            }
            return Ok(vec![]);
        };
        let samples: usize = series.iter().map(|(_, points)| points.len()).sum();
        if samples as u64 > selection.max_samples {
            let text = format!("{TOO_MANY_SAMPLES}: {TOO_MANY_SAMPLES_HINT}");
            return Err(StorageError::Limit(text));
        }
        Ok(series.to_vec())
    }

    fn between(&self) {
        tricord_runtime::fair_scheduler::yield_if_throttled();
    }
}
