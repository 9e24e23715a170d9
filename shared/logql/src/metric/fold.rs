//! Aggregates log lines into mergeable states on a data node.
//!
//! Each step has a window that covers the range before it, so with a long range a line contributes to many
//! steps. Lines that contribute to the same steps share a bucket, and each line only updates its own bucket.
//! The windows are assembled from the buckets later.

use std::collections::{HashMap, VecDeque};
use std::mem::size_of;

use foldhash::fast::RandomState;
use tricord_series::StepGrid;

use super::folded::{Bucket, Folded, FoldedSeries};
use super::key::Projection;
use super::state::{Kind, Sample, State};
use super::{EvalError, Part};
use crate::ast::RangeOp;
use crate::pipeline::{LineLabels, Needs};

const ERROR: &str = "__error__";

/// Accumulates the lines of one range aggregation into buckets per series.
#[derive(Debug)]
pub struct Folder {
    kind: Kind,
    counts_bytes: bool,
    projection: Projection,
    windows: Windows,
    places: HashMap<Box<[u8]>, usize, RandomState>,
    series: Vec<Series>,
    /// Buffer for the encoded labels of the current line.
    key: Vec<u8>,
    /// The encoded labels and the series index of the previous line.
    last: Option<(Vec<u8>, usize)>,
    bytes: usize,
}

/// The buckets of one series, in step order.
#[derive(Debug)]
struct Series {
    buckets: VecDeque<Bucket>,
    /// Index of the most recently used bucket. The next line usually belongs to this bucket or the one after
    /// it.
    near: usize,
}

impl Series {
    /// Returns the index of the bucket for `steps`, or its insertion point as `Err`, like a binary search.
    fn find(&self, steps: (u32, u32)) -> Result<usize, usize> {
        let at = |place: usize| self.buckets.get(place).map(Bucket::steps);
        let Some(near) = at(self.near) else {
            return self.buckets.binary_search_by_key(&steps, Bucket::steps);
        };
        // There is usually one bucket per step, so try the predicted index first.
        let guess = (self.near as i64 + i64::from(steps.0) - i64::from(near.0)).max(0) as usize;
        match (at(guess), at(guess + 1)) {
            (Some(found), _) if found == steps => Ok(guess),
            (Some(before), None) if before < steps => Err(guess + 1),
            _ => self.buckets.binary_search_by_key(&steps, Bucket::steps),
        }
    }
}

/// Identifies a series within a [`Folder`].
#[derive(Clone, Copy, Debug)]
pub struct Place(usize);

/// Maps a timestamp to the steps whose windows contain it.
#[derive(Clone, Copy, Debug)]
struct Windows {
    /// The end times of the windows: the query's grid, shifted by the offset.
    grid: StepGrid,
    range_ns: i64,
    /// The last lookup as `(after, until, steps)`. Every timestamp in `(after, until]` maps to the same
    /// `steps`.
    near: (i64, i64, Option<(u32, u32)>),
}

impl Windows {
    fn new(part: &Part, steps: StepGrid) -> Self {
        let start_ns = steps.start_ns.saturating_sub(part.range.offset_ns);
        Self {
            grid: StepGrid::with_points(start_ns, steps.step_ns.max(1), steps.points),
            range_ns: part.range.range_ns.max(0),
            near: (0, 0, None),
        }
    }

    /// Returns the first and last step whose window `(step - range, step]` contains `time_ns`.
    #[inline]
    fn steps_of(&mut self, time_ns: i64) -> Option<(u32, u32)> {
        let (after, until, steps) = self.near;
        if after < time_ns && time_ns <= until {
            return steps;
        }
        let steps = self.find(time_ns);
        // The result only changes where a window starts or ends, so cache it between the two nearest
        // boundaries.
        let until = |after_ns: i64| ceiling(time_ns.saturating_sub(after_ns), self.grid.step_ns);
        let ends = [self.grid.start_ns, self.grid.start_ns.saturating_sub(self.range_ns)]
            .map(|from_ns| until(from_ns).saturating_mul(self.grid.step_ns).saturating_add(from_ns));
        let until = ends[0].min(ends[1]);
        self.near = (ends[0].max(ends[1]).saturating_sub(self.grid.step_ns), until, steps);
        steps
    }

    fn find(&self, time_ns: i64) -> Option<(u32, u32)> {
        let after = time_ns.saturating_sub(self.grid.start_ns);
        let from = ceiling(after, self.grid.step_ns).max(0);
        let to = ceiling(after.saturating_add(self.range_ns), self.grid.step_ns) - 1;
        let to = to.min(i64::try_from(self.grid.points).unwrap_or(i64::MAX) - 1);
        if from > to { None } else { Some((u32::try_from(from).ok()?, u32::try_from(to).ok()?)) }
    }
}

fn ceiling(dividend: i64, divisor: i64) -> i64 {
    dividend.div_euclid(divisor) + i64::from(dividend.rem_euclid(divisor) != 0)
}

impl Folder {
    /// Creates an empty aggregator for `aggregation` over the query's `steps`.
    #[must_use]
    pub fn new(part: &Part, steps: StepGrid) -> Self {
        Self {
            kind: Kind::of(&part.range),
            counts_bytes: matches!(part.range.op, RangeOp::Bytes | RangeOp::BytesRate),
            projection: Projection::new(part),
            windows: Windows::new(part, steps),
            places: HashMap::default(),
            series: Vec::new(),
            key: Vec::new(),
            last: None,
            bytes: 0,
        }
    }

