//! `count_values`: counts the series that have each value.
//!
//! Each distinct value creates a group, and most values occur at only a few steps, so groups are stored
//! sparsely. If `count_values` is the root of the query and its columns would be mostly empty, the result
//! stays sparse. Otherwise the groups are converted to columns, and the memory limit is checked before any
//! column is allocated.

use std::collections::HashMap;

use tricord_model::{Labels, Points, Sample};

use super::{EvalError, Evaluator, PartialSpec, Result};
use crate::aggregate::{GroupState, StepStates, group_labels_of_value};
use crate::text::float_f;
use crate::value::{ABSENT, Column, Grid, is_absent};

/// The approximate memory cost of a group in samples, excluding its value label.
const SAMPLES_PER_GROUP: u64 = 16;
/// The number of label bytes that use about as much memory as one sample.
const TEXT_PER_SAMPLE: u64 = 16;
/// The memory budget for groups, in samples, that applies even if the sample limit is lower.
const LEAST_ROOM: u64 = 2 << 20;

/// One output group of `count_values`.
pub(super) struct Counted {
    labels: Labels,
    /// The steps at which the value occurs, repeated once for each series that has it.
    steps: Vec<u32>,
}

/// The groups in insertion order, with an index by labels.
struct Groups {
    list: Vec<Counted>,
    places: HashMap<Labels, usize, foldhash::fast::RandomState>,
    /// The remaining memory budget for new groups, in samples.
    room: u64,
}

impl Groups {
    /// Returns the index of the group with `labels`, creating it if the budget allows. `text` is the
    /// formatted sample value.
    fn place(&mut self, labels: Labels, text: &str) -> Result<usize> {
        if let Some(place) = self.places.get(&labels) {
            return Ok(*place);
        }
        let taken = SAMPLES_PER_GROUP + text.len() as u64 / TEXT_PER_SAMPLE;
        let left = self.room.checked_sub(taken);
        self.room = left.ok_or(EvalError::TooManySamples("query execution"))?;
        self.places.insert(labels.clone(), self.list.len());
        self.list.push(Counted { labels, steps: vec![] });
        Ok(self.list.len() - 1)
    }
}

impl Evaluator<'_> {
    /// Computes the `count_values` groups of `columns`, sorted by labels.
    pub(super) fn count_values(
        &self,
        spec: &PartialSpec,
        label: &str,
        columns: Vec<Column>,
    ) -> Result<Vec<Counted>> {
        let room = self.options.max_samples.max(LEAST_ROOM);
        let mut groups = Groups { list: vec![], places: HashMap::default(), room };
        for column in columns {
            self.check_cancelled()?;
            let labels = |text: &str| group_labels_of_value(&column.labels, &spec.grouping, label, text);
            // Cache the previous group, because a series often has the same value at consecutive steps.
            let mut last: Option<(u64, usize)> = None;
            for (step, value) in column.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value)) {
                let place = match last {
                    Some((bits, place)) if bits == value.to_bits() => place,
                    _ => {
                        let text = float_f(*value);
                        groups.place(labels(&text), &text)?
                    }
                };
                last = Some((value.to_bits(), place));
                groups.list[place].steps.push(step as u32);
            }
            for (step, histogram) in &column.histograms {
                let text = crate::histogram::describe(histogram);
                let place = groups.place(labels(&text), &text)?;
                groups.list[place].steps.push(*step);
            }
        }
        let mut list = groups.list;
        list.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        list.iter_mut().for_each(|group| group.steps.sort_unstable());
        Ok(list)
    }
}

/// Returns whether dense columns would use much more memory than the samples of the groups.
pub(super) fn mostly_empty(groups: &[Counted], steps: usize) -> bool {
    let samples: usize = groups.iter().map(|group| group.steps.len()).sum();
    groups.len().saturating_mul(steps) / 8 > samples
}

impl Counted {
    /// Returns each step at which the value occurs, with the number of series that have it.
    fn counts(&self) -> impl Iterator<Item = (usize, u64)> {
        self.steps.chunk_by(|a, b| a == b).map(|same| (same[0] as usize, same.len() as u64))
    }

    /// Converts the group to a series of samples.
    pub(super) fn into_points(self, grid: Grid) -> (Labels, Points) {
        let points =
            self.counts().map(|(step, count)| Sample::float(grid.time(step), count as f64)).collect();
        (self.labels, points)
    }

    /// Converts the group to a dense column.
    pub(super) fn into_column(self, steps: usize) -> Column {
        let mut floats = vec![ABSENT; steps];
        self.counts().for_each(|(step, count)| floats[step] = count as f64);
        Column { labels: self.labels, drop_name: false, floats, histograms: vec![] }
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
