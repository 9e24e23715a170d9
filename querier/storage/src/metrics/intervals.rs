//! Tracks which intervals of a delta series are included in its total, so that retries are ignored and late
//! increments still count.
//!
//! Clients send in parallel and retry failures, so increments arrive in any order, and can be hours late
//! after an outage. Adjacent intervals are merged into a *run*, and most series have only one run. If several
//! clients write the same series, their intervals overlap, so the most recent intervals are also tracked
//! individually.

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Sample, SampleValue};

/// Number of most recent intervals that are tracked individually.
const MAX_RECENT_INTERVALS: usize = 8;
/// Maximum number of runs. Beyond this, the oldest run is evicted.
const MAX_RUNS: usize = 16;
/// Maximum number of intervals that are tracked individually, including older ones that are adjacent to a run.
const MAX_TRACKED_INTERVALS: usize = MAX_RECENT_INTERVALS + 2 * MAX_RUNS;

const CONFLICTING_VALUE_REASON: &str =
    "interval was already counted with a different value; give each client a unique service.instance.id";
const OVERLAP_REASON: &str = "late increment overlaps other intervals and may be a duplicate; give each client a unique \
     service.instance.id";
const TOO_LATE_REASON: &str = "increment is too late for duplicate detection";

/// The time range that an increment covers, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeltaInterval {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

impl DeltaInterval {
    /// Returns the interval of an increment. Without a valid start timestamp, it is the millisecond before
    /// the end.
    pub(crate) fn from_increment(increment: &Sample) -> Self {
        Self::new(increment.start_ms, increment.t_ms)
    }

    pub(crate) fn new(start_ms: i64, end_ms: i64) -> Self {
        let is_usable = start_ms != 0 && start_ms < end_ms;
        Self { start_ms: if is_usable { start_ms } else { end_ms.saturating_sub(1) }, end_ms }
    }

    pub(crate) fn length_ms(&self) -> u64 {
        self.end_ms.abs_diff(self.start_ms)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.start_ms < other.end_ms && other.start_ms < self.end_ms
    }

    fn is_adjacent(&self, other: &Self) -> bool {
        self.end_ms == other.start_ms || self.start_ms == other.end_ms
    }

    fn contains(&self, other: &Self) -> bool {
        self.start_ms <= other.start_ms && other.end_ms <= self.end_ms
    }
}

/// Whether an increment is already included in the total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IntervalStatus {
    /// The increment has not been counted.
    New,
    /// The increment has been counted.
    Counted,
    /// The status cannot be determined, for this reason.
    Ambiguous(&'static str),
}

/// The intervals that are included in a total.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CountedIntervals {
    /// Merged adjacent intervals, sorted by end time.
    runs: SmallVec<[DeltaInterval; 1]>,
    /// The most recent intervals with the fingerprints of their values, sorted by end time. An older interval
    /// stays while it is adjacent to another client's run, because its retry would appear to continue that run.
    recent: Vec<(DeltaInterval, u64)>,
    /// Every counted interval that ends after this time is in `recent`.
    recent_after_ms: i64,
    /// End time of the last evicted run.
    evicted_until_ms: i64,
}

impl Default for CountedIntervals {
    fn default() -> Self {
        Self {
            runs: SmallVec::new(),
            recent: Vec::new(),
            recent_after_ms: i64::MIN,
            evicted_until_ms: i64::MIN,
        }
    }
}

impl CountedIntervals {
    /// Determines whether an increment has already been counted.
    pub(crate) fn status(&self, increment: &Sample) -> IntervalStatus {
        let interval = DeltaInterval::from_increment(increment);
        if let Some((_, counted)) = self.recent.iter().find(|(counted, _)| *counted == interval) {
            return if *counted == value_fingerprint(&increment.value) {
                IntervalStatus::Counted
            } else {
                IntervalStatus::Ambiguous(CONFLICTING_VALUE_REASON)
            };
        }
        if interval.end_ms > self.recent_after_ms {
            return IntervalStatus::New;
        }

        // An interval adjacent to a run is new, because it would otherwise be in that run or in `recent`.
        if self.runs.iter().any(|run| run.is_adjacent(&interval)) {
            return IntervalStatus::New;
        }

        let overlapping = || self.runs.iter().filter(|run| run.overlaps(&interval));
        match overlapping().any(|run| run.contains(&interval)) {
            true if overlapping().count() == 1 => IntervalStatus::Counted,
            true => IntervalStatus::Ambiguous(OVERLAP_REASON),
            false if interval.end_ms <= self.evicted_until_ms => IntervalStatus::Ambiguous(TOO_LATE_REASON),
            false => IntervalStatus::New,
        }
    }

