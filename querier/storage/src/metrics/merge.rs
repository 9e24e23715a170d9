//! Merges the samples of one series from several sources. Sources are in WAL order, and the first sample wins
//! for a duplicate timestamp.

use std::sync::Arc;

use tricord_model::SeriesPoints;
use tricord_promql::downsampling::add_downsampling;

/// Collects the samples of one series in WAL order. Batches are appended directly as long as their timestamps
/// ascend.
#[derive(Default)]
pub(crate) struct SampleMerger {
    sorted: SeriesPoints,
    /// The first batch that overlaps or precedes earlier samples, and all batches after it.
    out_of_order: Vec<SeriesPoints>,
}

impl SampleMerger {
    /// Reserves capacity for `samples` more samples. The first reservation is exact.
    pub(crate) fn reserve(&mut self, samples: usize) {
        let SeriesPoints { t_ms, floats, .. } = &mut self.sorted;
        if t_ms.is_empty() {
            t_ms.reserve_exact(samples);
            floats.reserve_exact(samples);
        } else {
            t_ms.reserve(samples);
            floats.reserve(samples);
        }
    }

    /// Returns the buffer for a batch that starts at `first_ms` or later. The caller must append in ascending order.
    pub(crate) fn buffer_for(&mut self, first_ms: i64) -> &mut SeriesPoints {
        let is_ascending =
            self.out_of_order.is_empty() && self.sorted.t_ms.last().is_none_or(|last| *last < first_ms);
        if is_ascending {
            return &mut self.sorted;
        }
        self.out_of_order.push(SeriesPoints::default());
        self.out_of_order.last_mut().unwrap_or(&mut self.sorted)
    }

    /// Adds a sorted batch of samples.
    pub(crate) fn push(&mut self, points: SeriesPoints) {
        let Some(first_ms) = points.t_ms.first() else { return };
        let buffer = self.buffer_for(*first_ms);
        if buffer.is_empty() { *buffer = points } else { append(buffer, &points) }
    }

    /// Like [`SampleMerger::finish`], but returns an exactly sized copy, and keeps the buffers for another series.
    pub(crate) fn drain(&mut self) -> SeriesPoints {
        if !self.out_of_order.is_empty() {
            return std::mem::take(self).finish();
        }

        let mut points = std::mem::take(&mut self.sorted);
        let t_ms = points.t_ms.clone();
        let floats = points.floats.clone();
        self.sorted.t_ms = std::mem::replace(&mut points.t_ms, t_ms);
        self.sorted.floats = std::mem::replace(&mut points.floats, floats);

        self.sorted.t_ms.clear();
        self.sorted.floats.clear();
        points
    }

    /// Returns all samples, sorted and deduplicated.
    pub(crate) fn finish(self) -> SeriesPoints {
        if self.out_of_order.is_empty() {
            return self.sorted;
        }
        let mut columns = self.out_of_order;
        columns.insert(0, self.sorted);
        let downsampled: Vec<_> = columns
            .iter_mut()
            .filter_map(|column| column.downsampling.take().map(|info| (column.t_ms.clone(), *info)))
            .collect();

        let (mut merged, _) = merge(columns);
        for (kept_ms, info) in downsampled {
            add_downsampling(&mut merged, &kept_ms, info);
        }
        merged
    }
}

/// Merges sorted columns. For a duplicate timestamp, the earlier column wins. Also returns the number of
/// duplicates dropped.
pub(crate) fn merge(mut columns: Vec<SeriesPoints>) -> (SeriesPoints, u64) {
    columns.retain(|column| !column.is_empty());
    if columns.len() <= 1 {
        return (columns.pop().unwrap_or_default(), 0);
    }

    sort_if_disjoint(&mut columns);
    let is_ascending = columns.windows(2).all(|pair| pair[0].t_ms.last() < pair[1].t_ms.first());
    if is_ascending {
        return (concatenate(columns), 0);
    }

    let total: usize = columns.iter().map(SeriesPoints::len).sum();
    let mut order: Vec<(i64, u32, u32)> = Vec::with_capacity(total);
    for (source, column) in columns.iter().enumerate() {
        order
            .extend(column.t_ms.iter().enumerate().map(|(index, t_ms)| (*t_ms, source as u32, index as u32)));
    }
    order.sort_unstable();
    order.dedup_by_key(|(t_ms, ..)| *t_ms);

    let duplicates = (total - order.len()) as u64;
    let samples =
        order.into_iter().filter_map(|(_, source, index)| columns[source as usize].get(index as usize));
    (samples.collect(), duplicates)
}

