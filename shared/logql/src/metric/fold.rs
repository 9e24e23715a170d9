//! Folds lines into states, on a data node.
//!
//! A window takes in what lies in a range before its step, so with a long range a line counts for many steps. Lines that
//! count for the same steps share a bucket, and a line touches that one alone; windows are put together afterwards.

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

/// Folds lines into states, on a data node.
#[derive(Debug)]
pub struct Folder {
    kind: Kind,
    counts_bytes: bool,
    projection: Projection,
    windows: Windows,
    places: HashMap<Box<[u8]>, usize, RandomState>,
    series: Vec<Series>,
    /// The labels of the line at hand, and those of the one before with the place of its series.
    key: Vec<u8>,
    last: Option<(Vec<u8>, usize)>,
    bytes: usize,
}

/// The buckets of a series, in the order of their steps.
#[derive(Debug)]
struct Series {
    buckets: VecDeque<Bucket>,
    /// The place of the last line's bucket: the next one mostly goes there or right behind.
    near: usize,
}

impl Series {
    /// The place of a bucket, or where it belongs.
    fn find(&self, steps: (u32, u32)) -> Result<usize, usize> {
        let at = |place: usize| self.buckets.get(place).map(Bucket::steps);
        let Some(near) = at(self.near) else {
            return self.buckets.binary_search_by_key(&steps, Bucket::steps);
        };
        // Mostly there is a bucket for each step.
        let guess = (self.near as i64 + i64::from(steps.0) - i64::from(near.0)).max(0) as usize;
        match (at(guess), at(guess + 1)) {
            (Some(found), _) if found == steps => Ok(guess),
            (Some(before), None) if before < steps => Err(guess + 1),
            _ => self.buckets.binary_search_by_key(&steps, Bucket::steps),
        }
    }
}

/// A series that a [`Folder`] has.
#[derive(Clone, Copy, Debug)]
pub struct Place(usize);

/// Which steps a time counts for.
#[derive(Clone, Copy, Debug)]
struct Windows {
    /// The ends of the windows: the query's grid, shifted by the offset.
    grid: StepGrid,
    range_ns: i64,
    /// The steps of the last time, and between which two it lay: after the first and up to the second they are the same.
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

    /// The first and the last step whose window `(step - range, step]` has the time.
    #[inline]
    fn steps_of(&mut self, time_ns: i64) -> Option<(u32, u32)> {
        let (after, until, steps) = self.near;
        if after < time_ns && time_ns <= until {
            return steps;
        }
        let steps = self.find(time_ns);
        // Windows begin and end at whole steps, but for what the range has beyond them.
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

/// The quotient, rounded up.
fn ceiling(dividend: i64, divisor: i64) -> i64 {
    dividend.div_euclid(divisor) + i64::from(dividend.rem_euclid(divisor) != 0)
}

impl Folder {
    /// Begins a part.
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

    /// The times of lines that matter, in nanoseconds: after the first, up to the second.
    #[must_use]
    pub fn times(&self) -> (i64, i64) {
        (self.windows.grid.start_ns.saturating_sub(self.windows.range_ns), self.windows.grid.end_ns)
    }

    /// Which labels of lines are looked at.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.projection.needs()
    }

    /// About how many bytes the states take so far; at most so many series times steps, except where a function needs
    /// every value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes a line that has come through the pipeline, with the bytes of its text. Lines may come in any order; `order`
    /// tells those of one time apart. Answers its series, unless its time counts for no step.
    ///
    /// # Errors
    /// [`EvalError`] where the line has an error that the query does not allow for.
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

    /// Counts lines of a series that it has already: their time, how many there are of it, and the bytes of their texts.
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

    /// Takes the number of one more line of a series that it has already.
    pub fn again(&mut self, place: Place, time_ns: i64, order: u64, value: f64) {
        if let Some(steps) = self.windows.steps_of(time_ns) {
            self.add(place.0, steps, Sample { time_ns, order, value }, 1);
        }
    }

    /// Whether lines of one part of time, as long as `unit_ns` and ending at a whole number of them, count for the same steps.
    #[must_use]
    pub fn is_by(&self, unit_ns: i64) -> bool {
        let Windows { grid, range_ns, .. } = self.windows;
        grid.start_ns % unit_ns == 0
            && range_ns % unit_ns == 0
            && (grid.points == 1 || grid.step_ns % unit_ns == 0)
    }

    /// Refuses a line with an error; but who groups by the error wants to see it.
    fn check(&self, labels: &LineLabels) -> Result<(), EvalError> {
        match labels.get(ERROR) {
            Some(error) if !error.is_empty() && !self.projection.names(ERROR) => {
                Err(error_of_line(error, labels))
            }
            _ => Ok(()),
        }
    }

    /// The place of a line's series. Lines of one series mostly follow each other.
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
                // Where there are very many series, most have a line or two.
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

    /// What came of all lines.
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

/// Names the error and the line's labels, so that the query can be mended.
fn error_of_line(error: &str, labels: &LineLabels) -> EvalError {
    let pairs: Vec<String> = labels.iter().map(|(name, value, _)| format!("{name}={value:?}")).collect();
    EvalError::Data(format!(
        "pipeline error {error:?} on a line with the labels {{{}}}: leave such lines out with | {ERROR}=\"\"",
        pairs.join(", ")
    ))
}
