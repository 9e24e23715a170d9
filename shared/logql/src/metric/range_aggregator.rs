//! Aggregates log lines into mergeable states on a data node.
//!
//! Each step has a window that covers the range before it, so with a long range a line contributes to many
//! steps. Lines that contribute to the same steps share a bucket, and each line only updates its own bucket.
//! The windows are assembled from the buckets later.

use std::collections::{HashMap, VecDeque};
use std::mem::size_of;

use foldhash::fast::RandomState;
use tricord_model::allocation;
use tricord_model::codec::Writer;
use tricord_series::StepGrid;

use super::key::LabelProjection;
use super::partial_series::{BucketedSeries, PartialSeries, StepBucket};
use super::state::{BucketState, LineSample, StateKind};
use super::{EvalError, PushedAggregation};
use crate::ast::RangeOp;
use crate::pipeline::{LineLabels, RequiredLabels};

const ERROR_LABEL: &str = "__error__";

/// Accumulates the lines of one range aggregation into buckets per series.
#[derive(Debug)]
pub struct RangeAggregator {
    kind: StateKind,
    counts_bytes: bool,
    projection: LabelProjection,
    windows: StepWindows,
    index_by_key: HashMap<Box<[u8]>, usize, RandomState>,
    series: Vec<SeriesBuckets>,
    /// Buffer for the encoded labels of the current line.
    key: Vec<u8>,
    /// The encoded labels and the series index of the previous line.
    previous: Option<(Vec<u8>, usize)>,
    memory_bytes: usize,
}

/// The buckets of one series, in step order.
#[derive(Debug)]
struct SeriesBuckets {
    buckets: VecDeque<StepBucket>,
    /// Index of the most recently used bucket. The next line usually belongs to this bucket or the one after
    /// it.
    last_bucket: usize,
}

impl SeriesBuckets {
    /// Returns the index of the bucket for `steps`, or its insertion point as `Err`, like a binary search.
    fn find_bucket(&self, steps: (u32, u32)) -> Result<usize, usize> {
        let steps_at = |index: usize| self.buckets.get(index).map(StepBucket::steps);
        let Some(last_steps) = steps_at(self.last_bucket) else {
            return self.buckets.binary_search_by_key(&steps, StepBucket::steps);
        };
        // There is usually one bucket per step, so try the predicted index first.
        let guess = (self.last_bucket as i64 + i64::from(steps.0) - i64::from(last_steps.0)).max(0) as usize;
        match (steps_at(guess), steps_at(guess + 1)) {
            (Some(found), _) if found == steps => Ok(guess),
            (Some(previous), None) if previous < steps => Err(guess + 1),
            _ => self.buckets.binary_search_by_key(&steps, StepBucket::steps),
        }
    }
}

/// Identifies a series within a [`RangeAggregator`].
#[derive(Clone, Copy, Debug)]
pub struct SeriesIndex(usize);

/// Maps a timestamp to the steps whose windows contain it.
#[derive(Clone, Copy, Debug)]
struct StepWindows {
    /// The end times of the windows: the query's grid, shifted by the offset.
    grid: StepGrid,
    range_ns: i64,
    /// The last lookup as `(after, until, steps)`. Every timestamp in `(after, until]` maps to the same
    /// `steps`.
    cached: (i64, i64, Option<(u32, u32)>),
}

impl StepWindows {
    fn new(aggregation: &PushedAggregation, steps: StepGrid) -> Self {
        let start_ns = steps.start_ns.saturating_sub(aggregation.range.offset_ns);
        Self {
            grid: StepGrid::with_points(start_ns, steps.step_ns.max(1), steps.points),
            range_ns: aggregation.range.range_ns.max(0),
            cached: (0, 0, None),
        }
    }

    /// Returns the first and last step whose window `(step - range, step]` contains `time_ns`.
    #[inline]
    fn steps_for_time(&mut self, time_ns: i64) -> Option<(u32, u32)> {
        let (after, until, steps) = self.cached;
        if after < time_ns && time_ns <= until {
            return steps;
        }
        let steps = self.compute_steps(time_ns);
        // The result only changes where a window starts or ends, so cache it between the two nearest
        // boundaries.
        let steps_until = |after_ns: i64| div_ceil(time_ns.saturating_sub(after_ns), self.grid.step_ns);
        let next_boundaries = [self.grid.start_ns, self.grid.start_ns.saturating_sub(self.range_ns)]
            .map(|from_ns| steps_until(from_ns).saturating_mul(self.grid.step_ns).saturating_add(from_ns));
        let until = next_boundaries[0].min(next_boundaries[1]);
        self.cached =
            (next_boundaries[0].max(next_boundaries[1]).saturating_sub(self.grid.step_ns), until, steps);
        steps
    }