    /// Returns the time range of the lines that affect the result, in nanoseconds. The start is exclusive and
    /// the end is inclusive.
    #[must_use]
    pub fn times(&self) -> (i64, i64) {
        (self.windows.grid.start_ns.saturating_sub(self.windows.range_ns), self.windows.grid.end_ns)
    }

    /// Returns the labels that the pipeline must provide.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.projection.needs()
    }

    /// Returns the approximate memory usage so far. It grows with the number of series times steps, or with
    /// the number of lines for functions that keep every value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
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
        bytes: usize,
        value: Option<f64>,
    ) -> Result<Option<Place>, EvalError> {
        let Some(steps) = self.windows.steps_of(time_ns) else { return Ok(None) };
        self.check(labels)?;
        let place = self.place(labels);
        let sample = Sample { time_ns, order, value: value.unwrap_or_default() };
        self.add(place, steps, sample, if self.counts_bytes { bytes as u64 } else { 1 });
        Ok(Some(Place(place)))
    }

    /// Adds precomputed counts to an existing series. Each entry is a timestamp, a number of lines and their
    /// total bytes.
    pub fn count(&mut self, place: Place, mut lines: &[(i64, u64, u64)]) {
        while let Some((time_ns, ..)) = lines.first() {
            let steps = self.windows.steps_of(*time_ns);
            let (after, until, _) = self.windows.near;
            let is_near = |(time_ns, ..): &&(i64, u64, u64)| after < *time_ns && *time_ns <= until;
            let (counted, rest) = lines.split_at(lines.iter().take_while(is_near).count().max(1));
            if let Some(steps) = steps {
                let amount =
                    |(_, lines, bytes): &(i64, u64, u64)| if self.counts_bytes { *bytes } else { *lines };
                let amount = counted.iter().map(amount).sum();
                self.add(place.0, steps, Sample { time_ns: *time_ns, order: 0, value: 0.0 }, amount);
            }
            lines = rest;
        }
    }

    /// Adds the unwrapped value of one line to an existing series.
    pub fn again(&mut self, place: Place, time_ns: i64, order: u64, value: f64) {
        if let Some(steps) = self.windows.steps_of(time_ns) {
            self.add(place.0, steps, Sample { time_ns, order, value }, 1);
        }
    }

    /// Returns whether every window boundary is a multiple of `unit_ns`. If so, all lines in one such
    /// interval contribute to the same steps, so they can be counted together.
    #[must_use]
    pub fn is_by(&self, unit_ns: i64) -> bool {
        let Windows { grid, range_ns, .. } = self.windows;
        grid.start_ns % unit_ns == 0
            && range_ns % unit_ns == 0
            && (grid.points == 1 || grid.step_ns % unit_ns == 0)
    }

    /// Rejects a line with a pipeline error, unless the query groups by `__error__`.
    fn check(&self, labels: &LineLabels) -> Result<(), EvalError> {
        match labels.get(ERROR) {
            Some(error) if !error.is_empty() && !self.projection.names(ERROR) => {
                Err(error_of_line(error, labels))
            }
            _ => Ok(()),
        }
    }

    /// Returns the index of the line's series, and creates the series if it is new. Consecutive lines usually
    /// belong to the same series, so the previous line is checked first.
    fn place(&mut self, labels: &LineLabels) -> usize {
        self.key.clear();
        self.projection.pack(labels, &mut self.key);
        if let Some((key, place)) = &self.last
            && *key == self.key
        {
            return *place;
        }
        let place = match self.places.get(self.key.as_slice()) {
            Some(place) => *place,
            None => {
                let place = self.series.len();
                self.places.insert(self.key.as_slice().into(), place);
                // In high-cardinality queries, most series have only one or two lines.
                let buckets = VecDeque::with_capacity(1);
                self.bytes += size_of::<(Box<[u8]>, usize, Series)>() + self.key.len();
                self.bytes += buckets.capacity() * size_of::<Bucket>();
                self.series.push(Series { buckets, near: 0 });
                place
            }
        };
        let (last, at) = self.last.get_or_insert_default();
        last.clone_from(&self.key);
        *at = place;
        place
    }

    fn add(&mut self, place: usize, (from, to): (u32, u32), sample: Sample, amount: u64) {
        let series = &mut self.series[place];
        let found = series.find((from, to));
        series.near = found.unwrap_or_else(|at| at);
        let buckets = &mut series.buckets;
        match found {
            Ok(at) => {
                let state = &mut buckets[at].state;
                let before = state.heap_bytes();
                state.add(sample, amount);
                self.bytes += state.heap_bytes() - before;
            }
            Err(at) => {
                let state = State::new(self.kind, sample, amount);
                self.bytes += state.heap_bytes();
                let before = buckets.capacity();
                buckets.insert(at, Bucket { from, to, state });
                self.bytes += (buckets.capacity() - before) * size_of::<Bucket>();
            }
        }
    }

    /// Returns the accumulated states, sorted by series key.
    #[must_use]
    pub fn finish(mut self) -> Folded {
        let mut series: Vec<FoldedSeries> = self
            .places
            .into_iter()
            .map(|(key, place)| FoldedSeries {
                key,
                buckets: std::mem::take(&mut self.series[place].buckets).into(),
            })
            .collect();
        series.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Folded { series }
    }
}

/// Builds an error that includes the line's labels, so that the user can fix the query.
fn error_of_line(error: &str, labels: &LineLabels) -> EvalError {
    let pairs: Vec<String> = labels.iter().map(|(name, value, _)| format!("{name}={value:?}")).collect();
    EvalError::Data(format!(
        "pipeline error {error:?} on a line with the labels {{{}}}: leave such lines out with | {ERROR}=\"\"",
        pairs.join(", ")
    ))
}
