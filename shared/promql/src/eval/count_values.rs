//! `count_values`: counts the series that have each value.
//!
//! Each distinct value creates a group, and most values occur at only a few steps, so groups are stored
//! sparsely. If `count_values` is the root of the query and its columns would be mostly empty, the result
//! stays sparse. Otherwise the groups are converted to columns, and the memory limit is checked before any
//! column is allocated.

use std::collections::HashMap;

use tricord_model::text::format_float;
use tricord_model::{Labels, Sample, SeriesPoints, allocation};

use super::{EvalError, Evaluator, PartialSpec, Result};
use crate::aggregate::{GroupState, StepStates, count_values_labels};
use crate::value::{ABSENT, EvalGrid, SeriesColumn, is_absent};

/// The approximate memory cost of a group in samples, excluding its value label.
const SAMPLES_PER_GROUP: u64 = 16;
/// The number of label bytes that use about as much memory as one sample.
const LABEL_BYTES_PER_SAMPLE: u64 = 16;
/// The memory budget for groups, in samples, that applies even if the sample limit is lower.
const MIN_GROUP_BUDGET: u64 = 2 << 20;

/// One output group of `count_values`.
pub(super) struct ValueGroup {
    labels: Labels,
    /// The steps at which the value occurs, repeated once for each series that has it.
    steps: Vec<u32>,
}

/// The groups in insertion order, with an index by labels.
struct ValueGroups {
    list: Vec<ValueGroup>,
    index_by_labels: HashMap<Labels, usize, foldhash::fast::RandomState>,
    /// The remaining memory budget for new groups, in samples.
    budget: u64,
}

impl ValueGroups {
    /// Returns the index of the group with `labels`, creating it if the budget allows. `text` is the
    /// formatted sample value.
    fn get_or_insert(&mut self, labels: Labels, text: &str) -> Result<usize> {
        if let Some(index) = self.index_by_labels.get(&labels) {
            return Ok(*index);
        }
        let cost = SAMPLES_PER_GROUP + text.len() as u64 / LABEL_BYTES_PER_SAMPLE;
        let remaining = self.budget.checked_sub(cost);
        self.budget = remaining.ok_or(EvalError::TooManySamples("query execution"))?;
        allocation::checkpoint();
        self.index_by_labels.insert(labels.clone(), self.list.len());
        self.list.push(ValueGroup { labels, steps: vec![] });
        Ok(self.list.len() - 1)
    }
}

impl Evaluator<'_> {
    /// Computes the `count_values` groups of `columns`, sorted by labels.
    pub(super) fn count_values(
        &self,
        spec: &PartialSpec,
        label: &str,
        columns: Vec<SeriesColumn>,
    ) -> Result<Vec<ValueGroup>> {
        let budget = self.options.max_samples.max(MIN_GROUP_BUDGET);
        let mut groups = ValueGroups { list: vec![], index_by_labels: HashMap::default(), budget };
        for column in columns {
            self.check_cancelled()?;
            let labels = |text: &str| count_values_labels(&column.labels, &spec.grouping, label, text);
            // Cache the previous group, because a series often has the same value at consecutive steps.
            let mut last: Option<(u64, usize)> = None;
            for (step, value) in column.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value)) {
                let index = match last {
                    Some((bits, index)) if bits == value.to_bits() => index,
                    _ => {
                        let text = format_float(*value);
                        groups.get_or_insert(labels(&text), &text)?
                    }
                };
                last = Some((value.to_bits(), index));
                groups.list[index].steps.push(step as u32);
            }
            for (step, histogram) in &column.histograms {
                let text = tricord_series::histogram::format_histogram(histogram);
                let index = groups.get_or_insert(labels(&text), &text)?;
                groups.list[index].steps.push(*step);
            }
        }
        let mut list = groups.list;
        list.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        list.iter_mut().for_each(|group| group.steps.sort_unstable());
        Ok(list)
    }
}

/// Returns whether dense columns would use much more memory than the samples of the groups.
pub(super) fn is_sparse(groups: &[ValueGroup], steps: usize) -> bool {
    let samples: usize = groups.iter().map(|group| group.steps.len()).sum();
    groups.len().saturating_mul(steps) / 8 > samples
}

impl ValueGroup {
    /// Returns each step at which the value occurs, with the number of series that have it.
    fn counts(&self) -> impl Iterator<Item = (usize, u64)> {
        self.steps.chunk_by(|a, b| a == b).map(|run| (run[0] as usize, run.len() as u64))
    }

    /// Converts the group to a series of samples.
    pub(super) fn into_points(self, grid: EvalGrid) -> (Labels, SeriesPoints) {
        let points =
            self.counts().map(|(step, count)| Sample::float(grid.time(step), count as f64)).collect();
        (self.labels, points)
    }

    /// Converts the group to a dense column.
    pub(super) fn into_column(self, steps: usize) -> SeriesColumn {
        let mut floats = vec![ABSENT; steps];
        self.counts().for_each(|(step, count)| floats[step] = count as f64);
        SeriesColumn { labels: self.labels, drop_name: false, floats, histograms: vec![] }
    }

    /// Converts the group to a mergeable state.
    pub(super) fn into_state(self, spec: &PartialSpec, steps: usize) -> GroupState {
        let mut counts = vec![0; steps];
        self.counts().for_each(|(step, count)| counts[step] = count);
        let mut state = GroupState::new(self.labels, spec.op, 0);
        state.steps = StepStates::Count(counts);
        state
    }
}
