//! Tracks which intervals of a delta series are included in its total, so that retries are ignored and late
//! increments still count.
//!
//! Clients send in parallel and retry failures, so increments arrive in any order, and can be hours late
//! after an outage. Adjacent intervals are merged into a *run*, and most series have only one run. If several
//! clients write the same series, their intervals overlap, so the most recent intervals are also tracked
//! individually.

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Sample, Value};

/// Maximum number of intervals that are tracked individually.
const MAX_LATEST: usize = 8;
/// Maximum number of runs. Beyond this, the oldest run is evicted.
const MAX_RUNS: usize = 16;

const OTHER_VALUE: &str = "its interval was counted with another value: does each sender have a \
                           service.instance.id of its own?";
const OVERLAPS: &str = "it comes late and overlaps others, so it cannot be told from a repeated one: does each sender \
                        have a service.instance.id of its own?";
const TOO_LATE: &str = "it comes too late to be told from a repeated one";

/// The time range that an increment covers, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interval {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

impl Interval {
    /// Returns the interval of an increment. Without a valid start timestamp, it is the millisecond before
    /// the end.
    pub(crate) fn of(increment: &Sample) -> Self {
        Self::new(increment.start_ms, increment.t_ms)
    }

    pub(crate) fn new(start_ms: i64, end_ms: i64) -> Self {
        let is_usable = start_ms != 0 && start_ms < end_ms;
        Self { start_ms: if is_usable { start_ms } else { end_ms.saturating_sub(1) }, end_ms }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.start_ms < other.end_ms && other.start_ms < self.end_ms
    }

    fn contains(&self, other: &Self) -> bool {
        self.start_ms <= other.start_ms && other.end_ms <= self.end_ms
    }
}

/// Whether an increment is already included in the total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// The increment has not been counted.
    No,
    /// The increment has been counted.
    Counted,
    /// The status cannot be determined, for this reason.
    Unclear(&'static str),
}

/// The intervals that are included in a total.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Intervals {
    /// Merged adjacent intervals, sorted by end time.
    runs: SmallVec<[Interval; 1]>,
    /// The most recent intervals with the fingerprints of their values, sorted by end time.
    latest: Vec<(Interval, u64)>,
    /// Every counted interval that ends after this time is in `recent`.
    all_after_ms: i64,
    /// End time of the last evicted run.
    forgotten_ms: i64,
}

impl Default for Intervals {
    fn default() -> Self {
        Self { runs: SmallVec::new(), latest: Vec::new(), all_after_ms: i64::MIN, forgotten_ms: i64::MIN }
    }
}

impl Intervals {
    /// Determines whether an increment has already been counted.
    pub(crate) fn find(&self, increment: &Sample) -> Known {
        let interval = Interval::of(increment);
        if let Some((_, known)) = self.latest.iter().find(|(known, _)| *known == interval) {
            return if *known == listed(&increment.value) {
                Known::Counted
            } else {
                Known::Unclear(OTHER_VALUE)
            };
        }
        if interval.end_ms > self.all_after_ms {
            return Known::No;
        }
        // An interval adjacent to a run is new, because it would otherwise have been merged into that run.
        let meets = |run: &Interval| run.end_ms == interval.start_ms || run.start_ms == interval.end_ms;
        if self.runs.iter().any(meets) {
            return Known::No;
        }
        let overlapping = || self.runs.iter().filter(|run| run.overlaps(&interval));
        match overlapping().any(|run| run.contains(&interval)) {
            true if overlapping().count() == 1 => Known::Counted,
            true => Known::Unclear(OVERLAPS),
            false if interval.end_ms <= self.forgotten_ms => Known::Unclear(TOO_LATE),
            false => Known::No,
        }
    }

    /// Records that an increment was counted.
    pub(crate) fn insert(&mut self, increment: &Sample) {
        let interval = Interval::of(increment);
        if interval.end_ms > self.all_after_ms {
            let at = self.latest.partition_point(|(known, _)| known.end_ms <= interval.end_ms);
            self.latest.insert(at, (interval, listed(&increment.value)));
            if self.latest.len() > MAX_LATEST {
                self.all_after_ms = self.latest.remove(0).0.end_ms;
            }
        }
        self.insert_run(interval);
    }

    fn insert_run(&mut self, mut run: Interval) {
        if let Some(at) = self.runs.iter().position(|known| known.end_ms == run.start_ms) {
            run.start_ms = self.runs.remove(at).start_ms;
        }
        if let Some(at) = self.runs.iter().position(|known| known.start_ms == run.end_ms) {
            run.end_ms = self.runs.remove(at).end_ms;
        }
        let at = self.runs.partition_point(|known| known.end_ms <= run.end_ms);
        self.runs.insert(at, run);
        if self.runs.len() > MAX_RUNS {
            self.forgotten_ms = self.runs.remove(0).end_ms;
        }
    }