    /// Returns the counted interval that ends last, if it is known.
    pub(crate) fn latest(&self) -> Option<DeltaInterval> {
        self.recent.last().map(|(interval, _)| *interval)
    }

    /// Records that an increment was counted.
    pub(crate) fn insert(&mut self, increment: &Sample) {
        let interval = DeltaInterval::from_increment(increment);
        let index = self.recent.partition_point(|(existing, _)| existing.end_ms <= interval.end_ms);
        self.recent.insert(index, (interval, value_fingerprint(&increment.value)));

        self.insert_run(interval);
        self.evict_old_intervals();
    }

    fn evict_old_intervals(&mut self) {
        let old_count = self.recent.len().saturating_sub(MAX_RECENT_INTERVALS);
        for index in (0..old_count).rev() {
            let (interval, _) = self.recent[index];
            let is_needed = self.runs.iter().any(|run| run.is_adjacent(&interval));
            let is_over_limit = index == 0 && self.recent.len() > MAX_TRACKED_INTERVALS;

            if !is_needed || is_over_limit {
                self.recent.remove(index);
                self.recent_after_ms = self.recent_after_ms.max(interval.end_ms);
            }
        }
    }

    fn insert_run(&mut self, mut run: DeltaInterval) {
        if let Some(index) = self.runs.iter().position(|existing| existing.end_ms == run.start_ms) {
            run.start_ms = self.runs.remove(index).start_ms;
        }
        if let Some(index) = self.runs.iter().position(|existing| existing.start_ms == run.end_ms) {
            run.end_ms = self.runs.remove(index).end_ms;
        }
        let index = self.runs.partition_point(|existing| existing.end_ms <= run.end_ms);
        self.runs.insert(index, run);
        if self.runs.len() > MAX_RUNS {
            self.evicted_until_ms = self.runs.remove(0).end_ms;
        }
    }

    /// Encodes the complete state.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.evicted_until_ms);
        out.u64(self.runs.len() as u64);
        for run in &self.runs {
            out.i64(run.start_ms);
            out.i64(run.end_ms);
        }

        out.i64(self.recent_after_ms);
        out.u64(self.recent.len() as u64);
        let mut previous_ms = self.recent_after_ms;
        for (interval, fingerprint) in &self.recent {
            out.i64(interval.start_ms.wrapping_sub(previous_ms));
            out.i64(interval.end_ms.wrapping_sub(interval.start_ms));
            // The low bytes of a float are zero for small integers, so swapping shortens the varint.
            out.u64(fingerprint.swap_bytes());
            previous_ms = interval.end_ms;
        }
    }

    /// Decodes the output of [`CountedIntervals::encode`].
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut decoded = Self { evicted_until_ms: input.i64()?, ..Self::default() };
        for _ in 0..input.count(2)? {
            decoded.runs.push(DeltaInterval { start_ms: input.i64()?, end_ms: input.i64()? });
        }

        // Rows from older versions end after the runs.
        if input.is_empty() {
            decoded.recent_after_ms = decoded.runs.last().map_or(decoded.evicted_until_ms, |run| run.end_ms);
            return Ok(decoded);
        }

        decoded.recent_after_ms = input.i64()?;
        let mut previous_ms = decoded.recent_after_ms;
        for _ in 0..input.count(3)? {
            let start_ms = previous_ms.wrapping_add(input.i64()?);
            let end_ms = start_ms.wrapping_add(input.i64()?);
            decoded.recent.push((DeltaInterval { start_ms, end_ms }, input.u64()?.swap_bytes()));
            previous_ms = end_ms;
        }
        Ok(decoded)
    }

    /// Creates a single run, for a total that was stored with only its start and end time.
    pub(crate) fn from_range(start_ms: i64, end_ms: i64) -> Self {
        let runs = SmallVec::from_elem(DeltaInterval::new(start_ms, end_ms), 1);
        Self { runs, recent_after_ms: end_ms, ..Self::default() }
    }
}

