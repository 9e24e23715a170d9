//! Divides series into partitions whose samples fit in memory, so that an aggregation can read one partition
//! at a time.
//!
//! A partition is a range of keys. A series' key consists of its labels, except for those that an expression
//! can drop or add on a data node, so series that the expression combines are in the same partition. Unlike
//! hashes, ranges mostly follow the stored order, so different partitions rarely read the same block.

use tricord_model::{Labels, Matcher, TagMapping};
use tricord_promql::eval::is_metric_schema_label;

use crate::Error;
use crate::fast_map::FastMap;
use crate::reader::StoreReader;

const FLOAT_SAMPLE_BYTES: u64 = 16;
/// Estimated size of a decoded native histogram.
const HISTOGRAM_SAMPLE_BYTES: u64 = 512;
/// Bytes per series that do not count toward a partition's limit. Every partition visits all matching series,
/// so a split would cost more than it saves if the series have only a few samples.
const FREE_BYTES_PER_SERIES: u64 = 1 << 10;

/// A range of series, with a limit on the memory for one selector's samples.
#[derive(Clone, Debug)]
pub struct SeriesPartition<'a> {
    /// The first key, or `None` if there is no lower bound.
    start: Option<Labels>,
    /// The first key of the next partition, or `None` if there is no upper bound.
    end: Option<Labels>,
    max_bytes: u64,
    /// The size of the values that the query computes for each series.
    column_bytes: u64,
    tags: Option<&'a TagMapping>,
}

impl<'a> SeriesPartition<'a> {
    /// Creates the partition of all series, for a query that joins `tags` and has `steps` steps.
    #[must_use]
    pub fn new(max_bytes: u64, steps: usize, tags: Option<&'a TagMapping>) -> Self {
        let column_bytes = steps.saturating_mul(size_of::<f64>()) as u64;
        Self { start: None, end: None, max_bytes, column_bytes, tags }
    }

    /// Returns the partitions that replace this partition after a read of `matchers` has exceeded its limit.
    /// They also cover all other series in its range. A single key cannot be split, so its limit is lifted.
    ///
    /// # Errors
    /// Same as [`StoreReader::series`].
    pub fn split(
        &self,
        reader: &StoreReader,
        matchers: &[Matcher],
        (start_ms, end_ms): (i64, i64),
    ) -> Result<Vec<Self>, Error> {
        let selectors = [matchers.to_vec()];
        let mut series = reader.series(&selectors, (start_ms, end_ms), 0, None)?;
        let samples = reader.estimate(&selectors, start_ms, end_ms)?.samples;
        let sample_bytes = samples / series.len().max(1) as u64 * FLOAT_SAMPLE_BYTES;
        let series_bytes = sample_bytes.saturating_add(self.column_bytes);

        series.retain(|labels| self.contains(labels));
        let total_bytes = series_bytes.saturating_mul(series.len() as u64);
        let mut keys: Vec<Labels> =
            series.into_iter().map(|labels| labels.filtered(|name| self.is_key_label(name))).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys.len() < 2 {
            return Ok(vec![Self { max_bytes: u64::MAX, ..self.clone() }]);
        }

        // Leave a margin for series that are larger than the estimate.
        let target_bytes = (self.max_bytes / 4 * 3).max(1);
        let count = (total_bytes.div_ceil(target_bytes) as usize).clamp(2, keys.len());
        let mut partitions = Vec::with_capacity(count);
        let mut rest = self.clone();
        for index in 1..count {
            let boundary = &keys[index * keys.len() / count];
            partitions.push(Self { end: Some(boundary.clone()), ..rest.clone() });
            rest.start = Some(boundary.clone());
        }
        partitions.push(rest);
        Ok(partitions)
    }

    fn is_key_label(&self, name: &str) -> bool {
        name != "le" && !is_metric_schema_label(name) && self.tags.is_none_or(|tags| !tags.is_tag(name))
    }

    fn contains(&self, labels: &Labels) -> bool {
        let is_before =
            |boundary: &Labels| labels.iter().filter(|(name, _)| self.is_key_label(name)).lt(boundary.iter());
        !self.start.as_ref().is_some_and(is_before) && self.end.as_ref().is_none_or(is_before)
    }
}

/// Restricts one read to a partition. Without a partition, it accepts everything.
pub(super) struct PartitionFilter<'a> {
    partition: Option<&'a SeriesPartition<'a>>,
    /// Whether the partition contains each visited series, by fingerprint.
    membership: FastMap<u128, bool>,
    pub(super) sample_bytes: u64,
}

impl<'a> PartitionFilter<'a> {
    pub(super) fn new(partition: Option<&'a SeriesPartition<'a>>) -> Self {
        Self { partition, membership: FastMap::default(), sample_bytes: 0 }
    }

    /// Returns whether the filter may exclude any series.
    pub(super) fn has_bounds(&self) -> bool {
        self.partition.is_some_and(|partition| partition.start.is_some() || partition.end.is_some())
    }

    /// Returns whether a series is in the partition. Calls `labels` only on the first visit of the series.
    pub(super) fn contains(
        &mut self,
        fingerprint: u128,
        labels: impl FnOnce() -> Result<Labels, Error>,
    ) -> Result<bool, Error> {
        let Some(partition) = self.partition else { return Ok(true) };
        if let Some(is_member) = self.membership.get(&fingerprint) {
            return Ok(*is_member);
        }

        let is_member = partition.contains(&labels()?);
        self.membership.insert(fingerprint, is_member);
        Ok(is_member)
    }

    /// Counts `samples` against the partition's limit. `series` is the number of series that were read so far.
    pub(super) fn charge(
        &mut self,
        samples: usize,
        has_histograms: bool,
        series: usize,
    ) -> Result<(), Error> {
        let Some(partition) = self.partition else { return Ok(()) };
        let bytes_per_sample = if has_histograms { HISTOGRAM_SAMPLE_BYTES } else { FLOAT_SAMPLE_BYTES };
        self.sample_bytes += samples as u64 * bytes_per_sample;

        let series = series as u64;
        let bytes = partition.column_bytes.saturating_mul(series).saturating_add(self.sample_bytes);
        if bytes.saturating_sub(series * FREE_BYTES_PER_SERIES) > partition.max_bytes {
            return Err(Error::PartitionTooLarge);
        }
        Ok(())
    }
}
