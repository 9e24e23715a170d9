//! In-memory storage and PromQL evaluation for one rule test.

use std::collections::BTreeMap;

use tricord_model::{Labels, Matcher, Sample, SampleValue, SeriesPoints, is_stale};
use tricord_promql::ast::Expr;
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError, set_reset_hints};
use tricord_promql::value::EvalGrid;
use tricord_rules::{VectorElement, samples_at_step};

/// Stores the series of a test and evaluates PromQL over them.
#[derive(Debug)]
pub(super) struct TestEngine {
    series: BTreeMap<Labels, SeriesPoints>,
    /// The default step of subqueries.
    interval_ms: i64,
}

impl TestEngine {
    pub(super) fn new(interval_ms: i64) -> Self {
        Self { series: BTreeMap::new(), interval_ms }
    }

    /// Appends a sample, which must be newer than the last sample of its series. An exact duplicate of the
    /// last sample, or a staleness marker that is not newer, is ignored.
    pub(super) fn append(&mut self, labels: &Labels, sample: Sample) -> Result<(), String> {
        let points = self.series.entry(labels.clone()).or_default();
        if let Some(last) = points.len().checked_sub(1).and_then(|last| points.get(last))
            && last.t_ms >= sample.t_ms
        {
            let is_stale_marker = matches!(sample.value, SampleValue::Float(value) if is_stale(value));
            if is_stale_marker || last == sample {
                return Ok(());
            }
            if last.t_ms == sample.t_ms {
                return Err(format!("{labels} already has a different value at this timestamp"));
            }
            return Err(format!("out-of-order sample: {labels} already has a newer sample"));
        }
        let is_histogram = matches!(sample.value, SampleValue::Histogram(_));
        points.push(sample);
        if is_histogram {
            set_reset_hints(points);
        }
        Ok(())
    }

    /// Evaluates an expression at `time_ms`.
    pub(super) fn evaluate(&self, expr: &Expr, time_ms: i64) -> Result<Vec<VectorElement>, String> {
        let grid = EvalGrid::instant(time_ms);
        let options = EvalOptions { default_subquery_step_ms: self.interval_ms, ..EvalOptions::new(grid) };
        let evaluated =
            evaluate(expr, grid, self, &NoRemoteParts, &options).map_err(|error| error.to_string())?;
        samples_at_step(&evaluated.value, 0).map_err(|error| error.0)
    }

    /// Parses a query and evaluates it at `time_ms`.
    pub(super) fn query(&self, query: &str, time_ms: i64) -> Result<Vec<VectorElement>, String> {
        let expr = parse(query, &ParserOptions::default()).map_err(|error| error.to_string())?;
        self.evaluate(&expr, time_ms)
    }

    /// Returns all series with their samples.
    pub(super) fn series(&self) -> impl Iterator<Item = (&Labels, &SeriesPoints)> {
        self.series.iter()
    }
}

impl Storage for TestEngine {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let mut series = Vec::new();
        for (labels, points) in &self.series {
            let matches = |m: &Matcher| m.matches(labels.get(&m.name).unwrap_or_default());
            if !selection.matchers.iter().all(matches) {
                continue;
            }
            let from = points.t_ms.partition_point(|t| *t <= selection.after_ms);
            let to = points.t_ms.partition_point(|t| *t <= selection.until_ms);
            let selected: SeriesPoints = (from..to).filter_map(|index| points.get(index)).collect();
            if !selected.is_empty() {
                series.push((labels.clone(), selected));
            }
        }
        Ok(series)
    }
}
