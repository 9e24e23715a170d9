//! Read access to the in-memory samples of one series in one window.

use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{
    Exemplar, FloatHistogram, Sample, SampleValue, SeriesPoints, decode_exemplars, encode_exemplars,
};

use super::chunks::RowBytes;
use super::merge::SampleMerger;
use super::sample_encoding::{ConstantRun, EncodedSamples};
use super::scratch_file::{ScratchFileReader, SpilledRow};
use crate::Error;

/// A view of the samples of one series in WAL order. Timestamps may be out of order or duplicated.
#[derive(Clone, Copy)]
pub(crate) struct SeriesColumn<'a> {
    /// Timestamps, as millisecond offsets from the window start, and float values. A histogram sample has the
    /// value 0.
    pub(super) floats: EncodedSamples<'a>,
    /// The spilled prefix of `floats`, or `None` if all samples are in memory.
    pub(super) spilled: Option<SpilledRow<'a>>,
    pub(super) non_float: Option<&'a NonFloatData>,
}

/// The samples and exemplars that remain in a column after a delete.
type RetainedData = (Vec<Sample>, Vec<Exemplar>);

/// The histograms, start timestamps and exemplars of a series.
#[derive(Clone, Debug, Default)]
pub(super) struct NonFloatData {
    /// Histograms with their sample indexes.
    histograms: Vec<(u32, Arc<FloatHistogram>)>,
    /// Each change of the start timestamp, with its sample index. A start timestamp repeats until the counter
    /// resets. Samples before the first entry have none.
    starts: SmallVec<[(u32, i64); 1]>,
    exemplars: Vec<Exemplar>,
}

