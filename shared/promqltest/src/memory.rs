//! In-memory storage, and a test target that runs the `tricord_promql` evaluator over it.

use std::collections::BTreeMap;

use tricord_model::{Labels, Sample, SeriesPoints};

use crate::script::LoadedSeries;
use crate::{QueryOutcome, TestTarget};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError, set_reset_hints};
use tricord_promql::value::EvalGrid;

/// In-memory series storage for tests.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage {
    series: BTreeMap<Labels, SeriesPoints>,
}

impl MemoryStorage {
    /// Adds samples to a series. If two samples have the same timestamp, the first wins.
    pub fn insert(&mut self, labels: &Labels, points: &SeriesPoints) {
        let stored = self.series.entry(labels.clone()).or_default();
        let mut samples: Vec<Sample> = stored.iter().chain(points.iter()).collect();
        samples.sort_by_key(|sample| sample.t_ms);
        samples.dedup_by_key(|sample| sample.t_ms);
        *stored = samples.into_iter().collect();
        set_reset_hints(stored);
    }

    /// Deletes all series.
    pub fn clear(&mut self) {
        self.series.clear();
    }
}

impl Storage for MemoryStorage {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let mut out = Vec::new();
        for (labels, points) in &self.series {
            let matches = |m: &tricord_model::Matcher| m.matches(labels.get(&m.name).unwrap_or(""));
            if !selection.matchers.iter().all(matches) {
                continue;
            }
            let from = points.t_ms.partition_point(|t| *t <= selection.after_ms);
            let to = points.t_ms.partition_point(|t| *t <= selection.until_ms);
            let selected: SeriesPoints = (from..to.max(from)).filter_map(|index| points.get(index)).collect();
            if !selected.is_empty() {
                out.push((labels.clone(), selected));
            }
        }
        Ok(out)
    }
}

/// A test target that evaluates queries in memory, with the options that Prometheus uses in its tests.
#[derive(Clone, Debug, Default)]
pub struct LocalTarget {
    storage: MemoryStorage,
    annotation_positions: bool,
}

impl LocalTarget {
    /// Creates a target whose annotations include their position in the query, as in the HTTP API.
    #[must_use]
    pub fn with_annotation_positions() -> Self {
        Self { annotation_positions: true, ..Self::default() }
    }
}

/// The per-query sample limit of the Prometheus test engine.
const MAX_SAMPLES: u64 = 10_000;

/// Returns options that enable every language feature.
pub(super) fn parser_options() -> ParserOptions {
    ParserOptions { experimental_functions: true, ..ParserOptions::default() }
}

impl TestTarget for LocalTarget {
    fn clear(&mut self) {
        self.storage.clear();
    }

    fn load(&mut self, series: &[LoadedSeries]) {
        series.iter().for_each(|series| self.storage.insert(&series.labels, &series.points));
    }

    fn query(&mut self, query: &str, grid: EvalGrid, _instant: bool) -> QueryOutcome {
        let expr = parse(query, &parser_options()).map_err(|error| error.to_string())?;
        let options = EvalOptions {
            delayed_name_removal: true,
            start_timestamps: true,
            max_samples: MAX_SAMPLES,
            query_text: self.annotation_positions.then(|| query.into()),
            ..EvalOptions::new(grid)
        };
        let evaluated = evaluate(&expr, grid, &self.storage, &NoRemoteParts, &options)
            .map_err(|error| error.to_string())?;
        Ok((evaluated.value, evaluated.annotations))
    }

    fn has_histograms(&self, query: &str) -> bool {
        let Ok(expr) = parse(query, &parser_options()) else { return false };
        expr.selectors().iter().any(|selector| {
            self.storage.series.iter().any(|(labels, points)| {
                let matches = |m: &tricord_model::Matcher| m.matches(labels.get(&m.name).unwrap_or(""));
                !points.histograms.is_empty() && selector.matchers.iter().all(matches)
            })
        })
    }
}
