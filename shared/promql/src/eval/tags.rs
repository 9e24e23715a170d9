//! Joins tags to the results of selectors and of functions over range selectors.
//!
//! Each step gets the tags that are valid at the time that the selector reads, as in a join with an info
//! metric. A series whose tags change is split after the range function has run, so that `rate` still sees
//! all samples in its window.

use std::ops::Range;

use tricord_model::{Labels, Matcher, SeriesPoints};

use super::selector::TimeModifiers;
use super::{Evaluator, Result, merge_same_labels};
use crate::ast::{Call, ExprKind, VectorSelector};
use crate::functions::Function;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn};

impl Evaluator<'_> {
    /// Like [`Evaluator::select`], but `matchers` may refer to tags. Returns the series that match at any
    /// time, without their tags.
    pub(super) fn select_with_tags(
        &mut self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
    ) -> Result<Vec<(Labels, SeriesPoints)>> {
        let options = self.options;
        let Some(tags) = &options.tags else { return self.select(matchers, after_ms, until_ms) };
        let mut series = Vec::new();
        for selector in tags.preselect(matchers) {
            series.extend(self.select(&selector, after_ms, until_ms)?);
        }
        if matchers.iter().any(|matcher| tags.is_tag(&matcher.name)) {
            series.retain(|(labels, _)| !tags.matching_versions(labels, matchers).is_empty());
        }
        Ok(series)
    }

    /// Adds the tags to the columns that were computed from `selector`, and removes the values at which the
    /// selector's tag matchers are not satisfied.
    pub(super) fn join_tags(
        &self,
        columns: Vec<SeriesColumn>,
        selector: &VectorSelector,
        grid: EvalGrid,
    ) -> Result<Vec<SeriesColumn>> {
        let Some(tags) = &self.options.tags else { return Ok(columns) };
        let time_modifiers = self.resolve_time_modifiers(selector)?;
        let mut joined = Vec::with_capacity(columns.len());
        for column in columns {
            self.check_cancelled()?;
            let mut versions = tags.matching_versions(&column.labels, &selector.matchers);
            self.check_cells(joined.len() + versions.len(), grid.steps())?;
            let Some((last_labels, last_validity)) = versions.pop() else { continue };
            for (labels, validity) in versions {
                let version = SeriesColumn { labels, ..column.clone() };
                joined.extend(restrict(version, &validity, time_modifiers, grid));
            }
            let version = SeriesColumn { labels: last_labels, ..column };
            joined.extend(restrict(version, &last_validity, time_modifiers, grid));
        }
        joined.sort_by(|a, b| a.labels.cmp(&b.labels));
        merge_same_labels(joined)
    }

    /// Joins the tags to the result of a function whose argument at `range_index` is a range vector.
    pub(super) fn join_tags_to_range_call(
        &self,
        value: QueryValue,
        call: &Call,
        range_index: usize,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        match (value, &call.args[range_index].without_parens().kind) {
            (QueryValue::Vector(columns), ExprKind::MatrixSelector(matrix))
                if call.func != Function::AbsentOverTime =>
            {
                self.join_tags(columns, &matrix.selector, grid).map(QueryValue::Vector)
            }
            // The series of a subquery already have their tags.
            (value, _) => Ok(value),
        }
    }

    /// Returns `labels` with their tags at `time_ms`, or `None` if they do not satisfy the selector then.
    pub(super) fn tagged_labels(
        &self,
        labels: &Labels,
        selector: &VectorSelector,
        time_ms: i64,
    ) -> Option<Labels> {
        let Some(tags) = &self.options.tags else { return Some(labels.clone()) };
        Some(tags.labels_at(labels, time_ms)).filter(|tagged| tags.satisfies(tagged, &selector.matchers))
    }
}

/// Removes the values that are read outside `validity`. Returns `None` if no value remains.
fn restrict(
    mut column: SeriesColumn,
    validity: &Range<i64>,
    time_modifiers: TimeModifiers,
    grid: EvalGrid,
) -> Option<SeriesColumn> {
    let is_valid = |step: usize| validity.contains(&time_modifiers.time(grid, step));
    for (_, value) in column.floats.iter_mut().enumerate().filter(|(step, _)| !is_valid(*step)) {
        *value = ABSENT;
    }
    column.histograms.retain(|(step, _)| is_valid(*step as usize));
    (!column.is_empty()).then_some(column)
}