impl<'a> SeriesColumn<'a> {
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
        file_reader: &mut ScratchFileReader<'a>,
        mut visit: impl FnMut(u32, f64) -> bool,
    ) -> Result<(), Error> {
        self.read_runs(file_reader, |run| run.offsets().all(|offset| visit(offset, run.value())))
    }

    #[inline]
    fn read_runs(
        &self,
        file_reader: &mut ScratchFileReader<'a>,
        visit: impl FnMut(ConstantRun) -> bool,
    ) -> Result<(), Error> {
        let mut bytes = RowBytes::new();
        if let Some(spilled_row) = self.spilled {
            bytes.extend_from_slice(file_reader.read(spilled_row)?);
        }
        self.floats.read_runs(&mut bytes, visit);
        Ok(())
    }

    /// Returns the samples and exemplars outside `[from_ms, until_ms]` in arrival order, or `None` if the
    /// range contains nothing.
    pub(super) fn without_range(
        &self,
        window_ms: i64,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Option<RetainedData>, Error> {
        let is_deleted = |t_ms: i64| (from_ms..=until_ms).contains(&t_ms);
        let mut samples = Vec::new();
        let mut index = 0;
        self.read(&mut ScratchFileReader::default(), |offset, value| {
            let t_ms = window_ms + i64::from(offset);
            if !is_deleted(t_ms) {
                samples.push(self.sample(t_ms, index, value));
            }
            index += 1;
            true
        })?;

        let exemplars: Vec<_> =
            self.exemplars().iter().filter(|exemplar| !is_deleted(exemplar.t_ms)).cloned().collect();
        let is_unchanged = samples.len() == self.len() && exemplars.len() == self.exemplars().len();
        Ok((!is_unchanged).then_some((samples, exemplars)))
    }

    /// Returns the exemplars in WAL order.
    pub(crate) fn exemplars(&self) -> &'a [Exemplar] {
        self.non_float.map_or(&[], |non_float| &non_float.exemplars)
    }

    /// Whether any sample is a histogram.
    pub(crate) fn has_histograms(&self) -> bool {
        self.non_float.is_some_and(|non_float| !non_float.histograms.is_empty())
    }

    /// Returns the smallest and largest timestamp offset, or `None` if there are no samples.
    pub(crate) fn offset_range(
        &self,
        file_reader: &mut ScratchFileReader<'a>,
    ) -> Result<Option<(u32, u32)>, Error> {
        let mut range = None;
        self.read(file_reader, |offset, _| {
            let (min, max) = range.unwrap_or((offset, offset));
            range = Some((offset.min(min), offset.max(max)));
            true
        })?;
        Ok(range)
    }

    /// Returns the samples in `[from_ms, until_ms]`, sorted by time. For a duplicate timestamp, the first
    /// sample to arrive wins.
    pub(crate) fn points(
        &self,
        file_reader: &mut ScratchFileReader<'a>,
        window_ms: i64,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<SeriesPoints, Error> {
        let mut merger = SampleMerger::default();
        self.add_to(&mut merger, file_reader, window_ms, (from_ms, until_ms))?;
        Ok(merger.finish())
    }

    /// Adds the result of [`SeriesColumn::points`] to `merger`.
    pub(crate) fn add_to(
        &self,
        merger: &mut SampleMerger,
        file_reader: &mut ScratchFileReader<'a>,
        window_ms: i64,
        (from_ms, until_ms): (i64, i64),
    ) -> Result<(), Error> {
        if self.floats.is_unsorted() {
            merger.push(self.unsorted_points(file_reader, window_ms, from_ms, until_ms)?);
            return Ok(());
        }

        merger.reserve(self.floats.len());
        let points = merger.buffer_for(window_ms);
        let base = points.len();
        let mut from = 0;
        let to_ms = |offset: u32| window_ms + i64::from(offset);
        self.read_runs(file_reader, |run| {
            let last_ms = to_ms(run.last_offset);
            if last_ms < from_ms {
                from += run.len as usize;
            } else if run.len == 1 && last_ms <= until_ms {
                points.t_ms.push(last_ms);
                points.floats.push(run.value());
            } else if to_ms(run.first_offset) >= from_ms && last_ms <= until_ms {
                points.t_ms.extend(run.offsets().map(to_ms));
                points.floats.resize(points.t_ms.len(), run.value());
            } else {
                let earlier = run.offsets().take_while(|offset| to_ms(*offset) < from_ms).count();
                from += earlier;
                points
                    .t_ms
                    .extend(run.offsets().skip(earlier).map(to_ms).take_while(|t_ms| *t_ms <= until_ms));
                points.floats.resize(points.t_ms.len(), run.value());
            }
            last_ms < until_ms
        })?;

        if let Some(non_float) = self.non_float {
            let indexes = from..from + points.len() - base;
            let in_range =
                non_float.histograms.iter().filter(|(index, _)| indexes.contains(&(*index as usize)));
            points.histograms.extend(
                in_range.map(|(index, histogram)| (index - from as u32 + base as u32, Arc::clone(histogram))),
            );
            if !non_float.starts.is_empty() && !indexes.is_empty() {
                points.start_ms.resize(base, 0);
                points.start_ms.extend(indexes.map(|index| non_float.start_at(index)));
            }
        }
        if !points.start_ms.is_empty() {
            points.start_ms.resize(points.t_ms.len(), 0);
        }
        Ok(())
    }

    fn unsorted_points(
        &self,
        file_reader: &mut ScratchFileReader<'a>,
        window_ms: i64,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<SeriesPoints, Error> {
        let mut samples = Vec::with_capacity(self.floats.len());
        self.read(file_reader, |offset, value| {
            samples.push((offset, samples.len(), value));
            true
        })?;

        // Break ties by arrival order, so that deduplication keeps the first sample.
        samples.sort_unstable_by_key(|(offset, index, _)| (*offset, *index));
        samples.dedup_by_key(|(offset, ..)| *offset);

        let sample = |(offset, index, value): (u32, usize, f64)| {
            self.sample(window_ms + i64::from(offset), index, value)
        };
        let is_in_range = |sample: &Sample| (from_ms..=until_ms).contains(&sample.t_ms);
        Ok(samples.into_iter().map(sample).filter(is_in_range).collect())
    }

    fn sample(&self, t_ms: i64, index: usize, float: f64) -> Sample {
        let Some(non_float) = self.non_float else { return Sample::float(t_ms, float) };
        let search = non_float.histograms.binary_search_by_key(&index, |(position, _)| *position as usize);
        let value = match search {
            Ok(position) => SampleValue::Histogram(Arc::clone(&non_float.histograms[position].1)),
            Err(_) => SampleValue::Float(float),
        };
        Sample { t_ms, start_ms: non_float.start_at(index), value }
    }
}

impl NonFloatData {
    /// Records the histogram and start timestamp of the sample at `index`. Returns the estimated bytes added.
    pub(super) fn push(&mut self, index: usize, sample: &Sample) -> usize {
        let mut bytes = 0;
        if let SampleValue::Histogram(histogram) = &sample.value {
            bytes += histogram_bytes(histogram);
            self.histograms.push((index as u32, Arc::clone(histogram)));
        }
        if sample.start_ms != self.last_start_ms() {
            self.starts.push((index as u32, sample.start_ms));
            bytes += size_of::<(u32, i64)>();
        }
        bytes
    }

    /// Returns the start timestamp of the last sample, or 0 if it is unknown.
    pub(super) fn last_start_ms(&self) -> i64 {
        self.starts.last().map_or(0, |(_, start_ms)| *start_ms)
    }

    /// Returns the start timestamp if it applies to all samples, and there are no histograms or exemplars.
    pub(super) fn only_start_ms(&self) -> Option<i64> {
        match self.starts.as_slice() {
            [(0, start_ms)] if self.histograms.is_empty() && self.exemplars.is_empty() => Some(*start_ms),
            _ => None,
        }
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
            + self.histograms.iter().map(|(_, histogram)| histogram_bytes(histogram)).sum::<usize>()
            + self.starts.len() * size_of::<(u32, i64)>()
            + self.exemplars.iter().map(exemplar_bytes).sum::<usize>()
    }

    /// Encodes the non-float data of a column for a checkpoint. `None` is a column with only floats.
    pub(super) fn encode(non_float: Option<&Self>, out: &mut Writer<'_>) {
        out.u8(u8::from(non_float.is_some()));
        let Some(Self { histograms, starts, exemplars }) = non_float else { return };
        out.u64(histograms.len() as u64);
        for (index, histogram) in histograms {
            out.u64(u64::from(*index));
            histogram.encode(out);
        }
        out.u64(starts.len() as u64);
        for (index, start_ms) in starts {
            out.u64(u64::from(*index));
            out.i64(*start_ms);
        }
        encode_exemplars(exemplars, out);
    }

    /// Decodes the output of [`NonFloatData::encode`].
    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Option<Arc<Self>>, CodecError> {
        if input.u8()? == 0 {
            return Ok(None);
        }
        let mut non_float = Self::default();
        for _ in 0..input.count(2)? {
            non_float.histograms.push((input.u32()?, Arc::new(FloatHistogram::decode(input)?)));
        }
        for _ in 0..input.count(2)? {
            non_float.starts.push((input.u32()?, input.i64()?));
        }
        non_float.exemplars = decode_exemplars(input)?;
        Ok(Some(Arc::new(non_float)))
    }

    /// Returns the start timestamp of the sample at `index`, or 0 if it is unknown.
    fn start_at(&self, index: usize) -> i64 {
        let after = self.starts.partition_point(|(position, _)| *position as usize <= index);
        after.checked_sub(1).and_then(|last| self.starts.get(last)).map_or(0, |(_, start_ms)| *start_ms)
    }
}

fn exemplar_bytes(exemplar: &Exemplar) -> usize {
    96 + exemplar.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

/// Returns the approximate memory usage of a histogram.
pub(super) fn histogram_bytes(histogram: &FloatHistogram) -> usize {
    let buckets =
        histogram.positive_buckets.len() + histogram.negative_buckets.len() + histogram.custom_values.len();
    let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
    192 + 8 * (buckets + spans)
}

#[cfg(test)]
impl SeriesColumn<'_> {
    /// Calls [`SeriesColumn::points`] with a new scratch file reader.
    pub(super) fn points_between(&self, window_ms: i64, from_ms: i64, until_ms: i64) -> SeriesPoints {
        self.points(&mut ScratchFileReader::default(), window_ms, from_ms, until_ms).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::series_columns::MemtableColumns;

    /// Creates one empty column, for series 0 at slot 0.
    fn empty_columns() -> MemtableColumns {
        let mut columns = MemtableColumns::default();
        columns.entry(0, &mut 0).unwrap();
        columns
    }

    fn first_column(columns: &MemtableColumns) -> SeriesColumn<'_> {
        columns.get(&0).unwrap()
    }

    #[test]
    fn first_value_wins_for_duplicate_timestamp() {
        let mut columns = empty_columns();
        for (t, v) in [(1030, 3.0), (1010, 1.0), (1030, 9.0), (1020, 2.0)] {
            columns.push(0, 1000, &Sample::float(t, v));
        }
        let points = first_column(&columns).points_between(1000, 1000, 1030);
        assert_eq!((points.t_ms, points.floats), (vec![1010, 1020, 1030], vec![1.0, 2.0, 3.0]));
        assert_eq!(first_column(&columns).points_between(1000, 1011, 1029).t_ms, [1020]);
        assert_eq!(
            first_column(&columns).offset_range(&mut ScratchFileReader::default()).unwrap(),
            Some((10, 30))
        );
    }

    #[test]
    fn reads_time_range_of_sorted_samples() {
        let mut columns = empty_columns();
        (0..10).for_each(|n| {
            let start_ms = if n == 7 { 3 } else { 0 };
            columns.push(0, 0, &Sample { t_ms: n * 10, start_ms, value: SampleValue::Float(n as f64) });
        });
        let points = first_column(&columns).points_between(0, 65, 80);
        assert_eq!((points.t_ms, points.floats, points.start_ms), (vec![70, 80], vec![7.0, 8.0], vec![3, 0]));
        assert_eq!(first_column(&columns).points_between(0, 91, 200), SeriesPoints::default());
        assert_eq!(
            first_column(&empty_columns()).offset_range(&mut ScratchFileReader::default()).unwrap(),
            None
        );
    }

    #[test]
    fn reads_every_time_range_of_constant_runs() {
        let sample = |n: i64| Sample { start_ms: n / 50, ..Sample::float(n * 2, (n / 70) as f64) };
        let mut columns = empty_columns();
        for n in 0..150 {
            columns.push(0, 0, &sample(n));
        }

        for from_ms in -1..301 {
            for until_ms in from_ms..301 {
                let expected =
                    (0..150).map(sample).filter(|sample| (from_ms..=until_ms).contains(&sample.t_ms));
                let points = first_column(&columns).points_between(0, from_ms, until_ms);
                assert!(points.iter().eq(expected), "{from_ms}..={until_ms}");
            }
        }
    }

    #[test]
    fn stores_start_timestamps_only_on_change() {
        let starts = [0, 5, 5, 5, 0, 0, 9, 9];
        let mut columns = empty_columns();
        for (index, start_ms) in starts.into_iter().enumerate() {
            columns.push(0, 0, &Sample { start_ms, ..Sample::float(index as i64, 1.0) });
        }
        assert_eq!(first_column(&columns).points_between(0, 0, 7).start_ms, starts);
        assert_eq!(first_column(&columns).points_between(0, 3, 6).start_ms, starts[3..7]);
        assert_eq!(
            first_column(&columns).non_float.as_ref().map(|non_float| non_float.starts.len()),
            Some(3)
        );
    }

    #[test]
    fn sorting_keeps_histograms_and_starts_aligned() {
        let histogram = Arc::new(FloatHistogram { count: 2.0, ..FloatHistogram::default() });
        let mut columns = empty_columns();
        columns.push(
            0,
            0,
            &Sample { t_ms: 20, start_ms: 5, value: SampleValue::Histogram(Arc::clone(&histogram)) },
        );
        columns.push(0, 0, &Sample::float(10, 1.0));
        let points = first_column(&columns).points_between(0, 0, 100);
        assert_eq!(points.histograms, [(1, histogram)]);
        assert_eq!(points.start_ms, [0, 5]);
    }

    #[test]
    fn delete_preserves_remaining_samples() {
        let histogram = Arc::new(FloatHistogram { count: 2.0, ..FloatHistogram::default() });
        let mut columns = empty_columns();
        for (t_ms, start_ms) in [(10, 0), (30, 5), (20, 5), (30, 7), (40, 7)] {
            let value = if t_ms == 20 {
                SampleValue::Histogram(Arc::clone(&histogram))
            } else {
                SampleValue::Float(t_ms as f64)
            };
            columns.push(0, 0, &Sample { t_ms, start_ms, value });
        }
        for t_ms in [12, 31] {
            columns.push_exemplar(0, Exemplar { labels: Default::default(), t_ms, value: 1.0 });
        }
        assert!(
            first_column(&columns).without_range(0, 41, 90).unwrap().is_none()
                && first_column(&columns).without_range(0, 13, 19).unwrap().is_none()
        );
        assert_eq!(columns.delete(0, 0, (25, 35)).unwrap(), 2);
        let remaining = first_column(&columns);
        let points = remaining.points_between(0, 0, 100);
        assert_eq!((&points.t_ms[..], &points.start_ms[..]), (&[10, 20, 40][..], &[0, 5, 7][..]));
        assert_eq!((points.histograms, remaining.exemplars().len()), (vec![(1, histogram)], 1));
        assert_eq!(columns.delete(0, 0, (0, 100)).unwrap(), 3);
        let emptied = first_column(&columns);
        assert_eq!(
            (emptied.len(), emptied.exemplars().len(), columns.bytes()),
            (0, 0, empty_columns().bytes())
        );
    }
}
