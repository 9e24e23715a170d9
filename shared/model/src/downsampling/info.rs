//! The time ranges in which a series is downsampled, and the aggregates of the samples that were dropped.

use super::{INTERVALS_MS, interval_end, interval_start};
use crate::codec::{CodecError, Reader, Writer};

/// A time range in which a series is downsampled. It consists of whole intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownsampledRange {
    /// The first millisecond.
    pub from_ms: i64,
    /// The last millisecond.
    pub until_ms: i64,
    /// The length of the intervals, one of [`INTERVALS_MS`].
    pub interval_ms: i64,
}

/// The float samples that were dropped from one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DroppedSamples {
    /// The timestamp of the interval's first kept sample.
    pub first_ms: i64,
    /// The timestamp of the interval's last kept sample. It is later than `first_ms` if `count` is not 0.
    pub last_ms: i64,
    /// The number of dropped samples.
    pub count: u32,
    /// The sum of their values.
    pub sum: f64,
    /// The amount that `increase` over the kept samples misses, because decreases were dropped. `None` if the
    /// interval has no decrease, if its series keeps all decreases, or if the amount is unknown.
    pub reset_correction: Option<f64>,
}

impl DroppedSamples {
    /// Returns whether the interval may have lost resets without a correction. `t_ms` and `floats` are the kept
    /// samples of a series that does not keep all decreases.
    #[must_use]
    pub fn has_unknown_resets(&self, t_ms: &[i64], floats: &[f64]) -> bool {
        if self.count == 0 || self.reset_correction.is_some() {
            return false;
        }
        let from = t_ms.partition_point(|t| *t < self.first_ms);
        let to = t_ms.partition_point(|t| *t <= self.last_ms);
        floats.get(from..to).unwrap_or_default().windows(2).any(|pair| pair[1] < pair[0])
    }

    /// Converts intervals to the records of storage and partials, which have no field for a reset correction.
    ///
    /// Two empty records at the interval's last sample hold the correction and its negation as their sums. Release
    /// 0.3.0 gives empty records no weight in queries, and they cancel out if it downsamples further.
    #[must_use]
    pub fn to_records(intervals: &[Self]) -> Vec<Self> {
        let mut records = Vec::with_capacity(intervals.len());
        for interval in intervals {
            records.push(Self { reset_correction: None, ..*interval });
            if let Some(correction) = interval.reset_correction {
                let empty = Self { first_ms: interval.last_ms, last_ms: interval.last_ms, ..Self::default() };
                // Unlike negation, subtraction never yields -0, which compresses badly.
                records.extend([correction, 0.0 - correction].map(|sum| Self { sum, ..empty }));
            }
        }
        records
    }

    /// Reverses [`DroppedSamples::to_records`].
    #[must_use]
    pub fn from_records(mut records: &[Self]) -> Vec<Self> {
        let mut intervals = Vec::with_capacity(records.len());
        while let [interval, rest @ ..] = records {
            let is_attached = |record: &Self| record.count == 0 && record.last_ms == interval.last_ms;
            let (reset_correction, rest) = match rest {
                [plus, minus, rest @ ..] if interval.count > 0 && is_attached(plus) && is_attached(minus) => {
                    (Some(plus.sum), rest)
                }
                _ => (None, rest),
            };
            intervals.push(Self { reset_correction, ..*interval });
            records = rest;
        }
        intervals
    }
}

/// Describes the downsampled parts of one series.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DownsamplingInfo {
    /// The downsampled time ranges, sorted and disjoint. A range may extend over times without samples, and
    /// how far depends on the storage layout. Query results must therefore depend only on the ranges that
    /// contain samples.
    pub ranges: Vec<DownsampledRange>,
    /// The dropped samples of each interval that has any, sorted by time. A series with the name of a counter also
    /// has an entry for its other intervals, for [`DownsamplingInfo::has_sums`].
    pub dropped: Vec<DroppedSamples>,
}

