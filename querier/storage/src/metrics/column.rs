//! Read access to the in-memory samples of one series in one window.

use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::{Exemplar, FloatHistogram, Points, Sample, Value};

use super::chunks::RowBytes;
use super::spilled::{Part, ReadAhead};
use super::stream::Floats;
use crate::Error;

/// A view of the samples of one series in WAL order. Timestamps may be out of order or duplicated.
#[derive(Clone, Copy)]
pub(crate) struct Column<'a> {
    /// Timestamps, as millisecond offsets from the window start, and float values. A histogram sample has the
    /// value 0.
    pub(super) floats: Floats<'a>,
    /// The spilled prefix of `floats`, or `None` if all samples are in memory.
    pub(super) spilled: Option<Part<'a>>,
    pub(super) rest: Option<&'a Rest>,
}

/// The samples and exemplars that remain in a column after a delete.
type Kept = (Vec<Sample>, Vec<Exemplar>);

/// The histograms, start timestamps and exemplars of a series.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest {
    /// Histograms with their sample indexes.
    histograms: Vec<(u32, Arc<FloatHistogram>)>,
    /// Each change of the start timestamp, with its sample index. A start timestamp repeats until the counter
    /// resets. Samples before the first entry have none.
    starts: SmallVec<[(u32, i64); 1]>,
    exemplars: Vec<Exemplar>,
}

impl<'a> Column<'a> {
    /// Returns the number of samples.
    pub(crate) fn len(&self) -> usize {
        self.floats.len()
    }

    /// Returns whether reading the samples requires the scratch file.
    pub(crate) fn is_spilled(&self) -> bool {
        self.spilled.is_some()
    }

    /// Calls `visit` with each offset and float value in arrival order, until it returns `false`.
    #[inline]
    pub(super) fn read(
        &self,
        files: &mut ReadAhead<'a>,
        each: impl FnMut(u32, f64) -> bool,
    ) -> Result<(), Error> {
        let mut bytes = RowBytes::new();
        if let Some(part) = self.spilled {
            bytes.extend_from_slice(files.read(part)?);
        }
        self.floats.read(&mut bytes, each);
        Ok(())
    }

    /// Returns the samples and exemplars outside `[from_ms, until_ms]` in arrival order, or `None` if the
    /// range contains nothing.
    pub(super) fn without(&self, window_ms: i64, from_ms: i64, until_ms: i64) -> Result<Option<Kept>, Error> {
        let goes = |t_ms: i64| (from_ms..=until_ms).contains(&t_ms);
        let (mut samples, mut at) = (Vec::new(), 0);
        self.read(&mut ReadAhead::default(), |offset, value| {
            let t_ms = window_ms + i64::from(offset);
            if !goes(t_ms) {
                samples.push(self.sample(t_ms, at, value));
            }
            at += 1;
            true
        })?;
        let exemplars: Vec<_> = self.exemplars().iter().filter(|one| !goes(one.t_ms)).cloned().collect();
        let is_same = samples.len() == self.len() && exemplars.len() == self.exemplars().len();
        Ok((!is_same).then_some((samples, exemplars)))
    }