    fn compute_steps(&self, time_ns: i64) -> Option<(u32, u32)> {
        let since_start_ns = time_ns.saturating_sub(self.grid.start_ns);
        let from = div_ceil(since_start_ns, self.grid.step_ns).max(0);
        let to = div_ceil(since_start_ns.saturating_add(self.range_ns), self.grid.step_ns) - 1;
        let to = to.min(i64::try_from(self.grid.points).unwrap_or(i64::MAX) - 1);
        if from > to { None } else { Some((u32::try_from(from).ok()?, u32::try_from(to).ok()?)) }
    }
}

fn div_ceil(dividend: i64, divisor: i64) -> i64 {
    dividend.div_euclid(divisor) + i64::from(dividend.rem_euclid(divisor) != 0)
}

impl RangeAggregator {
    /// Creates an empty aggregator for `aggregation` over the query's `steps`.
    #[must_use]
    pub fn new(aggregation: &PushedAggregation, steps: StepGrid) -> Self {
        Self {
            kind: StateKind::for_aggregation(&aggregation.range),
            counts_bytes: matches!(aggregation.range.op, RangeOp::Bytes | RangeOp::BytesRate),
            projection: LabelProjection::new(aggregation),
            windows: StepWindows::new(aggregation, steps),
            index_by_key: HashMap::default(),
            series: Vec::new(),
            key: Vec::new(),
            previous: None,
            memory_bytes: 0,
        }
    }

    /// Returns the time range of the lines that affect the result, in nanoseconds. The start is exclusive and
    /// the end is inclusive.
    #[must_use]
    pub fn time_range(&self) -> (i64, i64) {
        (self.windows.grid.start_ns.saturating_sub(self.windows.range_ns), self.windows.grid.end_ns)
    }

    /// Returns the labels that the pipeline must provide.
    #[must_use]
    pub fn required_labels(&self) -> RequiredLabels {
        self.projection.required_labels()
    }

    /// Returns the approximate memory usage so far. It grows with the number of series times steps, or with
    /// the number of lines for functions that keep every value.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Adds a line that passed the pipeline. Lines may arrive in any order, and `order` breaks ties between
    /// equal timestamps. Returns the line's series, or `None` if the line is outside every window.
    ///
    /// # Errors
    /// Returns an [`EvalError`] if the line has a pipeline error and the query does not group by `__error__`.
    pub fn push(
        &mut self,
        labels: &LineLabels,
        time_ns: i64,
        order: u64,
        line_bytes: usize,
        value: Option<f64>,
    ) -> Result<Option<SeriesIndex>, EvalError> {
        let Some(steps) = self.windows.steps_for_time(time_ns) else { return Ok(None) };
        self.check_pipeline_error(labels)?;
        let series_index = self.intern_series(labels);
        let sample = LineSample { time_ns, order, value: value.unwrap_or_default() };
        self.add(series_index, steps, sample, if self.counts_bytes { line_bytes as u64 } else { 1 });
        Ok(Some(SeriesIndex(series_index)))
    }

    /// Adds precomputed counts to an existing series. Each entry is a timestamp, a number of lines and their
    /// total bytes.
    pub fn add_counts(&mut self, series_index: SeriesIndex, mut lines: &[(i64, u64, u64)]) {
        while let Some((time_ns, ..)) = lines.first() {
            let steps = self.windows.steps_for_time(*time_ns);
            let (after, until, _) = self.windows.cached;
            let has_same_steps = |(time_ns, ..): &&(i64, u64, u64)| after < *time_ns && *time_ns <= until;
            let (run, rest) = lines.split_at(lines.iter().take_while(has_same_steps).count().max(1));
            if let Some(steps) = steps {
                let amount =
                    |(_, lines, bytes): &(i64, u64, u64)| if self.counts_bytes { *bytes } else { *lines };
                let amount = run.iter().map(amount).sum();
                self.add(
                    series_index.0,
                    steps,
                    LineSample { time_ns: *time_ns, order: 0, value: 0.0 },
                    amount,
                );
            }
            lines = rest;
        }
    }

    /// Adds the unwrapped value of one line to an existing series.
    pub fn add_value(&mut self, series_index: SeriesIndex, time_ns: i64, order: u64, value: f64) {
        if let Some(steps) = self.windows.steps_for_time(time_ns) {
            self.add(series_index.0, steps, LineSample { time_ns, order, value }, 1);
        }
    }