    /// Encodes the runs. The individual recent intervals are not persisted.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.forgotten_ms);
        out.u64(self.runs.len() as u64);
        for run in &self.runs {
            out.i64(run.start_ms);
            out.i64(run.end_ms);
        }
    }

    /// Decodes the output of [`CountedIntervals::encode`].
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut read = Self { forgotten_ms: input.i64()?, ..Self::default() };
        for _ in 0..input.count(2)? {
            read.runs.push(Interval { start_ms: input.i64()?, end_ms: input.i64()? });
        }
        read.all_after_ms = read.runs.last().map_or(read.forgotten_ms, |run| run.end_ms);
        Ok(read)
    }

    /// Creates a single run, for a total that was stored with only its start and end time.
    pub(crate) fn whole(start_ms: i64, end_ms: i64) -> Self {
        let runs = SmallVec::from_elem(Interval::new(start_ms, end_ms), 1);
        Self { runs, all_after_ms: end_ms, ..Self::default() }
    }
}

/// Returns a fingerprint that distinguishes increments with the same interval.
fn listed(value: &Value) -> u64 {
    match value {
        Value::Float(value) => value.to_bits(),
        Value::Histogram(histogram) => histogram.count.to_bits().rotate_left(32) ^ histogram.sum.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment(start_ms: i64, t_ms: i64) -> Sample {
        Sample { start_ms, ..Sample::float(t_ms, (t_ms - start_ms) as f64) }
    }

    fn with(intervals: impl IntoIterator<Item = (i64, i64)>) -> Intervals {
        let mut known = Intervals::default();
        for (start_ms, end_ms) in intervals {
            assert_eq!(known.find(&increment(start_ms, end_ms)), Known::No, "{start_ms} to {end_ms}");
            known.insert(&increment(start_ms, end_ms));
        }
        known
    }

    /// Returns consecutive intervals of 10 ms.
    fn steps(from: i64, to: i64) -> impl Iterator<Item = (i64, i64)> {
        (from..to).map(|step| (step * 10, step * 10 + 10))
    }

    #[test]
    fn what_is_missing_long_ago_still_counts_once() {
        let mut known = with(steps(1, 500).filter(|(start_ms, _)| ![300, 2000, 2010].contains(start_ms)));
        assert_eq!(known.runs.len(), 3);
        for start_ms in [2010, 300, 2000] {
            let late = increment(start_ms, start_ms + 10);
            assert_eq!(known.find(&late), Known::No);
            known.insert(&late);
            assert_eq!(known.find(&late), Known::Counted);
        }
        assert_eq!(known.runs.as_slice(), [Interval { start_ms: 10, end_ms: 5000 }]);
        assert!(steps(1, 500).all(|(start, end)| known.find(&increment(start, end)) == Known::Counted));
    }

    #[test]
    fn several_senders_of_one_series_are_told_apart() {
        // The intervals of two clients overlap and arrive slightly out of order.
        let mut all: Vec<(i64, i64)> = steps(1, 60).collect();
        all.extend(steps(1, 60).map(|(start_ms, end_ms)| (start_ms + 3, end_ms + 3)));
        all.sort_unstable_by_key(|(_, end_ms)| *end_ms);
        all.chunks_mut(3).for_each(<[_]>::reverse);
        let known = with(all);
        assert_eq!(known.find(&increment(590, 600)), Known::Counted);
        assert!(matches!(known.find(&increment(100, 110)), Known::Unclear(_)));
        let other = Sample { start_ms: 590, ..Sample::float(600, 77.0) };
        assert_eq!(known.find(&other), Known::Unclear(OTHER_VALUE));
    }

    #[test]
    fn with_too_many_gaps_the_earliest_is_forgotten_and_said_so() {
        let known = with((1..40).map(|step| (step * 10, step * 10 + 5)));
        assert_eq!(known.find(&increment(390, 395)), Known::Counted);
        assert_eq!(known.find(&increment(300, 305)), Known::Counted);
        assert_eq!(known.find(&increment(306, 309)), Known::No);
        assert_eq!(known.find(&increment(16, 19)), Known::Unclear(TOO_LATE));
    }

    #[test]
    fn runs_outlive_a_restart() {
        let known = with(steps(1, 50).filter(|(start_ms, _)| *start_ms != 200));
        let mut bytes = Vec::new();
        known.encode(&mut Writer::new(&mut bytes));
        let mut read = Intervals::decode(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(read.find(&increment(490, 500)), Known::Counted);
        assert_eq!(read.find(&increment(200, 210)), Known::No);
        assert_eq!(read.find(&increment(500, 510)), Known::No);
        read.insert(&increment(200, 210));
        assert_eq!(read.runs, Intervals::whole(10, 500).runs);
    }
}