/// Sorts the columns by time if none of them overlap, so that they can be concatenated.
fn sort_if_disjoint(columns: &mut [SeriesPoints]) {
    let mut ranges: Vec<_> = columns.iter().map(|column| (column.t_ms.first(), column.t_ms.last())).collect();
    ranges.sort_unstable();
    if ranges.windows(2).all(|pair| pair[0].1 < pair[1].0) {
        columns.sort_by_key(|column| column.t_ms.first().copied());
    }
}

fn concatenate(columns: Vec<SeriesPoints>) -> SeriesPoints {
    let mut columns = columns.into_iter();
    let mut combined = columns.next().unwrap_or_default();
    columns.for_each(|column| append(&mut combined, &column));
    combined
}

/// Drops the samples before `from_ms`.
pub(crate) fn drop_before(points: &mut SeriesPoints, from_ms: i64) {
    let count = points.t_ms.partition_point(|t_ms| *t_ms < from_ms);
    points.t_ms.drain(..count);
    points.floats.drain(..count);
    points.histograms.retain(|(index, _)| *index as usize >= count);
    points.histograms.iter_mut().for_each(|(index, _)| *index -= count as u32);
    points.start_ms.drain(..count.min(points.start_ms.len()));
}

/// Appends a column of later samples.
fn append(combined: &mut SeriesPoints, column: &SeriesPoints) {
    let offset = combined.len();
    if !column.start_ms.is_empty() || !combined.start_ms.is_empty() {
        combined.start_ms.resize(offset, 0);
        combined.start_ms.extend_from_slice(&column.start_ms);
        combined.start_ms.resize(offset + column.len(), 0);
    }
    combined.t_ms.extend_from_slice(&column.t_ms);
    combined.floats.extend_from_slice(&column.floats);
    combined
        .histograms
        .extend(column.histograms.iter().map(|(index, h)| (index + offset as u32, Arc::clone(h))));
}

#[cfg(test)]
mod tests {
    use tricord_model::Sample;

    use super::*;

    fn points(pairs: &[(i64, f64)]) -> SeriesPoints {
        pairs.iter().map(|(t, v)| Sample::float(*t, *v)).collect()
    }

    #[test]
    fn earlier_column_wins_on_duplicate_timestamp() {
        let (merged, duplicates) =
            merge(vec![points(&[(2, 2.0), (4, 4.0)]), points(&[(1, 1.0), (2, 9.0), (5, 5.0)])]);
        assert_eq!((merged, duplicates), (points(&[(1, 1.0), (2, 2.0), (4, 4.0), (5, 5.0)]), 1));
    }

    #[test]
    fn concatenates_disjoint_columns_in_time_order() {
        let late = Sample { t_ms: 9, start_ms: 7, ..Sample::float(9, 9.0) };
        let (merged, duplicates) = merge(vec![[late.clone()].into_iter().collect(), points(&[(1, 1.0)])]);
        assert_eq!(merged.iter().collect::<Vec<_>>(), [Sample::float(1, 1.0), late]);
        assert_eq!((merged.start_ms, duplicates), (vec![0, 7], 0));
    }

    #[test]
    fn incremental_merge_matches_batch_merge() {
        let lists: [&[(i64, f64)]; 4] =
            [&[(1, 1.0), (2, 2.0)], &[(5, 5.0)], &[(2, 9.0), (3, 3.0)], &[(6, 6.0)]];
        for count in 0..=lists.len() {
            let mut merger = SampleMerger::default();
            lists[..count].iter().for_each(|list| merger.push(points(list)));
            let expected = merge(lists[..count].iter().map(|list| points(list)).collect()).0;
            assert_eq!(merger.finish(), expected);
        }
    }
}