impl DownsamplingInfo {
    /// Returns the ranges that overlap `[from_ms, until_ms]`.
    #[inline]
    pub fn overlapping(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = &DownsampledRange> {
        let first = self.ranges.partition_point(|range| range.until_ms < from_ms);
        self.ranges[first..].iter().take_while(move |range| range.from_ms <= until_ms)
    }

    /// Returns the longest interval between two sample timestamps, inclusive, or 0 if the samples are raw.
    #[must_use]
    #[inline]
    pub fn max_interval_ms(&self, first_ms: i64, last_ms: i64) -> i64 {
        self.overlapping(first_ms, last_ms).map(|range| range.interval_ms).max().unwrap_or(0)
    }

    /// Returns the interval length if the samples at `t_ms[index]` and `t_ms[index + 1]` are in the same
    /// downsampled interval, so that samples may have been dropped between them.
    #[must_use]
    pub fn shared_interval_ms(&self, t_ms: &[i64], index: usize) -> Option<i64> {
        let (current_ms, next_ms) = (*t_ms.get(index)?, *t_ms.get(index + 1)?);
        let interval_ms = self.overlapping(current_ms, current_ms).next()?.interval_ms;
        (next_ms <= interval_end(current_ms, interval_ms)).then_some(interval_ms)
    }

    /// Returns whether the counts and sums of a series with the name of a counter are complete in the intervals of
    /// `t_ms`. Release 0.3.0 computes none for such a series, and leaves those of shorter intervals in place.
    #[must_use]
    pub fn has_sums(&self, t_ms: &[i64]) -> bool {
        t_ms.iter().all(|&time_ms| {
            let Some(range) = self.overlapping(time_ms, time_ms).next() else { return true };
            let from_ms = interval_start(time_ms, range.interval_ms);
            let until_ms = interval_end(time_ms, range.interval_ms);
            let first = self.dropped.partition_point(|dropped| dropped.first_ms < from_ms);
            let mut entries = self.dropped[first..].iter().take_while(|dropped| dropped.first_ms <= until_ms);

            // Such a series has no corrections, but three entries that 0.3.0 has left in place can decode as one.
            entries.next().is_some_and(|entry| entry.reset_correction.is_none()) && entries.next().is_none()
        })
    }

    /// Appends a range that starts no earlier than the last one, and joins the two if possible.
    pub fn push_range(&mut self, mut range: DownsampledRange) {
        if let Some(last) = self.ranges.last_mut() {
            let next_ms = last.until_ms.saturating_add(1);
            if last.interval_ms == range.interval_ms && range.from_ms <= next_ms {
                last.until_ms = last.until_ms.max(range.until_ms);
                return;
            }
            range.from_ms = range.from_ms.max(next_ms);
        }
        if range.from_ms <= range.until_ms {
            self.ranges.push(range);
        }
    }

    /// Adds the information about other samples of the same series, in any time order.
    pub fn merge(&mut self, other: Self) {
        let mut ranges = std::mem::take(&mut self.ranges);
        ranges.extend(other.ranges);
        ranges.sort_by_key(|range| range.from_ms);
        ranges.into_iter().for_each(|range| self.push_range(range));
        self.dropped.extend(other.dropped);
        self.dropped.sort_by_key(|dropped| dropped.first_ms);
    }

    /// Removes everything that does not describe the consecutive samples at `t_ms`.
    pub fn restrict_to(&mut self, t_ms: &[i64]) {
        self.ranges.retain_mut(|range| {
            let from = t_ms.partition_point(|t| *t < range.from_ms);
            let to = t_ms.partition_point(|t| *t <= range.until_ms);
            if from < to {
                range.from_ms = range.from_ms.max(interval_start(t_ms[from], range.interval_ms));
                range.until_ms = range.until_ms.min(interval_end(t_ms[to - 1], range.interval_ms));
            }
            from < to
        });
        let bounds = t_ms.first().zip(t_ms.last());
        self.dropped.retain(|dropped| {
            bounds.is_some_and(|(first, last)| *first <= dropped.first_ms && dropped.last_ms <= *last)
        });
    }

    /// Appends the ranges to `out`.
    pub fn encode_ranges(&self, out: &mut Writer<'_>) {
        out.u64(self.ranges.len() as u64);
        for range in &self.ranges {
            [range.from_ms, range.until_ms, range.interval_ms].into_iter().for_each(|ms| out.i64(ms));
        }
    }

    /// Decodes the output of [`DownsamplingInfo::encode_ranges`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or has an unsupported interval.
    pub fn decode_ranges(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut info = Self::default();
        for _ in 0..input.count(3)? {
            let range =
                DownsampledRange { from_ms: input.i64()?, until_ms: input.i64()?, interval_ms: input.i64()? };
            if !INTERVALS_MS.contains(&range.interval_ms) {
                return Err(CodecError::Invalid("unsupported downsampling interval"));
            }
            info.push_range(range);
        }
        Ok(info)
    }

    /// Appends the ranges and the dropped samples to `out`, for a partial.
    pub fn encode(&self, out: &mut Writer<'_>) {
        self.encode_ranges(out);
        let records = DroppedSamples::to_records(&self.dropped);
        out.u64(records.len() as u64);
        let mut previous_ms = 0;
        for dropped in &records {
            out.i64(dropped.first_ms.wrapping_sub(previous_ms));
            out.i64(dropped.last_ms.wrapping_sub(dropped.first_ms));
            out.u64(u64::from(dropped.count));
            out.f64(dropped.sum);
            previous_ms = dropped.first_ms;
        }
    }

    /// Decodes the output of [`DownsamplingInfo::encode`].
    ///
    /// # Errors
    /// Same as [`DownsamplingInfo::decode_ranges`].
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut info = Self::decode_ranges(input)?;
        let mut records = Vec::new();
        let mut first_ms = 0i64;
        for _ in 0..input.count(11)? {
            first_ms = first_ms.wrapping_add(input.i64()?);
            let last_ms = first_ms.wrapping_add(input.i64()?);
            let (count, sum) = (input.u32()?, input.f64()?);
            records.push(DroppedSamples { first_ms, last_ms, count, sum, reset_correction: None });
        }
        info.dropped = DroppedSamples::from_records(&records);
        Ok(info)
    }
}
