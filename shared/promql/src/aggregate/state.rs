//! The per-step aggregation state of one group, with its merge logic and encoding.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_model::allocation::charged_vec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{FloatHistogram, Labels, METRIC_NAME};
use tricord_series::Moments;

use super::HistogramSum;
use super::sums::ColumnSums;
use crate::ast::{AggregateOp, Grouping};
use crate::value::{ABSENT, SeriesColumn, is_absent};

/// The partial aggregation state of one group of series.
#[derive(Clone, Debug)]
pub struct GroupState {
    /// The grouping labels. They are also the result labels, except for aggregations that select series, such
    /// as `topk`.
    pub labels: Labels,
    /// Whether `__name__` is removed at the end of the query. Used with delayed name removal.
    pub drop_name: bool,
    /// The smallest metric name among the series that contributed a histogram, for annotations.
    pub(crate) histogram_name: Option<String>,
    pub(crate) steps: StepStates,
}

/// The error for states that belong to different aggregations or grids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("partial results of different aggregations cannot be merged")]
pub struct StateMismatchError;

/// The aggregation state at every step. The variant depends on the operator.
#[derive(Clone, Debug)]
pub(crate) enum StepStates {
    /// `sum` and `avg`.
    Sum(SumState),
    /// `count` and `count_values`.
    Count(Vec<u64>),
    /// `min`, `max` and `group`: a value or [`ABSENT`].
    Value(Vec<f64>),
    /// `stddev` and `stdvar`.
    Moments(Vec<Moments>),
    /// `quantile`: all values.
    Values(Vec<Vec<f64>>),
    /// `topk`, `bottomk`, `limitk` and `limit_ratio`: the series, with values only at the steps where they
    /// are selected.
    Series(Vec<SeriesColumn>),
}

/// The state of `sum` and `avg`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SumState {
    pub(crate) floats: ColumnSums,
    /// Histogram sums for the steps that have histograms, sorted by step.
    pub(crate) histograms: Vec<(u32, HistogramSum)>,
}

impl SumState {
    fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let floats = ColumnSums::decode(input)?;
        let mut histograms: Vec<(u32, HistogramSum)> = Vec::new();
        for _ in 0..input.count(2)? {
            let step = input.u32()?;
            if step as usize >= floats.len() || histograms.last().is_some_and(|(last, _)| *last >= step) {
                return Err(CodecError::Invalid("histogram steps are out of order or out of range"));
            }
            histograms.push((step, HistogramSum::decode(input)?));
        }
        Ok(Self { floats, histograms })
    }

    fn histogram_at(&mut self, step: u32) -> &mut HistogramSum {
        let index = match self.histograms.binary_search_by_key(&step, |(key, _)| *key) {
            Ok(index) => index,
            Err(index) => {
                self.histograms.insert(index, (step, HistogramSum::default()));
                index
            }
        };
        &mut self.histograms[index].1
    }
}

/// Returns the labels of the group that a series belongs to.
pub(crate) fn group_labels(labels: &Labels, grouping: &Grouping) -> Labels {
    let is_listed = |name: &str| grouping.labels.iter().any(|label| label == name);
    if grouping.without {
        labels.filtered(|name| name != METRIC_NAME && !is_listed(name))
    } else {
        labels.filtered(is_listed)
    }
}

/// Returns the group labels for `count_values`, which stores the sample `value` in `label`.
pub(crate) fn count_values_labels(labels: &Labels, grouping: &Grouping, label: &str, value: &str) -> Labels {
    let mut builder = labels.to_builder();
    builder.set(label, value);
    let is_listed = |name: &str| grouping.labels.iter().any(|label| label == name);
    if grouping.without {
        builder.finish().filtered(|name| name != METRIC_NAME && !is_listed(name))
    } else {
        builder.finish().filtered(|name| name == label || is_listed(name))
    }
}