    /// Returns the exemplars in WAL order.
    pub(crate) fn exemplars(&self) -> &'a [Exemplar] {
        self.rest.map_or(&[], |rest| &rest.exemplars)
    }

    /// Whether any sample is a histogram.
    pub(crate) fn has_histograms(&self) -> bool {
        self.rest.is_some_and(|rest| !rest.histograms.is_empty())
    }

    /// Returns the smallest and largest timestamp offset, or `None` if there are no samples.
    pub(crate) fn span(&self, files: &mut ReadAhead<'a>) -> Result<Option<(u32, u32)>, Error> {
        let mut span = None;
        self.read(files, |offset, _| {
            let (min, max) = span.unwrap_or((offset, offset));
            span = Some((offset.min(min), offset.max(max)));
            true
        })?;
        Ok(span)
    }

    /// Returns the samples in `[from_ms, until_ms]`, sorted by time. For a duplicate timestamp, the first
    /// sample to arrive wins.
    pub(crate) fn points(
        &self,
        files: &mut ReadAhead<'a>,
        window_ms: i64,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Points, Error> {
        if self.floats.is_unsorted() {
            return self.unsorted_points(files, window_ms, from_ms, until_ms);
        }
        let mut points = Points::default();
        points.t_ms.reserve_exact(self.floats.len());
        points.floats.reserve_exact(self.floats.len());
        let mut from = 0;
        self.read(files, |offset, value| {
            let t_ms = window_ms + i64::from(offset);
            if t_ms > until_ms {
                return false;
            }
            if t_ms < from_ms {
                from += 1;
            } else {
                points.t_ms.push(t_ms);
                points.floats.push(value);
            }
            true
        })?;
        if let Some(rest) = self.rest {
            let to = from + points.t_ms.len();
            let places = rest.histograms.iter().filter(|(at, _)| (from..to).contains(&(*at as usize)));
            points.histograms = places.map(|(at, one)| (at - from as u32, Arc::clone(one))).collect();
            if !rest.starts.is_empty() {
                points.start_ms = (from..to).map(|at| rest.start_at(at)).collect();
            }
        }
        Ok(points)
    }

    fn unsorted_points(
        &self,
        files: &mut ReadAhead<'a>,
        window_ms: i64,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Points, Error> {
        let mut samples = Vec::with_capacity(self.floats.len());
        self.read(files, |offset, value| {
            samples.push((offset, samples.len(), value));
            true
        })?;
        // Break ties by arrival order, so that deduplication keeps the first sample.
        samples.sort_unstable_by_key(|(offset, at, _)| (*offset, *at));
        samples.dedup_by_key(|(offset, ..)| *offset);
        let sample =
            |(offset, at, value): (u32, usize, f64)| self.sample(window_ms + i64::from(offset), at, value);
        let within = |sample: &Sample| (from_ms..=until_ms).contains(&sample.t_ms);
        Ok(samples.into_iter().map(sample).filter(within).collect())
    }

    fn sample(&self, t_ms: i64, at: usize, float: f64) -> Sample {
        let Some(rest) = self.rest else { return Sample::float(t_ms, float) };
        let place = rest.histograms.binary_search_by_key(&at, |(place, _)| *place as usize);
        let value = match place {
            Ok(place) => Value::Histogram(Arc::clone(&rest.histograms[place].1)),
            Err(_) => Value::Float(float),
        };
        Sample { t_ms, start_ms: rest.start_at(at), value }
    }
}

impl Rest {
    /// Records the histogram and start timestamp of the sample at `index`. Returns the estimated bytes added.
    pub(super) fn push(&mut self, at: usize, sample: &Sample) -> usize {
        let mut bytes = 0;
        if let Value::Histogram(histogram) = &sample.value {
            bytes += histogram_bytes(histogram);
            self.histograms.push((at as u32, Arc::clone(histogram)));
        }
        if sample.start_ms != self.starts.last().map_or(0, |(_, start_ms)| *start_ms) {
            self.starts.push((at as u32, sample.start_ms));
            bytes += size_of::<(u32, i64)>();
        }
        bytes
    }

    /// Appends an exemplar and returns its estimated size in bytes.
    pub(super) fn push_exemplar(&mut self, exemplar: Exemplar) -> usize {
        let bytes = exemplar_bytes(&exemplar);
        self.exemplars.push(exemplar);
        bytes
    }

    /// Returns the estimated memory usage: the struct itself plus the bytes that all pushes returned.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.histograms.iter().map(|(_, one)| histogram_bytes(one)).sum::<usize>()
            + self.starts.len() * size_of::<(u32, i64)>()
            + self.exemplars.iter().map(exemplar_bytes).sum::<usize>()
    }

    /// Returns the start timestamp of the sample at `index`, or 0 if it is unknown.
    fn start_at(&self, at: usize) -> i64 {
        let after = self.starts.partition_point(|(place, _)| *place as usize <= at);
        after.checked_sub(1).and_then(|last| self.starts.get(last)).map_or(0, |(_, start_ms)| *start_ms)
    }
}