    /// Adds the counts, sums, minima or maxima that another server has computed for one series. `labels` are
    /// the final labels of the series, sorted by name. Each point covers an interval that ends at its
    /// timestamp and has no window boundary inside it.
    pub fn add_aggregated<'a>(
        &mut self,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        points: impl IntoIterator<Item = (i64, f64)>,
    ) {
        self.key.clear();
        let mut out = Writer::new(&mut self.key);
        for (name, value) in labels {
            out.str(name);
            out.str(value);
        }
        for (time_ns, value) in points {
            if let Some(steps) = self.windows.steps_for_time(time_ns) {
                let series_index = self.intern_key();
                self.add(series_index, steps, LineSample { time_ns, order: 0, value }, value as u64);
            }
        }
    }

    /// Returns whether every window boundary is a multiple of `unit_ns`. If so, all lines in one such
    /// interval contribute to the same steps, so they can be counted together.
    #[must_use]
    pub fn is_aligned_to(&self, unit_ns: i64) -> bool {
        let StepWindows { grid, range_ns, .. } = self.windows;
        grid.start_ns % unit_ns == 0
            && range_ns % unit_ns == 0
            && (grid.points == 1 || grid.step_ns % unit_ns == 0)
    }

    /// Rejects a line with a pipeline error, unless the query groups by `__error__`.
    fn check_pipeline_error(&self, labels: &LineLabels) -> Result<(), EvalError> {
        match labels.get(ERROR_LABEL) {
            Some(error) if !error.is_empty() && !self.projection.selects_by_name(ERROR_LABEL) => {
                Err(pipeline_error(error, labels))
            }
            _ => Ok(()),
        }
    }

    /// Returns the index of the line's series, and creates the series if it is new. Consecutive lines usually
    /// belong to the same series, so the previous line is checked first.
    fn intern_series(&mut self, labels: &LineLabels) -> usize {
        self.key.clear();
        self.projection.encode_key(labels, &mut self.key);
        self.intern_key()
    }

    /// Returns the index of the series whose labels are in the key buffer.
    fn intern_key(&mut self) -> usize {
        if let Some((key, series_index)) = &self.previous
            && *key == self.key
        {
            return *series_index;
        }
        let series_index = match self.index_by_key.get(self.key.as_slice()) {
            Some(series_index) => *series_index,
            None => {
                let series_index = self.series.len();
                self.index_by_key.insert(self.key.as_slice().into(), series_index);
                // In high-cardinality queries, most series have only one or two lines.
                let buckets = VecDeque::with_capacity(1);
                self.memory_bytes += size_of::<(Box<[u8]>, usize, SeriesBuckets)>() + self.key.len();
                self.memory_bytes += buckets.capacity() * size_of::<StepBucket>();
                self.series.push(SeriesBuckets { buckets, last_bucket: 0 });
                series_index
            }
        };
        let (previous_key, previous_index) = self.previous.get_or_insert_default();
        previous_key.clone_from(&self.key);
        *previous_index = series_index;
        series_index
    }

    fn add(&mut self, series_index: usize, (from, to): (u32, u32), sample: LineSample, amount: u64) {
        let series = &mut self.series[series_index];
        let found = series.find_bucket((from, to));
        series.last_bucket = found.unwrap_or_else(|bucket_index| bucket_index);
        let buckets = &mut series.buckets;
        match found {
            Ok(bucket_index) => {
                let state = &mut buckets[bucket_index].state;
                let bytes_before = state.heap_bytes();
                state.add(sample, amount);
                self.memory_bytes += state.heap_bytes() - bytes_before;
            }
            Err(bucket_index) => {
                allocation::checkpoint();
                let state = BucketState::new(self.kind, sample, amount);
                self.memory_bytes += state.heap_bytes();
                let capacity_before = buckets.capacity();
                buckets.insert(bucket_index, StepBucket { from, to, state });
                self.memory_bytes += (buckets.capacity() - capacity_before) * size_of::<StepBucket>();
            }
        }
    }

    /// Returns the accumulated states, sorted by series key.
    #[must_use]
    pub fn finish(mut self) -> PartialSeries {
        let mut series: Vec<BucketedSeries> = self
            .index_by_key
            .into_iter()
            .map(|(key, series_index)| BucketedSeries {
                key,
                buckets: std::mem::take(&mut self.series[series_index].buckets).into(),
            })
            .collect();
        series.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        PartialSeries { series }
    }
}

/// Builds an error that includes the line's labels, so that the user can fix the query.
fn pipeline_error(error: &str, labels: &LineLabels) -> EvalError {
    let pairs: Vec<String> = labels.iter().map(|(name, value, _)| format!("{name}={value:?}")).collect();
    EvalError::Data(format!(
        "pipeline error {error:?} on a line with the labels {{{}}}; skip such lines with | \
         {ERROR_LABEL}=\"\"",
        pairs.join(", ")
    ))
}