impl StepStates {
    pub(crate) fn new(op: AggregateOp, steps: usize) -> Self {
        match op {
            AggregateOp::Sum | AggregateOp::Avg => {
                Self::Sum(SumState { floats: ColumnSums::new(steps), histograms: vec![] })
            }
            AggregateOp::Count | AggregateOp::CountValues => Self::Count(charged_vec(0, steps)),
            AggregateOp::Min | AggregateOp::Max | AggregateOp::Group => {
                Self::Value(charged_vec(ABSENT, steps))
            }
            AggregateOp::Stddev | AggregateOp::Stdvar => {
                Self::Moments(charged_vec(Moments::default(), steps))
            }
            AggregateOp::Quantile => Self::Values(charged_vec(vec![], steps)),
            AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk | AggregateOp::LimitRatio => {
                Self::Series(vec![])
            }
        }
    }

    /// Returns whether this is a valid state for `op` on a grid with `steps` steps.
    pub(crate) fn is_compatible(&self, op: AggregateOp, steps: usize) -> bool {
        let same_kind = std::mem::discriminant(self) == std::mem::discriminant(&Self::new(op, 0));
        same_kind
            && match self {
                Self::Sum(sums) => {
                    let histograms_fit = sums.histograms.iter().all(|(step, _)| (*step as usize) < steps);
                    sums.floats.len() == steps && histograms_fit
                }
                Self::Count(counts) => counts.len() == steps,
                Self::Value(values) => values.len() == steps,
                Self::Moments(moments) => moments.len() == steps,
                Self::Values(values) => values.len() == steps,
                Self::Series(columns) => columns.iter().all(|column| {
                    let histograms_fit = column.histograms.iter().all(|(step, _)| (*step as usize) < steps);
                    column.floats.len() == steps && histograms_fit
                }),
            }
    }

    /// Folds one float into the state. Does nothing for aggregations that select series.
    #[inline]
    pub(crate) fn fold_float(&mut self, op: AggregateOp, step: usize, value: f64) {
        match self {
            Self::Sum(sums) => sums.floats.add(step, value),
            Self::Count(counts) => counts[step] += 1,
            Self::Value(values) => values[step] = pick_extreme(op, values[step], value),
            Self::Moments(moments) => moments[step].add(value),
            Self::Values(values) => values[step].push(value),
            Self::Series(_) => {}
        }
    }

    /// Folds the floats of one series into the state. Does nothing for aggregations that select series.
    pub(crate) fn fold_floats(&mut self, op: AggregateOp, floats: &[f64]) {
        let present = || floats.iter().enumerate().filter(|(_, value)| !is_absent(**value));
        match self {
            Self::Sum(sums) => sums.floats.add_column(floats),
            Self::Count(counts) => {
                for (count, value) in counts.iter_mut().zip(floats) {
                    *count += u64::from(!is_absent(*value));
                }
            }
            _ => present().for_each(|(step, value)| self.fold_float(op, step, *value)),
        }
    }

    /// Folds a histogram into the state. Returns `false` if the aggregation ignores histograms.
    pub(crate) fn fold_histogram(
        &mut self,
        op: AggregateOp,
        step: usize,
        histogram: &Arc<FloatHistogram>,
    ) -> bool {
        match self {
            Self::Sum(sums) => {
                sums.histogram_at(step as u32).add(histogram);
                sums.floats.counts[step] += 1;
                true
            }
            Self::Count(counts) => {
                counts[step] += 1;
                true
            }
            Self::Value(values) if op == AggregateOp::Group => {
                values[step] = 1.0;
                true
            }
            _ => false,
        }
    }

    fn merge(&mut self, op: AggregateOp, other: Self) -> Result<(), StateMismatchError> {
        match (self, other) {
            (Self::Sum(target), Self::Sum(source)) if target.floats.len() == source.floats.len() => {
                target.floats.merge(&source.floats);
                source.histograms.iter().for_each(|(step, sum)| target.histogram_at(*step).merge(sum));
            }
            (Self::Count(target), Self::Count(source)) if target.len() == source.len() => {
                target.iter_mut().zip(source).for_each(|(a, b)| *a += b);
            }
            (Self::Value(target), Self::Value(source)) if target.len() == source.len() => {
                for (a, b) in target.iter_mut().zip(source).filter(|(_, b)| !is_absent(*b)) {
                    *a = pick_extreme(op, *a, b);
                }
            }
            (Self::Moments(target), Self::Moments(source)) if target.len() == source.len() => {
                target.iter_mut().zip(&source).for_each(|(a, b)| a.merge(b));
            }
            (Self::Values(target), Self::Values(source)) if target.len() == source.len() => {
                target.iter_mut().zip(source).for_each(|(a, b)| a.extend(b));
            }
            // The final selection runs later, over the candidates from all nodes.
            (Self::Series(target), Self::Series(source)) => target.extend(source),
            _ => return Err(StateMismatchError),
        }
        Ok(())
    }
}