fn exemplar_bytes(exemplar: &Exemplar) -> usize {
    96 + exemplar.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

fn histogram_bytes(histogram: &FloatHistogram) -> usize {
    let buckets =
        histogram.positive_buckets.len() + histogram.negative_buckets.len() + histogram.custom_values.len();
    let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
    192 + 8 * (buckets + spans)
}

#[cfg(test)]
impl Column<'_> {
    /// Calls [`SeriesColumn::points`] with a new scratch file reader.
    pub(super) fn between(&self, window_ms: i64, from_ms: i64, until_ms: i64) -> Points {
        self.points(&mut ReadAhead::default(), window_ms, from_ms, until_ms).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::columns::Columns;

    /// Creates one empty column, for series 0 at slot 0.
    fn one() -> Columns {
        let mut columns = Columns::default();
        columns.entry(0, &mut 0).unwrap();
        columns
    }

    fn of(columns: &Columns) -> Column<'_> {
        columns.get(&0).unwrap()
    }

    #[test]
    fn the_first_of_two_values_for_one_time_stays() {
        let mut column = one();
        for (t, v) in [(1030, 3.0), (1010, 1.0), (1030, 9.0), (1020, 2.0)] {
            column.push(0, 1000, &Sample::float(t, v));
        }
        let points = of(&column).between(1000, 1000, 1030);
        assert_eq!((points.t_ms, points.floats), (vec![1010, 1020, 1030], vec![1.0, 2.0, 3.0]));
        assert_eq!(of(&column).between(1000, 1011, 1029).t_ms, [1020]);
        assert_eq!(of(&column).span(&mut ReadAhead::default()).unwrap(), Some((10, 30)));
    }

    #[test]
    fn a_range_is_cut_out_of_ascending_samples() {
        let mut column = one();
        (0..10).for_each(|n| {
            let start_ms = if n == 7 { 3 } else { 0 };
            column.push(0, 0, &Sample { t_ms: n * 10, start_ms, value: Value::Float(n as f64) });
        });
        let points = of(&column).between(0, 65, 80);
        assert_eq!((points.t_ms, points.floats, points.start_ms), (vec![70, 80], vec![7.0, 8.0], vec![3, 0]));
        assert_eq!(of(&column).between(0, 91, 200), Points::default());
        assert_eq!(of(&one()).span(&mut ReadAhead::default()).unwrap(), None);
    }

    #[test]
    fn starts_are_kept_where_they_change() {
        let starts = [0, 5, 5, 5, 0, 0, 9, 9];
        let mut column = one();
        for (at, start_ms) in starts.into_iter().enumerate() {
            column.push(0, 0, &Sample { start_ms, ..Sample::float(at as i64, 1.0) });
        }
        assert_eq!(of(&column).between(0, 0, 7).start_ms, starts);
        assert_eq!(of(&column).between(0, 3, 6).start_ms, starts[3..7]);
        assert_eq!(of(&column).rest.as_ref().map(|rest| rest.starts.len()), Some(3));
    }

    #[test]
    fn histograms_and_starts_move_with_their_samples() {
        let histogram = Arc::new(FloatHistogram { count: 2.0, ..FloatHistogram::default() });
        let mut column = one();
        column.push(0, 0, &Sample { t_ms: 20, start_ms: 5, value: Value::Histogram(Arc::clone(&histogram)) });
        column.push(0, 0, &Sample::float(10, 1.0));
        let points = of(&column).between(0, 0, 100);
        assert_eq!(points.histograms, [(1, histogram)]);
        assert_eq!(points.start_ms, [0, 5]);
    }

    #[test]
    fn a_delete_leaves_the_others_as_they_came() {
        let histogram = Arc::new(FloatHistogram { count: 2.0, ..FloatHistogram::default() });
        let mut column = one();
        for (t_ms, start_ms) in [(10, 0), (30, 5), (20, 5), (30, 7), (40, 7)] {
            let value =
                if t_ms == 20 { Value::Histogram(Arc::clone(&histogram)) } else { Value::Float(t_ms as f64) };
            column.push(0, 0, &Sample { t_ms, start_ms, value });
        }
        for t_ms in [12, 31] {
            column.push_exemplar(0, Exemplar { labels: Default::default(), t_ms, value: 1.0 });
        }
        assert!(
            of(&column).without(0, 41, 90).unwrap().is_none()
                && of(&column).without(0, 13, 19).unwrap().is_none()
        );
        assert_eq!(column.delete(0, 0, (25, 35)).unwrap(), 2);
        let kept = of(&column);
        let points = kept.between(0, 0, 100);
        assert_eq!((&points.t_ms[..], &points.start_ms[..]), (&[10, 20, 40][..], &[0, 5, 7][..]));
        assert_eq!((points.histograms, kept.exemplars().len()), (vec![(1, histogram)], 1));
        assert_eq!(column.delete(0, 0, (0, 100)).unwrap(), 3);
        let none = of(&column);
        assert_eq!((none.len(), none.exemplars().len(), column.bytes()), (0, 0, one().bytes()));
    }
}