/// Returns a fingerprint that distinguishes increments with the same interval.
fn value_fingerprint(value: &SampleValue) -> u64 {
    match value {
        SampleValue::Float(value) => value.to_bits(),
        SampleValue::Histogram(histogram) => {
            histogram.count.to_bits().rotate_left(32) ^ histogram.sum.to_bits()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment(start_ms: i64, t_ms: i64) -> Sample {
        Sample { start_ms, ..Sample::float(t_ms, (t_ms - start_ms) as f64) }
    }

    fn counted_intervals(intervals: impl IntoIterator<Item = (i64, i64)>) -> CountedIntervals {
        let mut counted = CountedIntervals::default();
        for (start_ms, end_ms) in intervals {
            assert_eq!(
                counted.status(&increment(start_ms, end_ms)),
                IntervalStatus::New,
                "{start_ms} to {end_ms}"
            );
            counted.insert(&increment(start_ms, end_ms));
        }
        counted
    }

    /// Returns consecutive intervals of 10 ms.
    fn steps(from: i64, to: i64) -> impl Iterator<Item = (i64, i64)> {
        (from..to).map(|step| (step * 10, step * 10 + 10))
    }

    #[test]
    fn late_increment_fills_old_gap_once() {
        let mut counted =
            counted_intervals(steps(1, 500).filter(|(start_ms, _)| ![300, 2000, 2010].contains(start_ms)));
        assert_eq!(counted.runs.len(), 3);
        for start_ms in [2010, 300, 2000] {
            let late = increment(start_ms, start_ms + 10);
            assert_eq!(counted.status(&late), IntervalStatus::New);
            counted.insert(&late);
            assert_eq!(counted.status(&late), IntervalStatus::Counted);
        }
        assert_eq!(counted.runs.as_slice(), [DeltaInterval { start_ms: 10, end_ms: 5000 }]);
        assert!(
            steps(1, 500)
                .all(|(start, end)| counted.status(&increment(start, end)) == IntervalStatus::Counted)
        );
    }

    #[test]
    fn distinguishes_overlapping_clients() {
        // The intervals of two clients overlap and arrive slightly out of order.
        let mut all: Vec<(i64, i64)> = steps(1, 60).collect();
        all.extend(steps(1, 60).map(|(start_ms, end_ms)| (start_ms + 3, end_ms + 3)));
        all.sort_unstable_by_key(|(_, end_ms)| *end_ms);
        all.chunks_mut(3).for_each(<[_]>::reverse);
        let counted = counted_intervals(all);
        assert_eq!(counted.status(&increment(590, 600)), IntervalStatus::Counted);
        assert!(matches!(counted.status(&increment(100, 110)), IntervalStatus::Ambiguous(_)));
        let conflicting = Sample { start_ms: 590, ..Sample::float(600, 77.0) };
        assert_eq!(counted.status(&conflicting), IntervalStatus::Ambiguous(CONFLICTING_VALUE_REASON));
    }

    #[test]
    fn evicts_oldest_run_and_reports_too_late() {
        let counted = counted_intervals((1..40).map(|step| (step * 10, step * 10 + 5)));
        assert_eq!(counted.status(&increment(390, 395)), IntervalStatus::Counted);
        assert_eq!(counted.status(&increment(300, 305)), IntervalStatus::Counted);
        assert_eq!(counted.status(&increment(306, 309)), IntervalStatus::New);
        assert_eq!(counted.status(&increment(16, 19)), IntervalStatus::Ambiguous(TOO_LATE_REASON));
    }

    #[test]
    fn old_retry_does_not_continue_the_run_of_another_client() {
        let counted = counted_intervals([(10, 20), (20, 30), (15, 20)].into_iter().chain(steps(3, 50)));
        assert_eq!(counted.status(&increment(20, 30)), IntervalStatus::Counted);
        assert_eq!(counted.status(&increment(20, 25)), IntervalStatus::New);
        assert_eq!(counted.recent.len(), MAX_RECENT_INTERVALS + 1);
    }

    #[test]
    fn decodes_row_without_recent_intervals() {
        let mut bytes = Vec::new();
        let mut out = Writer::new(&mut bytes);
        out.i64(i64::MIN);
        out.u64(1);
        out.i64(10);
        out.i64(50);

        let decoded = CountedIntervals::decode(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(decoded, CountedIntervals::from_range(10, 50));
    }

    #[test]
    fn runs_survive_restart() {
        let counted = counted_intervals(steps(1, 50).filter(|(start_ms, _)| *start_ms != 200));
        let mut bytes = Vec::new();
        counted.encode(&mut Writer::new(&mut bytes));
        let mut decoded = CountedIntervals::decode(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(decoded, counted);
        assert_eq!(decoded.status(&increment(490, 500)), IntervalStatus::Counted);
        assert_eq!(decoded.status(&increment(200, 210)), IntervalStatus::New);
        assert_eq!(decoded.status(&increment(500, 510)), IntervalStatus::New);
        decoded.insert(&increment(200, 210));
        assert_eq!(decoded.runs, CountedIntervals::from_range(10, 500).runs);
    }
}