/// Returns the value that `min` or `max` keeps, or 1 for `group`. Any number wins over NaN, and -0 is less
/// than +0.
fn pick_extreme(op: AggregateOp, old: f64, new: f64) -> f64 {
    if op == AggregateOp::Group {
        return 1.0;
    }
    if new.is_nan() {
        return if is_absent(old) { f64::NAN } else { old };
    }
    if old.is_nan() {
        return new;
    }
    let order = new.total_cmp(&old);
    let is_better = if op == AggregateOp::Max { order.is_gt() } else { order.is_lt() };
    if is_better { new } else { old }
}

impl GroupState {
    pub(crate) fn new(labels: Labels, op: AggregateOp, steps: usize) -> Self {
        Self { labels, drop_name: false, histogram_name: None, steps: StepStates::new(op, steps) }
    }

    /// Returns the approximate size of the values, in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match &self.steps {
            StepStates::Sum(sums) => sums.floats.len() * ColumnSums::STEP_BYTES,
            StepStates::Count(counts) => size_of_val(counts.as_slice()),
            StepStates::Value(values) => size_of_val(values.as_slice()),
            StepStates::Moments(moments) => size_of_val(moments.as_slice()),
            StepStates::Values(values) => values.iter().map(|values| size_of_val(values.as_slice())).sum(),
            StepStates::Series(columns) => {
                columns.iter().map(|column| size_of_val(column.floats.as_slice())).sum()
            }
        }
    }

    pub(crate) fn record_histogram_name(&mut self, name: &str) {
        if self.histogram_name.as_ref().is_none_or(|current| name < current.as_str()) {
            self.histogram_name = Some(name.to_owned());
        }
    }

    /// Sets the number of series at each step of a `count`, `sum` or `avg` state whose input another server
    /// has already aggregated. `counts` has one value per step, and [`ABSENT`] counts as 0.
    pub fn set_series_counts(&mut self, counts: &[f64]) {
        let stored = match &mut self.steps {
            StepStates::Count(stored) => stored,
            StepStates::Sum(sums) => &mut sums.floats.counts,
            _ => return,
        };
        stored.iter_mut().zip(counts).for_each(|(stored, count)| *stored = *count as u64);
    }

    /// Merges a state of the same group that was computed from other series.
    ///
    /// # Errors
    /// [`StateMismatchError`] if the states belong to different aggregations or grids.
    pub fn merge(&mut self, op: AggregateOp, other: Self) -> Result<(), StateMismatchError> {
        self.drop_name |= other.drop_name;
        if let Some(name) = &other.histogram_name {
            self.record_histogram_name(name);
        }
        self.steps.merge(op, other.steps)
    }

    /// Merges the groups of several partial results and returns them sorted by labels.
    ///
    /// # Errors
    /// [`StateMismatchError`] if the states belong to different aggregations or grids.
    pub fn merge_all(
        op: AggregateOp,
        parts: impl IntoIterator<Item = Vec<Self>>,
    ) -> Result<Vec<Self>, StateMismatchError> {
        let mut merged = MergedGroups::from_distinct(op, vec![]);
        parts.into_iter().try_for_each(|part| merged.add(part))?;
        Ok(merged.finish())
    }

    /// Appends the encoded state to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        self.labels.encode(out);
        out.u8(u8::from(self.drop_name) | (u8::from(self.histogram_name.is_some()) << 1));
        if let Some(name) = &self.histogram_name {
            out.str(name);
        }
        match &self.steps {
            StepStates::Sum(sums) => {
                out.u8(0);
                sums.floats.encode(out);
                out.u64(sums.histograms.len() as u64);
                for (step, sum) in &sums.histograms {
                    out.u64(u64::from(*step));
                    sum.encode(out);
                }
            }
            StepStates::Count(counts) => {
                out.u8(1);
                out.u64(counts.len() as u64);
                counts.iter().for_each(|count| out.u64(*count));
            }
            StepStates::Value(values) => {
                out.u8(2);
                out.u64(values.len() as u64);
                out.f64s(values);
            }
            StepStates::Moments(moments) => {
                out.u8(3);
                out.u64(moments.len() as u64);
                moments.iter().for_each(|moments| moments.encode(out));
            }
            StepStates::Values(values) => {
                out.u8(4);
                out.u64(values.len() as u64);
                for values in values {
                    out.u64(values.len() as u64);
                    out.f64s(values);
                }
            }
            StepStates::Series(columns) => {
                out.u8(5);
                out.u64(columns.len() as u64);
                columns.iter().for_each(|column| column.encode(out));
            }
        }
    }

    /// Decodes a state that was written by [`GroupState::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or invalid.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let labels = Labels::decode(input)?;
        let flags = input.u8()?;
        let histogram_name = if flags & 2 != 0 { Some(input.str()?.to_owned()) } else { None };
        Ok(Self { labels, drop_name: flags & 1 != 0, histogram_name, steps: decode_steps(input)? })
    }
}

