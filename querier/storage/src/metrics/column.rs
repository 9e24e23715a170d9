//! The samples of one series in one window, in the order of the log.

use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::{Exemplar, FloatHistogram, Points, Sample, Value};

use super::chunks::RowBytes;
use super::spilled::{Part, ReadAhead};
use super::stream::Floats;
use crate::Error;

/// Samples as they arrived: times may go back, and may repeat.
#[derive(Clone, Copy)]
pub(crate) struct Column<'a> {
    /// Times as offsets from the window's start, in milliseconds, and floats; 0 where a histogram is.
    pub(super) floats: Floats<'a>,
    /// Where their bits begin, unless all are in memory.
    pub(super) spilled: Option<Part<'a>>,
    pub(super) rest: Option<&'a Rest>,
}

/// What a delete leaves of a column.
type Kept = (Vec<Sample>, Vec<Exemplar>);

/// What a series has beside floats.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest {
    /// Histograms with their places.
    histograms: Vec<(u32, Arc<FloatHistogram>)>,
    /// Start timestamps where they change, with their places: they repeat until a counter is reset. Before the first one
    /// none is known.
    starts: SmallVec<[(u32, i64); 1]>,
    exemplars: Vec<Exemplar>,
}

impl<'a> Column<'a> {
    /// How many samples there are.
    pub(crate) fn len(&self) -> usize {
        self.floats.len()
    }

    /// Whether reading its samples takes a file.
    pub(crate) fn is_spilled(&self) -> bool {
        self.spilled.is_some()
    }

    /// Hands times and floats to `each` in the order of arrival, until it answers `false`.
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

    /// What is left without the samples and exemplars between two times, both included, in the order of arrival; `None`
    /// where there are none between them.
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

    /// The exemplars in the order of the log.
    pub(crate) fn exemplars(&self) -> &'a [Exemplar] {
        self.rest.map_or(&[], |rest| &rest.exemplars)
    }

    /// Whether any sample is a histogram.
    pub(crate) fn has_histograms(&self) -> bool {
        self.rest.is_some_and(|rest| !rest.histograms.is_empty())
    }

    /// The offsets of the earliest and of the latest sample.
    pub(crate) fn span(&self, files: &mut ReadAhead<'a>) -> Result<Option<(u32, u32)>, Error> {
        let mut span = None;
        self.read(files, |offset, _| {
            let (min, max) = span.unwrap_or((offset, offset));
            span = Some((offset.min(min), offset.max(max)));
            true
        })?;
        Ok(span)
    }

    /// The samples in `[from_ms, until_ms]`, sorted; of several for one time the first that arrived stays.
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
        // By time, and by place where it is equal.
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
    /// Notes what the sample at a place has beside a float; answers about how many bytes that takes.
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

    /// Appends an exemplar; answers about how many bytes it takes.
    pub(super) fn push_exemplar(&mut self, exemplar: Exemplar) -> usize {
        let bytes = exemplar_bytes(&exemplar);
        self.exemplars.push(exemplar);
        bytes
    }

    /// About how many bytes it takes: itself, and what its pushes have answered.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.histograms.iter().map(|(_, one)| histogram_bytes(one)).sum::<usize>()
            + self.starts.len() * size_of::<(u32, i64)>()
            + self.exemplars.iter().map(exemplar_bytes).sum::<usize>()
    }

    /// The start timestamp of the sample at a place; 0 where none is known.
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
    /// As [`Column::points`], of one column alone.
    pub(super) fn between(&self, window_ms: i64, from_ms: i64, until_ms: i64) -> Points {
        self.points(&mut ReadAhead::default(), window_ms, from_ms, until_ms).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::columns::Columns;

    /// An empty column of series 0, at place 0.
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