/// Merges the groups of partial results incrementally, as they arrive.
#[derive(Debug)]
pub struct MergedGroups {
    op: AggregateOp,
    /// The groups in order of arrival. Each partial result is sorted, which makes the final sort cheap.
    groups: Vec<GroupState>,
    /// The index of each group. It is built only if there are several partial results.
    indexes: HashMap<Labels, usize, foldhash::fast::RandomState>,
}

impl MergedGroups {
    /// Starts with the groups of one partial result. Their label sets must be distinct.
    #[must_use]
    pub fn from_distinct(op: AggregateOp, groups: Vec<GroupState>) -> Self {
        Self { op, groups, indexes: HashMap::default() }
    }

    /// Merges the groups of another partial result.
    ///
    /// # Errors
    /// [`StateMismatchError`] if the states belong to different aggregations or grids.
    pub fn add(&mut self, part: Vec<GroupState>) -> Result<(), StateMismatchError> {
        if self.groups.is_empty() && part.is_sorted_by(|a, b| a.labels < b.labels) {
            self.groups = part;
            return Ok(());
        }

        let unindexed = self.groups.iter().enumerate().skip(self.indexes.len());
        self.indexes.extend(unindexed.map(|(index, group)| (group.labels.clone(), index)));

        for state in part {
            let index = *self.indexes.entry(state.labels.clone()).or_insert(self.groups.len());
            match self.groups.get_mut(index) {
                Some(group) => group.merge(self.op, state)?,
                None => self.groups.push(state),
            }
        }
        Ok(())
    }

    /// Returns the approximate size of the groups' values, in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        self.groups.iter().map(GroupState::value_bytes).sum()
    }

    /// Returns the merged groups, sorted by labels.
    #[must_use]
    pub fn finish(mut self) -> Vec<GroupState> {
        self.groups.sort_by(|a, b| a.labels.cmp(&b.labels));
        self.groups
    }
}

fn decode_steps(input: &mut Reader<'_>) -> Result<StepStates, CodecError> {
    let kind = input.u8()?;
    if kind == 0 {
        return Ok(StepStates::Sum(SumState::decode(input)?));
    }
    let steps = input.count(1)?;
    let step_range = 0..steps;
    Ok(match kind {
        1 => StepStates::Count(step_range.map(|_| input.u64()).collect::<Result<_, _>>()?),
        2 => StepStates::Value(input.f64s(steps)?),
        3 => StepStates::Moments(step_range.map(|_| Moments::decode(input)).collect::<Result<_, _>>()?),
        4 => {
            let mut values = Vec::with_capacity(steps);
            for _ in step_range {
                let count = input.count(8)?;
                values.push(input.f64s(count)?);
            }
            StepStates::Values(values)
        }
        5 => StepStates::Series(step_range.map(|_| SeriesColumn::decode(input)).collect::<Result<_, _>>()?),
        _ => return Err(CodecError::Invalid("unknown kind of aggregation state")),
    })
}
